//! Sends the same queries to our server and to NSD, for a zone with all kinds of records. The answers must be equal,
//! except for those in [`Difference`].
#![allow(clippy::print_stdout, reason = "reports skipped tests and statistics")]

use std::collections::{BTreeMap, BTreeSet};

use domain::base::{Message, Rtype, ToName as _, iana::Rcode};
use pangolin_core::{model::record::RecordData, plan::DnsPlan};
use pangolin_dns::{print_zone, read_zone};

use crate::{
    engine::{DnsProcess, OurServer, ask, by_tcp, free_port, is_installed, query},
    zone,
};

/// Number of queries.
const QUESTIONS: usize = 12_000;

/// Accepted differences to NSD.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Difference {
    /// RFC 8482 §4.1 lets a server choose the record set. NSD chooses another one, or sends all of them.
    AnyHasOneSet,
    /// NSD adds the zone's NS records and their addresses to positive answers. Clients don't need them, and they make
    /// answers larger (RFC 9471 concerns only referrals).
    NoServersWithData,
    /// NSD sends referrals with incomplete glue. We truncate, and send all of it over TCP (RFC 9471 §3.1).
    CompleteGlue,
    /// RFC 9460 §4.1 recommends adding the addresses of a service binding's target. NSD does not.
    ServiceAddresses,
}

/// The records of a section. Their order does not matter.
type Section = BTreeSet<String>;

/// A decoded reply.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Decoded {
    rcode: Rcode,
    authoritative: bool,
    sections: [Section; 3],
}

fn decode(reply: &Message<Vec<u8>>) -> Decoded {
    let (_, answer, authority, additional) = reply.sections().expect("sections");
    let sections = [answer, authority, additional].map(|section| {
        let records = section.map(|record| record.expect("a record")).filter(|r| r.rtype() != Rtype::OPT);
        records
            .map(|record| {
                let data = record.to_any_record::<domain::rdata::AllRecordData<_, _>>().expect("data");
                let text = format!(
                    "{} {} {} {}",
                    record.owner().fmt_with_dot(),
                    record.ttl().as_secs(),
                    record.rtype(),
                    data.data()
                );
                text.to_ascii_lowercase()
            })
            .collect()
    });
    Decoded { rcode: reply.header().rcode(), authoritative: reply.header().aa(), sections }
}

/// Returns the accepted difference between two replies, if there is one. Other differences are errors.
fn accept(kind: Rtype, ours: &Decoded, theirs: &Decoded) -> Result<Option<Difference>, ()> {
    if ours == theirs {
        return Ok(None);
    }
    if (ours.rcode, ours.authoritative) != (theirs.rcode, theirs.authoritative) {
        return Err(());
    }
    let [answer, authority, additional] = &ours.sections;
    let [their_answer, their_authority, their_additional] = &theirs.sections;
    if kind == Rtype::ANY && !answer.is_empty() && !their_answer.is_empty() {
        return Ok(Some(Difference::AnyHasOneSet));
    }
    if answer != their_answer {
        return Err(());
    }
    let is_address = |line: &String| line.contains(" a ") || line.contains(" aaaa ");
    if kind == Rtype::HTTPS
        && !answer.is_empty()
        && !additional.is_empty()
        && additional.iter().all(is_address)
    {
        return Ok(Some(Difference::ServiceAddresses));
    }
    let only_servers = their_authority.iter().all(|line| line.starts_with("z.test. 3600 ns "));
    if authority.is_empty() && !their_authority.is_empty() && !answer.is_empty() && only_servers {
        return Ok(Some(Difference::NoServersWithData));
    }
    if authority != their_authority {
        return Err(());
    }
    if !ours.authoritative && answer.is_empty() && their_additional.is_subset(additional) {
        return Ok(Some(Difference::CompleteGlue));
    }
    Err(())
}

