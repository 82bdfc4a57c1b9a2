//! Log time: the monotonic clock of a group by which keys expire, derived from the clocks of all
//! nodes.
//!
//! Boot clocks measure how long something takes: nobody sets them. Which Unix time it is say the
//! wall clocks of a majority of the nodes, and one that is wrong does not count.
//!
//! Between the entries that carry it ([`crate::store::LogClock`]), log time runs by the boot clock
//! of the leader. It must never leap forward, or keys with a time to live would die early. So a
//! leader settles once per term what time it is, before it gives any time to live, and stays with
//! that. It has applied all entries of earlier terms then, and goes on with the time of the last
//! leader that wrote one down: leaders tell theirs, and what was true when it left is not ahead
//! when it arrives. Where nobody knows that time any more, because all replicas were down, the wall
//! clocks of a majority say how long it was. If they do not agree, no time has passed.
//!
//! The time of a later leader may be behind that of an earlier one, so times are told with the term
//! they are from, and the newest term counts.

pub(crate) mod clocks;
mod stamps;

use coracle_raft::{LogIndex, LogPosition, Term};

use crate::command::encoding::{CommandView, Op};
use crate::command::flags::TIMED;
use crate::group::time::clocks::Clocks;
use crate::store::LogClock;

/// Boot clocks run at the same rate to within one part in so many. A follower that becomes the
/// leader subtracts that much, so that it is not ahead of the last one.
const DRIFT_PARTS: u64 = 500;

/// For so many ticks a leader that cannot know log time waits for wall clocks that agree.
const AGREEMENT_TICKS: u32 = 20;

/// The log clock at a command, given the one `before` it.
pub(crate) fn clock_with(before: LogClock, view: &CommandView<'_>) -> LogClock {
    match (view.op, before.ahead) {
        (Op::Time, Some(_)) => {
            LogClock { ahead: Some(view.wall_ahead_ms()), ..before.at(view.at.0) }
        }
        (Op::Time, None) => LogClock { log: view.at.0, ahead: Some(view.wall_ahead_ms()) },
        (Op::Clock, _) | (_, None) => before.at(view.at.0),
        // Other stamps are those of wall clocks, of whatever node.
        _ if view.flags & TIMED != 0 => before.at(view.at.0),
        _ => before,
    }
}

/// Whether an entry carries log time.
pub(crate) const fn is_stamped(view: &CommandView<'_>) -> bool {
    matches!(view.op, Op::Time | Op::Clock) || view.flags & TIMED != 0
}

/// Log time as one replica knows it. Where a method takes `leads_in`, that is the term in which the
/// replica leads, if it does.
///
/// Invariant: once a leader has settled the time of its term, only its boot clock moves it. Until
/// then the leader shows no later time than its log does.
#[derive(Debug, Default)]
pub(super) struct LogTime {
    running: Running,
    /// The ticks that this replica has led without knowing the time.
    waited_ticks: u32,
    /// The term of the newest applied entry that may say what log time it is.
    stamped_in: Term,
    /// The newest applied [`Op::Time`], which may have changed the expiry of any key.
    changed_at: LogIndex,
    /// The newest [`Op::Clock`] proposed here, and its stamp.
    clock_proposed: (LogPosition, u64),
    /// The newest [`Op::Time`] proposed here.
    time_proposed: LogPosition,
    /// The newest clock entry left keys that are due.
    is_behind_expiry: bool,
    mending: Mending,
}

/// When a leader puts small errors of its Unix time right.
#[derive(Debug, Default)]
struct Mending {
    /// The end of the log at the last comparison. A group whose log still ends there is idle.
    compared_at: LogIndex,
    /// No earlier than this, by the boot clock.
    not_before: u64,
    /// There is an error, which waits for a write.
    is_due: bool,
    is_disk_full: bool,
}

/// A correction of Unix time, which its leader shows from the moment that it proposes it.
#[derive(Clone, Copy, Debug)]
struct Correction {
    ahead: i64,
    /// Unix time stands still at this until the corrected one has caught up.
    floor: u64,
}

impl Correction {
    #[cold]
    fn clock_at(self, log: u64) -> LogClock {
        let least = self.floor.cast_signed().saturating_sub_unsigned(log);
        LogClock { log, ahead: Some(self.ahead.max(least)) }
    }
}

/// Log time between the entries that carry it.
#[derive(Debug, Default)]
struct Running {
    /// The term of the leader whose time this is; 0 if none is known.
    term: Term,
    /// What it was when the boot clock showed `since`.
    log: u64,
    since: u64,
    /// This replica is that leader.
    is_own: bool,
    /// The other replicas have been told the time of this one.
    is_told: bool,
    correction: Option<Correction>,
}

