//! DNS records and zone files as people write them.

use pangolin_chaos::process::Output;
use serde_json::Value;

use crate::hosts::{SharedCluster, shared};

fn ctl(cluster: &SharedCluster, words: &[&str]) -> Output {
    cluster.ctl(0, words)
}

/// Imports a file with this content, named `old.zone`.
fn import(cluster: &SharedCluster, domain: &str, content: &[u8], options: &[&str]) -> Output {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("old.zone");
    std::fs::write(&file, content).expect("a file");
    let words = ["dns", "record", "import", domain, file.to_str().expect("a plain path")];
    ctl(cluster, &[&words, options].concat())
}

/// Checks that DNS has these records, each as in a zone file.
fn expect_records(cluster: &SharedCluster, records: &[&str]) {
    for record in records {
        let mut words = record.split(' ');
        let name = words.next().expect("a name");
        let kind = words.nth(2).expect("a type");
        let reply = ctl(cluster, &["-o", "json", "dns", "query", name, kind]);
        let reply: Value = serde_json::from_str(&reply.stdout).expect("JSON");
        let lines = reply["answer"].as_array().map(Vec::as_slice).unwrap_or_default();
        assert!(lines.iter().any(|line| line == record), "{record}: {reply}");
    }
}

fn list_records(cluster: &SharedCluster, domain: &str) -> String {
    ctl(cluster, &["dns", "record", "list", domain]).stdout
}

