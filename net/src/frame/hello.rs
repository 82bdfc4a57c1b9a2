//! Encoding and decoding of the handshake frames.

use coracle_engine::{CoreAddr, CoreId, NodeInfo};
use coracle_raft::NodeId;

use super::encode::to_rkyv;
use super::fixed::{Kind, push_headers};
use super::wire::{
    ArchivedGreetingV2, ArchivedHelloV1, ArchivedLayoutV2, ArchivedProvenanceV4, BlobV1,
    GreetingV2, HelloV1, LayoutV2, NodeV2, ProvenanceV4, RefusalV1, refusal_kind,
};
use super::{FrameBuf, FrameError, REFUSAL_BYTES_MAX};
use crate::layout::Layout;
use crate::peers::{REPLACED_MAX, STARTS_MAX, Start, StartHistory};
use crate::provenance::Provenance;
use crate::rollback::{Evidence, Timeline};

/// The first frame on a link. The dialling core identifies itself and the core that it wants to
/// reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// Newest version of the protocol that the sender reads ([`super::PROTOCOL`]).
    pub version: u16,
    /// The id of the sender's cluster.
    pub cluster_id: u128,
    /// The sender.
    pub from: CoreAddr,
    /// The core the sender believes to be at this address.
    pub to: CoreAddr,
    /// The start history on the sender's disk; the current start is last.
    pub incarnations: StartHistory,
}

/// Added to the shards of a layout with whole groups. A release without those sees another number,
/// and refuses the link.
const WHOLE: u32 = 1 << 31;

/// The first answer to a [`Hello`]: the core that was dialled identifies itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// Newest version of the protocol that the sender reads ([`super::PROTOCOL`]).
    pub version: u16,
    /// The sender.
    pub from: CoreAddr,
    /// The sender's current start, as in its own hellos.
    pub start: Start,
}

/// The authentication challenge: random bytes that the dialled core sends after a [`Hello`].
pub type Challenge = [u8; 16];

/// The dialler's response to a [`Challenge`], which only a node of the cluster can compute.
pub type Proof = [u8; 32];

/// The reason why a peer closes a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// What the refused node can do about it.
    pub kind: RefusalKind,
    /// Explanation for the operator.
    pub text: String,
}

/// Kinds of refusals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// Any other reason; a later retry may succeed.
    Other,
    /// The refused node's disk is stale ([`crate::peers::StaleDisk`]); retrying does not help.
    StaleDisk,
    /// The refused node was removed from the cluster and must stop permanently.
    Removed,
}

/// Appends a frame with `hello`.
pub fn encode_hello(hello: &Hello, frame: &mut FrameBuf) {
    let wire = HelloV1 {
        cluster_id: [hello.cluster_id as u64, (hello.cluster_id >> 64) as u64],
        disk: hello.incarnations.disk(),
        replaces: hello.incarnations.replaces().to_vec(),
        starts: hello.incarnations.count(),
        nonces: hello.incarnations.nonces().to_vec(),
        from_node: hello.from.node.get(),
        from_core: u32::from(hello.from.core.0),
        to_node: hello.to.node.get(),
        to_core: u32::from(hello.to.core.0),
        version: u32::from(hello.version),
        reserved: 0,
    };
    let header = to_rkyv(&wire);
    frame.append(|out| push_headers(Kind::Hello, &header, 0, out));
}

/// Appends a frame with `greeting`.
pub fn encode_greeting(greeting: &Greeting, frame: &mut FrameBuf) {
    let Greeting { version, from, start } = greeting;
    let wire = GreetingV2 {
        disk: start.disk,
        starts: start.count,
        nonce: start.nonce,
        node: from.node.get(),
        core: from.core.0.into(),
        version: u64::from(*version),
    };
    let header = to_rkyv(&wire);
    frame.append(|out| push_headers(Kind::Greeting, &header, 0, out));
}

