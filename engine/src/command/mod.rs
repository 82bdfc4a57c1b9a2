//! Commands: the table that declares them, the parsers of clients' arguments, and the encoding
//! that is forwarded between nodes and stored in the log.
//!
//! Not here: what a command does to keys, which is in `execute`.

pub(crate) mod additions;
mod arguments;
pub(crate) mod backlog;
pub(crate) mod backup;
pub(crate) mod blocking;
mod controller;
pub(crate) mod cursor;
pub(crate) mod decimal;
mod declare;
mod decode;
mod decode_error;
pub(crate) mod delegation;
pub mod docs;
pub(crate) mod documents;
pub(crate) mod double;
pub(crate) mod elements;
mod encoded_args;
pub(crate) mod encoding;
pub(crate) mod error;
pub(crate) mod events;
pub(crate) mod field;
pub(crate) mod flags;
mod forms;
pub(crate) mod forward_tag;
pub(crate) mod geo;
pub(crate) mod glob;
pub(crate) mod guard;
pub(crate) mod hash_holds;
pub(crate) mod hold_tag;
pub(crate) mod holds;
mod iter;
mod levels;
mod limits;
mod lookup;
mod once;
mod op;
mod parse;
pub(crate) mod poll;
pub(crate) mod properties;
mod queued;
mod row;
mod script;
mod selection;
mod shape;
pub(crate) mod share_request;
mod signature;
pub(crate) mod size;
pub(crate) mod sort;
pub(crate) mod span;
mod spec;
pub(crate) mod step;
pub(crate) mod stream_id;
pub(crate) mod sweep;
pub(crate) mod table;
mod tag;
pub(crate) mod tiny_limits;
mod tracking;
mod transaction;
pub(crate) mod transaction_id;
mod treatment;
pub(crate) mod two_phase;
mod unsupported;
mod wait;

use coracle_raft::Payload;

pub use arguments::parse_integer;
pub(crate) use controller::{BACKUP_KEY, OTHER_KEYS, document_keys, store_configuration};
pub use controller::{
    parse_document, read_client_count, read_configuration, read_document, read_load_progress,
    store_document, store_held_backups, store_last_backup, store_load_progress,
};
pub(crate) use decode::{ROW_BYTES_MAX, decode_call};
pub use decode::{decode, decode_in, decode_once, decode_spec, unknown_command, wrong_arity};
pub use decode_error::DecodeError;
pub use double::format_double;
pub use glob::matches as matches_pattern;
pub use hash_holds::{HoldField, owning_queue, queue_of_holds};
pub use levels::KEY_OF_LEVEL_8;
pub use limits::{
    COMMAND_BYTES_MAX, ENTRY_BYTES_MAX, FIELD_TIME_MS_MAX, KEY_BYTES_MAX, MESSAGE_BYTES_MAX,
    REQUEST_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX,
};
pub(crate) use limits::{COMPARED_BYTES_MAX, HYPERLOGLOG_BYTES};
pub use lookup::lookup;
pub use once::Once;
pub(crate) use once::already_acknowledged;
pub use properties::Access;
pub use queued::{decode_queued, fixed_error};
pub use script::Script;
pub use selection::Selection;
pub use shape::ReplyShape;
pub use spec::{Scope, Spec};
pub use table::{CommandId, SPECS};
pub(crate) use tag::client_id;
pub use tag::{CLIENT_CHECK_BITS, SessionLimits, SessionTag, is_client_id};
pub use transaction::{Watched, transaction, transaction_once};
pub(crate) use transaction::{absence, absent_since, batch, mixed_run};
pub use treatment::{InMulti, PausedBy, Reach, Treatment};
pub(crate) use unsupported::{arity_error, is_for_scripts_of_redis, is_newer};
pub use unsupported::{is_missing_on_keys, is_of_redis};
pub use wait::Wait;

use crate::SlotId;
use crate::command::encoding::{CommandView, Op};
use crate::command::properties::Old;
use crate::command::step::Size;

/// A validated, encoded command. The same bytes are forwarded between nodes, stored in the log and
/// executed. They are validated once, when the `Command` is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    payload: Payload,
    slot: SlotId,
    op: Op,
    /// Of a blocking command. It is no part of the encoding.
    timeout: Option<blocking::Timeout>,
    /// Nor are the following.
    size: Size,
    /// See [`Command::set_writer`].
    writer: u64,
    /// See [`Command::report_script_reads`].
    reports_reads: bool,
    /// See [`Command::set_move`].
    is_move: bool,
    /// See [`Command::hold_elements`].
    is_held: bool,
}

