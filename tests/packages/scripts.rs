//! The checks and the advice of the installation scripts. They run with an empty `/run`, and with stand-ins for the programs of
//! the host.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use pangolin_chaos::{cluster::COMMAND_TIMEOUT, process::run};
use tempfile::TempDir;

/// The first line of `systemctl --version`, and whether that version is too old.
const VERSIONS: [(&str, bool); 7] = [
    ("systemd 219", true),
    ("systemd 239 (239-78.el8)", true),
    ("systemd 246~rc1", true),
    ("systemd 247 (247.3-7)", false),
    ("systemd 252~rc1 (252~rc1-1)", false),
    ("systemd v256.7", false),
    ("another program", false),
];
const CONNECTOR: &str = "pangolin-connector install INVITATION --replace";

/// A directory with stand-ins.
struct Host(TempDir);

impl Host {
    fn new() -> Option<Self> {
        if !Command::new("unshare").args(["--mount", "true"]).output().is_ok_and(|run| run.status.success()) {
            println!("skipped: mount namespaces need root and unshare");
            return None;
        }
        let host = Self(tempfile::tempdir().expect("a directory"));
        host.write("bin/uname", "[ $1 = -m ] && echo x86_64 || echo Linux");
        host.write("bin/curl", "exit 7");
        host.write("bin/dpkg-query", "exit 1");
        Some(host)
    }

    fn write(&self, path: &str, script: &str) {
        let file = self.0.path().join(path);
        fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
        fs::write(&file, format!("#!/bin/sh\n{script}\n")).expect("written");
        fs::set_permissions(file, fs::Permissions::from_mode(0o755)).expect("executable");
    }

    /// Runs a command, and returns all its output. `$SCRIPTS` is `scripts/packaging`.
    fn run(&self, line: &str) -> String {
        let prepare = "mount -t tmpfs tmpfs /run && mkdir -p /run/systemd/system && PATH=$PWD/bin:$PATH";
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c"]).arg(format!("{prepare} && {line} 2>&1"));
        command.current_dir(self.0.path()).env("TMPDIR", self.0.path());
        command.env("SCRIPTS", Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/packaging"));
        let output = run(command, "", COMMAND_TIMEOUT).expect("it ends");
        output.stdout + &output.stderr
    }

    /// Runs the script of the installation line. Its checksum is that of an empty package.
    fn paste(&self, arguments: &str) -> String {
        let checksum = "$(sha256sum < /dev/null | cut -c -64)";
        self.run(&format!("sh \"$SCRIPTS/installer.sh\" 127.0.0.1:9 amd64={checksum} {arguments}"))
    }
}

#[test]
fn the_installation_line_refuses_an_old_systemd_before_the_download() {
    let Some(host) = Host::new() else { return };
    for (version, is_old) in VERSIONS {
        host.write("bin/systemctl", &format!("echo '{version}'; echo +PAM +AUDIT"));
        for (arguments, advice) in
            [(CONNECTOR, "add --container"), ("pangolinctl join TOKEN", "in a container")]
        {
            let output = host.paste(arguments);
            assert_eq!(output.contains("needs 247 or later") && output.contains(advice), is_old, "{output}");
            assert_eq!(output.contains("Downloading"), !is_old, "{version}: {output}");
        }
    }
}

#[test]
fn the_script_of_an_archive_refuses_an_old_systemd_before_any_change() {
    for (program, advice) in [
        ("pangolin-connector", "add --container"),
        ("pangolind", "in a container"),
        ("pangolin-agent", "newer system"),
    ] {
        let Some(host) = Host::new() else { return };
        // This fails the next check, so that nothing is installed.
        host.write(&format!("usr/bin/{program}"), "exit 1");
        for (version, is_old) in VERSIONS {
            host.write("bin/systemctl", &format!("echo '{version}'"));
            let output = host.run("cp \"$SCRIPTS/archive/install.sh\" . && sh install.sh");
            assert_eq!(output.contains("needs 247 or later") && output.contains(advice), is_old, "{output}");
            assert_eq!(output.contains("does not run here"), !is_old, "{version}: {output}");
        }
    }
}

#[test]
fn the_printed_compose_command_runs_as_the_user_that_has_loaded_the_image() {
    let Some(host) = Host::new() else { return };
    host.write("bin/curl", "while [ \"$1\" != --output ]; do shift; done; : > \"$2\"");
    host.write("bin/sudo", "exec \"$@\"");
    host.write("bin/podman-compose", "true");
    // Podman's replacement for the command of Docker.
    let alias = "echo podman version 5";
    for (user, docker, podman, expected) in [
        (1000, alias, "true", "`sudo podman compose up --detach`"),
        (1000, alias, "[ $1 != compose ]", "`sudo podman-compose up --detach`"),
        (0, alias, "true", "`podman compose up --detach` as root"),
        (1000, "true", "true", "`docker compose up --detach`"),
        (1000, "[ $1 != info ]", "true", "`sudo docker compose up --detach`"),
    ] {
        host.write("bin/id", &format!("echo {user}"));
        host.write("bin/docker", docker);
        host.write("bin/podman", podman);
        for options in ["--compose", "--compose --upgrade"] {
            let output = host.paste(&format!("pangolin-connector install INVITATION {options}"));
            assert!(output.contains(expected), "{expected}: {output}");
        }
    }
}

#[test]
fn the_installation_line_passes_allowed_networks_on() {
    let Some(host) = Host::new() else { return };
    host.write("bin/curl", "while [ \"$1\" != --output ]; do shift; done; : > \"$2\"");
    host.write("bin/docker", "true");
    for (options, expected) in [
        (
            "--allow-network 10.0.0.0/24 --compose --allow-network=10.1.0.7",
            "[run, \"INVITATION\", --allow-network, 10.0.0.0/24, --allow-network, 10.1.0.7]",
        ),
        ("--allow-network --compose", "invalid network \"--compose\""),
        ("--compose --allow-network", "invalid network \"\""),
        ("--container --upgrade --allow-network 10.0.0.7/24", "invalid network \"10.0.0.7/24\""),
        ("--container --allow-network 127.0.0.0/8", "invalid network \"127.0.0.0/8\""),
    ] {
        let output = host.paste(&format!("pangolin-connector install INVITATION {options}"));
        assert!(output.contains(expected), "{options}: {output}");
    }
}
