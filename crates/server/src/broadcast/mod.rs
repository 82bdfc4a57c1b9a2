//! Ordered broadcast from each core to all cores of the cluster, as a pure state machine. It
//! carries published messages, and queries that every core answers.
//!
//! In: items to send, frames of other cores, ticks. Out: frames, [`Event`]s, and the answers to
//! finished items. No sockets, clocks or randomness.
//!
//! The items of a core form a numbered stream, named by an *epoch* that is new at each start. A
//! link must keep the order of frames, and may lose any of them. Then:
//!
//! - A core gets the items of a stream in order, each at most once.
//! - If it misses a message after its start, it gets [`Event::Loss`] before any later item, as soon
//!   as the two cores reach each other. A sender that dies first tells nobody.
//! - An item is *finished* once all cores have answered it, except those that *lag*: they cannot be
//!   reached, or have acknowledged nothing for a while. They get only probes until they answer one.
//!   Finished items are kept for them within limits, so a short outage loses nothing.
//! - A message does not wait for a *slow* core either, which still gets it.
//!
//! One core of each node receives a stream for all of them (`siblings`), so they lag together.
//!
//! Not here: what items and answers mean (`clients::pubsub`).

mod filter;
mod frame;
mod receiving;
mod siblings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use coracle_engine::{ClusterMap, CoreAddr, PeerMessage};
use coracle_net::relay::relay_for;
use coracle_raft::Payload;

use self::frame::Frame;
use self::receiving::Sender;

pub(crate) use self::filter::Filter;
pub(crate) use self::frame::{DIRECT, is_frame, push_string, strings};
pub(crate) use self::siblings::Siblings;

/// Memory that an item or an answer takes in addition to its bytes.
const EACH_BYTES: usize = 128;
/// Ticks between probes of a core that makes no progress.
const PROBE_TICKS: u64 = 2;

/// The times and sizes of the protocol.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// A core lags once it has owed an acknowledgement for so long without giving any.
    pub(crate) patience_ticks: u64,
    /// How long a core that starts waits to hear from all others.
    pub(crate) start_ticks: u64,
    /// How long finished items are kept for cores that lag.
    pub(crate) kept_ticks: u64,
    /// Bytes of those items.
    pub(crate) kept_bytes: usize,
    /// Bytes of unfinished items from which [`Broadcast::has_room`] is false.
    pub(crate) open_bytes: usize,
    /// Bytes of unfinished items beyond which the slowest cores lag, because not every sender can
    /// wait for room.
    pub(crate) open_bytes_max: usize,
}

impl Limits {
    /// The limits of a node whose ticks are this long.
    pub(crate) fn of_node(tick_ms: u32) -> Self {
        let ticks = |ms: u64| ms.div_ceil(tick_ms.into()).max(2 * PROBE_TICKS);
        Self {
            patience_ticks: ticks(500),
            start_ticks: ticks(1000),
            kept_ticks: ticks(10_000),
            kept_bytes: 16 << 20,
            open_bytes: 4 << 20,
            open_bytes_max: 32 << 20,
        }
    }
}

/// What it means to miss an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A core that misses it must learn of that.
    Message,
    /// It is of no use once it is finished.
    Query,
}

/// What a core has to act on.
#[derive(Debug)]
pub(crate) enum Event {
    /// An item. [`Broadcast::answer`] must follow before the next event is taken.
    Item(Item),
    /// Messages of this core were missed.
    Loss(CoreAddr),
}

/// An item that has arrived.
#[derive(Debug)]
pub(crate) struct Item {
    from: CoreAddr,
    /// The core that gets the answer: the sender, or the sibling that has passed it on.
    via: CoreAddr,
    frame: Payload,
    body_bytes: usize,
}

impl Item {
    pub(crate) const fn sender(&self) -> CoreAddr {
        self.from
    }

    /// The bytes that end with its body.
    pub(crate) const fn frame(&self) -> &Payload {
        &self.frame
    }

    /// What was given to [`Broadcast::send`].
    pub(crate) fn body(&self) -> &[u8] {
        &self.frame.bytes()[self.frame.len() - self.body_bytes..]
    }
}

/// An item of this core's stream that some core has not acknowledged.
struct Sent<W> {
    frame: Payload,
    kind: Kind,
    tick: u64,
    /// `None` once it is finished.
    waiter: Option<W>,
    answers: Vec<Vec<u8>>,
}

