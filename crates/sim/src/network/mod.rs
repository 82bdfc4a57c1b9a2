//! The simulated network between the cores of different nodes, with the real frame codec.
//!
//! A link is one direction of a core pair, a connection that its sender dials. Its bytes arrive in
//! order or not at all. With datagrams on, Raft messages leave the stream and may be lost,
//! duplicated or reordered: Raft must tolerate that on any transport.

pub(crate) mod relays;

use std::collections::{BTreeMap, BTreeSet};

use coracle_engine::{CoreAddr, CoreId, PeerMessage};
use coracle_net::frame::{self, Decoder, FrameBuf, Hello, Incoming};
use coracle_net::peers::StartHistory;
use coracle_net::rollback::Position;

use crate::plan::{MS, NetPlan};
use crate::queue::Micros;
use crate::rng::Rng;

/// Frames that a cut holds back before the connection breaks.
const HELD_MAX: usize = 2000;
/// Number of the simulated cluster.
pub(crate) const CLUSTER_ID: u128 = 0xC0_4A_C1_E5;

/// One direction of a pair of cores.
pub(crate) struct Link {
    pub(crate) from: CoreAddr,
    pub(crate) to: CoreAddr,
    /// Counts connects and disconnects; frames of another epoch are dropped.
    pub(crate) epoch: u64,
    /// A connection whose sender died, until its receiver learns that: what the sender had
    /// handed to its kernel still arrives.
    orphan: Option<u64>,
    /// The epochs of connections whose end is on its way to the receiver.
    pub(crate) unnoticed_ends: BTreeSet<u64>,
    state: State,
    decoder: Decoder,
    greeted: bool,
    /// A hello that the receiver must make durable before it takes anything else.
    pub(crate) hello: Option<Hello>,
    /// The hello of a node that the receiver does not know yet: only configurations pass.
    pub(crate) newcomer: Option<Hello>,
    /// Its other messages, which wait until it is admitted.
    pub(crate) withheld: Vec<(Option<CoreId>, Vec<PeerMessage>)>,
    /// The position that the sender puts into its frames.
    pub(crate) told: Option<Position>,
    /// Frames that arrived after the pending hello.
    waiting: Vec<Frame>,
    due: Micros,
    held: Vec<Frame>,
    backoff: Micros,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Down {
        until: Micros,
    },
    Up,
    /// Dead, and the sender does not know it yet.
    Broken,
}

/// A frame in transit.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    pub(crate) link: usize,
    pub(crate) epoch: u64,
    /// When it was last put on its way.
    pub(crate) sent: Micros,
    pub(crate) position: Option<Position>,
    /// The receiver's sibling that it is for.
    pub(crate) sibling: Option<CoreId>,
    bytes: Vec<u8>,
    datagram: bool,
    /// The original messages, if the bytes were corrupted.
    damaged: Option<Vec<PeerMessage>>,
}

/// The result of decoding a frame at its receiver.
pub(crate) enum Arrived {
    Messages(CoreAddr, Vec<PeerMessage>),
    /// A hello that is to be admitted or refused.
    Hello,
    Nothing,
    /// The bytes do not decode: the receiver closes the link.
    Refused,
    /// Corrupt bytes were decoded as messages that were never sent.
    Forged(String),
}

/// All links.
pub(crate) struct Network {
    pub(crate) links: Vec<Link>,
    plan: NetPlan,
    /// The node of each host, in ascending order.
    nodes: Vec<usize>,
    /// For each link, the time before which no frame leaves.
    stalled_until: Vec<Micros>,
    /// Partitions: blocked directions between nodes, by index, with the number of faults on each.
    cut: BTreeMap<(usize, usize), u32>,
    /// Additional delay of each node's messages.
    slow: Vec<Micros>,
    pub(crate) corrupting: bool,
    /// No faults at all between these nodes.
    pub(crate) spared: BTreeSet<usize>,
    rng: Rng,
    buffer: FrameBuf,
    pub(crate) frames: u64,
    pub(crate) frames_lost: u64,
}

