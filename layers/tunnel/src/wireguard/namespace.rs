//! Runs a test of this crate in a network namespace, by starting the test program again inside it.

use std::process::Command;

const INSIDE: &str = "PANGOLIN_TEST_INSIDE_NAMESPACE";

/// Runs the test with this path in a new network namespace. Returns true inside the namespace.
#[expect(clippy::print_stdout, reason = "prints that the test is skipped")]
pub(super) fn inside_namespace(test: &str) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
        return true;
    }
    if !nix::unistd::geteuid().is_root() {
        println!("skipped: needs root for a network namespace");
        return false;
    }
    if !std::path::Path::new("/dev/net/tun").exists() {
        println!("skipped: there is no /dev/net/tun");
        return false;
    }
    if !Command::new("unshare").args(["--net", "ip", "link"]).output().is_ok_and(|run| run.status.success()) {
        println!("skipped: can't create a network namespace, or unshare or ip is missing");
        return false;
    }
    let program = std::env::current_exe().unwrap();
    let output = Command::new("unshare")
        .arg("--net")
        .arg(program)
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE, "1")
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    for line in stdout.lines().filter(|line| line.starts_with("skipped")) {
        println!("{line}");
    }
    assert!(
        stdout.contains("1 passed"),
        "there is no test {test}: {stdout}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(output.status.success(), "{stdout}\n{}", String::from_utf8_lossy(&output.stderr));
    false
}

/// Whether `nft` works. Call it inside the namespace.
#[expect(clippy::print_stdout, reason = "prints that the test is skipped")]
pub(super) fn has_nftables() -> bool {
    let works = Command::new("nft").args(["list", "tables"]).status().is_ok_and(|status| status.success());
    if !works {
        println!("skipped: nftables is not available");
    }
    works
}
