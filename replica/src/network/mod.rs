//! Connections to other members, and their addresses.
//!
//! A message arrives at most once and in order, or is lost. The address that a member announces
//! itself takes precedence, so that it can move by restarting.

mod handshake;
mod link;
mod route;

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::time::{Duration, Instant};

use coracle_engine::PeerMessage;
use coracle_raft::NodeId;
use coracle_ring::{Event, Key, Ring, SocketId};

use self::link::{Link, Received};
use self::route::Route;
use crate::error::Failure;
use crate::options::{MEMBERS_MAX, Members, Options};

const REDIAL_PAUSE: Duration = Duration::from_millis(100);
/// How long the address of a non-member is kept and dialled after its last use.
const KEPT_FOR: Duration = Duration::from_secs(10);
const LINKS_MAX: usize = 8 * MEMBERS_MAX;
/// Backpressure: commands and snapshots wait while this much is queued for a member.
const BULK_BYTES_MAX: usize = 4 << 20;

struct Peer {
    address: String,
    outbound: Option<Key>,
    inbound: Option<Key>,
    /// For an address with a host name, from the first attempt on.
    route: Option<Route>,
    dial_at: Instant,
    used: Instant,
    problem: Option<String>,
}

pub(crate) struct Network {
    options: Options,
    peers: BTreeMap<NodeId, Peer>,
    links: BTreeMap<Key, (SocketId, Link)>,
    last_key: Key,
    /// Sockets to close at the next flush.
    closing: Vec<SocketId>,
}

impl Network {
    pub(crate) fn listen(options: &Options, ring: &mut Ring) -> Result<Self, Failure> {
        let own = || options.members[&options.id].clone();
        let address = options.listen.map_or_else(own, |address| address.to_string());
        let failed = |error| Failure::system(format_args!("listen at {address}"), error);
        let listener = TcpListener::bind(&address).map_err(failed)?;
        coracle_ring::nodelay(&listener).map_err(failed)?;
        ring.listen(0, listener);
        Ok(Self {
            options: options.clone(),
            peers: BTreeMap::new(),
            links: BTreeMap::new(),
            last_key: 0,
            closing: Vec::new(),
        })
    }

    /// Updates addresses, except those of connected members, which are known first-hand.
    pub(crate) fn learn(&mut self, addresses: &Members) {
        for (&id, address) in addresses {
            let node = NodeId::new(id);
            let has_dialled = self.peers.get(&node).is_some_and(|peer| peer.inbound.is_some());
            if id != self.options.id && !has_dialled && !self.is_connected(node) {
                self.set_address(node, address);
            }
        }
    }

