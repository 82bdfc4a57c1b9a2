//! The connection pool: routing by slot, pipelines of requests in flight, and the backlog.
//!
//! Not here: the clock (every call gets the time), replies (`driver`), the schedule (`source`).

use std::collections::VecDeque;

use coracle_engine::{SLOT_COUNT, SlotId};
use coracle_ring::{Chunk, Ring, SocketId};

use crate::address::Address;
use crate::layout::Range;
use crate::meter::Meter;
use crate::options::Options;
use crate::records::encrypt;
use crate::request::{Encoder, Outgoing, Pool, Request};
use crate::session::Session;

/// Maximum number of distinct slot owners.
const TARGETS_MAX: usize = 4096;

const RETRY_NS_MIN: u64 = 20_000_000;
const RETRY_NS_MAX: u64 = 1_000_000_000;

/// The target for slots without an owner, which has no address. Without `--cluster` it is the only
/// target, and has all addresses.
const FIRST_TARGET: usize = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Down {
        retry_at_ns: u64,
    },
    /// Until the handshake of TLS, the login and the opening of a session, where those are needed.
    Connecting {
        since_ns: u64,
    },
    Open,
}

/// One connection. It always belongs to a target, also while it is down.
#[derive(Debug)]
pub(crate) struct Conn {
    pub(crate) target: usize,
    pub(crate) state: State,
    pub(crate) socket: Option<SocketId>,
    pub(crate) tls: Option<coracle_tls::Session>,
    /// Requests that are sent or about to be, oldest first.
    pub(crate) window: VecDeque<Request>,
    /// How many of the last in `window` have not been given to the kernel.
    unsent: usize,
    out: Outgoing,
    pub(crate) session: Option<Session>,
    pub(crate) sending: bool,
    /// The beginning of a reply whose rest has not arrived.
    pub(crate) partial: Vec<u8>,
    /// Minimum length of `partial` before it is parsed again.
    pub(crate) partial_min: usize,
    /// The target to move to once the window is empty; until then it gets no new requests.
    moving_to: Option<usize>,
    /// Failures since the last success.
    failures: u32,
    /// Which of the target's addresses comes next.
    turn: usize,
    in_ready: bool,
}

/// The owner of some slots, or all endpoints without `--cluster`.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) addrs: Vec<Address>,
    pub(crate) pending: VecDeque<Request>,
    conns: Vec<usize>,
    /// Connections that may have room, the next one first.
    ready: VecDeque<usize>,
    /// Round-robin position for overfilling.
    turn: usize,
    owned_slots: u32,
}

/// All connections.
#[derive(Debug)]
pub(crate) struct Fleet {
    pub(crate) targets: Vec<Target>,
    pub(crate) conns: Vec<Conn>,
    /// Target of each slot; `None` without `--cluster`.
    owners: Option<Vec<u16>>,
    /// Connections with bytes to send.
    dirty: Vec<usize>,
    pool: Pool,
    pipeline: usize,
    /// A closed loop over several owners keeps the total exact, not the depth of each pipeline.
    overfill: bool,
    /// Number of open connections.
    pub(crate) open: usize,
    pub(crate) in_flight: usize,
    pub(crate) backlog: usize,
}

impl Fleet {
    /// Connections that all lead to any of `addrs`.
    pub(crate) fn plain(options: &Options, addrs: Vec<Address>) -> Self {
        let count = options.connections.max(addrs.len());
        let mut fleet = Self::empty(options, None);
        fleet.targets.push(Target::new(addrs));
        for turn in 0..count {
            fleet.add_conn(FIRST_TARGET, turn);
        }
        fleet
    }

    /// Connections to the owners of slots.
    pub(crate) fn cluster(options: &Options, ranges: &[Range]) -> Self {
        let owners = vec![FIRST_TARGET as u16; usize::from(SLOT_COUNT)];
        let mut fleet = Self::empty(options, Some(owners));
        fleet.overfill = options.rate.is_none();
        fleet.targets.push(Target::new(Vec::new()));
        fleet.own(ranges);
        let owning: Vec<usize> = fleet.owning().collect();
        for n in 0..options.connections.max(owning.len()) {
            if let Some(&target) = owning.get(n % owning.len().max(1)) {
                fleet.add_conn(target, 0);
            }
        }
        fleet
    }