/// The zone of the other tests without invalid records, but with additional record types.
fn plan() -> DnsPlan {
    let mut plan = zone::plan(7);
    plan.zones.truncate(1);
    let sets = &mut plan.zones[0].sets;
    sets.remove(&zone::host("bad.z.test"));
    let other =
        |name: &str, number: u16, data: &[u8]| (name.to_owned(), RecordData::Other(number, data.to_vec()));
    for (name, data) in [
        other("_443._tcp.app.z.test", 52, &[3, 1, 1, 0xaa, 0xbb]),
        other("host.z.test", 44, &[4, 2, 0xcc]),
        other("app.z.test", 65, &[0, 1, 0, 0, 1, 0, 3, 2, b'h', b'2']),
        other("ptr.z.test", 12, b"\x03app\x01z\x04test\x00"),
        other("strange.z.test", 65_280, b"anything"),
        other("sub.z.test", 43, &[0, 1, 13, 2, 0xaa]),
    ] {
        let set = pangolin_core::plan::PlannedSet { ttl: 60, data: vec![data.clone()] };
        sets.get_or_default(zone::host(&name)).insert(data.kind(), set);
    }
    plan
}

/// Generates queries for existing names and for similar, lower and unrelated ones.
struct Questions {
    state: u64,
    names: Vec<String>,
}

impl Questions {
    fn number(&mut self, below: usize) -> usize {
        // xorshift64*, so that each run has the same queries.
        self.state ^= self.state >> 12;
        self.state ^= self.state << 25;
        self.state ^= self.state >> 27;
        let mixed = self.state.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33;
        usize::try_from(mixed).expect("31 bits") % below
    }

    fn name(&mut self) -> String {
        const LABELS: [&str; 8] = ["x", "*", "www", "_tcp", "app", "a.b", "ent", "n1"];
        let at = self.number(self.names.len());
        let mut name = self.names[at].clone();
        match self.number(8) {
            0..=3 => {}
            4 | 5 => name = format!("{}.{name}", LABELS[self.number(LABELS.len())]),
            6 => name = name.split_once('.').map_or(name.clone(), |(_, rest)| rest.to_owned()),
            _ => name = format!("{}{name}", LABELS[self.number(2)]),
        }
        let turn = self.number(3);
        name.chars()
            .enumerate()
            .map(|(at, c)| if turn == 1 && at % 2 == 0 { c.to_ascii_uppercase() } else { c })
            .collect()
    }

    fn kind(&mut self) -> Rtype {
        const KINDS: [u16; 24] = [
            1, 1, 1, 2, 5, 6, 12, 15, 16, 28, 28, 33, 35, 43, 44, 46, 52, 64, 65, 99, 255, 257, 65_280, 1234,
        ];
        KINDS[self.number(KINDS.len())].into()
    }
}

#[test]
fn answers_equal_those_of_nsd_except_for_known_differences() {
    if !is_installed("nsd") {
        return;
    }
    let plan = plan();
    let text = print_zone(&plan.zones[0]).expect("a zone file");
    let mut nsd = DnsProcess::nsd(
        free_port(),
        "zone:\n  name: z.test\n  zonefile: z.test.zone\n",
        &[("z.test.zone", &text)],
    );
    nsd.wait("z.test", Rtype::SOA);
    let ours = OurServer::start(&plan);
    // One of the many name servers is enough.
    let few = |name: &String| !name.starts_with("server-") || name.starts_with("server-1.");
    let names = plan.zones[0].sets.keys().map(ToString::to_string).filter(few);
    let names = names.chain(["else.test".to_owned()]);
    let mut questions = Questions { state: 0x9e37_79b9_7f4a_7c15, names: names.collect() };
    let mut seen = BTreeMap::<Option<Difference>, usize>::new();
    let mut wrong = BTreeMap::<Rtype, String>::new();
    for number in 0..QUESTIONS {
        let name = questions.name();
        let kind = questions.kind();
        if name.parse::<domain::base::Name<Vec<u8>>>().is_err() {
            continue;
        }
        let query = query(&name, kind, questions.number(4) == 0, number as u16);
        let over_tcp = questions.number(20) == 0;
        let [one, other] = [ours.address(), nsd.address].map(|server| match over_tcp {
            true => by_tcp(server, &query).expect("a reply"),
            false => ask(server, &query),
        });
        let one = decode(&one);
        let other = decode(&other);
        match accept(kind, &one, &other) {
            Ok(difference) => *seen.entry(difference).or_default() += 1,
            Err(()) => {
                let text = || format!("{name} {kind}\n  ours {one:?}\n  NSD  {other:?}");
                wrong.entry(kind).or_insert_with(text);
            }
        }
    }
    let asked: usize = seen.values().sum();
    println!("{asked} questions: {seen:?}");
    let wrong: Vec<String> = wrong.into_values().collect();
    assert!(wrong.is_empty(), "differences, one of each type:\n{}", wrong.join("\n"));
    assert!(asked >= 10_000, "{asked}");
    assert!(seen.contains_key(&Some(Difference::ServiceAddresses)), "{seen:?}");
    assert!(seen.get(&None).is_some_and(|equal| *equal > asked / 2), "{seen:?}");
}

