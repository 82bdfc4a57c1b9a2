//! The sockets of outbound peer links. Only handshake answers arrive on them: the greeting of the
//! core that was reached, a challenge, and an admission or a refusal.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_engine::{ClusterMap, Input};
use coracle_net::frame::{Challenge, Incoming, Refusal, RefusalKind};
use coracle_raft::NodeId;
use coracle_ring::{Chunk, Ring, SocketId};
use coracle_setup::data_dir::old_copy_advice;
use coracle_setup::fatal::{Exit, Fatal};
use coracle_tls::Session;
use socket2::SockRef;

use super::addresses::{Addresses, OUTDATED_DNS};
use super::in_link::{MISDIRECTED, check_level, misdirected};
use super::out_links::LinkAction;
use super::{Context, Peers};
use crate::keepalive::{PEER_IDLE, set_keepalive};
use crate::ring_key::{Kind, key};
use crate::shared::News;

/// How long sent bytes may stay unacknowledged before the link is dialled again: after an outage
/// TCP would wait as long again as the outage has lasted. The system of a node that hangs still
/// acknowledges until its buffers are full.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(1);

impl Peers {
    /// Sends what is queued, and dials links that are due.
    pub(crate) fn flush(&mut self, context: &mut Context<'_>) {
        for index in 0..self.out_links.len() {
            match self.out_links.flush(index) {
                Some(LinkAction::Send(socket, chunks)) => context.ring.send(socket, chunks),
                Some(LinkAction::SendQuietly(socket, chunks)) => {
                    context.ring.send_quietly(socket, chunks);
                }
                Some(LinkAction::AwaitSent(socket)) => context.ring.await_sent(socket),
                Some(LinkAction::Dial(address)) => self.dial(index, address, context),
                Some(LinkAction::LookUp(host, port)) => self.resolver.look_up(index, host, port),
                None => {}
            }
        }
    }

    pub(super) fn dial(&mut self, index: usize, address: SocketAddr, context: &mut Context<'_>) {
        let socket = context.ring.connect(key(Kind::PeerOut, index), address);
        self.out_links.dialling(index, socket);
    }

    /// Dials the links whose hosts have been looked up, or that have waited long enough for that.
    pub(super) fn dial_resolved(&mut self, context: &mut Context<'_>) {
        while let Some((index, resolved)) = self.resolver.next() {
            if self.out_links.is_retired(index) {
                continue;
            }
            match self.out_links.found(index, &resolved) {
                Some(address) => self.dial(index, address, context),
                None => self.lose(index, &resolved.failure.unwrap_or_default(), context),
            }
        }
    }

