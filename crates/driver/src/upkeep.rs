//! Pacing of checkpoints and garbage collection in proportion to the bytes appended to the log, and
//! backpressure on writers when either falls behind.
//!
//! A checkpoint's sections are spread over most of the time until the next one, to avoid bursts.
//! Garbage collection relocates values from old segments once the log is too large, and speeds up
//! the larger the log is.

use std::time::Duration;

use crate::config::Config;
use crate::plan::{Levels, Plan};
use crate::quiet::Quiet;

/// Minimum size of a checkpoint step, unless the whole checkpoint is tiny.
const SECTIONS_BYTES_MIN: f64 = 16_384.0;
/// Maximum size of a checkpoint step: the core does nothing else meanwhile.
const SECTIONS_BYTES_MAX: f64 = 262_144.0;
/// Minimum write rate of a checkpoint in progress.
const SECTIONS_BYTES_PER_SECOND: f64 = 2e6;
/// Fraction of the interval over which a checkpoint is written. On busy CPUs, writing it in less
/// time raises the tail latency of writes.
const CYCLE_PER_INTERVAL: f64 = 0.75;
/// Delay before a failed checkpoint is retried.
const RETRY: Duration = Duration::from_secs(10);
/// Replicas are deleted one after another; checkpoints for that wait this long after the last one.
const AFTER_DELETION: Duration = Duration::from_secs(3);
/// A checkpoint is due once the index is below its peak by this part of it.
const SHRUNK_PART: u64 = 4;

/// Garbage collection starts at this fraction of the log's budget. The bytes scanned per byte
/// appended grow from there, and suffice before the budget is reached.
const MOVED_FROM: f64 = 0.9;
/// Size of one scan of an old segment while the log is near its budget.
const SCAN_BYTES: f64 = 262_144.0;
/// Maximum size of one scan. Scans run one at a time, and turns are long at full load: small ones
/// cannot keep up with a log that grows at disk speed, and large ones hurt latency.
const SCAN_BYTES_MAX: f64 = 8_388_608.0;
/// Linear growth of the scan size with the log's relative excess over its budget.
const SCAN_BYTES_MORE: f64 = 16.0;
/// Quadratic growth of the scan size: a load that outruns small scans needs much larger ones.
const SCAN_BYTES_MORE_SQUARED: f64 = 64.0;
/// Bytes scanned per byte appended when the log has just become too large: enough to hold its size
/// if the old segments have no live values.
const SCANNED_PER_APPENDED: f64 = 1.0;
/// Growth of that ratio with the log's relative excess over its budget.
const SCANNED_MORE: f64 = 8.0;
/// Maximum bytes scanned per byte appended.
const SCANNED_PER_APPENDED_MAX: f64 = 16.0;
/// Minimum scan rate while the log is too large.
const SCANNED_BYTES_PER_SECOND: f64 = 4e6;
/// Minimum rate of both checkpoint writes and scans while disk space is low.
const PRESSED_BYTES_PER_SECOND: f64 = 32e6;
/// While a segment is emptied to gain space, the log counts as this far over its budget at least.
const RECLAIMING_OVER: f64 = 0.125;
/// Log space is released only once the two newest checkpoints no longer need it.
const CHECKPOINTS_KEPT: u8 = 2;
/// Maximum backlog of checkpoint sections while the log is quiet, in seconds.
const QUIET_SECONDS_MAX: f64 = 0.1;
/// Maximum backlog of scans, so that a delay is not followed by a burst.
const OWED_BYTES_MAX: f64 = 16e6;

/// Backpressure starts when the part of the log in use is this many times its budget...
const BRAKED_FROM: f64 = 1.05;
/// ... or when a checkpoint takes this many intervals.
const INTERVALS_PER_CYCLE_MAX: f64 = 2.0;
/// The write rate that backpressure allows at a relative excess of one.
const BRAKED_BYTES_PER_SECOND: f64 = 1e6;
/// Maximum delay of a batch by backpressure: elections need the disk as well.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// Garbage collection counts as active if it has read something within this time.
const SCANS: Duration = Duration::from_secs(1);

