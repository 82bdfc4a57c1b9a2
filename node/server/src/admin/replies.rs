//! Reply constructors that several commands share.

use coracle_engine::Reply;

pub(super) fn wrong_sub_arity(command: &str, sub: &[u8]) -> Reply {
    let sub = printable(sub);
    Reply::error(format!("ERR wrong number of arguments for '{command}|{sub}' command"))
}

pub(crate) fn unknown_sub(command: &str, sub: &[u8]) -> Reply {
    let sub = printable(sub);
    Reply::error(format!("ERR unknown subcommand '{sub}'. Try {command} HELP."))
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
