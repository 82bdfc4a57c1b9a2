//! Slows down the guessing of passwords, and refuses no login.
//!
//! Once an address has sent several different wrong passwords, each of its logins waits before its
//! password is compared. Right ones wait too: otherwise a guesser would not need the answer, and
//! could take silence for a no. `docs/internals/decisions/users.md` has the limits of this.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, Hash, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Mutex;
use std::time::Duration;

use coracle_engine::WallMillis;

use crate::mutex::lock;

/// Failures without consequences, for typing errors.
const FREE_FAILURES: usize = 5;
/// The delay for each failure beyond those. The last is well below the timeouts of clients.
const DELAYS_MS: [u64; 5] = [100, 200, 400, 800, 1000];
/// One failure is forgiven in this time. Nothing else lowers the count, or a guesser could do that
/// by logging in as another user.
const FORGIVE_MS: u64 = 10_000;
/// Wrong guesses of one address that are recognized when they come again.
const GUESSES_MAX: usize = 32;
/// Addresses that are remembered; beyond that, the one that failed longest ago is forgotten.
const ADDRESSES_MAX: usize = 1024;

struct Failures {
    /// When all failures are forgiven.
    until: WallMillis,
    /// Digests of the newest wrong guesses.
    guesses: VecDeque<u64>,
}

impl Failures {
    fn count(&self, now: WallMillis) -> usize {
        let count = self.until.0.saturating_sub(now.0).div_ceil(FORGIVE_MS) as usize;
        let most = FREE_FAILURES + DELAYS_MS.len();
        // The time of one core may be a little behind that of another. Far more is possible only if
        // the clock was set back.
        if count > 2 * most { 0 } else { count.min(most) }
    }
}

/// The failed logins on this node, by client address.
#[derive(Default)]
pub(crate) struct LoginDelays {
    failures: Mutex<HashMap<IpAddr, Failures>>,
    digests: RandomState,
}

impl LoginDelays {
    /// How long a login from this address must wait.
    pub(crate) fn delay(&self, from: IpAddr, now: WallMillis) -> Option<Duration> {
        let count = lock(&self.failures).get(&network(from))?.count(now);
        Some(Duration::from_millis(DELAYS_MS[count.checked_sub(FREE_FAILURES + 1)?]))
    }

    /// Records a wrong guess. A repeated one learns nothing, so it does not count: a client with an
    /// old password delays nobody.
    pub(crate) fn failed(&self, from: IpAddr, guess: impl Hash, now: WallMillis) {
        let (from, guess) = (network(from), self.digests.hash_one(guess));
        let mut all = lock(&self.failures);
        if !all.contains_key(&from) && all.len() >= ADDRESSES_MAX {
            let oldest = all.iter().min_by_key(|(_, failures)| failures.until);
            if let Some(oldest) = oldest.map(|(&address, _)| address) {
                all.remove(&oldest);
            }
        }
        let failures = all.entry(from).or_insert(Failures { until: now, guesses: VecDeque::new() });
        if failures.guesses.contains(&guess) {
            return;
        }
        failures.guesses.truncate(GUESSES_MAX - 1);
        failures.guesses.push_front(guess);
        let count = (failures.count(now) + 1).min(FREE_FAILURES + DELAYS_MS.len());
        failures.until = WallMillis(now.0 + count as u64 * FORGIVE_MS);
    }
}

/// The addresses that one machine usually has: one IPv4 address, or 64 bits of IPv6 addresses.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() & !u128::from(u64::MAX))),
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallMillis = WallMillis(1_000_000);

    fn address(n: u32) -> IpAddr {
        IpAddr::V4(n.into())
    }

    #[test]
    fn delays_grow_to_their_bound_and_end() {
        let (delays, from) = (LoginDelays::default(), address(1));
        let delay_ms = |at| delays.delay(from, WallMillis(at)).map_or(0, |it| it.as_millis());
        for (guess, want) in [0, 0, 0, 0, 0, 100, 200, 400, 800, 1000, 1000].iter().enumerate() {
            delays.failed(from, guess, NOW);
            assert_eq!(delay_ms(NOW.0), *want, "guess {guess}");
        }
        assert_eq!(delays.delay(address(2), NOW), None, "others are not touched");
        assert_eq!(
            [9_999, 10_000, 49_999, 50_000].map(|ms| delay_ms(NOW.0 + ms)),
            [1000, 800, 100, 0]
        );
        assert_eq!(delay_ms(NOW.0 - 1), 1000, "a core whose turn began earlier");
        assert_eq!(delay_ms(0), 0, "a clock that was set back");
    }

    #[test]
    fn old_passwords_count_once() {
        let (delays, from) = (LoginDelays::default(), address(1));
        (0..1000).for_each(|attempt| delays.failed(from, attempt % FREE_FAILURES, NOW));
        assert_eq!(delays.delay(from, NOW), None);
    }

    /// All addresses of an IPv6 network count as one.
    #[test]
    fn the_table_is_bounded() {
        let delays = LoginDelays::default();
        for n in 0..=ADDRESSES_MAX as u32 {
            delays.failed(address(n), 0, WallMillis(u64::from(n)));
            assert!(lock(&delays.failures).len() <= ADDRESSES_MAX, "{n}");
        }
        assert!(!lock(&delays.failures).contains_key(&address(0)), "the oldest goes");
        (0..100).for_each(|guess| delays.failed(address(1), guess, NOW));
        assert_eq!(lock(&delays.failures)[&address(1)].guesses.len(), GUESSES_MAX);
        let v6 = |text: &str| network(text.parse().expect(text));
        assert_eq!(v6("2001:db8::1"), v6("2001:db8::ffff:2"));
        assert_ne!(v6("2001:db8::1"), v6("2001:db8:0:1::1"));
        assert_eq!(v6("::ffff:1.2.3.4"), v6("1.2.3.4"));
    }
}
