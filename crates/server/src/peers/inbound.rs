//! Inbound peer links: the handshake (hello, challenge and proof, admission), then messages.
//! `net::frame` documents the order of the frames.
//!
//! A start of a node that this core does not know yet must also answer at the node's own address:
//! this core dials that address, and the same start has to greet it there. So a process that was
//! started with the number of another node is neither taken for that node nor recorded in its
//! place.
//!
//! A new start is recorded durably before anything else is processed from its link. That happens
//! once per start of a peer and in the background; the link is not read meanwhile.

use std::os::fd::OwnedFd;
use std::time::Instant;

use coracle_engine::{CoreAddr, FeatureLevel, Input, NodeInfo, PeerMessage};
use coracle_net::admission::{Refused, is_newcomer};
use coracle_net::frame::{
    self, Challenge, Decoder, FrameBuf, FrameError, Greeting, Hello, Incoming, PROTOCOL,
    RefusalKind,
};
use coracle_net::layout::Layout;
use coracle_net::peers::{StaleDisk, Verdict};
use coracle_net::provenance::Provenance;
use coracle_net::rollback::Position;
use coracle_raft::NodeId;
use coracle_ring::{Chunk, SocketId};
use coracle_setup::config::has_first_nodes;
use coracle_setup::fatal::Fatal;
use coracle_tls::Session;
use rustix::rand::GetRandomFlags;

use super::addresses::OUTDATED_DNS;
use super::forks::FORKED;
use super::in_link::{InLink, LocalCore, Stage, check_level, foreign, wrong_secret};
use super::{Context, Peers};
use crate::ring_key::{Kind, key};
use crate::shared::Shared;
use crate::tls::{Channel, send_at_once};

/// Ticks that a peer has from its connection to its admission.
const HANDSHAKE_TICKS: u32 = 200;
/// Links that may be open beside two for every outbound one: reconnects need the second.
const SPARE_LINKS: usize = 16;

impl Peers {
    /// The number of inbound links that this core may have.
    pub(crate) fn in_links_max(&self) -> usize {
        2 * self.out_links.len() + SPARE_LINKS
    }

    /// Begins the handshake on an accepted connection, after that of TLS if it has a session.
    pub(crate) fn accepted(
        &mut self,
        fd: OwnedFd,
        session: Option<Session>,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        let most = self.in_links_max();
        if self.in_links.len() < most && self.in_links.iter().all(Option::is_some) {
            self.in_links.push(None);
        }
        // Silent connections must not keep peers out: the one that has been silent longest is
        // closed.
        let ticks_left = |link: &Option<InLink>| match link {
            None => Some(0),
            Some(link) if link.from().is_some() || link.is_waiting() => None,
            Some(link) => Some(link.deadline_ticks),
        };
        let candidates = self.in_links.iter().enumerate();
        let candidates = candidates.filter_map(|(index, link)| Some((ticks_left(link)?, index)));
        let Some((_, index)) = candidates.min() else {
            tracing::warn!(target: "net", core = self.me.core.0, most, "too many peer links");
            return Ok(());
        };
        self.close_inbound(index, context);
        let socket = context.ring.add_socket(key(Kind::PeerIn, index), fd);
        self.in_links[index] = Some(InLink {
            socket,
            tls: session.map(Channel::new),
            proof: None,
            checked_generation: 1,
            is_successor: false,
            decoder: Decoder::new(),
            stage: Stage::Connected,
            deadline_ticks: HANDSHAKE_TICKS,
            provenance: Provenance::default(),
            heard: None,
            held: Vec::new(),
            level: FeatureLevel::OLDEST,
            is_paused: false,
        });
        context.ring.receive(socket);
        // The hello may have come with the last message of TLS.
        self.received_inbound(index, socket, &[], context)
    }

    /// Handles bytes from an inbound link.
    pub(crate) fn received_inbound(
        &mut self,
        index: usize,
        socket: SocketId,
        data: &[u8],
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        let Some(link) = self.in_links[index].as_mut().filter(|link| link.socket == socket) else {
            return Ok(());
        };
        match link.tls.as_mut().map(|tls| tls.decrypt(data, &mut self.decrypted)) {
            None => link.decoder.push(data),
            Some(Ok(_)) => link.decoder.push(&self.decrypted),
            Some(Err(error)) => {
                tracing::warn!(target: "net", core = self.me.core.0, %error, "peer link broken");
                self.close_inbound(index, context);
            }
        }
        self.read(index, context)
    }

