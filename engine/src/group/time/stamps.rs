//! Stamps writes with [log time](super), and proposes the entries that start, advance and correct
//! it.

use coracle_raft::{LogIndex, Term};

use crate::command::Command;
use crate::command::encoding::{Header, Op};
use crate::command::flags::TIMED;
use crate::group::Group;
use crate::group::time::clocks::{Clocks, ROUNDING_MS};
use crate::planted::{Bug, planted};
use crate::store::LogClock;
use crate::{SlotId, WallMillis};

/// A difference from the majority's wall clock that is put right at once, also in an idle group.
const WALL_ERROR_MS: u64 = 50;
/// The least time between two corrections of less than that.
const MENDING_INTERVAL_MS: u64 = 1000;
/// Unix time stands still for up to so long instead of going back. Beyond it, clocks were set.
const STANDSTILL_MS_MAX: u64 = 2 * WALL_ERROR_MS;

/// Set in the distance of the wall clock from log time when log time has stood still for an unknown
/// time: it does not measure the next outage. Its other bits count milliseconds, in steps of two.
const UNSURE: i64 = 1;

/// How far ahead of the wall clock the stamp of a command may be while that moves the log clock.
pub(crate) const STAMP_AHEAD_MS_MAX: u64 = 5_000;

/// How old log time may be when a session is renewed. A stamp on each write would cost a copy.
const SESSION_CLOCK_MS: u64 = 1000;

/// The same when a write leaves a receipt, which needs no exact life.
const RECEIPT_CLOCK_MS: u64 = 10_000;

/// Due keys that one clock entry removes from a group, or a few more: half a millisecond of work.
const SWEEP_KEYS: usize = 512;
/// What the groups of a core that are behind with that share in a tick, if it gives each more. A
/// colocated database has all its keys in one.
const CORE_SWEEP_KEYS: usize = 4096;

impl Group {
    /// The log clock, extrapolated to now.
    pub(crate) fn now(&self, clocks: &Clocks) -> LogClock {
        match self.leads_in() {
            Some(_) if !self.gives_time() => self.unsettled_now(clocks),
            leads_in => self.time.now(self.store.clock(), leads_in, clocks),
        }
    }

    /// A new leader without expiring keys serves reads before it knows log time. They must not get
    /// the Unix time of its last entry.
    #[cold]
    fn unsettled_now(&self, clocks: &Clocks) -> LogClock {
        let now = self.time.now(self.store.clock(), self.leads_in(), clocks);
        if now.held_since().is_some() {
            return now;
        }
        let wall = clocks.trusted().filter(|_| !self.store.totals().has_expiries()).unwrap_or(0);
        let least = wall.cast_signed().saturating_sub_unsigned(now.log);
        LogClock { ahead: now.ahead.map(|ahead| ahead.max(least)), ..now }
    }

    /// Whether an applied entry has started log time.
    fn has_log_time(&self) -> bool {
        self.store.clock().ahead.is_some()
    }

    /// Whether this replica leads, and has settled what time it is in its term.
    fn gives_time(&self) -> bool {
        self.time.is_settled(self.leads_in())
    }

    /// The current log time, if this replica leads and the others have been told it.
    pub(crate) fn shared_time(&self, clocks: &Clocks) -> Option<u64> {
        let is_shared = self.gives_time() && self.time.is_told();
        is_shared.then(|| self.time.at(clocks.boot))
    }

    /// Takes a lower bound on log time from another replica, by the leader of `term`.
    pub(crate) fn on_peer_time(&mut self, term: Term, log: u64, clocks: &Clocks) {
        self.time.hear((term, log), self.leads_in(), clocks.boot);
    }

    /// Whether all entries of earlier terms are applied.
    pub(in crate::group) fn knows_the_past(&self) -> bool {
        self.raft.term_of(self.applied()) == Some(self.raft.term())
    }

    /// Whether this replica leads, and knows the time to stamp entries with.
    pub(crate) fn can_stamp(&self) -> bool {
        self.gives_time() || (!self.has_log_time() && self.leads() && self.knows_the_past())
    }

