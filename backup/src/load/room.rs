//! Whether the nodes have memory and disk space left for the writes of clients.

use std::time::Duration;

use coracle_dial::{Info, Retry};
use coracle_setup::fatal::Fatal;

use crate::{Cluster, nodes};

const MIB: u64 = 1 << 20;
/// A node must have room for data of one of so many parts of its `maxmemory`.
const SPARE_PARTS: u64 = 64;
/// The least room for data, in memory and on the disk of each core.
const SPARE_MEMORY_BYTES_MIN: u64 = 2 * MIB;
const SPARE_DISK_BYTES: u64 = 8 * MIB;
/// The time that a node takes to free the buffers of the last commands, and to notice that.
const SETTLING_TIME: Duration = Duration::from_secs(2);

/// The memory and the disk of one node.
#[derive(Clone, Copy, Debug, serde::Serialize)]
#[non_exhaustive]
pub struct NodeRoom {
    /// Its id.
    pub node: u32,
    /// Its `maxmemory`.
    pub maxmemory_bytes: u64,
    /// Its `used_memory`.
    pub used_memory_bytes: u64,
    /// How much more data clients can add to its memory; negative for an excess.
    pub memory_room_bytes: i64,
    /// What its files take.
    pub used_disk_bytes: u64,
    /// What they could take in addition, by the file system and `maxdisk`.
    pub free_disk_bytes: u64,
    /// Whether its disk takes no more data, or hardly any.
    pub lacks_disk: bool,
}

/// Checks that all nodes that run would take the writes of clients, also if the cluster is loading.
pub(crate) fn require_room(cluster: &Cluster) -> Result<(), Fatal> {
    let (configuration, retry) = (cluster.configuration()?, Retry::within(SETTLING_TIME));
    loop {
        let nodes = nodes::ask_all(cluster, &configuration)?;
        let rooms: Vec<_> = nodes.iter().map(|(&node, info)| NodeRoom::of(node, info)).collect();
        match check(&rooms) {
            Err(_) if retry.pause() => {}
            outcome => return outcome,
        }
    }
}

fn check(rooms: &[NodeRoom]) -> Result<(), Fatal> {
    let (mut causes, mut fixes) = (Vec::new(), Vec::new());
    for room in rooms.iter().filter(|it| it.lacks_memory()) {
        let (used, limit) = (room.used_memory_bytes / MIB, room.maxmemory_bytes / MIB);
        causes.push(format!(
            "the memory of node {} is full: it uses {used} MiB of a maxmemory of {limit} MiB, an \
             eighth of which is kept for clients",
            room.node
        ));
    }
    let enough = rooms.iter().filter(|it| it.lacks_memory()).map(NodeRoom::enough_memory_bytes);
    fixes.extend(enough.max().map(|bytes| raise_maxmemory(bytes.div_ceil(MIB))));
    for room in rooms.iter().filter(|it| it.lacks_disk) {
        let (used, free) = (room.used_disk_bytes / MIB, room.free_disk_bytes / MIB);
        causes.push(format!(
            "the disk of node {} is full: it uses {used} MiB, and needs the other {free} MiB as a \
             reserve",
            room.node
        ));
    }
    if rooms.iter().any(|it| it.lacks_disk) {
        fixes.push("free disk space there, or raise maxdisk".to_owned());
    }
    match causes.is_empty() {
        true => Ok(()),
        false => Err(Fatal::failed(NO_ROOM, causes.join("; "), fixes.join("; "))),
    }
}

const NO_ROOM: &str = "the cluster has no room for writes";

fn raise_maxmemory(mebibytes: u64) -> String {
    format!(
        "raise maxmemory there to at least {mebibytes}mb, with CONFIG SET maxmemory {mebibytes}mb \
         and in the settings of the node"
    )
}

impl NodeRoom {
    fn of(node: u32, info: &Info) -> Self {
        let bytes = |name| info.get::<u64>(name).unwrap_or(0);
        let (maxmemory_bytes, used_memory_bytes) = (bytes("maxmemory"), bytes("used_memory"));
        // A node that is not upgraded yet does not tell its room.
        let kept = used_memory_bytes.saturating_sub(bytes("coracle_value_cache_bytes"));
        let guess = (maxmemory_bytes / 8 * 7).cast_signed() - kept.cast_signed();
        let disk_room = info.get::<u64>("coracle_disk_room_bytes");
        Self {
            node,
            maxmemory_bytes,
            used_memory_bytes,
            memory_room_bytes: info.get("coracle_memory_room_bytes").unwrap_or(guess),
            used_disk_bytes: bytes("coracle_disk_used_bytes"),
            free_disk_bytes: bytes("coracle_disk_free_bytes"),
            lacks_disk: nodes::is_disk_full(info)
                || disk_room.is_some_and(|room| room < SPARE_DISK_BYTES),
        }
    }

    fn lacks_memory(&self) -> bool {
        self.memory_room_bytes < spare_memory_bytes(self.maxmemory_bytes).cast_signed()
    }

    /// A `maxmemory` that ends the lack. Of what is added, clients, the cache and the reserve for
    /// workers get up to a third.
    fn enough_memory_bytes(&self) -> u64 {
        let wanted = 2 * spare_memory_bytes(self.maxmemory_bytes);
        let lacking = wanted.saturating_add_signed(-self.memory_room_bytes);
        (self.maxmemory_bytes + lacking / 2 * 3).max((self.used_memory_bytes + wanted) / 7 * 8)
    }
}

fn spare_memory_bytes(maxmemory_bytes: u64) -> u64 {
    SPARE_MEMORY_BYTES_MIN.max(maxmemory_bytes / SPARE_PARTS)
}
