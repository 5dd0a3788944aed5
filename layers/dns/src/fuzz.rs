//! Entry points for fuzz targets: queries, replies of other servers, zone files and databases. Compiled only for
//! fuzzing and tests, which also run them with random input.

use std::{
    net::IpAddr,
    sync::{Arc, LazyLock},
};

use domain::{
    base::{Message, Rtype},
    rdata::tsig::Time48,
    tsig::ClientTransaction,
};
use pangolin_core::{
    HostName, Revision, Timestamp, decode_text,
    model::{
        dns::ZoneKey,
        record::{RecordData, Sealed},
    },
    plan::{DnsPlan, PlannedSet, RecordSets, ZonePlan},
};

use crate::{
    Context, CookieSecret, Outcome, Policy, Store, Transport, ZoneSigner, answer, ask,
    check::ds_records,
    exchange, new_zone_key, notify, parent, read_value, read_zone,
    request::HEADER_LEN,
    transfer::{TransferKey, Transfers, to_builder},
};

/// Maximum length of a UDP reply, whatever the client allows (RFC 9715 §3.2: avoid fragments).
const UDP_REPLY_MAX: usize = 1232;
/// Maximum length of any reply.
const TCP_REPLY_MAX: usize = 65_535;
/// Time of all queries, in seconds since 1970.
const NOW: u32 = 1_700_000_000;

static SERVED: LazyLock<Served> = LazyLock::new(served);

/// Test zones, and the transfers that a secondary can request.
struct Served {
    store: Store,
    transfers: Transfers,
    /// The secondary's key.
    key: TransferKey,
}

fn host(name: &str) -> HostName {
    name.parse().expect("a host name")
}

fn sets(records: Vec<(&str, RecordData)>) -> RecordSets {
    let mut sets = RecordSets::default();
    for (owner, data) in records {
        let set = PlannedSet { ttl: 30, data: vec![data.clone()] };
        sets.get_or_default(host(owner)).insert(data.kind(), set);
    }
    sets
}

fn zone(apex: &str, records: Vec<(&str, RecordData)>) -> ZonePlan {
    ZonePlan {
        apex: host(apex),
        primary: host("n1.z.test"),
        contact: host("hostmaster.z.test"),
        serial: 7,
        negative_ttl: 30,
        sets: sets(records),
        regional: Default::default(),
        fail_open: Default::default(),
        key: None,
        secondaries: Vec::new(),
        next_key: None,
    }
}

