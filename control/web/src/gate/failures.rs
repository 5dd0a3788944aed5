//! Limits failed attempts to enter a PIN, a password or a code. Each node has the counters in memory, and adds the
//! failures of the other nodes to them.
//!
//! An attempt must pass up to three limits: that of its client at the service or account, that of its client at all of
//! them, and that of all clients at the service or account.
//!
//! An attempt counts from the start of its check, so parallel guesses get no additional tries. But only failures refuse other
//! attempts: while a limit is used up by checks that still run, further attempts wait for their results.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    time::{Duration, Instant},
};

use aws_lc_rs::digest::{SHA256, digest};
use pangolin_core::values::is_locally_translated;
use pangolin_core::{ResourceId, UserId, access::FAILURES_MAX};
use pangolin_edge::{RecentMap, client_network};
use tokio::sync::watch;

use super::counters::{Added, Counter, Counters, Rule};

/// Failed attempts of a client at all services and accounts before it has to wait. One person who has forgotten a
/// password stays far below this.
const CLIENT_FREE: u32 = 50;
/// After that, a client has one attempt in this time.
const CLIENT_INTERVAL: Duration = Duration::from_secs(30);
/// An IPv6 /48 has the attempts of this many clients.
const CLIENTS_PER_NETWORK: u32 = 4;
/// People mistype, so this many attempts of each network do not compete with clients that keep guessing.
const FIRST_ATTEMPTS: u32 = 2;
/// Limits these first attempts of all networks at a service, because a PIN has few digits.
const FIRST: Rule = Rule::Rate { free: 100, interval: Duration::from_secs(1) };
/// Limits the further attempts of all networks at a service or account.
const FURTHER: Rule = Rule::Rate { free: 100, interval: Duration::from_secs(10) };
/// Limits all attempts at the second factor of an account. Only someone with the first factor can use them up.
const SECOND_FACTORS: Rule = Rule::Rate { free: 20, interval: Duration::from_secs(15 * 60) };
/// Most successful clients that are remembered.
const KNOWN_MAX: usize = 1 << 15;

/// The object that a PIN, a password or a code protects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Protected {
    /// A service.
    Resource(ResourceId),
    /// The user of a service with this digest of a name, for Basic credentials.
    Basic(ResourceId, [u8; 32]),
    /// The account with this digest of an email address, so that unknown addresses count like known ones.
    Account([u8; 32]),
    /// An account, after the first factor was accepted.
    SecondFactor(UserId),
    /// The mail with codes for guests of a service. Here, each message counts.
    GuestCodes(ResourceId),
    /// The mail with links for new passwords. Each message counts, too.
    ResetLinks,
}

/// Returns the digest of an email address or a user name.
pub(crate) fn digest_of(name: &str) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest(&SHA256, name.trim().to_lowercase().as_bytes()).as_ref());
    bytes
}

/// Returns the addresses that one party can easily have: an IPv4 address, or an IPv6 /48.
pub(crate) fn network_of(client: IpAddr) -> IpAddr {
    match client_network(client) {
        // The /48 of a translator contains all IPv4 clients.
        IpAddr::V6(address) if !is_locally_translated(client) => {
            Ipv6Addr::from_bits(address.to_bits() >> 80 << 80).into()
        }
        address => address,
    }
}

/// An attempt that counts as failed until it is taken back.
#[derive(Debug)]
pub(super) struct Counted(Vec<Added>);

/// Why an attempt can't start now.
#[derive(Debug)]
pub(super) enum NotAdmitted {
    /// Failures have used up a limit, so the client has to wait for this time.
    Refused(Duration),
    /// It depends on checks that still run. The receiver reports when that might have changed.
    Undecided(watch::Receiver<usize>),
}

/// Counts failed attempts.
pub(super) struct Failures {
    pub(super) counters: Counters,
    /// Clients that have succeeded at a service or account. The failures of others don't delay them there.
    known: RecentMap<(Protected, IpAddr), ()>,
    /// The number of running checks of each counter that has some.
    running: HashMap<Counter, watch::Sender<usize>>,
}

impl Default for Failures {
    fn default() -> Self {
        Self { counters: Counters::default(), known: RecentMap::new(KNOWN_MAX), running: HashMap::new() }
    }
}

