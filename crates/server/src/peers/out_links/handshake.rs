//! The dialling side of the handshake: what an outbound link sends and learns until it is admitted.

use std::io;

use coracle_engine::{ClusterMap, FeatureLevel};
use coracle_net::frame::{self, Challenge, Decoder, Greeting, Hello, Proof};
use coracle_net::layout::Layout;
use coracle_net::peers::StartHistory;
use coracle_net::provenance::Provenance;
use coracle_net::rollback::Timeline;
use coracle_ring::SocketId;
use coracle_tls::Session;

use super::{DIAL_TICKS, Handshake, NEAR_TICKS, OutLinks, State, Told};
use crate::tls::Channel;

impl OutLinks {
    /// Marks a link as connected, and queues its hello, which waits for [`Self::open`].
    pub(in crate::peers) fn connected(
        &mut self,
        index: usize,
        socket: SocketId,
        start_history: StartHistory,
    ) {
        let link = &mut self.links[index];
        if let State::Dialling { left_ticks, .. } = link.state {
            link.unanswered = (left_ticks + NEAR_TICKS > DIAL_TICKS).then_some(0);
        }
        let handshake = Handshake::Unproven { left_ticks: DIAL_TICKS };
        link.state = State::Up { socket, sending: true, handshake };
        link.decoder = Decoder::new();
        let hello = Hello {
            version: frame::PROTOCOL,
            cluster_id: self.cluster_id,
            from: self.me,
            to: link.to,
            incarnations: start_history,
        };
        link.frame.clear();
        frame::encode_hello(&hello, &mut link.frame);
        (link.queued, link.queued_bytes) = (Vec::new(), 0);
        link.queue_frame();
    }

    /// Records the generation of the security settings with which a link has connected.
    pub(in crate::peers) fn set_generation(&mut self, index: usize, generation: u64) {
        self.links[index].generation = generation;
    }

    /// Lets a connected link send, after the handshake of TLS if it has a session.
    pub(in crate::peers) fn open(&mut self, index: usize, session: Option<Session>) {
        let link = &mut self.links[index];
        link.tls = session.map(Channel::new);
        if let State::Up { sending, .. } = &mut link.state {
            *sending = false;
        }
    }

    /// Passes received bytes to the decoder of a link. `buffer` is for their plain text.
    pub(in crate::peers) fn receive(
        &mut self,
        index: usize,
        data: &[u8],
        buffer: &mut Vec<u8>,
    ) -> io::Result<()> {
        let link = &mut self.links[index];
        let is_decrypted = link.tls.as_mut().map(|tls| tls.decrypt(data, buffer)).transpose()?;
        link.decoder.push(if is_decrypted.is_some() { buffer } else { data });
        Ok(())
    }

    /// The decoder for the answers of the other end.
    pub(in crate::peers) fn decoder(&mut self, index: usize) -> &mut Decoder {
        &mut self.links[index].decoder
    }

    /// Records the greeting of the other end, which is the expected core.
    pub(in crate::peers) fn greeted(&mut self, index: usize, greeting: Greeting) {
        self.links[index].greeting = Some(greeting);
    }

    /// The feature level of the other end. Only the first release does not name itself.
    pub(in crate::peers) fn level(&self, index: usize) -> FeatureLevel {
        frame::feature_level(self.links[index].greeting.map_or(1, |greeting| greeting.version))
    }

    /// Keeps the other end's challenge for later.
    pub(in crate::peers) fn keep_challenge(&mut self, index: usize, challenge: Challenge) {
        self.links[index].challenge = Some(challenge);
    }

    pub(in crate::peers) fn take_challenge(&mut self, index: usize) -> Option<Challenge> {
        self.links[index].challenge.take()
    }

    /// Queues the proof that answers the other end's challenge. Messages are sent after it.
    pub(in crate::peers) fn prove(
        &mut self,
        index: usize,
        proof: &Proof,
        timeline: &Timeline,
        map: &ClusterMap,
    ) {
        let link = &mut self.links[index];
        if let State::Up { handshake: handshake @ Handshake::Unproven { .. }, .. } = &mut link.state
        {
            *handshake = Handshake::Proven;
            frame::encode_proof(proof, &mut link.frame);
            let provenance = Provenance::of(map.configuration(), link.to.node);
            frame::encode_provenance(&provenance, &mut link.frame);
            if map.can_share_groups(self.me, link.to) {
                frame::encode_timeline(timeline, &mut link.frame);
                link.told = Some(Told::default());
            }
            if self.spare == Some(index) {
                frame::encode_handover(&mut link.frame);
            }
            frame::encode_layout(&Layout::of(map), &mut link.frame);
            link.queue_frame();
        }
    }

    /// Records that the other end accepts messages.
    pub(in crate::peers) fn admitted(&mut self, index: usize) {
        if self.is_spare(index) { self.take_over(index) } else { self.links[index].admit() }
    }
}