    /// Handles the end of an inbound link, or of a connection on which a refusal was sent.
    pub(crate) fn inbound_ended(
        &mut self,
        index: usize,
        socket: SocketId,
        context: &mut Context<'_>,
    ) {
        if self.in_links[index].as_ref().is_some_and(|link| link.socket == socket) {
            self.close_inbound(index, context);
        } else {
            context.ring.close(socket);
        }
    }

    /// Closes links whose handshake has timed out. Called at each tick.
    pub(super) fn tick_inbound(&mut self, context: &mut Context<'_>) {
        for index in 0..self.in_links.len() {
            let Some(link) = &mut self.in_links[index] else { continue };
            if link.from().is_none() {
                link.deadline_ticks = link.deadline_ticks.saturating_sub(1);
                if link.deadline_ticks == 0 {
                    self.time_out(index, context);
                }
            }
        }
    }

    /// Processes the frames that have arrived, until the link has to wait.
    fn read(&mut self, index: usize, context: &mut Context<'_>) -> Result<(), Fatal> {
        while let Some(link) = self.in_links[index].as_mut().filter(|link| !link.is_waiting()) {
            let frame = match link.decoder.next() {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(error) => {
                    self.refuse_bytes(index, &error, context);
                    continue;
                }
            };
            let sibling = link.decoder.sibling();
            if sibling.is_some_and(|core| usize::from(core.0) >= context.shared.config.cores.len())
            {
                self.refuse(index, "messages are for a core that this node does not have", context);
                continue;
            }
            match (&link.stage, frame) {
                (&Stage::Admitted(from), Incoming::Messages(messages)) => {
                    if let Some(position) = link.take_position() {
                        self.known_starts.hear(position);
                    }
                    self.deliver(from, sibling, messages, context);
                }
                (_, frame) => self.read_other(index, frame, context)?,
            }
        }
        Ok(())
    }

    /// Processes any frame but the messages of an admitted peer.
    #[cold]
    fn read_other(
        &mut self,
        index: usize,
        frame: Incoming,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        let Some(link) = self.in_links[index].as_mut() else { return Ok(()) };
        let sibling = link.decoder.sibling();
        match (std::mem::replace(&mut link.stage, Stage::Connected), frame) {
            // The stage was taken, so the engine does not hear of a loss.
            (Stage::Admitted(from), Incoming::Handover) => {
                self.close_inbound(index, context);
                let successors = self.in_links.iter_mut().flatten();
                successors.filter(|it| it.succeeds(from)).for_each(|it| it.is_successor = false);
                self.retry_waiting(|waiting| waiting == from, context)?;
            }
            (stage @ Stage::Proven(_), Incoming::Handover) => {
                (link.stage, link.is_successor) = (stage, true);
            }
            (Stage::Newcomer(hello), Incoming::Messages(messages)) => {
                let from = hello.from;
                link.stage = Stage::Newcomer(hello);
                self.read_newcomer(index, (from, sibling), messages, context)?;
            }
            (Stage::Departing(from), Incoming::Messages(mut messages)) => {
                link.stage = Stage::Departing(from);
                messages.retain(|it| {
                    matches!(it, PeerMessage::Forward(_) | PeerMessage::FollowerRead(_))
                });
                self.deliver(from, sibling, messages, context);
            }
            (Stage::Connected, Incoming::Hello(hello)) => self.challenge(index, hello, context),
            (Stage::Claimed(hello, challenge), Incoming::Proof(proof)) => {
                let secrets = context.shared.peer_secrets();
                link.proof = Some((challenge, proof));
                if !secrets.accepts(&proof, &challenge) {
                    self.refuse(index, wrong_secret(&secrets), context);
                } else {
                    link.stage = Stage::Proven(hello);
                }
            }
            (stage @ Stage::Proven(_), Incoming::Provenance(provenance)) => {
                (link.stage, link.provenance) = (stage, provenance);
            }
            (Stage::Proven(hello), Incoming::Layout(layout)) => {
                self.check_hello(index, hello, &layout, context)?;
            }
            (stage, _) => {
                link.stage = stage;
                self.refuse(index, "a hello must come first, once", context);
            }
        }
        Ok(())
    }

