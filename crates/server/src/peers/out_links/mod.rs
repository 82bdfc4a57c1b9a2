//! The state machine of the outbound peer links, one for each peer core: reconnection with backoff,
//! send queues, and whether the other end accepts messages.
//!
//! Not here: sockets (`outbound`).

mod handshake;
mod paths;
mod positions;
mod replacement;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use coracle_engine::{ClusterMap, CoreAddr, CoreId, Outcome, PeerMessage};
use coracle_net::frame::{self, Challenge, Decoder, FrameBuf, Greeting, Part};
use coracle_net::peers::Start;
use coracle_raft::{Body, NodeId};
use coracle_ring::{Chunk, SocketId};
use coracle_setup::membership::{REDIAL_TICKS_MAX, redial_ticks_max};

use self::positions::Told;
use super::addresses::Addresses;
use super::resolver::Resolved;
use crate::tls::{Channel, Sent};

/// Bytes that may wait for one link; beyond that, entries and values are dropped, because their
/// senders repeat them.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// Longest send whose completion may wait. With TLS a much longer one goes in steps, each of which
/// begins at the completion of the one before.
const QUIET_BYTES_MAX: usize = 64 << 10;
/// A list for more chunks than this is not kept.
const SPARE_CHUNKS_MAX: usize = 256;
/// Ticks between attempts to dial a node that does not answer: doubled from the first value to the
/// second.
const BACKOFF_TICKS: (u32, u32) = (2, REDIAL_TICKS_MAX);

/// Ticks that dialling may take at most.
const DIAL_TICKS: u32 = 80;
/// Ticks that dialling usually takes. After them messages are no longer kept for the link.
const DIAL_TICKS_USUAL: u32 = 2;
/// A node that answered within this many ticks the last time, and is silent now, is dialled again
/// after the same number: the system would wait a second and more until it tries again, even if the
/// node was only cut off and is back.
const NEAR_TICKS: u32 = 3;
/// After this many such attempts, ten seconds, the node is dialled like others.
const NEAR_ATTEMPTS_MAX: u32 = 50;

/// The state of a link.
enum State {
    /// Not connected. Dialled again when the countdown reaches 0, even if nothing is to be sent:
    /// peers detect that a node was wiped only if they have seen an earlier start of it.
    Down { wait_ticks: u32 },
    /// The connection is being made. Given up when the countdown ends: the system would try an
    /// address that does not respond for minutes, even when the node is back.
    Dialling { socket: Option<SocketId>, left_ticks: u32 },
    /// Connected; at most one send is with the kernel.
    Up { socket: SocketId, sending: bool, handshake: Handshake },
    /// The node was removed, or has another address. The index is not used again, because a lookup
    /// or a completion for it may still arrive.
    Retired,
}

/// Progress of the handshake.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Handshake {
    /// The other end has not asked for a proof yet: only the hello is sent. If it does not ask
    /// before the countdown ends, it is not a node, or a node that hangs.
    Unproven { left_ticks: u32 },
    /// The other end has the proof. Messages are sent, but it may still refuse them.
    Proven,
    /// The other end accepts messages.
    Admitted,
}

impl Handshake {
    const fn is_proven(self) -> bool {
        !matches!(self, Self::Unproven { .. })
    }
}

