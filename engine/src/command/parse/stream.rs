//! Parsers of the commands on streams.
//!
//! What Redis refuses only after it has looked at the key is left to the handlers: the ids of
//! `XDEL`, `XACK`, `XREAD` and `XGROUP`, and the options of `XCLAIM` and `XINFO`.

use smallvec::SmallVec;

use crate::command::arguments::{Arguments, integer};
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::flags::TIMED;
use crate::command::flags::stream::{
    ACKED, CREATE, CREATE_CONSUMER, DEL_REF, DELETE_CONSUMER, DESTROY, JUST_ID, LAST_ENTRY,
    MAKE_STREAM, MAX_LEN, MIN_ID, NO_ACK, ONLY_EXISTING, REVERSE, SET_ID, SUMMARY,
};
use crate::command::parse::generic::check_subcommand;
use crate::command::parse::{Parsed, blocking};
use crate::command::stream_id::{NewId, StreamId};
use crate::command::unsupported::option_error;
use crate::command::{CommandId, parse_integer};

const GROUP_HELP: &[&str] = &[
    "XGROUP <subcommand> [<arg> ...]. Subcommands are:",
    "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "    Add a group that reads the entries after the id. MKSTREAM creates a missing stream.",
    "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
    "    Let a group continue after the id.",
    "DESTROY <key> <group>",
    "    Delete a group with its consumers and pending entries.",
    "CREATECONSUMER <key> <group> <consumer>",
    "    Add a consumer to a group.",
    "DELCONSUMER <key> <group> <consumer>",
    "    Delete a consumer with its pending entries.",
    "HELP",
    "    Print this help.",
];

const INFO_HELP: &[&str] = &[
    "XINFO <subcommand> [<arg> ...]. Subcommands are:",
    "STREAM <key> [FULL [COUNT <count>]]",
    "    Describe a stream; with FULL also its entries, groups and consumers.",
    "GROUPS <key>",
    "    Describe the groups of a stream.",
    "CONSUMERS <key> <group>",
    "    Describe the consumers of a group.",
    "HELP",
    "    Print this help.",
];

/// What happens to the entries that groups refer to.
const REFERENCES: &[(&str, u8)] = &[("keepref", 0), ("delref", DEL_REF), ("acked", ACKED)];

/// The default `COUNT` of `XAUTOCLAIM`.
const CLAIM_COUNT: i64 = 100;
/// The greatest one that Redis accepts.
const CLAIM_COUNT_MAX: i64 = i64::MAX / 16;

/// `XADD key [NOMKSTREAM] [trimming] id field value [field value ...]`.
pub(super) fn add(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let key = args.bytes()?;
    let mut trimming = Trimming::default();
    loop {
        if args.keyword("nomkstream") {
            header.flags |= ONLY_EXISTING;
        } else if !trimming.take_option(&mut args)? {
            break;
        }
    }
    let parse_id = |text| NewId::parse(text).map_err(|error| option_error(args.spec, text, error));
    let id = args.rest().first().copied().map(parse_id).transpose()?;
    trimming.check(false)?;
    if args.rest().len() < 3 || args.rest().len().is_multiple_of(2) {
        return Err(CommandError::WrongArity(args.spec.name));
    }
    if id == Some(NewId::Exact(StreamId::ZERO)) {
        return Err(CommandError::other("The ID specified in XADD must be greater than 0-0"));
    }
    if id == Some(NewId::Automatic) {
        header.flags |= TIMED;
    }
    let limit = trimming.limit.unwrap_or(0).to_le_bytes();
    let mut encoded = SmallVec::<[&[u8]; 16]>::from_slice(&[key, trimming.threshold, &limit]);
    encoded.extend_from_slice(args.rest());
    Ok(header.with_flags(trimming.flags()).encode(&encoded))
}

/// `XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count]`.
pub(super) fn trim(mut args: Arguments<'_>, header: Header) -> Parsed {
    let key = args.bytes()?;
    let mut trimming = Trimming::default();
    while trimming.take_option(&mut args)? {}
    args.finish()?;
    trimming.check(true)?;
    let limit = trimming.limit.unwrap_or(0).to_le_bytes();
    Ok(header.with_flags(trimming.flags()).encode(&[key, trimming.threshold, &limit]))
}

