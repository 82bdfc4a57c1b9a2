//! Commands: the table that declares them, the parsers of clients' arguments, and the encoding
//! that is forwarded between nodes and stored in the log.
//!
//! Not here: what a command does to keys, which is in `execute`.

mod arguments;
mod controller;
pub(crate) mod cursor;
pub(crate) mod decimal;
mod declare;
mod decode;
pub mod docs;
mod double;
pub(crate) mod dump;
pub(crate) mod encoding;
pub(crate) mod error;
pub(crate) mod field;
pub(crate) mod flags;
pub(crate) mod glob;
mod limits;
mod lookup;
mod once;
mod op;
mod parse;
pub(crate) mod properties;
mod row;
mod script;
mod signature;
mod spec;
pub(crate) mod table;
mod tag;
pub(crate) mod ticket;
mod transaction;
pub(crate) mod two_phase;
mod unsupported;
mod wait;

use coracle_raft::Payload;

pub use arguments::parse_integer;
pub use controller::read_configuration;
pub(crate) use controller::{CLIENTS_KEY, store_configuration};
pub use decode::{decode, decode_once, decode_spec, unknown_command, wrong_arity};
pub use double::format_double;
pub use limits::{COMMAND_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
pub use lookup::lookup;
pub use once::Once;
pub(crate) use once::already_acknowledged;
pub use properties::Access;
pub use script::{Script, script};
pub use spec::{Scope, Spec};
pub use table::{CommandId, SPECS};
pub use tag::{SessionLimits, SessionTag};
pub(crate) use tag::{client_id, is_client_id};
pub use transaction::{Watched, transaction, transaction_once};
pub(crate) use transaction::{batch, mixed_run};
pub use wait::Wait;

use crate::SlotId;
use crate::command::encoding::{Op, View};
use crate::command::properties::Old;

/// A command on keys, checked and encoded. The same bytes are forwarded between
/// nodes, stand in the log, and are executed; they are checked once, when a `Command` is made of
/// them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    payload: Payload,
    slot: SlotId,
    op: Op,
}

impl Command {
    /// Checks the encoding of a command that comes from a log or from another node.
    pub fn parse(payload: Payload) -> Option<Self> {
        let View { slot, op, .. } = View::parse(payload.bytes())?;
        Some(Self { payload, slot, op })
    }

    /// Slot of its first key.
    pub const fn slot(&self) -> SlotId {
        self.slot
    }

    /// Whether it changes anything.
    pub const fn access(&self) -> Access {
        self.op.access()
    }

    /// Operation and arguments in this crate's encoding.
    pub const fn payload(&self) -> &Payload {
        &self.payload
    }

    /// What it does.
    pub(crate) const fn op(&self) -> Op {
        self.op
    }

    /// Its arguments.
    #[inline]
    pub(crate) fn view(&self) -> View<'_> {
        View::of_checked(self.payload.bytes(), self.op, self.slot)
    }

    /// Whether it concerns all keys of all groups, wherever they are, instead of some.
    pub const fn spans_groups(&self) -> bool {
        self.op.spans_group()
    }

    /// Whether it was made by [`transaction()`].
    pub const fn is_transaction(&self) -> bool {
        matches!(self.op, Op::Exec)
    }

    /// Whether it belongs to a session.
    pub(crate) fn has_tag(&self) -> bool {
        self.payload.bytes()[1] & flags::TAGGED != 0
    }

    /// The commands that it is made of; none if it is one itself.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Self> {
        self.view().parts().map(|part| {
            let payload = Payload::new(part.bytes(), crc32c::crc32c(part.bytes()));
            Self { payload, slot: part.slot, op: part.op }
        })
    }

    /// Whether only a coordinator can execute it, wherever its keys are.
    pub(crate) fn needs_coordinator(&self) -> bool {
        self.op.needs_coordinator() || (self.op == Op::Exec && self.view().needs_coordinator())
    }

    /// Whether it is a write that answers with a value.
    pub(crate) fn changes_and_shows(&self) -> bool {
        self.access() == Access::Write && self.view().old() == Old::Returned
    }
}