/// The sending side of the connection to one core of another node.
pub(super) struct OutLink {
    to: CoreAddr,
    addresses: Addresses,
    /// Where the configuration and the settings disagree, their addresses take turns. So nodes that
    /// have all moved at once still find each other.
    alternative: Option<Addresses>,
    state: State,
    /// The encryption of the connection, unless it carries plain text.
    tls: Option<Box<Channel>>,
    /// The generation of the security settings with which the connection was made.
    generation: u64,
    /// Reassembles the answers of the other end.
    decoder: Decoder,
    /// The greeting of the core that has answered.
    greeting: Option<Greeting>,
    /// The challenge of the other end, while this node withholds its proof.
    challenge: Option<Challenge>,
    /// `None` if the other end can share no group with this core, and so takes no positions.
    told: Option<Told>,
    backoff_ticks: u32,
    wait_ticks_max: u32,
    /// For a node that answered soon the last time: how many attempts it has left unanswered since.
    unanswered: Option<u32>,
    /// Why the other end refused this core the last time.
    refusal: Option<String>,
    /// The other end has refused this connection.
    refused: bool,
    /// Not encoded yet: the messages of this turn, or those since the link went down.
    messages: Vec<PeerMessage>,
    /// The same for the cores behind the other end.
    relayed: Vec<(CoreId, Vec<PeerMessage>)>,
    /// Encoded and waiting for the send before it.
    queued: Vec<Chunk>,
    queued_bytes: usize,
    /// The empty list of the last send, kept for its allocation.
    spare: Vec<Chunk>,
    frame: FrameBuf,
}

/// An operation that a link needs.
pub(super) enum LinkAction {
    /// Dial this address.
    Dial(SocketAddr),
    /// Look up this host, and dial it at this port.
    LookUp(String, u16),
    /// Send these bytes.
    Send(SocketId, Vec<Chunk>),
    /// The same, but the completion is not worth a turn of its own.
    SendQuietly(SocketId, Vec<Chunk>),
    /// The completion is worth one after all, because more is waiting.
    AwaitSent(SocketId),
}

/// All outgoing links of a core.
pub(super) struct OutLinks {
    me: CoreAddr,
    cluster_id: u128,
    links: Vec<OutLink>,
    by_address: BTreeMap<CoreAddr, usize>,
    /// The relay for each core without a link.
    relays: BTreeMap<CoreAddr, CoreAddr>,
    /// The link that is being made to replace another, or the one that was replaced. It is retired
    /// in between.
    spare: Option<usize>,
    /// How far the log of this core is durable.
    position: u64,
}

impl OutLinks {
    /// Creates one link, not yet dialled, to each peer core.
    pub(super) fn new(
        me: CoreAddr,
        map: &ClusterMap,
        listed: &ClusterMap,
        cluster_id: u128,
    ) -> Self {
        let (links, by_address, relays) = Default::default();
        let mut links =
            Self { me, cluster_id, links, by_address, relays, spare: None, position: 0 };
        links.connect_all(map, listed);
        links
    }

    /// The links to nodes of `map` at addresses that neither it nor the settings name.
    pub(super) fn misaddressed(&self, map: &ClusterMap, listed: &ClusterMap) -> Vec<usize> {
        let is_wrong = |&index: &usize| {
            let (to, used) = (self.links[index].to, self.links[index].addresses.host());
            address(map, to).is_some_and(|it| it != used) && address(listed, to) != Some(used)
        };
        self.by_address.values().copied().filter(is_wrong).collect()
    }

    /// Ends a link for good. Returns its socket, and what [`Self::lost`] returns.
    pub(super) fn retire(
        &mut self,
        index: usize,
    ) -> (Option<SocketId>, Vec<(CoreAddr, PeerMessage)>) {
        self.by_address.retain(|_, other| *other != index);
        let (link, mut refused) = (&mut self.links[index], Vec::new());
        refuse(link, &mut refused);
        let socket = match link.state {
            State::Up { socket, .. } => Some(socket),
            State::Dialling { socket, .. } => socket,
            State::Down { .. } | State::Retired => None,
        };
        let nowhere = Addresses::new(String::new(), 0);
        *link = OutLink { state: State::Retired, ..OutLink::new(link.to, nowhere) };
        (socket, refused)
    }

    /// Whether a link has been retired.
    pub(super) fn is_retired(&self, index: usize) -> bool {
        matches!(self.links[index].state, State::Retired)
    }

