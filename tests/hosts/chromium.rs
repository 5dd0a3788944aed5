//! A real Chromium, controlled with the DevTools protocol over pipes.

#![expect(clippy::print_stdout, reason = "tests print why they are skipped")]

use std::{
    net::IpAddr,
    process::Stdio,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::{Pid, geteuid},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::{sleep, timeout},
};

use super::TIMEOUT;

/// Chromium reads commands from descriptor 3, and writes responses to descriptor 4.
const START: &str = r#"exec chromium "$@" 3<&0 4>&1 >/dev/null 2>&1"#;
const OPTIONS: [&str; 11] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--ignore-certificate-errors",
    "--remote-debugging-pipe",
];

/// A browser with one tab.
pub(crate) struct Chromium {
    process: Child,
    commands: ChildStdin,
    responses: BufReader<ChildStdout>,
    last_id: u64,
    session: Option<Value>,
    _profile: tempfile::TempDir,
}

impl Chromium {
    /// Returns whether Chromium is installed, or prints why the test is skipped.
    pub(crate) fn is_installed() -> bool {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let is_installed = std::env::split_paths(&path).any(|dir| dir.join("chromium").is_file());
        if !is_installed {
            println!("skipped: chromium is not installed (Debian package chromium)");
        }
        is_installed
    }

    /// Starts a browser that finds the names of `zone` at `node`, and no others except `localhost`.
    pub(crate) async fn start(zone: &str, node: IpAddr) -> Self {
        let profile = tempfile::tempdir().expect("a directory");
        let mut command = Command::new("sh");
        command.args(["-c", START, "sh"]).args(OPTIONS).args(geteuid().is_root().then_some("--no-sandbox"));
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        command.arg(format!(
            "--host-resolver-rules=MAP *.{zone} {node},MAP localhost 127.0.0.1,MAP * ~NOTFOUND"
        ));
        command.env("HOME", profile.path()).env("TMPDIR", profile.path());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let mut process = command.spawn().expect("sh");
        let commands = process.stdin.take().expect("a pipe");
        let responses = BufReader::new(process.stdout.take().expect("a pipe"));
        let mut browser = Self { process, commands, responses, last_id: 0, session: None, _profile: profile };
        let tab = browser.call("Target.createTarget", json!({ "url": "about:blank" })).await;
        let attach = json!({ "targetId": tab["targetId"], "flatten": true });
        browser.session = Some(browser.call("Target.attachToTarget", attach).await["sessionId"].take());
        browser
    }

    /// Sends a command, and returns its result.
    pub(crate) async fn call(&mut self, method: &str, parameters: Value) -> Value {
        let mut response = self.try_call(method, parameters).await;
        assert!(response["error"].is_null(), "{method}: {response}");
        response["result"].take()
    }

    async fn try_call(&mut self, method: &str, parameters: Value) -> Value {
        self.last_id += 1;
        let mut command = json!({ "id": self.last_id, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            command["sessionId"] = session.clone();
        }
        self.commands.write_all(format!("{command}\0").as_bytes()).await.expect("Chromium runs");
        loop {
            let mut message = Vec::new();
            timeout(TIMEOUT, self.responses.read_until(0, &mut message)).await.expect(method).expect("read");
            assert_eq!(message.pop(), Some(0), "Chromium has ended");
            let message: Value = serde_json::from_slice(&message).expect("JSON");
            if message["id"] == self.last_id {
                return message;
            }
        }
    }

    /// Evaluates an expression in the page. The result is null while the page is replaced.
    pub(crate) async fn evaluate(&mut self, expression: &str) -> Value {
        let parameters = json!({ "expression": expression, "userGesture": true });
        self.try_call("Runtime.evaluate", parameters).await["result"]["result"]["value"].take()
    }

    /// Waits until a page is loaded in which an expression is true.
    pub(crate) async fn wait_until(&mut self, condition: &str) {
        let end = Instant::now() + TIMEOUT;
        let condition = format!("document.readyState == 'complete' && !!({condition})");
        while self.evaluate(&condition).await != true {
            if Instant::now() > end {
                let page = self.evaluate("document.body.innerText + ' at ' + location.href").await;
                panic!("not {condition:.300}: {:.1000}", page.to_string());
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Loads an address, even if only its fragment differs from the current one.
    pub(crate) async fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": "about:blank" })).await;
        self.wait_until("location.href == 'about:blank'").await;
        self.call("Page.navigate", json!({ "url": url })).await;
    }

    /// Waits for an element, and clicks it.
    pub(crate) async fn click(&mut self, selector: &str) {
        let element = format!("document.querySelector({})", json!(selector));
        self.wait_until(&element).await;
        self.evaluate(&format!("{element}.click()")).await;
    }

    /// Waits for a form, fills the fields with these IDs, and sends it.
    pub(crate) async fn submit(&mut self, fields: &[(&str, &str)]) {
        for (id, value) in fields {
            let field = format!("document.getElementById({})", json!(id));
            self.wait_until(&field).await;
            self.evaluate(&format!("{field}.value = {}", json!(value))).await;
        }
        self.click(&format!("form:has(#{}) button", fields[0].0)).await;
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        if let Some(id) = self.process.id() {
            let _ = killpg(Pid::from_raw(id.cast_signed()), Signal::SIGKILL);
        }
    }
}
