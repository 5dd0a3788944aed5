//! Answers one DNS message (RFC 6891, 7871, 7873, 8482, 9018, 9619). A pure function of its arguments.

use std::{net::IpAddr, sync::Arc};

use domain::base::{
    Serial,
    iana::{Class, OptRcode, Rcode, Rtype},
    opt::Cookie,
};

use crate::{
    CookieSecret, GeoDatabase,
    reply::{self, Reply, ReplyEdns, TCP_PAYLOAD, UDP_PAYLOAD, UDP_PLAIN},
    request::{self, Edns, HEADER_LEN, Question, Rejected, Request},
    resolve::{Client, ResolveError, resolve},
    store::{Lookup, Store},
};

/// Maximum age of a server cookie, in seconds (RFC 9018 §4.3).
const COOKIE_AGE_MAX: u32 = 3600;
/// Maximum time by which a cookie can be from the future, in seconds: clocks of nodes differ (RFC 9018 §4.3).
const COOKIE_AHEAD_MAX: u32 = 300;
/// First label of names that certificate authorities query for DNS-01 challenges (RFC 8555 §8.4).
const ACME_LABEL: &[u8] = b"_acme-challenge";

/// Transport of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// Replies that are too long are truncated.
    Udp,
    /// Replies can have up to 64 KiB.
    Tcp,
}

/// Settings that apply to all queries.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// Name server identifier (NSID), at most 64 bytes. Empty: no NSID.
    pub nsid: Vec<u8>,
    /// The first secret creates cookies, all of them are accepted. Empty: no cookies.
    pub cookie_secrets: Vec<CookieSecret>,
    /// Maps clients to regions if no rule of the operator matches.
    pub regions: Vec<Arc<GeoDatabase>>,
}

/// Context of a query.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// Settings that apply to all queries.
    pub policy: &'a Policy,
    /// Address of the client.
    pub client: IpAddr,
    /// Transport of the query.
    pub transport: Transport,
    /// Seconds since 1970, for cookies and signatures.
    pub now: u32,
    /// Whether the node has contact to the leader. Without it, `_acme-challenge` names get SERVFAIL, so a certificate
    /// authority asks another server instead of using stale data.
    pub leader_contact: bool,
}

/// Result for one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The message gets no reply.
    Dropped,
    /// The buffer contains the reply.
    Answered(Answered),
}

/// Properties of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answered {
    /// Response code, including its EDNS bits.
    pub rcode: OptRcode,
    /// TC: the client must retry over TCP.
    pub truncated: bool,
    /// A valid cookie proves the client's address.
    pub cookie_valid: bool,
    /// Offset of the end of the question.
    pub question_end: usize,
}

/// Answers one message and writes the reply, if there is one, to `reply`. Never panics. The reply to a malformed
/// message is not longer than its header and question, so that the server can't be used for amplification.
pub fn answer(store: &Store, context: &Context<'_>, message: &[u8], reply: &mut Vec<u8>) -> Outcome {
    match request::read(message) {
        Ok(request) => Outcome::Answered(answer_request(store, context, message, &request, reply)),
        Err(Rejected::NoReply) => Outcome::Dropped,
        Err(Rejected::HeaderOnly(rcode)) => {
            reply::header_only(reply, message, rcode);
            Outcome::Answered(Answered::refusal(rcode, HEADER_LEN))
        }
        Err(Rejected::WithQuestion(rcode, question_end)) => {
            Reply::new(reply, message, question_end, UDP_PLAIN, None).finish(rcode);
            Outcome::Answered(Answered::refusal(rcode, question_end))
        }
    }
}

impl Answered {
    fn refusal(rcode: OptRcode, question_end: usize) -> Self {
        Self { rcode, truncated: false, cookie_valid: false, question_end }
    }
}

fn answer_request(
    store: &Store,
    context: &Context<'_>,
    message: &[u8],
    request: &Request,
    out: &mut Vec<u8>,
) -> Answered {
    let edns = request.edns.as_ref();
    let supported = edns.is_none_or(|edns| edns.version == 0);
    let limit = reply_limit(context.transport, edns.map(|edns| edns.payload));
    let question_end = request.question.as_ref().map_or(HEADER_LEN, Question::end);
    let reply_edns = edns.map(|edns| reply_edns(context, edns));
    let mut reply = Reply::new(out, message, question_end, limit, reply_edns);
    let rcode = match &request.question {
        _ if !supported => OptRcode::BADVERS,
        None => OptRcode::NOERROR,
        Some(question) => resolve_question(store, context, edns, question, &mut reply).into(),
    };
    let truncated = reply.is_truncated();
    reply.finish(rcode);
    let cookie_valid = edns.and_then(|edns| edns.cookie.as_ref()).is_some_and(|c| is_valid(context, c));
    Answered { rcode, truncated, cookie_valid, question_end }
}