/// The schedule of checkpoints and garbage collection for one log.
#[derive(Debug)]
pub(crate) struct Upkeep {
    config: Config,
    /// Appended since the last checkpoint began.
    appended_bytes: u64,
    /// Appended between the beginnings of the last two.
    bytes_between: u64,
    quiet: Quiet,
    /// Checkpoints until nothing is kept only for older ones.
    cycles_left: u8,
    /// Checkpoints until none holds a replica that was deleted.
    cycles_to_forget: u8,
    /// When the last replica was deleted.
    deleted_at: Duration,
    began: Duration,
    /// The earliest time to retry a failed checkpoint.
    retry_at: Option<Duration>,
    /// Length of the newest checkpoint file, and of the index when that was new.
    newest_bytes: u64,
    index_then: u64,
    /// The largest index since the newest checkpoint began, and since the newest finished one did.
    index_peak: u64,
    replay_peak: u64,
    is_checkpointing: bool,
    sections_per_appended: f64,
    /// Backlog of section bytes; negative if more was written than was due.
    sections_owed: f64,
    /// Budget of the current checkpoint step, until its actual size is known.
    sections_asked: f64,
    /// 0 while the log is small enough.
    scanned_per_appended: f64,
    scan_owed: f64,
    /// Current maximum size of one scan.
    scan_bytes: f64,
    /// The space budget of the log.
    plan: Plan,
    /// Backpressure: seconds that a batch waits per new byte of the previous one.
    brake: f64,
    /// Garbage collection has read from an old segment since the last tick.
    has_scanned: bool,
    /// Time of the last tick at which `has_scanned` was set.
    scanned_at: Option<Duration>,
    looked_at: Duration,
}

impl Upkeep {
    pub(crate) fn new(config: Config, now: Duration) -> Self {
        Self {
            config,
            appended_bytes: 0,
            bytes_between: 0,
            quiet: Quiet::new(now),
            cycles_left: CHECKPOINTS_KEPT,
            cycles_to_forget: 0,
            deleted_at: now,
            began: now,
            retry_at: None,
            newest_bytes: 0,
            index_then: 0,
            index_peak: 0,
            replay_peak: 0,
            is_checkpointing: false,
            sections_per_appended: 0.0,
            sections_owed: 0.0,
            sections_asked: 0.0,
            scanned_per_appended: 0.0,
            scan_owed: 0.0,
            scan_bytes: SCAN_BYTES,
            plan: Plan { files: config.log_bytes_max, ..Plan::default() },
            brake: 0.0,
            has_scanned: false,
            scanned_at: None,
            looked_at: now,
        }
    }

    pub(crate) const fn set_config(&mut self, config: Config) {
        self.config = config;
    }

    /// Accounts for the `log_bytes` that recovery has read, starting at the checkpoint before the
    /// newest one. Repeated restarts must not make recovery longer and longer.
    pub(crate) fn started(&mut self, log_bytes: u64, levels: &Levels) {
        let interval = Plan::new(&self.config, levels).interval;
        let between = if levels.newest_bytes > 0 { interval } else { 0 };
        self.appended_bytes += log_bytes.saturating_sub(between);
        self.bytes_between = log_bytes.min(between);
        self.index_peak = levels.index_bytes;
    }

    /// Records that the log has grown by `bytes`. Of these, `moved` are relocated values, which
    /// cause no further garbage collection.
    pub(crate) fn appended(&mut self, bytes: u64, moved: u64) {
        self.appended_bytes += bytes;
        self.quiet.appended(bytes);
        self.cycles_left = CHECKPOINTS_KEPT;
        if self.is_checkpointing {
            self.sections_owed += bytes as f64 * self.sections_per_appended;
        }
        let new = bytes.saturating_sub(moved) as f64;
        self.scan_owed = (self.scan_owed + new * self.scanned_per_appended).min(OWED_BYTES_MAX);
    }

