//! Client sessions for deduplication: the sequence numbers of writes, and their acknowledgement.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use crate::lock;

/// A client id from `KV.SESSION`, with its sequence numbers.
#[derive(Debug)]
pub(crate) struct Session {
    id: u64,
    numbers: Mutex<Numbers>,
}

#[derive(Debug, Default)]
struct Numbers {
    last: u64,
    /// Sequence numbers that may be sent again: at most one per call in flight.
    open: BTreeSet<u64>,
}

/// The sequence number of one command. Dropping it lets later commands acknowledge the number,
/// however its call has ended.
#[derive(Debug)]
pub(crate) struct Ticket {
    session: Arc<Session>,
    number: u64,
}

impl Session {
    pub(crate) fn new(id: u64) -> Arc<Self> {
        Arc::new(Self { id, numbers: Mutex::default() })
    }

    pub(crate) fn ticket(self: &Arc<Self>) -> Ticket {
        let mut numbers = lock(&self.numbers);
        let number = numbers.last + 1;
        numbers.last = number;
        numbers.open.insert(number);
        Ticket { session: Arc::clone(self), number }
    }
}

impl Ticket {
    /// Client id, sequence number and acknowledged number, as `KV.ONCE` takes them.
    pub(crate) fn arguments(&self) -> (u64, u64, u64) {
        let oldest = *lock(&self.session.numbers).open.first().expect("this ticket is open");
        (self.session.id, self.number, oldest - 1)
    }

    pub(crate) fn is_of(&self, session: &Arc<Session>) -> bool {
        Arc::ptr_eq(&self.session, session)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        lock(&self.session.numbers).open.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_open_number_limits_the_acknowledgement() {
        let session = Session::new(7);
        let [first, second, third] = [(); 3].map(|()| session.ticket());
        drop(second);
        assert_eq!(third.arguments(), (7, 3, 0));
        drop(first);
        assert_eq!(third.arguments(), (7, 3, 2));
        drop(third);
        assert_eq!(session.ticket().arguments(), (7, 4, 3));
    }
}
