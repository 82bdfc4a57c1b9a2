//! Messages between the cores of one node: a bounded queue per receiver and a wake-up.

use std::collections::VecDeque;
use std::sync::Arc;

use coracle_engine::{CoreAddr, CoreId, PeerMessage};
use coracle_net::relay::Relayed;
use coracle_ring::Waker;
use crossbeam::queue::ArrayQueue;

use crate::shared::dealer::Handover;

/// Messages that can wait for one core; beyond that, senders keep theirs and try again in the next
/// turn.
const CAPACITY: usize = 16 * 1024;

pub(super) enum Mail {
    /// From a sibling.
    Message(PeerMessage),
    /// From a core of another node.
    Relayed(Relayed),
    /// Of the plain port. Nothing has been read from it.
    Connection(Handover),
}

/// The inbound queue of one core; all cores of the node hold it.
pub(crate) struct Mailbox {
    queue: ArrayQueue<(CoreAddr, Mail)>,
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
    overflow: Vec<VecDeque<(CoreAddr, Mail)>>,
    pushed: Vec<bool>,
}

impl Mailboxes {
    /// Creates the handle of core `me`; `boxes` is indexed by core number.
    pub(crate) fn new(me: CoreAddr, boxes: Vec<Arc<Mailbox>>) -> Self {
        let count = boxes.len();
        Self {
            me,
            boxes,
            overflow: (0..count).map(|_| VecDeque::new()).collect(),
            pushed: vec![false; count],
        }
    }

    /// The oldest message for this core.
    pub(super) fn pop(&self) -> Option<(CoreAddr, Mail)> {
        self.boxes[usize::from(self.me.core.0)].queue.pop()
    }

    /// Sends a message to another core of the node.
    pub(super) fn push(&mut self, to: CoreAddr, message: PeerMessage) {
        self.push_mail(self.me, to.core, Mail::Message(message));
    }

    /// The same for any mail, with its sender.
    #[inline]
    pub(super) fn push_mail(&mut self, from: CoreAddr, to: CoreId, mail: Mail) {
        failpoint!("xcore_before_push");
        let index = usize::from(to.0);
        self.pushed[index] = true;
        if !self.overflow[index].is_empty() {
            self.overflow[index].push_back((from, mail));
        } else if let Err(rest) = self.boxes[index].queue.push((from, mail)) {
            self.overflow[index].push_back(rest);
        }
    }

    /// Wakes the receivers of this turn's messages. Returns whether some did not fit.
    pub(super) fn flush(&mut self) -> bool {
        let mut left = false;
        for (index, mailbox) in self.boxes.iter().enumerate() {
            let waiting = &mut self.overflow[index];
            while let Some(next) = waiting.pop_front() {
                if let Err(rest) = mailbox.queue.push(next) {
                    waiting.push_front(rest);
                    break;
                }
                self.pushed[index] = true;
            }
            left |= !waiting.is_empty();
            if std::mem::take(&mut self.pushed[index]) {
                mailbox.waker.wake();
            }
        }
        left
    }
}

#[cfg(test)]
mod tests {
    use coracle_engine::testing::addr;
    use coracle_ring::{Ring, RingConfig};

    use super::*;

    /// `Resolve` relies on the place of a loss among the messages of its link.
    #[test]
    fn a_full_mailbox_is_reported_and_a_loss_stays_behind_its_messages() {
        let ring = Ring::new(RingConfig::default()).expect("a ring");
        let boxes = vec![Mailbox::new(ring.waker()), Mailbox::new(ring.waker())];
        let [mut relay, sibling] = [0, 1].map(|core| Mailboxes::new(addr(1, core), boxes.clone()));
        let frame = |ticks| Relayed::Messages(vec![PeerMessage::Scans { ticks }]);
        let sent: Vec<_> = (0..=CAPACITY as u32).map(frame).chain([Relayed::Loss]).collect();
        let mut push = |it: &Relayed| {
            relay.push_mail(addr(2, 0), CoreId(1), Mail::Relayed(it.clone()));
        };
        sent[..=CAPACITY].iter().for_each(&mut push);
        // There is room again when the loss comes, but a frame still waits for it.
        let mut got = Vec::from_iter(sibling.pop());
        push(&Relayed::Loss);
        assert!(relay.flush(), "the links have to pause");
        got.extend(std::iter::from_fn(|| sibling.pop()));
        assert!(!relay.flush());
        got.extend(sibling.pop());
        let is_same = |((from, mail), sent): (&(CoreAddr, Mail), &Relayed)| {
            *from == addr(2, 0) && matches!(mail, Mail::Relayed(it) if it == sent)
        };
        assert!(got.len() == sent.len() && got.iter().zip(&sent).all(is_same));
    }
}