impl LogTime {
    /// The time of a group that begins in `term` with buckets of this one. What a later leader has
    /// told would pass for that of the new group's leader.
    pub(super) fn for_child(&self, term: Term) -> Self {
        let Running { term: told_in, log, since, .. } = self.running;
        let running = match told_in <= term {
            true => Running { term: told_in, log, since, ..Running::default() },
            false => Running::default(),
        };
        Self { running, changed_at: self.changed_at, ..Self::new(self.stamped_in) }
    }

    /// For a replica whose last applied entry is of this term.
    pub(super) fn new(stamped_in: Term) -> Self {
        Self { stamped_in, ..Self::default() }
    }

    /// Records that an applied entry or snapshot of `term` may carry log time.
    pub(super) const fn note_stamp(&mut self, term: Term) {
        self.stamped_in = term;
    }

    pub(super) const fn note_change(&mut self, index: LogIndex) {
        self.changed_at = index;
    }

    pub(super) const fn changed_at(&self) -> LogIndex {
        self.changed_at
    }

    /// The clock `shown` by the applied entries, extrapolated to now.
    #[inline(always)]
    pub(super) fn now(&self, shown: LogClock, leads_in: Option<Term>, clocks: &Clocks) -> LogClock {
        if shown.ahead.is_none() {
            shown.at(clocks.wall())
        } else if leads_in.is_some() && !self.is_settled(leads_in) {
            // What is known may be the time of an earlier leader, and ahead of the last one's.
            shown
        } else if let Some(correction) = self.running.correction.filter(|_| leads_in.is_some()) {
            correction.clock_at(shown.log.max(self.at(clocks.boot)))
        } else {
            shown.at(self.at(clocks.boot))
        }
    }

    /// Log time when the boot clock shows `boot`.
    pub(super) const fn at(&self, boot: u64) -> u64 {
        self.running.log.saturating_add(boot.saturating_sub(self.running.since))
    }

    /// Whether this replica leads, and has settled what time it is in its term.
    pub(super) fn is_settled(&self, leads_in: Option<Term>) -> bool {
        self.running.is_own && leads_in == Some(self.running.term)
    }

    /// Sets log time to `log`, as leader of `term`.
    pub(super) const fn settle(&mut self, term: Term, log: u64, boot: u64) {
        self.running =
            Running { term, log, since: boot, is_own: true, is_told: false, correction: None };
        self.mending.not_before = 0;
        self.waited_ticks = 0;
    }

    /// Whether the other replicas have been sent the time since it was settled.
    const fn is_told(&self) -> bool {
        self.running.is_told
    }

    const fn note_told(&mut self) {
        self.running.is_told = true;
    }

    /// A lower bound on log time, and the term of the leader whose time it is.
    pub(super) fn known(&self, boot: u64) -> Option<(Term, u64)> {
        (self.running.term.get() > 0).then(|| (self.running.term, self.at_least(boot)))
    }

    /// Takes the lower bound `log` from another replica, by the leader of `term`.
    pub(super) fn hear(&mut self, (term, log): (Term, u64), leads_in: Option<Term>, boot: u64) {
        if !self.is_settled(leads_in) && (term, log) > (self.running.term, self.at_least(boot)) {
            self.running = Running { term, log, since: boot, is_own: false, ..self.running };
        }
    }

    /// A lower bound on the time of the last leader that wrote one into the log, if that is known.
    fn inherited(&self, boot: u64) -> Option<u64> {
        (self.running.term >= self.stamped_in).then(|| self.at_least(boot))
    }

    /// Whether this replica still waits to learn the time.
    fn is_awaited(&self, leads_in: Option<Term>) -> bool {
        match leads_in {
            // A leader with a full disk cannot log that time stood still, and must serve reads.
            Some(_) => !self.is_settled(leads_in) && !self.has_waited_enough(),
            None => self.running.term.get() == 0,
        }
    }

    /// Counts a tick in which this leader has not known the time.
    pub(super) const fn wait(&mut self) {
        self.waited_ticks = self.waited_ticks.saturating_add(1);
    }

    const fn stop_waiting(&mut self) {
        self.waited_ticks = 0;
    }

    /// Whether this leader gives up waiting for wall clocks that agree.
    const fn has_waited_enough(&self) -> bool {
        self.waited_ticks > AGREEMENT_TICKS
    }

    const fn note_clock_proposed(&mut self, position: LogPosition, stamp: u64) {
        self.clock_proposed = (position, stamp);
    }

