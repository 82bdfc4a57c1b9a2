//! Handlers of the commands on the entries of one stream.

use super::edit::{StreamEditor, edit};
use super::references::{References, Removals};
use super::rows::{Entry, Head};
use super::view::{ALL, Stream};
use super::{at_most, list};
use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::flags::stream::{ACKED, DEL_REF, MAX_LEN, MIN_ID, ONLY_EXISTING, REVERSE};
use crate::command::parse_integer;
use crate::command::stream_id::{NewId, StreamId};
use crate::execute::keys::Keys;
use crate::execute::stop::CommandResult;
use crate::execute::work_budget::WorkBudget;
use crate::{EventName, Reply};

pub(in crate::execute) fn add(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    threshold: &[u8],
    limit: i64,
    id: &[u8],
    strings: EncodedArgs<'_>,
) -> CommandResult {
    let (stream, keep) = (Stream::of(keys, key)?, Keep::parse(flags, threshold)?);
    if flags & ONLY_EXISTING != 0 && !stream.exists() {
        return Ok(Reply::Null);
    }
    let id = choose_id(NewId::parse(id)?, stream.head().last_id, keys.now().wall())?;
    keys.budget().change(1)?;
    let chosen = keep.choose(stream, Some(id), (flags, limit), keys.budget())?;
    let trimmed = edit(keys, key, |stream| {
        stream.append(id, strings);
        keep.trim(stream, limit, chosen)
    })?;
    if trimmed > 0 {
        keys.notify(EventName::XTrim, key);
    }
    Ok(id.into())
}

fn choose_id(wanted: NewId, last: StreamId, now_ms: u64) -> Result<StreamId, CommandError> {
    const EXHAUSTED: &str =
        "The stream has exhausted the last possible ID, unable to add more items";
    const GOES_BACK: &str =
        "The ID specified in XADD is equal or smaller than the target stream top item";
    let least = last.next().ok_or_else(|| CommandError::other(EXHAUSTED))?;
    match wanted {
        NewId::Automatic => Ok(least.max(StreamId::new(now_ms, 0))),
        NewId::Within(ms) if ms >= least.ms() => Ok(least.max(StreamId::new(ms, 0))),
        NewId::Exact(id) if id >= least => Ok(id),
        NewId::Within(_) | NewId::Exact(_) => Err(CommandError::other(GOES_BACK)),
    }
}

pub(in crate::execute) fn trim(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    threshold: &[u8],
    limit: i64,
) -> CommandResult {
    let keep = Keep::parse(flags, threshold)?;
    keys.budget().change(1)?;
    // A further lookup would count as work, which is a part of the log format.
    let chosen = match flags & (DEL_REF | ACKED) {
        0 => None,
        _ => keep.choose(Stream::of(keys, key)?, None, (flags, limit), keys.budget())?,
    };
    edit(keys, key, |stream| Reply::count(keep.trim(stream, limit, chosen)))
}

/// The entries that trimming leaves.
#[derive(Clone, Copy)]
enum Keep {
    All,
    Newest(usize),
    From(StreamId),
}

impl Keep {
    fn parse(flags: u8, threshold: &[u8]) -> Result<Self, CommandError> {
        Ok(match flags & (MAX_LEN | MIN_ID) {
            MAX_LEN => {
                Self::Newest(at_most(parse_integer(threshold).ok_or(CommandError::NotAnInteger)?))
            }
            MIN_ID => Self::From(StreamId::parse(threshold)?),
            _ => Self::All,
        })
    }

    /// What trimming removes after the entry `added`, if that depends on the consumer groups.
    #[inline]
    fn choose(
        self,
        stream: Stream<'_>,
        added: Option<StreamId>,
        (flags, limit): (u8, i64),
        budget: &WorkBudget,
    ) -> Result<Option<Removals>, CommandError> {
        let Some(references) = References::of(stream, flags) else { return Ok(None) };
        let len = stream.len() + usize::from(added.is_some());
        let (excess, least_kept) = match self {
            Self::All => return Ok(None),
            Self::Newest(count) => (len.saturating_sub(count), None),
            Self::From(id) => (len, Some(id)),
        };
        let count = if limit == 0 { excess } else { excess.min(at_most(limit)) };
        let ids = stream.entries(ALL).map(|entry| entry.id).chain(added);
        let candidates = ids.take_while(|&id| least_kept.is_none_or(|least| id < least));
        references.choose(stream, candidates, count, budget).map(Some)
    }