    /// Answers a hello: names this core, and asks the peer to prove that it belongs to this
    /// cluster.
    fn challenge(&mut self, index: usize, hello: Hello, context: &mut Context<'_>) {
        let (mut frame, level) = (FrameBuf::new(), frame::feature_level(hello.version));
        if hello.cluster_id == context.shared.cluster_id {
            // At once, because an earlier version would not understand the next frames.
            let config = &context.shared.config;
            if let Err(text) = check_level(hello.from.node, level, config, &self.map) {
                return self.refuse(index, &text, context);
            }
            frame::encode_evidence(&self.evidence_for(&hello), &mut frame);
        }
        if self.inquiry.is_some() {
            self.out_links.dial_soon(hello.from);
        }
        let Some(link) = self.in_links[index].as_mut() else { return };
        let mut challenge = Challenge::default();
        let filled = rustix::rand::getrandom(&mut challenge, GetRandomFlags::empty());
        let start = self.start_history.last();
        let greeting = Greeting { version: PROTOCOL, from: self.me, start };
        frame::encode_greeting(&greeting, &mut frame);
        frame::encode_challenge(&challenge, &mut frame);
        link.level = level;
        link.stage = Stage::Claimed(Box::new(hello), challenge);
        if filled == Ok(challenge.len()) {
            self.answer(index, frame, context);
        } else {
            self.close_inbound(index, context);
        }
    }

    /// Sends some bytes to a peer that has dialled. So little is sent in this direction that the
    /// buffer of the socket takes them at once.
    pub(super) fn answer(&mut self, index: usize, mut frame: FrameBuf, context: &mut Context<'_>) {
        let Some(link) = self.in_links[index].as_mut() else { return };
        let bytes = link.for_wire(frame_bytes(&mut frame));
        if !context.ring.socket_fd(link.socket).is_some_and(|fd| send_at_once(fd, &bytes)) {
            self.close_inbound(index, context);
        }
    }

    fn answer_admission(&mut self, index: usize, context: &mut Context<'_>) {
        let mut frame = FrameBuf::new();
        frame::encode_admission(&mut frame);
        self.answer(index, frame, context);
    }

    /// Checks the hello and the layout of a peer that belongs to this cluster.
    fn check_hello(
        &mut self,
        index: usize,
        hello: Box<Hello>,
        layout: &Layout,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        if let Err(text) = self.check_settings(&hello, layout, context.shared) {
            self.refuse(index, &text, context);
            return Ok(());
        }
        let compares = self.me.core.0 == 0 && has_first_nodes(self.map.configuration());
        if compares {
            self.compare_addresses(hello.from.node, layout);
        }
        if let Some(link) = self.in_links[index].as_mut() {
            link.stage = Stage::Waiting(hello);
        }
        self.admit(index, context)
    }

    /// Checks the cluster name, the layout and the version of a peer.
    pub(super) fn check_settings(
        &self,
        hello: &Hello,
        layout: &Layout,
        shared: &Shared,
    ) -> Result<(), String> {
        let local = LocalCore {
            me: self.me,
            map: &self.map,
            cluster_id: shared.cluster_id,
            cluster: &shared.config.cluster,
        };
        local.check(hello, layout)?;
        let level = frame::feature_level(hello.version);
        check_level(hello.from.node, level, &shared.config, &self.map)
    }

    /// Logs nodes for which a peer has another address than this node.
    fn compare_addresses(&mut self, peer: NodeId, layout: &Layout) {
        for (here, there) in Layout::of(&self.map).moved(layout) {
            let address = |node: &NodeInfo| {
                let (plain, core, peer) = (node.plain_port, node.core_port, node.peer_port);
                format!("{} with ports {plain}, {core}, {peer}", node.host)
            };
            let text = format!(
                "node {} has another address for node {} than this one: {}, here {}",
                peer.get(),
                here.id.get(),
                address(there),
                address(here),
            );
            if self.refusals_sent.is_due(&text, Instant::now()) {
                tracing::warn!(target: "net", "{text}");
            }
        }
    }

    /// Whether the start of a peer is known, or answers at the node's own address.
    fn is_at_own_address(&self, hello: &Hello) -> bool {
        let start = Some(hello.incarnations.last());
        self.known_starts.last_start(hello.from.node) == start
            || self.out_links.answers_at(hello.from).0 == start
    }