fn served() -> Served {
    let a = |last| RecordData::A([192, 0, 2, last].into());
    let ns = |name: &str| RecordData::Ns(host(name));
    // Signed zone: negative answers, referrals and signatures.
    let signed = zone(
        "z.test",
        vec![
            ("z.test", RecordData::Caa(0, "issue".into(), b"ca.test".to_vec())),
            ("z.test", ns("n1.z.test")),
            ("a.z.test", a(1)),
            ("a.z.test", RecordData::Other(65, vec![0, 1, 0, 0, 1, 0, 3, 2, b'h', b'2'])),
            ("b.z.test", RecordData::Other(65, b"\0\x01\x01a\x01z\x04test\0".to_vec())),
            ("x.z.test", RecordData::Other(64, vec![0, 1, 63, 1])),
            ("m.z.test", RecordData::Mx(10, host("a.z.test"))),
            ("*.w.z.test", a(2)),
            ("c.z.test", RecordData::Cname(host("a.z.test"))),
            ("loop.z.test", RecordData::Cname(host("loop.z.test"))),
            ("t.z.test", RecordData::Txt(vec![b'x'; 2000])),
            ("_acme-challenge.a.z.test", RecordData::Txt(b"token".to_vec())),
            ("s.z.test", ns("n.s.z.test")),
            ("n.s.z.test", a(3)),
            ("d.z.test", ns("n.else.test")),
            ("d.z.test", RecordData::Other(43, vec![0, 1, 13, 2, 0xaa])),
            ("to-s.z.test", RecordData::Cname(host("x.s.z.test"))),
        ],
    );
    // Unsigned zone: regional records, and transfers to secondaries.
    let mut regional = zone(
        "y.test",
        vec![
            ("a.y.test", a(1)),
            ("c.y.test", RecordData::Cname(host("a.y.test"))),
            ("t.y.test", RecordData::Txt(vec![b'y'; 20_000])),
        ],
    );
    let by_region = [("eu", 4), ("us", 5)].map(|(region, last)| {
        let of_region = sets(vec![("a.y.test", a(last))]).remove(&host("a.y.test")).unwrap_or_default();
        (region.parse().expect("a region"), of_region)
    });
    regional.regional = [(host("a.y.test"), by_region.into())].into();
    regional.fail_open = sets(vec![("a.y.test", RecordData::Aaaa([0x20, 1, 0xd, 0xb8, 0, 0, 0, 1].into()))]);
    regional.secondaries = vec![(([192, 0, 2, 53], 53).into(), host("transfer.key"))];

    let (private, public) = new_zone_key().expect("a key");
    let signer = ZoneSigner::new(&signed.apex, &private, &public).expect("a signer");
    let signers = [(signed.apex.clone(), Arc::new(signer))].into();
    // Nothing decrypts this: the signer and the transfer key exist already.
    let sealed = Sealed { kek: 0, wrapped_key: Vec::new(), content: Vec::new() };
    let key = Some(ZoneKey { public, private: sealed, made_at: Timestamp(0) });
    let rules = [("10.0.0.0/8", "eu"), ("2001:db8::/32", "us")];
    let rules =
        rules.map(|(net, region)| (net.parse().expect("a network"), region.parse().expect("a region")));
    let zones = vec![ZonePlan { key, ..signed }, regional];
    let plan = DnsPlan { zones, regions: rules.to_vec(), ..DnsPlan::default() };
    let store = Store::build(Revision { lineage: 1, index: 7 }, &plan, &signers).expect("a store");
    let key = TransferKey::new(&host("transfer.key"), &[7; 32]).expect("a key");
    let keys = [key.entry()].into();
    Served { store, transfers: Transfers { plan: Arc::new(plan), keys }, key }
}

/// Sends a query over UDP and TCP, unsigned and signed with a secondary's key. Checks that each reply is a valid DNS
/// message within the size limit and matches the query.
pub fn query(bytes: &[u8]) {
    if let Some(query) = crate::DeviceQuery::read(bytes) {
        let reply = query.reply(query.host().map(|_| [100, 88, 0, 2].into())).expect("a reply");
        assert!(crate::exchange::matching_reply(bytes, reply).is_some());
    }
    let policy =
        Policy { nsid: b"n1".to_vec(), cookie_secrets: vec![CookieSecret([7; 16])], regions: Vec::new() };
    let signed = sign(bytes);
    for (transport, limit) in [(Transport::Udp, UDP_REPLY_MAX), (Transport::Tcp, TCP_REPLY_MAX)] {
        for leader_contact in [true, false] {
            let context = Context {
                policy: &policy,
                client: IpAddr::from([10, 0, 2, 99]),
                transport,
                now: NOW,
                leader_contact,
            };
            let mut reply = Vec::new();
            if let Outcome::Answered(_) = answer(&SERVED.store, &context, bytes, &mut reply) {
                check(bytes, &reply, limit);
            }
            for bytes in std::iter::once(bytes).chain(signed.as_deref()) {
                let transfers = &SERVED.transfers;
                let mut reply = Vec::new();
                if let Some(Outcome::Answered(_)) =
                    transfers.answer_signed(&SERVED.store, &context, bytes, &mut reply)
                {
                    check(bytes, &reply, limit);
                }
                for message in transfers.answer_transfer(&context, bytes).into_iter().flatten() {
                    check(bytes, &message, TCP_REPLY_MAX);
                }
            }
        }
    }
}

