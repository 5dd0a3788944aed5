//! Requests that the node itself sends to an application.

use bytes::Bytes;
use pangolin_core::{TargetId, model::record::Method};
use pangolin_edge::{FetchRequest, PageFetcher, Via};

use crate::lab::{Lab, Target, TargetProtocol, in_time};

const HOST: &str = "app.test.example";
const FORM: &str = "logout_token=a.b.c";

/// Returns the body of the response.
async fn post(lab: &Lab, path: &str, targets: &[TargetId]) -> Option<String> {
    let request = FetchRequest { host: HOST, path, targets, body_max: 4096 };
    let fetcher = PageFetcher::of(&lab.edge);
    let response = in_time(Box::pin(fetcher.post_form(request, Bytes::from(FORM)))).await?;
    Some(String::from_utf8(response.into_body()).expect("text"))
}

#[tokio::test]
async fn a_form_is_posted_with_each_protocol() {
    for (protocol, method) in [
        (TargetProtocol::Http1, Method::Http),
        (TargetProtocol::H2c, Method::H2c),
        (TargetProtocol::Tls, Method::Https),
    ] {
        let target = Target::start("app", protocol).await;
        let mut lab = Lab::start();
        lab.publish_local(HOST, method, 1, &target);
        let received = post(&lab, "/logout?a=1", &[TargetId(1)]).await.expect("a response");
        for expected in [
            "\nPOST ",
            "/logout?a=1\n",
            "content-type: application/x-www-form-urlencoded\n",
            "x-forwarded-host: app.test.example\n",
            "x-forwarded-proto: https\n",
            "body 18\n",
        ] {
            assert!(received.contains(expected), "{method:?}: {expected:?} in {received}");
        }
        assert_eq!(post(&lab, "/echo", &[TargetId(1)]).await.as_deref(), Some(FORM), "{method:?}");
    }
}

#[tokio::test]
async fn a_form_passes_a_relay_and_reaches_only_the_listed_targets() {
    let listed = Target::start("listed", TargetProtocol::Http1).await;
    let other = Target::start("other", TargetProtocol::Http1).await;
    let mut lab = Lab::start();
    let relay = Via::Relay(pangolin_core::NodeId(2));
    lab.publish(HOST, Method::Http, 1, &[&[], &[(relay, listed.address)], &[(Via::Local, other.address)]]);
    for _ in 0..5 {
        let received = post(&lab, "/logout", &[TargetId(1), TargetId(2)]).await.expect("a response");
        assert!(received.starts_with("listed\n"), "{received}");
    }
    assert_eq!(post(&lab, "/logout", &[TargetId(1)]).await, None);
    assert_eq!(other.hits(), 0);
}
