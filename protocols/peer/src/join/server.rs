//! The side of the node.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use pangolin_core::TokenId;
use pangolin_host::connections::client_network;
use parking_lot::Mutex;
use tokio::{
    net::TcpStream,
    time::{Instant, timeout},
};
use tokio_rustls::server::TlsStream;
use zeroize::Zeroizing;

use super::{
    ANSWER_MAX, DONE, EXPORTER, LATER, PROOF, REFUSED, REQUEST_HEAD, REQUEST_MAX, read_block, verify,
    write_block,
};

/// Longest time between two requests of a host.
const IDLE: Duration = Duration::from_secs(30);

/// How long the node can take to handle a request, which might need an election and a commit.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Most requests on one connection.
const REQUESTS_MAX: usize = 64;

/// After this many wrong proofs within [`WRONG_WINDOW`], requests from an address are refused for the rest of this
/// time.
const WRONG_MAX: u32 = 5;
const WRONG_WINDOW: Duration = Duration::from_secs(60);

/// Most addresses with counted errors. It is impossible to guess a secret of 256 bits, so this only makes attempts
/// cheap and visible.
const WRONG_ADDRESSES: usize = 4096;

/// Why a request was not successful, with a message for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Declined {
    /// Every node would respond in this way, for example because the token has expired or the name is in use.
    Refused(String),
    /// This node can't decide now, or does not know the result. The request can be repeated, also on another node.
    NotNow(String),
}

impl Declined {
    /// The message.
    #[must_use]
    pub fn reason(&self) -> &str {
        match self {
            Self::Refused(reason) | Self::NotNow(reason) => reason,
        }
    }

    fn status(&self) -> u8 {
        match self {
            Self::Refused(_) => REFUSED,
            Self::NotNow(_) => LATER,
        }
    }

    fn too_long() -> Self {
        Self::NotNow("the request takes too long; try again".to_owned())
    }
}

/// Decides about joining hosts.
pub trait JoinService: Send + Sync + 'static {
    /// Returns the secret of a token. Can wait until the node has caught up. A refusal counts as a wrong proof.
    fn secret(&self, token: TokenId) -> BoxFuture<'_, Result<Zeroizing<[u8; 32]>, Declined>>;

    /// Handles a request of a host that knows the secret of the token. The same request can arrive again.
    fn answer(
        &self,
        token: TokenId,
        remote: SocketAddr,
        body: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, Declined>>;
}

/// Handles requests until the host disconnects.
pub(crate) async fn serve(
    mut stream: TlsStream<TcpStream>,
    remote: SocketAddr,
    join_service: Option<Arc<dyn JoinService>>,
    wrong: &WrongProofs,
) -> Result<(), String> {
    let session = stream.get_ref().1;
    let binding = session.export_keying_material([0; 32], EXPORTER, None).map_err(|e| e.to_string())?;
    for _ in 0..REQUESTS_MAX {
        let request = timeout(IDLE, read_block(&mut stream, REQUEST_HEAD + REQUEST_MAX))
            .await
            .map_err(|_| "the joining host stopped responding")?
            .map_err(|e| e.to_string())?;
        let Some(request) = request else { return Ok(()) };
        let authenticated =
            authenticate(&request, remote, join_service.as_deref(), wrong, |secret, body, proof| {
                verify(secret, &binding, body, proof)
            });
        let authenticated =
            timeout(ANSWER_TIMEOUT, authenticated).await.unwrap_or_else(|_| Err(Declined::too_long()));
        let (answer, goes_on) = match authenticated {
            Ok((join_service, token)) => {
                let body = request[REQUEST_HEAD..].to_vec();
                let answer = timeout(ANSWER_TIMEOUT, join_service.answer(token, remote, body)).await;
                (answer.unwrap_or_else(|_| Err(Declined::too_long())), true)
            }
            Err(declined) => (Err(declined), false),
        };
        let (status, body) = match &answer {
            Ok(body) if body.len() > ANSWER_MAX => (REFUSED, &b"the response is too large"[..]),
            Ok(body) => (DONE, body.as_slice()),
            Err(declined) => (declined.status(), declined.reason().as_bytes()),
        };
        timeout(IDLE, write_block(&mut stream, &[&[status], body]))
            .await
            .map_err(|_| "the joining host does not read the response")?
            .map_err(|e| e.to_string())?;
        if let (Err(declined), false) = (&answer, goes_on) {
            return Err(format!("rejected the joining host: {}", declined.reason()));
        }
    }
    Err("the joining host sent too many requests".to_owned())
}