impl<W> Sent<W> {
    fn bytes(&self) -> usize {
        self.frame.len() + EACH_BYTES
    }
}

/// A core as a receiver of this core's stream.
#[derive(Default)]
struct Receiver {
    /// The cores for which it receives the stream; 0 if it does not.
    cores: usize,
    /// It has acknowledged the items before this one, in this or an earlier start.
    acked: u64,
    /// It gets each new item, and is waited for. Otherwise it lags.
    is_current: bool,
    is_slow: bool,
    /// Ticks since it last made progress or owed nothing.
    quiet_ticks: u64,
    /// Counts the times that items were sent again. Many probes may wait at a paused core, and only
    /// one of their answers must have that effect.
    round: u64,
}

#[derive(Default)]
struct Peer {
    receiver: Receiver,
    sender: Sender,
    /// This core receives its stream.
    is_source: bool,
}

/// One core's part in the protocol. `W` names whoever waits for the answers to an item.
pub(crate) struct Broadcast<W> {
    me: CoreAddr,
    epoch: u64,
    limits: Limits,
    ticks: u64,
    is_starting: bool,
    siblings: Siblings,
    /// The cores of this node, and the others that this one sends to or receives from.
    peers: BTreeMap<CoreAddr, Peer>,
    /// The cores whose inboxes have frames. They take turns.
    turns: VecDeque<CoreAddr>,
    /// The items from `first` on. Those before `first_open` are finished.
    window: VecDeque<Sent<W>>,
    first: u64,
    first_open: u64,
    /// The position after the last message that has left the window.
    dropped_end: u64,
    kept_bytes: usize,
    open_bytes: usize,
    sends: Vec<(CoreAddr, Payload)>,
    finished: VecDeque<(W, Vec<Vec<u8>>)>,
}

impl<W> Broadcast<W> {
    /// Begins a stream. `epoch` must differ from those of the core's earlier starts.
    pub(crate) fn new(me: CoreAddr, epoch: u64, limits: Limits, siblings: Siblings) -> Self {
        let mut own = Peer::default();
        own.receiver.cores = siblings.filter.core_count();
        (own.receiver.is_current, own.sender.is_heard) = (true, true);
        Self {
            me,
            epoch,
            limits,
            ticks: 0,
            is_starting: true,
            siblings,
            peers: BTreeMap::from([(me, own)]),
            turns: VecDeque::new(),
            window: VecDeque::new(),
            first: 0,
            first_open: 0,
            dropped_end: 0,
            kept_bytes: 0,
            open_bytes: 0,
            sends: Vec::new(),
            finished: VecDeque::new(),
        }
    }

    /// Sets the nodes of the cluster. New receivers lag until they answer a probe.
    pub(crate) fn follow(&mut self, map: &ClusterMap) {
        let me = self.me;
        self.peers.retain(|core, _| core.node == me.node || map.has_core(*core));
        map.cores_of(me.node).for_each(|sibling| _ = self.peers.entry(sibling).or_default());
        for core in map.cores().filter(|core| core.node != me.node) {
            let peer = self.peers.entry(core).or_default();
            peer.is_source = relay_for(map, core, me.node) == me;
            if relay_for(map, me, core.node) == core {
                peer.receiver.cores = map.core_count_of(core.node).into();
            } else if peer.is_source {
                peer.receiver = Receiver::default();
            } else {
                self.peers.remove(&core);
            }
        }
        self.turns.retain(|core| self.peers.contains_key(core));
        self.advance();
    }

    /// Whether a core of this node still waits to hear from the others. Until then it skips their
    /// items without an [`Event::Loss`], so nobody may rely on them yet.
    pub(crate) fn is_starting(&self) -> bool {
        self.siblings.filter.is_starting()
    }

    /// Whether whoever can wait may send another item.
    pub(crate) const fn has_room(&self) -> bool {
        self.open_bytes < self.limits.open_bytes
    }

    /// Bytes of the items that are not acknowledged by all cores.
    pub(crate) const fn bytes(&self) -> usize {
        self.open_bytes + self.kept_bytes
    }

    /// The positions of the items that are not finished.
    pub(crate) fn unfinished(&self) -> Range<u64> {
        self.first_open..self.end()
    }

    /// The number of cores that lag.
    pub(crate) fn lagging(&self) -> usize {
        self.receivers().filter(|it| !it.is_current).map(|it| it.cores).sum()
    }