    fn empty(options: &Options, owners: Option<Vec<u16>>) -> Self {
        Self {
            targets: Vec::new(),
            conns: Vec::new(),
            owners,
            dirty: Vec::new(),
            pool: Pool::default(),
            pipeline: options.pipeline,
            overfill: false,
            open: 0,
            in_flight: 0,
            backlog: 0,
        }
    }

    pub(crate) const fn is_cluster(&self) -> bool {
        self.owners.is_some()
    }

    /// How many more requests the open connections can take at once.
    pub(crate) const fn room(&self) -> usize {
        (self.open * self.pipeline).saturating_sub(self.in_flight)
    }

    /// Every known address, for refreshing the layout.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.targets.iter().flat_map(|target| &target.addrs)
    }

    /// Queues a request for a connection to the owner of its key.
    pub(crate) fn enqueue(&mut self, request: Request, encoder: &mut Encoder) {
        let target = match &self.owners {
            None => FIRST_TARGET,
            Some(owners) => {
                encoder.set_key(request.key);
                usize::from(owners[usize::from(encoder.slot().get())])
            }
        };
        self.targets[target].pending.push_back(request);
        self.backlog += 1;
    }

    /// Gives waiting requests to connections with room and starts the sends.
    pub(crate) fn dispatch(
        &mut self,
        ring: &mut Ring,
        encoder: &mut Encoder,
        meter: &mut Meter,
        now_ns: u64,
    ) {
        for target in 0..self.targets.len() {
            if !self.targets[target].pending.is_empty() {
                self.fill(target, encoder, meter, now_ns);
            }
        }
        while let Some(index) = self.dirty.pop() {
            let conn = &mut self.conns[index];
            if let Some(socket) = conn.socket
                && conn.state == State::Open
                && !conn.sending
                && conn.out.len() > 0
            {
                meter.sent(conn.out.len(), now_ns);
                let mut chunks = conn.out.take(&mut self.pool);
                if let Some(tls) = &mut conn.tls {
                    encrypt(tls, &mut chunks, &mut self.pool);
                }
                ring.send(socket, chunks);
                conn.sending = true;
                conn.unsent = 0;
            }
        }
    }

    /// Takes the oldest unanswered request of a connection: its reply has arrived.
    pub(crate) fn pop(&mut self, index: usize) -> Option<Request> {
        let conn = &mut self.conns[index];
        // A reply to a request that was never sent is a protocol error.
        if conn.window.len() == conn.unsent {
            return None;
        }
        let request = conn.window.pop_front()?;
        self.in_flight -= 1;
        self.make_ready(index);
        Some(request)
    }

    /// A send of this connection is complete.
    pub(crate) fn sent(&mut self, index: usize, chunks: Vec<Chunk>) {
        self.pool.give_back(chunks);
        self.conns[index].sending = false;
        self.dirty.push(index);
    }

    /// Starts connecting the connections whose retry time has come.
    pub(crate) fn connect_due(&mut self, ring: &mut Ring, now_ns: u64) {
        for index in 0..self.conns.len() {
            let State::Down { retry_at_ns } = self.conns[index].state else { continue };
            if retry_at_ns > now_ns {
                continue;
            }
            self.leave_ownerless(index);
            if let Some(addr) = self.address(index).map(|addr| addr.socket) {
                self.conns[index].socket = Some(ring.connect(index as u64, addr));
                self.conns[index].state = State::Connecting { since_ns: now_ns };
            }
        }
    }

    /// Where a connection leads, or will lead next.
    pub(crate) fn address(&self, index: usize) -> Option<&Address> {
        let addrs = &self.targets[self.conns[index].target].addrs;
        addrs.get(self.conns[index].turn.checked_rem(addrs.len())?)
    }

    /// Sends the first `request` on a new connection, and what TLS has to say. While a send is in
    /// flight, there is no request, and TLS keeps its part for the next call.
    pub(crate) fn introduce(&mut self, index: usize, request: Vec<u8>, ring: &mut Ring) {
        let conn = &mut self.conns[index];
        let Some(socket) = conn.socket.filter(|_| !conn.sending) else { return };
        let mut bytes = request;
        if let Some(tls) = &mut conn.tls {
            tls.encrypt(&std::mem::take(&mut bytes), &mut bytes);
            tls.take_records(&mut bytes);
        }
        if !bytes.is_empty() {
            ring.send(socket, vec![Chunk::Owned(bytes)]);
            conn.sending = true;
        }
    }

    /// Marks a connection as open for requests.
    pub(crate) fn opened(&mut self, index: usize, socket: SocketId) {
        let conn = &mut self.conns[index];
        conn.socket = Some(socket);
        conn.state = State::Open;
        self.open += 1;
        conn.failures = 0;
        self.make_ready(index);
    }

    /// Closes a connection. Unsent requests wait for another one; those sent and not answered are
    /// returned, and their outcome is unknown.
    pub(crate) fn lose(&mut self, index: usize, ring: &mut Ring, now_ns: u64) -> Vec<Request> {
        let conn = &mut self.conns[index];
        if let Some(socket) = conn.socket.take() {
            ring.close(socket);
        }
        self.open -= usize::from(conn.state == State::Open);
        let delay = (RETRY_NS_MIN << conn.failures.min(10)).min(RETRY_NS_MAX);
        conn.state = State::Down { retry_at_ns: now_ns + delay };
        conn.failures += 1;
        conn.turn += 1;
        conn.sending = false;
        conn.tls = None;
        conn.partial.clear();
        conn.partial_min = 0;
        conn.out.clear(&mut self.pool);
        self.in_flight -= conn.window.len();
        let sent = conn.window.len() - std::mem::take(&mut conn.unsent);
        let unknown = conn.window.drain(..sent).collect();
        let target = &mut self.targets[conn.target];
        while let Some(request) = conn.window.pop_back() {
            target.pending.push_front(request);
            self.backlog += 1;
        }
        self.finish_move(index, now_ns);
        unknown
    }

    /// Removes and returns the waiting requests that were due before `before_ns`.
    pub(crate) fn expire(&mut self, before_ns: u64) -> Vec<Request> {
        let mut expired = Vec::new();
        for target in &mut self.targets {
            while let Some(first) = target.pending.front()
                && first.intended_ns < before_ns
            {
                expired.extend(target.pending.pop_front());
            }
        }
        self.backlog -= expired.len();
        expired
    }

    /// Records the new owner of a slot from `MOVED`; `None` if it is not known yet.
    pub(crate) fn moved(&mut self, slot: SlotId, owner: Option<Address>, now_ns: u64) {
        let target = owner.and_then(|addr| self.target_of(&addr)).unwrap_or(FIRST_TARGET);
        self.set_owner(slot, target);
        self.spread(now_ns);
    }

    /// Adopts a new layout, and routes all waiting requests again.
    pub(crate) fn relocate(&mut self, ranges: &[Range], encoder: &mut Encoder, now_ns: u64) {
        self.own(ranges);
        self.spread(now_ns);
        self.even_out();
        let waiting: Vec<Request> =
            self.targets.iter_mut().flat_map(|target| target.pending.drain(..)).collect();
        self.backlog -= waiting.len();
        for request in waiting {
            self.enqueue(request, encoder);
        }
    }

    /// Moves connections that only waited for their last answer.
    pub(crate) fn finish_moves(&mut self, ring: &mut Ring, now_ns: u64) {
        for index in 0..self.conns.len() {
            let conn = &self.conns[index];
            if conn.moving_to.is_some() && conn.window.is_empty() {
                let lost = self.lose(index, ring, now_ns);
                debug_assert!(lost.is_empty(), "the window was empty");
            }
        }
    }

    /// Removes and returns all waiting requests.
    pub(crate) fn take_pending(&mut self) -> Vec<Request> {
        self.backlog = 0;
        self.targets.iter_mut().flat_map(|target| target.pending.drain(..)).collect()
    }

    fn fill(&mut self, index: usize, encoder: &mut Encoder, meter: &mut Meter, now_ns: u64) {
        while !self.targets[index].pending.is_empty() {
            let Some(chosen) = self.pick(index) else { break };
            let conn = &mut self.conns[chosen];
            let Some(mut request) = self.targets[index].pending.pop_front() else { break };
            if request.sent_ns == now_ns {
                // Made in this turn and there is room: any delay is the generator's.
                meter.lagged(request.intended_ns, now_ns);
            }
            request.sent_ns = now_ns;
            request.conn = chosen as u32;
            let once = conn.session.as_mut().map(|session| session.next(conn.window.len()));
            encoder.encode(&request, once, &mut conn.out, &mut self.pool);
            if conn.unsent == 0 && !conn.sending {
                self.dirty.push(chosen);
            }
            conn.window.push_back(request);
            conn.unsent += 1;
            self.backlog -= 1;
            self.in_flight += 1;
        }
        // The next turn begins with the next connection.
        if let Some(used) = self.targets[index].ready.pop_front() {
            self.targets[index].ready.push_back(used);
        }
    }

    fn pick(&mut self, index: usize) -> Option<usize> {
        let target = &mut self.targets[index];
        while let Some(&first) = target.ready.front() {
            let conn = &mut self.conns[first];
            if conn.is_usable() && conn.window.len() < self.pipeline {
                return Some(first);
            }
            conn.in_ready = false;
            target.ready.pop_front();
        }
        if !self.overfill {
            return None;
        }
        let count = target.conns.len();
        for _ in 0..count {
            target.turn = (target.turn + 1) % count;
            let chosen = target.conns[target.turn];
            if self.conns[chosen].is_usable() {
                return Some(chosen);
            }
        }
        None
    }

    fn make_ready(&mut self, index: usize) {
        let conn = &mut self.conns[index];
        if !conn.in_ready && conn.is_usable() && conn.window.len() < self.pipeline {
            conn.in_ready = true;
            self.targets[conn.target].ready.push_back(index);
        }
    }

    fn add_conn(&mut self, target: usize, turn: usize) {
        let index = self.conns.len();
        self.targets[target].conns.push(index);
        self.conns.push(Conn {
            target,
            state: State::Down { retry_at_ns: 0 },
            socket: None,
            tls: None,
            window: VecDeque::new(),
            unsent: 0,
            out: Outgoing::default(),
            session: None,
            sending: false,
            partial: Vec::new(),
            partial_min: 0,
            moving_to: None,
            failures: 0,
            turn,
            in_ready: false,
        });
    }

    fn own(&mut self, ranges: &[Range]) {
        for range in ranges {
            let Some(target) = self.target_of(&range.owner) else { continue };
            for raw in range.first.get()..=range.last.get() {
                if let Some(slot) = SlotId::new(raw) {
                    self.set_owner(slot, target);
                }
            }
        }
    }

    fn set_owner(&mut self, slot: SlotId, target: usize) {
        let Some(owners) = &mut self.owners else { return };
        let owner = &mut owners[usize::from(slot.get())];
        let before = usize::from(*owner);
        *owner = u16::try_from(target).expect("there are at most TARGETS_MAX");
        let slots = &mut self.targets[before].owned_slots;
        *slots = slots.saturating_sub(1);
        self.targets[target].owned_slots += 1;
    }

    /// The target of an address, made if it is new; `None` if there are too many.
    fn target_of(&mut self, addr: &Address) -> Option<usize> {
        let known = self.targets.iter().position(|target| target.addrs.contains(addr));
        if known.is_none() && self.targets.len() < TARGETS_MAX {
            self.targets.push(Target::new(vec![addr.clone()]));
            return Some(self.targets.len() - 1);
        }
        known
    }

    /// The targets that own slots and can be reached.
    fn owning(&self) -> impl Iterator<Item = usize> {
        let owns = |target: &Target| target.owned_slots > 0 && !target.addrs.is_empty();
        (0..self.targets.len()).filter(move |&index| owns(&self.targets[index]))
    }

    /// Gives every owner of slots a connection: one of an endpoint that owns nothing any more,
    /// else one of the endpoint with the most, else a new one.
    fn spread(&mut self, now_ns: u64) {
        let bare: Vec<usize> =
            self.owning().filter(|&target| self.future_conns(target).next().is_none()).collect();
        for target in bare {
            match self.spare_conn() {
                Some(index) => {
                    self.conns[index].moving_to = Some(target);
                    if self.conns[index].socket.is_none() {
                        self.finish_move(index, now_ns);
                    }
                }
                None => self.add_conn(target, 0),
            }
        }
    }

    /// Balances the connections over the owners, to within one. With only the one from
    /// [`Self::spread`], a node that was added would limit the load.
    fn even_out(&mut self) {
        let count = |fleet: &Self, target| fleet.future_conns(target).count();
        while let Some(target) = self.owning().min_by_key(|&target| count(self, target))
            && let Some(index) = self.spare_conn()
        {
            let donor = self.conns[index].target;
            if self.targets[donor].owned_slots > 0 && count(self, donor) <= count(self, target) + 1
            {
                return;
            }
            self.conns[index].moving_to = Some(target);
        }
    }

    fn future_conns(&self, target: usize) -> impl Iterator<Item = usize> {
        (0..self.conns.len()).filter(move |&index| {
            let conn = &self.conns[index];
            conn.moving_to.unwrap_or(conn.target) == target
        })
    }

    fn spare_conn(&self) -> Option<usize> {
        let settled = |target| {
            self.future_conns(target).filter(|&index| self.conns[index].moving_to.is_none())
        };
        let crowd = |target: &usize| {
            let owns = self.targets[*target].owned_slots > 0;
            let count = settled(*target).count();
            if owns { count.saturating_sub(1) } else { count * Options::CONNECTIONS_MAX }
        };
        let donor = (0..self.targets.len()).max_by_key(crowd)?;
        if crowd(&donor) == 0 { None } else { settled(donor).last() }
    }

    /// Moves a connection that is down to an owner of slots, if its target owns none.
    fn leave_ownerless(&mut self, index: usize) {
        let here = self.conns[index].target;
        if !self.is_cluster() || self.targets[here].owned_slots > 0 {
            return;
        }
        if let Some(target) = self.owning().min_by_key(|&target| self.future_conns(target).count())
        {
            self.conns[index].moving_to = Some(target);
            self.finish_move(index, 0);
        }
    }

    fn finish_move(&mut self, index: usize, retry_at_ns: u64) {
        let conn = &mut self.conns[index];
        let Some(target) = conn.moving_to.take() else { return };
        let before = std::mem::replace(&mut conn.target, target);
        conn.state = State::Down { retry_at_ns };
        conn.failures = 0;
        conn.in_ready = false;
        self.targets[before].ready.retain(|&other| other != index);
        self.targets[before].conns.retain(|&other| other != index);
        self.targets[target].conns.push(index);
    }
}