    /// Queues a message for a core of another node; it leaves with the next [`Self::flush`].
    pub(super) fn push(&mut self, to: CoreAddr, message: PeerMessage) {
        let Some(index) = self.path_to(to) else {
            return;
        };
        let link = &mut self.links[index];
        // These are long, and their senders repeat them.
        let may_drop = match &message {
            PeerMessage::Raft { message, .. } => {
                matches!(message.body, Body::Append { .. } | Body::Snapshot { .. })
            }
            PeerMessage::ValueWanted(_)
            | PeerMessage::ValueAnswer(_)
            | PeerMessage::EntriesWanted(_)
            | PeerMessage::EntriesAnswer(_) => true,
            _ => false,
        };
        if may_drop && link.queued_bytes > QUEUED_BYTES_MAX {
            return;
        }
        if to == link.to {
            return link.messages.push(message);
        }
        match link.relayed.iter_mut().find(|(core, _)| *core == to.core) {
            Some((_, messages)) => messages.push(message),
            None => link.relayed.push((to.core, vec![message])),
        }
    }

    /// Encodes what was pushed, and returns the operation that link `index` needs, if any.
    #[inline]
    pub(super) fn flush(&mut self, index: usize) -> Option<LinkAction> {
        if self.links[index].is_idle(self.position) { None } else { self.flush_busy(index) }
    }

    #[inline(never)]
    fn flush_busy(&mut self, index: usize) -> Option<LinkAction> {
        let is_unread = self.has_predecessor(index);
        let link = &mut self.links[index];
        match link.state {
            State::Down { wait_ticks: 0 } => {
                link.state = State::Dialling { socket: None, left_ticks: DIAL_TICKS };
                Some(match link.addresses.next() {
                    Some(address) => LinkAction::Dial(address),
                    None => {
                        let (host, port) = link.addresses.host();
                        LinkAction::LookUp(host.to_owned(), port)
                    }
                })
            }
            State::Up { socket, sending, handshake } => {
                // A successor carries nothing yet, and a predecessor nothing any more.
                if handshake.is_proven() && self.spare != Some(index) {
                    link.encode_messages(self.position);
                }
                if is_unread || link.queued.is_empty() {
                    return None;
                }
                if sending {
                    return Some(LinkAction::AwaitSent(socket));
                }
                link.state = State::Up { socket, sending: true, handshake };
                let chunks = std::mem::replace(&mut link.queued, std::mem::take(&mut link.spare));
                let chunks = match &mut link.tls {
                    Some(tls) => tls.send(chunks),
                    None => chunks,
                };
                Some(match link.queued_bytes {
                    ..=QUIET_BYTES_MAX => LinkAction::SendQuietly(socket, chunks),
                    _ => LinkAction::Send(socket, chunks),
                })
            }
            _ => None,
        }
    }

    /// Stores the result of the DNS lookup for link `index`. Returns the address to dial.
    pub(super) fn found(&mut self, index: usize, resolved: &Resolved) -> Option<SocketAddr> {
        let addresses = &mut self.links[index].addresses;
        addresses.resolved(resolved);
        addresses.next()
    }

    /// Dials a core without further delay, because it claims to be up.
    pub(super) fn dial_soon(&mut self, core: CoreAddr) {
        if let Some(index) = self.path_to(core)
            && let State::Down { wait_ticks } = &mut self.links[index].state
        {
            *wait_ticks = 0;
        }
    }

    /// Whether a link has tried all addresses of its host, and pauses.
    pub(super) fn backs_off(&self, index: usize) -> bool {
        matches!(self.links[index].state, State::Down { wait_ticks: 1.. })
    }

    /// Records the socket with which link `index` is being dialled.
    pub(super) fn dialling(&mut self, index: usize, dialled: SocketId) {
        if let State::Dialling { socket, left_ticks } = &mut self.links[index].state {
            // The lookup may have used some of the ticks.
            (*socket, *left_ticks) = (Some(dialled), DIAL_TICKS);
        }
    }

