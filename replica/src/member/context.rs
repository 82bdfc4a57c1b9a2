//! State shared by all parts of a member: options, Raft, the network and the time.

use std::time::{Duration, Instant};

use coracle_engine::PeerMessage;
use coracle_raft::{Config, GroupId, NodeId, Raft, Recovered};

use crate::network::Network;
use crate::options::{Options, TICK};
use crate::protocol::{CallId, Founding, Note, random};

pub(super) struct Context {
    pub(super) options: Options,
    /// Gets no ticks and no messages until `founding` is known.
    pub(super) raft: Raft,
    pub(super) founding: Option<Founding>,
    pub(super) network: Network,
    pub(super) now: Instant,
    /// A random id of this start of the member.
    pub(super) start: u64,
    last_number: u64,
}

impl Context {
    pub(super) fn new(
        options: Options,
        recovered: Recovered,
        founding: Option<Founding>,
        network: Network,
    ) -> Self {
        let (raft, start) = (new_raft(&options, recovered), u64::from_le_bytes(random()));
        // The numbers of reads must differ from those of earlier starts, and stay below 2^63.
        let last_number = start >> 2;
        Self { options, raft, founding, network, now: Instant::now(), start, last_number }
    }

    pub(super) fn group(&self) -> GroupId {
        self.founding.as_ref().expect("Raft does nothing before the founding is known").group
    }

    pub(super) fn is_group(&self, group: GroupId) -> bool {
        self.founding.as_ref().is_some_and(|founding| founding.group == group)
    }

    pub(super) const fn next_call(&mut self) -> CallId {
        self.last_number += 1;
        CallId { start: self.start, number: self.last_number }
    }

    pub(super) fn tell(&mut self, to: NodeId, note: &Note) {
        self.network.send(to, PeerMessage::Control(note.encode()));
    }
}

pub(super) fn new_raft(options: &Options, recovered: Recovered) -> Raft {
    let ticks = |time: Duration| (time.as_millis() / TICK.as_millis()) as u32;
    let config = Config {
        election_timeout_ticks: ticks(options.election_timeout),
        heartbeat_ticks: ticks(options.heartbeat_period),
        append_entries_max: options.request_entries_max,
        uncommitted_bytes_max: options.pending_bytes_max,
        ..Config::new(NodeId::new(options.id), u64::from_le_bytes(random()))
    };
    Raft::new(config, recovered)
}
