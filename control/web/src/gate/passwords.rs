//! Checks PINs, passwords and codes within the limits for attempts, and records the failures.
//!
//! The limit is always checked first, so a client that has to wait learns nothing about a secret.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use aws_lc_rs::{hmac, rand::SystemRandom};
use pangolin_core::HostName;
use pangolin_edge::{PasswordCheck, RecentMap, client_network};
use pangolin_identity::password::{self, Caller, HashError};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use zeroize::Zeroizing;

use super::{
    failures::{Counted, Failures, Protected, network_of},
    records::AccessRecords,
};

/// How long results for Basic credentials are cached, because clients send them with every request.
const REMEMBERED: Duration = Duration::from_secs(5 * 60);
const RESULTS_MAX: usize = 1 << 13;

/// An attempt to enter a secret.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub(crate) protected: Protected,
    pub(crate) client: IpAddr,
    /// The email address or user name, as it was entered.
    pub(crate) user: Option<&'a str>,
    /// The host of the service. None: the secret belongs to an account.
    pub(crate) host: Option<&'a HostName>,
    /// The reason in the journal if the secret is wrong.
    pub(crate) wrong: &'static str,
    /// Where failures are recorded.
    pub(crate) records: &'a AccessRecords,
}

impl Attempt<'_> {
    /// `exists`: whether the user or service exists. Clients can invent others without limit, so they share one record.
    fn record(&self, reason: &'static str, exists: bool) {
        let text = self.host.map_or_else(|| reason.to_owned(), |host| format!("{reason} for {host}"));
        let topic = (reason, exists.then_some(self.protected));
        self.records.sign_in_refused(topic, self.user.unwrap_or("a visitor"), self.client, &text);
    }

    fn record_wait(&self) {
        self.record("too many attempts", false);
    }
}

/// The check of one password of one client. Requests that repeat it share the hash, and count as one attempt.
struct Verification {
    begun: Instant,
    counted: Counted,
    is_correct: OnceCell<bool>,
}

/// Checks secrets, and remembers failed attempts.
pub(crate) struct Passwords {
    pub(super) failures: Mutex<Failures>,
    /// Checks of Basic credentials, by a digest of the client, the password and its hash.
    basic: Mutex<RecentMap<[u8; 32], Option<Arc<Verification>>>>,
    /// Random key of the digests, so that they have no use outside of this process.
    key: hmac::Key,
}

