//! `DUMP` and `RESTORE` of collections, `KV.APPEND`, which adds further pieces, and `KV.RENAME`,
//! which gives the whole its name.
//!
//! The elements come from a payload that anybody may have made. All that the other handlers assume
//! about rows is checked here, before the first change.

use coracle_rdb::payload::{self, Part};
use coracle_rdb::{Error, Value};

use crate::command::encoding::{EncodedArgs, Header, Op};
use crate::command::error::CommandError;
use crate::command::flags::restore::{FIELD_TIMES, KIND, REPLACE};
use crate::command::flags::{IF_ABSENT, ORDERED};
use crate::command::span::Score;
use crate::command::tiny_limits::effective;
use crate::command::{
    COMMAND_BYTES_MAX, FIELD_TIME_MS_MAX, KEY_BYTES_MAX, REQUEST_BYTES_MAX, ROW_BYTES_MAX, elements,
};
use crate::execute::collections::hidden_fields::Visible;
use crate::execute::collections::pieces::{Room, cut};
use crate::execute::collections::shared::{FieldRows, to_count};
use crate::execute::collections::{hash_rows, sorted_set, stream};
use crate::execute::keys::Keys;
use crate::execute::long_string;
use crate::execute::operands::{Argument, Expiry};
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::work_budget::{Allowance, CHANGED_MAX, WorkBudget};
use crate::store::{Collection, Editor, Garbage, Kind};
use crate::{EventName, Reply, SlotId, WallMillis};

/// Bytes of a payload, and of its elements, that leave a `RESTORE` room for any key and options in
/// a log entry. This is a part of the log format.
const DUMP_BYTES_MAX: usize = COMMAND_BYTES_MAX - 2 * KEY_BYTES_MAX;

/// Memory of a decoded element beside its bytes.
const ELEMENT_BYTES: usize = 64;
/// How often a large `RESTORE` holds each element at once: as an argument, a row, and in the tree.
const RESTORE_COPIES: usize = 3;

/// The reply of `DUMP`.
pub(in crate::execute) fn dump(
    collection: &Collection,
    budget: &WorkBudget,
) -> Result<Reply, CommandError> {
    if budget.allowance() == Allowance::Log {
        return dump_within_entry(collection, budget);
    }
    let collection = &*Visible::of(collection, budget).whole(budget)?;
    budget.search_many(collection.len(), collection.bytes())?;
    budget.hold(collection.bytes() + ELEMENT_BYTES * collection.len())?;
    budget.allocate(collection.packed_bytes())?;
    let (value, _) = cut(collection, 0, &mut Room::new(usize::MAX, usize::MAX));
    Ok(Reply::Bulk(payload::encode(&value)))
}

/// The reply of `DUMP`, if one log entry can restore it.
fn dump_within_entry(collection: &Collection, budget: &WorkBudget) -> Result<Reply, CommandError> {
    budget.search_bytes(0)?;
    let mut room = Room::new(CHANGED_MAX, DUMP_BYTES_MAX);
    let (value, next) = cut(collection, 0, &mut room);
    budget.search_many(room.elements, room.bytes)?;
    let is_whole = next.is_none() && room.bytes <= effective(DUMP_BYTES_MAX);
    match is_whole.then(|| payload::encode(&value)) {
        Some(payload) if payload.len() <= effective(DUMP_BYTES_MAX) => {
            budget.element(Reply::Bulk(payload))
        }
        _ => Err(CommandError::limit(format!(
            "the {} is too large for DUMP, which returns at most {CHANGED_MAX} elements and \
             {DUMP_BYTES_MAX} bytes; use 'coracle export'",
            collection.kind().name()
        ))),
    }
}

/// `RESTORE` of a collection.
pub(in crate::execute) fn restore(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    expiry: Expiry,
    elements: EncodedArgs<'_>,
) -> CommandResult {
    if flags & REPLACE == 0 && keys.entry(key)?.is_some() {
        return Err(CommandError::BusyKey.into());
    }
    let mut collection = Collection::new(kind(flags)?);
    let garbage = &mut Garbage::default();
    add(&mut Editor::new(&mut collection, garbage, None), 0, flags, elements, keys.budget())?;
    if collection.is_empty() {
        return Err(CommandError::BadPayload.into());
    }
    restoring(keys, key, |keys| {
        keys.store(key, collection);
        if expiry.unix_ms != 0 {
            keys.set_expiry(key, keys.deadline(expiry));
        }
        Ok(Reply::OK)
    })
}

