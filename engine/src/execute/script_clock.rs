//! Chooses the time of an attempt's scripts, so that none sees a write from its future
//! (`docs/internals/scripts.md`).

use crate::execute::fetch::Found;
use crate::store::LOG_TIME;

/// How far the Unix times of shards are apart if all wall clocks are equal.
const TOLERANCE_MS: u64 = 2;
/// Beyond this they disagree, and the earliest one counts.
const AGREEMENT_MS: u64 = 100;
/// Revisions for keys that only may have changed since. A later time can name further keys.
const CAUTIOUS_REVISIONS: u32 = 4;
/// Revisions after which other scripts have overtaken the attempt too often.
const REVISIONS_MAX: u32 = 12;

#[derive(Debug, Default)]
pub(crate) struct ScriptClock {
    /// The Unix time of the passes in milliseconds, and what `TIME` says in microseconds.
    chosen: Option<(u64, u64)>,
    /// The latest Unix time at which a key was read, and the same for keys that exist.
    read_ms: u64,
    written_ms: u64,
    /// The latest `TIME` of the scripts that have used those keys.
    told_us: u64,
    /// The earliest Unix time at which one of them expires.
    end_ms: Option<u64>,
    revisions: u32,
}

impl ScriptClock {
    #[inline]
    pub(crate) fn note(&mut self, found: &Found) {
        self.read_ms = self.read_ms.max(found.time.wall);
        self.told_us = self.told_us.max(found.told_us);
        if found.version > 0 {
            self.written_ms = self.written_ms.max(found.time.wall);
        }
        if (1..LOG_TIME).contains(&found.expires_at) {
            self.end_ms = Some(found.expires_at.min(self.end_ms.unwrap_or(u64::MAX)));
        }
    }

    /// The two times of the next pass. The reads began at `earliest_ms` and have taken `fetch_ms`.
    /// `unique` gets a millisecond and a lower bound, and returns a microsecond for `TIME`.
    pub(crate) fn choose(
        &mut self,
        (earliest_ms, fetch_ms): (u64, u64),
        unique: impl FnOnce(u64, u64) -> u64,
    ) -> (u64, u64) {
        let agreed = earliest_ms..=earliest_ms + fetch_ms + AGREEMENT_MS;
        self.chosen.take_if(|chosen| chosen.0 > *agreed.end());
        let (wall, time_us) = *self.chosen.get_or_insert_with(|| {
            let wall = if agreed.contains(&self.read_ms) { self.read_ms } else { earliest_ms };
            self.written_ms = 0;
            (wall, unique(wall, self.told_us + 1))
        });
        (self.end_ms.map_or(wall, |end| wall.min(earliest_ms.max(end - 1))), time_us)
    }

    /// Drops the chosen time if a key that was read since may be newer. Returns whether it has.
    pub(crate) fn revise(&mut self) -> bool {
        let is_cautious = self.revisions < CAUTIOUS_REVISIONS;
        let is_behind = |&mut (wall, time_us): &mut (u64, u64)| {
            self.told_us >= time_us || (is_cautious && self.written_ms > wall + TOLERANCE_MS)
        };
        let is_revised = self.chosen.take_if(is_behind).is_some();
        self.revisions += u32::from(is_revised);
        is_revised
    }

    /// Whether to revise ahead of a pass that is due anyway, which saves one at the end.
    pub(crate) const fn is_fresh(&self) -> bool {
        self.revisions < CAUTIOUS_REVISIONS / 2
    }

    /// Whether the attempt is to end as in a conflict.
    pub(crate) const fn is_overtaken(&self) -> bool {
        self.revisions > REVISIONS_MAX
    }
}
