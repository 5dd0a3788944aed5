//! The rules of an organisation refuse visitors at every node, also those who are already connected.

use pangolin_wire::{AccessPreview, ResourceList};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy, sink},
    time::timeout,
};

use super::access::{ask, cookie, status};
use crate::hosts::{TIMEOUT, shared, wait_for};

const SETTINGS: &str = "/settings/org:fenced";
const RULE: &str = "10 deny path /closed/*";

#[tokio::test]
async fn they_apply_to_public_and_protected_resources_unless_these_are_exempt() {
    let cluster = &shared("fenced").await;
    let site = cluster.publish_site("fenced", Some(1)).await;
    let https = cluster.https_client().await.expect("the authority");
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let host = site.host.as_str();
    let resources: ResourceList = client.get("/org/fenced/resources").await.expect("resources");
    let resource = resources.resources.iter().find(|resource| resource.full_domain.as_str() == host);
    let access = format!("/resource/{}/access", resource.expect("the resource").resource_id);
    let expect = async |request: &str, fields: &str, expected: &str| {
        for node in &cluster.nodes {
            let response = ask(&https, node.https(), (host, request), fields, "").await;
            assert_eq!(status(&response), expected, "{request}: {response}");
        }
    };
    expect("GET /closed/a", "", "200").await;
    expect("GET /", "", "200").await;

    let rules = json!({ "rules": [RULE] });
    let preview = wait_for("the requests of all nodes are compared", || async {
        let found: AccessPreview = client.post("/org/fenced/rules/preview", &rules).await.ok()?;
        (found.refused == cluster.nodes.len() as u64).then_some(found)
    })
    .await;
    assert_eq!(preview.examples[0].request, format!("GET {host}/closed/a"));
    assert_eq!(preview.examples[0].reason, format!("rule {RULE} of the organisation"));

    let mut socket =
        BufReader::new(https.connect(cluster.nodes[1].https(), host).await.expect("a connection"));
    let upgrade = format!(
        "GET /closed/socket HTTP/1.1\r\nhost: {host}\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    );
    socket.write_all(upgrade.as_bytes()).await.expect("sent");
    let mut line = String::new();
    timeout(TIMEOUT, socket.read_line(&mut line)).await.expect("a response").expect("read");
    assert_eq!(status(&line), "101");

    let _: Value = client.post(SETTINGS, &rules).await.expect("rules");
    let ended = timeout(TIMEOUT, copy(&mut socket, &mut sink())).await;
    assert!(ended.is_ok(), "the WebSocket is still open");
    expect("GET /closed/a", "", "403").await;
    expect("GET /", "", "200").await;

    // Neither the PIN nor a rule of the resource passes the rule of the organisation.
    let protected = json!({ "pin": "483920", "rules": { "1": "allow path /closed/*" } });
    let _: Value = client.post(&access, &protected).await.expect("a PIN");
    let origin = format!("origin: https://{host}\r\n");
    let sign_in = (host, "POST /.pangolin/sign-in");
    let visit = cookie(&ask(&https, cluster.nodes[0].https(), sign_in, &origin, "pin=483920").await);
    expect("GET /", &visit, "200").await;
    expect("GET /closed/a", &visit, "403").await;

    let exempt = json!({ "skipOrgRules": true });
    wait_for("the preview of the exemption admits the refused requests", || async {
        let found: AccessPreview = client.post(&format!("{access}/preview"), &exempt).await.ok()?;
        (found.admitted > 0 && found.refused == 0).then_some(())
    })
    .await;
    let _: Value = client.post(&access, &exempt).await.expect("an exemption");
    expect("GET /closed/a", "", "200").await;
}
