//! Builds a reply: header and question of the query, then record sets from the store.

use domain::base::{
    Header, HeaderCounts,
    iana::{OptRcode, OptionCode, Rtype},
    opt::{ComposeOptData, Cookie},
};

use crate::{region::ClientSubnet, request::HEADER_LEN, wire_set::WireSet};

/// Maximum UDP payload, sent and offered (DNS flag day 2020). It avoids IP fragments on all common paths.
pub(crate) const UDP_PAYLOAD: u16 = 1232;
/// Maximum UDP payload of clients without EDNS (RFC 1035 §2.3.4).
pub(crate) const UDP_PLAIN: u16 = 512;
/// Maximum length of a TCP message.
pub(crate) const TCP_PAYLOAD: u16 = u16::MAX;

/// Length of an OPT record without options.
const OPT_FIXED: usize = 11;
/// Length of an option without data.
const OPTION_FIXED: usize = 4;

/// Sections of a reply.
#[derive(Clone, Copy)]
pub(crate) enum Section {
    Answer = 0,
    Authority = 1,
    Additional = 2,
}

/// The record set does not fit into the reply.
#[derive(Debug)]
pub(crate) struct ReplyFull;

/// The OPT record of a reply.
pub(crate) struct ReplyEdns<'a> {
    pub(crate) dnssec_ok: bool,
    /// CO: the reply has NXDOMAIN with a compact denial (RFC 9824 §5.1).
    pub(crate) compact: bool,
    pub(crate) nsid: Option<&'a [u8]>,
    pub(crate) cookie: Option<Cookie>,
    /// Client subnet of the query, and the scope of the reply.
    pub(crate) subnet: Option<(ClientSubnet, u8)>,
}

impl ReplyEdns<'_> {
    fn len(&self) -> usize {
        let nsid = self.nsid.map_or(0, |nsid| OPTION_FIXED + nsid.len());
        let cookie = self.cookie.as_ref().map_or(0, |c| OPTION_FIXED + usize::from(c.compose_len()));
        let subnet = self.subnet.map_or(0, |(subnet, _)| OPTION_FIXED + subnet.len());
        OPT_FIXED + nsid + cookie + subnet
    }

    /// Appends the record. `high` contains the upper bits of the response code.
    fn write(&self, high: u8, out: &mut Vec<u8>) {
        let start = out.len();
        out.push(0);
        out.extend_from_slice(&Rtype::OPT.to_int().to_be_bytes());
        out.extend_from_slice(&UDP_PAYLOAD.to_be_bytes());
        let flags = u8::from(self.dnssec_ok) << 7 | u8::from(self.compact) << 6;
        out.extend_from_slice(&[high, 0, flags, 0, 0, 0]);
        if let Some(nsid) = self.nsid {
            out.extend_from_slice(&OptionCode::NSID.to_int().to_be_bytes());
            out.extend_from_slice(&length(nsid.len()));
            out.extend_from_slice(nsid);
        }
        if let Some(cookie) = &self.cookie {
            out.extend_from_slice(&OptionCode::COOKIE.to_int().to_be_bytes());
            out.extend_from_slice(&cookie.compose_len().to_be_bytes());
            let Ok(()) = cookie.compose_option(out);
        }
        if let Some((subnet, scope)) = self.subnet {
            out.extend_from_slice(&OptionCode::CLIENT_SUBNET.to_int().to_be_bytes());
            out.extend_from_slice(&length(subnet.len()));
            subnet.write(scope, out);
        }
        let options = length(out.len() - start - OPT_FIXED);
        out[start + OPT_FIXED - 2..start + OPT_FIXED].copy_from_slice(&options);
    }
}

fn length(bytes: usize) -> [u8; 2] {
    // Fits: options have at most 64 + 40 + 20 bytes.
    (bytes as u16).to_be_bytes()
}

/// Builds a reply in a reused buffer.
pub(crate) struct Reply<'a> {
    out: &'a mut Vec<u8>,
    question_end: usize,
    limit: usize,
    edns: Option<ReplyEdns<'a>>,
    counts: [u16; 3],
    /// AA: the server is authoritative for the queried name.
    pub(crate) authoritative: bool,
    truncated: bool,
}

impl<'a> Reply<'a> {
    /// Copies header and question of `query`. Without a question, `question_end` is the end of the header. The reply
    /// gets at most `limit` bytes, but always contains question and OPT.
    pub(crate) fn new(
        out: &'a mut Vec<u8>,
        query: &[u8],
        question_end: usize,
        limit: u16,
        edns: Option<ReplyEdns<'a>>,
    ) -> Self {
        out.clear();
        out.extend_from_slice(&query[..question_end]);
        let reserved = edns.as_ref().map_or(0, ReplyEdns::len);
        let limit = usize::from(limit).saturating_sub(reserved);
        Self { out, question_end, limit, edns, counts: [0; 3], authoritative: false, truncated: false }
    }

