//! CPU usage of an idle server.

use std::{env, process::Command, thread, time::Duration};

use pangolin_dns::{DnsConfig, DnsServer};
use tokio_util::sync::CancellationToken;

use crate::zone;

/// CPU time of this process in ticks of 10 ms: fields 14 and 15 of /proc/self/stat.
fn ticks() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("proc");
    let fields: Vec<&str> = stat.rsplit(") ").next().expect("fields").split(' ').collect();
    fields[11..13].iter().map(|field| field.parse::<u64>().expect("ticks")).sum()
}

#[test]
fn an_idle_server_uses_no_cpu() {
    // The test measures the whole process, so it needs one of its own.
    const ALONE: &str = "PANGOLIN_TEST_RUNS_ALONE";
    if env::var_os(ALONE).is_none() {
        let mut alone = Command::new(env::current_exe().expect("this program"));
        alone.args(["--exact", "idle::an_idle_server_uses_no_cpu"]).env(ALONE, "1");
        let output = alone.output().expect("it runs");
        assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
        return;
    }
    let config = DnsConfig {
        listen: zone::loopback(&["127.0.0.1", "127.0.0.1"]),
        udp_threads: 8,
        ..DnsConfig::default()
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (server, task) = DnsServer::bind(config).expect("free addresses");
    server.apply(zone::at(1), &zone::plan(1), &zone::no_keys).expect("a plan");
    let shutdown = CancellationToken::new();
    let task = runtime.spawn(task.run(shutdown.clone()));
    thread::sleep(Duration::from_millis(200));
    let before = ticks();
    thread::sleep(Duration::from_millis(800));
    let used = ticks() - before;
    assert!(used <= 1, "{used} ticks in 0.8 s");
    shutdown.cancel();
    runtime.block_on(task).expect("no panic").expect("a clean end");
}
