//! Dependencies between the crates of the workspace and between the folders of `core`, and the libraries that only one crate uses.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package};

/// The crates of the workspace that each crate can use. The node can use all, and all but `core` can use `host`.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("pangolin-suffixes", &[]),
    ("pangolin-catalogue", &[]),
    ("pangolin-languages", &[]),
    ("pangolin-core", &["pangolin-suffixes"]),
    ("pangolin-host", &["pangolin-core"]),
    ("pangolin-http", &["pangolin-core"]),
    ("pangolin-wire", &["pangolin-core", "pangolin-http"]),
    ("pangolin-peer", &["pangolin-core", "pangolin-http"]),
    ("pangolin-storage", &["pangolin-core", "pangolin-http", "pangolin-peer"]),
    ("pangolin-raft", &["pangolin-core", "pangolin-http", "pangolin-peer", "pangolin-storage"]),
    ("pangolin-dns", &["pangolin-core", "pangolin-http"]),
    ("pangolin-tunnel", &["pangolin-core", "pangolin-http", "pangolin-peer"]),
    ("pangolin-edge", &["pangolin-core", "pangolin-http", "pangolin-peer"]),
    ("pangolin-acme", &["pangolin-http"]),
    ("pangolin-dns-providers", &["pangolin-core", "pangolin-dns", "pangolin-http"]),
    ("pangolin-identity", &["pangolin-core", "pangolin-http"]),
    (
        "pangolin-web",
        &[
            "pangolin-languages",
            "pangolin-core",
            "pangolin-wire",
            "pangolin-peer",
            "pangolin-raft",
            "pangolin-edge",
            "pangolin-identity",
        ],
    ),
    (
        "pangolin-api",
        &[
            "pangolin-languages",
            "pangolin-catalogue",
            "pangolin-core",
            "pangolin-wire",
            "pangolin-identity",
            "pangolin-storage",
            "pangolin-raft",
        ],
    ),
    (
        "pangolin-dashboard",
        &[
            "pangolin-core",
            "pangolin-wire",
            "pangolin-peer",
            "pangolin-raft",
            "pangolin-edge",
            "pangolin-identity",
            "pangolin-web",
        ],
    ),
    ("pangolin-connector", &["pangolin-core", "pangolin-http", "pangolin-wire", "pangolin-tunnel"]),
    ("pangolin-agent", &["pangolin-core", "pangolin-peer", "pangolin-storage"]),
    ("pangolinctl", &["pangolin-core", "pangolin-wire"]),
    // Its simulator creates nodes from the parts of a real one.
    (
        "pangolin-chaos",
        &["pangolin-core", "pangolin-wire", "pangolin-peer", "pangolin-storage", "pangolin-raft"],
    ),
    (
        "pangolin-benches",
        &[
            "pangolin-core",
            "pangolin-dns",
            "pangolin-http",
            "pangolin-peer",
            "pangolin-storage",
            "pangolin-raft",
            "pangolin-tunnel",
            "pangolin-wire",
            "pangolin-connector",
            "pangolin-chaos",
        ],
    ),
    // The tests of all crates wait for this one, so code that needs the product goes into the crates after it.
    ("pangolin-test-support", &[]),
    ("pangolin-test-manual", &[]),
    ("pangolin-test-s3-rules", &[]),
    ("pangolin-test-states", &["pangolin-core"]),
    ("pangolin-test-dns", &["pangolin-test-support", "pangolin-core", "pangolin-dns"]),
    (
        "pangolin-test-api",
        &[
            "pangolin-test-support",
            "pangolin-core",
            "pangolin-wire",
            "pangolin-peer",
            "pangolin-raft",
            "pangolin-identity",
            "pangolin-api",
        ],
    ),
    ("pangolin-test-runner", &[]),
    ("pangolin-s3-store", &["pangolin-test-s3-rules"]),
];

/// The crate that connects all parts.
const NODE: &str = "pangolin-node";