/// Returns the client's IPv4 address, or its IPv6 /64 and /48, each with the number of clients that it counts as.
fn scopes(client: IpAddr) -> impl Iterator<Item = (IpAddr, u32)> {
    let network = network_of(client);
    let has_network = network.is_ipv6() && !is_locally_translated(client);
    [(client_network(client), 1)].into_iter().chain(has_network.then_some((network, CLIENTS_PER_NETWORK)))
}

/// Returns the counters of a client at one service or account, that of its network last.
fn own_counters(protected: Protected, client: IpAddr) -> Vec<Counter> {
    let counter = |(address, clients): (IpAddr, u32)| {
        Counters::counter(Rule::Backoff { free: FAILURES_MAX * clients }, (protected, address))
    };
    scopes(client).map(counter).collect()
}

impl Failures {
    /// Checks whether a client can make an attempt, and returns the counters for [`Failures::count`].
    ///
    /// # Errors
    /// A limit is used up.
    pub(super) fn admit(
        &self,
        now: Instant,
        protected: Protected,
        client: IpAddr,
    ) -> Result<Vec<Counter>, NotAdmitted> {
        let own = own_counters(protected, client);
        let is_known = self.known.get(&(protected, client_network(client))).is_some();
        let counters = &self.counters;
        let is_first = own.last().is_some_and(|network| counters.attempts(now, *network) < FIRST_ATTEMPTS);
        let of_all_clients = match protected {
            Protected::SecondFactor(_) => Some(SECOND_FACTORS),
            Protected::ResetLinks => None,
            _ if is_known => None,
            Protected::Resource(_) if is_first => Some(FIRST),
            _ if is_first => None,
            _ => Some(FURTHER),
        };
        let is_mail = matches!(protected, Protected::GuestCodes(_) | Protected::ResetLinks);
        let everywhere = scopes(client).filter(|_| !is_known && !is_mail).map(|(address, clients)| {
            let rule = Rule::Rate { free: CLIENT_FREE * clients, interval: CLIENT_INTERVAL / clients };
            Counters::counter(rule, address)
        });
        let shared = everywhere.chain(of_all_clients.map(|rule| Counters::counter(rule, protected)));
        let all: Vec<Counter> = own.iter().copied().chain(shared).collect();
        let mut wait = Duration::ZERO;
        let mut undecided = None;
        for counter in &all {
            let own_wait = counters.wait(now, *counter);
            if own_wait.is_zero() {
                continue;
            }
            // A success of this client also exempts it from the shared limits.
            let exempting = own.iter().filter(|_| !own.contains(counter));
            match [counter].into_iter().chain(exempting).find_map(|counter| self.running.get(counter)) {
                Some(running) => undecided = undecided.or(Some(running)),
                None => wait = wait.max(own_wait),
            }
        }
        if !wait.is_zero() {
            return Err(NotAdmitted::Refused(wait));
        }
        undecided.map_or(Ok(all), |running| Err(NotAdmitted::Undecided(running.subscribe())))
    }

    /// Counts an attempt as failed.
    pub(super) fn count(&mut self, now: Instant, admitted: Vec<Counter>) -> Counted {
        Counted(admitted.into_iter().map(|counter| self.counters.add(now, counter)).collect())
    }

    /// Notes that the check of an attempt runs, until [`Failures::end_check`].
    pub(super) fn start_check(&mut self, counted: &Counted) {
        for added in &counted.0 {
            self.running.entry(added.counter).or_default().send_if_modified(|running| {
                *running += 1;
                // A further check lets nobody in, so the waiting attempts are not woken.
                false
            });
        }
    }

    /// Notes that a check has ended, and wakes the attempts that wait for it.
    pub(super) fn end_check(&mut self, counted: &Counted) {
        for added in &counted.0 {
            let Some(running) = self.running.get(&added.counter) else { continue };
            running.send_modify(|running| *running -= 1);
            if *running.borrow() == 0 {
                self.running.remove(&added.counter);
            }
        }
    }