impl Conn {
    /// Reconnects after the last answer, with a new session.
    pub(crate) fn renew_session(&mut self) {
        self.session = None;
        self.moving_to.get_or_insert(self.target);
    }

    const fn is_usable(&self) -> bool {
        matches!(self.state, State::Open) && self.moving_to.is_none()
    }
}

impl Target {
    fn new(addrs: Vec<Address>) -> Self {
        Self {
            addrs,
            pending: VecDeque::new(),
            conns: Vec::new(),
            ready: VecDeque::new(),
            turn: 0,
            owned_slots: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_follow_owners_that_come_and_go() {
        let range = |slot, port| {
            let slot = SlotId::new(slot).expect("a slot");
            Range {
                first: slot,
                last: slot,
                owner: std::net::SocketAddr::from(([127, 0, 0, 1], port)).into(),
            }
        };
        let options = Options { connections: 12, ..Options::default() };
        for (owners, want) in [([1, 2, 3], [4, 4, 4]), ([2, 2, 3], [0, 6, 6])] {
            let mut fleet = Fleet::cluster(&options, &[range(0, 1), range(1, 2)]);
            let ranges: Vec<_> = (0..).zip(owners).map(|(slot, port)| range(slot, port)).collect();
            fleet.relocate(&ranges, &mut Encoder::new(&options), 0);
            assert_eq!([1, 2, 3].map(|target| fleet.future_conns(target).count()), want);
        }
    }
}