/// Gives the changes of a `RESTORE` the events that it has in Redis.
pub(in crate::execute) fn restoring<'a, R>(
    keys: &mut Keys<'a>,
    key: &[u8],
    change: impl FnOnce(&mut Keys<'a>) -> Result<R, Stop>,
) -> Result<R, Stop> {
    let existed = keys.entry(key)?.is_some();
    let result = keys.silently(change)?;
    if keys.entry(key)?.is_some() {
        keys.notify(EventName::New, key);
        keys.notify(EventName::Restore, key);
    } else if existed {
        keys.notify(EventName::Del, key);
    }
    Ok(result)
}

/// `RESTORE` of a payload whose content exceeds a log entry.
pub(in crate::execute) fn restore_large(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    expiry: Expiry,
    payload: &[u8],
) -> CommandResult {
    if flags & REPLACE == 0 && keys.entry(key)?.is_some() {
        return Err(CommandError::BusyKey.into());
    }
    let value = match keys.budget().allowance() {
        Allowance::Log => Err(Error::TooLarge.into()),
        Allowance::Step => Err(keys.budget().exceeds_step()),
        Allowance::Large(_) => decode_large(keys, payload),
    };
    match elements::encode(value?) {
        Ok((kind, elements)) => {
            let header = Header::new(Op::Restore, SlotId::of_key(key), WallMillis(0));
            let command = elements::command(header, &[], &elements)?;
            drop(elements);
            restore(keys, key, flags & !FIELD_TIMES | kind, expiry, command.view().args())
        }
        Err(bytes) => restoring(keys, key, |keys| {
            keys.set_string(key, Argument { position: 0, bytes: &bytes }, 0)?;
            if expiry.unix_ms != 0 {
                keys.set_expiry(key, keys.deadline(expiry));
            }
            Ok(Reply::OK)
        }),
    }
}

/// Counts the memory as it is taken: a short payload may expand to any size.
fn decode_large(keys: &Keys<'_>, payload: &[u8]) -> Result<Value, CommandError> {
    let (budget, mut total, mut refusal) = (keys.budget(), 0, None);
    let mut count = |part| match part {
        Part::String(len) => long_string::check_len(keys, len).and_then(|()| budget.hold(len)),
        Part::Element(bytes) if bytes > effective(ROW_BYTES_MAX) => {
            Err(CommandError::ElementTooLong)
        }
        Part::Element(bytes) => {
            total += bytes;
            if total > effective(REQUEST_BYTES_MAX) {
                return Err(CommandError::limit(format!(
                    "the value exceeds maximum allowed size: a payload may hold \
                     {REQUEST_BYTES_MAX} bytes, counting 4 more for each string; use 'coracle \
                     import'"
                )));
            }
            budget.hold(RESTORE_COPIES * bytes + ELEMENT_BYTES)
        }
    };
    let admit = &mut |part| count(part).map_err(|error| refusal = Some(error)).is_ok();
    payload::decode_admitted(payload, COMMAND_BYTES_MAX, admit).map_err(|error| match error {
        Error::TooLarge => refusal.unwrap_or(CommandError::ElementTooLong),
        other => other.into(),
    })
}

/// `KV.APPEND`.
pub(in crate::execute) fn append(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    position: i64,
    elements: EncodedArgs<'_>,
) -> CommandResult {
    if keys.entry(key)?.is_none() {
        return Ok(Reply::Integer(0));
    }
    let budget = keys.budget();
    keys.edit(key, kind(flags)?, |rows| add(rows, to_count(position), flags, elements, budget))?;
    Ok(Reply::Integer(1))
}

/// `KV.RENAME`.
pub(in crate::execute) fn rename(
    keys: &mut Keys<'_>,
    key: &[u8],
    new_key: &[u8],
    flags: u8,
    expiry: Expiry,
) -> CommandResult {
    let entry = keys.entry(key)?.ok_or(CommandError::NoSuchKey)?;
    entry.rows().ok_or(CommandError::WrongType)?;
    if flags & IF_ABSENT != 0 && keys.entry(new_key)?.is_some() {
        return Ok(Reply::Integer(0));
    }
    keys.rename_collection(key, new_key);
    let deadline = if expiry.unix_ms == 0 { Some(0) } else { keys.deadline(expiry) };
    match deadline {
        Some(_) => keys.silently(|keys| keys.set_expiry(new_key, deadline)),
        None => drop(keys.remove(new_key)),
    }
    Ok(Reply::Integer(1))
}