impl Network {
    pub(crate) fn new(seed: u64, plan: NetPlan, addrs: &[CoreAddr]) -> Self {
        let mut links = Vec::new();
        for &from in addrs {
            for &to in addrs {
                links.push(Link {
                    from,
                    to,
                    epoch: 0,
                    orphan: None,
                    unnoticed_ends: BTreeSet::new(),
                    state: State::Down { until: 0 },
                    decoder: Decoder::new(),
                    greeted: false,
                    hello: None,
                    newcomer: None,
                    withheld: Vec::new(),
                    told: None,
                    waiting: Vec::new(),
                    due: 0,
                    held: Vec::new(),
                    backoff: 0,
                });
            }
        }
        let nodes: Vec<_> = addrs.iter().map(|addr| addr.node.get() as usize - 1).collect();
        Self {
            stalled_until: vec![0; links.len()],
            links,
            plan,
            cut: BTreeMap::new(),
            slow: vec![0; nodes.last().map_or(0, |last| last + 1)],
            nodes,
            corrupting: false,
            spared: BTreeSet::new(),
            rng: Rng::new(seed, "net"),
            buffer: FrameBuf::new(),
            frames: 0,
            frames_lost: 0,
        }
    }

    /// The link between two hosts.
    pub(crate) const fn link(&self, from: usize, to: usize) -> usize {
        from * self.nodes.len() + to
    }

    const fn ends(&self, link: usize) -> (usize, usize) {
        (link / self.nodes.len(), link % self.nodes.len())
    }

    /// The hosts at the ends of all links between two nodes, both directions.
    pub(crate) fn links_between(&self, a: usize, b: usize) -> Vec<usize> {
        let node = |host: usize| self.nodes[host];
        (0..self.links.len())
            .filter(|&link| {
                let (from, to) = self.ends(link);
                (node(from), node(to)) == (a, b) || (node(from), node(to)) == (b, a)
            })
            .collect()
    }

    /// Partitions one direction between two nodes, until [`Network::heal`] has been called as
    /// often.
    pub(crate) fn cut(&mut self, from: usize, to: usize) {
        if from != to {
            *self.cut.entry((from, to)).or_default() += 1;
        }
    }

    /// Ends one cut. If it was the last one of this direction, messages pass again: returns links
    /// that broke, and frames that were held back.
    pub(crate) fn heal(&mut self, from: usize, to: usize) -> (Vec<usize>, Vec<Frame>) {
        let (mut broken, mut late) = (Vec::new(), Vec::new());
        match self.cut.get_mut(&(from, to)) {
            Some(cuts) if *cuts > 1 => {
                *cuts -= 1;
                return (broken, late);
            }
            Some(_) => drop(self.cut.remove(&(from, to))),
            None => return (broken, late),
        }
        for link in self.links_between(from, to) {
            let (a, b) = self.ends(link);
            if (self.nodes[a], self.nodes[b]) != (from, to) || self.links[link].held.is_empty() {
                continue;
            }
            let held = std::mem::take(&mut self.links[link].held);
            if self.rng.chance(0.5) {
                broken.push(link);
            } else {
                late.extend(held);
            }
        }
        (broken, late)
    }

    /// Whether messages pass between two nodes, both ways.
    pub(crate) fn is_joined(&self, a: usize, b: usize) -> bool {
        !self.is_cut(a, b) && !self.is_cut(b, a)
    }

    /// Whether messages pass between two nodes. After a power loss, a connection swallows them for
    /// seconds, as a partition does.
    pub(crate) fn reaches(&self, a: usize, b: usize) -> bool {
        a == b || (self.is_joined(a, b) && !self.is_half_open(a, b))
    }

    /// Whether a connection between two nodes has ended without its sender knowing it yet.
    pub(crate) fn is_half_open(&self, a: usize, b: usize) -> bool {
        let first = |node| self.nodes.partition_point(|&other| other < node);
        let hosts = |node: usize| first(node)..first(node + 1);
        let is_broken = |from, to| self.links[self.link(from, to)].state == State::Broken;
        hosts(a).any(|a| hosts(b).any(|b| is_broken(a, b) || is_broken(b, a)))
    }

    /// Whether messages of Raft between two nodes arrive in the order in which they were sent.
    pub(crate) fn keeps_order(&self, a: usize, b: usize) -> bool {
        !self.plan.datagrams || (self.spared.contains(&a) && self.spared.contains(&b))
    }

    /// Whether messages of Raft between two nodes get lost. One lost append can stall a commit for
    /// an election timeout.
    pub(crate) fn is_lossy(&self, a: usize, b: usize) -> bool {
        a != b && !self.keeps_order(a, b) && self.plan.loss > 0.0
    }