/// Parses a message as a reply of another server: of a parent, a validated node or a notified secondary. Parses it as
/// it is, and after a header and question that match the query.
pub fn replies(bytes: &[u8]) {
    let query = exchange::build_query("z.test", Rtype::DS, false).expect("a query");
    let id = u16::from_be_bytes([query[0], query[1]]);
    let now = Time48::from_u64(u64::from(NOW));
    let mut builder = to_builder(&query).expect("a query");
    let key = Arc::clone(SERVED.key.key());
    let transaction = ClientTransaction::request(key, &mut builder, now).expect("room");
    let question = &query[HEADER_LEN..HEADER_LEN + b"\x01z\x04test\0\0\x2b\0\x01".len()];
    let (counts, records) = bytes.split_at(bytes.len().min(6));
    let of_query = |flags: u8| {
        let mut counted = [0; 6];
        counted[..counts.len()].copy_from_slice(counts);
        [&query[..2], &[flags, 0, 0, 1], &counted, question, records].concat()
    };
    let _ = crate::update::parse_key(&String::from_utf8_lossy(bytes));
    // As it is, as an answer, and as a response to NOTIFY.
    for reply in [bytes.to_vec(), of_query(0x84), of_query(0xa4)] {
        if let Some(reply) = exchange::matching_reply(&query, reply.clone()) {
            exchange::parsed_records(&reply).for_each(|(_, data)| drop(data.to_string()));
            ds_records(&reply).for_each(drop);
            for (_, kind) in crate::update::KINDS {
                drop(crate::update::answered_set(&reply, &host("z.test"), kind));
            }
            drop(parent::read_reply(&"z.test".parse().expect("a name"), &reply));
        }
        // Invalid replies return an error, which is fine.
        let _ = ask::values(reply.clone(), &query);
        let _ = notify::read_response(reply, id, &transaction, now);
    }
}

/// Imports a zone file, and reads each value again from its text form.
pub fn zone_file(bytes: &[u8]) {
    let zone = host("z.test");
    let imported = decode_text(bytes).ok().and_then(|text| read_zone(&zone, &text).ok());
    for (owner, set) in imported.into_iter().flat_map(|imported| imported.sets) {
        assert!(owner.is_within(&zone), "{owner}");
        for data in set.data {
            let text = data.to_string();
            let again = read_value(&zone, data.kind(), &text).expect(&text);
            assert_eq!(again, data, "{text}");
        }
    }
}

/// Reads a database of locations, and looks up addresses in it.
pub fn database(bytes: &[u8]) {
    let Ok(database) = crate::GeoDatabase::from_bytes(bytes.to_vec()) else { return };
    let databases = [Arc::new(database)];
    for address in [IpAddr::from([192, 0, 2, 1]), IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1])] {
        assert!(crate::geo::country(&databases, address).is_none_or(|code| code.len() == 2));
        assert_ne!(crate::geo::asn(&databases, address), Some(0));
        assert!(crate::geo::regions(&databases, address).1 <= 128);
    }
}

/// Adds a valid signature to a message.
fn sign(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut builder = to_builder(bytes)?;
    let now = Time48::from_u64(u64::from(NOW));
    ClientTransaction::request(Arc::clone(SERVED.key.key()), &mut builder, now).ok()?;
    Some(builder.finish().into_target())
}

