//! Checks signed zones with DNSViz, which queries them like a validating resolver, starting at the parent zone.
#![allow(clippy::print_stdout, reason = "reports skipped tests")]

use std::{path::Path, process::Command};

use pangolin_core::{
    model::{
        dns::ZoneKey,
        record::{RecordData, RecordKind},
    },
    plan::{DnsPlan, ZonePlan},
};
use pangolin_dns::{delegation_signer, read_value};
use serde_json::Value;

use crate::{
    engine::{OurServer, is_installed},
    zone::{self, a, aaaa, cname, new_key, ns, txt},
};

/// Queries with the result that DNSViz must report, by type: `answer` or `nodata`.
const NAMES: &[(&str, &[(&str, &str)])] = &[
    (
        "z.test",
        &[("SOA", "answer"), ("TXT", "answer"), ("DNSKEY", "answer"), ("A", "nodata"), ("CNAME", "nodata")],
    ),
    ("app.z.test", &[("A", "answer"), ("AAAA", "answer")]),
    ("alias.z.test", &[("A", "answer")]),
    ("x.wild.z.test", &[("A", "answer"), ("AAAA", "nodata")]),
    ("x.y.wild.z.test", &[("A", "answer")]),
    ("x.aliased.z.test", &[("A", "answer")]),
    // An empty non-terminal.
    ("ent.z.test", &[("A", "nodata")]),
    // RFC 9824 §3.1: a missing name looks like a name without data.
    ("nope.z.test", &[("A", "nodata"), ("AAAA", "nodata")]),
    ("x.app.z.test", &[("A", "nodata")]),
];

/// The checked zone. DNSViz queries its name servers, which must be our server.
fn checked_zone(key: &ZoneKey) -> DnsPlan {
    let many: Vec<RecordData> = (0..100).map(|n| txt(format!("value number {n:04}").as_bytes())).collect();
    let sets = [
        ("z.test", 3600, vec![ns("n1.z.test")]),
        // Too large for a datagram.
        ("z.test", 300, many),
        ("n1.z.test", 3600, vec![a("127.0.0.1")]),
        ("app.z.test", 30, vec![a("192.0.2.2"), a("192.0.2.1")]),
        ("app.z.test", 30, vec![aaaa("2001:db8::1")]),
        ("alias.z.test", 60, vec![cname("app.z.test")]),
        ("*.wild.z.test", 30, vec![a("192.0.2.7")]),
        ("*.aliased.z.test", 30, vec![cname("app.z.test")]),
        ("deep.ent.z.test", 30, vec![txt(b"deep")]),
    ];
    let zone = ZonePlan { key: Some(key.clone()), ..zone::zone("z.test", 7, &sets) };
    DnsPlan { zones: vec![zone], ..DnsPlan::default() }
}

/// Creates the signed parent zone with this DS record.
fn parent_zone(own: &ZoneKey, signer: &str) -> DnsPlan {
    let value = signer.split_once(" DS ").expect("a DS record").1;
    let signer = read_value(&zone::host("test"), RecordKind::DS, value).expect("a value");
    let sets = [
        ("test", 60, vec![ns("ns.test")]),
        ("ns.test", 60, vec![a("127.0.0.1")]),
        ("z.test", 60, vec![ns("n1.z.test")]),
        ("n1.z.test", 60, vec![a("127.0.0.1")]),
        ("z.test", 600, vec![signer]),
    ];
    let zone = ZonePlan { key: Some(own.clone()), ..zone::zone("test", 1, &sets) };
    DnsPlan { zones: vec![zone], ..DnsPlan::default() }
}

/// Runs a DNSViz command in a folder and returns its output.
fn dnsviz(folder: &Path, arguments: &[&str]) -> String {
    let ran = Command::new("dnsviz").current_dir(folder).args(arguments).output().expect("a process");
    let errors = String::from_utf8_lossy(&ran.stderr).into_owned();
    assert!(ran.status.success(), "{arguments:?}: {errors}");
    String::from_utf8_lossy(&ran.stdout).into_owned()
}

