//! The database that a connection or a script has selected, and how the keys of its commands get
//! that database's prefix (`docs/internals/decisions/databases.md`).

use std::borrow::Cow;

use crate::command::Command;
use crate::command::arguments::integer;
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::{Database, Reply, SlotId};

/// See [`Selection::code`].
const COLOCATED_CODE: u8 = 31;

/// The database in which commands are executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selection(
    /// `None` for [`Selection::CLUSTER`].
    Option<Database>,
);

impl Selection {
    /// Database 0, with no way to another one, as in Redis Cluster.
    pub const CLUSTER: Self = Self(None);

    /// A database, from which `SELECT`, `MOVE` and `COPY` reach the others.
    pub const fn of(database: Database) -> Self {
        Self(Some(database))
    }

    /// The selected database.
    pub const fn database(self) -> Database {
        match self.0 {
            Some(database) => database,
            None => Database::FIRST,
        }
    }

    /// The selection after `SELECT index`. The error is the reply to the client.
    pub fn select(self, index: &[u8]) -> Result<Self, Reply> {
        if self == Self::CLUSTER && parse_index(index)? != 0 {
            return Err(CommandError::other("SELECT is not allowed in cluster mode").into());
        }
        let database = self.other(index)?;
        Ok(Self(self.0.map(|_| database)))
    }

    /// The database that an argument names.
    pub(super) fn other(self, index: &[u8]) -> Result<Database, CommandError> {
        let database = Database::numbered(parse_index(index)?);
        let exists = |database: &Database| self != Self::CLUSTER || *database == Database::FIRST;
        database.filter(exists).ok_or_else(|| CommandError::other("DB index is out of range"))
    }

    /// Five bits, for the flags of a script. They do not tell colocated databases apart.
    pub(super) fn code(self) -> u8 {
        self.0.map_or(0, |database| (database.get() + 1).min(COLOCATED_CODE))
    }

    /// `slot` is one of its database.
    pub(super) fn from_code(code: u8, slot: SlotId) -> Self {
        match code {
            COLOCATED_CODE => Self::of(Database::colocated_at(slot)),
            _ => Self(code.checked_sub(1).and_then(Database::new)),
        }
    }

    /// Lets a header put the keys of its command into the database.
    pub(super) const fn apply_to(self, header: Header) -> Header {
        Header { names_in: self.database(), ..header }
    }

    /// Refuses a key of database 0 that would be taken for one of another. `args` are those of the
    /// client.
    #[inline(always)]
    pub(super) fn check_keys(self, command: &Command, args: &[&[u8]]) -> Result<(), CommandError> {
        // Looking at all arguments is faster than finding the keys among them.
        if self.database() != Database::FIRST || !args.iter().any(|arg| is_reserved(arg)) {
            return Ok(());
        }
        command.keys().try_for_each(|key| stored_key(Database::FIRST, key).map(drop))
    }
}

/// The key that a name stands for in a database.
pub(super) fn stored_key(database: Database, name: &[u8]) -> Result<Cow<'_, [u8]>, CommandError> {
    if database == Database::FIRST && is_reserved(name) {
        let text = "the key begins with bytes that are reserved for the other databases";
        return Err(CommandError::limit(text));
    }
    Ok(database.key(name))
}

/// Whether a key of database 0 would be taken for one of another database.
#[inline]
fn is_reserved(name: &[u8]) -> bool {
    Database::of_key(name) != Database::FIRST
}

/// Redis reads the number of a database as a C `int`.
fn parse_index(index: &[u8]) -> Result<i32, CommandError> {
    let text = "value is out of range, value must between -2147483648 and 2147483647";
    i32::try_from(integer(index)?).map_err(|_| CommandError::other(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WallMillis;
    use crate::command::encoding::CommandView;
    use crate::command::{CommandId, SPECS, Scope, Script, decode_in, decode_spec};

    /// No command needs code of its own for databases, so none may have a key that is left out.
    #[test]
    fn every_command_has_its_keys_in_the_selected_database() {
        check_every_command(Database::new(7).unwrap());
        check_every_command(Database::numbered(107).unwrap());
    }

    /// The two highest flags mean the same in all commands, and are not free for this.
    #[test]
    fn a_script_keeps_every_selection() {
        for selection in Database::every().map(Selection::of).chain([Selection::CLUSTER]) {
            for keys in [vec![], vec![&b"k"[..]]] {
                let script = Script { body: b"", keys, args: Vec::new(), is_read_only: true };
                let command = script.command(selection, 0).unwrap();
                let view = command.view();
                assert_eq!((view.script_selection(), view.script()), (selection, script));
                assert_eq!((command.has_tag(), view.time_to_live()), (false, None));
            }
        }
    }

    fn check_every_command(database: Database) {
        let (reserved, at) = (database.key(b"1"), WallMillis(1));
        for spec in SPECS.iter().filter(|it| it.scope == Scope::Data && it.id != CommandId::KvOnce)
        {
            let words: [&[u8]; 7] = [spec.name.as_bytes(), b"1", b"2", b"3", b"4", b"5", b"6"];
            for call in (1..=words.len()).map(|count| &words[..count]) {
                let Ok(first) = decode_spec(spec, call, at) else { continue };
                let other = decode_in(Selection::of(database), spec, call, at).expect(spec.name);
                let view = CommandView::parse(other.payload().bytes()).expect(spec.name);
                let names: Vec<_> = first.keys().map(|name| (database, name)).collect();
                assert_eq!(view.keys().map(Database::split).collect::<Vec<_>>(), names);
                assert_eq!(
                    Some(other.slot()),
                    view.first_key().map(SlotId::of_key),
                    "{}",
                    spec.name
                );
                assert_eq!(view.arg_count(), first.view().arg_count(), "{}", spec.name);
                if first.keys().any(|key| key == b"1") {
                    let call = [&[call[0], &*reserved], &call[2..]].concat();
                    assert!(decode_spec(spec, &call, at).is_err(), "{}", spec.name);
                }
            }
        }
    }
}
