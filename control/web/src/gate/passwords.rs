//! Checks PINs, passwords and codes within the limits for attempts, and records the failures.
//!
//! The limit is always checked first, so a client that has to wait learns nothing about a secret. An attempt whose limit is
//! used up by running checks waits for them. That needs no time limit, because the queues are limited, and each check ends.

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
    failures::{Counted, Failures, NotAdmitted, Protected, network_of},
    records::AccessRecords,
    waiting::Waiting,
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
}

/// Why a secret was not checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotChecked {
    /// After too many failures, the client has to wait for this time.
    Wait(Duration),
    /// Too many attempts are waiting.
    Busy,
}

/// The check of one password of one client. Requests that repeat it share the hash, and count as one attempt.
struct Verification {
    begun: Instant,
    counted: Counted,
    is_correct: OnceCell<bool>,
}

/// A request's part in a [`Verification`] that runs. Other attempts can wait for it until it is dropped.
struct RunningCheck<'a> {
    failures: &'a Mutex<Failures>,
    verification: Arc<Verification>,
    /// Whether the attempt is taken back, because the node had no room for it. One that its client abandons counts, because it costs a hash.
    is_taken_back: bool,
    /// The result was in the cache, so nobody has to wait for it.
    is_cached: bool,
}

impl Drop for RunningCheck<'_> {
    fn drop(&mut self) {
        if self.is_cached {
            return;
        }
        let mut failures = self.failures.lock();
        if self.is_taken_back {
            failures.cancel(&self.verification.counted);
        }
        failures.end_check(&self.verification.counted);
    }
}

