//! Zone transfers to secondaries (RFC 5936), authenticated with TSIG (RFC 8945). Transferred records do not depend on
//! health checks, because secondaries would learn of changes too late.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use domain::{
    base::{
        Message, MessageBuilder, Name, Rtype, StaticCompressor, Ttl,
        iana::{Class, Opcode, Rcode},
        message_builder::{AdditionalBuilder, AnswerBuilder},
        rdata::UnknownRecordData,
    },
    rdata::tsig::Time48,
    tsig::{Algorithm, Key, KeyName, ServerError, ServerSequence, ServerTransaction},
};
use pangolin_core::{
    HostName,
    model::record::RecordKind,
    plan::{DnsPlan, PlannedSet, RecordSets, ZonePlan},
};

use crate::{
    Answered, Context, DnsError, Outcome, Store, Transport, answer,
    answer::reply_limit,
    defect::Defect,
    name::WireName,
    reply,
    request::HEADER_LEN,
    wire_set::{WireSet, wire_name},
};

/// Maximum bytes of records in a message of a transfer, except for a single larger record. Compression works only in
/// the first 16 KiB of a message.
const MESSAGE_HIGH: usize = 16 << 10;

/// An error reply can be this much longer than the request: it contains the server's time (RFC 8945 §5.2.3).
const SERVER_TIME_LEN: usize = 6;

/// Type and class of a TSIG record (RFC 8945 §4.2). A message without these bytes is not signed.
const TSIG_ANY: [u8; 4] = [0, 250, 0, 255];

/// A shared secret for TSIG with HMAC-SHA256. Has no `Debug`.
#[derive(Clone)]
pub(crate) struct TransferKey(Arc<Key>);

impl TransferKey {
    pub(crate) fn new(name: &HostName, secret: &[u8]) -> Result<Self, DnsError> {
        let bad = |what: String| DnsError::Key { what: format!("the key {name}: {what}") };
        let wire: KeyName =
            name.as_str().parse().map_err(|_| bad("its name is not a domain name".to_owned()))?;
        let key = Key::new(Algorithm::Sha256, secret, wire, None, None);
        Ok(Self(Arc::new(key.map_err(|error| bad(error.to_string()))?)))
    }

    /// The key itself.
    #[cfg(any(test, fuzzing))]
    pub(crate) fn key(&self) -> &Arc<Key> {
        &self.0
    }

    pub(crate) fn entry(&self) -> ((KeyName, Algorithm), Arc<Key>) {
        ((self.0.name().clone(), self.0.algorithm()), Arc::clone(&self.0))
    }
}

/// Transfer keys by name and algorithm.
pub(crate) type TransferKeys = HashMap<(KeyName, Algorithm), Arc<Key>>;

/// The zones and keys for transfers.
#[derive(Default)]
pub(crate) struct Transfers {
    pub(crate) plan: Arc<DnsPlan>,
    pub(crate) keys: TransferKeys,
}

impl Transfers {
    /// Answers a signed query with a signed reply: any query over UDP, and queries over TCP except transfers. Returns
    /// `None` if the message is not signed with a known key. Then it is answered like any other.
    pub(crate) fn answer_signed(
        &self,
        store: &Store,
        context: &Context<'_>,
        message: &[u8],
        reply: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let mut request = self.parse_signed(message)?;
        let now = now(context);
        let transaction = match ServerTransaction::request(&self.keys, &mut request, now) {
            Ok(transaction) => transaction?,
            Err(error) => {
                *reply = signature_error(error, &request)?;
                return Some(not_authenticated());
            }
        };
        let outcome = answer(store, context, without_signature(&request)?, reply);
        let Outcome::Answered(mut answered) = outcome else { return Some(outcome) };
        let payload = request.opt().map(|opt| opt.udp_payload_size());
        let limit = usize::from(reply_limit(context.transport, payload));
        let mut signed = to_builder(reply)?;
        if signed.as_slice().len() + usize::from(transaction.key().compose_len()) > limit {
            // RFC 8945 §5.3: send only the question and set TC, so that the client retries over TCP. Over TCP, return
            // SERVFAIL.
            reply::truncate_to_question(reply, answered.question_end);
            signed = to_builder(reply)?;
            answered.truncated = context.transport == Transport::Udp;
            let rcode = if answered.truncated { Rcode::NOERROR } else { Rcode::SERVFAIL };
            answered.rcode = rcode.into();
            signed.header_mut().set_tc(answered.truncated);
            signed.header_mut().set_rcode(rcode);
        }
        transaction.answer(&mut signed, now).ok()?;
        *reply = signed.finish().into_target();
        Some(Outcome::Answered(answered))
    }

