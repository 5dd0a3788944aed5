//! Shows operators how a node answers a query, without the network.

use std::net::IpAddr;

use domain::base::{Message, MessageBuilder, Name, Rtype, iana::Class};
use pangolin_core::model::record::RecordKind;

use crate::{DnsError, DnsServer, zonefile::record_lines};

/// A reply as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplyText {
    /// Response code, for example `NOERROR` or `NXDOMAIN`.
    pub rcode: String,
    /// AA: the node is authoritative for the name.
    pub authoritative: bool,
    /// Answer, authority and additional section, as lines of a zone file.
    pub sections: [Vec<String>; 3],
}

impl DnsServer {
    /// Returns this node's answer to `client`. Without `kind`, the answer contains any one record set.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn inspect(
        &self,
        name: &str,
        kind: Option<RecordKind>,
        client: IpAddr,
    ) -> Result<ReplyText, DnsError> {
        let bad = |what: String| DnsError::ZoneFile { what };
        let owner: Name<Vec<u8>> =
            name.parse().map_err(|error| bad(format!("invalid name {name:?}: {error}")))?;
        let kind = kind.map_or(Rtype::ANY, |kind| kind.number().into());
        let mut builder = MessageBuilder::new_vec().question();
        builder.push((owner, kind, Class::IN)).map_err(|_| bad(format!("{name:?} is too long")))?;
        let reply = self.answer_directly(&builder.finish(), client);
        let reply = Message::from_octets(reply).map_err(|_| bad("no reply".to_owned()))?;
        Ok(reply_text(&reply))
    }
}

pub(crate) fn reply_text(reply: &Message<Vec<u8>>) -> ReplyText {
    let header = reply.header();
    ReplyText {
        rcode: header.rcode().to_string(),
        authoritative: header.aa(),
        sections: [0, 1, 2].map(|section| record_lines(reply, section)),
    }
}