    /// The number of those that do not.
    pub(crate) fn current(&self) -> usize {
        self.receivers().filter(|it| it.is_current).map(|it| it.cores).sum()
    }

    /// Says which cores are slow.
    pub(crate) fn set_slow(&mut self, is_slow: impl Fn(CoreAddr) -> bool) {
        self.peers.iter_mut().for_each(|(&core, peer)| peer.receiver.is_slow = is_slow(core));
    }

    /// Whether there are frames to handle or to send, or finished items.
    pub(crate) fn has_work(&self) -> bool {
        !self.turns.is_empty() || !self.sends.is_empty() || !self.finished.is_empty()
    }

    /// Sends an item, whose body is not empty, to all cores.
    pub(crate) fn send(&mut self, kind: Kind, body: &[u8], waiter: W) {
        let frame = Frame::Item { position: self.end(), body }.encode(self.epoch);
        let current = self.peers.iter().filter(|(_, peer)| peer.receiver.is_current);
        self.sends.extend(current.map(|(&core, _)| (core, frame.clone())));
        let sent =
            Sent { frame, kind, tick: self.ticks, waiter: Some(waiter), answers: Vec::new() };
        self.open_bytes += sent.bytes();
        self.window.push_back(sent);
        self.advance();
    }

    /// Takes a message for which [`is_frame`] holds.
    pub(crate) fn receive(&mut self, from: CoreAddr, message: PeerMessage) {
        if let PeerMessage::Control(payload) = message {
            self.receive_frame(from, payload);
        }
    }

    /// Advances the timers. `reaches` tells whether the link to a core is up.
    pub(crate) fn tick(&mut self, reaches: impl Fn(CoreAddr) -> bool) {
        self.ticks += 1;
        let (end, is_starting) = (self.end(), self.is_starting);
        for (&core, Peer { receiver, sender, is_source, .. }) in &mut self.peers {
            let is_idle = receiver.cores == 0 || (receiver.is_current && receiver.acked == end);
            receiver.quiet_ticks = if is_idle { 0 } else { receiver.quiet_ticks + 1 };
            let is_reached = reaches(core);
            receiver.is_current &= is_reached && receiver.quiet_ticks <= self.limits.patience_ticks;
            let is_due = !is_idle && receiver.quiet_ticks % PROBE_TICKS == 0;
            if is_reached
                && (is_due
                    || (is_starting && !sender.is_heard && (*is_source || receiver.cores > 0)))
            {
                let probe = Frame::Probe { round: receiver.round, end, is_starting };
                self.sends.push((core, probe.encode(self.epoch)));
            }
        }
        let has_met = |Peer { receiver, sender, is_source, .. }: &Peer| {
            (sender.is_heard || !is_source) && (receiver.is_current || receiver.cores == 0)
        };
        if is_starting
            && (self.ticks >= self.limits.start_ticks || self.peers.values().all(has_met))
        {
            self.is_starting = false;
            self.siblings.filter.note_started();
        }
        self.advance();
    }

    /// Takes the frames for other cores, in their order.
    pub(crate) fn take_sends(&mut self) -> impl Iterator<Item = (CoreAddr, PeerMessage)> {
        self.loop_back();
        let for_others = self.sends.extract_if(.., |(to, _)| *to != self.me);
        for_others.map(|(to, frame)| (to, PeerMessage::Control(frame)))
    }

    /// The waiter of the oldest finished item, and the answers that are not empty. Those of cores
    /// that lagged, or whose link broke, are missing.
    pub(crate) fn take_finished(&mut self) -> Option<(W, Vec<Vec<u8>>)> {
        self.finished.pop_front()
    }

    fn receivers(&self) -> impl Iterator<Item = &Receiver> {
        self.peers.values().map(|peer| &peer.receiver).filter(|it| it.cores > 0)
    }

    fn end(&self) -> u64 {
        self.first + self.window.len() as u64
    }

    /// Receives the frames that this core has sent to itself.
    fn loop_back(&mut self) {
        let own: Vec<_> = self.sends.extract_if(.., |(to, _)| *to == self.me).collect();
        own.into_iter().for_each(|(me, frame)| self.receive_frame(me, frame));
    }

