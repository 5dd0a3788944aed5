//! A WebDAV server behind a tunnel keeps every confirmed file while a node is killed and the line of the site is cut (root).
//!
//! The server is nginx, and the client is curl. Each file is written a few times and then left alone, so a write that arrives late
//! is still visible at the end.
#![expect(clippy::print_stdout, reason = "reports a skipped test, and the number of files")]

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use pangolin_chaos::{
    host::Network,
    process::{Process, run},
    testbed::{
        network::tool,
        routed::{Family, Layout, NetworkFault, RoutedBed, RoutedOptions, SiteOutage},
    },
};
use pangolin_test_support::HANG_LIMIT;
use tokio::{task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::hosts::{isolation::enter_isolation, wait_for};

const HOST: &str = "files.demo.test";
const SERVER: &str = "127.0.0.1:8080";
const NODES: usize = 3;
/// Pause between two requests of a client.
const PAUSE: Duration = Duration::from_millis(100);
const ROUTE_OUTAGE: Duration = Duration::from_secs(4);
const LINE_OUTAGE: Duration = Duration::from_secs(8);
/// Time for late writes after the last outage. TCP doubles its pauses, so it repeats a segment within the length of the outage.
const LATE_WRITES_ARRIVE_WITHIN: Duration = LINE_OUTAGE;
/// Every fifth file has this number of lines, about 300 kB.
const LINES_OF_LARGE_FILE: usize = 10_000;

/// The content of each file after its last confirmed write; none if that has deleted it.
type Files = BTreeMap<String, Option<String>>;

/// A client that repeats a failed request at the next node, as a program for synchronisation does.
struct Client {
    name: String,
    network: Network,
    ca_file: PathBuf,
    node: usize,
    finished_files: Arc<AtomicUsize>,
}

impl Client {
    /// Returns the status and the body of the response. Without a response, the status is `000`.
    fn request(&self, arguments: &[&str], file: &str, content: &str) -> (String, String) {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--silent", "--noproxy", "*", "--write-out", "%{stderr}%{http_code}"]);
        curl.args(["--resolve", &format!("{HOST}:443:{}", Family::V4.node_address(self.node))]);
        curl.arg("--cacert").arg(&self.ca_file).args(arguments).arg(format!("https://{HOST}/{file}"));
        self.network.enter(&mut curl);
        let output = run(curl, content, HANG_LIMIT).expect("curl ends");
        (output.stderr, output.stdout)
    }

    /// Stores or deletes a file, and returns when the server has confirmed that.
    fn write(&mut self, file: &str, content: Option<&str>) {
        let end = Instant::now() + HANG_LIMIT;
        loop {
            std::thread::sleep(PAUSE);
            let (status, _) = match content {
                Some(content) => self.request(&["--request", "PUT", "--data-binary", "@-"], file, content),
                None => self.request(&["--request", "DELETE"], file, ""),
            };
            // An earlier attempt might have deleted the file.
            if status.starts_with('2') || (content.is_none() && status == "404") {
                return;
            }
            assert!(Instant::now() < end, "can't write {file}: status {status}");
            self.node = (self.node + 1) % NODES;
        }
    }

    fn write_files(&mut self, stop: &CancellationToken) -> Files {
        let mut files = Files::new();
        while !stop.is_cancelled() {
            let number = files.len();
            let file = format!("{}/{number}.txt", self.name);
            let lines = if number % 5 == 4 { LINES_OF_LARGE_FILE } else { 1 };
            let version = |version: u8| Some(format!("version {version} of {file}\n").repeat(lines));
            let mut contents = match number % 3 {
                0 => vec![version(1), version(2), version(3)],
                1 => vec![version(1), None, version(2)],
                _ => vec![version(1), version(2), None],
            };
            for content in &contents {
                self.write(&file, content.as_deref());
            }
            files.insert(file, contents.pop().flatten());
            self.finished_files.fetch_add(1, Relaxed);
        }
        files
    }
}

/// Starts nginx, which stores its files in the directory `files` of `folder`.
fn start_server(host: &Network, folder: &Path) -> Process {
    std::fs::create_dir_all(folder.join("files")).expect("a directory");
    let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|module| format!("{module}_temp_path temporary;"))
        .concat();
    let config = format!(
        "daemon off; master_process off; user root; pid nginx.pid; events {{}}
        http {{
            access_log off; {temporary}
            server {{ listen {SERVER}; root files; autoindex on; dav_methods PUT DELETE; create_full_put_path on; }}
        }}"
    );
    std::fs::write(folder.join("nginx.conf"), config).expect("written");
    let mut command = tool("nginx");
    command.arg("-p").arg(folder).args(["-e", "stderr", "-c", "nginx.conf"]);
    host.enter(&mut command);
    Process::spawn("nginx", command, &folder.join("log")).expect("nginx starts")
}