    /// The index and stamp of the newest [`Op::Clock`], if it is of `term` and not yet applied.
    fn pending_clock(&self, term: Term, applied: LogIndex) -> Option<(LogIndex, u64)> {
        let (position, stamp) = self.clock_proposed;
        (position.term == term && position.index > applied).then_some((position.index, stamp))
    }

    const fn note_time_proposed(&mut self, position: LogPosition) {
        self.time_proposed = position;
    }

    /// Shows a correction that was just proposed, but no Unix time before `floor`.
    const fn begin_correction(&mut self, ahead: i64, floor: u64) {
        self.running.correction = Some(Correction { ahead, floor });
    }

    /// Shows the log clock as it is.
    const fn drop_correction(&mut self) {
        self.running.correction = None;
    }

    /// Ends an applied correction if the log clock has caught up with what was shown.
    fn end_correction(&mut self, wall: u64) {
        self.running.correction.take_if(|it| it.floor <= wall);
    }

    /// Whether an [`Op::Time`] of `term` is not yet applied.
    fn has_pending_time(&self, term: Term, applied: LogIndex) -> bool {
        self.time_proposed.term == term && self.time_proposed.index > applied
    }

    /// Whether the newest clock entry left keys that are due.
    pub(super) const fn is_behind_expiry(&self) -> bool {
        self.is_behind_expiry
    }

    pub(super) const fn set_behind_expiry(&mut self, is_behind: bool) {
        self.is_behind_expiry = is_behind;
    }

    /// A lower bound on log time, whichever boot clock is the faster one.
    const fn at_least(&self, boot: u64) -> u64 {
        let passed = boot.saturating_sub(self.running.since);
        let lost = if self.running.is_own { 0 } else { passed.div_ceil(DRIFT_PARTS) };
        self.running.log.saturating_add(passed - lost)
    }
}

#[cfg(test)]
mod tests {
    use coracle_raft::NodeId;

    use super::*;
    use crate::testing::map_of;

    const SHOWN: LogClock = LogClock { log: 1000, ahead: Some(0) };

    const fn term(number: u64) -> Term {
        Term::new(number)
    }

    fn now(time: &LogTime, leads_in: Option<Term>, boot: u64) -> u64 {
        let mut clocks = Clocks::new(NodeId::new(1), &map_of(3, 1, 4, 1));
        clocks.boot(boot);
        time.now(SHOWN, leads_in, &clocks).log
    }

    #[test]
    fn a_leader_shows_its_log_until_it_settles_and_then_follows_only_its_boot_clock() {
        let (mut time, leads) = (LogTime::new(term(2)), Some(term(3)));
        time.hear((term(2), 5000), leads, 0);
        assert_eq!((now(&time, None, 10), now(&time, leads, 10)), (5010, 1000));

        time.settle(term(3), 5000, 10);
        time.hear((term(3), 9000), leads, 20);
        assert_eq!(now(&time, leads, 30), 5020);
        assert_eq!(now(&time, Some(term(4)), 30), 1000, "each term settles anew");
    }

    #[test]
    fn the_newest_term_counts_though_its_time_is_earlier() {
        let mut time = LogTime::default();
        assert_eq!(time.known(0), None);
        for heard in [(2, 5000), (3, 4000), (2, 6000), (3, 3000)] {
            time.hear((term(heard.0), heard.1), None, 0);
        }
        assert_eq!(time.known(0), Some((term(3), 4000)));
    }

    #[test]
    fn only_the_last_writer_is_inherited_from_and_its_clock_may_be_slower() {
        let mut time = LogTime::new(term(3));
        time.hear((term(2), 5000), None, 0);
        assert_eq!(time.inherited(1000), None);
        time.hear((term(3), 5000), None, 0);
        assert_eq!(time.inherited(1000), Some(6000 - 1000 / DRIFT_PARTS));
        time.note_stamp(term(4));
        assert_eq!(time.inherited(1000), None);
    }

    #[test]
    fn a_leader_waits_for_the_time_only_for_a_while() {
        let (mut time, leads) = (LogTime::default(), Some(term(2)));
        (0..AGREEMENT_TICKS).for_each(|_| time.wait());
        assert!(time.is_awaited(leads));
        time.wait();
        assert!(!time.is_awaited(leads) && time.is_awaited(None));
    }

    #[test]
    fn a_clock_entry_is_pending_until_it_is_applied_or_its_term_ends() {
        let (mut time, index) = (LogTime::default(), LogIndex::new(7));
        time.note_clock_proposed(LogPosition { term: term(2), index }, 5000);
        assert_eq!(time.pending_clock(term(2), index.prev()), Some((index, 5000)));
        assert_eq!(time.pending_clock(term(2), index), None);
        assert_eq!(time.pending_clock(term(3), index.prev()), None);
    }
}
