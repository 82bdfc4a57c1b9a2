//! Collects the signals of all groups of a core, for one message to each peer core.

use coracle_raft::{GroupId, Message};

use crate::api::peer::PeerMessage;
use crate::api::signal::Signal;
use crate::sorted::SortedMap;
use crate::values::bytes::checksummed;
use crate::{ClusterMap, CoreAddr};

/// Bytes for one core between two drains. More are dropped, as a network may drop them.
const BYTES_MAX: usize = 4 << 20;

/// Encoded signals by receiver.
#[derive(Debug)]
pub(crate) struct SignalQueue {
    /// Has an entry for each peer core.
    by_core: SortedMap<CoreAddr, Vec<u8>>,
    has_any: bool,
}

impl SignalQueue {
    pub(crate) const fn new() -> Self {
        Self { by_core: SortedMap::new(), has_any: false }
    }

    /// Sends a Raft message as a signal if it can be one, and otherwise by `sends`.
    pub(crate) fn send(
        &mut self,
        map: &ClusterMap,
        group: GroupId,
        message: Message,
        sends: &mut Vec<(CoreAddr, PeerMessage)>,
    ) {
        let to = map.replica_at(group, message.to);
        match Signal::of(group, &message) {
            Some(signal) => self.push(to, signal),
            None => sends.push((to, PeerMessage::Raft { group, message })),
        }
    }

    pub(crate) fn set_readers(&mut self, cores: &[CoreAddr]) {
        self.by_core.retain(|core, _| cores.contains(core));
        for &core in cores {
            self.by_core.get_or_default(core);
        }
    }

    /// Drops a signal for a node that the layout lacks: a membership may name one.
    pub(crate) fn push(&mut self, to: CoreAddr, signal: Signal) {
        let Some(bytes) = self.by_core.get_mut(&to) else { return };
        if bytes.len() < BYTES_MAX {
            signal.write(bytes);
        }
        self.has_any = true;
    }

    pub(crate) const fn has_any(&self) -> bool {
        self.has_any
    }

    pub(crate) fn flush(&mut self, sends: &mut Vec<(CoreAddr, PeerMessage)>) {
        if !std::mem::take(&mut self.has_any) {
            return;
        }
        for (&core, bytes) in self.by_core.iter_mut().filter(|(_, bytes)| !bytes.is_empty()) {
            sends.push((core, PeerMessage::Signals(checksummed(bytes))));
            bytes.clear();
        }
    }
}
