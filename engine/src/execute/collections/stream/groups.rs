//! `XGROUP`, and the commands that acknowledge and list a group's pending entries.

use super::edit::edit;
use super::rows::{Group, Pending, Serial};
use super::view::{ALL, Stream};
use super::{SKIPPED_BYTES, at_most, no_group, no_key_or_group, now_ms};
use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::flags::stream::{
    CREATE, CREATE_CONSUMER, DESTROY, MAKE_STREAM, SET_ID, SUMMARY,
};
use crate::command::stream_id::StreamId;
use crate::execute::keys::Keys;
use crate::execute::stop::CommandResult;
use crate::execute::work_budget::WorkBudget;
use crate::{EventName, Reply};

const NO_STREAM: &str = "The XGROUP subcommand requires the key to exist. Note that for CREATE you \
    may want to use the MKSTREAM option to create an empty stream automatically.";

/// `subject` is the id of `CREATE` and `SETID`, or the name of a consumer.
pub(in crate::execute) fn group(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    name: &[u8],
    subject: &[u8],
    entries_read: i64,
) -> CommandResult {
    let stream = Stream::of(keys, key)?;
    if !stream.exists() && flags & MAKE_STREAM == 0 {
        return Err(CommandError::other(NO_STREAM).into());
    }
    keys.budget().change(1)?;
    // Earlier releases apply an entry with any count, and all replicas must store the same.
    let count_max = if keys.is_applied() { i64::MAX } else { stream.head().entries_added };
    let entries_read = Some(entries_read.min(count_max)).filter(|&count| count >= 0);
    if flags & CREATE != 0 {
        return create(keys, key, name, subject, entries_read);
    }
    match stream.group(name) {
        None if flags & DESTROY != 0 => Ok(Reply::Integer(0)),
        None => Err(no_group(keys.name(key), name).into()),
        Some(group) if flags & DESTROY != 0 => {
            edit(keys, key, |stream| stream.remove_group(name, group.serial))?;
            keys.notify(EventName::XGroupDestroy, key);
            Ok(Reply::Integer(1))
        }
        Some(group) if flags & SET_ID != 0 => {
            let last_delivered_id = match subject {
                b"$" => stream.head().last_id,
                id => StreamId::parse_bound(id, 0)?,
            };
            let group = Group { last_delivered_id, entries_read, ..group };
            edit(keys, key, |stream| stream.put_group(name, group))?;
            keys.notify(EventName::XGroupSetId, key);
            Ok(Reply::OK)
        }
        Some(group) if flags & CREATE_CONSUMER != 0 => {
            create_consumer(keys, key, group.serial, subject)
        }
        Some(group) => delete_consumer(keys, key, group.serial, subject),
    }
}

fn create(
    keys: &mut Keys<'_>,
    key: &[u8],
    name: &[u8],
    id: &[u8],
    entries_read: Option<i64>,
) -> CommandResult {
    let stream = Stream::of(keys, key)?;
    let last_delivered_id = if id == b"$" { stream.head().last_id } else { StreamId::parse(id)? };
    if stream.group(name).is_some() {
        let text = "BUSYGROUP Consumer Group name already exists";
        return Err(CommandError::Coded(text.into()).into());
    }
    edit(keys.with_event(EventName::XGroupCreate), key, |stream| {
        let serial = stream.new_serial();
        stream.put_group(name, Group { serial, last_delivered_id, entries_read });
        Reply::OK
    })
}

fn create_consumer(keys: &mut Keys<'_>, key: &[u8], group: Serial, name: &[u8]) -> CommandResult {
    if Stream::of(keys, key)?.consumer(group, name).is_some() {
        return Ok(Reply::Integer(0));
    }
    let now_ms = now_ms(keys);
    edit(keys, key, |stream| stream.see_consumer(group, name, now_ms, false))?;
    keys.notify(EventName::XGroupCreateConsumer, key);
    Ok(Reply::Integer(1))
}

