//! Positions that a core has heard from its peers, and their bytes in logs and frames.

use coracle_engine::{CoreAddr, CoreId};
use coracle_raft::NodeId;

use crate::peers::Start;

/// Five little-endian words of 64 bits.
const POSITION_BYTES: usize = 40;

/// How far the log of a core was durable during one start of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The core that has said so.
    pub core: CoreAddr,
    /// The start of its node.
    pub start: Start,
    /// The end of its durable records.
    pub lsn: u64,
}

/// What a dialled core knows against a link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// What it has heard from the dialling core, and from others.
    pub positions: Vec<Position>,
    /// It knows a start of the dialling node's disk which that disk does not remember.
    pub knows_other_start: bool,
    /// It has found that the two are on different sides of a fork.
    pub is_forked: bool,
}

impl Position {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let core = u64::from(self.core.node.get()) | u64::from(self.core.core.0) << 32;
        let words = [core, self.start.disk, self.start.count, self.start.nonce, self.lsn];
        out.extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
    }

    /// `None` unless the bytes are whole positions.
    pub(super) fn decode_all(bytes: &[u8]) -> Option<Vec<Self>> {
        let one = |bytes: &[u8]| {
            let [core, disk, count, nonce, lsn] = words(bytes)?.try_into().ok()?;
            let node = NodeId::new(core as u32);
            let core = CoreAddr { node, core: CoreId(u16::try_from(core >> 32).ok()?) };
            Some(Self { core, start: Start { disk, count, nonce }, lsn })
        };
        bytes.chunks(POSITION_BYTES).map(one).collect()
    }
}

impl Evidence {
    /// A byte of flags, and the positions.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![u8::from(self.knows_other_start) | u8::from(self.is_forked) << 1];
        self.positions.iter().for_each(|position| position.encode(&mut bytes));
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (flags, positions) = bytes.split_first()?;
        let positions = Position::decode_all(positions)?;
        Some(Self { positions, knows_other_start: flags & 1 != 0, is_forked: flags & 2 != 0 })
    }
}

/// `None` unless the bytes are whole little-endian words.
pub(super) fn words(bytes: &[u8]) -> Option<Vec<u64>> {
    bytes.chunks(8).map(|word| word.try_into().ok().map(u64::from_le_bytes)).collect()
}