/// `XDELEX key [KEEPREF | DELREF | ACKED] IDS numids id [id ...]`.
pub(super) fn del_ex(mut args: Arguments<'_>, header: Header) -> Parsed {
    let key = args.array::<1>()?;
    with_ids(args, header, &key)
}

/// `XACKDEL key group [KEEPREF | DELREF | ACKED] IDS numids id [id ...]`.
pub(super) fn ack_del(mut args: Arguments<'_>, header: Header) -> Parsed {
    let names = args.array::<2>()?;
    with_ids(args, header, &names)
}

/// `IDS` again replaces the first, as in Redis.
fn with_ids(mut args: Arguments<'_>, header: Header, first: &[&[u8]]) -> Parsed {
    let (mut references, mut ids) = (None, None);
    while !args.is_empty() {
        if option(&mut args, "ids") {
            let count = args.long_count("Number of IDs must be a positive integer")?;
            let text = "The `numids` parameter must match the number of arguments";
            ids = Some(args.take(count).ok_or_else(|| CommandError::other(text))?);
        } else {
            let chosen = args.choice(REFERENCES).filter(|_| references.is_none());
            references = Some(chosen.ok_or(CommandError::Syntax)?);
        }
    }
    let ids = ids.ok_or_else(|| CommandError::other("IDS option is required"))?;
    Ok(header.with_flags(references.unwrap_or(0)).encode(&[first, ids].concat()))
}

/// The options that `XADD` and `XTRIM` share.
#[derive(Default)]
struct Trimming<'a> {
    /// `MAX_LEN`, `MIN_ID` or 0.
    strategy: u8,
    threshold: &'a [u8],
    /// `~` only permits a `LIMIT`: trimming is always exact.
    is_approximate: bool,
    limit: Option<i64>,
    /// One of [`REFERENCES`].
    references: Option<u8>,
}

impl<'a> Trimming<'a> {
    /// Takes one of its options, if one is next.
    fn take_option(&mut self, args: &mut Arguments<'a>) -> Result<bool, CommandError> {
        if option(args, "limit") {
            self.limit = Some(not_negative(args.integer()?, "The LIMIT argument must be >= 0.")?);
            return Ok(true);
        }
        let strategies = [("maxlen", MAX_LEN), ("minid", MIN_ID)];
        let Some((_, strategy)) = strategies.into_iter().find(|(word, _)| option(args, word))
        else {
            let chosen = self.references.is_none().then(|| args.choice(REFERENCES)).flatten();
            self.references = self.references.or(chosen);
            return Ok(chosen.is_some());
        };
        if self.strategy != 0 {
            return Err(syntax("MAXLEN and MINID options at the same time are not compatible"));
        }
        self.is_approximate = !option(args, "=") && option(args, "~");
        (self.strategy, self.threshold) = (strategy, args.bytes()?);
        if strategy == MAX_LEN {
            not_negative(integer(self.threshold)?, "The MAXLEN argument must be >= 0.")?;
        } else {
            StreamId::parse(self.threshold)?;
        }
        Ok(true)
    }

    fn flags(&self) -> u8 {
        self.strategy | self.references.filter(|_| self.strategy != 0).unwrap_or(0)
    }

    fn check(&self, is_required: bool) -> Result<(), CommandError> {
        if self.strategy == 0 && self.limit.is_some_and(|limit| limit > 0) {
            Err(syntax("LIMIT cannot be used without specifying a trimming strategy"))
        } else if self.strategy == 0 && is_required {
            Err(syntax("XTRIM must be called with a trimming strategy"))
        } else if self.limit.is_some() && !self.is_approximate {
            Err(syntax("LIMIT cannot be used without the special ~ option"))
        } else {
            Ok(())
        }
    }
}