/// Returns the maximum length of a reply. `payload` is the client's UDP payload size, if it sent one.
pub(crate) fn reply_limit(transport: Transport, payload: Option<u16>) -> u16 {
    match (transport, payload) {
        (Transport::Tcp, _) => TCP_PAYLOAD,
        (Transport::Udp, None) => UDP_PLAIN,
        (Transport::Udp, Some(payload)) => payload.clamp(UDP_PLAIN, UDP_PAYLOAD),
    }
}

fn reply_edns<'a>(context: &Context<'a>, edns: &Edns) -> ReplyEdns<'a> {
    let policy = context.policy;
    let nsid = (edns.wants_nsid && !policy.nsid.is_empty()).then_some(policy.nsid.as_slice());
    let cookie = match (&edns.cookie, policy.cookie_secrets.first()) {
        (Some(cookie), Some(secret)) => {
            Some(cookie.create_response(Serial(context.now), context.client, &secret.0))
        }
        _ => None,
    };
    let subnet = edns.subnet.map(|subnet| (subnet, 0));
    ReplyEdns { dnssec_ok: edns.dnssec_ok, compact: false, nsid, cookie, subnet }
}

fn is_valid(context: &Context<'_>, cookie: &Cookie) -> bool {
    // RFC 9018 §4.3: serial number arithmetic, so that it works after 2106.
    let fresh = |made: Serial| {
        let age = context.now.wrapping_sub(made.into_int());
        age <= COOKIE_AGE_MAX || age.wrapping_neg() <= COOKIE_AHEAD_MAX
    };
    cookie.server().is_some()
        && context
            .policy
            .cookie_secrets
            .iter()
            .any(|secret| cookie.check_server_hash(context.client, &secret.0, fresh))
}

/// Answers the question, or returns the error code.
fn resolve_question(
    store: &Store,
    context: &Context<'_>,
    edns: Option<&Edns>,
    question: &Question,
    reply: &mut Reply<'_>,
) -> Rcode {
    if store.revision.is_none() {
        return Rcode::SERVFAIL;
    }
    if let Some(refusal) = refusal(question) {
        return refusal;
    }
    if !context.leader_contact && question.name.first_label() == ACME_LABEL {
        let ours = !matches!(store.find(&question.name), Lookup::OutsideZones);
        return if ours { Rcode::SERVFAIL } else { Rcode::REFUSED };
    }
    let client = Client {
        // RFC 7871 §7.1.2: with an empty client subnet, the resolver's own address counts.
        address: edns.and_then(|e| e.subnet).filter(|s| s.source > 0).map_or(context.client, |s| s.address),
        dnssec_ok: edns.is_some_and(|edns| edns.dnssec_ok),
        compact_ok: edns.is_some_and(|edns| edns.compact_ok),
        regions: &context.policy.regions,
        now: context.now,
    };
    match resolve(store, &client, question, reply) {
        Ok(rcode) => rcode,
        Err(ResolveError::ReplyFull) if context.transport == Transport::Udp => {
            reply.truncate();
            Rcode::NOERROR
        }
        Err(_) => {
            reply.clear();
            reply.authoritative = false;
            Rcode::SERVFAIL
        }
    }
}

/// Returns the response code for questions that are not about data of a zone.
fn refusal(question: &Question) -> Option<Rcode> {
    if question.class != Class::IN {
        return Some(Rcode::REFUSED);
    }
    match question.kind {
        // Pseudo types can't be queried (RFC 6891 §6.1.1, RFC 9824 §3.5).
        Rtype::OPT | Rtype::NXNAME => Some(Rcode::FORMERR),
        // Transfers need a key and are answered elsewhere.
        Rtype::AXFR | Rtype::IXFR => Some(Rcode::REFUSED),
        Rtype::TKEY | Rtype::TSIG | Rtype::MAILA | Rtype::MAILB => Some(Rcode::NOTIMP),
        _ => None,
    }
}
