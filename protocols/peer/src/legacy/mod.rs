//! Refusals between this version and those up to 0.5, which send no codes and search the texts instead.

use crate::refusal::RefusalCode;

/// A refused hello must contain these words for its code.
pub(crate) const NO_MEMBER: &str = "is not a member";
/// See [`NO_MEMBER`].
pub(crate) const SUPERSEDED: &str = "has begun a new lineage";
/// See [`NO_MEMBER`].
pub(crate) const SAME_IDENTITY: &str = "two programs run with the same identity";

/// Returns the code for a refused hello that has none.
pub(crate) fn code_of_hello(reason: &str) -> RefusalCode {
    let codes = [
        (NO_MEMBER, RefusalCode::NotMember),
        (SUPERSEDED, RefusalCode::Superseded),
        (SAME_IDENTITY, RefusalCode::SameIdentity),
    ];
    codes.into_iter().find(|(words, _)| reason.contains(words)).map_or(RefusalCode::Other, |(_, code)| code)
}

/// Returns the code for a refused request that has none. These versions send the error of their JSON decoder.
pub(crate) fn code_of_request(reason: &str) -> RefusalCode {
    if reason.starts_with("unknown variant") { RefusalCode::UnknownRequest } else { RefusalCode::Other }
}
