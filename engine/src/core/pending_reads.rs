//! Pending disk reads of values, and their waiters.
//!
//! A value that several wait for is read once. Reads beyond a number that keeps the disk busy
//! wait in line.

use std::collections::VecDeque;
use std::mem;

use ahash::RandomState;
use coracle_raft::{GroupId, LogLocation};
use hashbrown::HashMap;

use crate::execute::read::PartialReply;
use crate::group::turn::{ValueWait, Waiter};
use crate::request::Task;
use crate::values::located::Wanted;
use crate::{Effects, ReadValue, Reply, Slice};

/// Reads under way at once.
const IN_FLIGHT_MAX: usize = 256;

/// A value that is being read, or will be.
#[derive(Debug)]
pub(super) struct Open {
    pub(super) wanted: Wanted,
    /// The group that it belongs to.
    pub(super) group: GroupId,
    pub(super) waiters: Vec<Waiter>,
}

/// A client's read that lacks values.
#[derive(Debug)]
struct Reader {
    task: Task,
    partial: PartialReply,
    missing: usize,
    /// [`crate::group::Group::pipelined_reads`] when it looked.
    pipelined_reads: u64,
}

/// The pending disk reads of one core.
#[derive(Debug)]
pub(super) struct PendingReads {
    next: u64,
    open: HashMap<u64, Open, RandomState>,
    by_location: HashMap<LogLocation, u64, RandomState>,
    /// Not asked for yet.
    line: VecDeque<u64>,
    in_flight: usize,
    readers: HashMap<u64, Reader, RandomState>,
}

impl PendingReads {
    pub(super) fn new(hasher: RandomState) -> Self {
        Self {
            next: 0,
            open: HashMap::with_hasher(hasher.clone()),
            by_location: HashMap::with_hasher(hasher.clone()),
            line: VecDeque::new(),
            in_flight: 0,
            readers: HashMap::with_hasher(hasher),
        }
    }

    /// Client reads that wait.
    pub(super) fn readers(&self) -> usize {
        self.readers.len()
    }

    /// Whether reads are to be handed out.
    pub(super) fn has_next(&self) -> bool {
        !self.line.is_empty() && self.in_flight < IN_FLIGHT_MAX
    }

    /// Requests a value for `waiter`.
    pub(super) fn want(&mut self, group: GroupId, wanted: Wanted, waiter: Waiter) {
        let location = wanted.located.location;
        if let Some(open) = self.by_location.get(&location).and_then(|id| self.open.get_mut(id)) {
            // Two values of one command are two reads, or one of them would not be checked.
            if open.wanted == wanted && open.group == group {
                open.waiters.push(waiter);
                return;
            }
        }
        self.next += 1;
        self.by_location.insert(location, self.next);
        self.open.insert(self.next, Open { wanted, group, waiters: vec![waiter] });
        self.line.push_back(self.next);
    }

    /// As [`PendingReads::want`], unless the waiter waits for this value already.
    pub(super) fn want_once(&mut self, group: GroupId, wanted: Wanted, waiter: Waiter) {
        let id = self.by_location.get(&wanted.located.location);
        let open = id.and_then(|id| self.open.get(id)).filter(|open| open.group == group);
        if open.is_none_or(|open| !open.waiters.contains(&waiter)) {
            self.want(group, wanted, waiter);
        }
    }

    /// Requests the values that a group's turn has asked for.
    pub(super) fn want_all(&mut self, group: GroupId, waits: &mut Vec<ValueWait>) {
        for wait in waits.drain(..) {
            match wait {
                ValueWait::Task(task, partial, pipelined_reads) => {
                    self.want_for(group, task, partial, pipelined_reads);
                }
                ValueWait::Other(waiter, wanted) => self.want(group, wanted, waiter),
            }
        }
    }