    /// Removes the `chosen` entries, or else all others, but at most `limit` unless that is 0.
    /// Returns how many.
    fn trim(
        self,
        stream: &mut StreamEditor<'_, '_>,
        limit: i64,
        chosen: Option<Removals>,
    ) -> usize {
        if let Some(removals) = chosen {
            return removals.apply(stream);
        }
        let kept = match self {
            Self::All => return 0,
            Self::Newest(count) => count,
            Self::From(id) => stream.view().entries(id..=StreamId::MAX).len(),
        };
        let excess = stream.view().len().saturating_sub(kept);
        let count = if limit == 0 { excess } else { excess.min(at_most(limit)) };
        stream.remove_oldest(count);
        count
    }
}

pub(in crate::execute) fn del(
    keys: &mut Keys<'_>,
    key: &[u8],
    ids: EncodedArgs<'_>,
) -> CommandResult {
    if !Stream::of(keys, key)?.exists() {
        return Ok(Reply::Integer(0));
    }
    keys.budget().change(ids.len())?;
    let mut ids = ids.map(StreamId::parse).collect::<Result<Vec<_>, _>>()?;
    edit(keys, key, |stream| {
        ids.retain(|&id| stream.remove_entry(id));
        let head = stream.view().head();
        let max_deleted_id = ids.iter().copied().fold(head.max_deleted_id, StreamId::max);
        stream.put_head(Head { max_deleted_id, ..head });
        Reply::count(ids.len())
    })
}

pub(in crate::execute) fn set_id(
    keys: &mut Keys<'_>,
    key: &[u8],
    last_id: &[u8],
    entries_added: i64,
    max_deleted_id: &[u8],
) -> CommandResult {
    let (last_id, max_deleted_id) = (StreamId::parse(last_id)?, StreamId::parse(max_deleted_id)?);
    let stream = Stream::of(keys, key)?;
    if !stream.exists() {
        return Err(CommandError::NoSuchKey.into());
    }
    let too_small = |what: &str, bound: &str| {
        let text = format!("The {what} specified in XSETID is smaller than {bound}");
        Err(CommandError::other(text).into())
    };
    let mut head = Head { last_id, ..stream.head() };
    if last_id < head.max_deleted_id {
        return too_small("ID", "current max_deleted_entry_id");
    }
    if stream.entries(ALL).next_back().is_some_and(|top| last_id < top.id) {
        return too_small("ID", "the target stream top item");
    }
    if entries_added >= 0 {
        if at_most(entries_added) < stream.len() {
            return too_small("entries_added", "the target stream length");
        }
        head.entries_added = entries_added;
    }
    if max_deleted_id != StreamId::ZERO {
        head.max_deleted_id = max_deleted_id;
    }
    keys.budget().change(1)?;
    edit(keys, key, |stream| stream.put_head(head))?;
    keys.notify(EventName::XSetId, key);
    Ok(Reply::OK)
}

pub(in crate::execute) fn len(keys: &Keys<'_>, key: &[u8]) -> CommandResult {
    Ok(Reply::count(Stream::of(keys, key)?.len()))
}

pub(in crate::execute) fn range(
    keys: &Keys<'_>,
    key: &[u8],
    flags: u8,
    start: &[u8],
    end: &[u8],
    count: i64,
) -> CommandResult {
    let stream = Stream::of(keys, key)?;
    if count == 0 && stream.exists() {
        return Ok(Reply::Null);
    }
    let (entries, count) = (stream.entries(StreamId::parse_interval(start, end)?), at_most(count));
    Ok(if flags & REVERSE == 0 {
        list(keys.budget(), entries.take(count).map(Entry::reply))?
    } else {
        list(keys.budget(), entries.rev().take(count).map(Entry::reply))?
    })
}
