//! What the logs of all shards show of transactions, and what follows from that.
//!
//! No clock is compared. The only order between shards is that of the protocol: all prepares of a
//! transaction are committed before any entry that commits it is appended.

use std::collections::{BTreeMap, BTreeSet};

use coracle_raft::{GroupId, LogIndex};

use super::report::{KEYS_MAX, Reason, Transaction};
use crate::command::encoding::{CommandView, Op};
use crate::command::transaction_id::{TransactionId, decode_slots};
use crate::command::two_phase::{COMMIT, LOCKS_AHEAD, WAITS, WITHDRAWS};
use crate::planted::{Bug, planted};
use crate::store::Store;
use crate::{ClusterMap, SlotId};

/// How far the log of a shard can be relied on.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Coverage {
    /// The shard has the effect of all committed entries.
    pub(super) is_complete: bool,
    /// Its first entries are only in snapshots.
    pub(super) is_compacted: bool,
    /// Later ones are lost.
    pub(super) has_gaps: bool,
    /// Entries up to here are committed.
    pub(super) commit: LogIndex,
}

/// What one shard shows of a transaction.
#[derive(Debug, Default)]
struct Trace {
    /// The prepare with its changes; an earlier one may have taken locks only.
    prepared: Option<LogIndex>,
    /// That entry is in the log, and not only in a snapshot.
    is_logged: bool,
    /// It is final, so an inquiry does not end it.
    is_final: bool,
    /// Its witness has it at the end of the log, without an outcome.
    has_vote: bool,
    /// The first entry with an outcome.
    ended: Option<LogIndex>,
    is_committed: bool,
    /// Its prepare was given up, because the entry with the outcome is lost.
    is_dropped: bool,
    /// It is staged, and pieces may be missing.
    is_partial: bool,
}

impl Trace {
    /// An abort counts only behind a prepare: late questions about a forgotten commit look alike.
    const fn is_aborted(&self) -> bool {
        self.is_dropped || (self.prepared.is_some() && self.ended.is_some() && !self.is_committed)
    }

    fn committed(&self) -> Option<LogIndex> {
        self.ended.filter(|_| self.is_committed)
    }
}

#[derive(Debug, Default)]
struct Traces {
    shards: Vec<(GroupId, Trace)>,
    /// Known if the deciding bucket has a final prepare, or has been asked to commit.
    participants: Option<Vec<SlotId>>,
    /// Some of the keys that it changes.
    keys: Vec<Box<[u8]>>,
    has_more_keys: bool,
}

impl Traces {
    fn get(&self, shard: GroupId) -> Option<&Trace> {
        self.shards.iter().find(|(id, _)| *id == shard).map(|(_, trace)| trace)
    }

    fn of(&mut self, shard: GroupId) -> &mut Trace {
        let at = self.shards.iter().position(|(id, _)| *id == shard).unwrap_or_else(|| {
            self.shards.reserve_exact(1);
            self.shards.push((shard, Trace::default()));
            self.shards.len() - 1
        });
        &mut self.shards[at].1
    }

    fn commits(&self) -> impl Iterator<Item = (GroupId, LogIndex)> {
        self.shards.iter().filter_map(|(id, trace)| Some((*id, trace.committed()?)))
    }

    /// Whether all witnesses have their prepares, so that its client may have had its reply.
    fn has_all_votes(&self, decider: GroupId) -> bool {
        let count = self.shards.iter().filter(|(_, it)| it.has_vote).count();
        self.get(decider).is_some_and(|it| it.has_vote)
            && self.participants.as_ref().is_some_and(|all| all.len() == count)
            && !planted(Bug::SalvageSkipsUndecided)
    }

    fn prepares(&self) -> impl Iterator<Item = (GroupId, LogIndex, &Trace)> {
        self.shards.iter().filter_map(|(id, trace)| Some((*id, trace.prepared?, trace)))
    }
}

/// The traces of all transactions.
#[derive(Debug, Default)]
pub(super) struct History {
    transactions: BTreeMap<TransactionId, Traces>,
}

impl History {
    pub(super) fn note_entry(&mut self, shard: GroupId, index: LogIndex, view: &CommandView<'_>) {
        let commits = view.flags & COMMIT != 0;
        match (view.op, view.txn_id()) {
            (Op::Forget, _) => {
                for (txn_id, _) in view.forgotten() {
                    self.note_end(shard, index, txn_id, true);
                }
            }
            (Op::Prepare | Op::Stage, Some(txn_id)) => {
                self.note_prepare(shard, index, txn_id, view, true);
                if view.is_final_prepare() && view.slot == txn_id.decider {
                    self.transactions.entry(txn_id).or_default().participants =
                        Some(view.witnesses());
                }
            }
            (Op::Finish, Some(txn_id)) => drop(self.note_end(shard, index, txn_id, commits)),
            (Op::Decide, Some(txn_id)) if view.flags & (COMMIT | WITHDRAWS) == 0 => {
                let trace = self.transactions.entry(txn_id).or_default().of(shard);
                if trace.prepared.is_some_and(|it| it < index) && !trace.is_final {
                    trace.ended.get_or_insert(index);
                }
            }
            // The bucket may have refused it. If not, the decision is still in its table, or a
            // later entry forgets it.
            (Op::Decide, Some(txn_id)) => {
                let traces = self.note_end(shard, index, txn_id, false);
                if commits {
                    traces.participants = decode_slots(view.arg(1));
                }
            }
            _ => {}
        }
    }

