//! `XREAD` and `XREADGROUP`, which read several streams at once.

use std::collections::{BTreeMap, BTreeSet};

use super::edit::{StreamEditor, edit_as_consumer};
use super::lag::History;
use super::page::Quota;
use super::rows::{Delivery, Entry, Group, Pending};
use super::view::{Stream, after};
use super::{list, no_key_or_group, now_ms};
use crate::Reply;
use crate::command::error::CommandError;
use crate::command::flags::stream::{LAST_ENTRY, LAST_IDS, NO_ACK};
use crate::command::stream_id::StreamId;
use crate::execute::keys::Keys;
use crate::execute::operands::Pairs;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::work_budget::WorkBudget;
use crate::store::Collection;

/// So many bytes of names count as one more changed element.
const NAME_BYTES_PER_CHANGE: usize = 128;
/// A name is in two rows, in one of them escaped, and a coordinator has those again as edits.
const NAME_COPIES: usize = 6;

const ONLY_IN_GROUP: &str = "The > ID can be specified only when calling XREADGROUP using the \
    GROUP <group> <consumer> option.";
const NOT_IN_GROUP: &str = "The $ ID is meaningless in the context of XREADGROUP: you want to read \
    the history of this consumer by specifying a proper ID, or use the > ID to get new messages. \
    The $ ID would just return an empty result set.";

pub(in crate::execute) fn read(
    keys: &Keys<'_>,
    flags: u8,
    count: i64,
    streams: Pairs<'_>,
) -> CommandResult {
    let asked = (flags, count, streams.clone().count());
    Quota::plan(asked, keys.budget(), |quota| read_within(keys, flags, quota, streams.clone()))
}

fn read_within(keys: &Keys<'_>, flags: u8, mut quota: Quota, streams: Pairs<'_>) -> CommandResult {
    let (budget, mut found, mut last_ids) = (keys.budget(), Vec::new(), Vec::new());
    for (key, id) in streams {
        let stream = Stream::of(keys, key)?;
        budget.search(key)?;
        if flags & LAST_IDS != 0 {
            last_ids.push(stream.head().last_id.into());
        }
        let last_seen = match id.bytes {
            b"$" => continue,
            b"+" if flags & LAST_ENTRY != 0 => {
                let last = stream.entries(after(StreamId::ZERO)).next_back();
                last.map_or(StreamId::ZERO, |entry| entry.id.previous())
            }
            b">" => return Err(CommandError::other(ONLY_IN_GROUP).into()),
            id => StreamId::parse(id)?,
        };
        let entries = || stream.entries(after(last_seen));
        let entries = entries().take(quota.take(keys.name(key), entries().map(Entry::reply)));
        if entries.len() > 0 {
            found.push((budget.bulk(keys.name(key))?, list(budget, entries.map(Entry::reply))?));
        }
    }
    Ok(if found.is_empty() && flags & LAST_IDS != 0 {
        Reply::Array(last_ids)
    } else {
        reply(found)
    })
}

pub(in crate::execute) fn read_group(
    keys: &mut Keys<'_>,
    group: &[u8],
    consumer: &[u8],
    flags: u8,
    count: i64,
    streams: Pairs<'_>,
) -> CommandResult {
    let is_acknowledged = flags & NO_ACK == 0;
    let reader = Reader { group, consumer, is_acknowledged, now_ms: now_ms(keys) };
    let asked = (flags, count, streams.clone().count());
    let (plans, reply) =
        Quota::plan(asked, keys.budget(), |quota| reader.plan(keys, quota, streams.clone()))?;
    for (key, plan) in plans {
        let consumer = (plan.group.serial, consumer);
        edit_as_consumer(keys, key, consumer, |stream| reader.apply(stream, &plan))?;
    }
    Ok(reply)
}

/// The id after which a consumer reads its pending entries again; `None` if it wants new ones.
fn history_start(id: &[u8]) -> Result<Option<StreamId>, CommandError> {
    match id {
        b"$" => Err(CommandError::other(NOT_IN_GROUP)),
        b">" => Ok(None),
        // Redis takes the greatest id for `>`.
        id => Ok(Some(StreamId::parse(id)?).filter(|&id| id != StreamId::MAX)),
    }
}

/// The reply for a pending entry that was deleted.
fn deleted(id: StreamId) -> Reply {
    Reply::Array(vec![id.into(), Reply::Null])
}

fn reply(found: Vec<(Reply, Reply)>) -> Reply {
    if found.is_empty() { Reply::Null } else { Reply::Map(found) }
}

/// The number of entries after an id.
pub(in crate::execute) fn count_after(rows: &Collection, id: StreamId) -> usize {
    Stream(rows).entries(after(id)).len()
}

/// The number of entries that a group has not had yet; `None` if there is no such group.
pub(in crate::execute) fn count_undelivered(rows: &Collection, group: &[u8]) -> Option<usize> {
    Some(count_after(rows, Stream(rows).group(group)?.last_delivered_id))
}

/// The arguments of an `XREADGROUP` that hold for all its streams.
struct Reader<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    /// Entries stay pending until `XACK`.
    is_acknowledged: bool,
    now_ms: i64,
}