    /// Returns the offset of the next record.
    pub(crate) fn position(&self) -> usize {
        self.out.len()
    }

    /// Whether this many bytes fit.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        self.out.len() + bytes <= self.limit
    }

    /// Appends a record set. `owner` is the offset of its owner name in the reply.
    pub(crate) fn push(&mut self, section: Section, owner: usize, set: &WireSet) -> Result<(), ReplyFull> {
        let start = self.out.len();
        let pointer = pointer_to(owner).ok_or(ReplyFull)?;
        let count = self.counts[section as usize].checked_add(set.count).ok_or(ReplyFull)?;
        if !self.has_room(set.wire.len()) {
            return Err(ReplyFull);
        }
        self.out.extend_from_slice(&set.wire);
        self.counts[section as usize] = count;
        if owner != HEADER_LEN {
            // Stored records point to the question, so change the pointer.
            let mut at = start;
            while at < self.out.len() {
                self.out[at..at + 2].copy_from_slice(&pointer);
                at += 12 + usize::from(u16::from_be_bytes([self.out[at + 10], self.out[at + 11]]));
            }
        }
        Ok(())
    }

    /// Sets the scope of the client subnet option (RFC 7871 §7.2.1).
    pub(crate) fn set_scope(&mut self, scope: u8) {
        if let Some((_, known)) = self.edns.as_mut().and_then(|edns| edns.subnet.as_mut()) {
            *known = scope;
        }
    }

    /// Marks the reply as NXDOMAIN with a compact denial.
    pub(crate) fn set_compact(&mut self) {
        if let Some(edns) = &mut self.edns {
            edns.compact = true;
        }
    }

    /// Whether the client must retry over TCP.
    pub(crate) fn is_truncated(&self) -> bool {
        self.truncated
    }

    /// Removes all records.
    pub(crate) fn clear(&mut self) {
        self.out.truncate(self.question_end);
        self.counts = [0; 3];
    }

    /// Removes all records and sets TC, so that the client retries over TCP. Partial answers are useless, because
    /// clients must ignore them (RFC 2181 §9).
    pub(crate) fn truncate(&mut self) {
        self.clear();
        self.truncated = true;
    }

    /// Writes the OPT record and the header.
    pub(crate) fn finish(mut self, rcode: OptRcode) {
        if let Some(edns) = &self.edns {
            edns.write((rcode.to_int() >> 4) as u8, self.out);
            self.counts[Section::Additional as usize] += 1;
        }
        let questions = u16::from(self.question_end > HEADER_LEN);
        let asked = *Header::for_message_slice(self.out);
        let mut header = Header::new();
        header.set_id(asked.id());
        header.set_opcode(asked.opcode());
        header.set_qr(true);
        header.set_rd(asked.rd());
        header.set_aa(self.authoritative);
        header.set_tc(self.truncated);
        header.set_rcode(rcode.rcode());
        *Header::for_message_slice_mut(self.out) = header;
        let counts = HeaderCounts::for_message_slice_mut(self.out);
        counts.set_qdcount(questions);
        counts.set_ancount(self.counts[Section::Answer as usize]);
        counts.set_nscount(self.counts[Section::Authority as usize]);
        counts.set_arcount(self.counts[Section::Additional as usize]);
    }
}

/// Returns a compression pointer, or `None` above its limit of 16 KiB (RFC 1035 §4.1.4).
fn pointer_to(position: usize) -> Option<[u8; 2]> {
    let position = u16::try_from(position).ok().filter(|position| *position <= 0x3fff)?;
    Some((0xc000 | position).to_be_bytes())
}

/// Writes a reply that is only a header, for malformed messages.
pub(crate) fn header_only(out: &mut Vec<u8>, query: &[u8], rcode: OptRcode) {
    out.clear();
    out.extend_from_slice(&query[..HEADER_LEN]);
    let asked = *Header::for_message_slice(query);
    let mut header = Header::new();
    header.set_id(asked.id());
    header.set_opcode(asked.opcode());
    header.set_qr(true);
    header.set_rcode(rcode.rcode());
    *Header::for_message_slice_mut(out) = header;
    HeaderCounts::for_message_slice_mut(out).set(HeaderCounts::new());
}

/// Reduces a reply to header and question with TC set, for answers above the rate limit.
pub(crate) fn truncate_to_question(reply: &mut Vec<u8>, question_end: usize) {
    reply.truncate(question_end);
    let mut counts = HeaderCounts::new();
    counts.set_qdcount(u16::from(question_end > HEADER_LEN));
    HeaderCounts::for_message_slice_mut(reply).set(counts);
    let header = Header::for_message_slice_mut(reply);
    header.set_tc(true);
    header.set_aa(false);
    header.set_rcode(domain::base::iana::Rcode::NOERROR);
}
