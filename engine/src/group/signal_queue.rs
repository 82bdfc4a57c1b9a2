//! Collects the signals of all groups of a core, for one message to each other node.

use coracle_raft::{GroupId, Message, NodeId, Payload};

use crate::api::peer::PeerMessage;
use crate::api::signal::{ReadSignal, Signal};
use crate::sorted::SortedMap;
use crate::{CoreAddr, CoreId};

/// Bytes for one node between two drains. More are dropped, as a network may drop them.
const BYTES_MAX: usize = 4 << 20;

/// Encoded signals by receiver.
#[derive(Debug)]
pub(crate) struct SignalQueue {
    /// Has the nodes that read signals.
    by_node: SortedMap<NodeId, Vec<u8>>,
    has_any: bool,
    core: CoreId,
}

impl SignalQueue {
    pub(crate) const fn new(core: CoreId) -> Self {
        Self { by_node: SortedMap::new(), has_any: false, core }
    }

    /// Sends a Raft message as a signal if it can be one, and otherwise by `sends`.
    pub(crate) fn send(
        &mut self,
        group: GroupId,
        message: Message,
        sends: &mut Vec<(CoreAddr, PeerMessage)>,
    ) {
        let to = CoreAddr { node: message.to, core: self.core };
        if !Signal::of(group, &message).is_some_and(|signal| self.push(to.node, signal)) {
            sends.push((to, PeerMessage::Raft { group, message }));
        }
    }

    pub(crate) fn set_readers(&mut self, nodes: &[NodeId]) {
        self.by_node.retain(|node, _| nodes.contains(node));
        for &node in nodes {
            self.by_node.get_or_default(node);
        }
    }

    /// Returns false if the node does not read signals.
    pub(crate) fn push(&mut self, to: NodeId, signal: Signal) -> bool {
        self.write(to, |bytes| signal.write(bytes))
    }

    pub(crate) fn push_read(&mut self, to: NodeId, signal: ReadSignal) {
        self.write(to, |bytes| signal.write(bytes));
    }

    fn write(&mut self, to: NodeId, write: impl FnOnce(&mut Vec<u8>)) -> bool {
        let Some(bytes) = self.by_node.get_mut(&to) else { return false };
        if bytes.len() < BYTES_MAX {
            write(bytes);
        }
        self.has_any = true;
        true
    }

    pub(crate) const fn has_any(&self) -> bool {
        self.has_any
    }

    pub(crate) fn flush(&mut self, sends: &mut Vec<(CoreAddr, PeerMessage)>) {
        if !std::mem::take(&mut self.has_any) {
            return;
        }
        for (&node, bytes) in self.by_node.iter_mut().filter(|(_, bytes)| !bytes.is_empty()) {
            let payload = Payload::new(bytes.as_slice(), crc32c::crc32c(bytes));
            sends.push((CoreAddr { node, core: self.core }, PeerMessage::Signals(payload)));
            bytes.clear();
        }
    }
}