async fn interrupt(bed: &RoutedBed, node: Option<usize>, length: Duration) {
    let fault = NetworkFault::SiteOutage(SiteOutage { site: 0, node, sends_errors: false });
    bed.network.inject(fault).expect("a fault");
    sleep(length).await;
    bed.network.repair(fault).expect("repaired");
}

/// Waits until each client has written a whole file from now on.
async fn wait_for_files(counters: &[Arc<AtomicUsize>]) {
    let goals: Vec<usize> = counters.iter().map(|counter| counter.load(Relaxed) + 2).collect();
    let have_written = || counters.iter().zip(&goals).all(|(counter, goal)| counter.load(Relaxed) >= *goal);
    wait_for("each client writes a file", async || have_written().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_confirmed_file_survives_a_killed_node_and_a_cut_line() {
    if let Some(program) = ["nginx", "curl"].into_iter().find(|name| tool(name).arg("-V").output().is_err()) {
        println!("skipped: {program} is not installed");
        return;
    }
    if !enter_isolation() {
        return;
    }
    let mut bed =
        RoutedBed::start(&RoutedOptions::new(Layout::Three), |_, _| Ok(())).await.expect("a cluster");
    let folder = bed.cluster.dir().join("webdav");
    let _server = start_server(bed.network.site(0), &folder);
    bed.pangolinctl(&format!("publish {HOST} --site home --to http://{SERVER} --public")).expect("published");
    let network = bed.network.visitor().clone();
    let ca_file = bed.cluster.ca_file();
    let client = |node: usize| Client {
        name: format!("client{node}"),
        network: network.clone(),
        ca_file: ca_file.clone(),
        node,
        finished_files: Arc::default(),
    };
    let stop = CancellationToken::new();
    // The runtime waits for the clients, so they must also stop after a failure of the test.
    let _stop_on_drop = stop.drop_guard_ref();
    let mut counters = Vec::new();
    let mut writers = Vec::new();
    for mut client in (0..NODES).map(client) {
        counters.push(Arc::clone(&client.finished_files));
        let stop = stop.clone();
        writers.push(spawn_blocking(move || client.write_files(&stop)));
    }

    let leader = bed.leader().await.expect("a leader");
    let survivor = (leader + 1) % NODES;
    wait_for_files(&counters).await;
    interrupt(&bed, Some(survivor), ROUTE_OUTAGE).await;
    wait_for_files(&counters).await;
    bed.cluster.nodes[leader].kill();
    wait_for_files(&counters).await;
    interrupt(&bed, None, LINE_OUTAGE).await;
    tokio::join!(wait_for_files(&counters), sleep(LATE_WRITES_ARRIVE_WITHIN));
    stop.cancel();

    let mut confirmed = Files::new();
    for writer in writers {
        confirmed.extend(writer.await.expect("the client ends"));
    }
    let first_line = |content: &Option<String>| Some(content.as_ref()?.lines().next()?.to_owned());
    let mut losses = Vec::new();
    for (file, content) in &confirmed {
        let stored = std::fs::read_to_string(folder.join("files").join(file)).ok();
        if stored != *content {
            losses.push(format!(
                "{file}: confirmed {:?}, stored {:?}",
                first_line(content),
                first_line(&stored)
            ));
        }
    }
    assert!(
        losses.is_empty(),
        "{} of {} files are wrong:\n{}",
        losses.len(),
        confirmed.len(),
        losses.join("\n")
    );
    let (file, content) =
        confirmed.iter().find_map(|(file, content)| Some((file, content.clone()?))).expect("a file");
    assert_eq!(client(survivor).request(&[], file, ""), ("200".to_owned(), content));
    println!("all {} files have their last confirmed content", confirmed.len());
}
