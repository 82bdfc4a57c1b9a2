//! The event trace of a run: a hash of all events, the last events of every node, and optionally a
//! file of all of them. Names of events follow the tracer of etcd-io/raft.

use std::collections::VecDeque;
use std::fmt;
use std::io::Write;

use coracle_engine::CoreAddr;
use coracle_raft::{GroupId, Membership, NodeId, Role, Term};
use serde::Serialize;

use crate::queue::Micros;

/// Events kept per node for the story of a failure.
const KEPT: usize = 40;

/// One event.
#[derive(Clone, Debug, Serialize)]
pub struct Event {
    /// Simulated time.
    pub at_us: Micros,
    /// The node; `None` for the whole cluster.
    pub node: Option<u32>,
    /// The node's core.
    pub core: u16,
    /// The group, if any.
    pub group: Option<u32>,
    /// The name of the event.
    pub event: &'static str,
    /// The term, or 0.
    pub term: u64,
    /// The log index, or 0.
    pub index: u64,
    /// Further details, as text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>12.6} s  ", self.at_us as f64 / 1e6)?;
        match self.node {
            Some(node) => write!(f, "n{node}/c{}", self.core)?,
            None => write!(f, "all  ")?,
        }
        write!(f, "  {:<22}", self.event)?;
        if let Some(group) = self.group {
            write!(f, " g{group}")?;
        }
        if self.term > 0 {
            write!(f, " term {}", self.term)?;
        }
        if self.index > 0 {
            write!(f, " index {}", self.index)?;
        }
        if !self.detail.is_empty() {
            write!(f, " {}", self.detail)?;
        }
        Ok(())
    }
}

/// Collects events.
pub struct Trace {
    hash: u64,
    events: u64,
    nodes: Vec<VecDeque<Event>>,
    file: Option<Box<dyn Write>>,
}

impl Trace {
    /// For a cluster of `nodes` nodes; all events go to `file` as well.
    pub fn new(nodes: u32, file: Option<Box<dyn Write>>) -> Self {
        let nodes = (0..=nodes).map(|_| VecDeque::with_capacity(KEPT)).collect();
        Self { hash: 0xCBF2_9CE4_8422_2325, events: 0, nodes, file }
    }

    /// Mixes a number into the hash.
    pub const fn mix(&mut self, number: u64) {
        self.hash = (self.hash ^ number).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        self.hash ^= self.hash >> 29;
    }

    /// Equal for two runs in which the same things happened at the same times.
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// Records an event.
    pub fn push(&mut self, event: Event) {
        self.events += 1;
        self.mix(event.at_us);
        let source = u64::from(event.node.unwrap_or(0)) << 32 | u64::from(event.core) << 16;
        self.mix(source | u64::from(event.group.map_or(0xFFFF, |group| group)));
        self.mix(event.term ^ event.index.rotate_left(32));
        for byte in event.event.bytes().chain(event.detail.bytes()) {
            self.mix(u64::from(byte));
        }
        if let Some(file) = &mut self.file {
            let line = serde_json::to_string(&event).unwrap_or_default();
            // A full disk must not change what the run shows.
            let _ = writeln!(file, "{line}");
        }
        let kept = &mut self.nodes[event.node.unwrap_or(0) as usize];
        if kept.len() == KEPT {
            kept.pop_front();
        }
        kept.push_back(event);
    }

    /// Records an event of the whole cluster.
    pub fn cluster(&mut self, at_us: Micros, event: &'static str, detail: String) {
        let (node, core, group, term, index) = (None, 0, None, 0, 0);
        self.push(Event { at_us, node, core, group, event, term, index, detail });
    }

    /// Records an event of a node.
    pub fn node(&mut self, at_us: Micros, addr: CoreAddr, event: &'static str, detail: String) {
        let (node, core) = (Some(addr.node.get()), addr.core.0);
        self.push(Event { at_us, node, core, group: None, event, term: 0, index: 0, detail });
    }

    /// Records an event of a replica.
    pub fn replica(
        &mut self,
        at_us: Micros,
        addr: CoreAddr,
        group: GroupId,
        event: &'static str,
        (term, index): (Term, u64),
    ) {
        let (node, core, group) = (Some(addr.node.get()), addr.core.0, Some(group.get()));
        let (term, detail) = (term.get(), String::new());
        self.push(Event { at_us, node, core, group, event, term, index, detail });
    }

    /// The last events of every node, oldest first.
    pub fn story(&self) -> String {
        let mut last: Vec<&Event> = self.nodes.iter().flatten().collect();
        last.sort_by_key(|event| event.at_us);
        let lines: Vec<String> = last.iter().map(|event| event.to_string()).collect();
        lines.join("\n")
    }

    /// Flushes the trace file.
    pub fn finish(&mut self) -> std::io::Result<()> {
        self.file.as_mut().map_or(Ok(()), |file| file.flush())
    }
}

/// A membership in a few words.
pub(crate) fn members(membership: &Membership) -> String {
    let Membership { voters, outgoing, learners, configuration, .. } = membership;
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.get()).collect::<Vec<_>>();
    let lists = [("voters", voters), ("outgoing", outgoing), ("learners", learners)];
    let lists = lists.iter().filter(|(_, nodes)| !nodes.is_empty());
    let lists: String = lists.map(|(name, nodes)| format!("{name} {:?} ", ids(nodes))).collect();
    format!("{lists}for {configuration}")
}

/// The event name of a change to this role.
pub const fn role_event(role: Role) -> &'static str {
    match role {
        Role::Follower => "BecomeFollower",
        Role::PreCandidate => "BecomePreCandidate",
        Role::Candidate => "BecomeCandidate",
        Role::Leader => "BecomeLeader",
    }
}
