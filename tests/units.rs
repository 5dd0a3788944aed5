//! Checks the systemd units with `systemd-analyze`.

#![expect(clippy::print_stdout, reason = "tests print what they skip")]

use std::{path::Path, process::Command};

const UNITS: [&str; 5] = [
    "pangolin.service",
    "pangolin-connector.service",
    "pangolin-agent@.service",
    "pangolin-agent-guard@.service",
    "pangolin-requests@.service",
];

/// Returns the messages of `systemd-analyze verify` about these units, or `None` if it is not installed.
fn verify(units: &[(&str, String)]) -> Option<String> {
    let dir = tempfile::tempdir().expect("a directory");
    let files = units.iter().map(|(name, text)| {
        let file = dir.path().join(name);
        std::fs::write(&file, text).expect("written");
        file
    });
    let output = Command::new("systemd-analyze").args(["verify", "--man=no"]).args(files).output().ok()?;
    let text =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    // Ignore messages about other units of the host, to which these refer.
    // Those about a template can name an instance.
    let ours = |line: &&str| units.iter().any(|(name, _)| line.contains(&name.replace("@.service", "@")));
    let messages: Vec<&str> = text.lines().filter(ours).collect();
    Some(if messages.is_empty() && !output.status.success() {
        output.status.to_string()
    } else {
        messages.join("\n")
    })
}

/// Returns a unit in which the program is replaced by one that exists on this host.
fn unit(name: &str) -> String {
    let folder = if name == "pangolin-requests@.service" { "crowdsec" } else { "systemd" };
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/packaging").join(folder).join(name);
    let text = std::fs::read_to_string(&file).expect("the unit");
    let program = std::env::current_exe().expect("this program");
    let command = format!("ExecStart={}", program.display());
    let text: Vec<String> = text
        .lines()
        .map(|line| match line.strip_prefix("ExecStart=/usr/bin/") {
            Some(rest) => [&command, rest.trim_start_matches(|letter: char| letter != ' ')].concat(),
            None => line.to_owned(),
        })
        .collect();
    let text = text.join("\n");
    assert!(text.contains(&command), "{name} starts nothing in /usr/bin");
    text
}

#[test]
fn systemd_finds_nothing_wrong_with_the_units() {
    let units = UNITS.map(|name| (name, unit(name)));
    let Some(messages) = verify(&units) else {
        println!("skipped: systemd-analyze is not installed (Debian package systemd)");
        return;
    };
    assert_eq!(messages, "");
    // systemd reports an unknown setting and an invalid value.
    for (wrong, reason) in [("RestartSex=1", "RestartSex"), ("WatchdogSec=soon", "soon")] {
        let invalid = units[0].1.replace("RestartSec=2", wrong);
        let messages = verify(&[(UNITS[0], invalid)]).expect("systemd-analyze");
        assert!(messages.contains(reason), "{wrong}: {messages}");
    }
}