    /// All cuts; a direction that is cut several times is there several times.
    pub(crate) fn cuts(&self) -> Vec<(usize, usize)> {
        let cuts = self.cut.iter();
        cuts.flat_map(|(&pair, &count)| std::iter::repeat_n(pair, count as usize)).collect()
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cut.contains_key(&(from, to))
    }

    /// Holds back the frames between two hosts, in both directions.
    pub(crate) fn stall(&mut self, a: usize, b: usize, until: Micros) {
        for link in [self.link(a, b), self.link(b, a)] {
            self.stalled_until[link] = until.max(self.stalled_until[link]);
        }
    }

    pub(crate) fn set_slow(&mut self, node: usize, more: Micros) {
        self.slow[node] = more;
    }

    /// Whether a connection can be made now.
    fn reachable(&self, link: usize) -> bool {
        let (from, to) = self.ends(link);
        self.is_joined(self.nodes[from], self.nodes[to])
    }

    pub(crate) fn may_connect(&self, link: usize, now: Micros, peer_is_up: bool) -> bool {
        let is_due = matches!(self.links[link].state, State::Down { until } if until <= now);
        is_due && peer_is_up && self.reachable(link)
    }

    /// Dials a link that is down, if that is possible now. Returns its hello frame.
    pub(crate) fn connect(
        &mut self,
        link: usize,
        now: Micros,
        peer_is_up: bool,
        start_history: &StartHistory,
    ) -> Option<Frame> {
        if !self.may_connect(link, now, peer_is_up) {
            return None;
        }
        let (from, to) = (self.links[link].from, self.links[link].to);
        let (version, start_history) = (frame::VERSION, start_history.clone());
        let hello =
            Hello { version, cluster_id: CLUSTER_ID, from, to, incarnations: start_history };
        frame::encode_hello(&hello, &mut self.buffer);
        let bytes = self.take_bytes();
        let state = &mut self.links[link];
        state.epoch += 1;
        state.state = State::Up;
        state.decoder = Decoder::new();
        state.greeted = false;
        (state.newcomer, state.told) = (None, None);
        state.end_handshake();
        state.due = now;
        state.held.clear();
        let epoch = state.epoch;
        Some(Frame {
            link,
            sent: 0,
            epoch,
            position: None,
            sibling: None,
            bytes,
            datagram: false,
            damaged: None,
        })
    }

    /// Whether the link is down and its sender knows it.
    pub(crate) fn is_down(&self, link: usize) -> bool {
        matches!(self.links[link].state, State::Down { .. })
    }

    /// Whether the receiver has admitted the connection, and what it says reaches the sender.
    pub(crate) fn can_answer(&self, link: usize) -> bool {
        self.links[link].state == State::Up && self.links[link].greeted && self.reachable(link)
    }

    /// The connections that ended without their senders knowing it yet.
    pub(crate) fn broken(&self) -> Vec<usize> {
        let broken = |&link: &usize| self.links[link].state == State::Broken;
        (0..self.links.len()).filter(broken).collect()
    }

    /// Encodes messages for a link that is not down.
    pub(crate) fn encode(
        &mut self,
        link: usize,
        sibling: Option<CoreId>,
        messages: Vec<PeerMessage>,
    ) -> Vec<Frame> {
        if self.links[link].state != State::Up {
            self.frames_lost += 1;
            return Vec::new();
        }
        let mut frames = Vec::new();
        if self.plan.datagrams && !messages.is_empty() {
            let is_raft =
                |m: &PeerMessage| matches!(m, PeerMessage::Raft { .. } | PeerMessage::Signals(_));
            let (single, stream): (Vec<_>, Vec<_>) = messages.into_iter().partition(is_raft);
            for message in single {
                frames.push(self.frame((link, sibling), vec![message], true));
            }
            if !stream.is_empty() {
                frames.push(self.frame((link, sibling), stream, false));
            }
        } else {
            frames.push(self.frame((link, sibling), messages, false));
        }
        frames
    }