    /// Links that have waited too long for an answer, with their sockets. The caller closes them
    /// and reports them to [`Self::lost`].
    pub(super) fn overdue(&self) -> Vec<(usize, SocketId)> {
        let overdue = |(index, link): (usize, &OutLink)| match link.state {
            State::Dialling { socket: Some(socket), left_ticks } => {
                let most = link.unanswered.map_or(DIAL_TICKS, |_| NEAR_TICKS);
                (left_ticks + most <= DIAL_TICKS).then_some((index, socket))
            }
            State::Up { socket, handshake: Handshake::Unproven { left_ticks: 0 }, .. } => {
                Some((index, socket))
            }
            _ => None,
        };
        self.links.iter().enumerate().filter_map(overdue).collect()
    }

    /// Number of links; each is named by its index.
    pub(super) fn len(&self) -> usize {
        self.links.len()
    }

    /// The core at the other end.
    pub(super) fn target(&self, index: usize) -> CoreAddr {
        self.links[index].to
    }

    /// Counts down the backoff of links that are down, and drops messages that cannot be sent soon.
    /// Returns refusals for forwarded commands that were never sent.
    pub(super) fn tick(&mut self) -> Vec<(CoreAddr, PeerMessage)> {
        let mut refused = Vec::new();
        for link in &mut self.links {
            let stays_down = match &mut link.state {
                State::Down { wait_ticks } => {
                    *wait_ticks = wait_ticks.saturating_sub(1);
                    *wait_ticks > 0
                }
                State::Dialling { left_ticks, .. } => {
                    *left_ticks = left_ticks.saturating_sub(1);
                    *left_ticks + DIAL_TICKS_USUAL < DIAL_TICKS
                }
                State::Up { handshake: Handshake::Unproven { left_ticks }, .. } => {
                    *left_ticks = left_ticks.saturating_sub(link.challenge.is_none().into());
                    true
                }
                State::Up { .. } | State::Retired => false,
            };
            link.told.iter_mut().for_each(Told::tick);
            if stays_down {
                refuse(link, &mut refused);
            }
        }
        refused
    }

    /// Whether another core accepts messages. The cores of one node live and die together.
    pub(super) fn reaches(&self, core: CoreAddr) -> bool {
        let link = self.path_to(core).map(|index| &self.links[index]);
        link.map_or(core.node == self.me.node, OutLink::is_admitted)
    }

    /// The addresses at which a node cannot be reached, with the reasons. A node that refuses this
    /// one counts as reached; refusals have their own lines in the log.
    pub(super) fn unreachable_at(&self, node: NodeId) -> Option<&Addresses> {
        let of_node = self.by_address.iter().filter(|(to, _)| to.node == node);
        let mut links = of_node.map(|(_, &index)| &self.links[index]);
        let is_away = |link: &&OutLink| {
            !link.is_admitted() && link.refusal.is_none() && link.challenge.is_none()
        };
        links.find(is_away).map(|link| &link.addresses)
    }

    /// The start of the process that answers at the address of `core`, and that address.
    pub(super) fn answers_at(&self, core: CoreAddr) -> (Option<Start>, Option<&Addresses>) {
        let link = self.path_to(core).map(|index| &self.links[index]);
        let start = link.and_then(|link| link.greeting).map(|greeting| greeting.start);
        (start, link.map(|link| &link.addresses))
    }

    /// The socket of a link that is up.
    pub(super) fn socket(&self, index: usize) -> Option<SocketId> {
        match self.links[index].state {
            State::Up { socket, .. } => Some(socket),
            _ => None,
        }
    }

    /// Handles a completed send. Returns what has to be sent next, if it was only a part.
    pub(super) fn sent(&mut self, index: usize, chunks: Vec<Chunk>) -> Option<Vec<Chunk>> {
        let link = &mut self.links[index];
        let mut chunks = match &mut link.tls {
            None => chunks,
            Some(tls) => match tls.sent(chunks) {
                Sent::Partly(records) => return Some(records),
                Sent::Completely(chunks) => chunks,
            },
        };
        while let Some(chunk) = chunks.pop() {
            link.queued_bytes = link.queued_bytes.saturating_sub(chunk.bytes().len());
            if let Chunk::Owned(buffer) = chunk {
                link.frame.recycle(buffer);
            }
        }
        if chunks.capacity() <= SPARE_CHUNKS_MAX {
            link.spare = chunks;
        }
        link.backoff_ticks = BACKOFF_TICKS.0;
        if let State::Up { sending, .. } = &mut link.state {
            *sending = false;
        }
        None
    }

