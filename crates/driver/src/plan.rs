//! The space budget of a log: how its size limit is divided between its parts.
//!
//! A segment passes through three parts of the log. First recovery needs it, until the older of the
//! two checkpoints covers it. Then it holds live values, until garbage collection relocates them.
//! Last it waits until the two newest checkpoints reflect that. So the first and the last part each
//! span a few checkpoint intervals, and the interval is shortened if the log would otherwise have
//! no room for its values.
//!
//! Collections are data, and can be far larger than an index. With the ratios of the index they
//! would take fifteen times their size in the log, so they get a ratio of their own.

use std::time::Duration;

use crate::config::Config;

/// The checkpoint interval is at least this many times the checkpoint's length. Recovery reads up
/// to two and three quarters intervals of log, and write amplification grows by a tenth.
const INTERVAL_PER_FILE: u64 = 10;
/// To keep the log within its limit the interval may shrink to this many times the checkpoint's
/// length; write amplification then grows by a third.
const INTERVAL_PER_FILE_MIN: u64 = 3;
/// The interval grows by the bytes of collections divided by this. They then take 2.5 times their
/// size in the log, and a byte of the log causes up to two bytes of checkpoints.
const COLLECTIONS_PER_INTERVAL: u64 = 2;
/// The longest time between two checkpoints grows by a second for so many bytes of collections, or
/// a core that is nearly idle would do little else than write them again.
const COLLECTION_BYTES_PER_SECOND: u64 = 1 << 20;
/// The interval never shrinks below this many bytes.
const INTERVAL_BYTES_MIN: u64 = 4 << 20;

/// Intervals until recovery no longer needs a segment, and again until an emptied one can be
/// recycled: the two newest checkpoints must be younger, and the last one takes time to write.
const INTERVALS_PER_PART: f64 = 2.5;
/// Minimum ratio of log size, without those parts, to live bytes for a log that keeps its limit.
/// With less, garbage collection would cause most of the writes.
const LOG_PER_LIVE_MIN: f64 = 1.5;
/// The same ratio for a log that cannot keep its limit; it relocates less.
const LOG_PER_LIVE: f64 = 2.25;
/// Additional segments: the active one and two preallocated ones.
const SEGMENTS_AHEAD: u64 = 3;
/// Minimum number of segments for live values, however low the limit is.
const IN_USE_SEGMENTS_MIN: u64 = 3;

/// The inputs for planning upkeep, sampled once per tick.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Levels {
    /// The core is writing a checkpoint.
    pub(crate) is_checkpointing: bool,
    /// See [`coracle_engine::Core::owes_checkpoint`].
    pub(crate) owes_checkpoint: bool,
    /// Length of the newest checkpoint file; 0 if there is none.
    pub(crate) newest_bytes: u64,
    /// The part of that file that is collections.
    pub(crate) newest_collection_bytes: u64,
    /// Size of the index with its collections: the estimate for a checkpoint if none exists yet.
    pub(crate) index_bytes: u64,
    /// Bytes that collections would take in a checkpoint now.
    pub(crate) collection_bytes: u64,
    /// Bytes of live values in the log.
    pub(crate) live_bytes: u64,
    /// Bytes of the log from the oldest live value or the start of recovery, whichever is earlier.
    /// Older segments only wait for the next checkpoints. One that was freed in the middle still
    /// counts, because its file stays until it is the oldest.
    pub(crate) log_bytes: u64,
    /// There are live values in segments that recovery does not read.
    pub(crate) has_old_values: bool,
    /// Length of a segment file.
    pub(crate) segment_bytes: u64,
    /// Disk space is low.
    pub(crate) is_pressed: bool,
    /// A segment is to be emptied to gain space, however small the log is.
    pub(crate) is_reclaiming: bool,
    /// A full disk gets space back with the next checkpoints.
    pub(crate) awaits_checkpoint: bool,
}

impl Levels {
    /// The longest time between two checkpoints if anything is appended.
    pub(crate) const fn checkpoint_period(&self, config: &Config) -> Duration {
        let more = Duration::from_secs(self.collection_bytes / COLLECTION_BYTES_PER_SECOND);
        config.checkpoint_period.saturating_add(more)
    }
}

/// The space budget of one log, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Bytes appended between two checkpoints.
    pub(crate) interval: u64,
    /// Budget for the log from the oldest live value on; garbage collection keeps it.
    pub(crate) in_use: u64,
    /// Budget for all segment files.
    pub(crate) files: u64,
}

