//! When a checkpoint is written, and when old segments are emptied: how much of either is done for
//! what is appended to the log.
//!
//! A cycle of checkpoint sections is spread over most of the time until the next one begins, so
//! that it is never felt as a burst. Values are moved out of old segments once the log is larger
//! than it needs to be, the faster the larger it is.

use std::time::Duration;

use crate::config::Config;
use crate::plan::{Levels, Plan};
use crate::quiet::Quiet;

/// A step of a checkpoint is at least this, unless a cycle is almost nothing.
const SECTIONS_BYTES_MIN: f64 = 16_384.0;
/// And at most this: the core does nothing else meanwhile.
const SECTIONS_BYTES_MAX: f64 = 262_144.0;
/// Bytes of sections written per second at least, while a checkpoint is under way.
const SECTIONS_BYTES_PER_SECOND: f64 = 2e6;
/// Part of an interval in which a cycle is written: while CPUs are busy, the slowest writes are
/// those that wait for what is done in less time.
const CYCLE_PER_INTERVAL: f64 = 0.75;
/// A checkpoint that was given up is tried again after this time.
const RETRY: Duration = Duration::from_secs(10);
/// Replicas leave one after the other; their checkpoints wait until none has for so long.
const AFTER_DELETION: Duration = Duration::from_secs(3);

/// Values are moved when the log has this part of its bound: what is read for each byte appended
/// grows from there on, and is enough before the bound.
const MOVED_FROM: f64 = 0.9;
/// Bytes of an old segment that are read at once while the log is near its bound.
const SCAN_BYTES: f64 = 262_144.0;
/// And at most. One part is read at a time, and at full speed a turn of the core takes long: small
/// parts cannot keep up with a log that grows at the speed of the disk, large ones are felt.
const SCAN_BYTES_MAX: f64 = 8_388_608.0;
/// How many times more for each time that the log exceeds its bound by the bound itself.
const SCAN_BYTES_MORE: f64 = 16.0;
/// And for the square of that: what small parts cannot keep up with needs much larger ones.
const SCAN_BYTES_MORE_SQUARED: f64 = 64.0;
/// Bytes of old segments read for each byte appended when the log has just become too large: as
/// many as keep it that large while nothing of them is in use.
const SCANNED_PER_APPENDED: f64 = 1.0;
/// How many more for each time that the log exceeds its bound by the bound itself.
const SCANNED_MORE: f64 = 8.0;
/// And at most so many.
const SCANNED_PER_APPENDED_MAX: f64 = 16.0;
/// Bytes of old segments read per second at least, while the log is too large.
const SCANNED_BYTES_PER_SECOND: f64 = 4e6;
/// While the disk has little space, bytes of sections written and of segments read per second at
/// least.
const PRESSED_BYTES_PER_SECOND: f64 = 32e6;
/// And values are moved as long as the log has so many times the bytes in use...
const PRESSED_LOG_PER_LIVE: f64 = 1.125;
/// ... and so many segments more: emptying the rest would gain nothing.
const PRESSED_LOG_SEGMENTS: f64 = 2.0;
/// What is needed no more is released when the two newest checkpoints know it.
const CHECKPOINTS_KEPT: u8 = 2;
/// Sections owed at most while the log is quiet, in seconds.
const QUIET_SECONDS_MAX: f64 = 0.1;
/// Bytes owed at most: what could not be done in time is not made up for by a burst.
const OWED_BYTES_MAX: f64 = 16e6;

/// Writers are slowed down when what is in use has so many times its part of the log...
const BRAKED_FROM: f64 = 1.05;
/// ... or a checkpoint takes so many intervals...
const INTERVALS_PER_CYCLE_MAX: f64 = 2.0;
/// ... to so many bytes per second when it is once more of that.
const BRAKED_BYTES_PER_SECOND: f64 = 1e6;
/// A batch waits no longer: elections need the disk as well.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// Old segments count as being emptied if something was read in them within this time.
const SCANS: Duration = Duration::from_secs(1);

