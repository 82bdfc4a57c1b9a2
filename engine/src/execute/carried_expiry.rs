//! Preserves the end of a time to live that a coordinator writes again, perhaps to another shard.
//!
//! A coordinator knows what was left of it at the fetch. If that began again with the outcome, each
//! `RENAME` would prolong it by the time that it took. So the change names the end itself, as a
//! moment of the destination's log time.
//!
//! Each shard has a log time of its own, and two shards are never fetched at the same instant.
//! Their distances from Unix time translate one into the other, and back without loss, so no error
//! adds up. That holds only while the shards agree on Unix time; after wall clocks were set they
//! may not, and then the key gets what was left plus the duration of the fetch.

use std::collections::BTreeMap;

use crate::store::LOG_TIME;

/// How far two shards that both follow the wall clock may be apart, see [`crate::group::time`].
const AGREEMENT_MS: u64 = 100;

/// The clocks of a shard at the time of a fetch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShardTime {
    /// Unix time in milliseconds, as the shard has it.
    pub(crate) wall: u64,
    /// Its log time, if that was asked for and it has any.
    pub(crate) log: Option<u64>,
}

/// The times to live that were fetched.
///
/// They are known by their lengths, because time stands still in a workspace: so one is also
/// recognized if a script reads it with `PTTL`, and sets it again.
#[derive(Debug)]
pub(super) struct CarriedExpiries {
    /// By expiry: the Unix time of the shard that had it.
    sources: BTreeMap<u64, u64>,
    /// All shards were fetched within so many milliseconds.
    pub(super) fetch_ms: u64,
}

impl CarriedExpiries {
    pub(super) const fn new(fetch_ms: u64) -> Self {
        Self { sources: BTreeMap::new(), fetch_ms }
    }

    /// Notes the expiry of a fetched key. Of equal ones, the one that ends last counts.
    pub(super) fn insert(&mut self, expires_at: u64, time: ShardTime) {
        if expires_at & LOG_TIME != 0 {
            let wall = self.sources.entry(expires_at).or_default();
            *wall = time.wall.max(*wall);
        }
    }

    /// The Unix time from which an expiry counts; `None` if it is new, or no time to live.
    pub(super) fn source(&self, expires_at: u64) -> Option<u64> {
        self.sources.get(&expires_at).copied()
    }

    /// The expiry in the shard `to` of a key that had `left_ms` at the Unix time `source`.
    pub(super) fn translate(&self, left_ms: u64, source: u64, to: ShardTime) -> Option<u64> {
        let end = to.log?.saturating_add(left_ms);
        let end = match source.abs_diff(to.wall) <= self.fetch_ms + AGREEMENT_MS {
            true => end.saturating_add(source).saturating_sub(to.wall),
            false => end.saturating_add(self.fetch_ms),
        };
        Some(LOG_TIME | end.min(LOG_TIME - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_translated_by_unix_time_only_if_the_shards_agree_on_it() {
        let to = ShardTime { wall: 50_000, log: Some(7_000) };
        for (name, source, want) in [
            ("the same instant", 50_000, 8_000),
            ("fetched earlier", 49_997, 7_997),
            ("fetched later", 50_003, 8_003),
            ("its clock is behind", 40_000, 8_005),
            ("its clock is ahead", 60_000, 8_005),
        ] {
            let end = CarriedExpiries::new(5).translate(1_000, source, to);
            assert_eq!(end, Some(LOG_TIME | want), "{name}");
        }
        assert_eq!(CarriedExpiries::new(5).translate(LOG_TIME - 1, 50_003, to), Some(u64::MAX));
    }
}
