//! Encodes transactions and batches: commands that contain other commands.

use smallvec::SmallVec;

use crate::command::encoding::{CommandView, Header, Op};
use crate::command::flags::TIMED;
use crate::command::{Access, Command, SessionTag};
use crate::{SlotId, WallMillis};

/// A key that must not have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    /// The key.
    pub key: Vec<u8>,
    /// The version that `WATCH` returned. Every write changes it. That of a missing key is not
    /// positive. In log entries of earlier releases it is 0, which holds even if the key existed in
    /// between.
    pub version: i64,
}

/// The highest version of an absence. 0 asks for any missing key, and no key has -1.
const ABSENCE_MAX: i64 = -2;
/// Flag of an [`Op::Exec`] that watches an absence. It is never logged.
const WATCHES_ABSENCE: u8 = 2;

/// The version of an *absence*: of a missing key that no entry after this index has created.
pub(crate) const fn absence(since: u64) -> i64 {
    ABSENCE_MAX.saturating_sub_unsigned(since)
}

/// The index in the version of an [`absence`]; `None` for any other version.
pub(crate) const fn absent_since(version: i64) -> Option<u64> {
    if version <= ABSENCE_MAX { Some(version.abs_diff(ABSENCE_MAX)) } else { None }
}

/// The command that executes all of `commands`, or none if a watched key has changed. Its answer is
/// a list, or [`crate::Reply::Null`]; `at` is the time of `EXEC`. It must not be longer than
/// [`super::COMMAND_BYTES_MAX`].
///
/// # Panics
/// If there are neither commands nor watched keys.
pub fn transaction(watched: &[Watched], commands: &[Command], at: WallMillis) -> Command {
    encode(watched, commands, at, None)
}

/// As [`transaction()`], in a session.
pub fn transaction_once(
    watched: &[Watched],
    commands: &[Command],
    at: WallMillis,
    tag: SessionTag,
) -> Command {
    encode(watched, commands, at, Some(tag))
}

fn encode(
    watched: &[Watched],
    commands: &[Command],
    at: WallMillis,
    tag: Option<SessionTag>,
) -> Command {
    let guard = |watched: &Watched| {
        let header = Header::new(Op::Unchanged, SlotId::of_key(&watched.key), at);
        header.encode(&[&watched.key, &watched.version.to_le_bytes()])
    };
    let guards: Vec<_> = watched.iter().map(guard).collect();
    let mut all = commands.iter().chain(&guards);
    let parts: SmallVec<[_; 8]> = all.clone().map(|command| command.payload().bytes()).collect();
    // A script may have none.
    let with_key = all.clone().find(|command| command.view().first_key().is_some());
    let first = with_key.or(all.next()).expect("it has a part");
    let has_absence = watched.iter().any(|it| absent_since(it.version).is_some());
    // Its parts may set a time to live, or ask for one.
    let flags = TIMED | (u8::from(has_absence) * WATCHES_ABSENCE);
    Header { flags, tag, ..Header::new(Op::Exec, first.slot(), at) }.encode(&parts)
}

/// Commands on one bucket, all reads or all writes, for its leader; see
/// `core::requests::forwarded_batch`.
pub(crate) fn batch<'a>(commands: impl Iterator<Item = &'a Command>, at: WallMillis) -> Command {
    let commands: Vec<_> = commands.collect();
    let parts: Vec<_> = commands.iter().map(|command| command.payload().bytes()).collect();
    let op = if commands[0].access() == Access::Write { Op::Writes } else { Op::Reads };
    Header::new(op, commands[0].slot(), at).encode(&parts)
}

/// Flag of an [`Op::Exec`] that no client has sent. It only lets the leader refuse the entry;
/// applying ignores it in every version.
const MIXED_RUN: u8 = 1;

/// Reads and writes on one bucket as one entry; see `core::requests::mixed_run`.
pub(crate) fn mixed_run<'a>(
    commands: impl Iterator<Item = &'a Command>,
    at: WallMillis,
) -> Command {
    let mut commands = commands.peekable();
    let slot = commands.peek().expect("a run has commands").slot();
    let parts: Vec<_> = commands.map(|command| command.payload().bytes()).collect();
    Header { flags: TIMED | MIXED_RUN, ..Header::new(Op::Exec, slot, at) }.encode(&parts)
}

impl Command {
    pub(crate) const fn is_watch(&self) -> bool {
        matches!(self.op, Op::Version)
    }

    /// Whether it is a `WATCH`, or watches an [`absence`]. Only leaders keep track of those.
    pub(crate) fn needs_leaders(&self) -> bool {
        self.is_watch() || (self.op == Op::Exec && self.view().flags & WATCHES_ABSENCE != 0)
    }

    /// Whether it was made by [`mixed_run`].
    pub(crate) fn is_mixed_run(&self) -> bool {
        self.is_transaction() && self.view().is_mixed_run()
    }
}

impl CommandView<'_> {
    /// See [`Command::is_mixed_run`].
    pub(crate) fn is_mixed_run(&self) -> bool {
        self.op == Op::Exec && self.flags & MIXED_RUN != 0
    }
}
