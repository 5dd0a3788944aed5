//! The scenarios that all providers must pass.

use std::{collections::BTreeSet, time::Duration};

use pangolin_core::{
    HostName,
    decide::dns_provider::{ProviderError, ProviderSet, RecordUpdate, SetChange},
};
use pangolin_dns_providers::Client;

use crate::stand_in::{Reply, StandIn, TOKEN, full, reply};

pub(crate) const LAB: &str = "lab.example.com";

/// Declares the scenarios for all providers, and the named ones, as tests with `start` of the calling module.
macro_rules! conformance {
    ($($more:ident),*) => {
        conformance!(@ records_follow_a_cluster_and_others_stay, addresses_replace_a_cname,
            the_zone_is_the_same_or_above, a_cut_page_is_an_error, errors_are_classified_and_printable $(, $more)*);
    };
    (@ $($name:ident),*) => {$(
        #[tokio::test]
        async fn $name() {
            // A task needs futures that are `Send`.
            tokio::spawn(crate::conformance::$name(start().await)).await.unwrap();
        }
    )*};
}

/// Labels, type, TTL, and values separated by commas.
type Wanted<'a> = (&'a str, &'a str, u32, &'a str);

pub(crate) fn names(labels: &[&str]) -> BTreeSet<HostName> {
    labels.iter().map(|labels| full(labels).parse().unwrap()).collect()
}