    /// Updates the schedule on each tick. Returns whether to start a checkpoint.
    pub(crate) fn tick(&mut self, levels: &Levels, now: Duration) -> bool {
        let seconds = now.saturating_sub(self.looked_at).as_secs_f64();
        self.looked_at = now;
        let checkpoint_period = levels.checkpoint_period(&self.config);
        let is_quiet = self.quiet.tick(&Config { checkpoint_period, ..self.config }, now);
        self.plan = Plan::new(&self.config, levels);
        let interval = self.plan.interval;
        if levels.newest_bytes != self.newest_bytes {
            (self.newest_bytes, self.index_then) = (levels.newest_bytes, levels.index_bytes);
        }
        if std::mem::take(&mut self.has_scanned) {
            self.scanned_at = Some(now);
        }
        self.look_at_log(levels, seconds);
        self.brake = self.brake_for(levels, now);
        self.is_checkpointing = levels.is_checkpointing;
        let has_shrunk = self.look_at_index(levels);
        if levels.is_checkpointing {
            // A checkpoint is smaller than its index, so this overestimates the growth.
            let held = if self.newest_bytes > 0 { self.index_then } else { 0 };
            let grown = levels.index_bytes.saturating_sub(held);
            let cycle = (self.newest_bytes + grown) as f64;
            self.sections_per_appended = cycle / (interval as f64 * CYCLE_PER_INTERVAL);
            let period = checkpoint_period.as_secs_f64() * CYCLE_PER_INTERVAL;
            let is_urgent = levels.is_pressed || has_shrunk || levels.owes_checkpoint;
            let pressed = if is_urgent { PRESSED_BYTES_PER_SECOND } else { 0.0 };
            let quiet = self.quiet.bytes_per_second();
            let least = (cycle / period).max(SECTIONS_BYTES_PER_SECOND).max(pressed).max(quiet);
            self.sections_owed += seconds * least;
            if is_quiet {
                self.sections_owed = self.sections_owed.min(least * QUIET_SECONDS_MAX);
            }
            return false;
        }
        let due = self.appended_bytes >= interval
            || (self.appended_bytes > 0 && now >= self.began + checkpoint_period)
            || self.is_due_for_space(levels, now)
            || has_shrunk
            || levels.owes_checkpoint
            || self.retry_at.is_some();
        let is_for_start = !due && self.is_start_long();
        let due = (due || is_for_start) && self.retry_at.is_none_or(|at| now >= at);
        if due {
            if is_for_start {
                self.quiet.takes();
            }
            self.bytes_between = std::mem::take(&mut self.appended_bytes);
            self.cycles_left = self.cycles_left.saturating_sub(1);
            self.cycles_to_forget = self.cycles_to_forget.saturating_sub(1);
            (self.began, self.retry_at, self.index_peak) = (now, None, levels.index_bytes);
            (self.is_checkpointing, self.sections_owed) = (true, SECTIONS_BYTES_MIN);
        }
        due
    }

    /// Returns whether a start would need much more memory than the index has now. Other shards may
    /// have taken that memory, and deletes add too little to the log to cause a checkpoint.
    fn look_at_index(&mut self, levels: &Levels) -> bool {
        self.index_peak = self.index_peak.max(levels.index_bytes);
        let earlier = if levels.is_checkpointing { self.replay_peak } else { 0 };
        self.replay_peak = self.index_peak.max(earlier);
        let freed = self.replay_peak - levels.index_bytes;
        freed >= self.config.checkpoint_bytes.max(self.replay_peak / SHRUNK_PART)
    }

    /// Whether a checkpoint is worthwhile just to shorten the next recovery.
    fn is_start_long(&self) -> bool {
        let log_bytes = self.appended_bytes + self.bytes_between;
        self.quiet.wants(&self.config, log_bytes, self.newest_bytes)
    }

    /// Enters shutdown. Returns whether checkpoints that shorten the next recovery are in progress
    /// or still due.
    pub(crate) fn end(&mut self) -> bool {
        self.quiet.end();
        self.is_checkpointing || (self.retry_at.is_none() && self.is_start_long())
    }

    /// Whether the log gets few writes.
    pub(crate) const fn is_quiet(&self) -> bool {
        self.quiet.is_quiet()
    }

    /// Whether a checkpoint would free space, and the last one is old enough; larger ones wait
    /// longer.
    fn is_due_for_space(&self, levels: &Levels, now: Duration) -> bool {
        let pause = 1.0 + 4.0 * levels.newest_bytes as f64 / PRESSED_BYTES_PER_SECOND;
        let forgets = self.cycles_to_forget > 0 && now >= self.deleted_at + AFTER_DELETION;
        let frees =
            forgets || levels.awaits_checkpoint || (levels.is_pressed && self.cycles_left > 0);
        frees && now >= self.began + Duration::from_secs_f64(pause)
    }

