//! The place of the node's own commands in the order of their connection.
//!
//! The engine orders the commands that it gets. A command that the node executes is held until the
//! earlier ones are answered, and a command for the engine until earlier messages are delivered.
//!
//! Not here: what pub/sub waits for in either order (`pubsub`), and failures (`stopping`).

use coracle_engine::command::{CommandId, Scope, Spec};
use coracle_engine::{PipelineOrder, Via};

use super::connection::Connection;
use super::transaction::Transaction;

/// What a command reads or changes when it is taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// Only the state of its connection, which earlier commands no longer depend on.
    Connection,
    /// State of its connection that they do depend on: the order, or subscriptions.
    Pipeline,
    /// Keys, through the engine.
    Keys,
    /// Subscribers. The broadcast keeps messages in their order.
    Subscribers,
    /// Anything else that other clients can see or change.
    Node,
}

impl Reach {
    pub(super) fn of(spec: &Spec, transaction: &Transaction) -> Self {
        use CommandId::*;
        match spec.id {
            Exec | KvOnce if transaction.has_keyless() => Self::Node,
            Exec | KvOnce | Watch => Self::Keys,
            _ if transaction.takes(spec) => Self::Connection,
            _ if spec.is_kv_order() => Self::Pipeline,
            Ping | Echo | Select | Auth | Hello | ReadOnly | ReadWrite | Asking => Self::Connection,
            Reset | Quit => Self::Pipeline,
            Publish | SPublish => Self::Subscribers,
            id if id == Script || spec.scope == Scope::Node => Self::Node,
            _ => Self::Keys,
        }
    }
}

/// Whether a command has to be held until earlier ones of its connection are answered.
#[inline]
pub(super) fn must_wait(connection: &Connection, spec: &Spec) -> bool {
    let state = &connection.state;
    let is_plain_data = spec.scope == Scope::Data && spec.id != CommandId::KvOnce;
    if (is_plain_data && !connection.replies.is_publishing()) || connection.replies.is_empty() {
        return false;
    }
    let is_ordered = state.order == PipelineOrder::Connection;
    match Reach::of(spec, &state.transaction) {
        Reach::Connection | Reach::Subscribers => false,
        Reach::Pipeline => state.via == Via::Plain,
        Reach::Keys => is_ordered && connection.replies.is_publishing(),
        Reach::Node => is_ordered,
    }
}
