//! The groups with a replica on one core.

use std::cell::Cell;
use std::ops::{Index, IndexMut};

use coracle_raft::{Drain, GroupId, NodeId, Term};

use crate::group::Group;
use crate::store::{Finished, Totals};

/// Whether a group gets ticks, see [`super::cluster::quiescence`]. This is kept apart from the
/// groups, so that looking at thousands of them touches little memory.
#[derive(Debug)]
pub(super) enum Activity {
    Awake { since: u64 },
    Leads { term: Term, followers: Box<[NodeId]> },
    Follows { leader: NodeId, term: Term, heard: u64 },
}

/// A cached aggregate over all groups, valid until one of them changes.
#[derive(Default)]
pub(super) struct Memo<T>(Cell<Option<(u64, T)>>);

impl<T: Copy> Memo<T> {
    pub(super) fn get(&self, groups: &Groups, compute: impl FnOnce() -> T) -> T {
        let known = self.0.get().filter(|&(changes, _)| changes == groups.changes);
        let value = known.map_or_else(compute, |(_, value)| value);
        self.0.set(Some((groups.changes, value)));
        value
    }
}

/// The groups of a core by id, and the lists of those that may have work.
pub(super) struct Groups {
    /// `None` for groups without a replica here.
    by_id: Vec<Option<Box<Group>>>,
    /// The groups with a replica here, in ascending order.
    ids: Vec<GroupId>,
    /// Groups that may have work, each once.
    dirty: Vec<GroupId>,
    /// Groups whose work waits for the next batch of the log, each once; and the same by number.
    for_batch: Vec<GroupId>,
    is_for_batch: Vec<bool>,
    /// Shards without another replica commit eagerly.
    pub(super) are_eager: bool,
    /// Sums over the shards.
    totals: Totals,
    /// Reads that wait in any group.
    reads_open: usize,
    /// The memory of all journals.
    journal_bytes: usize,
    /// By the number of the group.
    activities: Vec<Activity>,
    ticks: u64,
    /// Counts how often a group may have been changed.
    changes: u64,
}

impl Groups {
    /// `count` is the number of groups in the cluster, the controller included.
    pub(super) fn new(count: u32) -> Self {
        let by_id = (0..count).map(|_| None).collect();
        Self {
            by_id,
            ids: Vec::new(),
            dirty: Vec::new(),
            for_batch: Vec::new(),
            is_for_batch: vec![false; count as usize],
            are_eager: false,
            totals: Totals::default(),
            reads_open: 0,
            journal_bytes: 0,
            activities: (0..count).map(|_| Activity::Awake { since: 0 }).collect(),
            ticks: 0,
            changes: 0,
        }
    }

    pub(super) fn insert(&mut self, group: Group) {
        let id = group.id;
        assert!(!self.contains(id), "{id} has a replica here already");
        self.recount(id, &Totals::default(), group.store.totals());
        self.ids.insert(self.ids.partition_point(|&other| other < id), id);
        self.by_id[id.get() as usize] = Some(Box::new(group));
        self.mark(id);
    }

    pub(super) fn remove(&mut self, id: GroupId) -> Group {
        self.wake(id);
        self.changes += 1;
        let group = *self.by_id[id.get() as usize].take().expect("the group is here");
        self.ids.retain(|&other| other != id);
        self.dirty.retain(|&other| other != id);
        self.recount(id, group.store.totals(), &Totals::default());
        self.reads_open -= group.reads_open();
        self.journal_bytes -= group.journal().bytes();
        group
    }

    /// All groups but the controller.
    pub(super) fn shards(&self) -> impl Iterator<Item = &Group> {
        self.iter().filter(|group| self.is_shard(group.id))
    }

    /// The ids of the groups, in ascending order.
    pub(super) fn ids(&self) -> Vec<GroupId> {
        self.ids.clone()
    }

    /// The group with the next higher id.
    pub(super) fn next_after(&self, id: GroupId) -> Option<GroupId> {
        let next = self.ids.partition_point(|&other| other <= id);
        self.ids.get(next).copied()
    }

