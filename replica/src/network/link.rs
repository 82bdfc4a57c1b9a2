//! The state of one connection, without I/O. Only the member that dialled sends messages on it.

use std::time::{Duration, Instant};

use coracle_engine::PeerMessage;
use coracle_net::frame::{self, Challenge, Decoder, FrameBuf, Incoming, Part, RefusalKind};
use coracle_raft::NodeId;
use coracle_ring::Chunk;

use super::handshake;
use crate::options::Options;
use crate::protocol::random;

/// Keepalive period of both ends. TCP alone takes minutes to notice a dead host.
const PING_PERIOD: Duration = Duration::from_secs(1);
/// Idle timeout, and time limit of the handshake.
const PATIENCE: Duration = Duration::from_secs(5);
const HANDSHAKE_BYTES_MAX: usize = 4096;
const QUEUED_BYTES_MAX: usize = 48 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Connecting,
    AwaitsChallenge,
    AwaitsIntroduction(Challenge),
    Open,
    /// The link stays open until the other end has read the reason.
    Refused,
}

pub(super) enum Received {
    Introduction(NodeId, String),
    Messages(NodeId, Vec<PeerMessage>),
}

pub(super) struct Link {
    pub(super) peer: Option<NodeId>,
    pub(super) is_outbound: bool,
    stage: Stage,
    challenge: Challenge,
    handshake_bytes: usize,
    decoder: Decoder,
    queue: FrameBuf,
    heard: Instant,
    pinged: Instant,
}

impl Link {
    /// An outbound link to `dialled`, or an inbound one for `None`.
    pub(super) fn new(dialled: Option<NodeId>) -> Self {
        Self {
            peer: dialled,
            is_outbound: dialled.is_some(),
            stage: Stage::Connecting,
            challenge: random(),
            handshake_bytes: 0,
            decoder: Decoder::new(),
            queue: FrameBuf::new(),
            heard: Instant::now(),
            pinged: Instant::now(),
        }
    }

    pub(super) fn connected(&mut self) {
        self.stage = Stage::AwaitsChallenge;
        frame::encode_challenge(&self.challenge, &mut self.queue);
    }

    pub(super) fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }

    pub(super) const fn queued_bytes(&self) -> usize {
        self.queue.total_len()
    }

    pub(super) fn send(&mut self, message: PeerMessage) {
        frame::encode(&[message], &mut self.queue).expect("the options bound every message");
    }

    pub(super) fn take_chunks(&mut self) -> Vec<Chunk> {
        let chunk = |part| match part {
            Part::Bytes(bytes) => Chunk::Owned(bytes),
            Part::Shared(it) => Chunk::Shared { bytes: it.shared(), start: 0, end: it.len() },
        };
        self.queue.take_parts().map(chunk).collect()
    }

    /// Sends a keepalive if one is due. Returns the reason if the link must be closed.
    pub(super) fn tick(&mut self, now: Instant) -> Option<&'static str> {
        if self.is_open() && now - self.pinged >= PING_PERIOD {
            self.pinged = now;
            frame::encode_admission(&mut self.queue);
        }
        let is_stuck = now - self.heard >= PATIENCE || self.queued_bytes() > QUEUED_BYTES_MAX;
        is_stuck.then_some("it does not answer")
    }

    /// Takes bytes from the socket. After an error the link must be closed.
    pub(super) fn receive(
        &mut self,
        bytes: &[u8],
        options: &Options,
    ) -> Result<Vec<Received>, String> {
        if self.is_open() {
            self.heard = Instant::now();
        } else {
            self.handshake_bytes += bytes.len();
            if self.handshake_bytes > HANDSHAKE_BYTES_MAX {
                return Err("its handshake is too long".to_owned());
            }
        }
        self.decoder.push(bytes);
        let mut received = Vec::new();
        while let Some(frame) = self.decoder.next().map_err(|error| error.to_string())? {
            match (self.stage, frame) {
                (_, Incoming::Refusal(refusal)) => return Err(refusal.text),
                (Stage::AwaitsChallenge, Incoming::Challenge(theirs)) => {
                    self.stage = Stage::AwaitsIntroduction(theirs);
                    self.introduce(&theirs, options);
                }
                (Stage::AwaitsIntroduction(theirs), Incoming::Messages(messages)) => {
                    received.extend(self.admit(&messages, &theirs, options)?);
                }
                (Stage::Open, Incoming::Messages(messages)) if !self.is_outbound => {
                    received.extend(self.peer.map(|peer| Received::Messages(peer, messages)));
                }
                (Stage::Open, Incoming::Admission) => {}
                _ => return Err("it speaks another protocol".to_owned()),
            }
        }
        Ok(received)
    }

    /// Sends this member's introduction. Does nothing while the peer of an inbound link is unknown.
    fn introduce(&mut self, theirs: &Challenge, options: &Options) {
        if let Some(to) = self.peer {
            let introduction = handshake::introduce(options, to, theirs, self.is_outbound);
            self.send(PeerMessage::Control(introduction));
        }
    }

    fn admit(
        &mut self,
        messages: &[PeerMessage],
        theirs: &Challenge,
        options: &Options,
    ) -> Result<Option<Received>, String> {
        let [PeerMessage::Control(payload)] = messages else {
            return Err("it has not introduced itself".to_owned());
        };
        let checked =
            handshake::check(options, payload.bytes(), &self.challenge, !self.is_outbound);
        if self.is_outbound {
            if Some(checked?.0) != self.peer {
                return Err("another member has answered".to_owned());
            }
            self.stage = Stage::Open;
            return Ok(None);
        }
        match checked {
            Ok((from, address)) => {
                (self.peer, self.stage) = (Some(from), Stage::Open);
                self.introduce(theirs, options);
                Ok(Some(Received::Introduction(from, address)))
            }
            Err(reason) => {
                self.stage = Stage::Refused;
                frame::encode_refusal(RefusalKind::Other, &reason, &mut self.queue);
                Ok(None)
            }
        }
    }
}