/// Appends a frame with `layout`.
pub fn encode_layout(layout: &Layout, frame: &mut FrameBuf) {
    let node = |node: &NodeInfo| NodeV2 {
        id: node.id.get(),
        host_bytes: node.host.len() as u16,
        plain_port: node.plain_port,
        core_port: node.core_port,
        peer_port: node.peer_port,
    };
    let wire = LayoutV2 {
        nodes: layout.nodes.iter().map(node).collect(),
        hosts: layout.nodes.iter().flat_map(|node| node.host.bytes()).collect(),
        cores: layout.cores,
        shards: layout.shards,
        groups: layout.groups | if layout.is_whole { WHOLE } else { 0 },
        replicas: layout.replicas,
    };
    let header = to_rkyv(&wire);
    frame.append(|out| push_headers(Kind::Layout, &header, 0, out));
}

/// Appends a frame with `provenance`.
pub fn encode_provenance(provenance: &Provenance, frame: &mut FrameBuf) {
    let Start { disk, count, nonce } =
        provenance.start.unwrap_or(Start { disk: 0, count: 0, nonce: 0 });
    let wire = ProvenanceV4 {
        disk,
        starts: count,
        nonce,
        cluster_id: provenance.cluster_id.unwrap_or(0),
        has_configuration: provenance.cluster_id.is_some().into(),
    };
    let header = to_rkyv(&wire);
    frame.append(|out| push_headers(Kind::Provenance, &header, 0, out));
}

/// Appends a frame with `evidence`.
pub fn encode_evidence(evidence: &Evidence, frame: &mut FrameBuf) {
    frame.append(|out| push_headers(Kind::Evidence, &evidence.encode(), 0, out));
}

/// Appends a frame with `timeline`.
pub fn encode_timeline(timeline: &Timeline, frame: &mut FrameBuf) {
    frame.append(|out| push_headers(Kind::Timeline, &timeline.encode(), 0, out));
}

/// Appends an admission: messages are accepted.
pub fn encode_admission(frame: &mut FrameBuf) {
    frame.append(|out| push_headers(Kind::Admission, &[], 0, out));
}

/// Appends a handover.
pub fn encode_handover(frame: &mut FrameBuf) {
    frame.append(|out| push_headers(Kind::Handover, &[], 0, out));
}

/// Appends a frame with an authentication challenge.
pub fn encode_challenge(challenge: &Challenge, frame: &mut FrameBuf) {
    frame.append(|out| push_headers(Kind::Challenge, challenge, 0, out));
}

/// Appends a frame that answers a challenge.
pub fn encode_proof(proof: &Proof, frame: &mut FrameBuf) {
    frame.append(|out| push_headers(Kind::Proof, proof, 0, out));
}

/// Appends a frame that says why the link is about to be closed. A text longer than
/// [`REFUSAL_BYTES_MAX`] is truncated.
pub fn encode_refusal(kind: RefusalKind, text: &str, frame: &mut FrameBuf) {
    let text = text.get(..text.floor_char_boundary(REFUSAL_BYTES_MAX)).unwrap_or_default();
    let wire = RefusalV1 {
        kind: match kind {
            RefusalKind::Other => refusal_kind::OTHER,
            RefusalKind::StaleDisk => refusal_kind::STALE_DISK,
            RefusalKind::Removed => refusal_kind::REMOVED,
        },
        text: BlobV1 {
            len_bytes: text.len() as u32,
            checksum: coracle_crc::crc32c(text.as_bytes()),
        },
    };
    let header = to_rkyv(&wire);
    frame.append(|out| {
        push_headers(Kind::Refusal, &header, text.len(), out);
        out.extend_from_slice(text.as_bytes());
    });
}

