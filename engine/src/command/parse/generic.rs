//! Parsers of the commands on keys of any type.

use crate::Database;
use crate::command::arguments::{Arguments, integer};
use crate::command::encoding::Header;
use crate::command::error::{CommandError, excerpt};
use crate::command::flags::{IF_ABSENT, describe, expire};
use crate::command::parse::Parsed;
use crate::command::parse::expiry::Unit;
use crate::command::selection::{Selection, stored_key};

const OBJECT_HELP: &[&str] = &[
    "OBJECT <subcommand> [<arg> ...]. Subcommands are:",
    "ENCODING <key>",
    "    Return the encoding that Redis would choose for the value. It has no meaning here.",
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

/// `EXPIRE key seconds [NX | XX | GT | LT]`.
pub(super) fn expire(args: Arguments<'_>, header: Header) -> Parsed {
    expire_in(args, header, Unit::EX)
}

/// `PEXPIRE key milliseconds [NX | XX | GT | LT]`.
pub(super) fn pexpire(args: Arguments<'_>, header: Header) -> Parsed {
    expire_in(args, header, Unit::PX)
}

/// `EXPIREAT key unix-time-seconds [NX | XX | GT | LT]`.
pub(super) fn expire_at(args: Arguments<'_>, header: Header) -> Parsed {
    expire_in(args, header, Unit::EXAT)
}

/// `PEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT]`.
pub(super) fn pexpire_at(args: Arguments<'_>, header: Header) -> Parsed {
    expire_in(args, header, Unit::PXAT)
}

fn expire_in(mut args: Arguments<'_>, mut header: Header, unit: Unit) -> Parsed {
    use expire::{GT, LT, NX, XX};
    let [key, number] = args.array()?;
    while let Some(flag) = args.choice(&[("nx", NX), ("xx", XX), ("gt", GT), ("lt", LT)]) {
        header.flags |= flag;
    }
    if let Some(option) = args.rest().first() {
        return Err(CommandError::other(format!("Unsupported option {}", excerpt(option))));
    }
    let has = |flags: u8| header.flags & flags != 0;
    if has(NX) && has(XX | GT | LT) {
        let text = "NX and XX, GT or LT options at the same time are not compatible";
        return Err(CommandError::other(text));
    }
    if has(GT) && has(LT) {
        return Err(CommandError::other("GT and LT options at the same time are not compatible"));
    }
    Ok(unit.apply(integer(number)?, args.spec.name, header)?.encode(&[key]))
}

/// `COPY source destination [DB index] [REPLACE]`.
pub(super) fn copy(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let [source, destination] = args.array()?;
    let (selection, mut target) = (args.selection, args.selection.database());
    header.flags = IF_ABSENT;
    loop {
        if args.keyword("replace") {
            header.flags = 0;
        } else if args.keyword("db") {
            target = selection.other(args.bytes()?)?;
        } else {
            break args.finish()?;
        }
    }
    transfer(header, (selection.database(), source), (target, destination))
}

/// `MOVE key index`.
pub(super) fn move_key(mut args: Arguments<'_>, header: Header) -> Parsed {
    if args.selection == Selection::CLUSTER {
        return Err(CommandError::other("MOVE is not allowed in cluster mode"));
    }
    let [key, index] = args.array()?;
    transfer(header, (args.selection.database(), key), (args.selection.other(index)?, key))
}

fn transfer(header: Header, source: (Database, &[u8]), target: (Database, &[u8])) -> Parsed {
    if source == target {
        return Err(CommandError::other("source and destination objects are the same"));
    }
    let (source, target) = (stored_key(source.0, source.1)?, stored_key(target.0, target.1)?);
    Ok(header.on(&source).encode(&[&source, &target]))
}

/// `OBJECT ENCODING | REFCOUNT | IDLETIME | FREQ key`, and `OBJECT HELP`.
pub(super) fn object(mut args: Arguments<'_>, header: Header) -> Parsed {
    check_subcommand(&args)?;
    let flag = args.choice(&[
        ("encoding", describe::ENCODING),
        ("refcount", describe::REFCOUNT),
        ("idletime", describe::IDLETIME),
        ("freq", describe::FREQ),
    ]);
    Ok(header.with_flags(flag.ok_or(CommandError::Help(OBJECT_HELP))?).encode(args.rest()))
}

/// `MEMORY USAGE key [SAMPLES count]`, and `MEMORY HELP`.
pub(super) fn memory(mut args: Arguments<'_>, header: Header) -> Parsed {
    let unsupported = ["doctor", "stats", "malloc-stats", "purge"].map(|name| (name, name));
    if let Some(name) = args.choice(&unsupported) {
        let text = format!("'memory|{name}' is not supported by Coracle; use INFO memory");
        return Err(CommandError::limit(text));
    }
    check_subcommand(&args)?;
    if !args.keyword("usage") {
        return Err(CommandError::Help(MEMORY_HELP));
    }
    let key = args.bytes()?;
    // Sizes are known without sampling, so the count has no effect.
    while args.keyword("samples") {
        if args.integer()? < 0 {
            return Err(CommandError::Syntax);
        }
    }
    args.finish()?;
    Ok(header.with_flags(describe::USAGE).encode(&[key]))
}

/// Refuses a subcommand that has no row, or the wrong number of arguments.
pub(super) fn check_subcommand(args: &Arguments<'_>) -> Result<(), CommandError> {
    let name = args.rest()[0];
    match args.spec.subcommand(name) {
        Some(sub) if sub.accepts(args.rest().len() + 1) => Ok(()),
        Some(sub) => Err(CommandError::WrongArity(sub.name)),
        None => Err(CommandError::unknown_subcommand(args.spec.name, name)),
    }
}