impl Passwords {
    /// Starts without failed attempts.
    ///
    /// # Errors
    /// The system provides no random bytes.
    pub(crate) fn start() -> std::io::Result<Self> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
            .map_err(|_| std::io::Error::other("failed to create a random key"))?;
        Ok(Self { failures: Mutex::default(), basic: Mutex::new(RecentMap::new(RESULTS_MAX)), key })
    }

    /// Checks a password. Without a hash, it is wrong, but the check takes as long.
    pub(crate) async fn check(
        &self,
        attempt: Attempt<'_>,
        hash: Option<&str>,
        password: &str,
    ) -> PasswordCheck {
        let Attempt { protected, client, .. } = attempt;
        let cache_key =
            matches!(protected, Protected::Basic(..)).then(|| self.digest(attempt, hash, password));
        let verification = match self.begin(attempt, cache_key) {
            Ok(verification) => verification,
            Err(wait) => {
                attempt.record_wait();
                return PasswordCheck::Wait(wait);
            }
        };
        let verify = || async {
            let is_correct = password::check(Caller::Network(network_of(client)), password, hash).await?;
            match is_correct {
                true => self.failures.lock().succeeded(&verification.counted, protected, client),
                false => {
                    self.failures.lock().failed(Instant::now(), &verification.counted);
                    attempt.record(attempt.wrong, hash.is_some());
                }
            }
            Ok::<_, HashError>(is_correct)
        };
        match verification.is_correct.get_or_try_init(verify).await {
            Ok(true) => PasswordCheck::Correct,
            Ok(false) => PasswordCheck::Wrong,
            Err(_) => {
                // With a cache, this answer reveals that the password is not the cached one, so the attempt counts.
                if cache_key.is_none() {
                    self.failures.lock().cancel(&verification.counted);
                }
                PasswordCheck::Busy
            }
        }
    }

    /// Checks the limits. Then returns the cached verification, or counts a new one.
    fn begin(
        &self,
        attempt: Attempt<'_>,
        cache_key: Option<[u8; 32]>,
    ) -> Result<Arc<Verification>, Duration> {
        let mut failures = self.failures.lock();
        let now = Instant::now();
        let admitted = failures.admit(now, attempt.protected, attempt.client)?;
        let new = || {
            let counted = failures.count(now, admitted);
            Arc::new(Verification { begun: now, counted, is_correct: OnceCell::new() })
        };
        let Some(key) = cache_key else { return Ok(new()) };
        let mut basic = self.basic.lock();
        let cached = basic.entry(key);
        cached.take_if(|cached| now.saturating_duration_since(cached.begun) >= REMEMBERED);
        Ok(Arc::clone(cached.get_or_insert_with(new)))
    }

    fn digest(&self, attempt: Attempt<'_>, hash: Option<&str>, password: &str) -> [u8; 32] {
        let protected = attempt.protected;
        let source = client_network(attempt.client);
        let hash = hash.unwrap_or_default();
        let text = Zeroizing::new(format!("{protected:?}|{source}|{hash}|{password}"));
        let mut digest = [0; 32];
        digest.copy_from_slice(hmac::sign(&self.key, text.as_bytes()).as_ref());
        digest
    }

    /// Checks a code with a function that returns none if the code is wrong.
    ///
    /// # Errors
    /// For how long the client has to wait.
    pub(crate) fn check_code<T>(
        &self,
        attempt: Attempt<'_>,
        check: impl FnOnce() -> Option<T>,
    ) -> Result<Option<T>, Duration> {
        let verification = self.begin(attempt, None).inspect_err(|_| attempt.record_wait())?;
        let found = check();
        match found {
            Some(_) => {
                self.failures.lock().succeeded(&verification.counted, attempt.protected, attempt.client)
            }
            None => {
                self.failures.lock().failed(Instant::now(), &verification.counted);
                attempt.record(attempt.wrong, true);
            }
        }
        Ok(found)
    }

    /// Counts a request for a mail.
    ///
    /// # Errors
    /// For how long the client has to wait.
    pub(crate) fn count_mail(&self, protected: Protected, client: IpAddr) -> Result<(), Duration> {
        let mut failures = self.failures.lock();
        let now = Instant::now();
        failures.begin(now, protected, client).map(|counted| failures.failed(now, &counted))
    }

    /// Allows a client to request another mail, because it has used the last one.
    pub(crate) fn allow_another_mail(&self, protected: Protected, client: IpAddr) {
        self.failures.lock().allow_another(protected, client);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use pangolin_core::ResourceId;

    use super::*;
    use crate::gate::failures::digest_of;

    const PIN: Protected = Protected::Resource(ResourceId(1));

    struct Lab {
        passwords: Passwords,
        records: AccessRecords,
        hash: String,
    }

    impl Lab {
        fn new() -> Self {
            let passwords = Passwords::start().expect("a key");
            let hash = password::hash("right").expect("a hash");
            Self { passwords, records: AccessRecords::new(drop), hash }
        }

        async fn check(&self, protected: Protected, client: u8, password: &str) -> PasswordCheck {
            let client = IpAddr::from([192, 0, 2, client]);
            let records = &self.records;
            let attempt = Attempt { protected, client, user: None, host: None, wrong: "wrong", records };
            self.passwords.check(attempt, Some(&self.hash), password).await
        }
    }

    fn basic(user: &str) -> Protected {
        Protected::Basic(ResourceId(1), digest_of(user))
    }

    #[tokio::test]
    async fn repeated_and_simultaneous_basic_credentials_count_once() {
        let lab = Lab::new();
        for (password, expected) in [("right", PasswordCheck::Correct), ("old", PasswordCheck::Wrong)] {
            let results = join_all((0..200).map(|_| lab.check(basic("ada"), 1, password))).await;
            assert_eq!(results, [expected; 200]);
        }
    }

    #[tokio::test]
    async fn a_client_that_has_to_wait_gets_the_same_answer_for_the_right_password() {
        for protected in [PIN, basic("ada"), Protected::Account(digest_of("ada"))] {
            let lab = Lab::new();
            for client in [1, 2] {
                assert_eq!(lab.check(protected, client, "right").await, PasswordCheck::Correct);
            }
            for guess in 0..10 {
                assert_eq!(lab.check(protected, 1, &guess.to_string()).await, PasswordCheck::Wrong);
            }
            for guess in ["0", "new", "right"] {
                let result = lab.check(protected, 1, guess).await;
                assert!(matches!(result, PasswordCheck::Wait(_)), "{protected:?} {guess}: {result:?}");
            }
            assert_eq!(lab.check(protected, 2, "right").await, PasswordCheck::Correct, "another client");
            assert_eq!(lab.check(basic("bob"), 1, "right").await, PasswordCheck::Correct, "a colleague");
        }
    }

    #[tokio::test]
    async fn a_flood_from_one_address_does_not_make_others_fail() {
        let lab = Lab::new();
        let flood = (0..300).map(|n| lab.check(Protected::Account(digest_of(&n.to_string())), 3, "guess"));
        let (flood, other) = tokio::join!(biased; join_all(flood), lab.check(PIN, 4, "right"));
        assert_eq!(other, PasswordCheck::Correct);
        assert_eq!(flood.iter().filter(|result| matches!(result, PasswordCheck::Wait(_))).count(), 250);
    }
}