    /// Admits or refuses the peer that waits on a link, or lets it wait longer.
    fn admit(&mut self, index: usize, context: &mut Context<'_>) -> Result<(), Fatal> {
        let Some(link) = self.in_links[index].as_ref() else { return Ok(()) };
        let Stage::Waiting(hello) = &link.stage else { return Ok(()) };
        let (from, node, socket) = (hello.from, hello.from.node, link.socket);
        if is_newcomer(node, self.map.nodes(), self.map.configuration()) {
            let stage = Stage::Newcomer(hello.clone());
            if let Some(link) = &mut self.in_links[index] {
                link.stage = stage;
            }
            return Ok(());
        }
        // Ahead of all else: a node of another cluster must not be told that it was removed.
        let own = self.map.configuration();
        if let Err(why) = link.provenance.check(self.me.node, &self.start_history, own) {
            self.refuse(index, &foreign(self.me.node, node, why), context);
            return Ok(());
        }
        // A removed node has no address to answer at, and an old copy may not store its own.
        let refusal = self.known_starts.refusal(own, node, &hello.incarnations);
        let is_old_copy = matches!(refusal, Some(Refused::Disk(StaleDisk::OldCopy { .. })));
        if refusal.is_none()
            && self.known_starts.witness.is_forked_from(node, hello.incarnations.disk())
        {
            self.refuse(index, FORKED, context);
            return Ok(());
        }
        let is_unreached =
            self.map.node(node).is_some() && !is_old_copy && !self.is_at_own_address(hello);
        if is_unreached || (refusal.is_none() && self.inquiry.is_some()) {
            context.ring.pause_receive(socket);
            self.out_links.dial_soon(from);
            return Ok(());
        }
        self.admit_reached(index, context)
    }

    /// The same for a peer that need not wait for this node any longer.
    fn admit_reached(&mut self, index: usize, context: &mut Context<'_>) -> Result<(), Fatal> {
        let timeline = self.in_links[index].as_mut().and_then(|link| link.decoder.take_timeline());
        let Some(link) = self.in_links[index].as_ref() else { return Ok(()) };
        let Stage::Waiting(hello) = &link.stage else { return Ok(()) };
        let (from, node, socket) = (hello.from, hello.from.node, link.socket);
        let start = hello.incarnations.last();
        let is_successor = link.is_successor;
        let has_older = self.in_links.iter().flatten().any(|link| link.from() == Some(from));
        match self.known_starts.check(self.map.configuration(), from, &hello.incarnations, timeline)
        {
            // The admission makes the peer end its older link, and this one is read after that.
            Ok(Verdict::Known) if is_successor && has_older => {
                context.ring.pause_receive(socket);
                self.answer_admission(index, context);
            }
            // The older link broke. The peer would take that for the end of its handover.
            Ok(Verdict::Known) if is_successor => self.close_inbound(index, context),
            Ok(Verdict::Known) => {
                // The end of an older link must not be taken for the end of this one.
                for older in 0..self.in_links.len() {
                    if self.in_links[older].as_ref().is_some_and(|link| link.from() == Some(from)) {
                        self.close_inbound(older, context);
                    }
                }
                let Some(link) = self.in_links[index].as_mut() else { return Ok(()) };
                link.stage = Stage::Admitted(from);
                link.heard = Some(Position { core: from, start, lsn: 0 });
                context.core.handle(Input::PeerStart { node, start });
                for (sibling, message) in std::mem::take(&mut link.held) {
                    self.deliver(from, sibling, vec![message], context);
                }
                if self.stale_nodes.remove(&node) {
                    tracing::info!(target: "net", %node, "the node is not refused any more");
                }
                context.ring.receive(socket);
                self.answer_admission(index, context);
            }
            Ok(Verdict::Unsaved) => {
                context.ring.pause_receive(socket);
                self.known_starts.save()?;
            }
            Err(removed @ Refused::Removed(_)) => {
                tracing::debug!(target: "net", "peer link refused: {removed}");
                self.refuse_with(index, removed.kind(), &removed.to_string(), context);
            }
            Err(Refused::Disk(stale_disk)) => {
                let core = self.me.core.0;
                if self.stale_nodes.insert(node) {
                    tracing::error!(target: "net", core, "peer link refused: {stale_disk}");
                } else {
                    tracing::debug!(target: "net", core, "peer link refused again: {stale_disk}");
                }
                let text = stale_disk.to_string();
                self.refuse_with(index, RefusalKind::StaleDisk, &text, context);
            }
        }
        Ok(())
    }

    /// Tries again to admit the peers that wait and for which `is_meant` holds.
    pub(super) fn retry_waiting(
        &mut self,
        is_meant: impl Fn(CoreAddr) -> bool,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        for index in 0..self.in_links.len() {
            if let Some(link) = self.in_links[index].as_ref()
                && let Stage::Waiting(hello) = &link.stage
                && is_meant(hello.from)
            {
                self.admit(index, context)?;
                self.read(index, context)?;
            }
        }
        Ok(())
    }

