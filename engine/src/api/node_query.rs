//! What scripts ask of the node that drives their core.

use crate::Via;
use crate::command::Selection;
use crate::execute::questions::NodeCall;

/// A call of a script for the driver, see
/// [`Workspace::allow_node_queries`](crate::Workspace::allow_node_queries).
#[derive(Debug)]
pub struct NodeQuery {
    pub(crate) attempt: u64,
    pub(crate) call: NodeCall,
    pub(crate) via: Via,
    pub(crate) selection: Selection,
}

impl NodeQuery {
    /// `info` or `pubsub` with its arguments. Or `publish` or `spublish` with only a channel, which
    /// asks how many would receive a message.
    pub fn args(&self) -> Vec<&[u8]> {
        self.call.iter().map(|arg| &**arg).collect()
    }

    /// The kind of port that the script has come through.
    pub const fn via(&self) -> Via {
        self.via
    }

    /// The database of the script's connection.
    pub const fn selection(&self) -> Selection {
        self.selection
    }
}