    pub(super) fn note_tables(&mut self, shard: GroupId, store: &Store) {
        for bucket in store.buckets() {
            let table = bucket.transactions();
            for (&txn_id, it) in table.prepared().iter() {
                self.note_prepare(shard, it.index, txn_id, &it.command.view(), false);
            }
            for (&txn_id, it) in table.staged().iter() {
                for piece in it.pieces().map(CommandView::of_stored) {
                    self.note_prepare(shard, it.index, txn_id, &piece, false);
                }
                if let Some(is_committed) = it.outcome {
                    // The entry of the outcome is not known, and a later one claims less.
                    self.note_end(shard, it.index.max(bucket.base.index), txn_id, is_committed);
                }
            }
            for (&txn_id, it) in table.decided() {
                let traces = self.note_end(shard, it.index, txn_id, true);
                if bucket.has_slot(txn_id.decider) {
                    traces.participants = Some(it.participants.clone());
                }
            }
        }
    }

    /// Notes the final prepares that are left when the whole log is applied.
    pub(super) fn note_votes(&mut self, shard: GroupId, store: &Store) {
        for bucket in store.buckets() {
            for (&txn_id, it) in
                bucket.transactions().prepared().iter().filter(|it| it.1.is_final())
            {
                let traces = self.transactions.entry(txn_id).or_default();
                traces.of(shard).has_vote = true;
                if bucket.has_slot(txn_id.decider) {
                    traces.participants = Some(it.command.view().witnesses());
                }
            }
        }
    }

    pub(super) fn note_dropped(&mut self, shard: GroupId, txn_id: TransactionId) {
        self.transactions.entry(txn_id).or_default().of(shard).is_dropped = true;
    }

    pub(super) fn note_partial(&mut self, shard: GroupId, txn_id: TransactionId) {
        self.transactions.entry(txn_id).or_default().of(shard).is_partial = true;
    }

    fn note_prepare(
        &mut self,
        shard: GroupId,
        index: LogIndex,
        txn_id: TransactionId,
        view: &CommandView<'_>,
        is_logged: bool,
    ) {
        if view.flags & (WAITS | LOCKS_AHEAD) != 0 && view.parts().all(|part| part.op == Op::Exists)
        {
            return;
        }
        let traces = self.transactions.entry(txn_id).or_default();
        let trace = traces.of(shard);
        (trace.prepared, trace.is_logged) = (Some(index), trace.is_logged || is_logged);
        trace.is_final |= view.is_final_prepare();
        for part in view.parts().filter(|part| !matches!(part.op, Op::Unchanged | Op::Exists)) {
            if !traces.has_more_keys && !traces.keys.iter().any(|key| **key == *part.key()) {
                match traces.keys.len() < KEYS_MAX {
                    true => traces.keys.push(part.key().into()),
                    false => traces.has_more_keys = true,
                }
            }
        }
    }

    fn note_end(
        &mut self,
        shard: GroupId,
        index: LogIndex,
        txn_id: TransactionId,
        is_committed: bool,
    ) -> &mut Traces {
        let traces = self.transactions.entry(txn_id).or_default();
        let trace = traces.of(shard);
        trace.ended.get_or_insert(index);
        trace.is_committed |= is_committed;
        traces
    }

    pub(super) fn is_committed(&self, txn_id: TransactionId, map: &ClusterMap) -> bool {
        let decider = map.group_of_slot(txn_id.decider);
        let traces = self.transactions.get(&txn_id);
        traces.is_some_and(|it| it.commits().next().is_some() || it.has_all_votes(decider))
    }

    /// The transactions that are `open` at the end of a log, and those that may be torn. `coverage`
    /// is by shard.
    pub(super) fn judge<'a>(
        &'a self,
        map: &'a ClusterMap,
        coverage: Vec<Coverage>,
        open: &'a BTreeSet<TransactionId>,
    ) -> impl Iterator<Item = Transaction> {
        let order = Order::of(self, coverage);
        self.transactions.iter().filter_map(move |(txn_id, traces)| {
            let (decider, was_open) = (map.group_of_slot(txn_id.decider), open.contains(txn_id));
            let nearest = traces.commits().map(|it| it.0).min_by_key(|&it| it != decider);
            let (reason, doubted) = match nearest {
                Some(shard) => (Reason::Committed(shard), order.lacking(map, decider, traces)),
                None if !was_open => return None,
                None if traces.has_all_votes(decider) => {
                    (Reason::Prepared, order.lacking(map, decider, traces))
                }
                None => match traces.shards.iter().find(|(_, trace)| trace.is_aborted()) {
                    Some(&(shard, _)) => {
                        (Reason::Aborted(shard), order.hiding(map, decider, traces))
                    }
                    None => (Reason::Undecided, order.hiding(map, decider, traces)),
                },
            };
            (was_open || !doubted.is_empty()).then(|| Transaction {
                id: format!("{:016x}-{}", txn_id.coordinator, txn_id.number),
                was_open,
                reason,
                doubted,
                keys: traces.keys.iter().map(|key| key.to_vec()).collect(),
                has_more_keys: traces.has_more_keys,
            })
        })
    }
}

