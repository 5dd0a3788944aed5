//! The state contains texts: the reasons of refused requests, and the values in decisions. During an upgrade, nodes of two
//! versions compare their states, and a node whose state differs from that of the majority stops. So a text of a released
//! version must not change.

use std::{fs, path::Path};

/// Parts of these texts, without placeholders. Add those of a new version when it is released.
const TEXTS: &str = include_str!("golden/texts.txt");

/// Files and folders whose texts can get into the state.
const SOURCES: &[&str] = &[
    "src/state",
    "src/values/name.rs",
    "src/model/access",
    "src/model/certificates/checks.rs",
    "src/model/cluster/tunnels.rs",
    "src/model/legacy",
    "src/model/record/dns.rs",
    "src/model/rules/window.rs",
    "src/model/settings/dns.rs",
    "src/model/settings/org.rs",
    "src/model/settings/routing",
    "src/model/settings/routing.rs",
    "src/model/settings/traffic.rs",
];

/// Appends the source code at `path`, with each text on one line.
fn read_sources(path: &Path, sources: &mut String) {
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("a folder") {
            read_sources(&entry.expect("an entry").path(), sources);
        }
        return;
    }
    let code = fs::read_to_string(path).expect("source code");
    let mut is_continued = false;
    for line in code.lines() {
        let line = if is_continued { line.trim_start() } else { line };
        is_continued = line.ends_with('\\');
        sources.push_str(line.strip_suffix('\\').unwrap_or(line));
        if !is_continued {
            sources.push('\n');
        }
    }
}

#[test]
fn texts_in_the_state_do_not_change() {
    let mut sources = String::new();
    for path in SOURCES {
        read_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(path), &mut sources);
    }
    let changed: Vec<&str> = TEXTS.lines().filter(|text| !sources.contains(text)).collect();
    assert!(changed.is_empty(), "a released version has these texts, so restore them: {changed:#?}");
}
