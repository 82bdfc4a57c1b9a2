//! `XCLAIM` and `XAUTOCLAIM`, which hand pending entries to another consumer.

use std::collections::BTreeMap;
use std::iter::Peekable;

use super::edit::edit_as_consumer;
use super::rows::{Delivery, Entry, Group, Pending};
use super::view::Stream;
use super::{SKIPPED_BYTES, at_most, list, no_key_or_group, now_ms};
use crate::Reply;
use crate::command::encoding::EncodedArgs;
use crate::command::error::{CommandError, excerpt};
use crate::command::flags::stream::JUST_ID;
use crate::command::parse_integer;
use crate::command::stream_id::StreamId;
use crate::execute::keys::Keys;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::work_budget::WorkBudget;
use crate::planted::{Bug, planted};

/// `XAUTOCLAIM` looks at so many pending entries for each one that it may claim.
const ATTEMPTS_PER_CLAIM: usize = 10;

/// `rest` has the ids and then the options, as the client has sent them.
pub(in crate::execute) fn claim(
    keys: &mut Keys<'_>,
    key: &[u8],
    group: &[u8],
    consumer: &[u8],
    min_idle: &[u8],
    rest: EncodedArgs<'_>,
) -> CommandResult {
    let (stream, budget) = (Stream::of(keys, key)?, keys.budget());
    let mut plan = Plan::new(keys, key, group)?;
    plan.min_idle_ms = number(min_idle, "min-idle-time")?;
    let (mut rest, mut ids) = (rest.peekable(), Vec::new());
    while let Some(id) = rest.peek().and_then(|text| StreamId::parse(text).ok()) {
        ids.push(id);
        rest.next();
    }
    plan.take_options(rest)?;
    budget.change(ids.len())?;
    for id in ids {
        let stored = stream.pending(plan.group.serial, id).map(|pending| pending.delivery);
        match stream.entry(id) {
            Some(entry) => plan.consider(entry, stored, budget)?,
            None => plan.deleted.push(id),
        }
    }
    plan.apply(keys, key, group, consumer)
}

#[expect(clippy::too_many_arguments, reason = "they are the arguments of the command")]
pub(in crate::execute) fn auto_claim(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    group: &[u8],
    consumer: &[u8],
    min_idle_ms: i64,
    start: &[u8],
    count: i64,
) -> CommandResult {
    let (stream, budget, count) = (Stream::of(keys, key)?, keys.budget(), at_most(count));
    let is_just_id = flags & JUST_ID != 0;
    let mut plan = Plan { min_idle_ms, is_just_id, ..Plan::new(keys, key, group)? };
    let ids = StreamId::parse_start(start)?..=StreamId::MAX;
    let (mut cursor, attempts) = (StreamId::ZERO, count.saturating_mul(ATTEMPTS_PER_CLAIM));
    for (attempt, pending) in stream.pending_in_group(plan.group.serial, ids).enumerate() {
        if attempt == attempts || plan.replies.len() + plan.deleted.len() == count {
            cursor = pending.id;
            break;
        }
        budget.search_bytes(SKIPPED_BYTES)?;
        match stream.entry(pending.id) {
            Some(entry) => plan.consider(entry, Some(pending.delivery), budget)?,
            None => plan.deleted.push(pending.id),
        }
    }
    budget.change(plan.replies.len() + plan.deleted.len())?;
    let deleted = list(budget, plan.deleted.iter().map(|&id| id.into()))?;
    Ok(Reply::Array(vec![cursor.into(), plan.apply(keys, key, group, consumer)?, deleted]))
}

/// The terms of a claim, and what it is going to change.
struct Plan {
    group: Group,
    now_ms: i64,
    min_idle_ms: i64,
    /// The new delivery time of claimed entries.
    delivered_ms: i64,
    /// Their new delivery count, if the client dictates it.
    retry_count: Option<i64>,
    /// An entry that is not pending is claimed too.
    is_forced: bool,
    /// The reply has only ids, which does not count as a delivery.
    is_just_id: bool,
    claimed: BTreeMap<StreamId, Delivery>,
    replies: Vec<Reply>,
    /// Ids without an entry, which stop being pending.
    deleted: Vec<StreamId>,
}

