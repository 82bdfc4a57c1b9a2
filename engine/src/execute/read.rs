//! What reads answer: a function of the store, and of the disk where a value is not in memory.

use std::mem;
use std::ops::Range;

use crate::command::encoding::{Op, View, ttl};
use crate::execute::derived;
use crate::execute::fetch;
use crate::execute::keys::Keys;
use crate::execute::values::{FOREIGN_SLOT, Values};
use crate::store::{Item, LogClock, Store};
use crate::values::located::Wanted;
use crate::{Reply, Slice};

/// Bytes of values in one reply: what one frame between nodes holds beside the framing of a million
/// values.
pub(crate) const REPLY_BYTES_MAX: usize = 15 << 20;

/// What a read saw of its keys, but for values that must be read from the disk. They are put in
/// later, whatever has become of the keys by then: if the read looked again, one of the same
/// connection that was sent behind it could have seen an older state.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PartialReply {
    /// [`Reply::Null`] stands for each value that is missing.
    reply: Reply,
    /// Only this much of the value is wanted.
    part: Option<Range<usize>>,
    /// The encoded read, if its reply is computed from the value.
    derived: Option<Box<[u8]>>,
    /// The indexes in a list of what is missing; a single value is at 0.
    missing: Vec<(usize, Wanted)>,
}

impl PartialReply {
    /// A list, in which null stands for the values that are `missing`.
    pub(super) fn of_list(
        replies: Vec<Reply>,
        missing: Vec<(usize, Wanted)>,
    ) -> Result<Reply, ReadBlocked> {
        let reply = Reply::Array(replies);
        if missing.is_empty() {
            return Ok(reply);
        }
        Err(ReadBlocked::Cold(Self { reply, part: None, derived: None, missing }))
    }

    /// Takes out what is to be read.
    pub(crate) fn take_missing(&mut self) -> Vec<(usize, Wanted)> {
        mem::take(&mut self.missing)
    }

    /// A value has been read.
    pub(crate) fn put(&mut self, at: usize, value: Slice) {
        if let Some(command) = self.derived.take() {
            let view = View::parse(&command).expect("it was checked before");
            self.reply = derived::answer(&view, Some(value.bytes()));
            return;
        }
        let value = match self.part.take() {
            Some(part) => value.part(part),
            None => value,
        };
        match &mut self.reply {
            Reply::Array(replies) => replies[at] = Reply::Value(value),
            reply => *reply = Reply::Value(value),
        }
    }

    /// The answer, once nothing is missing.
    pub(crate) fn into_reply(self) -> Reply {
        self.reply
    }
}

/// Why a read cannot be answered yet.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ReadBlocked {
    /// A key is past its expiry now, but not by the log clock, which must move first.
    ClockBehind,
    /// Not all values are in memory.
    Cold(PartialReply),
    /// The bytes of a value are unknown here for now, see [`crate::group::missing_values`].
    ValueMissing,
}

/// Answers a read when it is `now`.
pub(crate) fn read(
    store: &Store,
    values: &mut Values<'_>,
    view: &View<'_>,
    now: LogClock,
) -> Result<Reply, ReadBlocked> {
    if view.op == Op::Fetch {
        return fetch::fetch(store, values, view, now);
    }
    let Some(bucket) = store.bucket(view.slot) else {
        return Ok(Reply::error(FOREIGN_SLOT));
    };
    if view.op == Op::Recall {
        let (tag, fingerprint) = view.recalled_tag();
        let saved = bucket.sessions().recall(tag, fingerprint);
        return Ok(saved.map_or(Reply::Null, |reply| Reply::Array(vec![reply])));
    }
    read_bucket(bucket, store.clock(), values, view, now)
}

