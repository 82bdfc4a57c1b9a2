//! The rkyv structs of the frames that later versions of the protocol have added to the handshake.
//! They never change; a new version gets new structs.

use rkyv::{Archive, Serialize};

/// The kind of refusal for a removed node.
pub(crate) const REFUSAL_REMOVED: u32 = 2;

/// Header of a `greeting` frame.
#[derive(Archive, Serialize, Clone, Debug, Default)]
#[repr(C)]
pub(crate) struct GreetingV2 {
    /// The sender's disk.
    pub(crate) disk: u64,
    /// Number of starts on that disk.
    pub(crate) starts: u64,
    /// The nonce of the last start.
    pub(crate) nonce: u64,
    pub(crate) node: u32,
    pub(crate) core: u32,
    /// Newest version of the protocol the sender reads.
    pub(crate) version: u64,
}

/// Header of a `layout` frame.
#[derive(Archive, Serialize, Clone, Debug, Default)]
pub(crate) struct LayoutV2 {
    pub(crate) nodes: Vec<NodeV2>,
    /// The hosts of all nodes, one after the other.
    pub(crate) hosts: Vec<u8>,
    pub(crate) cores: u32,
    pub(crate) shards: u32,
    pub(crate) groups: u32,
    pub(crate) replicas: u32,
}

/// A node of a layout.
#[derive(Archive, Serialize, Clone, Copy, Debug, Default)]
#[repr(C)]
pub(crate) struct NodeV2 {
    pub(crate) id: u32,
    pub(crate) host_bytes: u16,
    pub(crate) plain_port: u16,
    pub(crate) core_port: u16,
    pub(crate) peer_port: u16,
}

/// Header of a `provenance` frame.
#[derive(Archive, Serialize, Clone, Debug, Default)]
#[repr(C)]
pub(crate) struct ProvenanceV4 {
    /// The listed disk of the receiver.
    pub(crate) disk: u64,
    /// The count of its listed start; 0 if none is listed.
    pub(crate) starts: u64,
    /// The nonce of that start.
    pub(crate) nonce: u64,
    pub(crate) cluster_id: u32,
    /// 1 if the sender has a configuration, and so a `cluster_id`; otherwise 0.
    pub(crate) has_configuration: u32,
}

const _: () = assert!(
    size_of::<ArchivedGreetingV2>() == 40
        && size_of::<ArchivedLayoutV2>() == 32
        && size_of::<ArchivedNodeV2>() == 12
        && size_of::<ArchivedProvenanceV4>() == 32,
    "the features of rkyv have changed, and the wire format with them"
);