    fn receive_frame(&mut self, from: CoreAddr, payload: Payload) {
        let Some(Peer { sender, receiver, .. }) = self.peers.get_mut(&from) else { return };
        match Frame::decode(payload.bytes()) {
            Some((_, Frame::Ack { next, answers }))
                if from.node == self.me.node && from != self.me =>
            {
                self.handle_sibling_ack(from.core, next, &answers);
            }
            Some((_, Frame::Ack { .. } | Frame::Want { .. })) if receiver.cores == 0 => {}
            Some((epoch, Frame::Ack { next, answers })) if epoch == self.epoch => {
                self.handle_ack(from, next, &answers);
            }
            Some((epoch, Frame::Want { round, next })) if epoch == self.epoch => {
                self.handle_ack(from, next, &[]);
                self.resume(from, round);
            }
            Some((_, Frame::Ack { .. } | Frame::Want { .. })) | None => {}
            Some(_) => {
                if sender.inbox.is_empty() {
                    self.turns.push_back(from);
                }
                sender.inbox.push_back(payload);
            }
        }
    }

    fn handle_ack(&mut self, from: CoreAddr, next: u64, answers: &[(u64, &[u8])]) {
        let end = self.end();
        let Some(Peer { receiver, .. }) = self.peers.get_mut(&from) else { return };
        let counted = receiver.acked.max(self.first_open)..end;
        for &(position, answer) in answers {
            if counted.contains(&position) {
                self.window[(position - self.first) as usize].answers.push(answer.to_vec());
            }
        }
        if (receiver.acked + 1..=end).contains(&next) {
            (receiver.acked, receiver.quiet_ticks) = (next, 0);
        }
        receiver.is_current |= next == end;
        self.advance();
    }

    /// Sends a core all that it has not acknowledged and is still here.
    fn resume(&mut self, to: CoreAddr, round: u64) {
        let Some(Peer { receiver, .. }) = self.peers.get_mut(&to) else { return };
        if receiver.round != round {
            return;
        }
        (receiver.round, receiver.is_current, receiver.quiet_ticks) = (round + 1, true, 0);
        // What an earlier start of the core has acknowledged is older than its subscribers.
        let lost_end = if receiver.acked < self.dropped_end { self.dropped_end } else { 0 };
        let from = receiver.acked.max(self.first);
        self.sends.push((to, Frame::Resume { from, lost_end }.encode(self.epoch)));
        let items = self.window.range((from - self.first) as usize..);
        self.sends.extend(items.map(|sent| (to, sent.frame.clone())));
    }

    /// Finishes the items that nobody is waited for, and drops those that need not be kept.
    fn advance(&mut self) {
        while let Some(sent) = self.window.get_mut((self.first_open - self.first) as usize) {
            let position = self.first_open;
            let receivers = self.peers.values_mut().map(|peer| &mut peer.receiver);
            let mut awaited = receivers.filter(|it| it.is_current && it.acked <= position);
            if self.open_bytes > self.limits.open_bytes_max {
                awaited.for_each(|receiver| receiver.is_current = false);
            } else if awaited.any(|it| !it.is_slow || sent.kind == Kind::Query) {
                break;
            }
            let waiter = sent.waiter.take().expect("an item is finished once");
            self.finished.push_back((waiter, std::mem::take(&mut sent.answers)));
            self.open_bytes -= sent.bytes();
            if sent.kind == Kind::Query {
                sent.frame = Frame::Item { position, body: &[] }.encode(self.epoch);
            }
            self.kept_bytes += sent.bytes();
            self.first_open += 1;
        }
        let acked = self.receivers().map(|it| it.acked).min().unwrap_or(0);
        while self.first < self.first_open {
            let sent = &self.window[0];
            let is_in_time = self.ticks - sent.tick <= self.limits.kept_ticks;
            if self.first >= acked && is_in_time && self.kept_bytes <= self.limits.kept_bytes {
                break;
            }
            self.kept_bytes -= sent.bytes();
            self.first += 1;
            if sent.kind == Kind::Message {
                self.dropped_end = self.first;
            }
            self.window.pop_front();
            if self.first > acked {
                // Nothing else bounds what is on its way to a slow core.
                let receivers = self.peers.values_mut().map(|peer| &mut peer.receiver);
                let behind = receivers.filter(|it| it.is_slow && it.acked < self.first);
                behind.for_each(|receiver| receiver.is_current = false);
            }
        }
    }
}