/// The same on one bucket, when the log clock shows `clock`.
pub(super) fn read_bucket(
    bucket: &impl Keys,
    clock: LogClock,
    values: &mut Values<'_>,
    view: &View<'_>,
    now: LogClock,
) -> Result<Reply, ReadBlocked> {
    let get = |key: &[u8]| readable(bucket.get(key, clock), now);
    let cold_part = |wanted, part| {
        let (derived, missing) =
            (view.op.is_derived().then(|| view.bytes().into()), vec![(0, wanted)]);
        ReadBlocked::Cold(PartialReply { reply: Reply::Null, part, derived, missing })
    };
    let cold = |wanted| cold_part(wanted, None);
    let one = || get(view.key());
    Ok(match view.op {
        Op::Get => match one()? {
            Some(item) => values.reply(item).map_err(cold)?,
            None => Reply::Null,
        },
        Op::StrLen => Reply::count(one()?.map_or(0, |item| item.value.len())),
        Op::Type => Reply::Status(if one()?.is_some() { "string" } else { "none" }),
        Op::Exists => {
            let mut found = 0;
            for key in view.keys() {
                found += usize::from(get(key)?.is_some());
            }
            Reply::count(found)
        }
        Op::MGet => {
            let (mut replies, mut missing, mut bytes) = (Vec::new(), Vec::new(), 0);
            for key in view.keys() {
                let item = get(key)?;
                bytes += item.map_or(0, |item| item.value.len());
                if bytes > REPLY_BYTES_MAX {
                    return Ok(too_long());
                }
                let reply = item.map_or(Ok(Reply::Null), |item| values.reply(item));
                replies.push(reply.unwrap_or_else(|wanted| {
                    missing.push((replies.len(), wanted));
                    Reply::Null
                }));
            }
            PartialReply::of_list(replies, missing)?
        }
        Op::GetRange => match one()? {
            Some(item) => {
                let range = range_of(item.value.len(), view.number(1), view.number(2));
                let value = values.reply(item);
                match value.map_err(|wanted| cold_part(wanted, Some(range.clone())))? {
                    Reply::Value(slice) => Reply::Value(slice.part(range)),
                    Reply::Bulk(bytes) => Reply::Bulk(bytes[range].to_vec()),
                    other => other,
                }
            }
            None => Reply::Bulk(Vec::new()),
        },
        op if op.is_derived() => match one()? {
            Some(item) => {
                values.derive(item, |value| derived::answer(view, Some(value))).map_err(cold)?
            }
            None => derived::answer(view, None),
        },
        Op::Describe => one()?.map_or(Reply::Null, |item| derived::description(view.flags, item)),
        Op::Ttl => match one()? {
            None => Reply::Integer(-2),
            Some(item) if item.expires_at == 0 => Reply::Integer(-1),
            Some(item) => time_to_live(item.expires_at, view.flags, now),
        },
        Op::Version => {
            let versions = view.keys().map(|key| Ok(Reply::Integer(version(get(key)?))));
            Reply::Array(versions.collect::<Result<_, ReadBlocked>>()?)
        }
        _ => Reply::error("ERR not a read"),
    })
}

/// An item that lives by the log clock, if a read may show it `now`.
pub(super) fn readable(item: Option<&Item>, now: LogClock) -> Result<Option<&Item>, ReadBlocked> {
    match item {
        Some(item) if item.is_expired(now) => Err(ReadBlocked::ClockBehind),
        Some(item) if item.value.is_missing() => Err(ReadBlocked::ValueMissing),
        found => Ok(found),
    }
}

/// The values that a command needs exceed [`REPLY_BYTES_MAX`].
fn too_long() -> Reply {
    Reply::error(format!(
        "ERR the values of these keys are too long for one reply, which holds {REPLY_BYTES_MAX} \
         bytes of them; ask for fewer keys at once"
    ))
}

/// The entry that changed a key last; 0 if there is no such key.
pub(crate) fn version(item: Option<&Item>) -> i64 {
    item.map_or(0, |item| item.version.get().cast_signed())
}

/// The part that Redis' `GETRANGE` gives of a value: both ends are inclusive, negative ones count
/// from the end.
fn range_of(len: usize, start: i64, end: i64) -> Range<usize> {
    let len = i64::try_from(len).unwrap_or(i64::MAX);
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let from_end = |n: i64| if n < 0 { len.saturating_add(n).max(0) } else { n };
    let (start, end) = (from_end(start), from_end(end).min(len - 1));
    if len == 0 || start > end {
        return 0..0;
    }
    let index = |n: i64| usize::try_from(n).expect("within the value");
    index(start)..index(end) + 1
}

fn time_to_live(expires_at: u64, flags: u8, now: LogClock) -> Reply {
    let is_absolute = flags & ttl::ABSOLUTE != 0;
    let shown = if is_absolute { now.unix(expires_at) } else { now.left(expires_at) };
    let shown = if flags & ttl::MILLIS != 0 { shown } else { shown.saturating_add(500) / 1000 };
    Reply::Integer(i64::try_from(shown).unwrap_or(i64::MAX))
}
