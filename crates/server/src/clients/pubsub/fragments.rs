//! Long messages travel in fragments, so that no frame holds up the heartbeats behind it and no
//! turn copies a whole message.
//!
//! Each fragment is an item of the broadcast: `fragment`, the id of its message, and its bytes. The
//! usual item follows them with an empty message, and then the id and the length.

use std::collections::{BTreeMap, VecDeque};

use coracle_engine::CoreAddr;
use coracle_ring::Chunk;

use super::Waiter;
use crate::broadcast::{Broadcast, Item, Kind, push_string, strings};

pub(super) const FRAGMENT: &[u8] = b"fragment";
/// A longer message is cut into fragments.
pub(super) const WHOLE_BYTES_MAX: usize = 1 << 20;
const FRAGMENT_BYTES: usize = 256 << 10;
/// Bytes that leave the outbox in one turn, counting so many more for each item.
const TURN_BYTES: usize = 1 << 20;
const EACH_BYTES: usize = 128;
/// Beyond this the outbox no longer waits for other cores, because scripts do not wait for it.
const OUTBOX_BYTES_MAX: usize = 128 << 20;

/// An item that has to wait for a long message, or that has one.
pub(super) struct Outgoing {
    pub(super) kind: Kind,
    pub(super) body: Vec<u8>,
    /// The long message, if it is not empty.
    pub(super) message: Vec<u8>,
    pub(super) waiter: Waiter,
}

/// What a core has not broadcast yet, in its order.
pub(super) struct Outbox {
    items: VecDeque<Outgoing>,
    bytes: usize,
    /// The id of the first item's message, and how much of it is sent.
    id: u64,
    offset: usize,
}

impl Outgoing {
    const fn bytes(&self) -> usize {
        EACH_BYTES + self.body.len() + self.message.len()
    }
}

