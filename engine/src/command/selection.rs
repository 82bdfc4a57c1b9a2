//! The database that a connection or a script has selected, and how the keys of its commands get
//! that database's prefix (`docs/internals/decisions/databases.md`).

use std::borrow::Cow;

use crate::command::Command;
use crate::command::arguments::integer;
use crate::command::encoding::Header;
use crate::command::error::{CommandError, check_total};
use crate::{Database, Reply};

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
        let database = u8::try_from(parse_index(index)?).ok().and_then(Database::new);
        let exists = |database: &Database| self != Self::CLUSTER || *database == Database::FIRST;
        database.filter(exists).ok_or_else(|| CommandError::other("DB index is out of range"))
    }

    /// Five bits, for the flags of a script.
    pub(super) fn code(self) -> u8 {
        self.0.map_or(0, |database| database.get() + 1)
    }

    pub(super) fn from_code(code: u8) -> Self {
        Self(code.checked_sub(1).and_then(Database::new))
    }

    /// Moves the keys of a parsed command into the database. `args` are those of the client.
    #[inline]
    pub(super) fn place(self, command: Command, args: &[&[u8]]) -> Result<Command, CommandError> {
        let database = self.database();
        // Looking at all arguments is faster than finding the keys among them.
        if database == Database::FIRST && !args.iter().any(|arg| is_reserved(arg)) {
            return Ok(command);
        }
        with_prefixes(&command, database)
    }
}

/// The key that a name stands for in a database.
pub(super) fn stored_key(database: Database, name: &[u8]) -> Result<Cow<'_, [u8]>, CommandError> {
    if database == Database::FIRST && is_reserved(name) {
        let text = "the key begins with bytes that are reserved for databases 1 to 15";
        return Err(CommandError::limit(text));
    }
    Ok(database.key(name))
}

/// Whether a key of database 0 would be taken for one of another database.
#[inline]
fn is_reserved(name: &[u8]) -> bool {
    Database::of_key(name) != Database::FIRST
}

/// Encodes a command again, with a prefix before each argument that its signature calls a key.
fn with_prefixes(command: &Command, database: Database) -> Result<Command, CommandError> {
    let view = command.view();
    let mut args: Vec<_> = view.args().map(Cow::Borrowed).collect();
    for (position, name) in view.key_positions().zip(view.keys()) {
        args[position] = stored_key(database, name)?;
    }
    let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
    let command = Header::of(&view).encode(&args).blocking(command.timeout());
    check_total(command.payload().len()).map(|()| command)
}

/// Redis reads the number of a database as a C `int`.
fn parse_index(index: &[u8]) -> Result<i32, CommandError> {
    let text = "value is out of range, value must between -2147483648 and 2147483647";
    i32::try_from(integer(index)?).map_err(|_| CommandError::other(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::encoding::CommandView;
    use crate::command::{CommandId, SPECS, Scope, decode_in, decode_spec};
    use crate::{FeatureLevel, WallMillis};

    /// No command needs code of its own for databases, so none may have a key that is left out.
    #[test]
    fn every_command_has_its_keys_in_the_selected_database() {
        let (database, at) = (Database::new(7).unwrap(), WallMillis(1));
        let reserved = database.key(b"1");
        for spec in SPECS.iter().filter(|it| it.scope == Scope::Data && it.id != CommandId::KvOnce)
        {
            let words: [&[u8]; 7] = [spec.name.as_bytes(), b"1", b"2", b"3", b"4", b"5", b"6"];
            for call in (1..=words.len()).map(|count| &words[..count]) {
                let Ok(first) = decode_spec(spec, call, at) else { continue };
                let other = decode_in(Selection::of(database), spec, call, at).expect(spec.name);
                let view = CommandView::parse(other.payload().bytes()).expect(spec.name);
                let names: Vec<_> = first.keys().map(|name| (database, name)).collect();
                assert_eq!(view.keys().map(Database::split).collect::<Vec<_>>(), names);
                assert_eq!(other.slot(), first.slot());
                assert!(view.level() >= FeatureLevel::V3, "{}", spec.name);
                assert_eq!(view.arg_count(), first.view().arg_count(), "{}", spec.name);
                if first.keys().any(|key| key == b"1") {
                    let call = [&[call[0], &*reserved], &call[2..]].concat();
                    assert!(decode_spec(spec, &call, at).is_err(), "{}", spec.name);
                }
            }
        }
    }
}