/// Checks secrets, and remembers failed attempts.
pub(crate) struct Passwords {
    pub(super) failures: Mutex<Failures>,
    waiting: Waiting,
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
        let basic = Mutex::new(RecentMap::new(RESULTS_MAX));
        Ok(Self { failures: Mutex::default(), waiting: Waiting::default(), basic, key })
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
        let mut running = match self.begin(attempt, cache_key).await {
            Ok(running) => running,
            Err(NotChecked::Wait(wait)) => return PasswordCheck::Wait(wait),
            Err(NotChecked::Busy) => return PasswordCheck::Busy,
        };
        let verification = &running.verification;
        let verify = || async {
            let is_correct = password::check(Caller::Network(network_of(client)), password, hash).await?;
            self.record_result(attempt, &verification.counted, is_correct, hash.is_some());
            Ok::<_, HashError>(is_correct)
        };
        let Ok(&is_correct) = verification.is_correct.get_or_try_init(verify).await else {
            // With a cache, a missing result reveals that the password is not the cached one, so the attempt counts.
            running.is_taken_back = cache_key.is_none();
            return PasswordCheck::Busy;
        };
        if is_correct { PasswordCheck::Correct } else { PasswordCheck::Wrong }
    }

    /// Waits until the limits admit or refuse an attempt.
    async fn begin(
        &self,
        attempt: Attempt<'_>,
        cache_key: Option<[u8; 32]>,
    ) -> Result<RunningCheck<'_>, NotChecked> {
        let mut place = None;
        loop {
            let mut running = match self.try_begin(attempt, cache_key) {
                Ok(running) => return Ok(running),
                Err(NotAdmitted::Refused(wait)) => {
                    attempt.record("too many attempts", false);
                    return Err(NotChecked::Wait(wait));
                }
                Err(NotAdmitted::Undecided(running)) => running,
            };
            if place.is_none() {
                place = Some(self.waiting.reserve(network_of(attempt.client)).ok_or(NotChecked::Busy)?);
            }
            // An error means that the last of these checks has ended.
            let _ = running.changed().await;
        }
    }

    /// Checks the limits. Then joins the cached verification, or counts a new one.
    fn try_begin(
        &self,
        attempt: Attempt<'_>,
        cache_key: Option<[u8; 32]>,
    ) -> Result<RunningCheck<'_>, NotAdmitted> {
        let mut failures = self.failures.lock();
        let now = Instant::now();
        let admitted = failures.admit(now, attempt.protected, attempt.client)?;
        let new = || {
            let counted = failures.count(now, admitted);
            Arc::new(Verification { begun: now, counted, is_correct: OnceCell::new() })
        };
        let verification = match cache_key {
            Some(key) => {
                let mut basic = self.basic.lock();
                let cached = basic.entry(key);
                cached.take_if(|cached| now.saturating_duration_since(cached.begun) >= REMEMBERED);
                Arc::clone(cached.get_or_insert_with(new))
            }
            None => new(),
        };
        let is_cached = verification.is_correct.initialized();
        if !is_cached {
            failures.start_check(&verification.counted);
        }
        Ok(RunningCheck { failures: &self.failures, verification, is_taken_back: false, is_cached })
    }

    /// Takes back a correct attempt, or records a wrong one. `exists`: whether the user or service exists.
    fn record_result(&self, attempt: Attempt<'_>, counted: &Counted, is_correct: bool, exists: bool) {
        if is_correct {
            self.failures.lock().succeeded(counted, attempt.protected, attempt.client);
        } else {
            self.failures.lock().failed(Instant::now(), counted);
            attempt.record(attempt.wrong, exists);
        }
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
    /// The code was not checked.
    pub(crate) async fn check_code<T>(
        &self,
        attempt: Attempt<'_>,
        check: impl FnOnce() -> Option<T>,
    ) -> Result<Option<T>, NotChecked> {
        let running = self.begin(attempt, None).await?;
        let found = check();
        self.record_result(attempt, &running.verification.counted, found.is_some(), true);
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
    use futures_util::{FutureExt as _, future::join_all};
    use pangolin_core::{ResourceId, UserId};

    use super::*;
    use crate::gate::{failures::digest_of, waiting::NETWORK_WAITING_MAX};

    const PIN: Protected = Protected::Resource(ResourceId(1));
    /// The hash of `right` with the lowest costs, because the tests check thousands of passwords.
    const HASH: &str = "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$P3OLBQw3O3GiY9hpX8wpK8qO6gQccIdDXnlkdzKceqU";

    struct Lab {
        passwords: Passwords,
        records: AccessRecords,
    }

    impl Lab {
        fn new() -> Self {
            let passwords = Passwords::start().expect("a key");
            Self { passwords, records: AccessRecords::new(drop) }
        }

        fn attempt(&self, protected: Protected, client: u8) -> Attempt<'_> {
            let client = IpAddr::from([192, 0, 2, client]);
            Attempt { protected, client, user: None, host: None, wrong: "wrong", records: &self.records }
        }

        async fn check(&self, protected: Protected, client: u8, password: &str) -> PasswordCheck {
            self.passwords.check(self.attempt(protected, client), Some(HASH), password).await
        }

        /// Starts checks until the client has no attempt left. They run until they are dropped, and are then taken back.
        fn use_up(&self, protected: impl Fn(u8) -> Protected, client: u8) -> Vec<RunningCheck<'_>> {
            let begin = |number| self.passwords.try_begin(self.attempt(protected(number), client), None).ok();
            let mut running: Vec<_> = (0..=u8::MAX).map_while(begin).collect();
            for check in &mut running {
                check.is_taken_back = true;
            }
            running
        }
    }

    fn account(number: u8) -> Protected {
        Protected::Account(digest_of(&number.to_string()))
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

    /// Returns the secret and the client of the attempt with this number.
    type Sender = fn(u8) -> (Protected, u8);

    #[tokio::test]
    async fn simultaneous_right_passwords_all_succeed() {
        let cases: [(&str, Sender); 6] = [
            ("one PIN from one address", |_| (PIN, 1)),
            ("one PIN from many addresses", |n| (PIN, n)),
            ("one account from one address", |_| (account(1), 1)),
            ("many accounts from one address", |n| (account(n), 1)),
            ("many accounts from many addresses", |n| (account(n), n)),
            ("many Basic users from one address", |n| (basic(&n.to_string()), 1)),
        ];
        for (name, sender) in cases {
            let lab = Lab::new();
            // In the second round, the clients are exempt from the shared limits.
            for round in 0..2 {
                let checks =
                    (0..200).map(sender).map(|(protected, client)| lab.check(protected, client, "right"));
                assert_eq!(join_all(checks).await, [PasswordCheck::Correct; 200], "{name}, round {round}");
            }
        }
    }

    #[tokio::test]
    async fn simultaneous_guesses_get_no_additional_tries() {
        let cases: [(&str, Sender, usize); 4] = [
            ("one PIN", |_| (PIN, 1), 10),
            ("one Basic user", |_| (basic("ada"), 1), 10),
            ("one account", |_| (account(1), 1), 10),
            ("many accounts", |n| (account(n), 1), 50),
        ];
        for (name, sender, tries) in cases {
            let lab = &Lab::new();
            let guess = |number: u8| async move {
                let (protected, client) = sender(number);
                let password = if number == 199 { "right".to_owned() } else { number.to_string() };
                lab.check(protected, client, &password).await
            };
            let results = join_all((0..200).map(guess)).await;
            let wrong = results.iter().filter(|result| **result == PasswordCheck::Wrong).count();
            let refused = results.iter().filter(|result| matches!(result, PasswordCheck::Wait(_))).count();
            assert_eq!((wrong, refused), (tries, 200 - tries), "{name}");
        }
    }

    #[tokio::test]
    async fn a_code_waits_for_the_passwords_of_its_address() {
        let lab = Lab::new();
        let running = lab.use_up(account, 1);
        let attempt = lab.attempt(Protected::SecondFactor(UserId(1)), 1);
        let mut code = Box::pin(lab.passwords.check_code(attempt, || Some(7)));
        assert_eq!((&mut code).now_or_never(), None);
        drop(running);
        assert_eq!(code.await, Ok(Some(7)));
    }

    #[tokio::test]
    async fn an_abandoned_attempt_counts() {
        let lab = Lab::new();
        for _ in 0..10 {
            assert!(lab.passwords.try_begin(lab.attempt(PIN, 1), None).is_ok());
        }
        assert!(matches!(lab.check(PIN, 1, "right").await, PasswordCheck::Wait(_)));
    }

    #[tokio::test]
    async fn a_full_queue_is_busy_and_counts_no_failure() {
        let lab = Lab::new();
        let running = lab.use_up(|_| PIN, 1);
        let mut waiting: Vec<_> =
            (0..NETWORK_WAITING_MAX).map(|_| Box::pin(lab.check(PIN, 1, "right"))).collect();
        assert!(waiting.iter_mut().all(|check| check.now_or_never().is_none()));
        assert_eq!(lab.check(PIN, 1, "right").await, PasswordCheck::Busy);
        assert_eq!(lab.check(PIN, 2, "right").await, PasswordCheck::Correct, "another address");
        drop(running);
        assert_eq!(join_all(waiting).await, [PasswordCheck::Correct; NETWORK_WAITING_MAX]);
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
