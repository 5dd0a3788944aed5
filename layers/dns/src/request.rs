//! Parses a query: header, question and EDNS. Does not follow compression pointers.

use domain::{
    base::{
        Header, HeaderCounts,
        iana::{Class, Opcode, OptRcode, OptionCode, Rcode, Rtype},
        opt::{Cookie, Opt, UnknownOptData},
    },
    dep::octseq::Parser,
};

use crate::{name::WireName, region::ClientSubnet};

/// Length of the header (RFC 1035 §4.1.1).
pub(crate) const HEADER_LEN: usize = 12;

/// A valid query.
pub(crate) struct Request {
    /// `None` for a query that only requests a cookie (RFC 7873 §5.4).
    pub(crate) question: Option<Question>,
    /// `None` if the client does not support EDNS.
    pub(crate) edns: Option<Edns>,
}

/// The question of a query.
pub(crate) struct Question {
    pub(crate) name: WireName,
    pub(crate) kind: Rtype,
    pub(crate) class: Class,
}

impl Question {
    /// Returns the offset of the end of the question.
    pub(crate) fn end(&self) -> usize {
        HEADER_LEN + self.name.len() + 4
    }
}

/// The client's OPT record (RFC 6891 §6.1).
pub(crate) struct Edns {
    pub(crate) payload: u16,
    pub(crate) version: u8,
    /// DO: the client wants signatures. Copied into the reply (RFC 3225 §3).
    pub(crate) dnssec_ok: bool,
    /// CO: the client accepts NXDOMAIN with a compact denial (RFC 9824 §5).
    pub(crate) compact_ok: bool,
    pub(crate) wants_nsid: bool,
    pub(crate) cookie: Option<Cookie>,
    /// Subnet of the client for which a resolver asks.
    pub(crate) subnet: Option<ClientSubnet>,
}

/// How to respond to a message that is not a valid query.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Rejected {
    /// No reply, because the message is too short or is itself a reply. Answering replies could cause an endless loop
    /// between two servers.
    NoReply,
    /// Only a header with this code: the rest of the message is unusable.
    HeaderOnly(OptRcode),
    /// Header and question with this code. The number is the end of the question.
    WithQuestion(OptRcode, usize),
}

/// Parses a message.
pub(crate) fn read(message: &[u8]) -> Result<Request, Rejected> {
    if message.len() < HEADER_LEN {
        return Err(Rejected::NoReply);
    }
    let header = Header::for_message_slice(message);
    if header.qr() {
        return Err(Rejected::NoReply);
    }
    if header.opcode() != Opcode::QUERY {
        return Err(Rejected::HeaderOnly(OptRcode::NOTIMP));
    }
    let malformed = Rejected::HeaderOnly(Rcode::FORMERR.into());
    let counts = HeaderCounts::for_message_slice(message);
    let question = match counts.qdcount() {
        0 => None,
        1 => Some(question(&message[HEADER_LEN..]).ok_or(malformed)?),
        // RFC 9619 §4.
        _ => return Err(malformed),
    };
    let end = question.as_ref().map_or(HEADER_LEN, Question::end);
    let malformed = match question {
        Some(_) => Rejected::WithQuestion(OptRcode::FORMERR, end),
        None => Rejected::HeaderOnly(OptRcode::FORMERR),
    };
    if counts.ancount() != 0 || counts.nscount() != 0 {
        return Err(malformed);
    }
    let Ok(edns) = additional(&message[end..], counts.arcount()) else { return Err(malformed) };
    if question.is_none() && edns.as_ref().is_none_or(|edns| edns.cookie.is_none()) {
        return Err(malformed);
    }
    Ok(Request { question, edns })
}

fn question(bytes: &[u8]) -> Option<Question> {
    let name = WireName::read(bytes)?;
    let rest = &bytes[name.len()..];
    Some(Question { kind: u16_at(rest, 0)?.into(), class: u16_at(rest, 2)?.into(), name })
}

struct Malformed;

/// Parses additional records and returns the OPT record. They must end exactly at the end of the message. Other
/// records, such as TSIG, are ignored: the client detects that the reply is not signed.
fn additional(mut bytes: &[u8], count: u16) -> Result<Option<Edns>, Malformed> {
    let mut found = None;
    for _ in 0..count {
        let name = skip_name(bytes).ok_or(Malformed)?;
        let fixed = bytes.get(name..name + 10).ok_or(Malformed)?;
        let length = usize::from(u16_at(fixed, 8).ok_or(Malformed)?);
        let data = bytes.get(name + 10..name + 10 + length).ok_or(Malformed)?;
        if u16_at(fixed, 0) == Some(Rtype::OPT.to_int()) {
            // RFC 6891 §6.1.1: at most one, with the root as owner.
            if found.is_some() || name != 1 {
                return Err(Malformed);
            }
            found = Some(edns(fixed, data)?);
        }
        bytes = &bytes[name + 10 + length..];
    }
    if bytes.is_empty() { Ok(found) } else { Err(Malformed) }
}

fn edns(fixed: &[u8], data: &[u8]) -> Result<Edns, Malformed> {
    let mut edns = Edns {
        payload: u16_at(fixed, 2).ok_or(Malformed)?,
        version: fixed[5],
        dnssec_ok: fixed[6] & 0x80 != 0,
        compact_ok: fixed[6] & 0x40 != 0,
        wants_nsid: false,
        cookie: None,
        subnet: None,
    };
    if edns.version != 0 {
        // The options of an unknown version can't be parsed. The client gets BADVERS.
        return Ok(edns);
    }
    let options = Opt::from_slice(data).map_err(|_| Malformed)?;
    for option in options.iter::<UnknownOptData<_>>() {
        let option = option.map_err(|_| Malformed)?;
        match option.code() {
            OptionCode::NSID => edns.wants_nsid = true,
            OptionCode::COOKIE if edns.cookie.is_none() => {
                edns.cookie = Some(cookie(option.as_slice())?);
            }
            OptionCode::CLIENT_SUBNET if edns.subnet.is_none() => {
                edns.subnet = Some(ClientSubnet::read(option.as_slice()).ok_or(Malformed)?);
            }
            _ => {}
        }
    }
    Ok(edns)
}

/// Parses a cookie of 8 bytes, or 16 to 40 (RFC 7873 §5.2.2).
fn cookie(data: &[u8]) -> Result<Cookie, Malformed> {
    if data.len() != 8 && !(16..=40).contains(&data.len()) {
        return Err(Malformed);
    }
    Cookie::parse(&mut Parser::from_ref(data)).map_err(|_| Malformed)
}

/// Returns the length of a name, without following pointers.
fn skip_name(bytes: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        match *bytes.get(at)? {
            0 => return Some(at + 1),
            label @ 1..=63 => at += 1 + usize::from(label),
            pointer if pointer >= 0xc0 => return Some(at + 2),
            _ => return None,
        }
    }
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes([*bytes.get(at)?, *bytes.get(at + 1)?]))
}
