//! `FCALL` and `FCALL_RO` as commands of the engine.
//!
//! Such a command is a script whose body only names the function. Each pass looks the name up in
//! the libraries of the node that runs it, so a call that has waited runs no replaced library.

use coracle_engine::Reply;
use coracle_engine::command::{self, Command, CommandId, Script, Selection, Spec};

use super::arguments::{NO_CLUSTER, WRITE_FLAG, key_count};
use super::libraries::{Found, Libraries};
use crate::access::Caller;
use crate::failure::Failure;

/// Begins the body. `EVAL` refuses a script that begins so, and thus cannot call a function.
const PREFIX: &[u8] = b"#!\0";
const NOT_FOUND: &str = "ERR Function not found";

/// What the body of a command says.
#[derive(Clone, Copy)]
pub(super) struct Named<'a> {
    /// The version of the libraries at the node of its client.
    pub(super) version: u64,
    name: &'a [u8],
}

/// A call with what the libraries of this node say about it.
pub(crate) struct FunctionCall<'a> {
    version: u64,
    found: Option<Found<'a>>,
    spec: &'a Spec,
    args: &'a [&'a [u8]],
}

/// Whether a command is `FCALL` or `FCALL_RO`.
#[inline]
pub(crate) fn is_function_call(spec: &Spec) -> bool {
    matches!(spec.id, CommandId::FCall | CommandId::FCallRo)
}

impl<'a> FunctionCall<'a> {
    pub(crate) fn new(libraries: &'a Libraries, spec: &'a Spec, args: &'a [&'a [u8]]) -> Self {
        Self { version: libraries.stored().version, found: libraries.find(args[1]), spec, args }
    }

    /// Builds the command that calls the function for `caller`.
    pub(crate) fn decode(&self, caller: Caller) -> Result<Command, Failure> {
        let (key_count, is_read_only) = self.check(caller)?;
        encode(caller, self.version, self.args, key_count, is_read_only)
    }

    /// The same at `EXEC`. Only a limit is an error; any other becomes the reply of the call.
    pub(crate) fn decode_queued(&self, caller: Caller) -> Result<Command, Failure> {
        match self.decode(caller) {
            Err(Failure::Answered(Reply::Error(text))) => Ok(command::fixed_error(&text)),
            other => other,
        }
    }

    /// The number of its keys, and whether it is read-only.
    fn check(&self, caller: Caller) -> Result<(usize, bool), Reply> {
        let flags = self.found.ok_or_else(|| Reply::error(NOT_FOUND))?.flags();
        if command::parse_integer(self.args[2]).is_none() {
            return Err(Reply::error("ERR Bad number of keys provided"));
        }
        let key_count = key_count(self.args)?;
        if flags.no_cluster() && caller.selection == Selection::CLUSTER {
            return Err(Reply::error(NO_CLUSTER));
        }
        if !flags.no_writes() && self.spec.id == CommandId::FCallRo {
            return Err(Reply::error(WRITE_FLAG));
        }
        Ok((key_count, flags.no_writes()))
    }
}

/// A command with the size and the keys of a call that is being queued. As in Redis, its function
/// is looked up only at `EXEC`.
pub(super) fn measure(caller: Caller, args: &[&[u8]]) -> Result<Command, Failure> {
    encode(caller, 0, args, key_count(args).unwrap_or(0), false)
}

fn encode(
    caller: Caller,
    version: u64,
    args: &[&[u8]],
    key_count: usize,
    is_read_only: bool,
) -> Result<Command, Failure> {
    let (keys, rest) = args[3..].split_at(key_count);
    let mut body = [PREFIX, &version.to_le_bytes(), args[1]].concat();
    body[PREFIX.len() + size_of_val(&version)..].make_ascii_lowercase();
    let script = Script { body: &body, keys: keys.to_vec(), args: rest.to_vec(), is_read_only };
    script.command(caller.selection, caller.user.0).map_err(Failure::Limit)
}

impl<'a> Named<'a> {
    /// `None` for a script.
    #[inline]
    pub(super) fn parse(body: &'a [u8]) -> Option<Self> {
        let (version, name) = body.strip_prefix(PREFIX)?.split_first_chunk()?;
        Some(Self { version: u64::from_le_bytes(*version), name })
    }

    /// The function to run. Otherwise the result of the call, whose library has changed meanwhile.
    pub(super) fn find<'b>(
        self,
        libraries: &'b Libraries,
        is_read_only: bool,
    ) -> Result<Found<'b>, Result<Reply, Reply>> {
        match libraries.find(self.name) {
            None => Err(Ok(Reply::error(NOT_FOUND))),
            Some(found) if found.flags().no_writes() == is_read_only => Ok(found),
            Some(_) => Err(Err(Reply::error(
                "TRYAGAIN the function has gained or lost the flag no-writes while this call \
                 waited; nothing was written",
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coracle_script::Flags;
    use coracle_setup::data_dir::{StoredFunction, StoredLibraries, StoredLibrary};

    use super::*;
    use crate::scripts::CurrentLibraries;

    #[test]
    fn eval_refuses_the_body_of_a_call() {
        for rest in [&b"12345678f"[..], b"1234567\nf", b"lua    \nf"] {
            let body = [PREFIX, rest].concat();
            assert!(Named::parse(&body).is_some() && Flags::of(&body).is_err());
        }
    }

    #[test]
    fn a_call_that_has_waited_goes_by_the_newest_libraries() {
        let functions = vec![StoredFunction { name: "F".to_owned(), flags: 1, description: None }];
        let (name, source) = Default::default();
        let libraries = vec![Arc::new(StoredLibrary { name, digest: [0; 20], source, functions })];
        let all = CurrentLibraries::default();
        all.publish(StoredLibraries { version: 2, libraries });
        let all = all.current();
        let find = |name, is_read_only| Named { version: 1, name }.find(&all, is_read_only);
        assert_eq!(find(b"f", true).ok().map(|it| it.function().name), Some("F"));
        assert_eq!(find(b"g", true).err(), Some(Ok(Reply::error(NOT_FOUND))));
        assert!(matches!(find(b"f", false), Err(Err(_))));
    }
}