impl Plan {
    /// Computes the budget for the size limit in `config`.
    pub(crate) fn new(config: &Config, levels: &Levels) -> Self {
        let index = levels.newest_bytes.saturating_sub(levels.newest_collection_bytes);
        let wanted = config.checkpoint_bytes.max(INTERVAL_PER_FILE * index);
        let least = INTERVAL_BYTES_MIN.max(INTERVAL_PER_FILE_MIN * index).min(wanted);
        let for_collections = levels.collection_bytes / COLLECTIONS_PER_INTERVAL;
        let (wanted, least) = (wanted + for_collections, least + for_collections);
        let parts = |interval: u64| 2.0 * INTERVALS_PER_PART * interval as f64;
        let live = levels.live_bytes as f64;
        let ahead = SEGMENTS_AHEAD * levels.segment_bytes;
        let mut room = config.log_bytes_max.saturating_sub(ahead) as f64;
        if room < LOG_PER_LIVE_MIN * live + parts(least) {
            room = room.max(LOG_PER_LIVE * live + parts(least));
        }
        let fitting = (room - LOG_PER_LIVE_MIN * live) / parts(1);
        let interval = (fitting as u64).clamp(least, wanted);
        let in_use = (room - INTERVALS_PER_PART * interval as f64) as u64;
        // Segments are indivisible: an old one and the active one always exist.
        let in_use = in_use.max(IN_USE_SEGMENTS_MIN * levels.segment_bytes);
        Self { interval, in_use, files: in_use.max(room as u64) + ahead }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Checkpoints are as rare as they may be while the log has room, more frequent when it has
    /// little, and the log is longer than its bound only if the values or the index are too large.
    #[test]
    fn the_parts_fit_into_the_bound_if_they_can() {
        // Bound, values in use, newest checkpoint; interval, part in use, all files. In MiB, with
        // segments of 16.
        let cases = [
            ([1000, 0, 0], [128, 632, 1000]),
            ([1000, 200, 10], [128, 632, 1000]),
            ([1000, 200, 20], [130, 626, 1000]),
            ([256, 0, 0], [41, 104, 256]),
            ([256, 107, 1], [9, 184, 256]),
            ([256, 120, 1], [5, 194, 256]),
            ([256, 130, 1], [23, 253, 360]),
            ([256, 1000, 13], [130, 2120, 2493]),
            ([256, 0, 150], [450, 1125, 2298]),
            ([64, 5, 0], [4, 48, 96]),
        ];
        for ([bytes_max, live, newest], want) in cases {
            let levels = Levels {
                live_bytes: live * MIB,
                newest_bytes: newest * MIB,
                segment_bytes: 16 * MIB,
                ..Levels::default()
            };
            let log_bytes_max = bytes_max * MIB;
            let config = Config { log_bytes_max, checkpoint_bytes: 128 * MIB, ..Config::default() };
            let Plan { interval, in_use, files } = Plan::new(&config, &levels);
            let plan = [interval, in_use, files].map(|bytes| bytes / MIB);
            assert_eq!(plan, want, "{live} in use of {bytes_max}, checkpoints of {newest}");
        }
    }

    /// Only what is not collections counts tenfold, also if they have grown or gone since.
    #[test]
    fn collections_add_half_their_size_to_the_interval() {
        // Newest checkpoint, its collections, collections now; interval, all files. In MiB, with a
        // bound of 1000 and segments of 16.
        let cases = [
            ([100, 100, 100], [178, 1000]),
            ([1024, 1024, 1024], [516, 2628]),
            ([1044, 1024, 1024], [572, 2908]),
            ([520, 500, 1024], [572, 2908]),
            ([1034, 1024, 0], [128, 1000]),
        ];
        for ([newest, then, now], want) in cases {
            let levels = Levels {
                newest_bytes: newest * MIB,
                newest_collection_bytes: then * MIB,
                collection_bytes: now * MIB,
                segment_bytes: 16 * MIB,
                ..Levels::default()
            };
            let config = Config { log_bytes_max: 1000 * MIB, ..Config::default() };
            let Plan { interval, files, .. } = Plan::new(&config, &levels);
            assert_eq!([interval / MIB, files / MIB], want, "{newest} with {then}, now {now}");
            assert_eq!(levels.checkpoint_period(&config).as_secs(), 300 + now);
        }
    }
}
