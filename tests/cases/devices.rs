//! Devices and personal tokens with real programs: `pangolinctl`, `openssl` and `curl`.

use std::{os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use pangolin_chaos::cluster::Cluster;
use serde_json::{Value, json};

use super::access::{ask, cookie, status};
use crate::hosts::{SharedCluster, TIMEOUT, shared, wait_for};

/// Runs `pangolinctl`, and returns its output, followed by its messages.
fn run(cluster: &SharedCluster, line: &str) -> String {
    let arguments: Vec<&str> = line.split_whitespace().collect();
    let output = cluster.ctl(0, &arguments);
    format!("{}{}", output.stdout, output.stderr)
}

/// Checks that each node gives `curl` a response with this text. The status follows the body.
async fn expect(cluster: &Cluster, host: &str, options: &str, expected: &str) {
    for node in &cluster.nodes {
        let mut curl = tokio::process::Command::new("curl");
        curl.args(["-sk", "--noproxy", "*", "-w", "status %{http_code}", "--connect-to"]);
        curl.arg(format!("::{}", node.https())).args(options.split_whitespace());
        let output = curl.arg(format!("https://{host}/")).output().await.expect("curl");
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(expected),
            "{expected} for {options}: {output:?}"
        );
    }
}

/// Waits until the request log has a text.
async fn expect_in_log(cluster: &SharedCluster, options: &str, expected: &str) {
    wait_for(expected, || async {
        run(cluster, &format!("requests {options}")).contains(expected).then_some(())
    })
    .await;
}

fn openssl(dir: &Path, line: &str) {
    let output =
        Command::new("openssl").args(line.split_whitespace()).current_dir(dir).output().expect("openssl");
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
async fn an_application_admits_known_devices_until_they_are_revoked() {
    let cluster = &shared("devices").await;
    let site = cluster.publish_site("devices", Some(1)).await;
    let host = site.host.as_str();
    let dir = tempfile::tempdir().expect("a directory");
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let at = dir.path().display();
    let user: Value = client
        .put("/user", &json!({ "email": "dora@devices.example", "name": "Dora" }))
        .await
        .expect("a user");
    let id = &user["userId"];
    let _: Value =
        client.post(&format!("/org/devices/user/{id}"), &json!({ "roleIds": [] })).await.expect("a member");
    let token: Value =
        client.put(&format!("/user/{id}/token"), &json!({ "name": "git" })).await.expect("a token");
    let token = format!("--anyauth --user git:{}", token["token"].as_str().expect("its text"));
    run(cluster, &format!("access set {host} --sign-in"));
    expect(cluster, host, "", "status 401").await;
    expect(cluster, host, &token, "status 200").await;

    assert!(run(cluster, &format!("access set {host} --device")).contains("needs a known device"));
    let add = format!("device add dora@devices.example --name phone --file {at}/phone.p12 -o json");
    let added = cluster.ctl(0, &add.split(' ').collect::<Vec<_>>()).ok(&add).expect("a device");
    let added: Value = serde_json::from_str(&added.stdout).expect("JSON");
    let [device, password] = ["deviceId", "password"]
        .map(|field| added[field].as_str().unwrap_or_else(|| panic!("no {field} in {added}")));
    assert_eq!(dir.path().join("phone.p12").metadata().expect("a file").permissions().mode() & 0o777, 0o600);
    assert!(run(cluster, &add).contains("File exists"));
    assert!(run(cluster, &add.replace("phone.p12", "again.p12")).contains("already has a device"));
    assert!(!dir.path().join("again.p12").exists());
    assert!(run(cluster, "device list dora@devices.example").contains(device));
    let explain = format!("access explain {host} --from 192.0.2.1 --as dora@devices.example");
    assert!(run(cluster, &explain).contains("no device certificate"));
    assert!(run(cluster, &format!("{explain} --device {device}")).contains("has access"));
    let phone = format!("--cert-type P12 --cert {at}/phone.p12:{password} {token}");
    expect(cluster, host, "-H accept:text/html", "Your browser has sent no certificate").await;
    expect(cluster, host, &token, "device_required").await;
    expect(cluster, host, &format!("--tls-max 1.2 {phone}"), "status 200").await;
    expect_in_log(cluster, &format!("--credential {device}"), "certificate phone of dora@devices.example")
        .await;
    assert!(run(cluster, &format!("device revoke {device}")).contains("revoked"));
    expect(cluster, host, &phone, "device_required").await;
    expect_in_log(cluster, &format!("--credential {device} --outcome refused"), device).await;
    assert!(
        run(cluster, "events --object dora@devices.example").contains(&format!("device {device} (phone)"))
    );

    let new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    openssl(dir.path(), &format!("{new} -subj /CN=company -keyout ca.key -out ca.pem"));
    let signed = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:false -addext subjectAltName=email:dora@devices.example";
    openssl(dir.path(), &format!("{new} -subj /CN=laptop {signed} -keyout laptop.key -out laptop.pem"));
    assert!(
        run(cluster, &format!("device authority set {at}/laptop.pem"))
            .contains("does not belong to an authority")
    );
    assert!(run(cluster, &format!("device authority set {at}/ca.pem")).contains("CN=company"));
    let laptop = format!("--cert {at}/laptop.pem --key {at}/laptop.key {token}");
    expect(cluster, host, &laptop, "status 200").await;
    expect_in_log(cluster, &format!("--resource {host}"), "certificate CN=laptop").await;
    run(cluster, &format!("device revoke --certificate {at}/laptop.pem"));
    expect(cluster, host, &laptop, "device_required").await;
    assert!(run(cluster, "device authority show").contains("CN=laptop"));
    assert!(run(cluster, "device authority remove").contains("trusts no authority"));
}

#[tokio::test]
async fn a_visitor_signs_out_with_a_form_of_the_same_origin() {
    let cluster = &shared("sign-out").await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let host = "sign-out.sign-out.test";
    let resource: Value = client
        .put("/org/sign-out/resource", &json!({ "access": "public", "fullDomain": host }))
        .await
        .expect("a resource");
    let access = format!("/resource/{}/access", resource["resourceId"]);
    let _: Value = client.post(&access, &json!({ "pin": "483920" })).await.expect("a PIN");
    let https = cluster.https_client().await.expect("the authority");
    let at = cluster.nodes[0].https();
    let origin = format!("origin: https://{host}\r\n");
    let entered = ask(&https, at, (host, "POST /.pangolin/sign-in"), &origin, "pin=483920").await;
    assert_eq!(status(&entered), "303", "{entered}");
    let cookie = cookie(&entered);
    let sign_out = async |method: &str, fields: &str| {
        ask(&https, at, (host, &format!("{method} /.pangolin/sign-out")), &format!("{cookie}{fields}"), "")
            .await
    };
    let page = sign_out("GET", "").await;
    assert!(page.contains("Sign out</button>") && !page.contains("set-cookie"), "{page}");
    let foreign = sign_out("POST", "origin: https://evil.example\r\n").await;
    assert!(status(&foreign) == "403" && !foreign.contains("set-cookie"), "{foreign}");
    let done = sign_out("POST", &origin).await;
    assert!(done.contains("set-cookie: __Host-pangolin_visit=; Path=/; Max-Age=0;"), "{done}");
}
