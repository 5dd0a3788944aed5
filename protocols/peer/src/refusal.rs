//! Why a node refuses a connection or a request: a code for programs, and a text for people.

use bytes::Bytes;

/// What the refused node can conclude. The numbers are part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum RefusalCode {
    /// Only the text says more. A code of a later version also counts as this one.
    Other = 0,
    /// The connecting node is not a member.
    NotMember = 1,
    /// The connecting node belongs to a lineage that a recovery has ended.
    Superseded = 2,
    /// Another program runs as the connecting node.
    SameIdentity = 3,
    /// The receiver does not know this kind of request, because it has an earlier version.
    UnknownRequest = 4,
}

impl RefusalCode {
    pub(crate) fn from_number(number: u8) -> Self {
        let known = [Self::NotMember, Self::Superseded, Self::SameIdentity, Self::UnknownRequest];
        known.into_iter().find(|code| *code as u8 == number).unwrap_or(Self::Other)
    }
}

/// The refusal of a connection or a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    /// What the refused node can conclude.
    pub code: RefusalCode,
    /// The reason for people.
    pub reason: String,
}

/// Separates the code from the text in a refused request. Only refusals with a code have it.
const CODE_FOLLOWS: u8 = 0;

impl Refusal {
    pub(crate) fn new(code: RefusalCode, reason: impl Into<String>) -> Self {
        Self { code, reason: reason.into() }
    }

    /// Returns a refusal without a code.
    pub fn because(reason: impl std::fmt::Display) -> Self {
        Self::new(RefusalCode::Other, reason.to_string())
    }

    /// Returns the refusal of a request that can't be decoded. Only a kind of request that this version lacks gets a code,
    /// and serde reports that only in its text.
    pub fn undecodable(error: impl std::fmt::Display) -> Self {
        let reason = error.to_string();
        Self::new(
            if reason.starts_with("unknown variant") {
                RefusalCode::UnknownRequest
            } else {
                RefusalCode::Other
            },
            reason,
        )
    }

    /// Returns the body of the response to a request, with at most `reason_max` bytes of the text.
    pub(crate) fn encode(&self, reason_max: usize) -> Bytes {
        let cut = self.reason.floor_char_boundary(reason_max.min(self.reason.len()));
        // The text can contain parts of the request, which must not look like a code.
        let mut body: Vec<u8> = self.reason[..cut].bytes().filter(|byte| *byte != CODE_FOLLOWS).collect();
        if self.code != RefusalCode::Other {
            body.extend([CODE_FOLLOWS, self.code as u8]);
        }
        body.into()
    }

    pub(crate) fn decode(body: &[u8]) -> Self {
        match body {
            [reason @ .., CODE_FOLLOWS, code] => {
                Self::new(RefusalCode::from_number(*code), String::from_utf8_lossy(reason))
            }
            _ => Self::because(String::from_utf8_lossy(body)),
        }
    }
}

impl From<String> for Refusal {
    fn from(reason: String) -> Self {
        Self::new(RefusalCode::Other, reason)
    }
}

impl From<&str> for Refusal {
    fn from(reason: &str) -> Self {
        Self::new(RefusalCode::Other, reason)
    }
}

#[test]
fn a_refused_request_keeps_its_code() {
    use RefusalCode::{Other, UnknownRequest};
    for (sent, code, reason) in [
        (Refusal::new(UnknownRequest, "any words").encode(100), UnknownRequest, "any words"),
        (Refusal::new(UnknownRequest, "any words").encode(3), UnknownRequest, "any"),
        (Refusal::undecodable("missing field `a`").encode(100), Other, "missing field `a`"),
        (Refusal::because("no key \0\x04").encode(100), Other, "no key \x04"),
        (Bytes::from_static(b"later\0\x63"), Other, "later"),
    ] {
        assert_eq!(Refusal::decode(&sent), Refusal::new(code, reason), "{sent:?}");
    }
}