impl Command {
    /// Checks the encoding of a command that comes from a log or from another node.
    pub fn parse(payload: Payload) -> Option<Self> {
        let CommandView { slot, op, .. } = CommandView::parse(payload.bytes())?;
        Some(Self::of_checked(payload, op, slot))
    }

    pub(crate) const fn of_checked(payload: Payload, op: Op, slot: SlotId) -> Self {
        Self {
            payload,
            slot,
            op,
            timeout: None,
            size: Size::Small,
            writer: 0,
            reports_reads: false,
            is_move: false,
            is_held: false,
        }
    }

    /// Makes it another command, and keeps what is no part of the encoding.
    pub(crate) fn replace_encoding(&mut self, other: Self) {
        (self.payload, self.op, self.slot) = (other.payload, other.op, other.slot);
    }

    /// Slot of its first key.
    pub const fn slot(&self) -> SlotId {
        self.slot
    }

    /// Whether the command reads or writes.
    pub const fn access(&self) -> Access {
        self.op.access()
    }

    /// Operation and arguments in this crate's encoding.
    pub const fn payload(&self) -> &Payload {
        &self.payload
    }

    /// The operation.
    pub(crate) const fn op(&self) -> Op {
        self.op
    }

    /// A view of the header and the arguments.
    #[inline(always)]
    pub(crate) fn view(&self) -> CommandView<'_> {
        CommandView::of_checked(self.payload.bytes(), self.op, self.slot)
    }

    /// A command of the log that this core has encoded or checked itself.
    pub(crate) fn as_logged(&self, payload: Payload) -> Self {
        debug_assert!(payload == self.for_log(), "the entry is that of the proposal");
        debug_assert!(CommandView::parse(payload.bytes()).is_some(), "followers can apply it");
        Self::of_checked(payload, self.op, self.slot)
    }

    /// Its keys, also those of the commands inside it.
    #[inline]
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.view().keys()
    }

    /// Whether the command concerns the whole keyspace, like `SCAN`, and names no keys.
    pub const fn is_keyspace_wide(&self) -> bool {
        self.op.is_keyspace_wide()
    }

    /// Whether it was made by [`transaction()`].
    pub const fn is_transaction(&self) -> bool {
        matches!(self.op, Op::Exec)
    }

    /// Has nodes that are short of memory take it, because it moves a job. Only the entries of a
    /// coordinator can say so.
    pub(crate) fn set_move(&mut self) {
        self.is_move = true;
        self.set_coordinated();
    }

    pub(crate) const fn is_move(&self) -> bool {
        self.is_move
    }

    /// Whether the command has a session tag.
    #[inline]
    pub(crate) fn has_tag(&self) -> bool {
        self.payload.bytes()[1] & flags::TAGGED != 0
    }

    /// Copies of the commands inside a transaction or batch; none for any other command.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Self> {
        self.view().parts().map(|part| part.to_command())
    }

    /// Whether only a coordinator can execute it, wherever its keys are.
    #[inline]
    pub(crate) fn needs_coordinator(&self) -> bool {
        self.size != Size::Small
            || self.op.needs_coordinator()
            || (self.op == Op::Exec && self.has_step(|step| step.op.needs_coordinator()))
    }

    /// Not inlined, so that the questions about a plain command are.
    #[inline(never)]
    fn has_step(&self, is_meant: impl Fn(&CommandView<'_>) -> bool) -> bool {
        self.view().steps().any(|step| is_meant(&step))
    }

    /// Whether it is a script, or a transaction with one.
    #[inline]
    pub fn has_script(&self) -> bool {
        self.op == Op::Script
            || (self.op == Op::Exec && self.has_step(|step| step.op == Op::Script))
    }

    /// The database in which its first script begins.
    pub(crate) fn first_script_selection(&self) -> Selection {
        let script = self.view().steps().find(|step| step.op == Op::Script);
        script.map_or(Selection::CLUSTER, |it| it.script_selection())
    }

    /// Whether it may use keys that it does not declare.
    #[inline]
    pub(crate) fn has_undeclared_keys(&self) -> bool {
        matches!(self.op, Op::Script | Op::Exec | Op::Sort | Op::SortRo)
            && self.has_step(|step| step.op == Op::Script || step.has_key_patterns())
    }

    /// Whether the command is a write that returns a value, like `GETDEL` or `LPOP`.
    pub(crate) fn changes_and_shows(&self) -> bool {
        self.access() == Access::Write && matches!(self.view().old(), Old::Returned | Old::Elements)
    }
}
