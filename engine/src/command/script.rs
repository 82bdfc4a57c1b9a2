//! A script with its keys and arguments. The engine does not know its language.

use smallvec::SmallVec;

use crate::command::encoding::{CommandView, HEADER_BYTES, Header, Op};
use crate::command::error::{CommandError, check_total};
use crate::command::{Command, KEY_BYTES_MAX, Selection};
use crate::{Database, Reply, SlotId, WallMillis};

const READ_ONLY: u8 = 1;
/// The five flags above [`READ_ONLY`] hold the [`Selection`] of the caller.
const SELECTION_SHIFT: u32 = 1;

/// A call of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script<'a> {
    /// The source, or a name by which the script's runner finds it.
    pub body: &'a [u8],
    /// The keys that it declares.
    pub keys: Vec<&'a [u8]>,
    /// Its other arguments.
    pub args: Vec<&'a [u8]>,
    /// It must not write.
    pub is_read_only: bool,
}

impl Script<'_> {
    /// The command that runs it, in a [`Job`](crate::Job). `caller` is a number that the engine
    /// does not interpret, and that [`Workspace::caller`](crate::Workspace::caller) returns while
    /// the script runs. The error is the reply to the client.
    pub fn command(&self, selection: Selection, caller: u64) -> Result<Command, Reply> {
        let (body, keys, args) = (self.body, &self.keys[..], &self.args[..]);
        if keys.iter().any(|key| key.len() > KEY_BYTES_MAX) {
            return Err(CommandError::KeyTooLong.into());
        }
        let mut all = SmallVec::<[&[u8]; 24]>::with_capacity(1 + keys.len() + args.len());
        all.push(body);
        all.extend_from_slice(keys);
        all.extend_from_slice(args);
        check_total(HEADER_BYTES + all.iter().map(|arg| 4 + arg.len()).sum::<usize>())?;
        let slot = SlotId::of_key(keys.first().copied().unwrap_or_default());
        let flags =
            (u8::from(self.is_read_only) * READ_ONLY) | (selection.code() << SELECTION_SHIFT);
        // A script is never logged, so its timestamp is free to hold the number.
        let at = WallMillis(caller);
        // Even without keys it gets a slot of its database.
        let header = selection.apply_to(Header::new(Op::Script, slot, at));
        let command = Header { flags, ..header }.with_counted_keys(keys.len()).encode(&all);
        check_total(command.payload().len())?;
        selection.check_keys(&command, keys)?;
        Ok(command)
    }
}

impl<'a> CommandView<'a> {
    /// The database in which an [`Op::Script`] begins.
    pub(crate) fn script_selection(&self) -> Selection {
        Selection::from_code(self.flags >> SELECTION_SHIFT, self.slot)
    }

    /// Whether an [`Op::Script`] must not write.
    pub(crate) const fn is_read_only_script(&self) -> bool {
        self.flags & READ_ONLY != 0
    }

    /// The [`Script::body`] of each script in a command.
    pub(crate) fn script_bodies(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.steps().filter(|step| step.op == Op::Script).map(|script| script.arg(0))
    }

    /// Decodes an [`Op::Script`].
    pub(crate) fn script(&self) -> Script<'a> {
        let mut rest = self.args();
        let body = rest.next().expect("the argument count was checked by parse");
        let keys =
            rest.by_ref().take(self.counted_keys()).map(|key| Database::split(key).1).collect();
        Script { body, keys, args: rest.collect(), is_read_only: self.is_read_only_script() }
    }
}