    /// All known addresses, including this member's.
    pub(crate) fn addresses(&self) -> Members {
        let own = (self.options.id, self.options.members[&self.options.id].clone());
        self.peers.iter().map(|(id, peer)| (id.get(), peer.address.clone())).chain([own]).collect()
    }

    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.peers.keys().copied().collect()
    }

    pub(crate) fn is_connected(&self, to: NodeId) -> bool {
        self.outbound(to).is_some()
    }

    pub(crate) fn has_room(&self, to: NodeId) -> bool {
        self.outbound(to).is_some_and(|link| link.queued_bytes() < BULK_BYTES_MAX)
    }

    pub(crate) fn problem(&self, with: NodeId) -> Option<String> {
        let known = self.peers.get(&with).and_then(|peer| peer.problem.as_deref());
        let is_fine = with.get() == self.options.id || self.is_connected(with);
        (!is_fine).then(|| known.unwrap_or("not connected yet").to_owned())
    }

    pub(crate) fn send(&mut self, to: NodeId, message: PeerMessage) {
        let key = self.peers.get(&to).and_then(|peer| peer.outbound);
        if let Some((_, link)) = key.and_then(|key| self.links.get_mut(&key))
            && link.is_open()
        {
            link.send(message);
        }
    }

    /// Handles a socket event. Returns the messages that it completes.
    pub(crate) fn handle(&mut self, event: Event, ring: &mut Ring) -> Vec<(NodeId, PeerMessage)> {
        match event {
            Event::Accepted { fd, .. } if self.links.len() < LINKS_MAX => {
                self.last_key += 1;
                let key = self.last_key;
                self.links.insert(key, (ring.add_socket(key, fd), Link::new(None)));
                self.connected(key, ring);
            }
            Event::AcceptFailed { error, .. } => tracing::warn!("cannot accept a member: {error}"),
            Event::Connected { key, result: Ok(_) } => self.connected(key, ring),
            Event::Connected { key, result: Err(error) } | Event::SendFailed { key, error, .. } => {
                self.close(key, &error.to_string());
            }
            Event::ReceiveClosed { key, .. } => self.close(key, "it has closed the connection"),
            Event::Received { key, data, .. } => return self.receive(key, &data),
            _ => {}
        }
        Vec::new()
    }

    /// Closes dead links, forgets peers that are not needed, and dials the others.
    pub(crate) fn tick(&mut self, needed: &BTreeSet<NodeId>, now: Instant, ring: &mut Ring) {
        let links = self.links.iter_mut();
        let dead: Vec<_> =
            links.filter_map(|(&key, (_, link))| Some((key, link.tick(now)?))).collect();
        dead.into_iter().for_each(|(key, reason)| self.close(key, reason));
        for id in self.peers() {
            let peer = self.peers.get_mut(&id).expect("just listed");
            if needed.contains(&id) || peer.inbound.is_some() {
                peer.used = now;
            }
            if peer.outbound.is_some() || now < peer.dial_at {
                continue;
            }
            if now - peer.used > KEPT_FOR {
                self.peers.remove(&id);
            } else {
                self.dial(id, now, ring);
            }
        }
    }

    pub(crate) fn flush(&mut self, ring: &mut Ring) {
        self.closing.drain(..).for_each(|socket| ring.close(socket));
        for (socket, link) in self.links.values_mut() {
            if link.queued_bytes() > 0 && !ring.is_sending(*socket) {
                ring.send(*socket, link.take_chunks());
            }
        }
    }

    fn outbound(&self, to: NodeId) -> Option<&Link> {
        let (_, link) = self.links.get(&self.peers.get(&to)?.outbound?)?;
        link.is_open().then_some(link)
    }

    fn set_address(&mut self, id: NodeId, address: &str) -> &mut Peer {
        let moved = self.peers.get(&id).filter(|peer| peer.address != address);
        if let Some(key) = moved.and_then(|peer| peer.outbound) {
            self.close(key, "its address has changed");
        }
        let now = Instant::now();
        let peer = self.peers.entry(id).or_insert(Peer {
            address: String::new(),
            outbound: None,
            inbound: None,
            route: None,
            dial_at: now,
            used: now,
            problem: None,
        });
        if peer.address != address {
            peer.route = None;
        }
        (peer.address, peer.used) = (address.to_owned(), now);
        peer
    }

    fn dial(&mut self, id: NodeId, now: Instant, ring: &mut Ring) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let new = || Route::new(peer.address.clone(), ring.waker());
        let next = match peer.address.parse() {
            Ok(address) => Some(Ok(address)),
            Err(_) => peer.route.get_or_insert_with(new).next(now),
        };
        match next {
            Some(Ok(address)) => {
                self.last_key += 1;
                let socket = ring.connect(self.last_key, address);
                self.links.insert(self.last_key, (socket, Link::new(Some(id))));
                peer.outbound = Some(self.last_key);
            }
            Some(Err(reason)) => peer.failed(id, &reason),
            None => {}
        }
    }

    fn connected(&mut self, key: Key, ring: &mut Ring) {
        if let Some((socket, link)) = self.links.get_mut(&key) {
            link.connected();
            ring.receive(*socket);
        }
    }

    fn receive(&mut self, key: Key, bytes: &[u8]) -> Vec<(NodeId, PeerMessage)> {
        let mut inbox = Vec::new();
        let Some((_, link)) = self.links.get_mut(&key) else { return inbox };
        let received = link.receive(bytes, &self.options);
        for item in received.inspect_err(|reason| self.close(key, reason)).unwrap_or_default() {
            match item {
                Received::Messages(from, all) => inbox.extend(all.into_iter().map(|it| (from, it))),
                Received::Introduction(from, address) => {
                    let peer = self.set_address(from, &address);
                    peer.dial_at = Instant::now();
                    // What an earlier process has sent must not arrive after what this one sends.
                    if let Some(old) = peer.inbound.replace(key) {
                        self.close(old, "it has dialled again");
                    }
                }
            }
        }
        inbox
    }

    fn close(&mut self, key: Key, reason: &str) {
        let Some((socket, link)) = self.links.remove(&key) else { return };
        self.closing.push(socket);
        if let Some(id) = link.peer
            && let Some(peer) = self.peers.get_mut(&id)
        {
            peer.inbound.take_if(|inbound| *inbound == key);
            if link.is_outbound {
                if let Some(route) = peer.route.as_mut().filter(|_| link.is_open()) {
                    route.worked();
                }
                peer.failed(id, reason);
            }
        }
    }
}

impl Peer {
    fn failed(&mut self, id: NodeId, reason: &str) {
        (self.outbound, self.dial_at) = (None, Instant::now() + REDIAL_PAUSE);
        if self.problem.as_deref() != Some(reason) {
            tracing::warn!("no connection to member {} at {}: {reason}", id.get(), self.address);
            self.problem = Some(reason.to_owned());
        }
    }
}