    /// Requests the values that a client's read lacks.
    pub(super) fn want_for(
        &mut self,
        group: GroupId,
        task: Task,
        mut partial: PartialReply,
        pipelined_reads: u64,
    ) {
        self.next += 1;
        let (reader, wants) = (self.next, partial.take_missing());
        let missing = wants.len();
        self.readers.insert(reader, Reader { task, partial, missing, pipelined_reads });
        for (at, wanted) in wants {
            self.want(group, wanted, Waiter::Task(reader, at));
        }
    }

    /// Whether anybody of this kind waits.
    pub(super) fn waits_for(&self, waiter: Waiter) -> bool {
        self.open.values().any(|open| open.waiters.contains(&waiter))
    }

    /// Hands out queued reads, up to the limit of reads in flight.
    pub(super) fn issue(&mut self, effects: &mut Effects) {
        while self.in_flight < IN_FLIGHT_MAX {
            let Some(id) = self.line.pop_front() else { return };
            let Some(open) = self.open.get(&id) else { continue };
            let Wanted { key, located, .. } = &open.wanted;
            let payload_len = located.payload_len(key);
            effects.reads.push(ReadValue { id, location: located.location, payload_len });
            self.in_flight += 1;
        }
    }

    /// Removes a read that has completed.
    pub(super) fn done(&mut self, id: u64) -> Option<Open> {
        let open = self.open.remove(&id)?;
        self.in_flight -= 1;
        let location = open.wanted.located.location;
        if self.by_location.get(&location) == Some(&id) {
            self.by_location.remove(&location);
        }
        Some(open)
    }

    /// Puts a value into a client's read. Returns the read with its answer once nothing is missing.
    pub(super) fn arrived(
        &mut self,
        reader: u64,
        at: usize,
        value: Slice,
    ) -> Option<(Task, Reply)> {
        let waiting = self.readers.get_mut(&reader)?;
        waiting.partial.put(at, value);
        waiting.missing -= 1;
        if waiting.missing > 0 {
            return None;
        }
        self.readers.remove(&reader).map(|reader| (reader.task, reader.partial.into_reply()))
    }

    /// Removes a client's read that cannot get one of its values. Returns it with its
    /// [`Reader::pipelined_reads`].
    pub(super) fn give_up(&mut self, reader: u64) -> Option<(Task, u64)> {
        self.readers.remove(&reader).map(|reader| (reader.task, reader.pipelined_reads))
    }

    /// Drops the reads of a replica that is deleted; what the disk still brings is ignored. Returns
    /// who waited for them.
    pub(super) fn forget(&mut self, group: GroupId) -> Vec<Waiter> {
        let gone: Vec<_> = self.open.extract_if(|_, open| open.group == group).collect();
        let in_line = self.line.len();
        self.line.retain(|id| self.open.contains_key(id));
        self.in_flight -= gone.len() - (in_line - self.line.len());
        self.by_location.retain(|_, id| self.open.contains_key(id));
        gone.into_iter().flat_map(|(_, open)| open.waiters).collect()
    }

    /// Takes out client reads whose deadline has come.
    pub(super) fn overdue(&mut self, now: u64) -> Vec<Task> {
        let over = self.readers.extract_if(|_, reader| reader.task.deadline <= now);
        let over: Vec<Task> = over.map(|(_, reader)| reader.task).collect();
        if !over.is_empty() {
            // What only they waited for need not be read any more.
            let (readers, line) = (&self.readers, mem::take(&mut self.line));
            for id in line {
                let wanted = self.open.get(&id).is_some_and(|open| {
                    let waits = |waiter: &Waiter| match waiter {
                        Waiter::Task(reader, _) => readers.contains_key(reader),
                        _ => true,
                    };
                    open.waiters.iter().any(waits)
                });
                if wanted {
                    self.line.push_back(id);
                } else if let Some(open) = self.open.remove(&id) {
                    self.by_location.remove(&open.wanted.located.location);
                }
            }
        }
        over
    }
}