/// Records whose text both servers have to convert. The first five are the examples of RFC 1876.
const RECORDS: &[&str] = &[
    "LOC 42 21 54 N 71 06 18 W -24m 30m",
    "LOC 42 21 43.952 N 71 5 6.344 W -24m 1m 200m",
    "LOC 52 14 05 N 00 08 50 E 10m",
    "LOC 32 7 19 S 116 2 25 E 10m",
    "LOC 42 21 28.764 N 71 00 51.617 W -44m 2000m",
    "LOC 52 22 23.000 N 4 53 32.000 E -2m",
    "LOC 52 N 4 E 0",
    "LOC 52 22 S 4 53 W 1.5 0.5",
    "LOC 0 0 0.5 S 0 0 0.05 W -0.01m 0.01m 0.19m 25m",
    "LOC 90 N 180 W 42849672.95m 90000000m 90000000.00m 90000000m",
    "LOC 90 S 180 E -100000.00m 0 0 0",
    "LOC ( 89 59 59.999 N\n 179 59 59.999 E 0.00 0.00 0.00 0.00 )",
    "AFSDB 1 afs",
    "RT 10 relay.else.test.",
    "KX 10 @",
    "CERT PGP 0 0 AQID BAU=",
    "CERT 1 12345 RSASHA256 AQID",
    "DHCID ( AAIBY2/AuCccgoJbsaxcQc9TUapptP69l OjxfNuVAA2kjEA= )",
    "EUI48 00-00-5e-00-53-2a",
    "EUI64 00-00-5E-EF-10-00-00-2A",
    "HINFO \"PC\" \"Linux\"",
    "RP admin info",
    "NAPTR 100 10 \"u\" \"E2U+sip\" \"!^.*$!sip:a@z.test!\" .",
    "SSHFP 4 1 00112233445566778899aabbccddeeff00112233",
    "TLSA 3 1 0 aabb ccdd",
    "SMIMEA 3 0 0 aabb",
    "OPENPGPKEY AQID BAU=",
    "URI 10 1 \"https://z.test/\"",
    "SVCB 1 svc port=8443 alpn=h2",
    "TXT \"B\\252ro\"",
];

#[test]
fn imported_and_printed_records_equal_those_that_nsd_reads() {
    if !is_installed("nsd") {
        return;
    }
    let mut file = "$ORIGIN z.test.\n$TTL 60\n@ SOA n1 admin 1 2 3 4 5\n@ NS n1\n".to_owned();
    file.extend(RECORDS.iter().enumerate().map(|(number, record)| format!("r{number} IN {record}\n")));
    let imported = read_zone(&zone::host("z.test"), &file).expect("a zone");
    assert_eq!(imported.sets.len(), RECORDS.len(), "{:#?}", imported.invalid);
    let names: Vec<String> = imported.sets.iter().map(|(name, _)| name.to_string()).collect();
    let sets = names.iter().zip(&imported.sets).map(|(name, (_, set))| (&**name, set.ttl, set.data.clone()));
    let plan =
        DnsPlan { zones: vec![zone::zone("z.test", 1, &sets.collect::<Vec<_>>())], ..DnsPlan::default() };
    let ours = OurServer::start(&plan);
    let printed = print_zone(&plan.zones[0]).expect("a zone file");
    assert!(
        printed.contains(" LOC 52 22 23.000 N 4 53 32.000 E -2.00m 1.00m 10000.00m 10.00m\n"),
        "{printed}"
    );
    for text in [&file, &printed] {
        let settings = "zone:\n  name: z.test\n  zonefile: z.test.zone\n";
        let mut nsd = DnsProcess::nsd(free_port(), settings, &[("z.test.zone", text)]);
        nsd.wait("z.test", Rtype::SOA);
        for ((name, set), record) in imported.sets.iter().zip(RECORDS) {
            let query = query(&name.to_string(), set.data[0].kind().number().into(), false, 1);
            let [[one, ..], [other, ..]] =
                [ours.address(), nsd.address].map(|server| decode(&ask(server, &query)).sections);
            assert!(one.len() == 1 && one == other, "{record}\n  ours {one:?}\n  NSD  {other:?}");
        }
    }
}