impl Outbox {
    /// `epoch` must differ from those of the core's earlier starts.
    pub(super) const fn new(epoch: u64) -> Self {
        Self { items: VecDeque::new(), bytes: 0, id: epoch, offset: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Broadcasts an item: now, unless it is long or would overtake another.
    pub(super) fn push(&mut self, item: Outgoing, broadcast: &mut Broadcast<Waiter>) {
        if self.is_empty() && item.message.is_empty() {
            return broadcast.send(item.kind, &item.body, item.waiter);
        }
        self.bytes += item.bytes();
        self.items.push_back(item);
    }

    /// Whether [`Self::send`] has something to do.
    pub(super) fn may_send(&self, broadcast: &Broadcast<Waiter>) -> bool {
        !self.is_empty() && (broadcast.has_room() || self.bytes > OUTBOX_BYTES_MAX)
    }

    /// Broadcasts the items and fragments of one turn.
    pub(super) fn send(&mut self, broadcast: &mut Broadcast<Waiter>) {
        let mut sent_bytes = 0;
        while sent_bytes < TURN_BYTES && self.may_send(broadcast) {
            let (rest, id) = (&self.items[0].message[self.offset..], self.id.to_le_bytes());
            let fragment = &rest[..rest.len().min(FRAGMENT_BYTES)];
            if !fragment.is_empty() {
                let mut body = Vec::new();
                [FRAGMENT, &id, fragment].iter().for_each(|it| push_string(it, &mut body));
                broadcast.send(Kind::Message, &body, Waiter::Nobody);
                (self.offset, sent_bytes) = (self.offset + fragment.len(), sent_bytes + body.len());
            } else if let Some(mut item) = self.items.pop_front() {
                self.bytes -= item.bytes();
                sent_bytes += EACH_BYTES + item.body.len();
                if !item.message.is_empty() {
                    push_string(&id, &mut item.body);
                    push_string(&(self.offset as u64).to_le_bytes(), &mut item.body);
                    (self.id, self.offset) = (self.id.wrapping_add(1), 0);
                }
                broadcast.send(item.kind, &item.body, item.waiter);
            }
        }
    }
}

/// The fragments that have arrived, of at most one message for each sender.
pub(super) struct Reassembly {
    messages: BTreeMap<CoreAddr, Partial>,
    /// After so many ticks without a fragment, the sender counts as dead.
    silent_ticks_max: u64,
}

#[derive(Default)]
struct Partial {
    id: Vec<u8>,
    /// They share the bytes of their frames.
    fragments: Vec<Chunk>,
    bytes: usize,
    silent_ticks: u64,
}

impl Reassembly {
    pub(super) const fn new(silent_ticks_max: u64) -> Self {
        Self { messages: BTreeMap::new(), silent_ticks_max }
    }

    pub(super) fn bytes(&self) -> usize {
        self.messages.values().map(|partial| partial.bytes).sum()
    }

    /// Keeps an item that is a fragment.
    pub(super) fn add(&mut self, item: &Item) {
        let mut words = strings(item.body()).skip(1);
        let [id, fragment] = [(); 2].map(|()| words.next().unwrap_or_default());
        let partial = self.messages.entry(item.sender()).or_default();
        if partial.id != id {
            *partial = Partial { id: id.to_vec(), ..Partial::default() };
        }
        let bytes = item.frame().shared();
        let end = bytes.len();
        partial.fragments.push(Chunk::Shared { bytes, start: end - fragment.len(), end });
        (partial.bytes, partial.silent_ticks) = (partial.bytes + fragment.len(), 0);
    }

    /// The fragments of an item that is a message: none if it is short, and `None` if one is lost.
    pub(super) fn take(&mut self, item: &Item) -> Option<Vec<Chunk>> {
        let mut words = strings(item.body()).skip(3);
        let Some((id, length)) = words.next().zip(words.next()) else { return Some(Vec::new()) };
        let partial = self.messages.remove(&item.sender())?;
        let is_complete = partial.id == id && (partial.bytes as u64).to_le_bytes() == length;
        is_complete.then_some(partial.fragments)
    }

    /// Frees the fragments of senders that have died.
    pub(super) fn tick(&mut self) {
        self.messages.retain(|_, partial| {
            partial.silent_ticks += 1;
            partial.silent_ticks <= self.silent_ticks_max
        });
    }
}

#[cfg(test)]
mod tests {
    use coracle_engine::testing::addr;

    use super::*;
    use crate::broadcast::{Event, Filter, Limits, Siblings};

    /// Sends a long message and a short one, and loses the fragment with this number. Returns the
    /// bytes that the fragments of each message have.
    fn exchange(message: &[u8], lost: Option<usize>) -> Vec<Option<Vec<u8>>> {
        let siblings = Siblings::new(Filter::new(1).into(), |_| None);
        let mut broadcast = Broadcast::new(addr(1, 0), 7, Limits::of_node(25), siblings);
        let (mut outbox, mut reassembly) = (Outbox::new(7), Reassembly::new(10));
        for message in [message.to_vec(), Vec::new()] {
            let mut body = Vec::new();
            [&b"publish"[..], b"news", b""].iter().for_each(|it| push_string(it, &mut body));
            let item = Outgoing { kind: Kind::Message, body, message, waiter: Waiter::Nobody };
            outbox.push(item, &mut broadcast);
        }
        let (mut numbers, mut messages) = (0.., Vec::new());
        while !outbox.is_empty() {
            outbox.send(&mut broadcast);
            while let Some(Event::Item(item)) = broadcast.next_event() {
                assert!(item.body().len() < FRAGMENT_BYTES + 100);
                if strings(item.body()).next() != Some(FRAGMENT) {
                    let join =
                        |all: Vec<Chunk>| all.iter().flat_map(Chunk::bytes).copied().collect();
                    messages.push(reassembly.take(&item).map(join));
                } else if numbers.next() != lost {
                    reassembly.add(&item);
                }
                broadcast.answer(&item, Vec::new());
            }
            broadcast.acknowledge();
        }
        assert_eq!((outbox.bytes(), reassembly.bytes()), (0, 0));
        messages
    }

    #[test]
    fn a_long_message_arrives_whole_and_in_its_place_or_is_known_to_be_lost() {
        let message: Vec<u8> = (0..=250).cycle().take(5 * FRAGMENT_BYTES + 1).collect();
        assert!(exchange(&message, None) == [Some(message.clone()), Some(Vec::new())]);
        for lost in [0, 3, 5] {
            assert!(exchange(&message, Some(lost)) == [None, Some(Vec::new())], "{lost}");
        }
    }
}
