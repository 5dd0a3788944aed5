//! Copies of the files of a real nginx, whose tags consist of time and size.
#![expect(clippy::print_stdout, reason = "tests print why they are skipped")]

use std::{
    fs::{self, File},
    io::{ErrorKind, Read as _},
    net::{SocketAddr, TcpListener, TcpStream},
    process::{Child, Command},
    time::{Duration, SystemTime},
};

use pangolin_core::model::record::Method;
use pangolin_edge::Via;
use tempfile::TempDir;

use super::visible;
use crate::{
    access::{HOST, ask},
    lab::{FullResponse, Lab, wait_until},
};

/// Each key has its own folder below `/own/`. `/members/` has the same files for all keys.
const CONFIGURATION: &str = "daemon off; master_process off; pid nginx.pid; events {}
http {
    access_log off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    types { text/javascript js; }
    gzip on; gzip_types text/javascript; gzip_vary on; gzip_min_length 1;
    map $http_x_api_key $person { default ''; key-of-ann ann; key-of-bob bob; }
    server {
        listen ADDRESS;
        root files;
        add_header X-Trace $http_user_agent;
        location /own/ {
            if ($person = '') { return 401; }
            root files/$person;
            add_header Cache-Control 'max-age=60, immutable';
        }
        location /members/ {
            if ($person = '') { return 401; }
            add_header Cache-Control public;
        }
    }
}";
const GZIP: (&str, &str) = ("accept-encoding", "gzip");
const ANN: (&str, &str) = ("x-api-key", "key-of-ann");
const BOB: (&str, &str) = ("x-api-key", "key-of-bob");

struct Nginx {
    process: Child,
    directory: TempDir,
    lab: Lab,
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Nginx {
    /// Starts and publishes it. None if it is not installed.
    async fn start() -> Option<Self> {
        // With its own loopback address, no other test takes the port before nginx does.
        let any = SocketAddr::from(([127, 4, rand::random(), rand::random::<u8>() | 1], 0));
        let address = TcpListener::bind(any).and_then(|listener| listener.local_addr()).expect("a port");
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("nginx.conf");
        fs::write(&file, CONFIGURATION.replace("ADDRESS", &address.to_string())).expect("written");
        let mut command = Command::new("nginx");
        command.args(["-e", "stderr", "-p"]).arg(directory.path()).arg("-c").arg(file);
        let process = match command.spawn() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                println!("skipped: needs nginx");
                return None;
            }
            started => started.expect("nginx starts"),
        };
        let mut nginx = Self { process, directory, lab: Lab::start() };
        wait_until("nginx listens", || TcpStream::connect(address).is_ok()).await;
        nginx.lab.publish(HOST, Method::Http, 1, &[&[(Via::Local, address)]]);
        Some(nginx)
    }

    /// Writes a file whose last change was on this day after 1970.
    fn deploy(&self, path: &str, text: &str, day: u64) {
        let path = self.directory.path().join("files").join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        fs::write(&path, text).expect("written");
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(day * 86_400);
        File::open(path).and_then(|file| file.set_modified(time)).expect("changed");
    }

    async fn get(&self, path: &str, fields: &[(&'static str, &str)]) -> FullResponse {
        ask(&mut self.lab.http2(HOST).await, "GET", path, fields).await
    }

    fn responses_from_copies(&self) -> u64 {
        self.lab.edge.counters().copies.responses
    }
}

#[tokio::test]
async fn compressed_and_plain_files_look_as_if_nginx_had_sent_them() {
    let Some(nginx) = Nginx::start().await else { return };
    let text: String = (0..20_000).map(|line| format!("call({line});\n")).collect();
    nginx.deploy("app.js", &text, 1);
    let bob = ("user-agent", "bob");
    for fields in [&[GZIP][..], &[]] {
        let original = nginx.get("/app.js", &[fields, &[bob, ("if-none-match", "\"other\"")]].concat()).await;
        let first = nginx.get("/app.js", &[fields, &[("user-agent", "ann")]].concat()).await;
        assert_eq!(first.header("etag").starts_with("W/"), !fields.is_empty());
        let second = nginx.get("/app.js", &[fields, &[bob]].concat()).await;
        assert!(visible(&second) == visible(&original), "{:?} {:?}", second.headers, original.headers);
        assert_eq!(second.header("x-trace"), "bob");
    }
    let mut decoded = String::new();
    let compressed = nginx.get("/app.js", &[GZIP, bob]).await;
    flate2::read::GzDecoder::new(&compressed.body[..]).read_to_string(&mut decoded).expect("gzip");
    assert!(decoded == text);
    assert_eq!(nginx.responses_from_copies(), 3);
    assert_eq!(nginx.get("/app.js", &[GZIP, ("if-none-match", compressed.header("etag"))]).await.status, 304);
}

#[tokio::test]
async fn deployments_and_rollbacks_apply_to_the_next_request() {
    let Some(nginx) = Nginx::start().await else { return };
    for (text, day) in [("one", 1), ("two", 2), ("one", 1)] {
        nginx.deploy("app.js", text, day);
        for _ in 0..2 {
            assert_eq!(nginx.get("/app.js", &[]).await.text(), text);
        }
    }
    assert_eq!(nginx.responses_from_copies(), 3);

    // This deployment keeps the tag, so only a hard reload reveals it.
    nginx.deploy("app.js", "six", 1);
    assert_eq!(nginx.get("/app.js", &[("cache-control", "no-cache")]).await.text(), "six");
    assert_eq!(nginx.get("/app.js", &[]).await.text(), "six");

    fs::remove_file(nginx.directory.path().join("files/app.js")).expect("removed");
    assert_eq!(nginx.get("/app.js", &[]).await.status, 404);
}

#[tokio::test]
async fn users_with_their_own_keys_share_only_public_files() {
    let Some(nginx) = Nginx::start().await else { return };
    nginx.deploy("ann/own/settings.js", "of ann", 1);
    nginx.deploy("bob/own/settings.js", "of bob", 1);
    for _ in 0..2 {
        let of_ann = nginx.get("/own/settings.js", &[ANN]).await;
        let of_bob = nginx.get("/own/settings.js", &[BOB]).await;
        assert_eq!((of_ann.text(), of_bob.text()), ("of ann", "of bob"));
        assert_eq!(of_ann.header("etag"), of_bob.header("etag"));
        assert_eq!(nginx.get("/own/settings.js", &[]).await.status, 401);
    }
    assert_eq!(nginx.lab.edge.counters().copies.held_bytes, 0);

    nginx.deploy("members/app.js", "for members", 1);
    assert_eq!(nginx.get("/members/app.js", &[ANN]).await.text(), "for members");
    assert_eq!(nginx.get("/members/app.js", &[("x-api-key", "wrong")]).await.status, 401);
    assert_eq!(nginx.get("/members/app.js", &[BOB]).await.text(), "for members");
    assert_eq!(nginx.responses_from_copies(), 1);
}
