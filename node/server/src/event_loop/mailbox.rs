//! Messages between the cores of one node: a bounded queue per receiver and a wake-up.

use std::sync::Arc;

use coracle_engine::{CoreAddr, PeerMessage};
use coracle_ring::Waker;
use crossbeam::queue::ArrayQueue;

/// Messages that can wait for one core; beyond that, senders keep theirs and try again in the next
/// turn.
const CAPACITY: usize = 16 * 1024;

/// The inbound queue of one core; all cores of the node hold it.
pub(crate) struct Mailbox {
    queue: ArrayQueue<(CoreAddr, PeerMessage)>,
    waker: Waker,
}

impl Mailbox {
    /// An empty mailbox whose owner is woken by `waker`.
    pub(crate) fn new(waker: Waker) -> Arc<Self> {
        Arc::new(Self { queue: ArrayQueue::new(CAPACITY), waker })
    }
}

/// The mailboxes of all cores of the node, as one of them uses them, and the messages that did not
/// fit into them yet.
pub(crate) struct Mailboxes {
    me: CoreAddr,
    boxes: Vec<Arc<Mailbox>>,
    overflow: Vec<Vec<PeerMessage>>,
    pushed: Vec<bool>,
}

impl Mailboxes {
    /// Creates the handle of core `me`; `boxes` is indexed by core number.
    pub(crate) fn new(me: CoreAddr, boxes: Vec<Arc<Mailbox>>) -> Self {
        let count = boxes.len();
        Self {
            me,
            boxes,
            overflow: (0..count).map(|_| Vec::new()).collect(),
            pushed: vec![false; count],
        }
    }

    /// The oldest message for this core.
    pub(super) fn pop(&self) -> Option<(CoreAddr, PeerMessage)> {
        self.boxes[usize::from(self.me.core.0)].queue.pop()
    }

    /// Sends a message to another core of the node.
    pub(super) fn push(&mut self, to: CoreAddr, message: PeerMessage) {
        failpoint!("xcore_before_push");
        let index = usize::from(to.core.0);
        self.pushed[index] = true;
        if !self.overflow[index].is_empty() {
            self.overflow[index].push(message);
        } else if let Err((_, message)) = self.boxes[index].queue.push((self.me, message)) {
            self.overflow[index].push(message);
        }
    }

    /// Wakes the receivers of this turn's messages. Returns whether some did not fit.
    pub(super) fn flush(&mut self) -> bool {
        let mut left = false;
        for (index, mailbox) in self.boxes.iter().enumerate() {
            let waiting = &mut self.overflow[index];
            let mut sent = 0;
            for message in waiting.iter() {
                if mailbox.queue.push((self.me, message.clone())).is_err() {
                    break;
                }
                sent += 1;
            }
            waiting.drain(..sent);
            left |= !waiting.is_empty();
            if std::mem::take(&mut self.pushed[index]) || sent > 0 {
                mailbox.waker.wake();
            }
        }
        left
    }
}
