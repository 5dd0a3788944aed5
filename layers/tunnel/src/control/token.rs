//! Session tokens of connectors. They are stateless, so that each node accepts the tokens of the others.
//!
//! A token contains a site and an expiry time. Its HMAC also covers the digest of the site's current secret, so the
//! token becomes invalid when the secret changes.

use std::sync::Arc;

use arc_swap::ArcSwap;
use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use pangolin_core::{SiteId, Timestamp, model::record::Digest};
use zeroize::Zeroizing;

/// Lifetime of a token. A connector requests one for each socket and uses it immediately. The token is part of the URL,
/// so it might end up in a log. The lifetime also has to cover clock differences between nodes.
pub(super) const TOKEN_LIFETIME: std::time::Duration = std::time::Duration::from_secs(5 * 60);

/// Format byte, site, expiry time, HMAC.
const TOKEN_LEN: usize = 1 + 8 + 8 + 32;
const FORMAT: u8 = 1;

/// Why a token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenError {
    #[error("the token is not from this cluster, or the site's secret has changed; get a new one")]
    Invalid,
    #[error("the token has expired; get a new one")]
    Expired,
}

/// Signs tokens with the first key and accepts those of all keys.
pub(super) struct Tokens {
    keys: ArcSwap<Vec<hmac::Key>>,
}

impl Tokens {
    pub(super) fn new(key: &[u8; 32]) -> Self {
        Self { keys: ArcSwap::from_pointee(vec![hmac::Key::new(hmac::HMAC_SHA256, key)]) }
    }

    /// Replaces the keys. An empty list changes nothing.
    pub(super) fn set(&self, keys: &[Zeroizing<[u8; 32]>]) {
        if !keys.is_empty() {
            let keys = keys.iter().map(|key| hmac::Key::new(hmac::HMAC_SHA256, key.as_slice()));
            self.keys.store(Arc::new(keys.collect()));
        }
    }

    pub(super) fn issue(&self, site: SiteId, credential: Digest, now: Timestamp) -> String {
        let mut token = vec![FORMAT];
        token.extend_from_slice(&site.0.to_be_bytes());
        token.extend_from_slice(&(now + TOKEN_LIFETIME).0.to_be_bytes());
        if let Some(key) = self.keys.load().first() {
            let tag = hmac::sign(key, &[&token, credential.0.as_slice()].concat());
            token.extend_from_slice(tag.as_ref());
        }
        URL_SAFE_NO_PAD.encode(token)
    }

    /// Returns the site of the token, and the credential for which it was issued. `credential` returns the current
    /// credential of a site.
    pub(super) fn check(
        &self,
        token: &str,
        now: Timestamp,
        credential: impl FnOnce(SiteId) -> Option<Digest>,
    ) -> Result<(SiteId, Digest), TokenError> {
        let bytes: [u8; TOKEN_LEN] = URL_SAFE_NO_PAD
            .decode(token)
            .ok()
            .and_then(|bytes| bytes.try_into().ok())
            .ok_or(TokenError::Invalid)?;
        let (content, tag) = bytes.split_at(TOKEN_LEN - 32);
        let number =
            |at: usize| content[at..at + 8].iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        let (site, expires) = (SiteId(number(1)), Timestamp(number(9)));
        let credential = credential(site).ok_or(TokenError::Invalid)?;
        let signed = [content, credential.0.as_slice()].concat();
        let valid = self.keys.load().iter().any(|key| hmac::verify(key, &signed, tag).is_ok());
        if !valid || content[0] != FORMAT {
            return Err(TokenError::Invalid);
        }
        if expires < now {
            return Err(TokenError::Expired);
        }
        Ok((site, credential))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);
    const SECRET: Digest = Digest([3; 32]);

    #[test]
    fn a_token_is_accepted_by_every_node_that_has_the_key() {
        let token = Tokens::new(&[1; 32]).issue(SiteId(5), SECRET, NOW);
        let elsewhere = Tokens::new(&[1; 32]);
        assert_eq!(elsewhere.check(&token, NOW, |_| Some(SECRET)), Ok((SiteId(5), SECRET)));
    }

    #[test]
    fn a_token_is_invalid_after_expiry_or_a_change_of_site_secret_or_key() {
        let tokens = Tokens::new(&[1; 32]);
        let token = tokens.issue(SiteId(5), SECRET, NOW);
        let later = NOW + TOKEN_LIFETIME + std::time::Duration::from_secs(1);
        assert_eq!(tokens.check(&token, later, |_| Some(SECRET)), Err(TokenError::Expired));
        assert_eq!(tokens.check(&token, NOW, |_| None), Err(TokenError::Invalid));
        assert_eq!(tokens.check(&token, NOW, |_| Some(Digest([4; 32]))), Err(TokenError::Invalid));
        let other = Tokens::new(&[2; 32]);
        assert_eq!(other.check(&token, NOW, |_| Some(SECRET)), Err(TokenError::Invalid));
    }

    #[test]
    fn tokens_of_a_previous_key_stay_valid_until_it_is_removed() {
        let key = |n| Zeroizing::new([n; 32]);
        let tokens = Tokens::new(&[1; 32]);
        let token = tokens.issue(SiteId(5), SECRET, NOW);
        tokens.set(&[key(2), key(1)]);
        assert!(tokens.check(&token, NOW, |_| Some(SECRET)).is_ok());
        let newer = tokens.issue(SiteId(5), SECRET, NOW);
        tokens.set(&[key(2)]);
        assert!(tokens.check(&newer, NOW, |_| Some(SECRET)).is_ok());
        assert_eq!(tokens.check(&token, NOW, |_| Some(SECRET)), Err(TokenError::Invalid));
    }

    #[test]
    fn a_modified_token_is_rejected() {
        let tokens = Tokens::new(&[1; 32]);
        let token = URL_SAFE_NO_PAD.decode(tokens.issue(SiteId(5), SECRET, NOW)).unwrap();
        for at in 0..token.len() {
            let mut changed = token.clone();
            changed[at] ^= 1;
            let changed = URL_SAFE_NO_PAD.encode(changed);
            assert_eq!(tokens.check(&changed, NOW, |_| Some(SECRET)), Err(TokenError::Invalid), "byte {at}");
        }
        for text in ["", "ä", "AAAA", &"A".repeat(10_000)] {
            assert_eq!(tokens.check(text, NOW, |_| Some(SECRET)), Err(TokenError::Invalid));
        }
    }
}
