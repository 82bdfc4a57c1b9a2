//! `FUNCTION`, as a server without functions answers it. Tools list functions to copy a server, and
//! test suites flush them before they begin.

use coracle_engine::Reply;

use super::replies::{help, printable, unknown_argument, unknown_sub, wrong_sub_arity};

const HELP: &[&str] = &[
    "FUNCTION <subcommand> [<arg> ...]. Coracle has no functions; use EVAL. Subcommands are:",
    "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
    "    Return an empty list.",
    "FLUSH [ASYNC|SYNC]",
    "    Do nothing.",
    "HELP",
    "    Print this help.",
];

/// Answers `FUNCTION`; `args[0]` is the subcommand.
pub(super) fn answer(args: &[&[u8]]) -> Reply {
    let name = args[0].to_ascii_lowercase();
    let is_mode =
        |mode: &[u8]| mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async");
    match (&name[..], &args[1..]) {
        (b"list", options) => list(options),
        (b"flush", []) => Reply::OK,
        (b"flush", [mode]) if is_mode(mode) => Reply::OK,
        (b"flush", [_]) => Reply::error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option"),
        (b"help", []) => help(HELP),
        (b"flush" | b"help", _) => wrong_sub_arity("function", &name),
        (b"load" | b"delete" | b"dump" | b"restore" | b"kill" | b"stats", _) => {
            let name = printable(&name).to_uppercase();
            Reply::error(format!("ERR FUNCTION {name} is not supported by Coracle; use EVAL"))
        }
        _ => unknown_sub("FUNCTION", args[0]),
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
