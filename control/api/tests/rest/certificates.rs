//! Certificates and issuers: who can see them, and what can be imported.

use pangolin_core::decide::certificates::CertificateStatus;
use pangolin_wire::*;
use serde_json::json;

use crate::{Server, catalog::create_objects};

#[tokio::test]
async fn missing_certificates_are_listed_with_the_reason() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let list: CertificateList = server.operator().get("/certificates").await.expect("a list");
    let wanted = list.certificates.iter().find(|c| c.names.iter().any(|n| n.as_str() == "lab.example.org"));
    let wanted = wanted.expect("the domain's");
    assert_eq!((wanted.certificate_id, wanted.state), (None, CertificateStatus::Pending));
    assert!(!wanted.reason.is_empty());
}

#[tokio::test]
async fn orgs_only_see_and_import_certificates_for_their_names() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let request = json!({"name": "lab", "scope": {"org": "lab"}});
    let key: CreatedApiKey = server.operator().put("/api-key", &request).await.expect("a key");
    let key_client = server.client_with_key(&key.key.expect("the key"));
    let list: CertificateList = key_client.get("/certificates").await.expect("a list");
    assert!(
        list.certificates.iter().all(|c| c.names.iter().all(|n| n.as_str().ends_with("lab.example.org")))
    );
    let import = |name: &str| json!({"chain": name, "key": "k"});
    let own: Certificate =
        key_client.put("/certificate", &import("own.lab.example.org")).await.expect("imported");
    assert_eq!(own.issuer.as_deref(), Some("imported"));
    let id = own.certificate_id.expect("an id");
    let refused = key_client.put::<_, Certificate>("/certificate", &import("foreign.example.net")).await;
    assert!(matches!(refused, Err(ClientError::Refused(failure)) if failure.code == Code::Forbidden));
    let renewed = key_client.post::<_, Certificate>(&format!("/certificate/{id}/renew"), &json!({})).await;
    assert!(matches!(renewed, Err(ClientError::Refused(failure)) if failure.message.contains("imported")));
    let issuers = key_client.get::<IssuerList>("/certificate-issuers").await;
    assert!(matches!(issuers, Err(ClientError::Refused(failure)) if failure.code == Code::Forbidden));
    key_client.delete(&format!("/certificate/{id}")).await.expect("deleted");
    key_client.get::<Certificate>(&format!("/certificate/{id}")).await.expect_err("gone");
}

#[tokio::test]
async fn issuers_have_an_order_and_keys_are_never_shown() {
    let server = Server::start().await;
    let client = server.operator();
    let set = |name: &str, first: bool| {
        let directory = format!("https://{name}.test/directory");
        json!({"name": name, "directory": directory, "first": first, "externalAccount": "me", "externalKey": "c2VjcmV0"})
    };
    for (name, first) in [("one", false), ("two", false), ("three", true), ("two", true)] {
        let issuer: CertificateIssuer =
            client.put("/certificate-issuer", &set(name, first)).await.expect("set");
        assert!(!format!("{issuer:?}").contains("c2VjcmV0"));
    }
    let list: IssuerList = client.get("/certificate-issuers").await.expect("a list");
    let names: Vec<&str> = list.issuers.iter().map(|issuer| issuer.name.as_str()).collect();
    assert_eq!(names, ["two", "three", "one"]);
    client.delete("/certificate-issuer/three").await.expect("deleted");
    client.delete("/certificate-issuer/three").await.expect_err("gone already");
    // An account key can only be changed if there is an issuer with an account.
    for (name, says) in [("one", "no account"), ("three", "no issuer three")] {
        let path = format!("/certificate-issuer/{name}/account-key");
        let refused = client.post::<_, serde_json::Value>(&path, &json!({})).await;
        assert!(matches!(refused, Err(ClientError::Refused(failure)) if failure.message.contains(says)));
    }
    let plain = json!({"name": "plain", "directory": "http://plain.test/"});
    let refused = client.put::<_, CertificateIssuer>("/certificate-issuer", &plain).await;
    assert!(matches!(refused, Err(ClientError::Refused(failure)) if failure.message.contains("https")));
}