    /// Records that the other end has refused the link. The next attempt has the longest backoff.
    pub(super) fn refused(&mut self, index: usize, text: &str) {
        let link = &mut self.links[index];
        link.refused = true;
        link.refusal = Some(text.to_owned());
    }

    /// Marks a link as down, because it broke or could not be made. Returns refusals for forwarded
    /// commands that were never sent; the outcome of sent ones is unknown.
    pub(super) fn lost(&mut self, index: usize, why: &str) -> Vec<(CoreAddr, PeerMessage)> {
        if self.is_spare(index) {
            return self.retire(index).1;
        }
        let link = &mut self.links[index];
        let mut refused = Vec::new();
        refuse(link, &mut refused);
        link.queued.clear();
        link.queued_bytes = 0;
        (link.greeting, link.tls, link.challenge, link.told) = (None, None, None, None);
        if std::mem::take(&mut link.refused) {
            link.backoff_ticks = BACKOFF_TICKS.1;
        } else {
            link.refusal = None;
        }
        let why = link.refusal.as_deref().unwrap_or(why).to_owned();
        let is_silent = matches!(link.state, State::Dialling { left_ticks, .. }
            if left_ticks + NEAR_TICKS <= DIAL_TICKS);
        link.unanswered = link.unanswered.map(|count| count + u32::from(is_silent));
        link.unanswered.take_if(|count| *count >= NEAR_ATTEMPTS_MAX);
        if link.addresses.failed(why) || (is_silent && link.unanswered.is_some()) {
            link.state = State::Down { wait_ticks: 0 };
            return refused;
        }
        if let Some(alternative) = &mut link.alternative {
            std::mem::swap(&mut link.addresses, alternative);
        }
        link.state = State::Down { wait_ticks: link.backoff_ticks.min(link.wait_ticks_max) };
        link.backoff_ticks = (link.backoff_ticks * 2).min(BACKOFF_TICKS.1);
        refused
    }
}

impl OutLink {
    fn new(to: CoreAddr, addresses: Addresses) -> Self {
        Self {
            to,
            addresses,
            alternative: None,
            state: State::Down { wait_ticks: 0 },
            tls: None,
            generation: 0,
            decoder: Decoder::new(),
            greeting: None,
            challenge: None,
            told: None,
            backoff_ticks: BACKOFF_TICKS.0,
            wait_ticks_max: BACKOFF_TICKS.1,
            unanswered: None,
            refusal: None,
            refused: false,
            messages: Vec::new(),
            relayed: Vec::new(),
            queued: Vec::new(),
            queued_bytes: 0,
            spare: Vec::new(),
            frame: FrameBuf::default(),
        }
    }

    /// Whether the link is up and has nothing to send.
    fn is_idle(&self, position: u64) -> bool {
        matches!(self.state, State::Up { .. })
            && self.messages.is_empty()
            && self.relayed.is_empty()
            && self.queued.is_empty()
            && !self.told.is_some_and(|told| told.is_due(position))
    }

    fn encode_messages(&mut self, position: u64) {
        let has_messages = !self.messages.is_empty() || !self.relayed.is_empty();
        if !self.told.as_mut().is_some_and(|it| it.advance(position, has_messages)) && !has_messages
        {
            return;
        }
        let lsn = self.told.map_or(0, |told| told.lsn);
        let mut encode = |sibling, messages: &[PeerMessage]| {
            if let Err(error) = frame::encode_for(sibling, lsn, messages, &mut self.frame) {
                // The others were sent; the sender of this one repeats it, or it times out.
                tracing::error!(target: "net", to = %self.to, %error, "message dropped");
            }
        };
        if !self.messages.is_empty() || !has_messages {
            encode(None, &self.messages);
        }
        while let Some((core, messages)) = self.relayed.pop() {
            encode(Some(core), &messages);
        }
        self.messages.clear();
        self.queue_frame();
    }