    /// Handles the result of a connection attempt.
    pub(crate) fn connected(
        &mut self,
        index: usize,
        result: io::Result<SocketId>,
        context: &mut Context<'_>,
    ) {
        let to = self.out_links.target(index);
        match result {
            // Its socket is closed already.
            _ if self.out_links.is_retired(index) => {}
            Ok(socket) => {
                if let Some(socket) = context.ring.socket_fd(socket) {
                    let socket = SockRef::from(&socket);
                    let set = socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX));
                    if let Err(error) = set.and_then(|()| set_keepalive(&socket, PEER_IDLE)) {
                        tracing::warn!(target: "net", %error, "cannot set up a peer link");
                    }
                }
                let start_history = (*self.start_history).clone();
                self.out_links.connected(index, socket, start_history);
                self.secure(index, socket, context);
            }
            Err(error) => {
                let core = self.me.core.0;
                tracing::debug!(target: "net", core, %to, %error, "peer unreachable");
                self.lose(index, &error.to_string(), context);
            }
        }
    }

    /// Begins the handshake of TLS on a new connection, or opens it for plain text.
    fn secure(&mut self, index: usize, socket: SocketId, context: &mut Context<'_>) {
        let security = context.shared.config.security.current();
        self.out_links.set_generation(index, security.generation);
        let Some(peers) = security.dials_with() else {
            self.out_links.open(index, None);
            return context.ring.receive(socket);
        };
        match context.ring.socket_fd(socket).map(|fd| fd.try_clone_to_owned()) {
            Some(Ok(duplicate)) => context.handshaker.dial(index, socket, duplicate, peers),
            _ => self.disconnect(index, "no file descriptor is left for TLS", context),
        }
    }

    /// Handles the end of the handshake of TLS. After a failure, no link falls back to plain text.
    pub(crate) fn secured(
        &mut self,
        index: usize,
        socket: SocketId,
        result: io::Result<Session>,
        context: &mut Context<'_>,
    ) {
        match result {
            _ if self.out_links.socket(index) != Some(socket) => {}
            Ok(session) => {
                self.out_links.open(index, Some(session));
                context.ring.receive(socket);
            }
            Err(error) => self.tls_failed(index, &error, context),
        }
    }

    fn tls_failed(&mut self, index: usize, error: &io::Error, context: &mut Context<'_>) {
        let text = error.to_string();
        if error.kind() == io::ErrorKind::InvalidData {
            self.refused(index, &text);
        }
        self.disconnect(index, &text, context);
    }

    /// Handles a completed send.
    pub(crate) fn sent(
        &mut self,
        index: usize,
        socket: SocketId,
        sent: Vec<Chunk>,
        ring: &mut Ring,
    ) {
        if self.out_links.socket(index) == Some(socket)
            && let Some(records) = self.out_links.sent(index, sent)
        {
            ring.send(socket, records);
        }
    }

    /// Handles a link that the other end has closed, or that broke.
    pub(crate) fn outbound_ended(
        &mut self,
        index: usize,
        socket: SocketId,
        context: &mut Context<'_>,
    ) {
        if self.out_links.socket(index) == Some(socket) {
            self.disconnect(index, "the link broke", context);
        }
    }

    /// Closes links that are not answered in time. Called at each tick.
    pub(super) fn tick_outbound(&mut self, context: &mut Context<'_>) {
        for (index, socket) in self.out_links.overdue() {
            context.ring.close(socket);
            self.lose(index, "no answer", context);
        }
        for (from, message) in self.out_links.tick() {
            context.core.handle(Input::Peer { from, message });
        }
        self.dial_resolved(context);
    }

    /// Handles bytes from an outbound link.
    pub(crate) fn received_outbound(
        &mut self,
        index: usize,
        socket: SocketId,
        data: &[u8],
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        if self.out_links.socket(index) != Some(socket) {
            return Ok(());
        }
        let to = self.out_links.target(index);
        if let Err(error) = self.out_links.receive(index, data, &mut self.decrypted) {
            self.tls_failed(index, &error, context);
            return Ok(());
        }
        loop {
            match self.out_links.decoder(index).next() {
                Ok(None) => return Ok(()),
                Ok(Some(Incoming::Greeting(greeting))) if greeting.from != to => {
                    let text = misdirected(greeting.from, to);
                    self.refused(index, &text);
                    self.disconnect(index, &text, context);
                    return Ok(());
                }
                Ok(Some(Incoming::Greeting(greeting))) => {
                    if !self.judge(index, greeting, context)? {
                        self.end_forked(index, context);
                        return Ok(());
                    }
                    self.out_links.greeted(index, greeting);
                    self.retry_waiting(|from| from.node == to.node, context)?;
                }
                Ok(Some(Incoming::Challenge(challenge))) => {
                    let (level, config) = (self.out_links.level(index), &context.shared.config);
                    if let Err(text) = check_level(to.node, level, config, &self.map) {
                        self.refused(index, &text);
                        self.disconnect(index, &text, context);
                        return Ok(());
                    }
                    self.prove(index, &challenge, context);
                }
                Ok(Some(Incoming::Admission)) => {
                    self.out_links.admitted(index);
                    self.refusing_nodes.admitted_by(to.node);
                    self.removed_by.remove(&to.node);
                    context.shared.admitted();
                }
                Ok(Some(Incoming::Refusal(Refusal { kind: RefusalKind::Removed, text }))) => {
                    self.refused_as_removed(index, &text, context);
                }
                Ok(Some(Incoming::Refusal(Refusal { kind, text }))) => {
                    self.refused(index, self.explain_refusal(to, &text).as_ref().unwrap_or(&text));
                    if kind == RefusalKind::StaleDisk {
                        self.refused_for_disk(to.node, text, &Arc::clone(&self.map))?;
                    }
                }
                Ok(Some(_)) | Err(_) => {
                    let text = "what answers there is no node, or of an unknown version";
                    self.refused(index, text);
                    self.disconnect(index, text, context);
                    return Ok(());
                }
            }
        }
    }

    /// Answers a challenge, or keeps it until this node is cleared.
    pub(super) fn prove(&mut self, index: usize, challenge: &Challenge, context: &mut Context<'_>) {
        let (to, level) = (self.out_links.target(index), self.out_links.level(index));
        if self.withholds_proof(to) {
            return self.out_links.keep_challenge(index, *challenge);
        }
        let proof = context.shared.peer_secrets().prove(challenge);
        self.out_links.prove(index, &proof, &self.known_starts.witness.timeline(), &self.map);
        if !self.out_links.is_spare(index) {
            for to in self.out_links.reached_by(index) {
                context.core.handle(Input::PeerLinked { to, level });
            }
        }
    }

    /// The other end refuses this core, or is not the core that it should be.
    fn refused(&mut self, index: usize, text: &str) {
        let to = self.out_links.target(index);
        self.out_links.refused(index, text);
        let is_named = self.out_links.answers_at(to).1.is_some_and(Addresses::may_be_outdated);
        if !self.refusals_received.is_due(text, Instant::now()) {
            tracing::debug!(target: "net", %to, text, "the peer refused our link again");
        } else if text.contains(OUTDATED_DNS) {
            tracing::warn!(target: "net", %to, text, "the peer refused our link");
        } else if is_named && text.starts_with(MISDIRECTED) {
            // Another node may have got its old address.
            tracing::warn!(target: "net", %to, text, "the peer refused our link; {OUTDATED_DNS}");
        } else {
            tracing::error!(target: "net", %to, text, "the peer refused our link");
        }
    }

    /// A peer says that this node was removed. It may be left over from before a restore, so it is
    /// not believed against a controller that works.
    fn refused_as_removed(&mut self, index: usize, text: &str, context: &Context<'_>) {
        self.removed_by.insert(self.out_links.target(index).node);
        let controllers: Vec<_> = self.map.replicas(self.map.controller()).collect();
        let agreeing = controllers.iter().filter(|node| self.removed_by.contains(node)).count();
        let is_certain = 2 * agreeing > controllers.len();
        let is_leaving = self.map.configuration().leaving().any(|id| id == self.me.node.get());
        if is_certain || is_leaving || context.core.has_lost_controller() {
            context.shared.layouts.offer(News::Removed { is_certain });
        } else {
            self.refused(index, text);
        }
    }

    /// A node refuses this one because of its disk. If most nodes of `map` do, this one ends.
    pub(super) fn refused_for_disk(
        &mut self,
        node: NodeId,
        text: String,
        map: &ClusterMap,
    ) -> Result<(), Fatal> {
        self.refusing_nodes.refused_by(node);
        let (nodes, configuration) = (map.nodes(), map.configuration());
        if !self.refusing_nodes.are_majority(self.me.node, nodes, configuration) {
            return Ok(());
        }
        let fix = match self
            .inquiry
            .as_ref()
            .filter(|it| map.cores_of(node).any(|at| it.is_refused_by(at)))
        {
            Some(_) => &old_copy_advice(self.start_history.disk()),
            None => {
                "start it with its own, newest data directory, or have it built anew as said above"
            }
        };
        Err(Fatal::new(
            Exit::WrongIdentity,
            "most other nodes refuse this one because of its data directory",
            text,
            fix,
        ))
    }

    /// Closes a link that is up.
    pub(super) fn disconnect(&mut self, index: usize, why: &str, context: &mut Context<'_>) {
        let Some(socket) = self.out_links.socket(index) else { return };
        context.ring.close(socket);
        if self.out_links.is_spare(index) {
            // Another link carries the messages.
            return self.lose(index, why, context);
        }
        let to = self.out_links.target(index);
        if self.out_links.reaches(to) && self.map.node(to.node).is_some() {
            tracing::warn!(target: "net", core = self.me.core.0, %to, "peer link lost");
        }
        self.lose(index, why, context);
        self.tell_loss(index, context);
    }

    /// Closes a link for good.
    pub(super) fn retire(&mut self, index: usize, context: &mut Context<'_>) {
        if let Some(spare) = self.out_links.spare_of(index) {
            self.retire(spare, context);
        }
        let is_spare = self.out_links.is_spare(index);
        let (socket, refused) = self.out_links.retire(index);
        for (from, message) in refused {
            context.core.handle(Input::Peer { from, message });
        }
        if let Some(socket) = socket {
            context.ring.close(socket);
            if !is_spare {
                self.tell_loss(index, context);
            }
        }
    }

    fn tell_loss(&self, index: usize, context: &mut Context<'_>) {
        self.out_links.reached_by(index).for_each(|to| context.core.handle(Input::PeerLost(to)));
    }

    /// A link broke or could not be made.
    fn lose(&mut self, index: usize, why: &str, context: &mut Context<'_>) {
        if let Some(spare) = self.out_links.spare_of(index) {
            self.retire(spare, context);
        }
        for (from, message) in self.out_links.lost(index, why) {
            context.core.handle(Input::Peer { from, message });
        }
        if let Some(inquiry) = self.inquiry.as_mut().filter(|_| self.out_links.backs_off(index)) {
            inquiry.failed(self.out_links.target(index));
        }
    }
}
