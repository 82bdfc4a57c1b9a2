//! `FUNCTION LOAD`, `RESTORE`, `DELETE` and `FLUSH`: what they change, and what they refuse.
//!
//! Not here: storing the result (`clients::changes`).

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_engine::Reply;
use coracle_engine::command::CommandId;
use coracle_rdb::payload::decode_libraries;
use coracle_rdb::{Error, Unsupported};
use coracle_script::{Registered, Sha, library_name};
use coracle_setup::data_dir::{StoredFunction, StoredLibraries, StoredLibrary};

use crate::admin::{misuse, printable};
use crate::call::Call;

const STORED_BYTES_MAX: usize = StoredLibraries::BYTES_MAX;
/// Functions of all libraries. A core goes through them for a change.
const FUNCTIONS_MAX: usize = 10_000;
/// A restore begins no further library after this time: it holds a worker, and nothing kills it.
const RESTORE_TIME: Duration = Duration::from_secs(30);

/// A command that changes libraries, as its client has sent it.
pub(crate) enum Request {
    /// A worker must run these first.
    Sources(Sources),
    Change(LibraryChange),
}

/// The argument of `FUNCTION LOAD` or `FUNCTION RESTORE`.
pub(crate) struct Sources {
    bytes: Box<[u8]>,
    is_payload: bool,
    policy: Policy,
}

/// What becomes of the libraries that exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Policy {
    Append,
    Replace,
    Flush,
}

/// A change that needs no interpreter.
pub(crate) enum LibraryChange {
    /// With the name of the library. That it exists is reported before its own errors.
    Load(String, Result<Arc<StoredLibrary>, Reply>, Policy),
    Restore(Vec<Arc<StoredLibrary>>, Policy),
    Delete(Box<[u8]>),
}

impl Request {
    /// `Err` is the reply.
    pub(crate) fn parse(call: &Call<'_>) -> Result<Self, Reply> {
        let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let sources = |bytes: &[u8], is_payload, policy| {
            Ok(Self::Sources(Sources { bytes: bytes.into(), is_payload, policy }))
        };
        let flush = Ok(Self::Change(LibraryChange::Restore(Vec::new(), Policy::Flush)));
        match (call.id, call.rest()) {
            (CommandId::FunctionLoad, [source]) => sources(source, false, Policy::Append),
            (CommandId::FunctionLoad, [options @ .., source]) => {
                match options.iter().find(|it| !is(it, "replace")) {
                    Some(other) => {
                        Err(refusal(format!("Unknown option given: {}", printable(other))))
                    }
                    None => sources(source, false, Policy::Replace),
                }
            }
            (CommandId::FunctionRestore, [payload]) => sources(payload, true, Policy::Append),
            (CommandId::FunctionRestore, [payload, policy]) => match () {
                () if is(policy, "append") => sources(payload, true, Policy::Append),
                () if is(policy, "replace") => sources(payload, true, Policy::Replace),
                () if is(policy, "flush") => sources(payload, true, Policy::Flush),
                () => Err(refusal(
                    "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
                )),
            },
            (CommandId::FunctionDelete, [name]) => {
                Ok(Self::Change(LibraryChange::Delete((*name).into())))
            }
            (CommandId::FunctionFlush, []) => flush,
            (CommandId::FunctionFlush, [mode]) if is(mode, "sync") || is(mode, "async") => flush,
            (CommandId::FunctionFlush, [_]) => {
                Err(refusal("FUNCTION FLUSH only supports SYNC|ASYNC option"))
            }
            (CommandId::FunctionFlush | CommandId::FunctionRestore, _) => Err(refusal(format!(
                "unknown subcommand or wrong number of arguments for '{}'. Try FUNCTION HELP.",
                printable(call.args[1])
            ))),
            _ => Err(misuse(call)),
        }
    }
}

impl Sources {
    /// Has `describe` run the top level of each library. `Err` is the reply.
    pub(super) fn run(
        self,
        mut describe: impl FnMut(&[u8]) -> Result<Vec<Registered>, Reply>,
    ) -> Result<LibraryChange, Reply> {
        let mut room = Room::default();
        let mut library = |name, source: Vec<u8>| {
            let sha = Sha::of(&source);
            let functions = describe(&source)?.into_iter().map(|it| StoredFunction {
                name: it.name,
                flags: it.flags.0,
                description: it.description,
            });
            let (digest, functions) = (sha.to_bytes(), functions.collect());
            let library = StoredLibrary { name, digest, source, functions };
            room.take(&library).map(|()| Arc::new(library))
        };
        if !self.is_payload {
            let name = library_name(&self.bytes)?;
            let loaded = library(name.clone(), self.bytes.into());
            return Ok(LibraryChange::Load(name, loaded, self.policy));
        }
        let (began, mut libraries) = (Instant::now(), BTreeMap::new());
        for source in decode_libraries(&self.bytes, STORED_BYTES_MAX).map_err(payload_error)? {
            let name = library_name(&source)?;
            if libraries.contains_key(&name) {
                return Err(refusal(format!("Library '{name}' already exists")));
            }
            if began.elapsed() > RESTORE_TIME {
                return Err(refusal(format!(
                    "the libraries take more than {} s to load; restore fewer at a time",
                    RESTORE_TIME.as_secs()
                )));
            }
            libraries.insert(name.clone(), library(name, source)?);
        }
        Ok(LibraryChange::Restore(libraries.into_values().collect(), self.policy))
    }
}