    /// Admits and counts an attempt that needs no check.
    ///
    /// # Errors
    /// For how long the client has to wait.
    pub(super) fn begin(
        &mut self,
        now: Instant,
        protected: Protected,
        client: IpAddr,
    ) -> Result<Counted, Duration> {
        match self.admit(now, protected, client) {
            Ok(admitted) => Ok(self.count(now, admitted)),
            Err(NotAdmitted::Refused(wait)) => Err(wait),
            // Such attempts share no counter with checks.
            Err(NotAdmitted::Undecided(_)) => Err(Duration::ZERO),
        }
    }

    /// Confirms that an attempt has failed, so that the other nodes count it too.
    pub(super) fn failed(&mut self, now: Instant, counted: &Counted) {
        for added in &counted.0 {
            self.counters.confirm(now, *added);
        }
    }

    /// Takes back an attempt that was not checked.
    pub(super) fn cancel(&mut self, counted: &Counted) {
        for added in &counted.0 {
            self.counters.remove(*added);
        }
    }

    /// Takes back a successful attempt.
    pub(super) fn succeeded(&mut self, counted: &Counted, protected: Protected, client: IpAddr) {
        self.cancel(counted);
        self.known.entry((protected, client_network(client)));
    }

    /// Allows a client one more attempt at a service or account.
    pub(super) fn allow_another(&mut self, protected: Protected, client: IpAddr) {
        for counter in own_counters(protected, client) {
            self.counters.decrement(counter);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESOURCE: Protected = Protected::Resource(ResourceId(1));
    const SECOND: Duration = Duration::from_secs(1);

    fn client(number: u32) -> IpAddr {
        IpAddr::from(number.to_be_bytes())
    }

    /// Returns an address in one of the 65,536 networks of a /48.
    fn in_one_network(number: u32) -> IpAddr {
        Ipv6Addr::new(0x2001, 0xdb8, 1, number as u16, 0, 0, 0, 1).into()
    }

    fn account(number: u32) -> Protected {
        Protected::Account(digest_of(&number.to_string()))
    }

    /// Makes wrong attempts, and returns how many are checked.
    fn checked(
        failures: &mut Failures,
        now: Instant,
        attempts: u32,
        attempt: impl Fn(u32) -> (Protected, IpAddr),
    ) -> usize {
        let attempts = (0..attempts).map(attempt);
        attempts.filter(|(protected, client)| failures.begin(now, *protected, *client).is_ok()).count()
    }

    fn succeed(failures: &mut Failures, now: Instant, protected: Protected, client: IpAddr) {
        let counted = failures.begin(now, protected, client).expect("no wait");
        failures.succeeded(&counted, protected, client);
    }

    #[test]
    fn each_way_of_guessing_has_a_limit() {
        const CODE: Protected = Protected::SecondFactor(UserId(1));
        type Guess = fn(u32) -> (Protected, IpAddr);
        let cases: [(&str, Guess, usize); 10] = [
            ("one PIN", |_| (RESOURCE, client(1)), 10),
            ("one PIN from a /64", |n| (RESOURCE, Ipv6Addr::from_bits(1 << 125 | u128::from(n)).into()), 10),
            ("one PIN from a /48", |n| (RESOURCE, in_one_network(n)), 40),
            ("one PIN from many addresses", |n| (RESOURCE, client(n)), 100),
            ("one PIN from many addresses, repeatedly", |n| (RESOURCE, client(n / 10)), 200),
            ("many accounts", |n| (account(n), client(1)), 50),
            ("many accounts from a /48", |n| (account(n), in_one_network(n)), 200),
            ("one account from 20 addresses", |n| (account(1), client(n % 20)), 140),
            ("one second factor from many addresses", |n| (CODE, client(n)), 20),
            ("links for new passwords", |_| (Protected::ResetLinks, client(1)), 10),
        ];
        for (name, attempt, expected) in cases {
            assert_eq!(checked(&mut Failures::default(), Instant::now(), 2000, attempt), expected, "{name}");
        }
    }

    #[test]
    fn one_network_does_not_delay_others() {
        let attackers: [fn(u32) -> IpAddr; 2] = [|_| client(1), in_one_network];
        for attacker in attackers {
            let mut failures = Failures::default();
            let mut now = Instant::now();
            for _ in 0..200 {
                now += 60 * SECOND;
                checked(&mut failures, now, 50, |n| (RESOURCE, attacker(n)));
                checked(&mut failures, now, 50, |n| (account(n), attacker(n)));
            }
            for protected in [RESOURCE, account(1)] {
                assert_eq!(checked(&mut failures, now, 10, |_| (protected, client(2))), 10);
            }
        }
    }

    #[test]
    fn wrong_passwords_of_one_person_do_not_block_a_colleague() {
        let mut failures = Failures::default();
        let mut now = Instant::now();
        for colleague in 2..500 {
            now += 20 * SECOND;
            checked(&mut failures, now, 20, |_| (account(1), client(1)));
            succeed(&mut failures, now, account(colleague), client(1));
        }
    }

    #[test]
    fn made_up_accounts_do_not_reset_a_counter() {
        let mut failures = Failures::default();
        let now = Instant::now();
        checked(&mut failures, now, 10, |_| (account(0), client(0)));
        checked(&mut failures, now, 60_000, |n| (account(n + 1), client(n + 1)));
        assert_eq!(failures.begin(now, account(0), client(0)).err(), Some(15 * SECOND));
    }

    #[test]
    fn visitors_get_in_while_many_addresses_guess_the_pin() {
        let mut failures = Failures::default();
        let mut now = Instant::now();
        let regular = client(1000);
        let new = client(1001);
        succeed(&mut failures, now, RESOURCE, regular);
        let mut guesses = 0;
        for second in 0..500 {
            now += SECOND;
            guesses += checked(&mut failures, now, 250, |n| (RESOURCE, client(n)));
            assert!(failures.admit(now, RESOURCE, regular).is_ok());
            assert!(second < 420 || failures.admit(now, RESOURCE, new).is_ok(), "after {second} s");
        }
        assert!(guesses <= 250 * 2 + 100 + 50, "{guesses}");
    }

    #[test]
    fn a_success_exempts_a_client_only_from_the_failures_of_others() {
        let mut failures = Failures::default();
        let now = Instant::now();
        for _ in 0..1000 {
            succeed(&mut failures, now, account(0), client(1));
        }
        assert_eq!(checked(&mut failures, now, 100, |n| (account(n + 1), client(1))), 50);
        succeed(&mut failures, now, account(0), client(1));
        assert!(failures.admit(now, account(200), client(1)).is_err(), "a success restores no attempts");
        assert_eq!(checked(&mut failures, now, 100, |_| (account(0), client(1))), 10);
    }

    #[test]
    fn only_failures_refuse_an_attempt() {
        let mut failures = Failures::default();
        let now = Instant::now();
        // Other clients use up the further attempts at this account.
        checked(&mut failures, now, 2000, |n| (account(1), client(n % 20 + 2)));
        let running = [(); 2].map(|()| {
            let counted = failures.begin(now, account(1), client(1)).expect("a first attempt");
            failures.start_check(&counted);
            counted
        });
        let Err(NotAdmitted::Undecided(ended)) = failures.admit(now, account(1), client(1)) else {
            panic!("a success would exempt this client");
        };
        assert!(matches!(failures.admit(now, account(1), client(2)), Err(NotAdmitted::Refused(_))));
        assert_eq!(ended.has_changed().ok(), Some(false));
        failures.succeeded(&running[0], account(1), client(1));
        failures.end_check(&running[0]);
        assert_eq!(ended.has_changed().ok(), Some(true));
        assert!(failures.admit(now, account(1), client(1)).is_ok());
        failures.end_check(&running[1]);
        assert!(failures.running.is_empty());
    }

    #[test]
    fn translated_clients_share_no_network() {
        for (client, expected) in [
            ("64:ff9b::c633:6407", "198.51.100.7"),
            ("64:ff9b:1::c633:6407", "64:ff9b:1::c633:6407"),
            ("2001:db8:1:2::7", "2001:db8:1:2:: 2001:db8:1::"),
        ] {
            let found: Vec<String> =
                scopes(client.parse().expect("an address")).map(|(scope, _)| scope.to_string()).collect();
            assert_eq!(found.join(" "), expected);
        }
    }
}