/// Each wrapped library, and a crate that can use it. No other crate can.
const WRAPPED_LIBRARIES: &[(&str, &str)] = &[
    ("openraft", "pangolin-raft"),
    ("sled", "pangolin-storage"),
    ("bincode", "pangolin-core"),
    ("imbl", "pangolin-core"),
    // They share the unchanged parts of their indexes between revisions.
    ("imbl", "pangolin-dns"),
    ("imbl", "pangolin-edge"),
    ("quinn", "pangolin-edge"),
    ("h3", "pangolin-edge"),
    // Its client also measures other servers.
    ("quinn", "pangolin-benches"),
    ("h3", "pangolin-benches"),
    ("yamux", "pangolin-peer"),
    ("rcgen", "pangolin-peer"),
    // The TLS servers of tests create their own certificates.
    ("rcgen", "pangolin-s3-store"),
    ("rcgen", "pangolin-test-api"),
    ("x509-parser", "pangolin-peer"),
    ("domain", "pangolin-dns"),
    // It sends the queries of tests.
    ("domain", "pangolin-test-dns"),
    ("maxminddb", "pangolin-dns"),
    ("prometheus", "pangolin-node"),
    ("gotatun", "pangolin-tunnel"),
    ("defguard_wireguard_rs", "pangolin-tunnel"),
    ("smoltcp", "pangolin-tunnel"),
    ("x25519-dalek", "pangolin-tunnel"),
    ("warp", "pangolin-api"),
    ("warp", "pangolin-web"),
    ("warp", "pangolin-dashboard"),
    ("maud", "pangolin-languages"),
    ("maud", "pangolin-web"),
    ("maud", "pangolin-dashboard"),
    ("pulldown-cmark", "pangolin-dashboard"),
    ("rustls-acme", "pangolin-acme"),
    ("oauth2", "pangolin-identity"),
    ("jsonwebtoken", "pangolin-identity"),
    ("lettre", "pangolin-identity"),
    ("tokio-postgres", "pangolin-storage"),
    // Its load is an application, which must not share code with the product.
    ("tokio-postgres", "pangolin-chaos"),
    ("redis", "pangolin-storage"),
    ("s3s", "pangolin-s3-store"),
];

fn workspace() -> (Metadata, BTreeMap<String, Package>) {
    let metadata = MetadataCommand::new().no_deps().exec().expect("cargo metadata");
    let packages =
        metadata.workspace_packages().into_iter().map(|p| (p.name.to_string(), p.clone())).collect();
    (metadata, packages)
}

/// The dependencies of a package, without those of its tests.
fn needs(package: &Package) -> BTreeSet<&str> {
    let dependencies = package.dependencies.iter();
    dependencies.filter(|d| d.kind != DependencyKind::Development).map(|d| d.name.as_str()).collect()
}

#[test]
fn crates_use_only_allowed_crates() {
    let (_, packages) = workspace();
    let drawn: BTreeMap<&str, &[&str]> = ALLOWED_DEPENDENCIES.iter().copied().collect();
    let mut wrong = Vec::new();
    for (name, package) in packages.iter().filter(|(name, _)| *name != NODE) {
        let Some(allowed) = drawn.get(name.as_str()) else {
            wrong.push(format!("{name} is not in the list"));
            continue;
        };
        for other in needs(package) {
            if packages.contains_key(other) && other != "pangolin-host" && !allowed.contains(&other) {
                wrong.push(format!("{name} -> {other} is not allowed"));
            }
        }
    }
    assert!(wrong.is_empty(), "see ARCHITECTURE.md, \"Crates\":\n{}", wrong.join("\n"));
}

#[test]
fn every_listed_crate_exists() {
    let (_, packages) = workspace();
    let gone: Vec<&str> = ALLOWED_DEPENDENCIES
        .iter()
        .map(|(name, _)| *name)
        .filter(|name| !packages.contains_key(*name))
        .collect();
    assert!(gone.is_empty(), "listed in tests/architecture.rs, but not in the workspace: {gone:?}");
}