    fn queue_frame(&mut self) {
        self.queued_bytes += self.frame.total_len();
        self.frame.take_parts().for_each(|part| self.queued.push(chunk(part)));
    }

    fn is_admitted(&self) -> bool {
        matches!(self.state, State::Up { handshake: Handshake::Admitted, .. })
    }

    /// The other end accepts messages, if it has the proof.
    fn admit(&mut self) {
        if let State::Up { handshake: handshake @ Handshake::Proven, .. } = &mut self.state {
            *handshake = Handshake::Admitted;
            self.refusal = None;
            self.addresses.works();
            tracing::info!(target: "net", to = %self.to, "peer link up");
        }
    }
}

/// Host and peer port of a core, if a layout has its node.
fn address(map: &ClusterMap, core: CoreAddr) -> Option<(&str, u16)> {
    let node = map.node(core.node)?;
    Some((&node.host, node.peer_port.saturating_add(core.core.0)))
}

/// Drops a link's unsent messages. A forwarded command among them was certainly not executed, so
/// the core that forwarded it may try another replica.
fn refuse(link: &mut OutLink, refused: &mut Vec<(CoreAddr, PeerMessage)>) {
    let own = link.messages.drain(..).map(|message| (link.to.core, message));
    let relayed =
        link.relayed.drain(..).flat_map(|(core, all)| all.into_iter().map(move |it| (core, it)));
    for (core, message) in own.chain(relayed) {
        if let PeerMessage::Forward(forward) | PeerMessage::FollowerRead(forward) = message {
            let outcome = Outcome::NotExecuted { hint: None };
            let from = CoreAddr { core, ..link.to };
            refused.push((from, PeerMessage::ForwardReply { id: forward.id, outcome }));
        }
    }
}

fn chunk(part: Part) -> Chunk {
    match part {
        Part::Bytes(bytes) => Chunk::Owned(bytes),
        Part::Shared(payload) => {
            Chunk::Shared { start: 0, end: payload.len(), bytes: payload.shared() }
        }
    }
}

#[cfg(test)]
mod tests {
    use coracle_engine::command::decode;
    use coracle_engine::testing::{addr, map_of};
    use coracle_engine::{Forward, WallMillis};
    use coracle_net::peers::StartHistory;
    use coracle_ring::{Ring, RingConfig};

    use super::*;

    fn forward(id: u64) -> PeerMessage {
        let at = WallMillis(0);
        let command = decode(&[b"GET", b"k"], at).expect("a command");
        PeerMessage::Forward(Forward::new(id, at, &command))
    }

    /// The links of a node to the only other one, at an address that needs no lookup.
    fn one_link() -> (Ring, OutLinks) {
        let mut nodes = map_of(2, 1, 1, 1).nodes().to_vec();
        nodes.iter_mut().for_each(|node| node.host = "127.0.0.1".to_owned());
        let map = ClusterMap::new(nodes, 1, 1, 1).expect("the same layout");
        let ring = Ring::new(RingConfig::default()).expect("a ring");
        (ring, OutLinks::new(addr(1, 0), &map, &map, 7))
    }

