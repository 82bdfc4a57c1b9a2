//! The commands about holds that a core has in flight. None is repeated from here: what is left
//! undone, the next look finds.

use std::collections::BTreeMap;
use std::mem;

use crate::Reply;
use crate::command::Command;

/// With so many in flight, leaders begin no further one.
const OPEN_MAX: usize = 512;

/// What the answer to a request means.
#[derive(Debug)]
pub(super) enum Purpose {
    /// A holder must not stop before it is stored.
    Release,
    /// The same, for the holds in a hash with these numbers.
    Acknowledge(Vec<u64>),
    /// It counts the elements that are back in their queue.
    Requeue,
    /// It counts those that are dead.
    Bury,
    Other,
}

#[derive(Debug, Default)]
pub(super) struct Requests {
    last_number: u64,
    open: BTreeMap<u64, Purpose>,
    /// Those that are still to be routed.
    unsent: Vec<(u64, Command)>,
    pub(super) requeued: u64,
    pub(super) dead: u64,
}

impl Requests {
    pub(super) fn send(&mut self, purpose: Purpose, command: Command) {
        self.last_number += 1;
        self.open.insert(self.last_number, purpose);
        self.unsent.push((self.last_number, command));
    }

    pub(super) fn has_room(&self) -> bool {
        self.open.len() < OPEN_MAX
    }

    pub(super) fn are_releasing(&self) -> bool {
        self.open.values().any(|it| matches!(it, Purpose::Release | Purpose::Acknowledge(_)))
    }

    pub(super) const fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// The commands to route, each with the number for [`Self::answered`].
    pub(super) fn take_unsent(&mut self) -> Vec<(u64, Command)> {
        mem::take(&mut self.unsent)
    }

    /// Takes the reply to a request, if it has one.
    pub(super) fn answered(&mut self, number: u64, reply: Option<&Reply>) -> Purpose {
        let purpose = self.open.remove(&number).expect("it is answered once");
        match (&purpose, reply) {
            (Purpose::Requeue, Some(Reply::Integer(count))) => {
                self.requeued += count.unsigned_abs();
            }
            (Purpose::Bury, Some(Reply::Integer(count))) => self.dead += count.unsigned_abs(),
            _ => {}
        }
        purpose
    }
}
