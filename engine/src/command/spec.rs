//! The public description of a command. All of it is derived from the command's row in the table.

use crate::command::table::CommandId;

/// The part of a node that answers a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The node that received it; it touches no key.
    Node,
    /// The core that leads its keys' group, through the engine.
    Data,
    /// The leaders of all groups or the controller, through the engine; it names no key.
    Keyspace,
    /// The connection, which gathers commands for the engine.
    Transaction,
    /// The node that received it, which keeps scripts and runs them for the engine.
    Script,
}

/// One command: how it is called, routed and documented.
#[derive(Debug)]
pub struct Spec {
    /// Lower-case name; `client|list` for a subcommand.
    pub name: &'static str,
    /// The id that no other command or subcommand has.
    pub id: CommandId,
    /// The same, or for a subcommand the command that it belongs to.
    pub(super) command: CommandId,
    /// Number of arguments including the name; negative: at least that many.
    pub arity: i32,
    /// The part of a node that answers it.
    pub scope: Scope,
    /// Position of the first key, 0 if there is none.
    pub first_key: i32,
    /// Position of the last key; negative counts from the end.
    pub last_key: i32,
    /// Distance between keys.
    pub step: i32,
    /// Flags as `COMMAND` reports them.
    pub flags: &'static [&'static str],
    /// Access-control categories, with their `@`.
    pub acl: &'static [&'static str],
    /// Command tips for clients and proxies.
    pub tips: &'static [&'static str],
    /// Documentation group.
    pub group: &'static str,
    /// Redis version that introduced it (our own version for extensions).
    pub since: &'static str,
    /// Arguments after the name, in the notation of the Redis documentation.
    pub syntax: &'static str,
    /// What it does, in one line.
    pub summary: &'static str,
}

impl Spec {
    /// Whether it has a flag of `COMMAND`.
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }

    /// Checks the arity: whether `count` arguments, the name included, are allowed.
    pub fn accepts(&self, count: usize) -> bool {
        let count = i32::try_from(count).unwrap_or(i32::MAX);
        if self.arity >= 0 { count == self.arity } else { count >= -self.arity }
    }

    /// Positions of the keys in a call with `count` arguments, its name included.
    pub fn key_positions(&self, count: usize) -> impl Iterator<Item = usize> + use<> {
        let first = usize::try_from(self.first_key).unwrap_or(0);
        let last = match usize::try_from(self.last_key) {
            Ok(last) => last + 1,
            Err(_) => count.saturating_sub(self.last_key.unsigned_abs() as usize - 1),
        };
        let step = usize::try_from(self.step).unwrap_or(1).max(1);
        let range = if first == 0 { 0..0 } else { first..last.min(count) };
        range.step_by(step)
    }
}