/// The changes of one stream. If the command names it again, that read must see them.
struct Plan {
    group: Group,
    deliveries: BTreeMap<StreamId, Delivery>,
    /// A new entry becomes pending.
    is_active: bool,
}

impl Plan {
    const fn new(group: Group) -> Self {
        Self { group, deliveries: BTreeMap::new(), is_active: false }
    }

    fn delivery(&self, stream: Stream<'_>, id: StreamId) -> Option<Delivery> {
        let stored = || stream.pending(self.group.serial, id).map(|pending| pending.delivery);
        self.deliveries.get(&id).copied().or_else(stored)
    }
}

impl Reader<'_> {
    /// Returns the changes of each stream, and the reply.
    fn plan<'k>(
        &self,
        keys: &Keys<'_>,
        mut quota: Quota,
        streams: Pairs<'k>,
    ) -> Result<(BTreeMap<&'k [u8], Plan>, Reply), Stop> {
        let (budget, mut plans, mut found) = (keys.budget(), BTreeMap::new(), Vec::new());
        for (key, id) in streams {
            let (stream, name) = (Stream::of(keys, key)?, keys.name(key));
            let missing = || no_key_or_group(name, self.group, " in XREADGROUP with GROUP option");
            let group = stream.group(self.group).ok_or_else(missing)?;
            // The names are sent once, and written to each stream.
            budget.change(1 + (self.group.len() + self.consumer.len()) / NAME_BYTES_PER_CHANGE)?;
            budget.hold(NAME_COPIES * (self.group.len() + self.consumer.len()))?;
            let plan = plans.entry(key).or_insert_with(|| Plan::new(group));
            let entries = if let Some(last_seen) = history_start(id.bytes)? {
                let pending = self.pending(stream, group, last_seen).into_iter().flatten();
                let show = |id| stream.entry(id).map_or_else(|| deleted(id), Entry::reply);
                match quota.take(name, pending.map(show)) {
                    // An empty list would say that nothing is pending.
                    0 => None,
                    count => Some(self.plan_history(stream, (last_seen, count), plan, budget)?),
                }
            } else {
                let new = stream.entries(after(plan.group.last_delivered_id));
                self.plan_new(stream, quota.take(name, new.map(Entry::reply)), plan, budget)?
            };
            if let Some(entries) = entries {
                found.push((budget.bulk(name)?, entries));
            }
        }
        Ok((plans, reply(found)))
    }

    /// The ids of the consumer's pending entries after `last_seen`; `None` for a new consumer.
    fn pending(
        &self,
        stream: Stream<'_>,
        group: Group,
        last_seen: StreamId,
    ) -> Option<impl ExactSizeIterator<Item = StreamId>> {
        let consumer = stream.consumer(group.serial, self.consumer)?;
        Some(stream.pending_for(group.serial, consumer.serial, after(last_seen)).map(|it| it.id))
    }

    /// Returns the entries that the group has not had yet; `None` if there are none.
    fn plan_new(
        &self,
        stream: Stream<'_>,
        count: usize,
        plan: &mut Plan,
        budget: &WorkBudget,
    ) -> Result<Option<Reply>, CommandError> {
        let entries = stream.entries(after(plan.group.last_delivered_id)).take(count);
        if entries.len() == 0 {
            return Ok(None);
        }
        if self.is_acknowledged {
            budget.change(entries.len())?;
            plan.is_active = true;
        }
        let history = History::of(stream);
        let deliver = |entry: Entry<'_>| {
            history.advance(&mut plan.group, entry.id);
            if self.is_acknowledged {
                plan.deliveries.insert(entry.id, Delivery::first(self.now_ms));
            }
            entry.reply()
        };
        list(budget, entries.map(deliver)).map(Some)
    }

    /// Returns the consumer's pending entries after `last_seen`.
    fn plan_history(
        &self,
        stream: Stream<'_>,
        (last_seen, count): (StreamId, usize),
        plan: &mut Plan,
        budget: &WorkBudget,
    ) -> Result<Reply, CommandError> {
        let planned = plan.deliveries.range(after(last_seen)).take(count);
        let mut ids: BTreeSet<_> = planned.map(|(&id, _)| id).collect();
        budget.change(ids.len())?;
        if let Some(stored) = self.pending(stream, plan.group, last_seen) {
            budget.change(stored.len().min(count))?;
            ids.extend(stored.take(count));
        }
        let deliver = |id| match stream.entry(id).zip(plan.delivery(stream, id)) {
            Some((entry, before)) => {
                plan.deliveries.insert(id, before.repeated(self.now_ms));
                entry.reply()
            }
            None => deleted(id),
        };
        list(budget, ids.into_iter().take(count).map(deliver))
    }

    fn apply(&self, stream: &mut StreamEditor<'_, '_>, plan: &Plan) {
        let group = plan.group.serial;
        stream.put_group(self.group, plan.group);
        let consumer = stream.see_consumer(group, self.consumer, self.now_ms, plan.is_active);
        for (&id, &delivery) in &plan.deliveries {
            stream.put_pending(group, Pending { id, consumer, delivery });
        }
    }
}
