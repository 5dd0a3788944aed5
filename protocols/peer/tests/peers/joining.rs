//! Requests of joining hosts.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use pangolin_core::{TokenId, model::record::Digest};
use pangolin_peer::{
    BoxFuture,
    join::{Declined, JoinClient, JoinError, JoinService, JoinTokenText, REQUEST_MAX},
    keys::spki_digest_of_certificate,
};
use tokio::net::{TcpListener, TcpStream};

use crate::lab::{Lab, Node};

/// A token that the node can't verify yet, because its state is too old.
const NOT_YET_KNOWN: TokenId = TokenId([8; 8]);

struct TestJoinService {
    token: JoinTokenText,
    answered: AtomicUsize,
}

impl JoinService for TestJoinService {
    fn secret(&self, token: TokenId) -> BoxFuture<'_, Result<zeroize::Zeroizing<[u8; 32]>, Declined>> {
        Box::pin(async move {
            if token == self.token.id {
                Ok(self.token.secret.clone())
            } else if token == NOT_YET_KNOWN {
                Err(Declined::NotNow("this node is behind".to_owned()))
            } else {
                Err(Declined::Refused("the token is unknown".to_owned()))
            }
        })
    }

    fn answer(
        &self,
        token: TokenId,
        remote: SocketAddr,
        body: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, Declined>> {
        assert!(token == self.token.id && remote.ip().is_loopback());
        self.answered.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            match &body[..] {
                b"no" => Err(Declined::Refused("the cluster is full".to_owned())),
                b"later" => Err(Declined::NotNow("there is no leader".to_owned())),
                body => Ok([b"welcome ", body].concat()),
            }
        })
    }
}

async fn node_with_token() -> (Lab, Node, JoinTokenText, Arc<TestJoinService>) {
    let lab = Lab::new();
    let node = lab.node(1).await;
    let pin = spki_digest_of_certificate(lab.authority.certificate()).unwrap();
    let token = JoinTokenText::generate(pin).unwrap();
    let service = Arc::new(TestJoinService { token: token.clone(), answered: AtomicUsize::new(0) });
    node.peers.serve_joins(service.clone());
    (lab, node, token, service)
}

#[tokio::test]
async fn a_host_with_the_token_can_send_several_requests() {
    let (lab, node, token, service) = node_with_token().await;
    let parsed: JoinTokenText = token.to_string().parse().unwrap();
    let mut client = JoinClient::connect(node.address, &parsed).await.unwrap();
    assert_eq!(client.authority(), lab.authority.certificate());
    assert_eq!(client.request(b"one").await.unwrap(), b"welcome one");
    let large = vec![7; REQUEST_MAX];
    assert_eq!(client.request(&large).await.unwrap().len(), REQUEST_MAX + 8);
    assert!(matches!(client.request(&[0; REQUEST_MAX + 1]).await, Err(JoinError::TooLarge(_))));
    let refused = client.request(b"no").await.unwrap_err();
    assert_eq!(refused.to_string(), "the node rejected the request: the cluster is full");
    let later = client.request(b"later").await.unwrap_err();
    assert!(matches!(&later, JoinError::Later(reason) if reason == "there is no leader"), "{later}");
    assert_eq!(client.request(b"two").await.unwrap(), b"welcome two");
    assert_eq!(service.answered.load(Ordering::Relaxed), 5);
}

#[tokio::test]
async fn wrong_tokens_are_refused_and_limited() {
    let (_lab, node, token, service) = node_with_token().await;
    let wrong = JoinTokenText { secret: zeroize::Zeroizing::new([9; 32]), ..token.clone() };
    let unknown = JoinTokenText { id: TokenId([9; 8]), ..token.clone() };
    for (token, reason) in [
        (&wrong, "secret of the join token is wrong"),
        (&unknown, "the token is unknown"),
        (&wrong, "wrong"),
        (&wrong, "wrong"),
        (&wrong, "wrong"),
        (&wrong, "too many wrong join tokens"),
        (&token, "too many wrong join tokens"),
    ] {
        let mut client = JoinClient::connect(node.address, token).await.unwrap();
        let error = client.request(b"join").await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    assert_eq!(service.answered.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_token_that_cannot_be_verified_yet_does_not_count_as_wrong() {
    let (_lab, node, token, _) = node_with_token().await;
    let token = JoinTokenText { id: NOT_YET_KNOWN, ..token };
    for _ in 0..10 {
        let mut client = JoinClient::connect(node.address, &token).await.unwrap();
        let error = client.request(b"join").await.unwrap_err();
        assert!(matches!(&error, JoinError::Later(reason) if reason == "this node is behind"), "{error}");
    }
}

#[tokio::test]
async fn a_node_without_a_join_service_returns_an_error() {
    let lab = Lab::new();
    let node = lab.node(1).await;
    let pin = spki_digest_of_certificate(lab.authority.certificate()).unwrap();
    let mut client = JoinClient::connect(node.address, &JoinTokenText::generate(pin).unwrap()).await.unwrap();
    let error = client.request(b"x").await.unwrap_err();
    assert!(matches!(&error, JoinError::Later(_)), "{error}");
    assert!(error.to_string().contains("can't accept new nodes yet"), "{error}");
}

#[tokio::test]
async fn a_wrong_authority_is_detected_before_anything_is_sent() {
    let (_lab, _node, token, _) = node_with_token().await;
    let impostor = Lab::new().node(1).await;
    let error = JoinClient::connect(impostor.address, &token).await.unwrap_err();
    assert!(matches!(error, JoinError::OtherCluster(_)), "{error}");
}

#[tokio::test]
async fn the_certificate_of_the_authority_without_its_key_is_refused() {
    let (lab, _node, token, _) = node_with_token().await;
    // The impostor has a certificate from another authority, and sends the certificate of the expected one.
    let mut identity = Lab::new().identity(1);
    identity.authority = lab.authority.certificate().to_vec();
    let impostor = Node::start(identity).await;
    let error = JoinClient::connect(impostor.address, &token).await.unwrap_err();
    assert!(matches!(error, JoinError::OtherCluster(_)), "{error}");
}

#[tokio::test]
async fn the_digest_of_a_certificate_that_is_not_an_authority_is_refused() {
    let (_lab, node, token, _) = node_with_token().await;
    // The digest of the node's key, and an empty one.
    for authority_pin in [node.spki, Digest([0; 32])] {
        let token = JoinTokenText { authority_pin, ..token.clone() };
        let error = JoinClient::connect(node.address, &token).await.unwrap_err();
        assert!(matches!(error, JoinError::OtherCluster(_)), "{error}");
    }
}

#[tokio::test]
async fn a_host_can_join_through_a_relay() {
    let (_lab, node, token, _) = node_with_token().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relay = listener.local_addr().unwrap();
    let target = node.address;
    tokio::spawn(async move {
        let (mut inbound, _) = listener.accept().await.unwrap();
        let mut outbound = TcpStream::connect(target).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut inbound, &mut outbound).await;
    });
    let mut client = JoinClient::connect(relay, &token).await.unwrap();
    assert_eq!(client.request(b"x").await.unwrap(), b"welcome x");
}

#[tokio::test]
async fn a_closed_port_is_reported() {
    let (_lab, node, token, _) = node_with_token().await;
    let address = node.address;
    node.stop().await;
    let error = JoinClient::connect(address, &token).await.unwrap_err();
    assert!(error.to_string().contains("check the address"), "{error}");
}
