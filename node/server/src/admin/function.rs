//! `FUNCTION`, as a server without functions answers it. Tools list functions to copy a server, and
//! test suites flush them before they begin.

use coracle_engine::Reply;
use coracle_engine::command::RowId;

use super::replies::{help, misuse, printable, unknown_argument};
use crate::call::Call;

/// The other subcommands of Redis.
const MISSING: [&[u8]; 6] = [b"load", b"delete", b"dump", b"restore", b"kill", b"stats"];

const HELP: &[&str] = &[
    "FUNCTION <subcommand> [<arg> ...]. Coracle has no functions; use EVAL. Subcommands are:",
    "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
    "    Return an empty list.",
    "FLUSH [ASYNC|SYNC]",
    "    Do nothing.",
    "HELP",
    "    Print this help.",
];

/// Answers `FUNCTION`.
pub(super) fn answer(call: &Call<'_>) -> Reply {
    let is_mode =
        |mode: &[u8]| mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async");
    match (call.id, call.rest()) {
        (RowId::FunctionList, options) => list(options),
        (RowId::FunctionFlush, []) => Reply::OK,
        (RowId::FunctionFlush, [mode]) if is_mode(mode) => Reply::OK,
        (RowId::FunctionFlush, [_]) => {
            Reply::error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
        }
        (RowId::FunctionHelp, []) => help(HELP),
        (RowId::Function, [name, ..]) if MISSING.iter().any(|it| name.eq_ignore_ascii_case(it)) => {
            let name = printable(name).to_uppercase();
            Reply::error(format!("ERR FUNCTION {name} is not supported by Coracle; use EVAL"))
        }
        _ => misuse(call),
    }
}

fn list(options: &[&[u8]]) -> Reply {
    let mut options = options.iter();
    while let Some(option) = options.next() {
        if option.eq_ignore_ascii_case(b"libraryname") {
            if options.next().is_none() {
                return Reply::error("ERR library name argument was not given");
            }
        } else if !option.eq_ignore_ascii_case(b"withcode") {
            return unknown_argument(option);
        }
    }
    Reply::Array(Vec::new())
}