    fn look_at_log(&mut self, levels: &Levels, seconds: f64) {
        let bound = MOVED_FROM * self.plan.in_use as f64;
        let mut over = levels.log_bytes as f64 / bound - 1.0;
        let per_second =
            if levels.is_pressed { PRESSED_BYTES_PER_SECOND } else { SCANNED_BYTES_PER_SECOND };
        if levels.is_reclaiming {
            over = over.max(RECLAIMING_OVER);
        }
        if over <= 0.0 || !(levels.has_old_values || levels.is_reclaiming) {
            (self.scanned_per_appended, self.scan_owed) = (0.0, 0.0);
            return;
        }
        let scanned = SCANNED_PER_APPENDED + SCANNED_MORE * over;
        self.scanned_per_appended = scanned.min(SCANNED_PER_APPENDED_MAX);
        let more = SCAN_BYTES_MORE * over + SCAN_BYTES_MORE_SQUARED * over * over;
        self.scan_bytes = (SCAN_BYTES * (1.0 + more)).min(SCAN_BYTES_MAX);
        self.scan_owed = (self.scan_owed + seconds * per_second).min(OWED_BYTES_MAX);
    }

    /// Backpressure, in seconds that a batch waits per new byte of the previous one. It applies
    /// when garbage collection or a checkpoint is running but falls behind the log's growth. If the
    /// log is kept for other reasons, slowing down writers would not help.
    fn brake_for(&self, levels: &Levels, now: Duration) -> f64 {
        let mut over = 0.0_f64;
        if self.scanned_at.is_some_and(|at| now.saturating_sub(at) < SCANS) {
            over = levels.log_bytes as f64 / self.plan.in_use as f64 - BRAKED_FROM;
        }
        if levels.is_checkpointing {
            let intervals = self.appended_bytes as f64 / self.plan.interval as f64;
            over = over.max(intervals / INTERVALS_PER_CYCLE_MAX - 1.0);
        }
        over.max(0.0) / BRAKED_BYTES_PER_SECOND
    }

    /// The backpressure delay after a batch with this many new bytes.
    pub(crate) fn pause_after(&self, bytes: u64) -> Duration {
        Duration::from_secs_f64(self.brake * bytes as f64).min(PAUSE_MAX)
    }

    /// The budget for all segment files; no file is removed below it.
    pub(crate) fn files_bytes(&self) -> u64 {
        self.plan.files
    }

    /// How long ago the newest checkpoint began.
    pub(crate) const fn since_begin(&self, now: Duration) -> Duration {
        now.saturating_sub(self.began)
    }

    pub(crate) const fn replica_deleted(&mut self) {
        self.cycles_to_forget = CHECKPOINTS_KEPT;
        self.deleted_at = self.looked_at;
    }

    /// Schedules the retry of a failed checkpoint.
    pub(crate) fn checkpoint_failed(&mut self, now: Duration) {
        self.retry_at = Some(now + RETRY);
        self.appended_bytes += std::mem::take(&mut self.bytes_between);
    }

    /// The budget in bytes for a checkpoint step; 0 if none is due yet.
    pub(crate) fn take_sections(&mut self) -> usize {
        if !self.is_checkpointing || self.sections_owed < SECTIONS_BYTES_MIN {
            return 0;
        }
        self.sections_asked = self.sections_owed.min(SECTIONS_BYTES_MAX);
        // The backlog is kept only while catching up disturbs no client.
        self.sections_owed =
            if self.is_quiet() { self.sections_owed - self.sections_asked } else { 0.0 };
        self.sections_asked as usize
    }

    /// Whether another checkpoint step is due at once.
    pub(crate) fn owes_sections(&self) -> bool {
        self.is_checkpointing && self.sections_owed >= SECTIONS_BYTES_MIN
    }

    /// Records the actual size of a checkpoint step. If it exceeded its budget, the next step is
    /// delayed accordingly.
    pub(crate) fn sections_made(&mut self, bytes: usize) {
        let beyond = bytes as f64 - std::mem::take(&mut self.sections_asked);
        self.sections_owed -= beyond.max(0.0);
    }

    /// The size of the next garbage collection scan, if one is due.
    pub(crate) fn scan_bytes(&self) -> Option<usize> {
        let bytes = self.scan_owed.min(self.scan_bytes);
        (bytes >= SCAN_BYTES).then_some(bytes as usize)
    }

