//! Short names for the keys and names that Pangolin allows.

use sha2::{Digest as _, Sha256};

use crate::{
    access::principal::digest,
    values::{SLUG_MAX, Slug},
};

/// Returns the short name for the key of a resource. A long key ends with a part of its digest, so it stays unique.
pub(super) fn short_name(key: &str) -> Option<Slug> {
    let name = Slug::from_title(key)?;
    if key.len() > SLUG_MAX {
        let start: String = name.as_str().chars().take(SLUG_MAX - 7).collect();
        return Slug::from_title(&format!("{start}-{}", hex::encode(&Sha256::digest(key)[..3])));
    }
    if name.is_number() { Slug::from_title(&format!("resource-{name}")) } else { Some(name) }
}

/// Returns the short name that an import prefers for a name from Pangolin. `kind` is the word before a name without letters.
#[must_use]
pub fn imported_name(kind: &str, old: &str) -> String {
    let base = Slug::from_title(old).filter(|name| !name.is_number());
    let base = base.map_or_else(|| format!("{kind} {old}"), |name| name.to_string());
    if old.len() <= SLUG_MAX {
        return base;
    }
    // The end of a shortened name depends only on the old one, so that a later import chooses the same.
    let [a, b, ..] = digest(old).0;
    format!("{}-{a:02x}{b:02x}", base.chars().take(SLUG_MAX - 5).collect::<String>())
}