/// Verifies that the sender of a request knows its token.
async fn authenticate<'a>(
    request: &[u8],
    remote: SocketAddr,
    join_service: Option<&'a dyn JoinService>,
    wrong: &WrongProofs,
    verify: impl FnOnce(&[u8; 32], &[u8], &[u8]) -> bool,
) -> Result<(&'a dyn JoinService, TokenId), Declined> {
    let malformed = || Declined::Refused("the request is malformed".to_owned());
    let (id, rest) = request.split_first_chunk::<8>().ok_or_else(malformed)?;
    let (proof, body) = rest.split_at_checked(PROOF).ok_or_else(malformed)?;
    let join_service = join_service.ok_or_else(|| {
        Declined::NotNow("this node can't accept new nodes yet; try again, or use another node".to_owned())
    })?;
    let now = Instant::now();
    if let Some(wait) = wrong.closed_to(remote.ip(), now) {
        return Err(Declined::Refused(format!(
            "too many wrong join tokens from {}; try again in {} s",
            remote.ip(),
            wait.as_secs() + 1
        )));
    }
    let token = TokenId(*id);
    let secret = join_service.secret(token).await.inspect_err(|declined| {
        if matches!(declined, Declined::Refused(_)) {
            wrong.count(remote.ip(), now);
        }
    })?;
    if !verify(&secret, body, proof) {
        wrong.count(remote.ip(), now);
        tracing::warn!(%remote, %token, "rejected a joining host: the secret of its join token is wrong");
        return Err(Declined::Refused("the secret of the join token is wrong".to_owned()));
    }
    Ok((join_service, token))
}

/// See [`crate::fuzz`]: a request without the secret of a token.
#[cfg(any(test, fuzzing))]
pub(super) fn fuzz(request: &[u8]) {
    use futures_util::FutureExt as _;

    struct NoValidProof;

    impl JoinService for NoValidProof {
        fn secret(&self, _: TokenId) -> BoxFuture<'_, Result<Zeroizing<[u8; 32]>, Declined>> {
            Box::pin(async { Ok(Zeroizing::new([1; 32])) })
        }

        fn answer(&self, _: TokenId, _: SocketAddr, _: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, Declined>> {
            unreachable!("there is no valid proof")
        }
    }

    let remote = SocketAddr::from(([127, 0, 0, 1], 1));
    let verify = |secret: &[u8; 32], body: &[u8], proof: &[u8]| verify(secret, &[0; 32], body, proof);
    let wrong = WrongProofs::default();
    let authenticated = authenticate(request, remote, Some(&NoValidProof), &wrong, verify).now_or_never();
    assert!(
        authenticated.is_some_and(|authenticated| authenticated.is_err()),
        "accepted a proof without the secret"
    );
}

/// Counts wrong proofs by address.
#[derive(Debug, Default)]
pub(crate) struct WrongProofs {
    counts: Mutex<HashMap<IpAddr, (u32, Instant)>>,
}

impl WrongProofs {
    /// How long requests from an address are still refused. None if they are not.
    fn closed_to(&self, address: IpAddr, now: Instant) -> Option<Duration> {
        let counts = self.counts.lock();
        let (count, since) = counts.get(&client_network(address))?;
        let left = WRONG_WINDOW.saturating_sub(now - *since);
        (*count >= WRONG_MAX && !left.is_zero()).then_some(left)
    }

    fn count(&self, address: IpAddr, now: Instant) {
        let mut counts = self.counts.lock();
        if counts.len() >= WRONG_ADDRESSES {
            counts.retain(|_, (_, since)| now - *since < WRONG_WINDOW);
            if counts.len() >= WRONG_ADDRESSES {
                return;
            }
        }
        let entry = counts.entry(client_network(address)).or_insert((0, now));
        if now - entry.1 >= WRONG_WINDOW {
            *entry = (0, now);
        }
        entry.0 += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_wrong_proofs_block_an_address_for_a_while() {
        let wrong = WrongProofs::default();
        let now = Instant::now();
        let a = IpAddr::from([10, 0, 0, 1]);
        let b = IpAddr::from([10, 0, 0, 2]);
        for _ in 0..WRONG_MAX {
            assert_eq!(wrong.closed_to(a, now), None);
            wrong.count(a, now);
        }
        assert_eq!(wrong.closed_to(a, now), Some(WRONG_WINDOW));
        assert_eq!(wrong.closed_to(b, now), None);
        assert_eq!(wrong.closed_to(a, now + WRONG_WINDOW), None);
        wrong.count(a, now + WRONG_WINDOW);
        assert_eq!(wrong.closed_to(a, now + WRONG_WINDOW), None, "the count starts again");
    }

    #[test]
    fn addresses_of_one_ipv6_network_count_together() {
        let wrong = WrongProofs::default();
        let now = Instant::now();
        for host in 0..WRONG_MAX {
            wrong.count(format!("2001:db8::{host}").parse().unwrap(), now);
        }
        assert!(wrong.closed_to("2001:db8::ffff".parse().unwrap(), now).is_some());
        assert!(wrong.closed_to("2001:db8:0:1::1".parse().unwrap(), now).is_none());
    }
}