impl Plan {
    fn new(keys: &Keys<'_>, key: &[u8], group: &[u8]) -> Result<Self, Stop> {
        let missing = || no_key_or_group(keys.name(key), group, "");
        Ok(Self {
            group: Stream::of(keys, key)?.group(group).ok_or_else(missing)?,
            now_ms: now_ms(keys),
            min_idle_ms: 0,
            delivered_ms: now_ms(keys),
            retry_count: None,
            is_forced: false,
            is_just_id: false,
            claimed: BTreeMap::new(),
            replies: Vec::new(),
            deleted: Vec::new(),
        })
    }

    /// Parses the options of `XCLAIM`.
    fn take_options(&mut self, mut args: Peekable<EncodedArgs<'_>>) -> Result<(), CommandError> {
        let mut last_id = StreamId::ZERO;
        while let Some(option) = args.next() {
            let is = |word: &str| option.eq_ignore_ascii_case(word.as_bytes());
            let mut value_of = |word| args.next_if(|_| is(word));
            if is("force") {
                self.is_forced = true;
            } else if is("justid") {
                self.is_just_id = true;
            } else if let Some(text) = value_of("idle") {
                self.delivered_ms = self.now_ms.saturating_sub(number(text, "IDLE option")?);
            } else if let Some(text) = value_of("time") {
                self.delivered_ms = number(text, "TIME option")?;
            } else if let Some(text) = value_of("retrycount") {
                self.retry_count = Some(number(text, "RETRYCOUNT option")?).filter(|&n| n >= 0);
            } else if let Some(text) = value_of("lastid") {
                last_id = StreamId::parse(text)?;
            } else {
                let text = format!("Unrecognized XCLAIM option '{}'", excerpt(option));
                return Err(CommandError::other(text));
            }
        }
        // An impossible time is no error: the client's clock may differ from ours. While expiry is
        // held ours shows 0, and the time is that of a delivery in Redis.
        let is_held = self.now_ms == 0 && !planted(Bug::DeliveryTimesBecomeZero);
        if self.delivered_ms < 0 || (self.delivered_ms > self.now_ms && !is_held) {
            self.delivered_ms = self.now_ms;
        }
        self.group.last_delivered_id = self.group.last_delivered_id.max(last_id);
        Ok(())
    }

    /// Claims an entry if the terms allow it. `stored` is its delivery before this command.
    fn consider(
        &mut self,
        entry: Entry<'_>,
        stored: Option<Delivery>,
        budget: &WorkBudget,
    ) -> Result<(), CommandError> {
        let before = match self.claimed.get(&entry.id).copied().or(stored) {
            Some(before) if before.idle_ms(self.now_ms) >= self.min_idle_ms => before,
            None if self.is_forced => Delivery::first(self.now_ms),
            _ => return Ok(()),
        };
        let counted = before.count.saturating_add(i64::from(!self.is_just_id));
        let count = self.retry_count.unwrap_or(counted);
        self.claimed.insert(entry.id, Delivery { at_ms: self.delivered_ms, count });
        let reply = if self.is_just_id { entry.id.into() } else { entry.reply() };
        self.replies.push(budget.element(reply)?);
        Ok(())
    }

    /// Makes the changes, and returns the list of what was claimed.
    fn apply(
        self,
        keys: &mut Keys<'_>,
        key: &[u8],
        group_name: &[u8],
        consumer: &[u8],
    ) -> CommandResult {
        let (group, is_active) = (self.group.serial, !self.claimed.is_empty());
        edit_as_consumer(keys, key, (group, consumer), |stream| {
            stream.put_group(group_name, self.group);
            let consumer = stream.see_consumer(group, consumer, self.now_ms, is_active);
            for id in self.deleted {
                stream.remove_pending(group, id);
            }
            for (id, delivery) in self.claimed {
                stream.put_pending(group, Pending { id, consumer, delivery });
            }
            Reply::Array(self.replies)
        })
    }
}

fn number(text: &[u8], what: &str) -> Result<i64, CommandError> {
    let invalid = || CommandError::other(format!("Invalid {what} argument for XCLAIM"));
    parse_integer(text).ok_or_else(invalid)
}
