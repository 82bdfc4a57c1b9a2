//! The polls that the leaders of one core hold until a key has elements.
//!
//! A poll is a hint, not a linearizable read: it is answered from the applied state, needs no
//! quorum and wakes no quiescent group. It is level-triggered, so nothing is missed between two.
//!
//! It is also answered when a push is proposed, so that the pop gets into the same batch. Such a
//! *promise* has a negative count.

use std::collections::{BTreeMap, BTreeSet};

use coracle_raft::GroupId;
use smallvec::SmallVec;

use crate::Reply;
use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::command::poll::{Condition, Want};
use crate::command::two_phase::COMMIT;
use crate::execute::pushes::added_elements;
use crate::request::{Origin, Task};
use crate::store::{Bucket, Kind, Store};

/// Bytes accounted for each key of a poll, beside two copies of it.
const KEY_BYTES: usize = 96;

/// A poll's group, and its number in the order of arrival.
pub(crate) type PollId = (GroupId, u64);

#[derive(Debug, Default)]
pub(crate) struct HeldPolls {
    last_number: u64,
    held: BTreeMap<PollId, (Origin, Command)>,
    by_key: BTreeMap<Box<[u8]>, SmallVec<[PollId; 1]>>,
    /// Those with a key that may have changed since they were evaluated.
    changed: BTreeSet<PollId>,
    /// The elements that proposals bring to polled keys.
    promised: BTreeMap<Box<[u8]>, (Kind, i64)>,
    bytes: usize,
}

impl HeldPolls {
    pub(crate) fn hold(&mut self, group: GroupId, Task { origin, command, .. }: Task) {
        self.last_number += 1;
        let id = (group, self.last_number);
        for key in keys_of(&command) {
            self.by_key.entry(key.into()).or_default().push(id);
        }
        self.bytes += bytes_of(&command);
        self.held.insert(id, (origin, command));
    }

    pub(crate) fn get(&self, id: PollId) -> Option<&Command> {
        self.held.get(&id).map(|(_, command)| command)
    }

    /// Takes out a poll that is held, and returns who waits for its answer.
    pub(crate) fn remove(&mut self, id: PollId) -> Origin {
        let (origin, command) = self.held.remove(&id).expect("the poll is held");
        for key in keys_of(&command) {
            if let Some(polls) = self.by_key.get_mut(key) {
                polls.retain(|other| *other != id);
                if polls.is_empty() {
                    self.by_key.remove(key);
                }
            }
        }
        self.bytes -= bytes_of(&command);
        origin
    }

    /// Whether clients wait for elements of a key.
    pub(crate) fn are_for(&self, key: &[u8]) -> bool {
        self.by_key.contains_key(key)
    }

    /// The groups that have polls.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        let after = |&group: &GroupId| Some(self.held.range((group, u64::MAX)..).next()?.0.0);
        std::iter::successors(self.held.keys().next().map(|id| id.0), after).collect()
    }

    pub(crate) fn of_group(&self, group: GroupId) -> Vec<PollId> {
        self.held.range((group, 0)..=(group, u64::MAX)).map(|(&id, _)| id).collect()
    }

    pub(crate) fn next_changed(&mut self) -> Option<PollId> {
        self.changed.pop_first()
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(crate) fn are_in(&self, group: GroupId) -> bool {
        !self.held.is_empty() && self.held.range((group, 0)..=(group, u64::MAX)).next().is_some()
    }

    /// Notes the elements that a proposed write brings.
    pub(crate) fn note_proposal(&mut self, store: &Store, write: &CommandView<'_>) {
        match (write.op, write.txn_id()) {
            (Op::Prepare | Op::Stage, _) => {}
            (Op::Finish, Some(txn_id)) if write.flags & COMMIT != 0 => {
                store.prepares(txn_id).for_each(|it| self.note_steps(&it.command.view()));
            }
            _ => self.note_steps(write),
        }
    }

    fn note_steps(&mut self, write: &CommandView<'_>) {
        for (key, kind, count) in write.steps().filter_map(|step| added_elements(&step)) {
            if self.by_key.contains_key(key) {
                self.promised.entry(key.into()).or_insert((kind, 0)).1 += count as i64;
            }
        }
    }

    /// Takes out the oldest polls that elements are promised to, one for each, with their answers.
    pub(crate) fn take_promised(&mut self) -> Vec<(Origin, Reply)> {
        let mut answers = Vec::new();
        for (key, (kind, count)) in std::mem::take(&mut self.promised) {
            let is_fed = |want| match Want::parse(want) {
                Some((of, Condition::List)) => kind == Kind::List && *of == *key,
                Some((of, Condition::SortedSet)) => kind == Kind::SortedSet && *of == *key,
                _ => false,
            };
            let polls = self
                .by_key
                .get(&key)
                .into_iter()
                .flatten()
                .map(|&id| (id, self.held[&id].1.view()));
            let fed: Vec<_> =
                polls.filter(|(_, poll)| poll.args().any(is_fed)).take(count as usize).collect();
            let share = count / fed.len().max(1) as i64;
            let count_of = |want| Reply::Integer(if is_fed(want) { -share } else { 0 });
            let fed: Vec<_> =
                fed.iter().map(|(id, poll)| (*id, poll.args().map(count_of).collect())).collect();
            answers.extend(
                fed.into_iter().map(|(id, counts)| (self.remove(id), Reply::Array(counts))),
            );
        }
        answers
    }

    #[inline]
    pub(crate) fn has_promises(&self) -> bool {
        !self.promised.is_empty()
    }

    /// Notes a write that is about to be applied to a bucket.
    #[inline]
    pub(super) fn note_write(&mut self, bucket: &Bucket, write: &CommandView<'_>) {
        if self.held.is_empty() {
            return;
        }
        write.keys().for_each(|key| self.note_key(key));
        // The outcome of a transaction does not name the keys that it changes.
        let Some(txn_id) = write.txn_id() else { return };
        let table = bucket.transactions();
        let piece = table.staged().get(&txn_id).filter(|_| write.op == Op::FinishPiece);
        let piece = piece.and_then(|it| it.pieces().next()).map(CommandView::of_stored);
        let kept = table.prepared().get(&txn_id).map(|it| it.command.view()).or(piece);
        kept.iter().flat_map(CommandView::keys).for_each(|key| self.note_key(key));
    }

    /// Notes that keys of a group were flushed.
    pub(super) fn note_flush(&mut self, group: GroupId) {
        self.changed.extend(self.of_group(group));
    }

    fn note_key(&mut self, key: &[u8]) {
        self.changed.extend(self.by_key.get(key).into_iter().flatten());
    }
}

fn keys_of(poll: &Command) -> impl Iterator<Item = &[u8]> {
    poll.view().args().filter_map(Want::parse).map(|(key, _)| key)
}

fn bytes_of(poll: &Command) -> usize {
    size_of::<Task>() + 2 * poll.payload().len() + KEY_BYTES * poll.view().arg_count()
}
