//! The arguments of the commands that copy, compare or describe whole values.

use crate::Reply;
use crate::command::arguments::{SYNTAX, integer, positive_expiry, time_to_live};
use crate::command::encoding::{Header, set};
use crate::command::{Command, CommandId, Spec, dump};

/// Flags of [`super::encoding::Op::Describe`]: exactly one of them.
pub(crate) mod describe {
    /// `OBJECT ENCODING`.
    pub(crate) const ENCODING: u8 = 1;
    /// `OBJECT REFCOUNT`.
    pub(crate) const REFCOUNT: u8 = 2;
    /// `OBJECT IDLETIME`.
    pub(crate) const IDLETIME: u8 = 4;
    /// `OBJECT FREQ`.
    pub(crate) const FREQ: u8 = 8;
    /// `MEMORY USAGE`.
    pub(crate) const USAGE: u8 = 16;
}

/// Flag of [`super::encoding::Op::Rename`] and [`super::encoding::Op::Copy`]: do nothing if the
/// destination exists.
pub(crate) const IF_ABSENT: u8 = 1;

/// Flags of [`super::encoding::Op::Lcs`].
pub(crate) mod lcs {
    /// Reply with the length.
    pub(crate) const LEN: u8 = 1;
    /// Reply with the positions of the matches.
    pub(crate) const IDX: u8 = 2;
    /// Add its length to each match.
    pub(crate) const WITH_MATCH_LEN: u8 = 4;
}

const OBJECT_HELP: &[&str] = &[
    "OBJECT <subcommand> [<arg> ...]. Subcommands are:",
    "ENCODING <key>",
    "    Return int for a 64-bit integer, embstr for other values of up to 44 bytes, else raw.",
    "REFCOUNT <key>",
    "    Return 1: keys never share a value.",
    "FREQ <key>, IDLETIME <key>",
    "    Return an error: accesses are not tracked.",
    "HELP",
    "    Print this help.",
];

const MEMORY_HELP: &[&str] = &[
    "MEMORY <subcommand> [<arg> ...]. Subcommands are:",
    "USAGE <key> [SAMPLES <count>]",
    "    Return the bytes of a key's entry in the index plus those of its value.",
    "HELP",
    "    Print this help.",
];