    /// An address that does not respond: queued messages are returned soon, and the attempt ends.
    #[test]
    fn dialling_ends_and_keeps_no_messages_meanwhile() {
        let (mut ring, mut links) = one_link();
        links.push(addr(2, 0), forward(1));
        let Some(LinkAction::Dial(address)) = links.flush(0) else { panic!("it is dialled") };
        let socket = ring.connect(0, address);
        links.dialling(0, socket);
        assert!(links.tick().is_empty(), "it may still be answered");
        let mut refused = Vec::new();
        for id in 2..u64::from(DIAL_TICKS) + 1 {
            assert!(links.overdue().is_empty(), "{id}");
            refused.extend(links.tick());
            links.push(addr(2, 0), forward(id));
        }
        let waiting = u64::from(DIAL_TICKS) - refused.len() as u64;
        assert!(waiting < 3, "{waiting} commands wait");
        assert_eq!(links.overdue(), [(0, socket)]);
        assert!(!links.lost(0, "no answer").is_empty());
        assert!(links.overdue().is_empty() && links.flush(0).is_none(), "not again at once");
    }

    #[test]
    fn one_link_reaches_all_cores_of_a_node() {
        let map = map_of(2, 3, 8, 8);
        let mut links = OutLinks::new(addr(1, 1), &map, &map, 7);
        let cores = |links: &OutLinks| links.reached_by(0).map(|it| it.core.0).collect::<Vec<_>>();
        assert_eq!((links.len(), cores(&links)), (1, vec![1, 0, 2]));
        links.push(addr(2, 2), forward(2));
        assert_eq!(links.lost(0, "no answer")[0].0, addr(2, 2), "it is refused for its receiver");
    }

    /// A process that accepts the connection and never answers is not a node: the host may have
    /// another address.
    #[test]
    fn a_link_that_is_never_answered_ends() {
        let (mut ring, mut links) = one_link();
        let Some(LinkAction::Dial(address)) = links.flush(0) else { panic!("it is dialled") };
        let socket = ring.connect(0, address);
        links.dialling(0, socket);
        links.connected(0, socket, StartHistory::new(1, vec![], 1));
        for tick in 0..DIAL_TICKS {
            assert!(links.overdue().is_empty(), "{tick}");
            links.tick();
        }
        assert_eq!(links.overdue(), [(0, socket)]);
    }

    #[test]
    fn a_send_is_awaited_only_if_more_is_queued() {
        let (mut ring, mut links) = one_link();
        let (ours, _theirs) = std::os::unix::net::UnixStream::pair().expect("a pair");
        let socket = ring.add_socket(0, ours);
        links.links[0].state = State::Up { socket, sending: false, handshake: Handshake::Admitted };
        links.push(addr(2, 0), forward(1));
        let Some(LinkAction::SendQuietly(_, chunks)) = links.flush(0) else {
            panic!("it is short")
        };
        assert!(links.flush(0).is_none());
        (2..2000).for_each(|id| links.push(addr(2, 0), forward(id)));
        assert!(matches!(links.flush(0), Some(LinkAction::AwaitSent(_))));
        assert!(links.sent(0, chunks).is_none());
        assert!(matches!(links.flush(0), Some(LinkAction::Send(..))));
    }

    /// A node that used to answer quickly and is silent now is dialled at short intervals, so that
    /// it is reached as soon as it is back; but not for ever.
    #[test]
    fn a_silent_node_that_was_near_is_dialled_at_short_intervals() {
        let (mut ring, mut links) = one_link();
        let mut dial = |links: &mut OutLinks| match links.flush(0) {
            Some(LinkAction::Dial(address)) => {
                let socket = ring.connect(0, address);
                links.dialling(0, socket);
                Some(socket)
            }
            _ => None,
        };
        let socket = dial(&mut links).expect("it is dialled");
        links.connected(0, socket, StartHistory::new(1, vec![], 1));
        links.lost(0, "cut off");
        (0..BACKOFF_TICKS.0).for_each(|_| drop(links.tick()));
        for attempt in 0..NEAR_ATTEMPTS_MAX {
            let socket = dial(&mut links).unwrap_or_else(|| panic!("attempt {attempt}"));
            (0..NEAR_TICKS).for_each(|_| drop(links.tick()));
            assert_eq!(links.overdue(), [(0, socket)], "{attempt}");
            links.lost(0, "no answer");
        }
        assert!(dial(&mut links).is_none(), "now with pauses");
    }
}