    /// Whether keys may have expired by a log time that this replica does not know yet.
    pub(crate) fn awaits_time(&self) -> bool {
        let has_expiries = self.store.totals().has_expiries() && self.has_log_time();
        has_expiries && self.time.is_awaited(self.leads_in())
    }

    /// Makes a write ready for the log, at its leader: it gets a stamp if it needs one, and sees no
    /// key that is past its time. Returns `false` if it must wait until the time is known.
    #[inline(always)]
    #[must_use]
    pub(crate) fn stamp(&mut self, command: &mut Command, clocks: &Clocks) -> bool {
        let now = self.time.now(self.store.clock(), self.leads_in(), clocks);
        let Some(header) = command.payload().bytes().first_chunk::<24>() else {
            return true;
        };
        let [_, stamp, expires_at] = header.as_chunks().0 else { return true };
        let (is_timed, has_tag) = (header[1] & TIMED != 0, command.has_tag());
        if is_timed && self.gives_time() {
            // The conditions of a transaction were checked by the time as it is.
            if self.time.mending.is_due && !command.op().is_two_phase() {
                self.mend_wall_time(clocks, true);
            }
            command.restamp(self.time.at(clocks.boot));
        } else if ((is_timed || has_tag) && !self.can_stamp()) || self.awaits_time() {
            return false;
        } else if now.ahead.is_none() {
            let is_ahead = u64::from_le_bytes(*stamp) > now.log + STAMP_AHEAD_MS_MAX;
            if is_timed || is_ahead {
                command.restamp(now.log);
            }
        } else if let Some(bucket) = self.store.bucket(command.slot()) {
            let coming = self.store.clock().at(self.pending_clock().map_or(0, |(_, stamp)| stamp));
            // A Unix time that has come since ends the key with this command, not after the next.
            let ends = u64::try_from(i64::from_le_bytes(*expires_at)).unwrap_or(0);
            let ends_now = now.is_past(ends) && !coming.is_past(ends);
            let age = now.log.saturating_sub(coming.log);
            let is_stale = (has_tag && age > SESSION_CLOCK_MS)
                || (age > RECEIPT_CLOCK_MS && command.view().has_forward_tag());
            // The look at the bucket is a cache miss.
            let has_due = self.store.totals().expiring > 0 && bucket.has_due_between(coming, now);
            if ends_now || is_stale || has_due {
                self.propose_clock(now);
            }
        }
        true
    }

    /// Whether this replica leads a group with log time, and has not settled what time it is though
    /// it has applied what its log says.
    fn is_to_settle(&self) -> bool {
        self.has_log_time() && self.leads() && !self.gives_time() && self.knows_the_past()
    }

    fn settle(&mut self, log: u64, clocks: &Clocks) {
        // Only an even distance from the wall clock can be logged, see `UNSURE`.
        let odd = clocks.confirmed().map_or(0, |wall| (wall ^ log) & 1);
        let log = self.store.clock().at(log.saturating_sub(odd)).log;
        self.time.settle(self.raft.term(), log, clocks.boot);
    }

    /// As new leader: goes on with the time of the last one that wrote it down, if that is known.
    pub(crate) fn take_over_time(&mut self, clocks: &Clocks) {
        if self.is_to_settle()
            && let Some(log) = self.time.inherited(clocks.boot)
        {
            self.settle(log, clocks);
            if planted(Bug::NewLeaderReleasesExpiry) {
                self.propose_time(log, clocks.wall().cast_signed() - log.cast_signed());
            }
            self.mend_wall_time(clocks, true);
        }
    }

    /// Maintains log time; called once per tick. Returns whether the wall clocks have settled it.
    pub(crate) fn tick_time(&mut self, clocks: &Clocks, may_write: bool) -> bool {
        self.time.mending.is_disk_full = !may_write;
        if !self.leads() {
            self.time.stop_waiting();
            return false;
        }
        let is_measured = self.find_time(clocks, may_write);
        self.mend_wall_time(clocks, self.time.mending.compared_at != self.raft.last_index());
        is_measured
    }

    /// Whether this replica leads a group in which log time has not started, and may start it.
    pub(crate) fn may_start_time(&self) -> bool {
        !self.has_log_time() && !self.gives_time() && self.leads() && self.knows_the_past()
    }