/// What `OBJECT` or `MEMORY` asks about its key, as a flag of [`describe`]. If the call is not
/// about a key, the error is its whole reply.
pub(super) fn description(spec: &Spec, args: &[&[u8]]) -> Result<u8, Reply> {
    let shown = String::from_utf8_lossy(&args[1][..args[1].len().min(128)]);
    let (shown, is_object) = (shown.replace(['\r', '\n'], " "), spec.id == CommandId::Object);
    let name = shown.to_ascii_lowercase();
    let (flag, fits) = match (is_object, name.as_str()) {
        (true, "encoding") => (describe::ENCODING, args.len() == 3),
        (true, "refcount") => (describe::REFCOUNT, args.len() == 3),
        (true, "idletime") => (describe::IDLETIME, args.len() == 3),
        (true, "freq") => (describe::FREQ, args.len() == 3),
        (false, "usage") => (describe::USAGE, args.len() >= 3),
        (_, "help") if args.len() == 2 => {
            let lines = if is_object { OBJECT_HELP } else { MEMORY_HELP };
            return Err(Reply::Array(lines.iter().map(|line| Reply::Status(line)).collect()));
        }
        (_, "help") => (0, false),
        (false, "doctor" | "stats" | "malloc-stats" | "purge") => {
            let text = format!("ERR 'memory|{name}' is not supported by Coracle; use INFO memory");
            return Err(Reply::Error(text));
        }
        _ => {
            let command = spec.name.to_ascii_uppercase();
            let text = format!("ERR unknown subcommand '{shown}'. Try {command} HELP.");
            return Err(Reply::Error(text));
        }
    };
    if !fits {
        let text = format!("ERR wrong number of arguments for '{}|{name}' command", spec.name);
        return Err(Reply::Error(text));
    }
    // Only collections are sampled, so the count has no effect.
    for option in args[3..].chunks(2) {
        match option {
            [name, count] if name.eq_ignore_ascii_case(b"samples") && integer(count)? >= 0 => {}
            _ => return Err(Reply::error(SYNTAX)),
        }
    }
    Ok(flag)
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`, as a `SET`.
pub(super) fn decode_restore(
    spec: &Spec,
    args: &[&[u8]],
    mut header: Header,
) -> Result<Command, Reply> {
    header.flags = set::NX | set::BUSY;
    let (mut relative_to, mut has_idle, mut has_freq) = (Some(header.at), false, false);
    let mut options = args[4..].iter();
    while let Some(option) = options.next() {
        let is = |name: &[u8]| option.eq_ignore_ascii_case(name);
        let mut number = || integer(options.next().ok_or_else(|| Reply::error(SYNTAX))?);
        if is(b"replace") {
            header.flags = 0;
        } else if is(b"absttl") {
            relative_to = None;
        } else if is(b"idletime") && !has_freq {
            // Both are only checked: they guide eviction, and no key is ever evicted.
            has_idle = true;
            if number()? < 0 {
                return Err(Reply::error("ERR Invalid IDLETIME value, must be >= 0"));
            }
        } else if is(b"freq") && !has_idle {
            has_freq = true;
            if !(0..=255).contains(&number()?) {
                return Err(Reply::error("ERR Invalid FREQ value, must be >= 0 and <= 255"));
            }
        } else {
            return Err(Reply::error(SYNTAX));
        }
    }
    match integer(args[2])? {
        ..0 => return Err(Reply::error("ERR Invalid TTL value, must be >= 0")),
        0 => {}
        1.. => {
            header.expires_at = positive_expiry(spec, args[2], 1, relative_to)?;
            header.flags |= time_to_live(relative_to);
        }
    }
    Ok(header.encode(&[args[1], &dump::deserialize(args[3])?]))
}

/// `COPY source destination [DB 0] [REPLACE]`.
pub(super) fn decode_copy(args: &[&[u8]], mut header: Header) -> Result<Command, Reply> {
    header.flags = IF_ABSENT;
    let mut options = args[3..].iter();
    while let Some(option) = options.next() {
        if option.eq_ignore_ascii_case(b"replace") {
            header.flags = 0;
            continue;
        }
        let index = options.next().filter(|_| option.eq_ignore_ascii_case(b"db"));
        match i32::try_from(integer(index.ok_or_else(|| Reply::error(SYNTAX))?)?) {
            Ok(0) => {}
            Ok(_) => return Err(Reply::error("ERR DB index is out of range")),
            Err(_) => {
                return Err(Reply::error(
                    "ERR value is out of range, value must between -2147483648 and 2147483647",
                ));
            }
        }
    }
    if args[1] == args[2] {
        return Err(Reply::error("ERR source and destination objects are the same"));
    }
    Ok(header.encode(&args[1..3]))
}

/// `LCS key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]`.
pub(super) fn decode_lcs(args: &[&[u8]], mut header: Header) -> Result<Command, Reply> {
    let (mut options, mut match_bytes_min) = (args[3..].iter(), 0);
    while let Some(option) = options.next() {
        let is = |name: &[u8]| option.eq_ignore_ascii_case(name);
        match () {
            () if is(b"len") => header.flags |= lcs::LEN,
            () if is(b"idx") => header.flags |= lcs::IDX,
            () if is(b"withmatchlen") => header.flags |= lcs::WITH_MATCH_LEN,
            () => {
                let length = options.next().filter(|_| is(b"minmatchlen"));
                match_bytes_min = integer(length.ok_or_else(|| Reply::error(SYNTAX))?)?;
            }
        }
    }
    if header.flags & lcs::LEN != 0 && header.flags & lcs::IDX != 0 {
        let text = "ERR If you want both the length and indexes, please just use IDX.";
        return Err(Reply::error(text));
    }
    Ok(header.encode(&[args[1], args[2], &match_bytes_min.to_le_bytes()]))
}
