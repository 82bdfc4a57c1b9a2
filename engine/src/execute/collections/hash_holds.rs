//! Handlers for holds in hashes, whose layout [`crate::command::hash_holds`] has.

use std::collections::BTreeMap;

use coracle_raft::LogIndex;

use crate::command::encoding::EncodedArgs;
use crate::command::flags::list::FROM_TAIL;
use crate::command::hash_holds::{
    COUNTS_FAILURES, Counter, EXCUSES, counter_field, failures_field, holds_key, is_from_tail,
    name_of, queues,
};
use crate::command::hold_tag::Fate;
use crate::command::parse_integer;
use crate::execute::collections::hash_rows;
use crate::execute::event_names;
use crate::execute::keys::Keys;
use crate::execute::operands::KeyList;
use crate::execute::stop::CommandResult;
use crate::planted::{Bug, planted};
use crate::store::{Bucket, Collection, Editor, Garbage, Item, Kind};
use crate::{EventName, Reply};

/// Moves an element from the first queue that has one to its holds, and replies like `BLPOP`.
pub(in crate::execute) fn pop(
    keys: &mut Keys<'_>,
    id: &[u8],
    acknowledged: &[u8],
    pairs: KeyList<'_>,
    flags: u8,
) -> CommandResult {
    let budget = keys.budget();
    for (queue, holds) in queues(pairs) {
        let list = keys.collection(queue, Kind::List)?;
        let Some(last) = list.len().checked_sub(1) else { continue };
        let rank = if flags & FROM_TAIL == 0 { 0 } else { last };
        let (name, element) = (budget.bulk(keys.name(queue))?, budget.bulk(list.row(rank))?);
        if let Some(holds) = holds {
            keys.with_event(EventName::HSet).edit(holds, Kind::Hash, |rows| {
                budget.change(1)?;
                remove(rows, acknowledged);
                let element = element.as_bytes().expect("it is a string");
                let mut counter = Counter::first(None);
                if flags & COUNTS_FAILURES != 0 {
                    let field = failures_field(element);
                    counter = Counter::first(hash_rows::get(rows, &field));
                    hash_rows::remove(rows, &field);
                }
                put(rows, id, element);
                put(rows, &counter_field(id), &counter.encode());
                Ok(())
            })?;
        }
        return keys.with_event(event_names::pop(flags)).edit(queue, Kind::List, |list| {
            list.remove(rank..rank + 1);
            Ok(Reply::Array(vec![name, element]))
        });
    }
    Ok(Reply::Null)
}

/// Increments the counters of those holds that still exist.
pub(in crate::execute) fn renew(
    keys: &mut Keys<'_>,
    holds: &[u8],
    ids: EncodedArgs<'_>,
    flags: u8,
) -> CommandResult {
    let budget = keys.budget();
    keys.edit(holds, Kind::Hash, |rows| {
        budget.change(ids.len())?;
        for field in ids.map(counter_field) {
            if let Some(old) = hash_rows::get(rows, &field) {
                let new = Counter::parse(old).renewed();
                let new = if flags & EXCUSES == 0 { new } else { new.excused() };
                put(rows, &field, &new.encode());
            }
        }
        Ok(Reply::OK)
    })
}

/// Ends a hold that has this counter, and returns how many elements went back to the queue. They go
/// to its other end, so that a job which crashes its worker does not block the rest.
pub(in crate::execute) fn requeue(
    keys: &mut Keys<'_>,
    holds: &[u8],
    queue: &[u8],
    id: &[u8],
    counter: &[u8],
    flags: u8,
) -> CommandResult {
    let rows = keys.collection(holds, Kind::Hash)?;
    if hash_rows::get(rows, &counter_field(id)) != Some(counter)
        && !planted(Bug::RequeueIgnoresCounter)
    {
        return Ok(Reply::Integer(0));
    }
    let element = hash_rows::get(rows, id).map(<[u8]>::to_vec);
    keys.budget().change(1)?;
    if let Some(element) = &element {
        let event = if is_from_tail(id) { EventName::LPush } else { EventName::RPush };
        keys.with_event(event).edit(queue, Kind::List, |list| {
            list.insert(if is_from_tail(id) { 0 } else { list.len() }, element);
            Ok(())
        })?;
    }
    keys.with_event(EventName::HDel).edit(holds, Kind::Hash, |rows| {
        remove(rows, id);
        if let Some(element) = element.as_ref().filter(|_| flags & COUNTS_FAILURES != 0) {
            let (field, failures) = (failures_field(element), Counter::parse(counter).failures());
            // Equal elements share the field. Their sum would condemn many that have failed once.
            if failures > hash_rows::get(rows, &field).and_then(parse_integer).unwrap_or(0) {
                put(rows, &field, failures.to_string().as_bytes());
            }
        }
        Ok(Reply::Integer(element.is_some().into()))
    })
}

/// Removes the counts of elements that have left their queue without a hold, as by `LPOP`. Only an
/// empty queue proves that.
pub(in crate::execute) fn forget_failures(
    keys: &mut Keys<'_>,
    holds: &[u8],
    queue: &[u8],
    fields: EncodedArgs<'_>,
) -> CommandResult {
    if keys.entry(queue)?.is_some() {
        return Ok(Reply::OK);
    }
    keys.budget().change(fields.len())?;
    keys.edit(holds, Kind::Hash, |rows| {
        fields.for_each(|field| hash_rows::remove(rows, field));
        Ok(Reply::OK)
    })
}

/// The fields and values of a hash; none for any other key.
pub(crate) fn fields<'a>(
    bucket: &'a Bucket,
    key: &[u8],
) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
    let hash = bucket.peek(key).filter(|it| is_hash(it)).and_then(|it| it.value().collection());
    hash.into_iter().flat_map(hash_rows::pairs)
}

/// The holds of lists with the wanted fates as hashes of this version, which is how backups keep
/// them. Each replaces the key of its name, and has the fields of that.
pub(crate) fn to_hashes(
    bucket: &Bucket,
    is_wanted: impl Fn(Fate) -> bool,
    version: LogIndex,
) -> BTreeMap<Vec<u8>, Item> {
    let mut hashes = BTreeMap::new();
    for ((number, piece), hold) in bucket.tables().holds.iter() {
        let is_kept = is_wanted(hold.fate) && !hold.is_sorted_set;
        let Some(key) = holds_key(hold.queue()).filter(|_| is_kept) else { continue };
        let hash = hashes.entry(key).or_insert_with_key(|key| {
            let new = || Item::of_collection(key, Collection::new(Kind::Hash), version);
            bucket.peek(key).cloned().unwrap_or_else(new)
        });
        if !is_hash(hash) {
            // A client has used the name for something else.
            continue;
        }
        for (position, element) in hold.rows().enumerate() {
            let name = name_of(hold.is_from_tail, format_args!("{number:x}-{piece}-{position}"));
            hash.edit(version, &mut Garbage::default(), None, |rows| {
                put(rows, &name, element);
                put(rows, &counter_field(&name), &Counter::after(hold.failures.into()).encode());
            });
        }
    }
    hashes
}

fn is_hash(item: &Item) -> bool {
    item.value().collection().is_some_and(|rows| rows.kind() == Kind::Hash)
}

fn put(rows: &mut Editor<'_>, field: &[u8], value: &[u8]) {
    hash_rows::put(rows, field, value, 0);
}

fn remove(rows: &mut Editor<'_>, id: &[u8]) {
    hash_rows::remove(rows, id);
    hash_rows::remove(rows, &counter_field(id));
}