/// `XRANGE key start end [COUNT count]`, and `XREVRANGE key end start [COUNT count]`.
pub(super) fn range(mut args: Arguments<'_>, header: Header) -> Parsed {
    let [key, from, to] = args.array()?;
    let (start, end) = if header.flags & REVERSE == 0 { (from, to) } else { (to, from) };
    StreamId::parse_interval(start, end)?;
    let mut count = i64::MAX;
    while args.keyword("count") {
        count = args.integer()?.max(0);
    }
    args.finish()?;
    Ok(header.encode(&[key, start, end, &count.to_le_bytes()]))
}

/// `XSETID key id [ENTRIESADDED count] [MAXDELETEDID id]`. A count of -1 and the id `0-0` stand
/// for missing options.
pub(super) fn set_id(mut args: Arguments<'_>, header: Header) -> Parsed {
    const BELOW_DELETED: &str =
        "The ID specified in XSETID is smaller than the provided max_deleted_entry_id";
    let [key, last] = args.array()?;
    let last_id = StreamId::parse(last)?;
    let (mut added, mut max_deleted) = (-1, &b"0"[..]);
    loop {
        if args.keyword("entriesadded") {
            added = not_negative(args.integer()?, "entries_added must be positive")?;
        } else if args.keyword("maxdeletedid") {
            max_deleted = args.bytes()?;
            if last_id < StreamId::parse(max_deleted)? {
                return Err(CommandError::other(BELOW_DELETED));
            }
        } else {
            break args.finish()?;
        }
    }
    Ok(header.encode(&[key, last, &added.to_le_bytes(), max_deleted]))
}

/// `XREAD [COUNT count] [BLOCK milliseconds] STREAMS key ... id ...`, and `XREADGROUP`, which also
/// has `GROUP group consumer` and `NOACK`. Each key is encoded beside its id.
pub(super) fn read(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let has_group = args.spec.id == CommandId::XReadGroup;
    let (mut count, mut names, mut timeout) = (0, None, None);
    while !option(&mut args, "streams") {
        if option(&mut args, "block") {
            let ms = integer_or(args.bytes()?, "timeout is not an integer or out of range")?;
            timeout = Some(blocking::milliseconds(ms, &header)?);
        } else if option(&mut args, "count") {
            count = args.integer()?;
        } else if args.rest().len() > 2 && args.keyword("group") {
            only_in_group(has_group, "GROUP")?;
            names = Some(args.array::<2>()?);
        } else if args.keyword("noack") {
            only_in_group(has_group, "NOACK")?;
            header.flags |= NO_ACK;
        } else {
            return Err(args.unknown_option());
        }
    }
    let (keys, ids) = args.rest().split_at(args.rest().len() / 2);
    if keys.len() != ids.len() {
        let (name, symbol) = (args.spec.name, if has_group { '>' } else { '$' });
        return Err(CommandError::other(format!(
            "Unbalanced '{name}' list of streams: for each stream key an ID or '{symbol}' must be \
             specified."
        )));
    }
    let count = if count > 0 { count } else { i64::MAX }.to_le_bytes();
    let mut encoded = SmallVec::<[&[u8]; 8]>::new();
    if has_group {
        let missing = || CommandError::other("Missing GROUP option for XREADGROUP");
        encoded.extend(names.ok_or_else(missing)?);
        header.flags |= TIMED;
    } else if ids.contains(&&b"+"[..]) {
        header.flags |= LAST_ENTRY;
    }
    encoded.push(&count);
    encoded.extend(keys.iter().zip(ids).flat_map(|(&key, &id)| [key, id]));
    Ok(header.on(keys[0]).encode(&encoded).blocking(timeout))
}

fn only_in_group(has_group: bool, option: &str) -> Result<(), CommandError> {
    if has_group {
        return Ok(());
    }
    Err(CommandError::other(format!(
        "The {option} option is only supported by XREADGROUP. You called XREAD instead."
    )))
}

