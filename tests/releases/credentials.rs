//! Checks that the PINs, passwords, tokens and TOTP secrets of earlier releases still give access.

use std::{path::Path, process::Command, time::SystemTime};

use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Node},
    process::run,
};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

use super::{hosts, release, unpack, wait_for_floor};
use crate::hosts::{browser::Page, pangolinctl, wait_for};

/// A browser that accepts any certificate, because the authority of the release's certificates no longer exists.
struct Curl<'a> {
    node: &'a Node,
    folder: tempfile::TempDir,
}

impl<'a> Curl<'a> {
    fn new(node: &'a Node) -> Self {
        Self { node, folder: tempfile::tempdir().expect("a folder") }
    }

    fn open(&self, name: &str, path: &str, options: &[&str]) -> Page {
        let origin = format!("https://{name}.demo.test:{}", self.node.https().port());
        let url = format!("{origin}{path}");
        let mut curl = Command::new("curl");
        curl.current_dir(self.folder.path()).args([
            "-skL",
            "--noproxy",
            "*",
            "-b",
            "cookies",
            "-c",
            "cookies",
        ]);
        curl.args(["--connect-to", &format!("::{}", self.node.https()), "-w", "%{stderr}%{http_code}"]);
        curl.args(["-H", "Accept: text/html"]).args(options).arg(&url);
        if options.contains(&"-d") {
            curl.args(["-H", &format!("Origin: {origin}")]);
        }
        let output = run(curl, "", COMMAND_TIMEOUT).expect("curl runs");
        Page { status: output.stderr.trim().parse().expect("a status"), url, text: output.stdout }
    }

    /// Sends the form of a page with these fields.
    fn submit(&self, page: &Page, name: &str, path: &str, fields: &str) -> Page {
        self.open(name, path, &["-d", &format!("{}&{fields}", page.hidden())])
    }
}

fn check_personal_token(node: &Node, token: &str) {
    let status = |options: &[&str]| Curl::new(node).open("git", "/", options).status;
    // The resource has no targets.
    assert_eq!(status(&["-H", &format!("Authorization: Bearer {token}")]), 503);
    assert_ne!(status(&[]), 503);
}

/// Signs in to an application with OpenID Connect, which needs the stored secret of its client and the signing key.
fn check_oidc_client(browser: &Curl<'_>, id: &str, secret: &str) {
    let redirect = "redirect_uri=https://forum.demo.test/callback";
    let authorize = format!("/oidc/authorize?response_type=code&scope=openid&client_id={id}&{redirect}");
    let last_address = ["-o", "/dev/null", "-w", "%{url_effective}%{stderr}%{http_code}"];
    let page = browser.open("control", &authorize, &last_address);
    let code = page.text.split(['?', '&']).find(|field| field.starts_with("code="));
    let code = code.unwrap_or_else(|| panic!("no code: {page:?}"));
    let form = format!("grant_type=authorization_code&{code}&{redirect}");
    let options = ["-u", &format!("{id}:{secret}"), "--data", &form];
    let tokens = Curl::new(browser.node).open("control", "/oidc/token", &options);
    assert!(tokens.status == 200 && tokens.text.contains("id_token"), "{tokens:?}");
}

/// Version 0.3.0 has stored a name with the character U+202E.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applications_get_a_stored_name_without_direction_characters() {
    let release = release("0.3.0");
    let mut cluster = hosts();
    unpack(&release.join("state.tar.xz"), &cluster.nodes[0].state_dir());
    cluster.nodes[0].start_ready().await.expect("it starts");
    wait_for_floor(&cluster.nodes[0].client()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    // The application responds with the header fields that it has received.
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);
            let mut head = String::new();
            while stream.read_line(&mut head).await.is_ok_and(|length| length > 2) {}
            let _ = stream
                .write_all(format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{head}").as_bytes())
                .await;
        }
    });
    let line = format!(
        "--org demo --timeout 60s target create --resource git --site rack --ip 127.0.0.1 --port {port}"
    );
    pangolinctl(&cluster, 0, &line.split(' ').collect::<Vec<_>>()).ok(&line).expect("a target");
    let field =
        format!("Pangolin-Access-Token: {}", read(&release)["personalToken"].as_str().expect("a token"));
    let page = wait_for("the application", || async {
        Some(Curl::new(&cluster.nodes[0]).open("git", "/", &["-H", &field])).filter(|page| page.status == 200)
    })
    .await;
    assert!(page.text.to_lowercase().contains("remote-name: ann\r\n"), "{page:?}");
}

pub(super) fn read(release: &Path) -> Value {
    serde_json::from_str(&std::fs::read_to_string(release.join("credentials.json")).expect("read"))
        .expect("JSON")
}

pub(super) async fn check(node: &Node, release: &Path) {
    // Version 0.1.0 has no access control.
    if release.ends_with("0.1.0") {
        return;
    }
    let credentials = read(release);
    let secret = |name: &str| credentials[name].as_str().expect("a secret");
    // The resource has no targets.
    let assert_admitted = |page: Page| assert_eq!(page.status, 503, "{page:?}");

    for fields in [format!("pin={}", secret("pin")), format!("password={}", secret("sharedPassword"))] {
        let browser = Curl::new(node);
        let protected = async || Some(browser.open("shared", "/", &[])).filter(|page| page.status == 401);
        let page = wait_for("the page for the PIN", protected).await;
        assert_admitted(browser.submit(&page, "shared", "/.pangolin/sign-in", &fields));
    }
    for options in [["-u", secret("basic")], ["-H", &format!("Pangolin-Access-Token: {}", secret("token"))]] {
        assert_admitted(Curl::new(node).open("shared", "/", &options));
    }

    if let Some(token) = credentials["personalToken"].as_str() {
        check_personal_token(node, token);
    }

    let browser = Curl::new(node);
    let page = browser.open("control", "/sign-in", &[]);
    let fields = format!("email={}&password={}", secret("email"), secret("password"));
    let page = browser.submit(&page, "control", "/sign-in", &fields);
    assert!(page.text.contains("name=\"code\""), "{page:?}");
    let totp = pangolin_identity::totp::read_secret(secret("totp")).expect("a secret");
    let totp = totp_rs::Builder::new().with_secret(totp).build().expect("a secret");
    let code = totp.generate(SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs());
    let page = browser.submit(&page, "control", "/sign-in/code", &format!("code={code}"));
    assert!(page.status == 200 && page.text.contains("Your applications"), "{page:?}");
    if let Some(id) = credentials["oidcClientId"].as_str() {
        check_oidc_client(&browser, id, secret("oidcClientSecret"));
    }
}
