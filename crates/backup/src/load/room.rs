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

/// The memory and the disks of a cluster.
#[derive(Clone, Debug, serde::Serialize)]
pub struct Rooms {
    /// The nodes that answer. There is at least one.
    pub nodes: Vec<NodeRoom>,
    /// The others, which are down or cannot be reached from here.
    pub silent: Vec<u32>,
}

impl Rooms {
    /// Asks all nodes.
    ///
    /// # Errors
    /// If none answers.
    pub fn of(cluster: &Cluster) -> Result<Self, Fatal> {
        let configuration = cluster.configuration()?;
        let answers = nodes::ask_all(cluster, &configuration)?;
        let silent = configuration.nodes.keys().filter(|id| !answers.contains_key(id));
        Ok(Self {
            nodes: answers.iter().map(|(&node, info)| NodeRoom::of(node, info)).collect(),
            silent: silent.copied().collect(),
        })
    }
}

/// Checks that all nodes that run would take the writes of clients, also if the cluster is loading.
pub(crate) fn require_room(cluster: &Cluster) -> Result<(), Fatal> {
    let retry = Retry::within(SETTLING_TIME);
    loop {
        match check(&Rooms::of(cluster)?.nodes) {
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
    let enough = rooms.iter().filter(|it| it.lacks_memory()).map(|it| it.maxmemory_for(0));
    fixes.extend(enough.max().map(raise_maxmemory));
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
        false => Err(Fatal::failed(
            "the cluster has no room for writes",
            causes.join("; "),
            fixes.join("; "),
        )),
    }
}

pub(crate) fn raise_maxmemory(bytes: u64) -> String {
    let size = format!("{}mb", bytes.div_ceil(MIB));
    format!(
        "raise maxmemory there to at least {size}, with CONFIG SET maxmemory {size} and in the \
         settings of the node"
    )
}

impl NodeRoom {
    pub(crate) fn of(node: u32, info: &Info) -> Self {
        let bytes = |name| info.get::<u64>(name).unwrap_or(0);
        let (maxmemory_bytes, used_memory_bytes) = (bytes("maxmemory"), bytes("used_memory"));
        // A node of release 0.5.0 does not tell its room.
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

    /// A `maxmemory` with room for writes after so much more data; its own if that has room.
    pub(crate) fn maxmemory_for(&self, more_bytes: u64) -> u64 {
        let spare = spare_memory_bytes(self.maxmemory_bytes);
        match (more_bytes + spare).saturating_add_signed(-self.memory_room_bytes) {
            0 => self.maxmemory_bytes,
            // Of what is added, clients, the cache and the reserve for workers get up to a third.
            // A node with much overhead has had more room than its limit accounts for.
            lacking => (self.maxmemory_bytes + (lacking + spare) / 2 * 3)
                .max((self.used_memory_bytes + more_bytes + 2 * spare) / 3 * 4),
        }
    }

    /// What its files could take in all.
    pub(crate) const fn disk_bytes(&self) -> u64 {
        self.used_disk_bytes.saturating_add(self.free_disk_bytes)
    }
}

/// The room for data that a node must have left.
pub(crate) fn spare_memory_bytes(maxmemory_bytes: u64) -> u64 {
    SPARE_MEMORY_BYTES_MIN.max(maxmemory_bytes / SPARE_PARTS)
}