    /// Ends a link whose handshake has timed out.
    fn time_out(&mut self, index: usize, context: &mut Context<'_>) {
        let Some(link) = self.in_links[index].as_ref() else { return };
        let (from, is_at_own_address) = match &link.stage {
            Stage::Waiting(hello) => (hello.from, self.is_at_own_address(hello)),
            Stage::Newcomer(hello) => {
                let text = format!("{} is not another core of this cluster", hello.from);
                return self.refuse(index, &text, context);
            }
            _ => return self.close_inbound(index, context),
        };
        if is_at_own_address {
            // Its start could not be recorded yet, or this node is not cleared.
            return self.close_inbound(index, context);
        }
        let (me, node) = (self.me.node.get(), from.node.get());
        let text = match self.out_links.answers_at(from) {
            (None, Some(addresses)) if addresses.may_be_outdated() => format!(
                "node {me} does not reach node {node} at its address: {addresses}; {OUTDATED_DNS}"
            ),
            (None, Some(addresses)) => format!(
                "node {me} does not reach node {node} at its address, and listens only to whom it \
                 reaches: {addresses}; check that address, and `id` in the file of this node"
            ),
            _ => format!(
                "two nodes say that they are node {node}, and node {me} listens to the one at that \
                 node's address: correct `id` in the file of the other one, and start it with a \
                 data directory of its own"
            ),
        };
        self.refuse(index, &text, context);
    }

    /// Refuses a connection whose bytes are not a frame.
    fn refuse_bytes(&mut self, index: usize, error: &FrameError, context: &mut Context<'_>) {
        tracing::warn!(target: "net", core = self.me.core.0, %error, "peer link refused");
        match error.hint_reply() {
            Some(reply) => self.close_after(index, reply.to_vec(), context),
            None => self.refuse_with(index, RefusalKind::Other, &error.to_string(), context),
        }
    }

    /// Tells a peer why it is refused, and closes the link once that has been sent.
    pub(super) fn refuse(&mut self, index: usize, text: &str, context: &mut Context<'_>) {
        let core = self.me.core.0;
        // A peer that is refused tries again, with all of its cores.
        if self.refusals_sent.is_due(text, Instant::now()) {
            tracing::warn!(target: "net", core, text, "peer link refused");
        } else {
            tracing::debug!(target: "net", core, text, "peer link refused again");
        }
        self.refuse_with(index, RefusalKind::Other, text, context);
    }

    fn refuse_with(
        &mut self,
        index: usize,
        kind: RefusalKind,
        text: &str,
        context: &mut Context<'_>,
    ) {
        let mut frame = FrameBuf::new();
        frame::encode_refusal(kind, text, &mut frame);
        self.close_after(index, frame_bytes(&mut frame), context);
    }

    /// Sends the last bytes of a link. The socket is closed when they have been sent.
    fn close_after(&mut self, index: usize, bytes: Vec<u8>, context: &mut Context<'_>) {
        self.revoke(index, context);
        let Some(mut link) = self.in_links[index].take() else { return };
        context.ring.pause_receive(link.socket);
        context.ring.send(link.socket, vec![Chunk::Owned(link.for_wire(bytes))]);
    }

    pub(super) fn close_inbound(&mut self, index: usize, context: &mut Context<'_>) {
        self.revoke(index, context);
        if let Some(link) = self.in_links[index].take() {
            context.ring.close(link.socket);
        }
    }

    /// Closes the admitted links of the nodes for which `is_meant` holds.
    pub(super) fn close_inbound_of(
        &mut self,
        is_meant: impl Fn(NodeId) -> bool,
        context: &mut Context<'_>,
    ) {
        for index in 0..self.in_links.len() {
            let from = self.in_links[index].as_ref().and_then(InLink::from);
            if from.is_some_and(|from| is_meant(from.node)) {
                self.close_inbound(index, context);
            }
        }
    }

    /// Stops taking messages from a peer, and tells the engine, as replies may have been in flight.
    fn revoke(&mut self, index: usize, context: &mut Context<'_>) {
        let Some(link) = self.in_links[index].as_mut() else { return };
        let Stage::Admitted(from) = std::mem::replace(&mut link.stage, Stage::Connected) else {
            return;
        };
        context.core.handle(Input::PeerLost(from));
        self.relay.lose(&self.map, from, self.me);
        self.known_starts.has_lost_link = true;
        // It would wait for a handover in vain, and the peer has to learn of the loss too.
        let succeeds = |link: &mut InLink| link.succeeds(from);
        for successor in self.in_links.iter_mut().filter_map(|link| link.take_if(succeeds)) {
            context.ring.close(successor.socket);
        }
    }
}

fn frame_bytes(frame: &mut FrameBuf) -> Vec<u8> {
    frame.take_parts().flat_map(|part| part.bytes().to_vec()).collect()
}