#[tokio::test]
async fn zone_files_of_other_name_servers_are_imported() {
    let cluster = &shared("wool").await;
    // Times with units, the zone itself as a value, and separate strings.
    let file = "$TTL 90m\n@ IN SOA ns admin (\n 7 3h 15M 2w 1h ) ; times\n IN NS ns\n IN MX 10 mail\nmail 5m A 192.0.2.25\n\
                www IN 1d CNAME @\nScan\\032Room._ipp._tcp SRV 0 0 631 mail\nScan\\032Room._ipp._tcp TXT \"a=1\" \"b=2 3\"\n";
    let imported = import(cluster, "wool.test", file.as_bytes(), &[]);
    assert!(
        imported.success && imported.stdout.contains("5 record sets imported into wool.test"),
        "{imported:?}"
    );
    assert!(imported.stderr.contains("old.zone, line 2: SOA of wool.test"), "{imported:?}");
    expect_records(
        cluster,
        &[
            "wool.test. 5400 IN MX 10 mail.wool.test.",
            "mail.wool.test. 300 IN A 192.0.2.25",
            "www.wool.test. 86400 IN CNAME wool.test.",
            r"scan\032room._ipp._tcp.wool.test. 5400 IN SRV 0 0 631 mail.wool.test.",
            r#"scan\032room._ipp._tcp.wool.test. 5400 IN TXT "a=1" "b=2 3""#,
        ],
    );
    // An export of a Windows server, as a Windows program saves it: UTF-16 with a byte-order mark.
    let file = "@ SOA dc admin 61 900 600 86400 1800\r\n_ldap._tcp 600 SRV 0 100 389 dc\r\ndc A 192.0.2.10\r\n\
                pc [AGE:3714523] 1200 A 192.0.2.11\r\n";
    let file: Vec<u8> = [0xfeff].into_iter().chain(file.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    let imported = import(cluster, "wool.test", &file, &["--replace"]);
    assert!(imported.success, "{imported:?}");
    expect_records(cluster, &["dc.wool.test. 1800 IN A 192.0.2.10", "pc.wool.test. 1200 IN A 192.0.2.11"]);
    assert!(!list_records(cluster, "wool.test").contains("mail"));
}

#[tokio::test]
async fn records_that_cannot_be_used_do_not_prevent_an_import() {
    let cluster = &shared("yarn").await;
    // A CNAME record at the top, and "automatic" as the TTL, as in exports of Cloudflare.
    let file = "yarn.test.\t1\tIN\tCNAME\tpages.else.test.\nshop.yarn.test.\t1\tIN\tA\t192.0.2.90\n";
    let imported = import(cluster, "yarn.test", file.as_bytes(), &[]);
    assert!(
        imported.success && imported.stderr.contains("old.zone, line 1: CNAME of yarn.test"),
        "{imported:?}"
    );
    expect_records(cluster, &["shop.yarn.test. 300 IN A 192.0.2.90"]);
    let before = list_records(cluster, "yarn.test");

    // Invalid records stop the import, unless the user skips them.
    let file = b"a A 192.0.2.1\nb A 192.0.2.300\n";
    let refused = import(cluster, "yarn.test", file, &["--replace"]);
    assert!(!refused.success && refused.stderr.contains("old.zone, line 2: \"192.0.2.300\""), "{refused:?}");
    assert!(refused.stderr.contains("--skip-invalid"), "{refused:?}");
    assert_eq!(list_records(cluster, "yarn.test"), before);
    let imported = import(cluster, "yarn.test", file, &["--skip-invalid"]);
    assert!(imported.success && imported.stderr.contains("left out: "), "{imported:?}");
    expect_records(cluster, &["a.yarn.test. 3600 IN A 192.0.2.1"]);
}

#[tokio::test]
async fn an_import_without_records_changes_nothing() {
    let cluster = &shared("felt").await;
    assert!(import(cluster, "felt.test", b"; from an old Mac\rwww A 192.0.2.1\r", &[]).success);
    let before = list_records(cluster, "felt.test");
    assert!(before.contains("192.0.2.1"), "{before}");
    for file in ["", "; nothing\n", "@ SOA a b 1 2 3 4 5\n"] {
        for options in [&[][..], &["--replace"]] {
            let refused = import(cluster, "felt.test", file.as_bytes(), options);
            assert!(!refused.success && refused.stderr.contains("no records"), "{refused:?}");
        }
    }
    assert_eq!(list_records(cluster, "felt.test"), before);
}

#[tokio::test]
async fn a_large_zone_file_means_the_same_as_a_small_one() {
    let cluster = &shared("silk").await;
    let mut file = String::from("first 7200 A 192.0.2.1\n$ORIGIN lab\n");
    for n in 0..1500 {
        file.push_str(&format!(
            "h{n} TXT \"text {n}, in a record that makes the file larger than one command can be\"\n"
        ));
    }
    let wrong = format!("{file}last A 192.0.2.300\n");
    let refused = import(cluster, "silk.test", wrong.as_bytes(), &[]);
    assert!(refused.stderr.contains("old.zone, line 1503: "), "{refused:?}");
    assert!(!list_records(cluster, "silk.test").contains("192.0.2"), "nothing is imported");
    // A conflict with a CNAME record is found before anything is changed.
    assert!(ctl(cluster, &["dns", "record", "add", "last.lab.silk.test", "CNAME", "@"]).success);
    let refused = import(cluster, "silk.test", format!("{file}last A 192.0.2.3\n").as_bytes(), &[]);
    assert!(refused.stderr.contains("last.lab.silk.test"), "{refused:?}");
    assert!(!list_records(cluster, "silk.test").contains("192.0.2"), "nothing is imported");
    let imported = import(cluster, "silk.test", file.as_bytes(), &["--replace"]);
    assert!(imported.stdout.contains("1501 record sets"), "{imported:?}");
    let last = "\"text 1499, in a record that makes the file larger than one command can be\"";
    expect_records(
        cluster,
        &["first.silk.test. 7200 IN A 192.0.2.1", &format!("h1499.lab.silk.test. 7200 IN TXT {last}")],
    );
}

#[tokio::test]
async fn texts_are_stored_as_they_are_typed() {
    let cluster = &shared("hemp").await;
    let add = |name: &str, text: &str| {
        let added = ctl(cluster, &["dns", "record", "add", name, "TXT", text]);
        assert!(added.success, "{added:?}");
    };
    add("hemp.test", "v=spf1 mx -all");
    add("_dmarc.hemp.test", "v=DMARC1; p=reject");
    add("Scan Room._ipp._tcp.hemp.test", r#""txtvers=1" "ty=Laser 2000""#);
    let key = format!("v=DKIM1; k=rsa; p={}", "A".repeat(400));
    add("mail._domainkey.hemp.test", &format!("\"{key}\""));
    expect_records(
        cluster,
        &[
            r#"hemp.test. 300 IN TXT "v=spf1 mx -all""#,
            r#"_dmarc.hemp.test. 300 IN TXT "v=DMARC1; p=reject""#,
            r#"scan\032room._ipp._tcp.hemp.test. 300 IN TXT "txtvers=1" "ty=Laser 2000""#,
            &format!("mail._domainkey.hemp.test. 300 IN TXT \"{}\" \"{}\"", &key[..255], &key[255..]),
        ],
    );
    // A value can be removed in the form in which it was typed.
    let removed = ctl(cluster, &["dns", "record", "remove", "hemp.test", "TXT", "v=spf1 mx -all"]);
    assert!(removed.success, "{removed:?}");
    let refused = ctl(cluster, &["dns", "record", "add", "scan room.hemp.test", "A", "192.0.2.1"]);
    assert!(!refused.success && refused.stderr.contains("host name"), "{refused:?}");
}

#[tokio::test]
async fn zone_files_with_locations_and_latin_1_are_imported() {
    let cluster = &shared("canal").await;
    let file = b"; B\xfcro\na IN LOC 52 22 23.000 N 4 53 32.000 E -2m ; S\xfcd\n";
    let imported = import(cluster, "canal.test", file, &[]);
    assert!(imported.success && imported.stderr.is_empty(), "{imported:?}");
    let imported = import(cluster, "canal.test", b"b TXT \"B\xfcro\"\n", &[]);
    assert!(imported.success && imported.stderr.contains("their bytes unchanged"), "{imported:?}");
    let location = "a.canal.test. 3600 IN LOC 52 22 23.000 N 4 53 32.000 E -2.00m 1.00m 10000.00m 10.00m";
    expect_records(cluster, &[location, r#"b.canal.test. 3600 IN TXT "B\252ro""#]);
}
