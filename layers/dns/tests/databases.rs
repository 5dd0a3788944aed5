//! Databases with countries and AS numbers: their layouts, packed and damaged files, and changes of the files.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use pangolin_core::model::rules::PlaceQuery;
use pangolin_dns::{DnsConfig, DnsServer, GeoDatabase, GeoFiles};
use serde_json::{Value, json};

use crate::mmdb::database;

const NETWORK: &str = "203.0.113.0/24";
const CLIENT: &str = "203.0.113.7";

/// Returns the country and the AS number that a server with these databases finds, with `?` for an unknown one.
fn locate(files: &GeoFiles, client: &str) -> String {
    let listen = vec![SocketAddr::from(([127, 0, 0, 1], 0))];
    let config = DnsConfig { listen, udp_threads: 1, regions: files.databases(), ..DnsConfig::default() };
    let (server, _task) = DnsServer::bind(config).expect("a free address");
    let client = client.parse().expect("an address");
    let (country, asn) = server.locate(client, PlaceQuery { country: true, asn: true });
    assert_eq!(server.locate(client, PlaceQuery { country: false, asn: true }), (None, asn));
    assert_eq!(server.locate(client, PlaceQuery { country: true, asn: false }), (country.clone(), None));
    format!("{} {}", country.as_deref().unwrap_or("?"), asn.map_or("?".to_owned(), |asn| asn.to_string()))
}

fn write(folder: &Path, name: &str, bytes: &[u8]) -> PathBuf {
    let path = folder.join(name);
    fs::write(&path, bytes).expect("a file");
    path
}

fn in_country(code: &str) -> Vec<u8> {
    database(&[(NETWORK, json!({"country": {"iso_code": code}}))])
}

fn shell(folder: &Path, script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).current_dir(folder).status().expect("sh").success());
}

#[tokio::test]
async fn the_layouts_of_all_providers_are_read() {
    let folder = tempfile::tempdir().expect("a folder");
    let country = json!({"geoname_id": 1, "iso_code": "AU", "names": {"en": "Australia"}});
    let registered = json!({"iso_code": "US"});
    let cases: [(&str, Value, &str); 9] = [
        ("MaxMind and DB-IP Country", json!({"country": country, "registered_country": registered}), "AU ?"),
        ("their City", json!({"city": {"names": {"en": "Perth"}}, "country": country}), "AU ?"),
        ("their ASN", json!({"autonomous_system_number": 64496}), "? 64496"),
        (
            "their Enterprise",
            json!({"country": country, "traits": {"autonomous_system_number": 64496}}),
            "AU 64496",
        ),
        ("IPinfo Lite", json!({"asn": "AS64496", "country": "Australia", "country_code": "AU"}), "AU 64496"),
        ("IPinfo Country + ASN", json!({"asn": "AS4200000000", "country": "AU"}), "AU 4200000000"),
        ("flat", json!({"asn": 64496, "country_code": "au"}), "AU 64496"),
        ("only regions", json!({"region": "office"}), "? ?"),
        ("a record that contains itself", json!({"a": null, "country": "AU"}), "AU ?"),
    ];
    for (layout, record, expected) in cases {
        let files = GeoFiles::open(&[write(folder.path(), "a", &database(&[(NETWORK, record)]))]);
        assert_eq!(locate(&files, CLIENT), expected, "{layout}");
        assert_eq!(locate(&files, "::ffff:203.0.113.7"), expected, "{layout}");
        let report = files.report();
        assert_eq!(report.problems, [""; 0], "{layout}");
        let content = (!expected.starts_with('?'), !expected.ends_with('?'));
        assert_eq!((report.has_countries, report.has_asns), content, "{layout}");
    }
}

#[tokio::test]
async fn each_value_comes_from_the_first_database_that_has_it_or_is_unknown() {
    let folder = tempfile::tempdir().expect("a folder");
    let first = database(&[
        ("10.1.0.0/16", json!({"asn": "", "country": "ZZ"})),
        ("10.2.0.0/16", json!({"asn": "AS2", "country": "Germany"})),
        ("10.3.0.0/16", json!({"asn": {"a": 1}, "country": "DE"})),
        ("10.4.0.0/16", json!("no map")),
        ("10.5.0.0/16", json!({"asn": 0, "registered_country": {"iso_code": "US"}})),
        ("10.200.0.0/16", json!({"country": "FR"})),
    ]);
    let second = database(&[("10.128.0.0/9", json!({"asn": 9, "country": "AT"}))]);
    let paths =
        [write(folder.path(), "a", &first), folder.path().join("none"), write(folder.path(), "b", &second)];
    let files = GeoFiles::open(&paths);
    for (client, expected) in [
        ("10.1.0.1", "? ?"),
        ("10.2.0.1", "? 2"),
        ("10.3.0.1", "DE ?"),
        ("10.4.0.1", "? ?"),
        ("10.5.0.1", "? ?"),
        ("10.200.0.1", "FR 9"),
        ("10.201.0.1", "AT 9"),
        ("192.0.2.1", "? ?"),
        ("2001:db8::1", "? ?"),
    ] {
        assert_eq!(locate(&files, client), expected, "{client}");
    }
}