impl LibraryChange {
    /// Applies it to the newest libraries. Returns the next ones, if they differ, and the reply.
    ///
    /// A cluster client sends a change to every primary, all of which have the same libraries. So
    /// one that `may_be_repeated` succeeds if it is in force already.
    pub(crate) fn apply(
        &self,
        newest: &StoredLibraries,
        may_be_repeated: bool,
    ) -> Result<(Option<StoredLibraries>, Reply), Reply> {
        let mut all: BTreeMap<_, _> =
            newest.libraries.iter().map(|it| (it.name.as_bytes(), it)).collect();
        let is_same = |old: &StoredLibrary, new: &StoredLibrary| old.source == new.source;
        let is_repeated = |old, new| may_be_repeated && is_same(old, new);
        let (added, reply) = match self {
            Self::Load(name, loaded, policy) => {
                if let Some(old) = all.remove(name.as_bytes())
                    && *policy == Policy::Append
                    && !loaded.as_ref().is_ok_and(|new| is_repeated(old, new))
                {
                    return Err(refusal(format!("Library '{name}' already exists")));
                }
                let library = loaded.as_ref().map_err(Reply::clone)?;
                (std::slice::from_ref(library), Reply::Bulk(name.clone().into_bytes()))
            }
            Self::Restore(libraries, policy) => {
                all.retain(|_, _| *policy != Policy::Flush);
                for new in libraries {
                    if let Some(old) = all.remove(new.name.as_bytes())
                        && *policy == Policy::Append
                        && !is_repeated(old, new)
                    {
                        return Err(refusal(format!("Library {} already exists", new.name)));
                    }
                }
                (libraries.as_slice(), Reply::OK)
            }
            Self::Delete(name) if all.remove(&**name).is_some() || may_be_repeated => {
                (&[][..], Reply::OK)
            }
            Self::Delete(_) => return Err(refusal("Library not found")),
        };
        check(all.values().copied().chain(added))?;
        all.extend(added.iter().map(|it| (it.name.as_bytes(), it)));
        let is_unchanged = all.len() == newest.libraries.len()
            && all
                .values()
                .zip(&newest.libraries)
                .all(|(new, old)| new.digest == old.digest && is_same(old, new));
        let libraries = all.into_values().cloned().collect();
        let next = StoredLibraries { version: newest.version + 1, libraries };
        Ok(((!is_unchanged).then_some(next), reply))
    }
}

/// Checks the limits, and that no name of a function comes twice.
fn check<'a>(libraries: impl Iterator<Item = &'a Arc<StoredLibrary>>) -> Result<(), Reply> {
    let (mut room, mut names) = (Room::default(), HashSet::new());
    for library in libraries {
        let mut functions = library.functions.iter();
        if let Some(twice) = functions.find(|it| !names.insert(it.name.to_ascii_lowercase())) {
            return Err(refusal(format!("Function {} already exists", twice.name)));
        }
        room.take(library)?;
    }
    Ok(())
}

/// What libraries have used of the limits.
#[derive(Default)]
struct Room {
    bytes: usize,
    functions: usize,
}

impl Room {
    fn take(&mut self, library: &StoredLibrary) -> Result<(), Reply> {
        let each =
            |it: &StoredFunction| it.name.len() + it.description.as_ref().map_or(0, Vec::len);
        self.bytes += library.source.len() + library.functions.iter().map(each).sum::<usize>();
        self.functions += library.functions.len();
        if self.functions > FUNCTIONS_MAX {
            return Err(refusal(format!(
                "all libraries together may have {FUNCTIONS_MAX} functions; delete some first"
            )));
        }
        if self.bytes > STORED_BYTES_MAX { Err(too_large()) } else { Ok(()) }
    }
}

fn too_large() -> Reply {
    refusal(format!(
        "all libraries together may have {STORED_BYTES_MAX} bytes, with the names and \
         descriptions of their functions; delete some first"
    ))
}

fn payload_error(error: Error) -> Reply {
    refusal(match error {
        Error::TooLarge => return too_large(),
        Error::Checksum | Error::Version(_) => "DUMP payload version or checksum are wrong",
        Error::Unsupported(Unsupported::Type(_)) => "given type is not a function",
        _ => "Failed loading library payload",
    })
}

fn refusal(why: impl std::fmt::Display) -> Reply {
    Reply::Error(format!("ERR {why}"))
}