fn check(query: &[u8], reply: &[u8], limit: usize) {
    assert!(reply.len() <= limit, "{} bytes", reply.len());
    let message = Message::from_octets(reply).expect("a whole header");
    assert_eq!(Some(&reply[..2]), query.get(..2), "the query's id");
    assert!(message.header().qr(), "a reply");
    for section in message
        .sections()
        .map(|(_, answer, authority, additional)| [answer, authority, additional])
        .expect("sections can be read")
    {
        for record in section {
            record.expect("records can be read");
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn fuzzing_zone_files_with_random_input_succeeds(
            bytes in prop::collection::vec(any::<u8>(), 0..100),
            words in prop::collection::vec(prop::sample::select(vec![
                "a", "@", "*", "z.test.", "a\\032b", "ü", "\"", "\\", ";", "(", ")", "\n", "\t", "\"x\" ", "\"\\\"\"", "60", "1h",
                "IN", "[AGE:1]", "A", "AAAA", "TXT", "CNAME", "MX", "NS", "SRV", "CAA", "PTR", "SOA", "HTTPS", "TLSA", "NAPTR",
                "LOC", "LOC 1 N 2 3 E", "-2.5m", "CERT", "AFSDB", "DHCID", "EUI48", "AA==", "=",
                "192.0.2.1", "2001:db8::1", "0", "1", ".", "issue", "\\# 1 00", "$ORIGIN", "$TTL", "$GENERATE 1-3", "$", "${1,2,x}",
            ]), 0..40),
        ) {
            zone_file(&bytes);
            zone_file(words.join(" ").as_bytes());
            zone_file(format!("a 60 IN {}\nb TXT {}", words.join(" "), words.concat()).as_bytes());
        }

        #[test]
        fn fuzzing_databases_with_random_input_succeeds(
            bytes in prop::collection::vec(any::<u8>(), 0..1500),
            size in "[0-7]{1,12}",
        ) {
            database(&bytes);
            database(&[&bytes[..], b"\xab\xcd\xefMaxMind.com", &bytes].concat());
            // The header of a tar archive.
            database(&[format!("{:\0<124}{size:\0<133}ustar", "a.mmdb").as_bytes(), &bytes].concat());
        }

        #[test]
        fn fuzzing_replies_with_random_input_succeeds(
            counts in prop::array::uniform3(0..3_u8),
            kind in prop::sample::select(vec![1_u8, 2, 5, 6, 16, 43, 46, 250]),
            data in prop::collection::vec(any::<u8>(), 0..100),
            rest in prop::collection::vec(any::<u8>(), 0..100),
        ) {
            replies(&rest);
            // A valid record with random data.
            let counts = counts.map(|count| [0, count]).concat();
            let head = [0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 60, 0, data.len() as u8];
            replies(&[&counts[..], &head, &data, &rest].concat());
        }

        #[test]
        fn fuzzing_queries_with_random_input_succeeds(
            bytes in prop::collection::vec(any::<u8>(), 0..300),
            kind in prop::sample::select(vec![1_u8, 2, 5, 6, 15, 16, 28, 43, 46, 47, 64, 65, 251, 252, 255]),
            name in prop::sample::select(vec![
                "t.z.test", "a.z.test", "b.z.test", "m.z.test", "x.w.z.test", "loop.z.test", "x.s.z.test", "s.z.test",
                "d.z.test", "to-s.z.test", "none.z.test", "y.test", "a.y.test", "c.y.test", "t.y.test",
            ]),
        ) {
            query(&bytes);
            // The same bytes after a valid header and question.
            let mut begun = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1];
            for label in name.split('.') {
                begun.push(label.len() as u8);
                begun.extend(label.bytes());
            }
            begun.extend([0, 0, kind, 0, 1]);
            // Without additional bytes, so that the message can be signed.
            let mut whole = begun.clone();
            whole[11] = 0;
            query(&whole);
            query(&begun);
            let mut signed = begun.clone();
            signed.extend([0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0, 0]);
            query(&signed);
            // With a client subnet option.
            let mut subnet = begun.clone();
            subnet.extend([0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0, 11, 0, 8, 0, 7, 0, 1, 24, 0, 10, 1, 2]);
            query(&subnet);
            begun.extend(bytes);
            query(&begun);
        }
    }

    #[test]
    fn fuzz_target_covers_transfers_and_signed_answers() {
        let context = |policy| Context {
            policy,
            client: IpAddr::from([10, 0, 2, 99]),
            transport: Transport::Tcp,
            now: NOW,
            leader_contact: true,
        };
        let policy = Policy::default();
        let asked = |kind: u8| {
            let mut asked = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 1, b'y', 4];
            asked.extend(b"test\0\0");
            asked.extend([kind, 0, 1]);
            sign(&asked).expect("a signed query")
        };
        let messages = SERVED.transfers.answer_transfer(&context(&policy), &asked(252)).expect("a transfer");
        assert!(messages.len() > 1, "{}", messages.len());
        let mut reply = Vec::new();
        let answered =
            SERVED.transfers.answer_signed(&SERVED.store, &context(&policy), &asked(6), &mut reply);
        assert!(matches!(answered, Some(Outcome::Answered(_))));
        assert_eq!(Message::from_octets(reply).expect("a reply").header_counts().arcount(), 1, "a signature");
    }
}