/// Finds all values with this field name, and their paths.
fn collect_fields<'v>(value: &'v Value, name: &str, path: &str, into: &mut Vec<(String, &'v Value)>) {
    match value {
        Value::Object(fields) => {
            for (field, inner) in fields {
                if field == name {
                    into.push((path.to_owned(), inner));
                }
                collect_fields(inner, name, &format!("{path}/{field}"), into);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect_fields(item, name, path, into)),
        _ => {}
    }
}

fn find_fields<'v>(value: &'v Value, name: &str) -> Vec<(String, &'v Value)> {
    let mut found = Vec::new();
    collect_fields(value, name, "", &mut found);
    found
}

/// Returns the report of DNSViz for the checked zone. The parent has a DS record for `key_at_parent`. The parent's key
/// is not a trust anchor, because Debian's DNSViz 0.9.4 fails with one. So the chain starts at the DNSKEY records of
/// `test`.
fn report_of_dnsviz(key: &ZoneKey, key_at_parent: &ZoneKey) -> Value {
    let ours = OurServer::start(&checked_zone(key));
    let signer = delegation_signer(&zone::host("z.test"), &key_at_parent.public);
    let parent = OurServer::start(&parent_zone(&new_key(), &signer));
    let folder = tempfile::tempdir().expect("a folder");
    let names: Vec<&str> = NAMES.iter().map(|(name, _)| *name).collect();
    std::fs::write(folder.path().join("names"), names.join("\n")).expect("a file");
    let upper = format!("test+:ns.test=127.0.0.1:{}", parent.address().port());
    let lower = format!("z.test:n1.z.test=127.0.0.1:{}", ours.address().port());
    // Start at the parent (-a) and query only these servers (-A, -x), also with unknown EDNS versions, flags and
    // options (-E).
    let how = ["-d", "0", "-4", "-A", "-E", "-a", "test", "-x", &upper, "-x", &lower, "-f", "names"];
    dnsviz(folder.path(), &[&["probe"], &how[..], &["-o", "seen"]].concat());
    // Accept loopback addresses (-P).
    let report = dnsviz(folder.path(), &["grok", "-P", "-r", "seen", "-f", "names"]);
    serde_json::from_str(&report).expect("JSON")
}

#[test]
fn dnsviz_accepts_a_signed_zone() {
    if !is_installed("dnsviz") {
        return;
    }
    let key = new_key();
    let faults =
        |seen: &Value| ["errors", "warnings"].iter().any(|severity| !find_fields(seen, severity).is_empty());
    // On a busy machine, a query can exceed the timeout of DNSViz. Then try again.
    let mut report = report_of_dnsviz(&key, &key);
    for _ in 0..2 {
        if faults(&report) {
            report = report_of_dnsviz(&key, &key);
        }
    }
    for severity in ["errors", "warnings"] {
        let found = find_fields(&report, severity);
        assert!(found.is_empty(), "{severity}: {found:#?}");
    }
    // Signatures, NSEC and DS records must be valid, and the delegation secure.
    for (path, status) in find_fields(&report, "status") {
        let expected = match path.split('/').next_back() {
            Some("delegation") => "SECURE",
            Some("rrsig" | "proof" | "ds") => "VALID",
            _ => "NOERROR",
        };
        assert_eq!(status, expected, "{path}");
    }
    assert_eq!(report["z.test."]["delegation"]["status"], "SECURE");
    for (name, expected) in NAMES {
        for (kind, shape) in *expected {
            let query = &report[format!("{name}.")]["queries"][format!("{name}./IN/{kind}")];
            let seen = find_fields(&query[shape], "status");
            assert!(!seen.is_empty(), "{name} {kind} has no {shape} in the report: {query:#}");
        }
    }
}

#[test]
fn dnsviz_rejects_a_zone_whose_key_does_not_match_the_ds_record() {
    if !is_installed("dnsviz") {
        return;
    }
    let report = report_of_dnsviz(&new_key(), &new_key());
    assert_eq!(report["z.test."]["delegation"]["status"], "BOGUS");
    assert!(!find_fields(&report, "errors").is_empty());
}