    /// Starts log time. Any origin would do; this one is easy to read.
    pub(crate) fn start_time(&mut self, clocks: &Clocks) {
        let wall = clocks.wall();
        let ahead = if clocks.agreed().is_some() { 0 } else { UNSURE };
        if self.propose_time(wall, ahead) {
            self.time.settle(self.raft.term(), wall, clocks.boot);
        }
    }

    /// Whether the other replicas must be told the time that this one gives.
    pub(crate) fn has_time_to_tell(&self) -> bool {
        self.gives_time() && !self.time.is_told()
    }

    /// Records that the other replicas have been sent the log time.
    pub(crate) const fn note_time_sent(&mut self) {
        self.time.note_told();
    }

    /// A lower bound on log time, and the term of the leader whose time it is; `None` if no time is
    /// known.
    pub(crate) fn known_time(&self, clocks: &Clocks) -> Option<(Term, u64)> {
        self.time.known(clocks.boot)
    }

    /// As new leader: settles what time it is, though no replica may know. Returns whether wall
    /// clocks have said it.
    fn find_time(&mut self, clocks: &Clocks, may_write: bool) -> bool {
        if !self.is_to_settle() {
            return false;
        }
        self.time.wait();
        if let Some(log) = self.measured_time(clocks) {
            self.settle(log, clocks);
            return true;
        }
        let shown = self.store.clock();
        if let Some(ahead) = shown.ahead.filter(|_| self.time.has_waited_enough()) {
            // Time has stood still, and wall clocks cannot measure it until they agree again.
            if may_write && self.propose_time(shown.log, ahead | UNSURE) {
                self.settle(shown.log, clocks);
            }
        }
        false
    }

    /// What log time is at least by the wall clocks of a majority.
    fn measured_time(&self, clocks: &Clocks) -> Option<u64> {
        let members = self.raft.membership().members();
        let heard = members.iter().filter(|&&node| clocks.knows(node)).count();
        let (wall, error) = clocks.agreed_at_least().filter(|_| heard > members.len() / 2)?;
        let ahead = self.store.clock().ahead.filter(|ahead| ahead & UNSURE == 0)?;
        // No key may die early because the clocks are not quite right.
        let wall = wall.saturating_sub(error + WALL_ERROR_MS);
        Some(wall.saturating_add_signed(ahead.saturating_neg()))
    }

    /// As leader: corrects the distance of log time from the wall clock. Small errors are measured
    /// only by its own clock, and wait until the group `is_writing` anyway. A node that is alone
    /// does not wait.
    pub(crate) fn mend_wall_time(&mut self, clocks: &Clocks, is_writing: bool) {
        let mut now = self.store.clock().at(self.time.at(clocks.boot));
        let is_pending = self.time.has_pending_time(self.raft.term(), self.applied());
        self.time.mending.is_due = false;
        if !self.gives_time() || now.ahead.is_none() || is_pending {
            return;
        }
        if now.held_since().is_some() || clocks.holds_expiry {
            return self.hold_or_release_expiry(now, clocks);
        }
        if clocks.follows_wall && (now.log ^ clocks.own()) & 1 != 0 {
            // No correction makes up for one millisecond.
            self.settle(now.log, clocks);
            now = self.store.clock().at(self.time.at(clocks.boot));
        }
        self.time.end_correction(now.wall());
        let mending = &mut self.time.mending;
        let Some(wall) = clocks.trusted().filter(|_| !mending.is_disk_full) else { return };
        let error = now.wall().abs_diff(wall);
        if clocks.confirmed().is_some() && clocks.boot >= mending.not_before {
            (mending.compared_at, mending.is_due) = (self.raft.last_index(), error > ROUNDING_MS);
        }
        let is_unsure = now.ahead.is_some_and(|ahead| ahead & UNSURE != 0);
        let error_max = if clocks.follows_wall { ROUNDING_MS } else { WALL_ERROR_MS };
        let is_off = is_unsure || error > error_max || (mending.is_due && is_writing);
        // Keys that are dead by now are removed first: they would live again.
        if !is_off || (now.wall() > wall && self.is_behind_expiry()) {
            return;
        }
        let ahead = wall.cast_signed().saturating_sub_unsigned(now.log) & !UNSURE;
        // By a wall clock that it follows, it has shown no later time.
        let stands_still = error <= STANDSTILL_MS_MAX && !clocks.follows_wall;
        let floor = if stands_still { self.now(clocks).wall() } else { 0 };
        if self.propose_time(now.log, ahead) {
            self.time.begin_correction(ahead, floor);
            // One by the readings of others is not exact, and the next need not wait.
            let pause_ms = clocks.confirmed().map_or(0, |_| MENDING_INTERVAL_MS);
            self.time.mending.not_before = clocks.boot + pause_ms;
        }
    }