fn delete_consumer(keys: &mut Keys<'_>, key: &[u8], group: Serial, name: &[u8]) -> CommandResult {
    let stream = Stream::of(keys, key)?;
    let Some(consumer) = stream.consumer(group, name) else { return Ok(Reply::Integer(0)) };
    let pending = stream.pending_for(group, consumer.serial, ALL).len();
    keys.budget().change(pending)?;
    edit(keys, key, |stream| stream.remove_consumer(group, name, consumer.serial))?;
    keys.notify(EventName::XGroupDelConsumer, key);
    Ok(Reply::count(pending))
}

pub(in crate::execute) fn ack(
    keys: &mut Keys<'_>,
    key: &[u8],
    group: &[u8],
    ids: EncodedArgs<'_>,
) -> CommandResult {
    let Some(group) = Stream::of(keys, key)?.group(group) else { return Ok(Reply::Integer(0)) };
    keys.budget().change(ids.len())?;
    let mut ids = ids.map(StreamId::parse).collect::<Result<Vec<_>, _>>()?;
    edit(keys, key, |stream| ids.retain(|&id| stream.remove_pending(group.serial, id)))?;
    Ok(Reply::count(ids.len()))
}

#[expect(clippy::too_many_arguments, reason = "they are the arguments of the command")]
pub(in crate::execute) fn pending(
    keys: &Keys<'_>,
    key: &[u8],
    flags: u8,
    group: &[u8],
    min_idle_ms: i64,
    start: &[u8],
    end: &[u8],
    count: i64,
    mut consumer: EncodedArgs<'_>,
) -> CommandResult {
    let (stream, budget, now_ms) = (Stream::of(keys, key)?, keys.budget(), now_ms(keys));
    let missing = || no_key_or_group(keys.name(key), group, "");
    let group = stream.group(group).ok_or_else(missing)?.serial;
    if flags & SUMMARY != 0 {
        return Ok(summary(stream, group, budget)?);
    }
    let ids = StreamId::parse_interval(start, end)?;
    let candidates: &mut dyn Iterator<Item = Pending> =
        match consumer.next().map(|name| stream.consumer(group, name)) {
            None => &mut stream.pending_in_group(group, ids),
            Some(Some(consumer)) => &mut stream.pending_for(group, consumer.serial, ids),
            Some(None) => &mut std::iter::empty(),
        };
    let mut found = Vec::new();
    while found.len() < at_most(count)
        && let Some(pending) = candidates.next()
    {
        let idle_ms = pending.delivery.idle_ms(now_ms);
        if idle_ms < min_idle_ms {
            budget.search_bytes(SKIPPED_BYTES)?;
            continue;
        }
        found.push(budget.element(Reply::Array(vec![
            pending.id.into(),
            Reply::Bulk(stream.owner_name(group, pending).to_vec()),
            Reply::Integer(idle_ms),
            Reply::Integer(pending.delivery.count),
        ]))?);
    }
    Ok(Reply::Array(found))
}

/// The number of pending entries, their least and greatest id, and how many each consumer has.
fn summary(stream: Stream<'_>, group: Serial, budget: &WorkBudget) -> Result<Reply, CommandError> {
    let all = || stream.pending_in_group(group, ALL);
    let Some((first, last)) = all().next().zip(all().next_back()) else {
        return Ok(Reply::Array(vec![Reply::Integer(0), Reply::Null, Reply::Null, Reply::Null]));
    };
    let mut owners = Vec::new();
    for (name, consumer) in stream.consumers(group) {
        budget.search_bytes(SKIPPED_BYTES + name.len())?;
        if let count @ 1.. = stream.pending_for(group, consumer.serial, ALL).len() {
            let count = Reply::Bulk(count.to_string().into_bytes());
            owners.push(budget.element(Reply::Array(vec![Reply::Bulk(name), count]))?);
        }
    }
    let count = Reply::count(all().len());
    Ok(Reply::Array(vec![count, first.id.into(), last.id.into(), Reply::Array(owners)]))
}
