//! Reply constructors that several commands share.

use coracle_engine::Reply;
use coracle_engine::command::wrong_arity;

use crate::call::Call;

/// The error for a call that no handler takes: its subcommand is unknown, or has other arguments.
pub(crate) fn misuse(call: &Call<'_>) -> Reply {
    match call.has_unknown_subcommand() {
        true => unknown_sub(&call.spec.name.to_ascii_uppercase(), call.args[1]),
        false => wrong_arity(call.row),
    }
}

pub(crate) fn unknown_sub(command: &str, sub: &[u8]) -> Reply {
    let sub = printable(sub);
    Reply::error(format!("ERR unknown subcommand '{sub}'. Try {command} HELP."))
}

/// The error for a command whose reply `EXEC` cannot wait for.
pub(crate) fn waits_for_cores() -> Reply {
    Reply::error("ERR this subcommand waits for other cores; send it outside of MULTI")
}

pub(super) fn unknown_argument(word: &[u8]) -> Reply {
    Reply::error(format!("ERR unknown argument '{}'", printable(word)))
}

pub(crate) fn help(lines: &'static [&'static str]) -> Reply {
    Reply::Array(lines.iter().map(|line| Reply::Status(line)).collect())
}

/// Sanitizes client input for an error message: truncated, and on one line.
pub(crate) fn printable(text: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 128;
    String::from_utf8_lossy(&text[..text.len().min(SHOWN_BYTES_MAX)])
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect()
}

pub(crate) fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.as_bytes().to_vec())
}

pub(crate) fn number(value: u64) -> Reply {
    Reply::Integer(i64::try_from(value).unwrap_or(i64::MAX))
}
