//! The Debian packages, built from the programs that the tests use.

#![expect(clippy::print_stdout, reason = "tests print what they skip")]

mod scripts;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Files that users, the service manager and other programs look for, with their modes.
const FILES: [(&str, &[(&str, &str)]); 2] = [
    (
        "pangolin-cluster",
        &[
            ("-rwxr-xr-x", "usr/bin/pangolind"),
            ("-rwxr-xr-x", "usr/bin/pangolinctl"),
            ("-rw-r--r--", "usr/lib/systemd/system/pangolin.service"),
            ("-rw-r--r--", "usr/lib/sysusers.d/pangolin.conf"),
            ("-rw-r--r--", "usr/share/bash-completion/completions/pangolinctl"),
            ("-rw-r--r--", "usr/share/doc/pangolin-cluster/copyright"),
            ("-rw-r--r--", "usr/share/doc/pangolin-cluster/configuration.md"),
            ("-rw-r--r--", "usr/share/doc/pangolin-cluster/installation.md"),
            ("-rw-r--r--", "usr/share/doc/pangolin-cluster/tutorial.md"),
            ("-rw-r--r--", "usr/share/doc/pangolin-cluster/images/failover.svg"),
            ("-rw-r--r--", "usr/share/man/man1/pangolinctl.1.gz"),
            ("-rw-r--r--", "usr/share/man/man1/pangolinctl-site-create.1.gz"),
            ("-rw-r--r--", "usr/share/man/man8/pangolind.8.gz"),
        ],
    ),
    (
        "pangolin-connector",
        &[
            ("-rwxr-xr-x", "usr/bin/pangolin-connector"),
            ("-rw-r--r--", "usr/lib/systemd/system/pangolin-connector.service"),
            ("-rw-r--r--", "usr/share/doc/pangolin-connector/copyright"),
            ("-rw-r--r--", "usr/share/man/man1/pangolin-connector.1.gz"),
        ],
    ),
];

/// Runs a command and returns its output.
fn output(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {errors}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

fn is_installed(program: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok()
}

/// Builds both packages in this directory, and verifies their checksums.
fn packages(dir: &Path) -> [PathBuf; 2] {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/package.sh");
    output(Command::new(script).args(["--profile", "dev", "--no-build", "--out"]).arg(dir));
    let checked = output(Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(dir));
    let names = checked.lines().filter_map(|line| line.split(':').next());
    let mut packages: Vec<PathBuf> = names.map(|name| dir.join(name)).collect();
    packages.sort();
    packages.try_into().expect("two packages")
}

#[test]
fn packages_are_complete_and_create_the_user_of_the_node() {
    if !is_installed("dpkg-deb") {
        println!("skipped: dpkg-deb is not installed");
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let version = env!("CARGO_PKG_VERSION");
    let packages = packages(&dir.path().join("packages"));
    for (package, (name, files)) in packages.iter().zip(FILES) {
        let file_name = package.file_name().expect("a name").to_string_lossy();
        assert!(file_name.starts_with(&format!("{name}_{version}_")), "{file_name}");

        // MODE OWNER SIZE DATE TIME ./PATH
        let listing = output(Command::new("dpkg-deb").arg("--contents").arg(package));
        let entries: Vec<Vec<&str>> = listing.lines().map(|line| line.split_whitespace().collect()).collect();
        for (mode, path) in files {
            let found =
                entries.iter().any(|entry| entry[0] == *mode && entry[5].trim_start_matches("./") == *path);
            assert!(found, "{name} has no {path} with mode {mode}:\n{listing}");
        }
        for entry in &entries {
            let is_usual = ["drwxr-xr-x", "-rwxr-xr-x", "-rw-r--r--"].contains(&entry[0]);
            assert!(is_usual && ["root/root", "0/0"].contains(&entry[1]), "{entry:?}");
        }

        let control = dir.path().join(format!("{name}.control"));
        output(Command::new("dpkg-deb").arg("--control").arg(package).arg(&control));
        for script in ["postinst", "prerm", "postrm"].map(|script| control.join(script)) {
            output(Command::new("sh").arg("-n").arg(&script));
            let text = fs::read_to_string(&script).expect("a script");
            assert!(text.contains("deb-systemd-") && !text.contains("#DEBHELPER#"), "{text}");
            assert!(!text.contains(env!("CARGO_MANIFEST_DIR")), "{text}");
        }
    }

    if !is_installed("systemd-sysusers") || !nix::unistd::geteuid().is_root() {
        println!("skipped: creating users needs root and systemd-sysusers (Debian package systemd)");
        return;
    }
    let root = dir.path().join("root");
    output(Command::new("dpkg-deb").arg("--extract").arg(&packages[0]).arg(&root));
    fs::create_dir(root.join("etc")).expect("a directory");
    output(Command::new("systemd-sysusers").arg(format!("--root={}", root.display())).arg("pangolin.conf"));
    let users = fs::read_to_string(root.join("etc/passwd")).expect("users");
    assert!(users.starts_with("pangolin:x:"), "{users}");
}
