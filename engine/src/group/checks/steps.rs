//! The steps of a consistency check in a group: the leader periodically appends a check entry; each
//! replica that applies it sends the digests of its buckets at that index to all others; each
//! compares them ([`crate::group::checks`]).
//!
//! A replica that has diverged serves nothing of the group: no reads, no answers that depend on
//! what it holds, no snapshots. If it leads, it hands the leadership to a replica that is not known
//! to have diverged.

use coracle_raft::LogIndex;

use crate::api::peer::PeerMessage;
use crate::command::encoding::{Header, Op};
use crate::command::flags::TIMED;
use crate::group::Group;
use crate::group::blocked::BlockedStep;
use crate::group::checks::DigestReport;
use crate::group::time::clocks::Clocks;
use crate::group::turn::Turn;
use crate::planted::{Bug, planted};
use crate::snapshot::consistency_state::{ConsistencyState, Standing};
use crate::snapshot::state_queue::StateQueue;
use crate::store::Bucket;
use crate::{Divergence, SlotId, WallMillis};

/// A new leader checks after this part of the interval.
const FIRST_PART: u64 = 4;

impl Group {
    /// Whether this replica's data may be served to clients.
    pub(crate) fn may_serve(&self) -> bool {
        match self.checks.standing() {
            _ if self.unknown_entry().is_some() => false,
            Standing::Agreed => true,
            Standing::Undecided => self.leads(),
            Standing::Diverged => planted(Bug::DivergedReplicaServes),
        }
    }

    /// As leader: proposes a check if one is due.
    ///
    /// It also writes down what time it is. In a group that is idle nothing else does, and if all
    /// replicas go down and wall clocks do not agree, keys live on from what was written down.
    pub(crate) fn tick_checks(&mut self, tick: u64, interval: u64, clocks: &Clocks) {
        if !self.leads() {
            self.checks.due = None;
            return;
        }
        let spread = u64::from(self.id.get()) % (interval / FIRST_PART + 1);
        let first = tick + interval / FIRST_PART + spread;
        if tick < *self.checks.due.get_or_insert(first) {
            return;
        }
        let slot = SlotId::new(0).expect("slot 0 exists");
        let (at, flags) = self.shared_time(clocks).map_or((0, 0), |at| (at, TIMED));
        let check = Header::new(Op::Check, slot, WallMillis(at)).with_flags(flags).encode(&[]);
        // Refused while too much is uncommitted: then at the next tick.
        if self.propose_own(&check).is_some() {
            self.checks.schedule(tick + interval);
        }
    }

    /// Begins the check at `index`, once everything before it is applied or queued in a blocked
    /// bucket.
    pub(crate) fn check_applied(&mut self, index: LogIndex, turn: &mut Turn<'_, '_>) {
        let (mut buckets, mut waiting) = (Vec::new(), 0);
        for at in 0..self.store.buckets().len() {
            let bucket = &self.store.buckets()[at];
            let there = bucket.base.index <= index;
            if self.blocked.holds(at) {
                waiting += 1;
                buckets.push(None);
                self.blocked.push(at, BlockedStep::Check { index });
            } else {
                buckets.push(there.then(|| bucket.digest()));
            }
        }
        let clock = (!self.store.is_ahead_of(index)).then(|| self.store.clock().digest());
        let report = DigestReport { index, clock, buckets };
        if let Some(report) = self.checks.begin(report, waiting) {
            self.broadcast_digests(report, turn);
        }
    }

    /// Adds the digest of a blocked bucket that has reached the check at `index`.
    pub(crate) fn check_reached(&mut self, index: LogIndex, at: usize, turn: &mut Turn<'_, '_>) {
        // A snapshot may have replaced it meanwhile.
        let bucket = Some(&self.store.buckets()[at]).filter(|it| it.base.index <= index);
        if let Some(report) = self.checks.put(index, at, bucket.map(Bucket::digest)) {
            self.broadcast_digests(report, turn);
        }
    }

    /// Tells the other replicas what this one holds.
    fn broadcast_digests(&mut self, report: DigestReport, turn: &mut Turn<'_, '_>) {
        let (payload, index) = (report.encode(self.id), report.index);
        let me = self.raft.node();
        for node in self.members().into_iter().filter(|&node| node != me) {
            let message = PeerMessage::Digests(payload.clone());
            turn.effects.sends.push((turn.map.replica_at(self.id, node), message));
        }
        turn.tally.checks += 1;
        if self.checks.take(me, report) {
            self.compare(index, turn.state, &mut turn.effects.divergences);
        }
    }

    /// Compares the digests that the replicas have reported for `index`.
    pub(crate) fn compare(
        &mut self,
        index: LogIndex,
        state: &mut StateQueue,
        reports: &mut Vec<Divergence>,
    ) {
        // Learners may never apply that entry, so they must not be needed for a majority.
        let (ids, voters) = ((self.id, self.raft.node()), &self.raft.membership_at(index).voters);
        let before = self.checks.standing();
        if let Some(mut report) = self.checks.compare(ids, voters, index) {
            let ids = self.store.buckets();
            report.buckets.iter_mut().for_each(|at| *at = ids[usize::from(at.0)].id);
            reports.push(report);
        }
        if self.checks.standing() != before {
            state.push_consistency_state(self.id, self.checks.state());
        }
    }

    /// The divergence that was recorded before the last restart, if any.
    pub(crate) fn remembered(&self) -> Option<Divergence> {
        let ConsistencyState { standing, index } = self.checks.state();
        let me = self.raft.node();
        (standing != Standing::Agreed).then(|| Divergence {
            group: self.id,
            index,
            standing,
            diverged: Vec::from_iter(self.checks.has_diverged(me).then_some(me)),
            digests: Vec::new(),
            buckets: Vec::new(),
            bucket_count: 0,
            clock_differs: false,
        })
    }
}
