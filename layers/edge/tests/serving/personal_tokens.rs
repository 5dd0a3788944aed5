//! Personal tokens act as their person, and never reach a service.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use pangolin_core::{
    access::{Member, sign_in::PlannedSignIn},
    model::access::AccessSettings,
};

use crate::{
    access::{HOST, ask, basic, lab, settings},
    lab::{Lab, Target, empty, name},
    open_requests::{Echo, access},
};

const ANN: &str = "pgtokannannanna.0123456789abcdef0123456789abcdef";
const BOB: &str = "pgtokbobbobbobb.0123456789abcdef0123456789abcdef";
const FIELD: &str = "pangolin-access-token";

/// Gives Ann access. This node does not know the tokens yet.
pub(crate) async fn lab_for_ann() -> (Lab, Target) {
    let (mut lab, target) = lab(settings()).await;
    let users = vec![Member::User("ann@example.com".to_owned())];
    access(&mut lab).sign_in = Some(Arc::new(PlannedSignIn { users, second_factor: false }));
    lab.apply();
    lab.gate.new_tokens.lock().extend([(ANN[..15].to_owned(), 1), (BOB[..15].to_owned(), 2)]);
    (lab, target)
}

#[tokio::test]
async fn a_personal_token_acts_as_its_person() {
    let (lab, _target) = lab_for_ann().await;
    let mut client = lab.http1(HOST).await;
    let [as_password, as_both] = [format!("git:{ANN}"), ANN.replace('.', ":")].map(|text| basic(&text));
    let own = basic("ann-at-gitea:secret");
    for (fields, keeps_authorization) in [
        (&[("authorization", &*as_password)][..], false),
        (&[("authorization", &as_both)], false),
        (&[("authorization", &format!("Bearer {ANN}"))], false),
        (&[(FIELD, ANN), ("cookie", "__Host-pangolin_visit=user.2")], false),
        (&[(FIELD, ANN), ("authorization", &own)], true),
    ] {
        let response = ask(&mut client, "PUT", "/", fields).await;
        let text = response.text();
        assert!(
            text.contains("remote-user: ann@example.com\n") && text.contains("remote-assertion: signed-1\n"),
            "{text}"
        );
        assert!(text.contains("remote-role: editors,admins\n") && !text.contains(FIELD), "{text}");
        assert_eq!(text.contains("authorization"), keeps_authorization, "{text}");
    }
    let from_other_site = [("authorization", &*as_password), ("origin", "https://evil.example")];
    assert_eq!(ask(&mut client, "PUT", "/", &from_other_site).await.status, 403);
    assert_eq!(ask(&mut client, "GET", "/", &[(FIELD, BOB)]).await.status, 403);
    assert_eq!(client.get(&format!("/.pangolin/t/{ANN}/")).await.status, 401);
    assert!(client.get("/").await.header("www-authenticate").starts_with("Basic "));
}

#[tokio::test]
async fn a_public_service_gets_its_own_credentials_but_no_personal_token() {
    let (mut lab, _target) = lab_for_ann().await;
    access(&mut lab).settings = Arc::new(AccessSettings::public());
    let with_settings = access(&mut lab).clone();
    for settings in [None, Some(with_settings)] {
        lab.plan.routes.get_mut(&name(HOST)).expect("a route").access = settings;
        lab.apply();
        let mut client = lab.http2(HOST).await;
        let token = basic(&format!("git:{ANN}"));
        let response = ask(&mut client, "GET", "/", &[("authorization", &token), (FIELD, BOB)]).await;
        assert_eq!(response.status, 200);
        assert!(
            ["authorization", FIELD, "remote-"].iter().all(|field| !response.text().contains(field)),
            "{response:?}"
        );
        let unknown = format!("Bearer {}", ANN.replace("ann", "new"));
        assert!(!ask(&mut client, "GET", "/", &[("authorization", &unknown)]).await.text().contains("pgtok"));
        let own = basic(&format!("git:{}", ANN.replace("pgtok", "other")));
        assert!(ask(&mut client, "GET", "/", &[("authorization", &own)]).await.text().contains(&own));
    }
}

#[tokio::test]
async fn no_header_field_passes_a_token_to_a_service() {
    let (mut lab, _target) = lab_for_ann().await;
    let protected = access(&mut lab).clone();
    let (id, secret) = ANN.split_once('.').expect("two halves");
    let [as_user, in_password] = [format!("{ANN}:"), format!("git:x{ANN}")].map(|text| basic(&text));
    let unpadded = basic(&format!("{ANN}:")).replace('=', "").replace("Basic ", "basic   ");
    let [bearer, other_scheme] = ["Bearer", "token"].map(|scheme| format!("{scheme} {ANN}"));
    let referer = format!("https://{HOST}/?key={}", ANN.replace('.', "%2E"));
    for settings in [Some(protected), None] {
        lab.plan.routes.get_mut(&name(HOST)).expect("a route").access = settings;
        lab.apply();
        for mut client in [lab.http1(HOST).await, lab.http2(HOST).await] {
            let mut forwarded = async |fields: &[(&'static str, &str)]| {
                let mut request = client.request("GET", "/", empty());
                for (field, value) in [("cookie", "__Host-pangolin_visit=user.1")].iter().chain(fields) {
                    request.headers_mut().append(*field, value.parse().expect("a value"));
                }
                let response = client.ask(request).await;
                assert_eq!(response.status, 200, "{fields:?}");
                response.text().to_owned()
            };
            for field in [
                ("authorization", &*as_user),
                ("authorization", &in_password),
                ("authorization", &unpadded),
                ("authorization", &other_scheme),
                ("private-token", ANN),
                ("referer", &referer),
            ] {
                let text = forwarded(&[field]).await;
                assert!(!text.contains(field.0), "{text}");
            }
            for fields in [
                &[("authorization", "Bearer of-the-service"), ("authorization", &bearer)][..],
                &[
                    ("authorization", "Bearer of-the-service"),
                    (FIELD, "other"),
                    (FIELD, ANN),
                    ("p-access-token-id", id),
                    ("p-access-token", secret),
                ],
            ] {
                let text = forwarded(fields).await;
                assert!(text.contains("Bearer of-the-service") && !text.contains(secret), "{text}");
            }
            assert!(forwarded(&[("x-note", id)]).await.contains(id), "an ID is no secret");
        }
    }
    assert!(lab.get(HOST, &format!("/.pangolin/t/{ANN}/a")).await.text().contains("GET /a\n"));
}

#[tokio::test]
async fn a_stream_ends_with_its_token_or_the_suspension_of_its_guest() {
    let (lab, _target) = lab_for_ann().await;
    let mut client = lab.http2(HOST).await;
    let of_token = Echo::open(&mut client, (FIELD, ANN)).await;
    let mut of_guest =
        Echo::open(&mut client, ("cookie", "__Host-pangolin_visit=guest.joe@partner.example")).await;
    lab.gate.tokens.lock().clear();
    lab.gate.revision.fetch_add(1, Relaxed);
    of_token.wait_for_failure("deleted").await;
    assert!(of_guest.works().await);
    lab.gate.is_guest_suspended.store(true, Relaxed);
    lab.gate.revision.fetch_add(1, Relaxed);
    of_guest.wait_for_failure("suspended").await;
}