    /// As leader: makes the log hold expiry for as long as the configuration says. Either change
    /// shows only once it is applied, so that a loader which sees it can rely on it.
    #[cold]
    fn hold_or_release_expiry(&mut self, now: LogClock, clocks: &Clocks) {
        let ahead = match now.held_since() {
            // A load begins without keys. With keys, this leader has missed the end of one.
            None if self.store.totals().keys == 0 => LogClock::holding(clocks.configuration),
            // With an older configuration, it has missed the beginning.
            Some(since) if clocks.configuration > since && !clocks.holds_expiry => {
                let Some(wall) = clocks.trusted() else { return };
                wall.cast_signed().saturating_sub_unsigned(now.log) & !UNSURE
            }
            _ => return,
        };
        if !self.time.mending.is_disk_full && self.propose_time(now.log, ahead) {
            self.time.drop_correction();
        }
    }

    /// As leader: proposes the removal of keys and fields that are due. Returns whether it did.
    /// `groups_behind` counts the groups of the core that have many of those.
    pub(crate) fn propose_due_expiry(&mut self, clocks: &Clocks, groups_behind: usize) -> bool {
        let now = self.now(clocks);
        let is_due = self.store.buckets_due(now) > 0;
        // Commands may have removed the keys that the last clock entry left.
        self.time.set_behind_expiry(is_due && self.time.is_behind_expiry());
        let may_propose = self.can_stamp() && self.pending_clock().is_none();
        let share = CORE_SWEEP_KEYS.checked_div(groups_behind).unwrap_or(0);
        let count = share.max(SWEEP_KEYS);
        self.sweep_in_background(now, count, groups_behind)
            | (is_due && may_propose && self.propose_sweep(now, count).is_some())
    }

    /// Proposes a clock entry; `None` if this replica does not lead or may not propose now.
    pub(crate) fn propose_clock(&mut self, now: LogClock) -> Option<LogIndex> {
        self.propose_sweep(now, SWEEP_KEYS)
    }

    fn propose_sweep(&mut self, now: LogClock, keys: usize) -> Option<LogIndex> {
        // The first log time is on its way: what the log clock shows now is not log time.
        if !self.has_log_time() && self.gives_time() {
            return None;
        }
        if let Some((index, _)) = self.pending_clock().filter(|&(_, stamp)| stamp >= now.log) {
            return Some(index);
        }
        let slot = SlotId::new(0).expect("slot 0 exists");
        let due = self.store.buckets_due(now).max(1);
        let header = Header::new(Op::Clock, slot, WallMillis(now.log));
        let clock = header.with_sweep_limit(keys.div_ceil(due)).encode(&[]);
        let position = self.propose_own(&clock)?;
        self.time.note_clock_proposed(position, now.log);
        Some(position.index)
    }

    fn pending_clock(&self) -> Option<(LogIndex, u64)> {
        self.time.pending_clock(self.raft.term(), self.applied())
    }

    /// Returns whether consensus has taken it.
    fn propose_time(&mut self, log: u64, ahead: i64) -> bool {
        let slot = SlotId::new(0).expect("slot 0 exists");
        let header = Header::new(Op::Time, slot, WallMillis(log));
        let time = header.with_wall_ahead_ms(ahead).encode(&[]);
        let Some(position) = self.propose_own(&time) else { return false };
        self.time.note_time_proposed(position);
        true
    }
}
