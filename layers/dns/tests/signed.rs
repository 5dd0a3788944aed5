//! Signed zones: keys and negative answers.

use domain::base::{Rtype, iana::Rcode};

use crate::{
    engine::{OurServer, ask, query, unsealed},
    zone::{at, no_keys, plan, signed},
};

#[test]
fn a_zone_is_signed_as_soon_as_its_key_can_be_opened() {
    let ours = OurServer::start(&plan(1));
    let keys = || {
        let reply = ask(ours.address(), &query("z.test", Rtype::DNSKEY, true, 7));
        // Includes one signature.
        reply.header_counts().ancount()
    };
    let (first, _) = signed(2);
    ours.server.apply(at(2), &first, &no_keys).expect("a plan");
    assert_eq!(keys(), 0, "answers are unsigned");
    ours.server.apply(at(2), &first, &unsealed).expect("the same plan");
    assert_eq!(keys(), 2, "nothing else has to change");

    let (mut second, _) = signed(3);
    ours.server.apply(at(3), &second, &no_keys).expect("a plan");
    assert_eq!(keys(), 0);
    second.zones[0].serial = 4;
    ours.server.apply(at(4), &second, &unsealed).expect("a plan that differs by its serial");
    assert_eq!(keys(), 2);
}

/// Offset of the EDNS flags from the end of a message with an OPT record without options, and the CO flag (RFC 9824
/// §5.1).
const FLAGS_FROM_END: usize = 4;
const CO: u8 = 0x40;

#[test]
fn missing_names_get_nxdomain_only_with_the_co_flag() {
    let ours = OurServer::start(&signed(7).0);
    for (name, compact_ok, expected) in [
        ("nope.z.test", true, (Rcode::NXDOMAIN, CO)),
        ("nope.z.test", false, (Rcode::NOERROR, 0)),
        ("app.z.test", true, (Rcode::NOERROR, 0)),
    ] {
        let mut asked = query(name, Rtype::TXT, true, 7);
        let flags = asked.len() - FLAGS_FROM_END;
        asked[flags] |= if compact_ok { CO } else { 0 };
        let reply = ask(ours.address(), &asked);
        let flags = reply.as_slice()[reply.as_slice().len() - FLAGS_FROM_END];
        assert_eq!((reply.header().rcode(), flags & CO), expected, "{name}, {compact_ok}");
    }
}
