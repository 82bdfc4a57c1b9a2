//! Parsers of the commands on sorted sets.

use smallvec::SmallVec;

use crate::command::arguments::{Arguments, integer};
use crate::command::double::{parse_double, parse_double_leniently};
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::flags::{zadd, zcombine, zset};
use crate::command::parse::Parsed;
use crate::command::parse::collection::{self, at_least, counted_keys, pop_count};
use crate::command::span::{Cut, Score, Span};
use crate::command::table::{CommandId, Op};

/// The members of a `ZADD`, each after its encoded score.
pub(super) type Additions<'a> = SmallVec<[([u8; Score::BYTES], &'a [u8]); 4]>;

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member …`, and `ZINCRBY`.
pub(super) fn add(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    use zadd::{CH, GT, INCR, LT, NX, XX};
    const OPTIONS: &[(&str, u8)] =
        &[("nx", NX), ("xx", XX), ("gt", GT), ("lt", LT), ("ch", CH), ("incr", INCR)];
    let key = args.bytes()?;
    while let Some(flag) = args.choice(OPTIONS) {
        header.flags |= flag;
    }
    let (pairs @ [_, ..], []) = args.rest().as_chunks() else { return Err(CommandError::Syntax) };
    if header.flags & (NX | XX) == NX | XX {
        return Err(CommandError::other("XX and NX options at the same time are not compatible"));
    }
    if (header.flags & (GT | LT | NX)).count_ones() > 1 {
        return Err(CommandError::other(
            "GT, LT, and/or NX options at the same time are not compatible",
        ));
    }
    if header.flags & INCR != 0 && pairs.len() > 1 {
        return Err(CommandError::other("INCR option supports a single increment-element pair"));
    }
    let mut additions = Additions::new();
    for &[score, member] in pairs {
        let score = parse_double(score).ok_or(CommandError::NotAFloat)?;
        additions.push((Score::new(score).to_bytes(), member));
    }
    encode_additions(key, &additions, header)
}

pub(super) fn encode_additions(key: &[u8], additions: &Additions<'_>, header: Header) -> Parsed {
    let mut encoded = SmallVec::<[&[u8]; 9]>::with_capacity(1 + 2 * additions.len());
    encoded.push(key);
    for (score, member) in additions {
        encoded.push(score);
        encoded.push(member);
    }
    Ok(header.encode(&encoded))
}

/// `ZRANK key member [WITHSCORE]`, and `ZREVRANK`.
pub(super) fn rank(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let key_and_member: [_; 2] = args.array()?;
    if args.rest().len() > 1 {
        return Err(CommandError::WrongArity(args.spec.name));
    }
    header.flags |= args.choice(&[("withscore", zset::WITH_SCORES)]).unwrap_or(0);
    args.finish()?;
    Ok(header.encode(&key_and_member))
}

/// What the ends of a range are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Member,
}

impl By {
    /// `None` for a command that says it with an option.
    const fn of(command: CommandId) -> Option<Self> {
        use CommandId::*;
        match command {
            ZRevRange | ZRemRangeByRank => Some(Self::Rank),
            ZCount | ZRangeByScore | ZRevRangeByScore | ZRemRangeByScore => Some(Self::Score),
            ZLexCount | ZRangeByLex | ZRevRangeByLex | ZRemRangeByLex => Some(Self::Member),
            _ => None,
        }
    }

    fn span<'a>(self, min: &'a [u8], max: &'a [u8]) -> Result<Span<'a>, CommandError> {
        Ok(match self {
            Self::Rank => Span::Ranks(integer(min)?, integer(max)?),
            Self::Score => Span::Scores(score_bound(min, false)?..score_bound(max, true)?),
            Self::Member => Span::Members(cut(min, false)?, cut(max, true)?),
        })
    }
}

/// An end of a half-open range, from a text such as `1.5` or `(1.5`.
fn score_bound(text: &[u8], is_max: bool) -> Result<Score, CommandError> {
    let excluded = text.strip_prefix(b"(");
    let number = parse_double_leniently(excluded.unwrap_or(text));
    let score = Score::new(number.ok_or(CommandError::other("min or max is not a float"))?);
    Ok(if excluded.is_some() == is_max { score } else { score.successor() })
}

fn cut(text: &[u8], is_max: bool) -> Result<Cut<'_>, CommandError> {
    match (text, is_max) {
        (b"-", _) => Ok(Cut::Before(b"")),
        (b"+", _) => Ok(Cut::End),
        ([b'[', member @ ..], false) | ([b'(', member @ ..], true) => Ok(Cut::Before(member)),
        ([b'(', member @ ..], false) | ([b'[', member @ ..], true) => Ok(Cut::After(member)),
        _ => Err(CommandError::other("min or max not valid string range item")),
    }
}

/// `ZCOUNT key min max`, `ZLEXCOUNT` and the three `ZREMRANGEBY…`.
pub(super) fn span(mut args: Arguments<'_>, header: Header) -> Parsed {
    let [key, min, max] = args.array()?;
    let by = By::of(args.spec.id).expect("the names of these commands say it");
    Ok(header.encode(&[key, &by.span(min, max)?.encode()]))
}

/// `ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`, its older
/// forms, and `ZRANGESTORE`.
pub(super) fn range(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let destination = if header.op == Op::ZRangeStore { Some(args.bytes()?) } else { None };
    let [key, start, stop] = args.array()?;
    let (mut by, mut offset, mut count) = (By::of(args.spec.id), 0, -1);
    let takes_rev = by.is_none();
    while !args.is_empty() {
        if destination.is_none() && args.keyword("withscores") {
            header.flags |= zset::WITH_SCORES;
        } else if args.rest().len() > 2 && args.keyword("limit") {
            (offset, count) = (args.integer()?, args.integer()?);
        } else if takes_rev && header.flags & zset::REV == 0 && args.keyword("rev") {
            header.flags |= zset::REV;
        } else {
            let option = args.choice(&[("byscore", By::Score), ("bylex", By::Member)]);
            by = Some(option.filter(|_| by.is_none()).ok_or_else(|| args.unknown_option())?);
        }
    }
    let by = by.unwrap_or(By::Rank);
    if by == By::Rank && count != -1 {
        return Err(CommandError::other(
            "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    }
    if by == By::Member && header.flags & zset::WITH_SCORES != 0 {
        return Err(CommandError::other(
            "syntax error, WITHSCORES not supported in combination with BYLEX",
        ));
    }
    let (span, offset) = match by {
        // Redis lets `LIMIT offset -1` pass here, and ignores it.
        By::Rank => (by.span(start, stop)?, 0),
        _ if header.flags & zset::REV != 0 => (by.span(stop, start)?, offset),
        _ => (by.span(start, stop)?, offset),
    };
    let (span, offset, count) = (span.encode(), offset.to_le_bytes(), count.to_le_bytes());
    match destination {
        Some(destination) => Ok(header.encode(&[destination, key, &span, &offset, &count])),
        None => Ok(header.encode(&[key, &span, &offset, &count])),
    }
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`.
pub(super) fn random(args: Arguments<'_>, header: Header) -> Parsed {
    collection::random(args, header, Some("withscores"))
}

/// `ZPOPMIN key [count]`, and `ZPOPMAX`.
pub(super) fn pop(mut args: Arguments<'_>, header: Header) -> Parsed {
    let key = args.bytes()?;
    let (count, flags) = match args.rest() {
        [] => (1, zset::SINGLE),
        [_] => (pop_count(&mut args)?, 0),
        _ => return Err(CommandError::Syntax),
    };
    Ok(header.with_flags(flags).encode(&[key, &count.to_le_bytes()]))
}

/// `ZMPOP numkeys key … MIN | MAX [COUNT count]`.
pub(super) fn pop_first(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let keys = counted_keys(&mut args, CommandError::Syntax)?;
    header.flags |= args.choice(&[("min", 0), ("max", zset::REV)]).ok_or(CommandError::Syntax)?;
    let mut count = 1;
    if args.keyword("count") {
        count = at_least(&mut args, 1, "count should be greater than 0")?;
    }
    args.finish()?;
    Ok(header.on(keys[0]).encode(&[&[&count.to_le_bytes()[..]], keys].concat()))
}

/// `ZUNION numkeys key … [WEIGHTS weight …] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]`, `ZINTER`,
/// `ZDIFF`, and their `STORE` forms.
pub(super) fn combine(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    use zcombine::{DIFF, MAX, MIN, WITH_SCORES};
    let destination = if header.op == Op::ZCombineStore { Some(args.bytes()?) } else { None };
    let keys = inputs(&mut args)?;
    let (has_weights, mut weights) = (header.flags & DIFF == 0, Vec::new());
    while !args.is_empty() {
        if has_weights && args.keyword("weights") {
            weights.clear();
            for text in args.take(keys.len()).ok_or(CommandError::Syntax)? {
                let weight = parse_double(text);
                let weight = weight.ok_or(CommandError::other("weight value is not a float"))?;
                weights.extend(weight.to_le_bytes());
            }
        } else if has_weights && args.keyword("aggregate") {
            let flag = args.choice(&[("sum", 0), ("min", MIN), ("max", MAX)]);
            header.flags =
                header.flags & !(MIN | MAX) | flag.ok_or_else(|| args.unknown_option())?;
        } else if destination.is_none() && args.keyword("withscores") {
            header.flags |= WITH_SCORES;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let encoded = [&[&weights[..]], destination.as_slice(), keys].concat();
    Ok(header.on(encoded[1]).encode(&encoded))
}

/// `ZINTERCARD numkeys key … [LIMIT limit]`.
pub(super) fn count_common(mut args: Arguments<'_>, header: Header) -> Parsed {
    let (keys, mut limit) = (inputs(&mut args)?, 0);
    while args.keyword("limit") {
        limit = at_least(&mut args, 0, "LIMIT can't be negative")?;
    }
    args.finish()?;
    Ok(header.on(keys[0]).encode(&[&[&limit.to_le_bytes()[..]], keys].concat()))
}

/// Takes `numkeys key …`.
fn inputs<'a>(args: &mut Arguments<'a>) -> Result<&'a [&'a [u8]], CommandError> {
    match args.integer()? {
        ..=0 => Err(CommandError::other(format!(
            "at least 1 input key is needed for '{}' command",
            args.spec.name
        ))),
        count => usize::try_from(count).ok().and_then(|n| args.take(n)).ok_or(CommandError::Syntax),
    }
}