/// `XGROUP subcommand key group [id | consumer] [MKSTREAM] [ENTRIESREAD count]`, and `XGROUP HELP`.
pub(super) fn group(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    check_subcommand(&args)?;
    let subcommand = args.rest()[0];
    let action = args.choice(&[
        ("create", CREATE),
        ("setid", SET_ID),
        ("destroy", DESTROY),
        ("createconsumer", CREATE_CONSUMER | TIMED),
        ("delconsumer", DELETE_CONSUMER),
    ]);
    let action = action.ok_or(CommandError::Help(GROUP_HELP))?;
    let [key, group] = args.array()?;
    let subject = args.bytes().unwrap_or_default();
    let has_too_many = args.rest().len() > if action == CREATE { 3 } else { 2 };
    let mut entries_read = -1;
    loop {
        if action == CREATE && args.keyword("mkstream") {
            header.flags |= MAKE_STREAM;
        } else if option(&mut args, "entriesread") {
            entries_read = args.integer()?;
            if entries_read < -1 {
                return Err(CommandError::other("value for ENTRIESREAD must be positive or -1"));
            }
        } else if has_too_many || !args.is_empty() {
            return Err(CommandError::subcommand_syntax("XGROUP", subcommand));
        } else {
            break;
        }
    }
    Ok(header.with_flags(action).encode(&[key, group, subject, &entries_read.to_le_bytes()]))
}

/// `XPENDING key group [[IDLE min-idle-time] start end count [consumer]]`.
pub(super) fn pending(mut args: Arguments<'_>, header: Header) -> Parsed {
    let [key, group] = args.array()?;
    if args.is_empty() {
        return Ok(header.with_flags(SUMMARY).encode(&[key, group, &[0; 8], b"-", b"+", &[0; 8]]));
    }
    if !(3..=6).contains(&args.rest().len()) {
        return Err(CommandError::Syntax);
    }
    let min_idle = if args.keyword("idle") { args.integer()? } else { 0 }.to_le_bytes();
    let [start, end, count] = args.array()?;
    let count = integer(count)?.max(0).to_le_bytes();
    StreamId::parse_interval(start, end)?;
    let mut encoded = vec![key, group, &min_idle, start, end, &count];
    // Redis ignores what follows the consumer.
    encoded.extend(args.rest().first());
    Ok(header.encode(&encoded))
}

/// `XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]`.
pub(super) fn auto_claim(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let [key, group, consumer, min_idle, start] = args.array()?;
    let min_idle = integer_or(min_idle, "Invalid min-idle-time argument for XAUTOCLAIM")?;
    StreamId::parse_start(start)?;
    let mut count = CLAIM_COUNT;
    loop {
        if args.keyword("count") {
            let given = parse_integer(args.bytes()?).filter(|n| (1..=CLAIM_COUNT_MAX).contains(n));
            count = given.ok_or_else(|| CommandError::other("COUNT must be > 0"))?;
        } else if args.keyword("justid") {
            header.flags |= JUST_ID;
        } else {
            break args.finish()?;
        }
    }
    let (min_idle, count) = (min_idle.to_le_bytes(), count.to_le_bytes());
    Ok(header.with_flags(TIMED).encode(&[key, group, consumer, &min_idle, start, &count]))
}

/// `XCLAIM key group consumer min-idle-time id ... [option ...]`.
#[expect(clippy::unnecessary_wraps, reason = "all parsers have this signature")]
pub(super) fn claim(args: Arguments<'_>, header: Header) -> Parsed {
    Ok(header.with_flags(TIMED).encode(args.rest()))
}

/// `XINFO STREAM | GROUPS | CONSUMERS key …`, and `XINFO HELP`.
pub(super) fn info(mut args: Arguments<'_>, header: Header) -> Parsed {
    check_subcommand(&args)?;
    if args.keyword("help") {
        return Err(CommandError::Help(INFO_HELP));
    }
    let mut encoded = args.rest().to_vec();
    encoded.swap(0, 1);
    Ok(header.encode(&encoded))
}

/// Takes the next argument if it is `word` and not the last one.
fn option(args: &mut Arguments<'_>, word: &str) -> bool {
    args.rest().len() > 1 && args.keyword(word)
}

fn integer_or(text: &[u8], error: &'static str) -> Result<i64, CommandError> {
    parse_integer(text).ok_or_else(|| CommandError::other(error))
}

fn not_negative(number: i64, error: &'static str) -> Result<i64, CommandError> {
    if number < 0 { Err(CommandError::other(error)) } else { Ok(number) }
}

fn syntax(why: &str) -> CommandError {
    CommandError::other(format!("syntax error, {why}"))
}