    /// Returns the messages of a transfer, or one error message. The client needs a key of one of the zone's
    /// secondaries. Returns `None` if the message is not a signed query for a transfer.
    pub(crate) fn answer_transfer(&self, context: &Context<'_>, message: &[u8]) -> Option<Vec<Vec<u8>>> {
        let mut request = self.parse_signed(message)?;
        let question = request.sole_question().ok()?;
        if !matches!(question.qtype(), Rtype::AXFR | Rtype::IXFR) || question.qclass() != Class::IN {
            return None;
        }
        let now = now(context);
        let apex = question.qname().to_string();
        let mut sequence = match ServerSequence::request(&self.keys, &mut request, now) {
            Ok(sequence) => sequence?,
            Err(error) => {
                return Some(vec![signature_error(error, &request)?]);
            }
        };
        let used = sequence.key().name().to_string();
        let zone = self.plan.zones.iter().find(|zone| same_name(zone.apex.as_str(), &apex));
        let allowed =
            zone.filter(|zone| zone.secondaries.iter().any(|(_, key)| same_name(key.as_str(), &used)));
        let mut messages = Vec::new();
        let mut finish = |builder: AnswerBuilder<Compressed>| -> Option<()> {
            let mut builder = builder.additional();
            sequence.answer(&mut builder, now).ok()?;
            messages.push(builder.finish().into_target());
            Some(())
        };
        let Some(zone) = allowed else {
            let refusal = builder().start_answer(&request, Rcode::REFUSED).ok()?;
            finish(refusal)?;
            return Some(messages);
        };
        tracing::info!(zone = %zone.apex, client = %context.client, key = %used, "zone transferred");
        let mut builder = start_message(&request)?;
        for (owner, set) in records(zone).ok()? {
            for data in set.data() {
                if builder.as_slice().len() + data.len() > MESSAGE_HIGH {
                    finish(std::mem::replace(&mut builder, start_message(&request)?))?;
                }
                let data = UnknownRecordData::from_octets(set.kind, data).ok()?;
                builder.push((&owner, Class::IN, Ttl::from_secs(set.ttl()), data)).ok()?;
            }
        }
        finish(builder)?;
        Some(messages)
    }

    /// Parses the message if it is a query with a TSIG record and there are keys.
    fn parse_signed(&self, message: &[u8]) -> Option<Message<Vec<u8>>> {
        if self.keys.is_empty()
            || message.len() < HEADER_LEN
            || !message.windows(4).any(|bytes| bytes == TSIG_ANY)
        {
            return None;
        }
        let message = Message::from_octets(message.to_vec()).ok()?;
        let header = message.header();
        // RFC 9619 §4: only one question. Replies repeat the questions uncompressed, so several could make them far
        // longer.
        let one = message.header_counts().qdcount() == 1;
        let query = one && !header.qr() && header.opcode() == Opcode::QUERY;
        let last = message.additional().ok()?.last()?.ok()?;
        (query && last.rtype() == Rtype::TSIG).then_some(message)
    }
}

/// Returns the reply to an invalid signature. The client is not authenticated, so the reply must not be longer than the
/// request. If decompressed names make it longer, it is only a header.
fn signature_error<K: AsRef<Key>>(error: ServerError<K>, request: &Message<Vec<u8>>) -> Option<Vec<u8>> {
    let refusal = error.build_message(request, builder()).ok()?.finish().into_target();
    if refusal.len() <= request.as_slice().len() + SERVER_TIME_LEN {
        return Some(refusal);
    }
    let mut header_only = Vec::new();
    reply::header_only(&mut header_only, request.as_slice(), Rcode::NOTAUTH.into());
    Some(header_only)
}

/// Returns the request without its TSIG record. The parser removed it only from the record count.
fn without_signature(request: &Message<Vec<u8>>) -> Option<&[u8]> {
    let mut rest = request.additional().ok()?;
    rest.by_ref().for_each(drop);
    request.as_slice().get(..rest.pos())
}

fn not_authenticated() -> Outcome {
    Outcome::Answered(Answered {
        rcode: Rcode::NOTAUTH.into(),
        truncated: false,
        cookie_valid: false,
        question_end: HEADER_LEN,
    })
}

