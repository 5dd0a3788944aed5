//! Session tokens of connectors. They are stateless, so that each node accepts the tokens of the others.
//!
//! A token contains a site and an expiry time. Its HMAC also covers the digest of the connector's secret, so the
//! token becomes invalid when this secret ends.

use std::sync::Arc;

use arc_swap::ArcSwap;
use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use pangolin_core::{SiteId, Timestamp, model::record::Digest};
use zeroize::Zeroizing;

use super::SignedInConnector;

/// Lifetime of a token. A connector requests one for each socket and uses it immediately. The token is part of the URL,
/// so it might end up in a log. The lifetime also has to cover clock differences between nodes.
pub(super) const TOKEN_LIFETIME: std::time::Duration = std::time::Duration::from_secs(5 * 60);

/// Format byte, site, expiry time, HMAC.
const TOKEN_LEN: usize = 1 + 8 + 8 + 32;
/// The format for sites with one secret.
const FORMAT: u8 = 1;
/// The format for sites with spares. It proves which of their connectors has signed in.
const FORMAT_WITH_SPARES: u8 = 2;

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

    pub(super) fn issue(&self, connector: SignedInConnector, has_spares: bool, now: Timestamp) -> String {
        let mut token = vec![if has_spares { FORMAT_WITH_SPARES } else { FORMAT }];
        token.extend_from_slice(&connector.site.0.to_be_bytes());
        token.extend_from_slice(&(now + TOKEN_LIFETIME).0.to_be_bytes());
        if let Some(key) = self.keys.load().first() {
            let tag = hmac::sign(key, &[&token, connector.secret.0.as_slice()].concat());
            token.extend_from_slice(tag.as_ref());
        }
        URL_SAFE_NO_PAD.encode(token)
    }

    /// Returns the connector for which a token was issued. `secrets` returns the current secrets of a site.
    pub(super) fn check(
        &self,
        token: &str,
        now: Timestamp,
        secrets: impl FnOnce(SiteId) -> Option<Vec<Digest>>,
    ) -> Result<SignedInConnector, TokenError> {
        let bytes: [u8; TOKEN_LEN] = URL_SAFE_NO_PAD
            .decode(token)
            .ok()
            .and_then(|bytes| bytes.try_into().ok())
            .ok_or(TokenError::Invalid)?;
        let (content, tag) = bytes.split_at(TOKEN_LEN - 32);
        let number =
            |at: usize| content[at..at + 8].iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        let site = SiteId(number(1));
        let expires = Timestamp(number(9));
        let secrets = secrets(site).ok_or(TokenError::Invalid)?;
        let has_format = content[0] == FORMAT_WITH_SPARES || (content[0] == FORMAT && secrets.len() == 1);
        let is_signed_for = |secret: &Digest| {
            let signed = [content, secret.0.as_slice()].concat();
            self.keys.load().iter().any(|key| hmac::verify(key, &signed, tag).is_ok())
        };
        let secret =
            secrets.into_iter().find(is_signed_for).filter(|_| has_format).ok_or(TokenError::Invalid)?;
        if expires < now {
            return Err(TokenError::Expired);
        }
        Ok(SignedInConnector { site, secret })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);
    const SECRET: Digest = Digest([3; 32]);
    const CONNECTOR: SignedInConnector = SignedInConnector { site: SiteId(5), secret: SECRET };

    #[test]
    fn a_token_of_a_site_with_spares_names_its_connector() {
        let tokens = Tokens::new(&[1; 32]);
        let first = Digest([4; 32]);
        let token = tokens.issue(CONNECTOR, true, NOW);
        assert_eq!(tokens.check(&token, NOW, |_| Some(vec![first, SECRET])), Ok(CONNECTOR));
        assert_eq!(tokens.check(&token, NOW, |_| Some(vec![first])), Err(TokenError::Invalid), "revoked");
        let of_0_5 = tokens.issue(SignedInConnector { secret: first, ..CONNECTOR }, false, NOW);
        assert_eq!(tokens.check(&of_0_5, NOW, |_| Some(vec![first, SECRET])), Err(TokenError::Invalid));
    }

    #[test]
    fn a_token_is_accepted_by_every_node_that_has_the_key() {
        let token = Tokens::new(&[1; 32]).issue(CONNECTOR, false, NOW);
        let elsewhere = Tokens::new(&[1; 32]);
        assert_eq!(elsewhere.check(&token, NOW, |_| Some(vec![SECRET])), Ok(CONNECTOR));
    }

    #[test]
    fn a_token_is_invalid_after_expiry_or_a_change_of_site_secret_or_key() {
        let tokens = Tokens::new(&[1; 32]);
        let token = tokens.issue(CONNECTOR, false, NOW);
        let later = NOW + TOKEN_LIFETIME + std::time::Duration::from_secs(1);
        assert_eq!(tokens.check(&token, later, |_| Some(vec![SECRET])), Err(TokenError::Expired));
        assert_eq!(tokens.check(&token, NOW, |_| None), Err(TokenError::Invalid));
        assert_eq!(tokens.check(&token, NOW, |_| Some(vec![Digest([4; 32])])), Err(TokenError::Invalid));
        let other = Tokens::new(&[2; 32]);
        assert_eq!(other.check(&token, NOW, |_| Some(vec![SECRET])), Err(TokenError::Invalid));
    }

    #[test]
    fn tokens_of_a_previous_key_stay_valid_until_it_is_removed() {
        let key = |n| Zeroizing::new([n; 32]);
        let tokens = Tokens::new(&[1; 32]);
        let token = tokens.issue(CONNECTOR, false, NOW);
        tokens.set(&[key(2), key(1)]);
        assert!(tokens.check(&token, NOW, |_| Some(vec![SECRET])).is_ok());
        let newer = tokens.issue(CONNECTOR, false, NOW);
        tokens.set(&[key(2)]);
        assert!(tokens.check(&newer, NOW, |_| Some(vec![SECRET])).is_ok());
        assert_eq!(tokens.check(&token, NOW, |_| Some(vec![SECRET])), Err(TokenError::Invalid));
    }

    #[test]
    fn a_modified_token_is_rejected() {
        let tokens = Tokens::new(&[1; 32]);
        let token = URL_SAFE_NO_PAD.decode(tokens.issue(CONNECTOR, false, NOW)).unwrap();
        for at in 0..token.len() {
            let mut changed = token.clone();
            changed[at] ^= 1;
            let changed = URL_SAFE_NO_PAD.encode(changed);
            assert_eq!(
                tokens.check(&changed, NOW, |_| Some(vec![SECRET])),
                Err(TokenError::Invalid),
                "byte {at}"
            );
        }
        for text in ["", "ä", "AAAA", &"A".repeat(10_000)] {
            assert_eq!(tokens.check(text, NOW, |_| Some(vec![SECRET])), Err(TokenError::Invalid));
        }
    }
}