#[tokio::test]
async fn packed_files_are_read_unless_they_are_cut_off() {
    let folder = tempfile::tempdir().expect("a folder");
    write(folder.path(), "a.mmdb", &in_country("FR"));
    shell(folder.path(), "mkdir v1; cp a.mmdb v1; echo text | tee v1/LICENSE.txt v1/._a.mmdb > v1/z.txt");
    for command in
        ["gzip -c a.mmdb", "tar -cz --format=gnu v1", "tar -cz --format=pax v1", "tar -cz --format=ustar v1"]
    {
        shell(folder.path(), &format!("{command} > download"));
        let path = folder.path().join("download");
        assert_eq!(locate(&GeoFiles::open(std::slice::from_ref(&path)), CLIENT), "FR ?", "{command}");
        let whole = fs::read(&path).expect("read");
        for length in 0..whole.len() {
            let error =
                GeoDatabase::open(&write(folder.path(), "part", &whole[..length])).expect_err(command);
            assert!(error.to_string().contains("cut off"), "{command}, {length} bytes: {error}");
        }
    }
}

#[test]
fn unusable_files_are_reported_with_the_reason() {
    let folder = tempfile::tempdir().expect("a folder");
    write(folder.path(), "a.mmdb", &in_country("FR"));
    write(folder.path(), "other", &database(&[(NETWORK, json!({"is_vpn": 1, "country": "France"}))]));
    shell(
        folder.path(),
        "echo '<html>' > page; head -c 200 a.mmdb > part; mkfifo pipe; truncate -s 3G large; cp a.mmdb b.mmdb
         tar -czf two a.mmdb b.mmdb; tar -czf csv page; tar -c a.mmdb | head -c 600 > part.tar
         (head -c 60 /dev/zero; tail -c +61 a.mmdb) > hole",
    );
    for (name, reason) in [
        ("missing", "No such file"),
        (".", "not a regular file"),
        ("pipe", "not a regular file"),
        ("large", "larger than 2048 MiB"),
        ("page", "not a database in MaxMind's format"),
        ("part", "cut off"),
        ("part.tar", "cut off"),
        ("hole", "damaged"),
        ("two", "contains 2 files that end with .mmdb"),
        ("csv", "contains 0 files that end with .mmdb"),
        ("other", "no country, AS number or region"),
    ] {
        let files = GeoFiles::open(&[folder.path().join(name)]);
        let problems = files.report().problems.concat();
        assert!(files.databases().is_empty() && problems.contains(reason), "{name}: {problems}");
    }
}

#[tokio::test]
async fn a_database_with_any_damaged_byte_is_rejected_or_usable() {
    let folder = tempfile::tempdir().expect("a folder");
    let record = json!({"city": {"names": {"en": "Perth"}}, "country": {"iso_code": "AU"}, "asn": "AS1"});
    let whole = database(&[(NETWORK, record.clone()), ("10.0.0.0/8", record)]);
    for at in 0..whole.len() {
        // The last one is a pointer to the first record.
        for bytes in [&[!whole[at]][..], &[0], &[0x20, 0]] {
            let damaged = [&whole[..at], bytes, whole.get(at + bytes.len()..).unwrap_or_default()].concat();
            let files = GeoFiles::open(&[write(folder.path(), "a", &damaged)]);
            assert_eq!(files.databases().len() + files.report().problems.len(), 1);
            locate(&files, CLIENT);
        }
    }
}

#[tokio::test]
async fn the_last_valid_content_of_a_file_is_used() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("a");
    let mut files = GeoFiles::open(std::slice::from_ref(&path));
    let mut check = |has_new: bool, expected: &str, problem: &str| {
        assert_eq!((files.refresh(), &*locate(&files, CLIENT)), (has_new, expected));
        let problems = files.report().problems.concat();
        assert!(problems.contains(problem) && problems.is_empty() == problem.is_empty(), "{problems}");
    };
    check(false, "? ?", "works without this file");
    write(folder.path(), "a", &in_country("DE"));
    check(true, "DE ?", "");
    check(false, "DE ?", "");
    // Updaters usually replace the file atomically, but `curl -o` overwrites it.
    fs::rename(write(folder.path(), "b", &in_country("FR")), &path).expect("replaced");
    check(true, "FR ?", "");
    write(folder.path(), "a", &in_country("AT")[..100]);
    check(false, "FR ?", "uses the previous content");
    write(folder.path(), "a", &in_country("AT"));
    check(true, "AT ?", "");
    fs::remove_file(&path).expect("removed");
    check(false, "AT ?", "No such file");
}