    /// Records that a scan of `bytes` has started.
    pub(crate) const fn scanned(&mut self, bytes: usize) {
        self.scan_owed -= bytes as f64;
        self.has_scanned = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    /// The host's clock when the log is opened.
    const START: Duration = Duration::from_secs(1000);

    fn upkeep(now: Duration) -> Upkeep {
        let config = Config {
            log_bytes_max: 1000 * MIB,
            checkpoint_bytes: 100 * MIB,
            checkpoint_period: Duration::from_secs(300),
            ..Config::default()
        };
        // The log is quiet in one test only.
        let quiet = Quiet::new(now + Duration::from_secs(3600));
        Upkeep { quiet, ..Upkeep::new(config, now) }
    }

    /// Once the log is quiet, what a start would read is cut down by one checkpoint or two; what
    /// was appended before the newest one counts.
    #[test]
    fn a_quiet_log_is_made_short_for_the_next_start() {
        // Appended between the last two checkpoints and since, in MiB; checkpoints that are made.
        for (between, since, made) in [(0, 24, 0), (20, 6, 1), (0, 26, 2), (60, 60, 2)] {
            let bytes_between = between * MIB;
            let mut upkeep = Upkeep { bytes_between, quiet: Quiet::new(START), ..upkeep(START) };
            upkeep.appended(since * MIB, 0);
            let ticks = (1..40).map(|seconds| START + Duration::from_secs(seconds));
            let begun = ticks.filter(|&now| upkeep.tick(&Levels::default(), now)).count();
            assert_eq!(begun, made, "{between} and {since}");
        }
    }

    /// A drained queue stayed in its core's checkpoint while another core filled the memory, and
    /// the next start loaded both.
    #[test]
    fn an_index_that_has_shrunk_gets_a_checkpoint() {
        // The index at each tick in MiB, and the sizes at which checkpoints begin.
        let cases: [(&[u64], &[u64]); 4] = [
            (&[1000, 800, 750, 600, 500, 500], &[750, 500]),
            (&[0, 400, 0, 0], &[0]),
            (&[90, 0, 90, 0], &[]),
            (&[100, 1000, 900, 1000, 900], &[]),
        ];
        for (sizes, want) in cases {
            let mut upkeep = upkeep(START);
            let levels = |mib| Levels { index_bytes: mib * MIB, ..Levels::default() };
            let begun = sizes.iter().copied().filter(|&mib| upkeep.tick(&levels(mib), START));
            assert_eq!(begun.collect::<Vec<_>>(), want, "{sizes:?}");
        }
    }

    /// By bytes, by time if there is anything new, and again soon after a failure.
    #[test]
    fn checkpoints_begin_when_enough_is_new() {
        let at = |seconds: u64| START + Duration::from_secs(seconds);
        let levels = Levels::default();
        let mut upkeep = upkeep(START);
        upkeep.appended(100 * MIB - 1, 0);
        assert!(!upkeep.tick(&levels, at(1)), "a byte is missing");
        upkeep.appended(1, 0);
        assert!(upkeep.tick(&levels, at(2)));
        assert!(!upkeep.tick(&levels, at(301)), "nothing is new");
        upkeep.appended(1, 0);
        assert!(!upkeep.tick(&levels, at(301)), "299 s after the last one");
        assert!(upkeep.tick(&levels, at(302)));
        upkeep.checkpoint_failed(at(303));
        assert!(!upkeep.tick(&levels, at(312)));
        assert!(upkeep.tick(&levels, at(313)), "also without anything new");
        upkeep.appended(100 * MIB, 0);
        let large = Levels { newest_bytes: 11 * MIB, ..levels };
        assert!(!upkeep.tick(&large, at(314)), "10 times the file is more");
        upkeep.appended(10 * MIB, 0);
        assert!(upkeep.tick(&large, at(315)));
    }

    /// What stood behind the newest checkpoint at the start counts as new.
    #[test]
    fn starts_in_a_row_do_not_put_checkpoints_off() {
        // Log read at the start and newest file, in MiB; what is missing until the next one.
        for (log, newest, missing) in [(150, 1, 50), (40, 1, 100), (30, 0, 70), (350, 20, 50)] {
            let mut upkeep = upkeep(START);
            let levels = Levels { newest_bytes: newest * MIB, ..Levels::default() };
            upkeep.started(log * MIB, &levels);
            upkeep.appended(missing * MIB - 1, 0);
            assert!(!upkeep.tick(&levels, START), "{log} {newest}");
            upkeep.appended(1, 0);
            assert!(upkeep.tick(&levels, START), "{log} {newest}");
        }
    }

    /// A cycle takes three quarters of the bytes of an interval.
    #[test]
    fn a_cycle_is_spread_over_most_of_the_interval() {
        let mut upkeep = upkeep(START);
        let levels = Levels { is_checkpointing: true, newest_bytes: 10 * MIB, ..Levels::default() };
        assert!(!upkeep.tick(&levels, START));
        let mut written = 0;
        for _ in 0..750 {
            upkeep.appended(MIB / 10, 0);
            written += upkeep.take_sections() as u64;
        }
        assert!((9 * MIB..=10 * MIB).contains(&written), "{written} of 10 MiB for 75 MiB");
        upkeep.take_sections();
        let (mut now, mut written) = (START, 0);
        while written < 10 * MIB {
            now += Duration::from_millis(25);
            upkeep.tick(&levels, now);
            written += upkeep.take_sections() as u64;
        }
        let seconds = now.saturating_sub(START).as_secs_f64();
        assert!((4.0..6.0).contains(&seconds), "{seconds} s for 10 MiB, idle");
        upkeep.sections_owed = SECTIONS_BYTES_MIN;
        assert!(upkeep.take_sections() > 0);
        upkeep.sections_made(4 * MIB as usize);
        let began = now;
        while upkeep.take_sections() == 0 {
            now += Duration::from_millis(25);
            upkeep.tick(&levels, now);
        }
        let seconds = now.saturating_sub(began).as_secs_f64();
        assert!((1.6..2.4).contains(&seconds), "{seconds} s until the section after a large one");
        upkeep.sections_owed = 1e9;
        assert_eq!(upkeep.take_sections(), SECTIONS_BYTES_MAX as usize, "no burst");
        assert_eq!(upkeep.take_sections(), 0);
    }

    /// What the index has grown by since the newest file will be in this one as well.
    #[test]
    fn a_cycle_follows_an_index_that_grows() {
        let mut upkeep = upkeep(START);
        // (newest file, index) in MiB; MiB of sections for three quarters of an interval.
        for (newest, index, want) in
            [(0, 4, 4.0), (2, 4, 2.0), (2, 7, 5.0), (5, 8, 5.0), (5, 6, 5.0)]
        {
            let (newest_bytes, index_bytes) = (newest * MIB, index * MIB);
            let levels = Levels { newest_bytes, index_bytes, ..Levels::default() };
            upkeep.tick(&Levels { is_checkpointing: false, ..levels }, START);
            upkeep.tick(&Levels { is_checkpointing: true, ..levels }, START);
            upkeep.sections_owed = 0.0;
            upkeep.appended(75 * MIB, 0);
            let owed = upkeep.sections_owed / MIB as f64;
            assert!((owed - want).abs() < 0.01, "{newest} and {index}: {owed} MiB");
        }
    }

    /// Values are moved when the log is larger than its bound, the faster the larger it is, and
    /// moves call for no moves.
    #[test]
    fn old_segments_are_emptied_at_a_pace_that_follows_the_log() {
        // (live, log, appended, moved) in MiB; MiB to be read.
        let cases: &[(&str, [u64; 4], f64)] = &[
            ("nine tenths of its part", [1, 675, 1, 0], 0.0),
            ("just over that", [1, 676, 1, 0], 1.0),
            ("a tenth over that", [1, 743, 1, 0], 1.8),
            ("far over", [1, 9000, 1, 0], 15.26),
            ("much live", [900, 1615, 1, 0], 0.0),
            ("less live", [900, 1617, 1, 0], 1.0),
            ("moved values", [1, 676, 2, 1], 1.0),
        ];
        for &(name, [live, log, appended, moved], want) in cases {
            let mut upkeep = upkeep(START);
            let (live_bytes, log_bytes) = (live * MIB, log * MIB);
            let levels = Levels { live_bytes, log_bytes, ..Levels::default() };
            upkeep.tick(&levels, START);
            upkeep.appended(appended * MIB, moved * MIB);
            assert_eq!(upkeep.scan_bytes(), None, "{name}: nothing is old enough");
            upkeep.tick(&Levels { has_old_values: true, ..levels }, START);
            upkeep.appended(appended * MIB, moved * MIB);
            let owed = upkeep.scan_owed / MIB as f64;
            assert!((owed - want).abs() < 0.02, "{name}: {owed} MiB");
            let mut read = 0;
            while let Some(bytes) = upkeep.scan_bytes() {
                upkeep.scanned(bytes);
                read += bytes as u64;
            }
            assert!(read.abs_diff((owed * MIB as f64) as u64) < 262_144, "{name}: {read}");
        }
    }

    /// The further the log is over its bound, the more of an old segment is read at once, up to a
    /// limit.
    #[test]
    fn parts_of_old_segments_grow_with_the_log() {
        for (log, kib) in [(676, 262), (743, 834), (1013, 6415), (2000, 8192), (9000, 8192)] {
            let mut upkeep = upkeep(START);
            let log_bytes = log * MIB;
            let levels = Levels { log_bytes, has_old_values: true, ..Levels::default() };
            upkeep.tick(&levels, START);
            upkeep.scan_owed = OWED_BYTES_MAX;
            let bytes = upkeep.scan_bytes().expect("more is owed than a part");
            assert_eq!(bytes as u64 / 1024, kib, "{log} MiB of log, moved from 675 on");
        }
    }

    /// Writers wait for old segments that are being emptied, and for checkpoints that are being
    /// written, the longer the further these are behind; not for what the log is kept for besides.
    #[test]
    fn writers_wait_for_upkeep_that_falls_behind() {
        // Log from the oldest value in use on, and appended since a checkpoint began, in MiB;
        // whether something is being moved; milliseconds after a batch of 10 kB.
        for (log, appended, moves, millis) in [
            (787, 200, true, 0),
            (1538, 0, true, 10),
            (1538, 0, false, 0),
            (0, 400, false, 10),
            (9000, 0, true, 50),
        ] {
            let mut upkeep = upkeep(START);
            let log_bytes = log * MIB;
            let levels = Levels { log_bytes, is_checkpointing: true, ..Levels::default() };
            upkeep.appended(appended * MIB, 0);
            if moves {
                upkeep.scanned(1);
            }
            upkeep.tick(&levels, START);
            let pause = upkeep.pause_after(10_000);
            let case = format!("{log} of log, {appended} appended, {moves}: {pause:?}");
            assert_eq!(pause.as_secs_f64().mul_add(1e3, 0.5) as u64, millis, "{case}");
            upkeep.tick(&Levels { is_checkpointing: false, ..levels }, START + 2 * SCANS);
            assert_eq!(upkeep.pause_after(1 << 30), Duration::ZERO, "nothing is being done");
        }
    }

    /// Little space: values are moved as long as something is gained, also far below the bound of
    /// the log, and checkpoints are made until nothing is kept for older ones.
    #[test]
    fn with_little_space_what_can_be_freed_is_freed() {
        let at = |seconds: u64| START + Duration::from_secs(seconds);
        let mut upkeep = upkeep(START);
        let levels = |live: u64, log: u64, is_pressed: bool| Levels {
            live_bytes: live * MIB,
            log_bytes: log * MIB,
            has_old_values: true,
            segment_bytes: 10 * MIB,
            newest_bytes: 8_000_000,
            is_pressed,
            ..Levels::default()
        };
        for is_reclaiming in [true, false] {
            upkeep.tick(&Levels { is_reclaiming, ..levels(80, 100, true) }, at(0));
            upkeep.appended(MIB, 0);
            assert_eq!(upkeep.scan_bytes().is_some(), is_reclaiming);
        }
        let pressed = levels(10, 31, true);
        assert!(!upkeep.tick(&levels(10, 31, false), at(3)), "there is space");
        assert!(!upkeep.tick(&pressed, at(1)), "too soon: 2 s with this length");
        assert!(upkeep.tick(&pressed, at(2)));
        assert!(upkeep.tick(&pressed, at(4)), "the second that is kept");
        assert!(!upkeep.tick(&pressed, at(60)), "a third would free nothing");
        upkeep.appended(1, 0);
        assert!(upkeep.tick(&pressed, at(61)));
        assert!(upkeep.tick(&pressed, at(63)));
        assert!(!upkeep.tick(&pressed, at(100)));
        assert!(upkeep.tick(&Levels { awaits_checkpoint: true, ..pressed }, at(101)));
    }
}