/// What is to be done for one log.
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
    /// When the last one was deleted.
    deleted_at: Duration,
    began: Duration,
    /// Not before this time: the last one was given up.
    retry_at: Option<Duration>,
    /// Length of the newest checkpoint file, and of the index when that was new.
    newest_bytes: u64,
    index_then: u64,
    is_checkpointing: bool,
    sections_per_appended: f64,
    /// Less than 0: more was made than was due.
    sections_owed: f64,
    /// What was taken of it last, until it is known what came of it.
    sections_asked: f64,
    /// 0 while the log is small enough.
    scanned_per_appended: f64,
    scan_owed: f64,
    /// At most so many at once.
    scan_bytes: f64,
    /// Some of what is old enough to be read is in use.
    may_scan: bool,
    /// How long each part of the log may be.
    plan: Plan,
    /// Seconds that a batch waits for each new byte of the one before.
    brake: f64,
    /// A part of an old segment was read, or a value in one, since the last tick...
    has_scanned: bool,
    /// ... or before this one.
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
            is_checkpointing: false,
            sections_per_appended: 0.0,
            sections_owed: 0.0,
            sections_asked: 0.0,
            scanned_per_appended: 0.0,
            scan_owed: 0.0,
            scan_bytes: SCAN_BYTES,
            may_scan: false,
            plan: Plan { files: config.log_bytes_max, ..Plan::default() },
            brake: 0.0,
            has_scanned: false,
            scanned_at: None,
            looked_at: now,
        }
    }

    /// After a start: recovery has begun `log_bytes` before the end of the log, at the checkpoint
    /// before the newest one, whose length is `newest_bytes`. Starts in a row must not make that
    /// longer and longer.
    pub(crate) fn started(&mut self, log_bytes: u64, levels: &Levels) {
        let interval = Plan::new(&self.config, levels).interval;
        let between = if levels.newest_bytes > 0 { interval } else { 0 };
        self.appended_bytes = log_bytes.saturating_sub(between);
        self.bytes_between = log_bytes - self.appended_bytes;
    }

    /// The log has grown by `bytes`, of which `moved` are values that were there before: these
    /// call for no more moves.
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

    /// A tick has passed. Returns whether a checkpoint is to be begun.
    pub(crate) fn tick(&mut self, levels: &Levels, now: Duration) -> bool {
        let seconds = now.saturating_sub(self.looked_at).as_secs_f64();
        self.looked_at = now;
        let is_quiet = self.quiet.tick(&self.config, now);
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
        if levels.is_checkpointing {
            // A file is smaller than the index that it holds, so what has grown counts too much.
            let held = if self.newest_bytes > 0 { self.index_then } else { 0 };
            let grown = levels.index_bytes.saturating_sub(held);
            let cycle = (self.newest_bytes + grown) as f64;
            self.sections_per_appended = cycle / (interval as f64 * CYCLE_PER_INTERVAL);
            let period = self.config.checkpoint_period.as_secs_f64() * CYCLE_PER_INTERVAL;
            let pressed = if levels.is_pressed { PRESSED_BYTES_PER_SECOND } else { 0.0 };
            let quiet = self.quiet.bytes_per_second();
            let least = (cycle / period).max(SECTIONS_BYTES_PER_SECOND).max(pressed).max(quiet);
            self.sections_owed += seconds * least;
            if is_quiet {
                self.sections_owed = self.sections_owed.min(least * QUIET_SECONDS_MAX);
            }
            return false;
        }
        let due = self.appended_bytes >= interval
            || (self.appended_bytes > 0 && now >= self.began + self.config.checkpoint_period)
            || self.is_due_for_space(levels, now)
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
            (self.began, self.retry_at) = (now, None);
            (self.is_checkpointing, self.sections_owed) = (true, SECTIONS_BYTES_MIN);
        }
        due
    }

    /// Whether a checkpoint is worth its while for the next start alone.
    fn is_start_long(&self) -> bool {
        let log_bytes = self.appended_bytes + self.bytes_between;
        self.quiet.wants(&self.config, log_bytes, self.newest_bytes)
    }

    /// The node serves no client any more. Returns whether checkpoints are still written, or to be,
    /// that make its next start shorter.
    pub(crate) fn end(&mut self) -> bool {
        self.quiet.end();
        self.is_checkpointing || (self.retry_at.is_none() && self.is_start_long())
    }

    /// Whether little is written.
    pub(crate) const fn is_quiet(&self) -> bool {
        self.quiet.is_quiet()
    }

    /// Whether a checkpoint would free something, and the last one is long enough ago: the longer
    /// the larger it is.
    fn is_due_for_space(&self, levels: &Levels, now: Duration) -> bool {
        let pause = 1.0 + 4.0 * levels.newest_bytes as f64 / PRESSED_BYTES_PER_SECOND;
        let forgets = self.cycles_to_forget > 0 && now >= self.deleted_at + AFTER_DELETION;
        let frees = forgets || (levels.is_pressed && self.cycles_left > 0);
        frees && now >= self.began + Duration::from_secs_f64(pause)
    }

    fn look_at_log(&mut self, levels: &Levels, seconds: f64) {
        let bound = MOVED_FROM * self.plan.in_use as f64;
        let mut over = levels.log_bytes as f64 / bound - 1.0;
        let mut per_second = SCANNED_BYTES_PER_SECOND;
        if levels.is_pressed {
            let least = PRESSED_LOG_PER_LIVE * levels.live_bytes as f64
                + PRESSED_LOG_SEGMENTS * levels.segment_bytes as f64;
            over = over.max(levels.log_bytes as f64 / least.max(1.0) - 1.0);
            per_second = PRESSED_BYTES_PER_SECOND;
        }
        self.may_scan = levels.has_old_values;
        if over <= 0.0 || !self.may_scan {
            (self.scanned_per_appended, self.scan_owed) = (0.0, 0.0);
            return;
        }
        let scanned = SCANNED_PER_APPENDED + SCANNED_MORE * over;
        self.scanned_per_appended = scanned.min(SCANNED_PER_APPENDED_MAX);
        let more = SCAN_BYTES_MORE * over + SCAN_BYTES_MORE_SQUARED * over * over;
        self.scan_bytes = (SCAN_BYTES * (1.0 + more)).min(SCAN_BYTES_MAX);
        self.scan_owed = (self.scan_owed + seconds * per_second).min(OWED_BYTES_MAX);
    }

    /// Seconds that a batch has to wait for each new byte of the one before it: writers are slowed
    /// down when old segments are not emptied as fast as the log grows, or checkpoints not written,
    /// though both go on. What else the log is kept for, writers cannot help.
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

    /// How long the next batch waits after one with so many new bytes.
    pub(crate) fn pause_after(&self, bytes: u64) -> Duration {
        Duration::from_secs_f64(self.brake * bytes as f64).min(PAUSE_MAX)
    }

    /// Bytes of files that the log may well need: no reason to remove any.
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

    /// A checkpoint was given up.
    pub(crate) fn checkpoint_failed(&mut self, now: Duration) {
        self.retry_at = Some(now + RETRY);
        self.appended_bytes += std::mem::take(&mut self.bytes_between);
    }

    /// Bytes of sections to be written now; 0 if it is not time yet.
    pub(crate) fn take_sections(&mut self) -> usize {
        if !self.is_checkpointing || self.sections_owed < SECTIONS_BYTES_MIN {
            return 0;
        }
        self.sections_asked = self.sections_owed.min(SECTIONS_BYTES_MAX);
        // The rest is made up for only while that disturbs no client.
        self.sections_owed =
            if self.is_quiet() { self.sections_owed - self.sections_asked } else { 0.0 };
        self.sections_asked as usize
    }

    /// Whether more of them are due at once.
    pub(crate) fn owes_sections(&self) -> bool {
        self.is_checkpointing && self.sections_owed >= SECTIONS_BYTES_MIN
    }

    /// So many came of it. A step may go beyond what was asked: the next one waits until that much
    /// would have been due.
    pub(crate) fn sections_made(&mut self, bytes: usize) {
        let beyond = bytes as f64 - std::mem::take(&mut self.sections_asked);
        self.sections_owed -= beyond.max(0.0);
    }

    /// Bytes of an old segment to be read now, if so many are owed.
    pub(crate) fn scan_bytes(&self) -> Option<usize> {
        let bytes = self.scan_owed.min(self.scan_bytes);
        (bytes >= SCAN_BYTES).then_some(bytes as usize)
    }

    /// That many are being read.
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
        for (live, log, is_pressed, moves) in [
            (10, 80, false, false),
            (10, 80, true, true),
            (10, 32, true, true),
            (10, 31, true, false),
            (80, 100, true, false),
            (80, 111, true, true),
        ] {
            upkeep.scan_owed = 0.0;
            upkeep.tick(&levels(live, log, is_pressed), at(0));
            upkeep.appended(MIB, 0);
            let case = format!("{live} live of {log}, {is_pressed}");
            assert_eq!(upkeep.scan_bytes().is_some(), moves, "{case}");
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
    }
}