fn now(context: &Context<'_>) -> Time48 {
    Time48::from_u64(u64::from(context.now))
}

fn same_name(one: &str, other: &str) -> bool {
    one.trim_end_matches('.').eq_ignore_ascii_case(other.trim_end_matches('.'))
}

/// A message with compressed owner names.
pub(crate) type Compressed = StaticCompressor<Vec<u8>>;

fn builder() -> MessageBuilder<Compressed> {
    let Ok(builder) = MessageBuilder::from_target(StaticCompressor::new(Vec::new()));
    builder
}

fn start_message(request: &Message<Vec<u8>>) -> Option<AnswerBuilder<Compressed>> {
    let mut builder = builder().start_answer(request, Rcode::NOERROR).ok()?;
    builder.header_mut().set_aa(true);
    Some(builder)
}

/// Copies a reply into a builder to which a signature can be added. Names in record data are never compressed.
pub(crate) fn to_builder(reply: &[u8]) -> Option<AdditionalBuilder<Compressed>> {
    let reply = Message::from_octets(reply).ok()?;
    let mut builder = builder();
    *builder.header_mut() = reply.header();
    let (question, answer, authority, additional) = reply.sections().ok()?;
    let mut builder = builder.question();
    for question in question {
        builder.push(question.ok()?).ok()?;
    }
    let mut builder = builder.answer();
    for record in answer {
        builder.push(record.ok()?.to_record::<UnknownRecordData<_>>().ok()??).ok()?;
    }
    let mut builder = builder.authority();
    for record in authority {
        builder.push(record.ok()?.to_record::<UnknownRecordData<_>>().ok()??).ok()?;
    }
    let mut builder = builder.additional();
    for record in additional {
        builder.push(record.ok()?.to_record::<UnknownRecordData<_>>().ok()??).ok()?;
    }
    Some(builder)
}

/// A record set with its owner name.
pub(crate) type OwnedSet = (Name<Vec<u8>>, WireSet);

/// Returns the records of a transfer: all records between two SOA records (RFC 5936 §2.2).
fn records(zone: &ZonePlan) -> Result<Vec<OwnedSet>, Defect> {
    let apex = wire_name(&zone.apex)?;
    let mut all = vec![(apex.clone(), WireSet::soa(zone)?)];
    all.extend(zone_sets(zone, &zone.fail_open));
    all.push((apex, WireSet::soa(zone)?));
    Ok(all)
}

/// Types of records that depend on health checks.
const HEALTH_KINDS: [RecordKind; 3] = [RecordKind::A, RecordKind::Aaaa, RecordKind::HTTPS];

/// Returns all record sets of a zone except SOA, and without sets that can't be encoded. For names in `fail_open`, the
/// records that depend on health checks come from there.
pub(crate) fn zone_sets(zone: &ZonePlan, fail_open: &RecordSets) -> Vec<OwnedSet> {
    let none = BTreeMap::new();
    let owners: BTreeSet<&HostName> = zone.sets.keys().chain(fail_open.keys()).collect();
    let mut all = Vec::new();
    for owner in owners {
        let Ok(name) = wire_name(owner) else { continue };
        let sets = zone.sets.get(owner).unwrap_or(&none);
        let alias = sets.contains_key(&RecordKind::Cname) && *owner != zone.apex;
        let mut planned: BTreeMap<&RecordKind, &PlannedSet> = sets.iter().collect();
        if let Some(fail_open) = fail_open.get(owner) {
            planned.retain(|kind, _| !HEALTH_KINDS.contains(kind));
            planned.extend(fail_open);
        }
        for (kind, planned) in planned.into_iter().filter(|(kind, _)| !alias || **kind == RecordKind::Cname) {
            if let Ok(set) = WireSet::new(*kind, planned) {
                all.push((name.clone(), set));
            }
        }
    }
    all
}

/// Whether the question asks for a transfer. Does not parse the rest of the message.
pub(crate) fn is_transfer_query(message: &[u8]) -> bool {
    let kind = message.get(HEADER_LEN..).and_then(WireName::read).and_then(|name| {
        let at = HEADER_LEN + name.len();
        Some(u16::from_be_bytes([*message.get(at)?, *message.get(at + 1)?]))
    });
    kind.is_some_and(|kind| matches!(Rtype::from_int(kind), Rtype::AXFR | Rtype::IXFR))
}