/// How many elements of a piece at `position` are among the `len` that its list or stream has.
pub(super) fn repeated(len: usize, position: usize) -> Result<usize, CommandError> {
    len.checked_sub(position).ok_or_else(|| {
        CommandError::other(format!(
            "an earlier piece is missing: this one begins at element {position}, but the key has \
             only {len}; send the pieces in their order"
        ))
    })
}

fn kind(flags: u8) -> Result<Kind, CommandError> {
    Kind::from_code(flags & KIND).filter(|&it| it != Kind::String).ok_or(CommandError::BadPayload)
}

/// Adds a piece that follows `position` elements.
fn add(
    rows: &mut Editor<'_>,
    position: usize,
    flags: u8,
    mut args: EncodedArgs<'_>,
    budget: &WorkBudget,
) -> Result<(), CommandError> {
    budget.search_many(args.len(), args.clone().map(<[u8]>::len).sum())?;
    let kind = rows.kind();
    let has_times = kind == Kind::Hash && flags & FIELD_TIMES != 0;
    let width = if has_times { 3 } else { 2 };
    match kind {
        Kind::Stream => return stream::restore(rows, position, args, budget),
        Kind::List | Kind::Set => budget.change(args.len())?,
        _ if args.len().is_multiple_of(width) => budget.change(args.len() / width)?,
        _ => return Err(CommandError::BadPayload),
    }
    if kind == Kind::List {
        let new = Vec::from_iter(args.skip(repeated(rows.len(), position)?));
        rows.insert_all(rows.len(), &new);
        return Ok(());
    }
    let (mut pairs, mut times) = (Vec::with_capacity(args.len() / width), Vec::new());
    while let Some(field) = args.next() {
        pairs.push((field, if kind == Kind::Set { &[] } else { args.next().unwrap_or_default() }));
        if has_times {
            let at_ms = args.next().and_then(|it| it.try_into().ok()).map(u64::from_be_bytes);
            let at_ms = at_ms.filter(|&it| it <= FIELD_TIME_MS_MAX);
            times.push((field, at_ms.ok_or(CommandError::BadPayload)?));
        } else if rows.has_field_times() {
            times.push((field, 0));
        }
    }
    let may_be_small = kind == Kind::Hash && hash_rows::is_small(pairs.len(), 0);
    let in_order = (may_be_small && flags & ORDERED != 0).then(|| pairs.clone());
    pairs.sort_unstable_by_key(|&(field, _)| field);
    if pairs.windows(2).any(|two| two[0].0 == two[1].0) {
        return Err(CommandError::BadPayload);
    }
    if kind == Kind::SortedSet {
        let entry = |(member, score)| Some((member, Score::decode(score)?));
        let entries: Option<Vec<_>> = pairs.into_iter().map(entry).collect();
        sorted_set::put_all(rows, &entries.ok_or(CommandError::BadPayload)?);
    } else if let Some(pairs) = in_order {
        put_fields(rows, &pairs, ORDERED);
    } else {
        put_fields(rows, &pairs, 0);
    }
    for (field, at_ms) in times {
        match at_ms {
            _ if rows.field_time(field).map_or(0, |it| it.0) == at_ms => {}
            0 => _ = hash_rows::clear_time(rows, field),
            _ => hash_rows::set_time(rows, field, at_ms),
        }
    }
    Ok(())
}

/// Adds distinct fields with their payloads to a hash or set, in place of those that it has.
fn put_fields(rows: &mut Editor<'_>, pairs: &[(&[u8], &[u8])], flags: u8) {
    let row = |&(field, payload): &(&[u8], &[u8])| FieldRows::UNTAGGED.row(field, payload);
    if rows.is_empty() {
        let mut all = Vec::from_iter(pairs.iter().map(|pair| row(pair).to_vec()));
        if flags & ORDERED == 0 || !hash_rows::is_small(all.len(), all.iter().map(Vec::len).sum()) {
            all.sort_unstable();
        }
        rows.insert_all(0, &Vec::from_iter(all.iter().map(Vec::as_slice)));
    } else if rows.kind() == Kind::Hash {
        for &(field, value) in pairs {
            hash_rows::update(rows, field, flags, |old| (old != Some(value)).then_some(value));
        }
    } else {
        for row in pairs.iter().map(row) {
            if let Err(rank) = rows.find(&row) {
                rows.insert(rank, &row);
            }
        }
    }
}

#[cfg(test)]
mod tests;
