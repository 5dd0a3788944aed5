//! Zone and queries of the measurement. Like the cache misses of a resolver, most queries are for addresses, and some are for
//! names that don't exist.

use pangolin_core::{
    HostName,
    model::record::RecordData,
    plan::{DnsPlan, PlannedSet, RecordSets, ZonePlan},
};

pub(crate) const APEX: &str = "bench.test";
/// Number of different queries. They are sent repeatedly.
const QUERIES: usize = 50_000;
/// Number of names with an ACME challenge.
const CHALLENGES: usize = 200;

fn host(name: &str) -> HostName {
    name.parse().unwrap_or_else(|_| unreachable!("{name} is a valid name"))
}

/// Returns a plan with this number of names. 90 % of them have addresses, the others are aliases.
pub(crate) fn plan(names: usize) -> DnsPlan {
    let mut sets = RecordSets::default();
    let mut put = |name: String, ttl: u32, data: Vec<RecordData>| {
        let kind = data[0].kind();
        sets.get_or_default(host(&name)).insert(kind, PlannedSet { ttl, data });
    };
    let v4 = |n: usize, last: u8| RecordData::A([10, (n >> 8) as u8, n as u8, last].into());
    for n in 0..names {
        let name = format!("r{n}.{APEX}");
        if n % 10 == 9 {
            put(name, 30, vec![RecordData::Cname(host(&format!("r{}.{APEX}", n - 1)))]);
            continue;
        }
        put(name.clone(), 30, vec![v4(n, 1), v4(n, 2)]);
        put(name, 30, vec![RecordData::Aaaa((0x2001_0db8_u128 << 96 | n as u128).into())]);
    }
    for n in 0..CHALLENGES.min(names) {
        put(format!("_acme-challenge.r{n}.{APEX}"), 0, vec![RecordData::Txt(vec![b'x'; 43])]);
    }
    put(format!("*.wild.{APEX}"), 30, vec![v4(1, 7)]);
    put(APEX.to_owned(), 3600, ["n1", "n2"].map(|n| RecordData::Ns(host(&format!("{n}.{APEX}")))).to_vec());
    put(format!("n1.{APEX}"), 3600, vec![v4(0, 1)]);
    put(format!("n2.{APEX}"), 3600, vec![v4(0, 2)]);
    let zone = ZonePlan {
        apex: host(APEX),
        primary: host(&format!("n1.{APEX}")),
        contact: host(&format!("hostmaster.{APEX}")),
        serial: 7,
        negative_ttl: 30,
        sets,
        regional: Default::default(),
        fail_open: Default::default(),
        key: None,
        secondaries: Vec::new(),
        next_key: None,
    };
    DnsPlan { zones: vec![zone], ..DnsPlan::default() }
}

/// Returns queries in wire format, with EDNS and a client cookie. The load generator sets their ids.
pub(crate) fn queries(plan: &DnsPlan) -> Vec<Vec<u8>> {
    let names = plan.zones[0].sets.len();
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut number = |below: usize| {
        // xorshift64 with a fixed seed, so that every run has the same queries.
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 33) as usize % below
    };
    (0..QUERIES)
        .map(|_| {
            let n = number(names.max(1));
            match number(100) {
                0..60 => query(&format!("r{n}.{APEX}"), 1),
                60..75 => query(&format!("r{n}.{APEX}"), 28),
                75..82 => query(&format!("r{n}.{APEX}"), 65),
                82..87 => query(&format!("x{n}.wild.{APEX}"), 1),
                87..95 => query(&format!("no{n}.{APEX}"), 1),
                _ => query(&format!("_acme-challenge.r{}.{APEX}", n % CHALLENGES), 16),
            }
        })
        .collect()
}

/// Option at the end of every query: a client cookie (RFC 7873 §4).
const COOKIE: [u8; 12] = [0, 10, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8];
/// Length of server cookies in bytes (RFC 9018).
const SERVER_COOKIE_LEN: usize = 16;

/// Adds the server cookie of a reply to the queries, if there is one. Clients do the same after their first query.
pub(crate) fn with_cookie(queries: &[Vec<u8>], reply: &[u8]) -> Vec<Vec<u8>> {
    let mut option = COOKIE;
    option[3] += SERVER_COOKIE_LEN as u8;
    let at = reply.windows(option.len()).position(|bytes| bytes == option);
    let cookie = at.and_then(|at| reply.get(at + option.len()..at + option.len() + SERVER_COOKIE_LEN));
    let Some(cookie) = cookie else { return queries.to_vec() };
    let with_server_cookie = |query: &Vec<u8>| {
        let start = query.len() - option.len();
        // The length of the record data precedes the option.
        let length = (option.len() + SERVER_COOKIE_LEN) as u16;
        [&query[..start - 2], &length.to_be_bytes(), &option, cookie].concat()
    };
    queries.iter().map(with_server_cookie).collect()
}

fn query(name: &str, kind: u16) -> Vec<u8> {
    let mut message = vec![0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1];
    for label in name.split('.') {
        message.push(label.len() as u8);
        message.extend_from_slice(label.as_bytes());
    }
    message.push(0);
    message.extend_from_slice(&kind.to_be_bytes());
    message.extend_from_slice(&[0, 1]);
    // OPT record: UDP payloads of up to 1232 bytes, and 12 bytes of options.
    message.extend_from_slice(&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 12]);
    message.extend_from_slice(&COOKIE);
    message
}