#[test]
fn only_its_wrappers_use_a_wrapped_library() {
    let (_, packages) = workspace();
    let mut wrong = Vec::new();
    for (library, wrapper) in WRAPPED_LIBRARIES {
        for (name, package) in &packages {
            if needs(package).contains(library) && !WRAPPED_LIBRARIES.contains(&(*library, name.as_str())) {
                wrong.push(format!("{name} uses {library}, which {wrapper} wraps"));
            }
        }
    }
    assert!(wrong.is_empty(), "see ARCHITECTURE.md, \"Crates\":\n{}", wrong.join("\n"));
}

#[test]
fn every_version_is_stated_once_in_the_root_manifest() {
    let (metadata, packages) = workspace();
    let mut wrong = Vec::new();
    for (name, package) in &packages {
        let manifest = std::fs::read_to_string(&package.manifest_path).expect("a manifest");
        let table: toml::Table = manifest.parse().expect("TOML");
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            let entries = table.get(section).and_then(toml::Value::as_table).into_iter().flatten();
            for (dependency, value) in entries {
                if value.get("workspace").and_then(toml::Value::as_bool) != Some(true) {
                    wrong.push(format!("{name}: {dependency}"));
                }
            }
        }
    }
    let root = metadata.workspace_root.join("Cargo.toml");
    assert!(
        wrong.is_empty(),
        "state the version in [workspace.dependencies] of {root}:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn every_crate_uses_the_lints_of_the_workspace() {
    let (_, packages) = workspace();
    for (name, package) in &packages {
        let manifest = std::fs::read_to_string(&package.manifest_path).expect("a manifest");
        let table: toml::Table = manifest.parse().expect("TOML");
        let taken = table.get("lints").and_then(|l| l.get("workspace")).and_then(toml::Value::as_bool);
        assert_eq!(taken, Some(true), "{name} has no `[lints] workspace = true`");
    }
}

/// Each further program is compiled and linked separately. Cargo ignores a file that the one program does not name.
#[test]
fn one_program_contains_all_integration_tests_of_a_crate() {
    let mut wrong = Vec::new();
    for package in workspace().1.values() {
        let folder = package.manifest_path.with_file_name("tests");
        let programs: Vec<_> = package.targets.iter().filter(|target| target.is_test()).collect();
        if programs.len() > 1 {
            wrong.push(format!("{folder} has {} programs", programs.len()));
        }
        let Ok(main) = std::fs::read_to_string(folder.join("main.rs")) else { continue };
        for entry in folder.read_dir_utf8().expect("a folder") {
            let path = entry.expect("an entry").into_path();
            let name = path.file_stem().expect("a name");
            let is_module = path.extension() == Some("rs")
                || ["mod.rs", "main.rs"].iter().any(|file| path.join(file).exists());
            if is_module && name != "main" && !main.contains(&format!("\nmod {name};")) {
                wrong.push(format!("{path} is not in main.rs"));
            }
        }
    }
    assert!(wrong.is_empty(), "declare tests as modules of one `tests/main.rs`:\n{}", wrong.join("\n"));
}

/// The names through which code reaches the commands and tables of earlier releases. They can't be private, because the log contains them.
const EARLIER_CODE: &[&str] = &[
    "legacy::Retired",
    "RetiredBody",
    "RetiredDns",
    "RetiredCertificates",
    "CatalogChange",
    "legacy::apply",
    "state::tables",
    "legacy_tables",
];

/// The only files outside `core/src/model` and `core/src/state` that can use them, with the reason.
const ENTRY_POINTS: &[(&str, &str)] = &[
    ("core/src/fuzz.rs", "an old catalog is untrusted input"),
    ("raft/src/machine.rs", "it applies a long command on another thread"),
];