/// Reads a `hello` whose header has passed rkyv's checks.
pub(super) fn read_hello(wire: &ArchivedHelloV1) -> Result<Hello, FrameError> {
    if wire.reserved != 0 {
        return Err(FrameError::BadHeader("reserved field of a hello is not zero"));
    }
    let version = u16::try_from(wire.version.to_native())
        .map_err(|_| FrameError::BadHeader("version of a hello above 65535"))?;
    let (disk, starts) = (wire.disk.to_native(), wire.starts.to_native());
    if wire.nonces.len() > STARTS_MAX {
        return Err(FrameError::BadHeader("too many starts in a hello"));
    }
    if wire.replaces.len() > REPLACED_MAX {
        return Err(FrameError::BadHeader("too many replaced disks in a hello"));
    }
    let replaces = wire.replaces.iter().map(|disk| disk.to_native()).collect();
    let nonces = wire.nonces.iter().map(|nonce| nonce.to_native()).collect();
    let incarnations = StartHistory::from_parts(disk, replaces, starts, nonces)
        .ok_or(FrameError::BadHeader("starts in a hello that contradict each other"))?;
    let [low, high] = wire.cluster_id;
    Ok(Hello {
        version,
        cluster_id: u128::from(high.to_native()) << 64 | u128::from(low.to_native()),
        from: core_addr(wire.from_node.to_native(), wire.from_core.to_native())?,
        to: core_addr(wire.to_node.to_native(), wire.to_core.to_native())?,
        incarnations,
    })
}

/// Reads a greeting whose header has passed rkyv's checks.
pub(super) fn read_greeting(wire: &ArchivedGreetingV2) -> Result<Greeting, FrameError> {
    let version = u16::try_from(wire.version.to_native())
        .map_err(|_| FrameError::BadHeader("version of a greeting above 65535"))?;
    let start = Start {
        disk: wire.disk.to_native(),
        count: wire.starts.to_native(),
        nonce: wire.nonce.to_native(),
    };
    let from = core_addr(wire.node.to_native(), wire.core.to_native())?;
    Ok(Greeting { version, from, start })
}

/// Reads a layout whose header has passed rkyv's checks.
pub(super) fn read_layout(wire: &ArchivedLayoutV2) -> Result<Layout, FrameError> {
    let mut hosts = wire.hosts.as_slice();
    let mut nodes = Vec::with_capacity(wire.nodes.len());
    for node in wire.nodes.iter() {
        let (host, rest) = hosts
            .split_at_checked(node.host_bytes.to_native().into())
            .ok_or(FrameError::BadHeader("hosts of a layout are cut off"))?;
        hosts = rest;
        nodes.push(NodeInfo {
            id: NodeId::new(node.id.to_native()),
            host: String::from_utf8_lossy(host).into_owned(),
            plain_port: node.plain_port.to_native(),
            core_port: node.core_port.to_native(),
            peer_port: node.peer_port.to_native(),
        });
    }
    if !hosts.is_empty() {
        return Err(FrameError::BadHeader("hosts of a layout without a node"));
    }
    Ok(Layout {
        cores: wire.cores.to_native(),
        shards: wire.shards.to_native(),
        groups: wire.groups.to_native() & !WHOLE,
        is_whole: wire.groups.to_native() & WHOLE != 0,
        replicas: wire.replicas.to_native(),
        nodes,
    })
}

/// Reads a provenance whose header has passed rkyv's checks.
pub(super) fn read_provenance(wire: &ArchivedProvenanceV4) -> Provenance {
    let (disk, count) = (wire.disk.to_native(), wire.starts.to_native());
    Provenance {
        cluster_id: (wire.has_configuration != 0).then_some(wire.cluster_id.to_native()),
        start: (count > 0).then_some(Start { disk, count, nonce: wire.nonce.to_native() }),
    }
}

/// Decodes the kind of a refusal; an unknown one counts as `Other`.
pub(super) const fn read_refusal_kind(kind: u32) -> RefusalKind {
    match kind {
        refusal_kind::STALE_DISK => RefusalKind::StaleDisk,
        refusal_kind::REMOVED => RefusalKind::Removed,
        _ => RefusalKind::Other,
    }
}

fn core_addr(node: u32, core: u32) -> Result<CoreAddr, FrameError> {
    let core = u16::try_from(core).map_err(|_| FrameError::BadHeader("core above 65535"))?;
    Ok(CoreAddr { node: NodeId::new(node), core: CoreId(core) })
}