/// Reads the sets, and returns the update to the wanted ones.
pub(crate) async fn plan(client: &mut Client, marker: &str, sets: &[Wanted<'_>]) -> RecordUpdate {
    let sets = [sets, &[("_pangolin.lab", "TXT", 60, marker)]].concat();
    let names = names(&sets.iter().map(|set| set.0).collect::<Vec<_>>());
    let records = client.read(&names).await.unwrap();
    assert!(records.keys().all(|(name, _)| names.contains(name)));
    let mut changes = Vec::new();
    for (labels, kind, ttl, values) in sets {
        let key = (full(labels).parse().unwrap(), kind.parse().unwrap());
        let before = records.get(&key).cloned().unwrap_or_default();
        let after = ProviderSet {
            ttl,
            values: values.split_terminator(',').map(Into::into).collect(),
            is_indirect: false,
        };
        changes.push(SetChange { name: key.0, kind: key.1, before, after });
    }
    RecordUpdate { marker: changes.pop().unwrap(), changes }
}

/// Writes the sets, and checks that a read returns them. Returns the first one before and after the write.
pub(crate) async fn apply(client: &mut Client, marker: &str, sets: &[Wanted<'_>]) -> [ProviderSet; 2] {
    let update = plan(client, marker, sets).await;
    client.write(&update).await.unwrap();
    let rest = plan(client, marker, sets).await;
    for change in rest.changes.iter().chain([&rest.marker]) {
        assert!(change.before.values == change.after.values && !change.before.is_indirect, "{change:?}");
    }
    [update, rest].map(|update| update.changes.first().unwrap_or(&update.marker).before.clone())
}

pub(crate) fn add_other_records(server: &StandIn) {
    for n in 0..1000 {
        server.add(&format!("{n}.{}", ["lab", "lab", "mylab"][n % 3]), "A", "198.51.100.1", "");
    }
    server.add("lab", "MX", "10 mail.example.com.", "");
    server.add("lab", "TXT", "\"v=spf1 -all\"", "");
}

pub(crate) async fn records_follow_a_cluster_and_others_stay(server: StandIn) {
    add_other_records(&server);
    let others = server.records();
    let proof = "_acme-challenge.lab";
    let foreign = r#""<a&" "\"b""#;
    server.add(proof, "TXT", foreign, "");
    server.add("lab", "AAAA", "2001:DB8:0::1", "");
    let client = &mut server.client(LAB);
    let both = |values| [("lab", "A", 60, values), ("*.lab", "A", 60, values)];

    apply(client, "claim 1", &[]).await;
    // The name changes its family, so the order matters.
    let [before, _] =
        apply(client, "claim 2", &[("lab", "AAAA", 0, ""), ("lab", "A", 60, "192.0.2.1")]).await;
    assert_eq!((before.ttl, before.values), (3600, ["2001:db8::1".to_owned()].into()));
    for values in ["192.0.2.1,192.0.2.2", "192.0.2.2", "192.0.2.3"] {
        assert_eq!(apply(client, &values.replace(',', " "), &both(values)).await[1].ttl, 60);
    }
    assert_eq!(apply(client, "claim 3", &[("lab", "A", 7200, "192.0.2.3")]).await[1].ttl, 7200);
    assert!(apply(client, "claim 4", &[("lab", "A", 5, "192.0.2.3")]).await[1].ttl <= 60);
    let nested = "_acme-challenge.apps.lab";
    let proofs = |address, text, texts| {
        [("*.apps.lab", "A", 60, address), (nested, "TXT", 60, text), (proof, "TXT", 60, texts)]
    };
    apply(client, "claim 5", &proofs("192.0.2.3", "one", "<a&\"b,two,three")).await;
    apply(client, "", &proofs("", "", "<a&\"b")).await;

    for (route, records) in &server.state.lock().history {
        let has = |name: String, kind| records.iter().any(|r| r.name == name && r.kind.starts_with(kind));
        assert!(records.starts_with(&others) && records.iter().any(|r| r.value == foreign), "{route}");
        assert!(has(full("lab"), "A"), "no address after {route}");
        assert!(has(full("*.apps.lab"), "A") || !has(full(nested), "TXT"), "hidden wildcard after {route}");
    }
    assert_eq!(server.records().len(), others.len() + 3);
}

pub(crate) async fn addresses_replace_a_cname(server: StandIn) {
    server.add("*.lab", "CNAME", "Old.example.net.", "");
    let client = &mut server.client(LAB);
    let sets =
        [("*.lab", "A", 60, "192.0.2.1"), ("*.lab", "AAAA", 60, "2001:db8::1"), ("*.lab", "CNAME", 0, "")];
    assert!(plan(client, "1", &sets).await.changes[2].before.values.contains("old.example.net"));
    assert_eq!(apply(client, "1", &sets).await[1].ttl, 60);
}

pub(crate) async fn the_zone_is_the_same_or_above(server: StandIn) {
    let client = &mut server.client("example.com");
    for address in ["192.0.2.1", "192.0.2.2"] {
        apply(client, address, &[("", "A", 60, address), ("*", "A", 60, address)]).await;
    }
    let error = server.client("lab.example.org").read(&names(&[])).await.unwrap_err();
    assert!(error.to_string().contains("no zone that contains lab.example.org"), "{error}");
    assert!(server.client(LAB).read(&names(&["www"])).await.is_err());
}

pub(crate) async fn a_cut_page_is_an_error(server: StandIn) {
    add_other_records(&server);
    let update = plan(&mut server.client(LAB), "1", &[("lab", "A", 60, "192.0.2.1")]).await;
    for request in 0..server.count("") {
        let mut client = server.client(LAB);
        server
            .fail_after(request, |whole| Reply { body: whole.body[..whole.body.len() - 1].into(), ..whole });
        assert!(matches!(
            client.read(&names(&["lab", "_pangolin.lab"])).await,
            Err(ProviderError::Failed(_))
        ));
        assert!(client.write(&update).await.is_err());
    }
    assert_eq!(server.count(""), server.count("GET"));
}

pub(crate) async fn errors_are_classified_and_printable(server: StandIn) {
    let is_failure = |error: &ProviderError| matches!(error, ProviderError::Failed(_));
    type Case = (fn(Reply) -> Reply, fn(&ProviderError) -> bool);
    let cases: [Case; 5] = [
        (|_| reply(401, TOKEN), |error| matches!(error, ProviderError::Refused(_))),
        (
            |_| Reply { headers: "Retry-After: 7\r\n".into(), ..reply(429, "") },
            |error| *error == ProviderError::RateLimited(Some(Duration::from_secs(7))),
        ),
        (|_| reply(500, format!("\x1b[1m{TOKEN}\nä").repeat(500)), is_failure),
        (|_| Reply { headers: "Location: /\r\n".into(), ..reply(302, "[]") }, is_failure),
        (|_| reply(401, " ".repeat(9 << 20)), is_failure),
    ];
    let client = &mut server.client(LAB);
    for (fault, is_expected) in cases {
        let update = plan(client, "1", &[]).await;
        let requests = server.count("");
        server.fail_after(0, fault);
        let write_error = client.write(&update).await.unwrap_err();
        server.fail_after(0, fault);
        for error in [write_error, client.read(&names(&["lab"])).await.unwrap_err()] {
            let text = error.to_string();
            assert!(is_expected(&error) && text.len() < 400, "{text}");
            assert!(!text.contains("s3c") && !text.contains(char::is_control), "{text}");
        }
        assert_eq!(server.count(""), requests + 2);
    }
    plan(client, "1", &[]).await;
    server.fail_after(0, |_| reply(200, "{}"));
    assert!(client.read(&names(&["lab"])).await.is_err());
}

pub(crate) async fn a_late_write_changes_nothing(server: StandIn) {
    let old = &mut server.client(LAB);
    let new = &mut server.client(LAB);
    apply(old, "term 1", &[]).await;
    let late = plan(old, "term 1 again", &[("lab", "A", 60, "192.0.2.1")]).await;
    apply(new, "term 2", &[]).await;
    let records = server.records();
    assert_eq!(old.write(&late).await, Err(ProviderError::Changed));
    assert_eq!(server.records(), records);
}