    fn frame(
        &mut self,
        (link, sibling): (usize, Option<CoreId>),
        messages: Vec<PeerMessage>,
        datagram: bool,
    ) -> Frame {
        let position = self.links[link].told;
        let lsn = position.map_or(0, |position| position.lsn);
        frame::encode_for(sibling, lsn, &messages, &mut self.buffer)
            .expect("simulated messages are small");
        let mut bytes = self.take_bytes();
        self.frames += 1;
        let mut damaged = None;
        let corrupt = self.corrupting && !self.is_spared(link) && !messages.is_empty();
        if corrupt && self.rng.chance(self.plan.corrupt) {
            let at = self.rng.below(bytes.len() as u64) as usize;
            bytes[at] ^= (self.rng.next() as u8).max(1);
            damaged = Some(messages);
        }
        let epoch = self.links[link].epoch;
        Frame { link, sent: 0, epoch, position, sibling, bytes, datagram, damaged }
    }

    fn take_bytes(&mut self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.buffer.total_len());
        for part in self.buffer.take_parts() {
            bytes.extend_from_slice(part.bytes());
        }
        bytes
    }

    fn is_spared(&self, link: usize) -> bool {
        let (from, to) = self.ends(link);
        let spared = |host: usize| self.spared.contains(&self.nodes[host]);
        spared(from) && spared(to)
    }

    /// Decides when a frame arrives (never, once or twice), and whether its connection breaks.
    pub(crate) fn travel(&mut self, frame: Frame, now: Micros) -> Travel {
        let link = frame.link;
        let (from, to) = self.ends(link);
        let (from, to) = (self.nodes[from], self.nodes[to]);
        if self.is_cut(from, to) {
            self.frames_lost += 1;
            if frame.datagram {
                return Travel::default();
            }
            self.links[link].held.push(frame);
            let broken = self.links[link].held.len() > HELD_MAX;
            return Travel { arrivals: Vec::new(), broken };
        }
        let spared = self.is_spared(link);
        let (shortest, longest) = self.plan.delay;
        let mut way = self.rng.between(shortest, longest);
        if !spared {
            if self.rng.chance(self.plan.spikes) {
                way *= self.rng.between(2, 100);
            }
            way += self.slow[from] + self.slow[to] + self.stalled_until[link].saturating_sub(now);
        }
        // Between spared nodes datagrams are not reordered either.
        if !frame.datagram || spared {
            let state = &mut self.links[link];
            state.due = state.due.max(now + way);
            return Travel { arrivals: vec![(state.due, frame)], broken: false };
        }
        if !spared && self.rng.chance(self.plan.loss) {
            self.frames_lost += 1;
            return Travel::default();
        }
        if !spared && self.rng.chance(self.plan.reorder) {
            way += self.rng.between(0, 20 * MS);
        }
        let mut arrivals = Vec::with_capacity(1);
        if !spared && self.rng.chance(self.plan.duplicates) {
            let longest = if self.rng.chance(0.1) { 3000 * MS } else { 300 * MS };
            let later = way + self.rng.between(0, longest);
            arrivals.push((now + later, frame.clone()));
        }
        arrivals.push((now + way, frame));
        Travel { arrivals, broken: false }
    }

    /// Decodes a frame at its receiver.
    pub(crate) fn arrive(&mut self, frame: Frame) -> Arrived {
        let link = &mut self.links[frame.link];
        if link.orphan == Some(frame.epoch) {
            return last_words(link.from, frame);
        }
        if frame.epoch != link.epoch || link.state != State::Up {
            return Arrived::Nothing;
        }
        if frame.datagram && !link.greeted {
            self.frames_lost += 1;
            return Arrived::Nothing;
        }
        if link.hello.is_some() {
            link.waiting.push(frame);
            return Arrived::Nothing;
        }
        let mut own = Decoder::new();
        let decoder = if frame.datagram { &mut own } else { &mut link.decoder };
        decoder.push(&frame.bytes);
        // Large messages make several frames on the wire.
        let mut received = Vec::new();
        let ended = loop {
            match decoder.next() {
                Ok(Some(Incoming::Messages(messages)))
                    if link.greeted && decoder.sibling() == frame.sibling =>
                {
                    received.extend(messages);
                }
                Ok(Some(Incoming::Hello(hello))) if !link.greeted && received.is_empty() => {
                    let fits = (hello.cluster_id, hello.from, hello.to)
                        == (CLUSTER_ID, link.from, link.to);
                    link.hello = fits.then_some(hello);
                    return if fits { Arrived::Hello } else { Arrived::Refused };
                }
                other => break other,
            }
        };
        match (ended, frame.damaged) {
            (Ok(None), None) if !received.is_empty() || frame.position.is_some() => {
                Arrived::Messages(link.from, received)
            }
            (Ok(None), Some(sent)) if sent == received => Arrived::Messages(link.from, received),
            // What came whole before the damage may be used or not.
            (_, Some(sent)) if sent.starts_with(&received) => Arrived::Refused,
            (_, Some(sent)) => Arrived::Forged(format!("sent {sent:?}, received {received:?}")),
            (got, None) => Arrived::Forged(format!("an intact frame decodes to {got:?}")),
        }
    }

    /// Admits a link whose hello was accepted. Returns the frames that arrived meanwhile.
    pub(crate) fn greet(&mut self, link: usize) -> Vec<Frame> {
        let link = &mut self.links[link];
        link.greeted = true;
        link.hello = None;
        std::mem::take(&mut link.waiting)
    }

    /// Lets the hello of a newcomer wait to be judged, if its connection is still there.
    pub(crate) fn reopen_hello(&mut self, link: usize) -> bool {
        let link = &mut self.links[link];
        let is_open = link.state == State::Up && link.newcomer.is_some();
        if is_open {
            (link.hello, link.greeted) = (link.newcomer.take(), false);
        }
        is_open
    }

    /// Breaks the connection of a link. Returns whether there was one.
    pub(crate) fn break_link(&mut self, link: usize) -> bool {
        let state = &mut self.links[link];
        state.orphan = None;
        if state.state != State::Up {
            return false;
        }
        state.epoch += 1;
        state.state = State::Broken;
        state.end_handshake();
        state.held.clear();
        true
    }

    /// Tells the sender that its connection has ended. Returns whether that was news.
    pub(crate) fn sender_knows(&mut self, link: usize, epoch: u64, now: Micros) -> bool {
        let state = &mut self.links[link];
        if state.state != State::Broken || state.epoch != epoch {
            return false;
        }
        state.backoff = (state.backoff * 2).clamp(50 * MS, 1000 * MS);
        state.state = State::Down { until: now + state.backoff };
        true
    }

    /// The sender is gone, and its next process knows nothing of old connections. What is on the
    /// way arrives until [`Network::receiver_knows`]. Returns the connection that is over, and
    /// when the last of its bytes arrive.
    pub(crate) fn forget(&mut self, link: usize) -> (u64, Micros) {
        let state = &mut self.links[link];
        let over = state.epoch;
        state.orphan =
            (state.state == State::Up && state.greeted && state.newcomer.is_none()).then_some(over);
        state.epoch += 1;
        state.state = State::Down { until: 0 };
        state.backoff = 0;
        state.end_handshake();
        state.held.clear();
        (over, state.due)
    }

    /// The receiver learns that a connection is over. Returns whether that is news.
    pub(crate) fn receiver_knows(&mut self, link: usize, epoch: u64) -> bool {
        let state = &mut self.links[link];
        if state.orphan == Some(epoch) {
            state.orphan = None;
        }
        state.unnoticed_ends.remove(&epoch)
    }

    /// Resets the reconnect backoff after a message has come through.
    pub(crate) fn works(&mut self, link: usize) {
        self.links[link].backoff = 0;
    }
}

impl Link {
    fn end_handshake(&mut self) {
        self.hello = None;
        self.waiting.clear();
        self.withheld.clear();
    }
}

/// Decodes a frame whose sender has died since. A corrupt one is dropped.
fn last_words(from: CoreAddr, frame: Frame) -> Arrived {
    let mut decoder = Decoder::new();
    decoder.push(&frame.bytes);
    let mut received = Vec::new();
    while let Ok(Some(Incoming::Messages(messages))) = decoder.next() {
        received.extend(messages);
    }
    match frame.damaged {
        None if !received.is_empty() => Arrived::Messages(from, received),
        _ => Arrived::Nothing,
    }
}

/// The arrivals of a frame, and whether it broke its connection.
#[derive(Default)]
pub(crate) struct Travel {
    pub(crate) arrivals: Vec<(Micros, Frame)>,
    pub(crate) broken: bool,
}

#[cfg(test)]
mod tests;