/// The order between the logs of different shards, as far as transactions show it.
struct Order {
    coverage: Vec<Coverage>,
    /// For `(a, b)`: `b` has all entries that were committed before this one of `a` was.
    passed: BTreeMap<(GroupId, GroupId), LogIndex>,
    /// For `(a, b)`: the log of `a` begins before this entry of `b` was appended.
    begun: BTreeMap<(GroupId, GroupId), LogIndex>,
}

impl Order {
    fn of(history: &History, mut coverage: Vec<Coverage>) -> Self {
        let committed = || history.transactions.values().filter(|it| it.commits().next().is_some());
        for (shard, index, _) in committed().flat_map(Traces::prepares) {
            let commit = &mut coverage[shard.get() as usize].commit;
            *commit = index.max(*commit);
        }
        let mut order = Self { coverage, passed: BTreeMap::new(), begun: BTreeMap::new() };
        for traces in committed() {
            for (a, prepared, trace) in traces.prepares() {
                for (b, ended) in traces.commits() {
                    // A deposed leader appends entries without having all earlier ones.
                    if ended <= order.coverage(b).commit {
                        let passed = order.passed.entry((a, b)).or_default();
                        *passed = prepared.max(*passed);
                    }
                    if trace.is_logged {
                        let begun = order.begun.entry((a, b)).or_insert(ended);
                        *begun = ended.min(*begun);
                    }
                }
            }
        }
        order
    }

    fn coverage(&self, shard: GroupId) -> Coverage {
        self.coverage[shard.get() as usize]
    }

    fn shards(&self) -> impl Iterator<Item = GroupId> {
        (0..).take(self.coverage.len()).map(GroupId::new)
    }

    /// The shards that may lack their part of a committed transaction.
    fn lacking(&self, map: &ClusterMap, decider: GroupId, traces: &Traces) -> Vec<GroupId> {
        let has_it = |shard: GroupId| {
            let (coverage, trace) = (self.coverage(shard), traces.get(shard));
            let has_ended = trace.and_then(Trace::committed).is_some_and(|index| {
                index <= coverage.commit || (shard == decider && traces.participants.is_some())
            });
            let has_passed = |(other, index)| self.passed.get(&(other, shard)) > Some(&index);
            !trace.is_some_and(|it| it.is_aborted() || it.is_partial)
                && (coverage.is_complete
                    || trace.is_some_and(|it| it.prepared.is_some())
                    || (!coverage.has_gaps && (has_ended || traces.commits().any(has_passed))))
        };
        let involved: BTreeSet<_> = match &traces.participants {
            Some(slots) => slots.iter().map(|&it| map.group_of_slot(it)).chain([decider]).collect(),
            None => self.shards().collect(),
        };
        involved.into_iter().filter(|&shard| !has_it(shard)).collect()
    }

    /// The shards that may have committed a transaction without a trace of that.
    fn hiding(&self, map: &ClusterMap, decider: GroupId, traces: &Traces) -> Vec<GroupId> {
        let is_complete = |shard| self.coverage(shard).is_complete;
        // A transaction that has only taken locks shows no prepare, so it names no participant.
        let has_complete_participant = traces.prepares().any(|(shard, ..)| is_complete(shard))
            || self.shards().all(is_complete);
        // A decision is forgotten only when all participants have committed the outcome.
        if is_complete(decider) && has_complete_participant {
            // Witnesses commit before the deciding bucket knows, but keep their decisions so long.
            let is_undecided = traces.get(decider).is_some_and(|it| it.has_vote);
            let witnesses = traces.participants.iter().flatten().filter(|_| is_undecided);
            let shards = witnesses.map(|&it| map.group_of_slot(it));
            return shards.filter(|&it| self.coverage(it).has_gaps).collect();
        }
        let may_hide = |&shard: &GroupId| {
            let coverage = self.coverage(shard);
            let shows_all = traces.prepares().any(|(other, index, _)| {
                other == shard || self.begun.get(&(shard, other)).is_some_and(|&it| it < index)
            });
            coverage.has_gaps || (coverage.is_compacted && !shows_all)
        };
        self.shards().filter(may_hide).collect()
    }
}