    pub(super) fn get(&self, id: GroupId) -> Option<&Group> {
        self.by_id.get(id.get() as usize)?.as_deref()
    }

    #[inline(always)]
    pub(super) fn get_mut(&mut self, id: GroupId) -> Option<&mut Group> {
        self.changes += 1;
        self.by_id.get_mut(id.get() as usize)?.as_deref_mut()
    }

    pub(super) fn contains(&self, id: GroupId) -> bool {
        self.get(id).is_some()
    }

    /// Whether this core leads a group.
    pub(super) fn are_led(&self, id: GroupId) -> bool {
        self.get(id).is_some_and(Group::leads)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Group> + Clone {
        self.ids.iter().map(|&id| &self[id])
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Group> {
        self.changes += 1;
        self.by_id.iter_mut().filter_map(Option::as_deref_mut)
    }

    /// Begins a tick. Returns the groups that are awake, and with `all_leaders` also quiescent
    /// leaders.
    pub(super) fn tick(&mut self, all_leaders: bool) -> Vec<GroupId> {
        self.ticks += 1;
        let is_due = |&id: &GroupId| match self.activity(id) {
            Activity::Awake { .. } => true,
            Activity::Leads { .. } => all_leaders,
            Activity::Follows { .. } => false,
        };
        self.ids.iter().copied().filter(is_due).collect()
    }

    pub(super) fn activity(&self, id: GroupId) -> &Activity {
        &self.activities[id.get() as usize]
    }

    pub(super) fn is_awake(&self, id: GroupId) -> bool {
        matches!(self.activity(id), Activity::Awake { .. })
    }

    pub(super) fn quiesce(&mut self, id: GroupId, activity: Activity) {
        self.activities[id.get() as usize] = activity;
    }

    /// A leader has listed a group. Returns whether it is quiescent here under that very leader.
    pub(super) fn renew_quiescence(&mut self, id: GroupId, from: NodeId, led: Term) -> bool {
        match self.activities.get_mut(id.get() as usize) {
            Some(Activity::Follows { leader, term, heard }) if (*leader, *term) == (from, led) => {
                *heard = self.ticks;
                true
            }
            _ => false,
        }
    }

    /// Gives a group ticks again, if it is here and quiescent.
    #[inline]
    pub(super) fn wake(&mut self, id: GroupId) {
        match self.activities.get(id.get() as usize) {
            None | Some(Activity::Awake { .. }) => {}
            Some(Activity::Leads { .. }) => self.resume(id, 0),
            Some(Activity::Follows { heard, .. }) => self.resume(id, self.ticks - heard),
        }
    }

    #[cold]
    fn resume(&mut self, id: GroupId, silent_ticks: u64) {
        let now = self.ticks;
        self.activities[id.get() as usize] = Activity::Awake { since: now };
        self[id].raft.resume(silent_ticks);
        self[id].note_leading(now);
    }

    /// Gives the result of a splice to the replica here, if there is one. A tick drops it again.
    pub(super) fn keep_finished(&mut self, id: GroupId, finished: Finished) {
        if self.contains(id) {
            self.wake(id);
            self[id].store.keep_finished(finished);
        }
    }

    /// Puts a group on the list of those with work.
    #[inline]
    pub(super) fn mark(&mut self, id: GroupId) {
        self.wake(id);
        if !self[id].set_dirty(true) {
            self.dirty.push(id);
        }
    }

    /// Gives a group a turn with the next batch of the log. Many drains may come before that one.
    #[inline(always)]
    pub(super) fn mark_for_batch(&mut self, id: GroupId) {
        if self.has_eager_entries(id) {
            return self.mark(id);
        }
        self.wake(id);
        if !std::mem::replace(&mut self.is_for_batch[id.get() as usize], true) {
            self.for_batch.push(id);
        }
    }

    /// Schedules the latest turn that suffices, after the group's Raft state has changed.
    pub(super) fn mark_as_needed(&mut self, id: GroupId) {
        let group = &self[id];
        let has_batch = group.raft.needs_drain(Drain::All);
        // A follower that no client waits for applies its entries when it writes the next ones.
        let applies = group.has_unapplied()
            && (!has_batch || group.leads() || group.reads_open() + group.pending_proposals() > 0);
        if applies || group.raft.needs_drain(Drain::Urgent) || group.has_leadership_changed() {
            self.mark(id);
        } else if has_batch {
            self.mark_for_batch(id);
        }
    }

    /// Whether a group is here, and commits its next entry as soon as that is appended.
    #[inline]
    pub(super) fn is_eager(&self, id: GroupId) -> bool {
        self.are_eager
            && self.is_shard(id)
            && self.get(id).is_some_and(|it| it.raft.can_commit_eagerly())
    }

    #[inline]
    pub(super) fn has_eager_entries(&self, id: GroupId) -> bool {
        self.are_eager && self.is_shard(id) && self[id].raft.has_eager_entries()
    }

    /// The groups that may have work.
    pub(super) fn dirty(&self) -> &[GroupId] {
        &self.dirty
    }

    /// Whether [`Self::take_dirty`] would return any.
    pub(super) fn has_dirty(&self, mode: Drain) -> bool {
        !self.dirty.is_empty() || (mode == Drain::All && !self.for_batch.is_empty())
    }

    /// Takes the list of groups with work; `list` is used for the next one.
    pub(super) fn take_dirty(&mut self, mode: Drain, list: &mut Vec<GroupId>) {
        if mode == Drain::All {
            std::mem::swap(&mut self.for_batch, list);
            for id in list.drain(..) {
                self.is_for_batch[id.get() as usize] = false;
                if self.contains(id) {
                    self.mark(id);
                }
            }
        }
        std::mem::swap(&mut self.dirty, list);
    }

    /// Whether a turn of any group has something to do.
    pub(super) fn need_turns(&self, mode: Drain) -> bool {
        (mode == Drain::All && !self.for_batch.is_empty())
            || self.dirty.iter().any(|&id| {
                self[id].needs_turn(mode) || self[id].has_unapplied() || self.has_eager_entries(id)
            })
    }

    /// Changes a group where that may change its keys, its journal or its open reads.
    pub(super) fn change<R>(&mut self, id: GroupId, change: impl FnOnce(&mut Group) -> R) -> R {
        self.changes += 1;
        let is_shard = self.is_shard(id);
        let group = self.by_id[id.get() as usize].as_deref_mut().expect("the group is here");
        let (totals, reads) = (*group.store.totals(), group.reads_open());
        self.journal_bytes -= group.journal().bytes();
        let result = change(group);
        self.journal_bytes += group.journal().bytes();
        self.reads_open = self.reads_open - reads + group.reads_open();
        if is_shard {
            self.totals.exchange(&totals, group.store.totals());
        }
        result
    }

    /// As [`Self::change`], where its keys stay.
    pub(super) fn change_reads(&mut self, id: GroupId, change: impl FnOnce(&mut Group)) {
        let group = &mut self[id];
        let before = group.reads_open();
        change(group);
        let after = group.reads_open();
        self.reads_open = self.reads_open - before + after;
    }

    fn recount(&mut self, id: GroupId, before: &Totals, after: &Totals) {
        if self.is_shard(id) {
            self.totals.exchange(before, after);
        }
    }

    /// The controller is the last group of the cluster.
    const fn is_shard(&self, id: GroupId) -> bool {
        id.get() as usize + 1 < self.by_id.len()
    }

    pub(super) const fn journal_bytes(&self) -> usize {
        self.journal_bytes
    }

    /// Sums over all shards.
    pub(super) const fn totals(&self) -> &Totals {
        &self.totals
    }

    /// Reads that wait in any group.
    pub(super) const fn reads_open(&self) -> usize {
        self.reads_open
    }
}

impl Index<GroupId> for Groups {
    type Output = Group;

    #[inline(always)]
    fn index(&self, id: GroupId) -> &Group {
        self.get(id).expect("the group is here")
    }
}

impl IndexMut<GroupId> for Groups {
    #[inline(always)]
    fn index_mut(&mut self, id: GroupId) -> &mut Group {
        self.get_mut(id).expect("the group is here")
    }
}
