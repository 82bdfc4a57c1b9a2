//! The log clock of a group, and the expiry of keys by it.
//!
//! *Log time* only goes forward, at the pace of the leaders' boot clocks: leaders write it into the
//! log, and nobody's wall clock changes it. A time to live ends at a moment of log time. A moment
//! of Unix time (`EXPIREAT`) is compared with the wall clock that a majority of the nodes has,
//! which the log knows as its distance from log time.
//!
//! A group has log time from its first [`Op::Time`](crate::command::encoding::Op::Time) on, which
//! waits until all its members understand it. Before that every entry is stamped with wall time,
//! the largest stamp is the log clock, and all expiries are Unix times.

/// Marks expiries that are moments of log time; all others, which are less, are Unix times.
pub(crate) const LOG_TIME: u64 = 1 << 63;

/// Distances of the wall clock below this hold expiry: they keep Unix time at 0.
const HELD: i64 = i64::MIN / 2;

/// The log clock of a group at one entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogClock {
    /// Milliseconds of log time; without that, of the largest stamp of any entry so far.
    pub(crate) log: u64,
    /// How many milliseconds the wall clock is ahead of log time; `None` while there is no log
    /// time. An odd number says that this was not known when log time went on.
    pub(crate) ahead: Option<i64>,
}

impl LogClock {
    /// The same clock when log time has come to `log`; it never goes back.
    pub(crate) fn at(self, log: u64) -> Self {
        Self { log: self.log.max(log), ..self }
    }

    /// Unix time in milliseconds.
    pub(crate) const fn wall(self) -> u64 {
        match self.ahead {
            Some(ahead) => self.log.saturating_add_signed(ahead),
            None => self.log,
        }
    }

    /// The distance that holds expiry, by order of the configuration with this number. It is odd,
    /// since it measures no outage.
    pub(crate) const fn holding(number: u64) -> i64 {
        (HELD - 1).saturating_sub_unsigned(number.saturating_mul(2))
    }

    /// The number of the configuration by which expiry is held, if it is.
    pub(crate) const fn held_since(self) -> Option<u64> {
        match self.ahead {
            Some(ahead @ ..HELD) => Some(HELD.abs_diff(ahead) / 2),
            _ => None,
        }
    }

    /// Whether a key with this expiry is expired; 0: it never expires.
    ///
    /// A key that is to live for 10 ms still does when the clock shows 10 ms more: either reading
    /// may have been almost a millisecond behind.
    pub(crate) const fn is_past(self, expires_at: u64) -> bool {
        match expires_at {
            0 => false,
            LOG_TIME.. => expires_at - LOG_TIME < self.log,
            _ => expires_at <= self.wall(),
        }
    }

    /// The expiry for a time to live in milliseconds; `None` if the key expires at once.
    pub(crate) fn expiry_in(self, ms: i64) -> Option<u64> {
        let ms = u64::try_from(ms).ok().filter(|&ms| ms > 0)?;
        let at = self.log.saturating_add(ms).min(LOG_TIME - 1);
        Some(if self.ahead.is_some() { LOG_TIME | at } else { at })
    }

    /// The expiry for a Unix time; `None` if the key expires at once.
    pub(crate) fn expiry_at(self, unix_ms: i64) -> Option<u64> {
        u64::try_from(unix_ms).ok().filter(|&at| at > self.wall())
    }

    /// Milliseconds until an expiry, which is not 0; none if it is past.
    pub(crate) const fn left(self, expires_at: u64) -> u64 {
        if expires_at & LOG_TIME == 0 {
            expires_at.saturating_sub(self.wall())
        } else {
            (expires_at - LOG_TIME).saturating_sub(self.log)
        }
    }

    /// An expiry, which is not 0, as Unix time.
    pub(crate) const fn unix(self, expires_at: u64) -> u64 {
        match self.ahead {
            Some(ahead) if expires_at & LOG_TIME != 0 => {
                (expires_at - LOG_TIME).saturating_add_signed(ahead)
            }
            _ => expires_at & !LOG_TIME,
        }
    }

    /// The latest expiries that are past: of Unix times, and of moments of log time.
    pub(crate) const fn past(self) -> [u64; 2] {
        [self.wall(), (LOG_TIME | self.log) - 1]
    }

    /// One number for both parts: replicas compare it.
    pub(crate) const fn digest(self) -> u64 {
        match self.ahead {
            Some(ahead) => self.log ^ ahead.cast_unsigned().rotate_left(32) ^ LOG_TIME,
            None => self.log,
        }
    }
}

/// Of a group without log time.
#[cfg(test)]
impl From<u64> for LogClock {
    fn from(log: u64) -> Self {
        Self { log, ahead: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A clock whose log time is 10,000 while the wall clock shows `wall`.
    const fn clock(wall: i64) -> LogClock {
        LogClock { log: 10_000, ahead: Some(wall - 10_000) }
    }

    /// Whatever the wall clock does, a time to live lasts as long as it was given.
    #[test]
    fn a_time_to_live_does_not_depend_on_the_wall_clock() {
        let key = clock(5_000).expiry_in(100).expect("it lives");
        for wall in [0, 5_000, 1_000_000] {
            assert!(!clock(wall).at(10_100).is_past(key), "{wall}");
            assert!(clock(wall).at(10_101).is_past(key), "{wall}");
            assert_eq!(clock(wall).at(10_040).left(key), 60, "{wall}");
        }
        assert_eq!(clock(5_000).unix(key), 5_100);
        assert_eq!((clock(5_000).expiry_in(0), clock(5_000).expiry_in(-5)), (None, None));
    }

    #[test]
    fn a_unix_time_follows_the_wall_clock() {
        let key = clock(5_000).expiry_at(6_000).expect("it lives");
        assert_eq!((clock(5_000).left(key), clock(5_000).unix(key)), (1_000, 6_000));
        assert!(!clock(5_999).is_past(key) && clock(6_000).is_past(key));
        assert_eq!((clock(5_000).expiry_at(5_000), clock(5_000).expiry_at(-1)), (None, None));
    }

    /// Expiries that were written before there was log time stay what they were.
    #[test]
    fn expiries_without_log_time_are_unix_times() {
        let before = LogClock { log: 5_000, ahead: None };
        let keys = [before.expiry_in(1_000), before.expiry_at(6_000)];
        assert_eq!(keys, [Some(6_000); 2]);
        assert!(before.at(6_000).is_past(6_000) && !before.is_past(6_000) && !before.is_past(0));
        assert!(!clock(5_999).is_past(6_000) && clock(6_000).is_past(6_000));
        assert_eq!(before.at(4_000), before, "it does not go back");
    }

    #[test]
    fn a_held_clock_names_its_configuration_and_lets_no_unix_time_pass() {
        for number in [0, 1, 7, 1 << 40] {
            let held = LogClock { log: 1 << 50, ahead: Some(LogClock::holding(number)) };
            assert_eq!((held.held_since(), held.wall()), (Some(number), 0));
            assert!(!held.is_past(1) && held.expiry_at(1) == Some(1));
        }
        assert_eq!(clock(-50_000).held_since(), None);
    }

    #[test]
    fn far_times_do_not_overflow() {
        let key = clock(5_000).expiry_in(i64::MAX).expect("it lives");
        assert!(!clock(5_000).is_past(key) && clock(5_000).left(key) > 1 << 62);
        let key = clock(5_000).expiry_at(i64::MAX).expect("it lives");
        assert!(!clock(5_000).is_past(key) && clock(-50_000).wall() == 0);
    }
}
