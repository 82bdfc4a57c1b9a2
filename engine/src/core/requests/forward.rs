//! Bookkeeping of forwarded commands, and of parked ones, whose group has no known leader.

use std::collections::VecDeque;
use std::ops::Range;

use ahash::RandomState;
use coracle_raft::{GroupId, Term};
use hashbrown::HashMap;

use crate::CoreAddr;
use crate::request::{Origin, Task};
use crate::sorted::SortedMap;

/// In place of a deadline.
pub(super) const NO_DEADLINE: u64 = u64::MAX;

/// A forwarded command that is not answered yet.
#[derive(Debug)]
pub(in crate::core) struct Sent {
    pub(in crate::core) task: Task,
    pub(in crate::core) to: CoreAddr,
    pub(in crate::core) group: GroupId,
    /// The newest term of the group in which a leader was known.
    pub(in crate::core) term: Term,
    /// The numbers in its forward tag, if it has one.
    pub(super) numbers: Option<Range<u64>>,
    /// The tick from which no answer is waited for.
    pub(super) deadline: u64,
    /// Bytes of the command, and an estimate of those of its reply.
    pub(in crate::core) bytes: usize,
}

/// Commands sent to other cores and not answered yet.
#[derive(Debug)]
pub(in crate::core) struct Forwards {
    next_id: u64,
    open: HashMap<u64, Sent, RandomState>,
    /// (deadline, id) in the order of sending; answered ones are dropped when they come first.
    order: VecDeque<(u64, u64)>,
    bytes: usize,
}

impl Forwards {
    /// `first_id` should differ between starts, so that no late answer finds a wrong command.
    pub(in crate::core) fn new(first_id: u64, hasher: RandomState) -> Self {
        let open = HashMap::with_hasher(hasher);
        Self { next_id: first_id, open, order: VecDeque::new(), bytes: 0 }
    }

    /// An id that no other request to a core has.
    pub(in crate::core) const fn new_id(&mut self) -> u64 {
        let id = self.next_id;
        self.next_id = id.wrapping_add(1);
        id
    }

    /// Registers a command that is about to be sent; returns its request id.
    pub(in crate::core) fn send(&mut self, sent: Sent) -> u64 {
        let id = self.new_id();
        self.bytes += sent.bytes;
        if sent.deadline != NO_DEADLINE {
            self.order.push_back((sent.deadline, id));
        }
        self.open.insert(id, sent);
        id
    }

    /// Takes out the command that `from` answers; `None` if it was never sent there or has been
    /// given up.
    pub(in crate::core) fn answered(&mut self, from: CoreAddr, id: u64) -> Option<Sent> {
        if self.open.get(&id).is_none_or(|sent| sent.to != from) {
            return None;
        }
        let sent = self.remove(id);
        while self.order.front().is_some_and(|(_, id)| !self.open.contains_key(id)) {
            self.order.pop_front();
        }
        sent
    }

    /// Removes the commands that `meant` selects, in the order of sending.
    pub(in crate::core) fn take(&mut self, meant: impl Fn(&Sent) -> bool) -> Vec<Sent> {
        let found = self.open.iter().filter_map(|(&id, sent)| meant(sent).then_some(id));
        let mut ids: Vec<u64> = found.collect();
        ids.sort_unstable_by_key(|&id| id.wrapping_sub(self.next_id));
        ids.into_iter().filter_map(|id| self.remove(id)).collect()
    }

    /// Takes out a command whose deadline has come.
    pub(in crate::core) fn overdue(&mut self, now: u64) -> Option<Sent> {
        while let Some(&(deadline, id)) = self.order.front() {
            if deadline > now && self.open.contains_key(&id) {
                return None;
            }
            self.order.pop_front();
            if let Some(sent) = self.remove(id) {
                return Some(sent);
            }
        }
        None
    }

    pub(in crate::core) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(in crate::core) fn len(&self) -> usize {
        self.open.len()
    }

    fn remove(&mut self, id: u64) -> Option<Sent> {
        let sent = self.open.remove(&id)?;
        self.bytes -= sent.bytes;
        Some(sent)
    }
}

/// Commands whose group has no known leader, in order of arrival per group.
#[derive(Debug, Default)]
pub(in crate::core) struct Parked {
    by_group: SortedMap<GroupId, VecDeque<Task>>,
    count: usize,
    bytes: usize,
}

impl Parked {
    pub(in crate::core) fn push(&mut self, group: GroupId, task: Task) {
        self.count += 1;
        self.bytes += task.size_bytes();
        self.by_group.get_or_default(group).push_back(task);
    }

    /// Takes out all commands of one group.
    pub(in crate::core) fn take(&mut self, group: GroupId) -> VecDeque<Task> {
        let tasks = self.by_group.remove(&group).unwrap_or_default();
        self.count -= tasks.len();
        self.bytes -= tasks.iter().map(Task::size_bytes).sum::<usize>();
        tasks
    }

    /// Drops the commands of a client that has disconnected.
    pub(in crate::core) fn forget(&mut self, is_gone: impl Fn(Origin) -> bool) {
        let (count, bytes) = (&mut self.count, &mut self.bytes);
        self.by_group.retain(|_, tasks| {
            tasks.retain(|task| {
                let keep = !is_gone(task.origin);
                if !keep {
                    *count -= 1;
                    *bytes -= task.size_bytes();
                }
                keep
            });
            !tasks.is_empty()
        });
    }

    /// Whether commands of this group wait: later ones must not overtake them.
    pub(in crate::core) fn holds(&self, group: GroupId) -> bool {
        self.by_group.contains_key(&group)
    }

    /// The groups with parked commands.
    pub(in crate::core) fn groups(&self) -> Vec<GroupId> {
        self.by_group.keys().copied().collect()
    }

    pub(in crate::core) const fn len(&self) -> usize {
        self.count
    }

    pub(in crate::core) const fn bytes(&self) -> usize {
        self.bytes
    }
}
