//! The subcommands of `FUNCTION` that change no library.

use coracle_engine::command::CommandId;
use coracle_engine::{Reply, matches_name};
use coracle_rdb::payload::encode_libraries;
use coracle_script::FunctionFlags;
use coracle_setup::data_dir::{StoredFunction, StoredLibraries, StoredLibrary};

use super::Scripts;
use super::running::Kind;
use crate::admin::{bulk, help, misuse, number, printable};
use crate::call::Call;

const HELP: &[&str] = &[
    "FUNCTION <subcommand> [<arg> ...]. Subcommands are:",
    "DELETE <library>",
    "    Remove a library from all nodes.",
    "DUMP",
    "    Return all libraries as a payload for FUNCTION RESTORE.",
    "FLUSH [ASYNC|SYNC]",
    "    Remove all libraries from all nodes.",
    "KILL",
    "    Stop the functions that run on this node, and drop their writes.",
    "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
    "    Describe the libraries and their functions.",
    "LOAD [REPLACE] <source>",
    "    Store a library on all nodes, and return its name.",
    "RESTORE <payload> [FLUSH|APPEND|REPLACE]",
    "    Store the libraries of a payload. APPEND, the default, refuses those that exist.",
    "STATS",
    "    Return a function that runs on this node, and count the libraries and functions.",
    "HELP",
    "    Print this help.",
];

const ENGINE: &str = "LUA";

impl Scripts {
    /// Executes such a subcommand, by the node's copy of the libraries.
    pub(crate) fn report(&self, call: &Call<'_>) -> Reply {
        let libraries = self.libraries.current();
        let stored = libraries.stored();
        match call.id {
            CommandId::FunctionList => list(stored, call.rest()),
            CommandId::FunctionDump => Reply::Bulk(encode_libraries(stored.sources())),
            CommandId::FunctionKill => self.kill(Kind::Function),
            CommandId::FunctionStats => {
                let counts = map([
                    ("libraries_count", number(stored.libraries.len() as u64)),
                    ("functions_count", number(libraries.function_count() as u64)),
                ]);
                let running = self.workers.iter().filter_map(|it| it.function());
                let running = running.min_by_key(|it| it.began).map_or(Reply::Null, |it| {
                    map([
                        ("name", bulk(&it.name)),
                        ("command", Reply::Array(it.args.into_iter().map(Reply::Bulk).collect())),
                        ("duration_ms", number(it.began.elapsed().as_millis() as u64)),
                    ])
                });
                map([("running_script", running), ("engines", map([(ENGINE, counts)]))])
            }
            CommandId::FunctionHelp => help(HELP),
            _ => misuse(call),
        }
    }
}

fn list(stored: &StoredLibraries, options: &[&[u8]]) -> Reply {
    let (mut options, mut pattern, mut has_code) = (options.iter(), None, false);
    while let Some(option) = options.next() {
        if !has_code && option.eq_ignore_ascii_case(b"withcode") {
            has_code = true;
        } else if pattern.is_none() && option.eq_ignore_ascii_case(b"libraryname") {
            pattern = options.next();
            if pattern.is_none() {
                return Reply::error("ERR library name argument was not given");
            }
        } else {
            return Reply::Error(format!("ERR Unknown argument {}", printable(option)));
        }
    }
    let matches = |name: &str| pattern.is_none_or(|it| matches_name(it, name));
    let listed = stored.libraries.iter().filter(|library| matches(&library.name));
    Reply::Array(listed.map(|library| describe_library(library, has_code)).collect())
}

fn describe_library(library: &StoredLibrary, has_code: bool) -> Reply {
    let functions = Reply::Array(library.functions.iter().map(describe_function).collect());
    let code = has_code.then(|| ("library_code", Reply::Bulk(library.source.clone())));
    let fields =
        [("library_name", bulk(&library.name)), ("engine", bulk(ENGINE)), ("functions", functions)];
    map(fields.into_iter().chain(code))
}

fn describe_function(function: &StoredFunction) -> Reply {
    map([
        ("name", bulk(&function.name)),
        ("description", function.description.clone().map_or(Reply::Null, Reply::Bulk)),
        ("flags", Reply::Set(FunctionFlags(function.flags).names().map(Reply::Status).collect())),
    ])
}

fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (bulk(name), value)).collect())
}
