//! Sends wrong and right forms to the account pages, and checks that the responses contain no English.

use std::{future::ready, net::Ipv4Addr};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http_body_util::{BodyExt as _, Full};
use pangolin_languages::made_up;

use super::*;
use crate::{
    gate::tests::lab::{HOST, Lab, Page},
    templates::made_up::assert_translated,
};

/// A visitor of the control host who reads the made-up language.
struct Browser {
    pages: Arc<AccountPages>,
    host: String,
    cookie: String,
}

impl Browser {
    fn new(lab: &Lab) -> Self {
        let states = Box::new(|_| ready(Default::default()).boxed());
        let pages = Arc::new(AccountPages::new(&lab.gate, states, Box::new(|_| ())));
        let host = lab.gate.cluster.effective_state().settings().expect("settings").control_host.to_string();
        Self { pages, host, cookie: String::new() }
    }

    /// Sends a request such as `POST /sign-in email=x`.
    async fn send(&self, line: &str) -> Page {
        let mut parts = line.split(' ');
        let request = Request::builder()
            .method(parts.next().expect("a method"))
            .uri(parts.next().expect("a path"))
            .header(header::HOST, &self.host)
            .header(header::ORIGIN, format!("https://{}", self.host))
            .header(header::COOKIE, &self.cookie);
        let form = Full::new(Bytes::from(parts.next().unwrap_or_default().to_owned()));
        let request = request.body(RequestBody::Boxed(form.map_err(Into::into).boxed())).expect("a request");
        // The cluster does not translate its pages, so they keep the language of this scope.
        let response = self.pages.handle(request, (Ipv4Addr::LOCALHOST, 1).into());
        let (head, body) = in_language(Some(made_up::language()), response).await.into_parts();
        let text = String::from_utf8_lossy(&body.collect().await.expect("a page").to_bytes()).into_owned();
        Page { status: head.status.as_u16(), headers: head.headers, text }
    }

    async fn check(&self, requests: &[(u16, &str)]) {
        for (status, line) in requests {
            let page = self.send(line).await;
            assert_eq!(page.status, *status, "{line}: {}", page.text);
            assert!(page.text.contains('※'), "{line}: {}", page.text);
            assert_translated(&page.text, &[HOST, "ada@example.com", "Ada"]);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_messages_of_the_handlers_are_translated() {
    let lab = Lab::start().await;
    lab.add_user("ada@example.com", "Ada").await;
    let mut browser = Browser::new(&lab);
    let long = "xy".repeat(200);
    browser
        .check(&[
            (200, "GET /sign-in"),
            (200, &format!("GET /sign-in?host={HOST}")),
            (401, "POST /sign-in email=ada@example.com&password=x"),
            (401, "POST /sign-in/code proof=x&code=1"),
            (401, "POST /sign-in/passkey id=x"),
            (200, "GET /sign-in/reset"),
            (200, "POST /sign-in/reset email=x"),
            (404, "GET /set-password/x"),
            (404, "GET /sign-in/nothing"),
            (405, "PUT /sign-in"),
            (400, &format!("GET {}?client_id=x", oidc::AUTHORIZE)),
        ])
        .await;
    let signed_in = browser.send("POST /sign-in email=ada@example.com&password=correct-horse").await;
    browser.cookie = format!("{}={}", cookies::LOGIN, signed_in.cookie());
    let without_access = browser.send(&format!("GET /sign-in?fresh=1&host={HOST}")).await.text;
    assert!(without_access.contains(HOST) && !without_access.contains("Wiki"), "{without_access}");
    browser
        .check(&[
            (200, "GET /applications"),
            (200, "GET /account"),
            (200, "GET /account/devices"),
            (200, "GET /sign-out"),
            (400, "POST /account/name name=+"),
            (400, &format!("POST /account/name name={long}")),
            (400, "POST /account/name name=a%E2%80%AEb"),
            (200, "POST /account/name name=Ada"),
            (400, "POST /account/password current=x"),
            (400, "POST /account/password current=correct-horse&password=x"),
            (400, "POST /account/password current=correct-horse&password=password1"),
            (400, &format!("POST /account/password current=correct-horse&password={long}")),
            (200, "POST /account/password current=correct-horse&password=battery-staple"),
            (400, "POST /account/token name=x"),
            (400, "POST /account/token name=&days=30"),
            (400, "POST /account/end-session session=x"),
            (400, "POST /account/end-application-session session=x"),
            (400, "POST /account/remove-credential id=x"),
            (400, "POST /account/remove-second-factor code=1"),
            (400, "POST /account/confirm-address"),
            (400, "POST /account/devices action=x"),
            (400, "POST /account/devices action=add&name=x"),
            (400, "POST /account/devices action=admit&id=1"),
        ])
        .await;
}