/// Returns the source files in some folders with their content, without those of tests.
pub(crate) fn product_files(mut paths: Vec<PathBuf>) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    while let Some(path) = paths.pop() {
        if path.file_stem().is_some_and(|name| name == "tests") {
            continue;
        }
        if path.is_dir() {
            paths.extend(path.read_dir().expect("a folder").map(|entry| entry.expect("an entry").path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let code = std::fs::read_to_string(&path).expect("source code");
            files.push((path, code));
        }
    }
    files
}

#[test]
fn only_named_entry_points_use_earlier_commands_and_tables() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folders =
        ["src", "control", "clients", "core", "layers", "protocols", "raft", "storage", "chaos-tests"];
    let files = product_files(folders.map(|dir| root.join(dir)).to_vec());
    let mut users: Vec<_> = files
        .iter()
        .filter(|(_, code)| EARLIER_CODE.iter().any(|name| code.contains(name)))
        .map(|(path, _)| path.strip_prefix(root).expect("below the root"))
        .filter(|path| !path.starts_with("core/src/model") && !path.starts_with("core/src/state"))
        .collect();
    users.sort_unstable();
    let mut allowed: Vec<_> = ENTRY_POINTS.iter().map(|(path, _)| Path::new(path)).collect();
    allowed.sort_unstable();
    assert_eq!(users, allowed, "use batches and specs instead");
}

/// The folders of `core/src`, lowest first. Each can name those of its own floor and below.
const FLOORS: [&[&str]; 5] =
    [&["values"], &["model"], &["state"], &["access", "plan", "decide"], &["edit", "explain"]];

/// Returns the first name of each path that begins with a prefix, also within braces.
fn names_after<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let name = |text: &'a str| text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next();
    let mut names = Vec::new();
    for (at, _) in code.match_indices(prefix) {
        let rest = &code[at + prefix.len()..];
        let mut depth = 0;
        names.extend(name(rest));
        for (at, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (..=0, _) => break,
                (1, '{' | ',') => names.extend(name(&rest[at + 1..])),
                _ => {}
            }
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

/// Returns what a file of `core` names above its floor, except in comments and tests. The names that `lib.rs` exports for other
/// crates count as above, because they hide their floor.
fn names_above(file: &str, code: &str) -> Vec<String> {
    let floor = |name: &str| FLOORS.iter().position(|floor| floor.contains(&name));
    let own = file.split('/').next().and_then(floor).expect("add the folder to FLOORS");
    let product = code.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: String = product.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let to_root = "super::".repeat(file.trim_end_matches("/mod.rs").split('/').count());
    let names = ["crate::", &to_root].into_iter().flat_map(|prefix| names_after(&code, prefix));
    names.filter(|name| floor(name).is_none_or(|other| other > own)).map(str::to_owned).collect()
}

#[test]
fn no_import_in_core_runs_upwards() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("core/src");
    let files = product_files(vec![root.clone()]);
    let mut wrong = Vec::new();
    for (path, code) in &files {
        let file = path.strip_prefix(&root).expect("below the root").to_string_lossy();
        if !["lib.rs", "fuzz.rs", "samples.rs"].contains(&&*file) {
            wrong.extend(names_above(&file, code).iter().map(|name| format!("{file}: {name}")));
        }
    }
    assert!(
        files.len() > 100 && wrong.is_empty(),
        "see ARCHITECTURE.md, \"Inside core\":\n{}",
        wrong.join("\n")
    );
}

#[test]
fn each_form_of_an_import_upwards_is_found() {
    for (file, code, expected) in [
        ("model/a.rs", "use crate::{values::{id, plan}, state::X};", "state"),
        ("model/a.rs", "use crate::ClusterState;", "ClusterState"),
        ("state/mod.rs", "use super::plan;", "plan"),
        ("state/a.rs", "use super::access; fn f() { super::super::edit::g() }", "edit"),
        ("plan/a.rs", "use crate::access::X;\n// crate::edit", ""),
    ] {
        assert_eq!(names_above(file, code).join(" "), expected, "{code}");
    }
}
