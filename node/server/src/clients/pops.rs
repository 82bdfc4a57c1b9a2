//! Pops before a planned stop. A worker takes a job with one command and records it with another,
//! often on another connection. So pops end a while before all other commands do.
//!
//! They wait instead of failing: an error may end a worker, and a null would be a wrong answer.

use coracle_engine::command::{CommandId, Spec};

use super::connection::Connection;
use super::context::Context;
use crate::shared::Phase;

/// Whether a command leaves its element only with the client, and does not block. The engine
/// pauses those that do.
#[inline]
pub(super) const fn is_pop(spec: &Spec) -> bool {
    use CommandId::{LMPop, LPop, RPop, SPop, ZMPop, ZPopMax, ZPopMin};
    matches!(spec.id, LPop | RPop | LMPop | SPop | ZPopMin | ZPopMax | ZMPop)
}

/// Whether a command is to be held until its connection is closed.
#[inline]
pub(super) fn is_too_late(connection: &Connection, spec: &Spec, context: &Context<'_>) -> bool {
    is_pop(spec)
        && context.shared.stop().phase() != Phase::Serving
        && !connection.state.transaction.takes(spec)
}
