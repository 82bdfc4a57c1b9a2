//! The read phase of a coordinated transaction: versions, expiries and values of keys in one shard.
//!
//! The answer to [`Op::Fetch`](crate::command::encoding::Op::Fetch) is a list: numbers, and then
//! the values that were asked for. The numbers are one string of 8 bytes each, little-endian: the
//! wall clock, the kinds of other transactions' locks, and then version and expiry of each key.
//! With the flag [`WITH_LOG_TIME`] two more follow: whether the shard has log time, and what it is.
//! Those two may be followed by [`Found::told_us`], and 0.
//!
//! After the values, each key that holds a collection has a list: the key's number, the kind, and
//! the rows. They are encoded, or a handle if the answer stays on the node, or null if they are not
//! wanted or too large to send.

use std::sync::Arc;

use crate::command::encoding::{CommandView, Op};
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::command::two_phase::{
    HAS_REPLICA, MAY_PROBE, VERIFIES, WATCHES, WITH_LOG_TIME, WITH_ROWS,
};
use crate::command::{Command, absence};
use crate::execute::carried_expiry::ShardTime;
use crate::execute::occasion::Occasion;
use crate::execute::partial_reply::PartialReply;
use crate::execute::stop::{ReadBlocked, readable};
use crate::execute::values::{FOREIGN_SLOT, Values};
use crate::execute::{REPLY_BYTES_MAX, version};
use crate::planted::{Bug, planted};
use crate::store::collection::{TreeLimits, decode_rows, encode_rows};
use crate::store::{Bucket, Collection, Item, Kind, LOG_TIME, LogClock, Store, prefetch_keys};
use crate::{Reply, Slice, SlotId};

/// Bytes of the version and the expiry of a key.
const KEY_BYTES: usize = 16;
/// Bytes of the list for a collection, beside its rows.
const COLLECTION_BYTES: usize = 32;
/// Bytes of a collection that is sent to a node with a replica, where a second fetch gets any.
const SENT_BYTES_MAX: usize = 16 << 10;

/// A key has the lock of another transaction, or the answer is tentative.
const LOCKED: u64 = 1;
/// The fetch holds locks itself, and the owner of such a lock may be waiting for them.
const CONTESTED: u64 = 2;

/// How much of a key is fetched. Each includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    #[default]
    Metadata,
    Value,
    /// The rows of a collection, unless they are many and on another node: then it is *remote*.
    Rows,
    /// The rows, wherever they are.
    Whole,
}

impl Need {
    /// What a command without parts needs of its keys.
    pub(crate) fn of(step: &CommandView<'_>) -> Self {
        match () {
            () if step.needs_rows() && step.op.needs_coordinator() && step.op != Op::Script => {
                Self::Whole
            }
            () if step.needs_rows() => Self::Rows,
            // Their strings may be in rows, which would take a second fetch.
            () if matches!(
                step.op,
                Op::BitField | Op::BitFieldRead | Op::SetRange | Op::Append
            ) =>
            {
                Self::Rows
            }
            () if step.needs_values() => Self::Value,
            () => Self::Metadata,
        }
    }
}

/// The fetched state of one key.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// Positive if the key exists. A missing key has a version too, see `Bucket::removal`.
    pub(crate) version: i64,
    /// By a log clock that shows 0: each shard has a log time of its own.
    pub(crate) expires_at: u64,
    /// Empty if it was not asked for.
    pub(crate) value: Vec<u8>,
    /// In place of `value`. It has no rows if they were not sent.
    pub(crate) collection: Option<Collection>,
    /// When its shard was read.
    pub(crate) time: ShardTime,
    /// No script that has used it was told a later `TIME`, in microseconds.
    pub(crate) told_us: u64,
    /// What was asked for.
    pub(crate) need: Need,
    /// The number of its fetch within the attempt, if that was a consistent snapshot.
    pub(crate) snapshot: Option<usize>,
    /// It was read on a follower without a round, so it may be stale, and `time` behind.
    pub(crate) is_from_follower: bool,
    /// It was fetched from the replica of this node, which need not lead.
    pub(crate) is_local: bool,
    /// It is missing, and a client's `WATCH` demands that it stays so.
    pub(crate) must_stay_absent: bool,
    /// It exists, although a pass has guessed that it is missing.
    pub(crate) was_misguessed: bool,
    /// For a remote collection: what its leader has answered last.
    pub(crate) probed: Vec<Probed>,
    /// How often it has answered.
    pub(crate) probe_count: u8,
}

impl Found {
    /// Its version as `WATCH` returns it.
    pub(super) const fn watched_version(&self) -> i64 {
        if self.version > 0 { self.version } else { absence(self.version.unsigned_abs()) }
    }

    /// The version that a commit asks for.
    pub(crate) fn condition(&self) -> i64 {
        if self.must_stay_absent { self.watched_version() } else { self.version.max(0) }
    }

    /// Whether a later read shows that the key has not changed in between.
    pub(crate) fn is_confirmed_by(&self, later: &Self) -> bool {
        (self.version..=self.version.max(0)).contains(&later.version)
    }

    /// Whether the rows of its collection were wanted, and have stayed at its leader.
    pub(super) fn is_remote(&self) -> bool {
        self.need >= Need::Rows && self.collection.as_ref().is_some_and(|it| it.is_empty())
    }
}

/// A command on a remote collection, and what it has done there.
#[derive(Debug)]
pub(crate) struct Probed {
    pub(super) command: Command,
    pub(super) reply: Reply,
    pub(super) edits: Vec<u8>,
    pub(super) events: Vec<u8>,
    pub(super) exists: bool,
    pub(super) has_grown: bool,
    pub(super) has_met_limit: bool,
}

/// The fetched state of one shard.
#[derive(Debug)]
pub(crate) struct ShardState {
    /// Unix time in milliseconds, as the shard has it.
    pub(crate) wall: u64,
    /// A key is locked, so it may lack a commit that the others show.
    pub(crate) has_locks: bool,
    /// The fetch has not waited for a lock, to avoid a deadlock.
    pub(crate) is_contested: bool,
    pub(crate) keys: Vec<Found>,
    /// Bytes of the strings and rows that were copied.
    pub(crate) bytes: usize,
}

pub(super) fn fetch(
    store: &Store,
    values: &mut Values<'_>,
    view: &CommandView<'_>,
    Occasion { now, is_local, is_tentative, mut previews, .. }: Occasion<'_>,
) -> Result<Reply, ReadBlocked> {
    let (mut numbers, mut replies) =
        (vec![now.wall(), u64::from(is_tentative) * LOCKED], vec![Reply::Null]);
    let (mut missing, mut bytes, holder) = (Vec::new(), 0, view.txn_id());
    let (mut collections, mut told_us) = (Vec::new(), 0);
    let keys: Vec<_> = view.keys().map(|key| (SlotId::of_key(key), key)).collect();
    prefetch_keys(keys.iter().filter_map(|&(slot, key)| Some((store.bucket(slot)?, slot, key))));
    numbers.reserve(2 * keys.len() + 6);
    let counted = view.counted_keys().min(keys.len());
    replies.reserve(counted);
    for (number, (slot, key)) in keys.into_iter().enumerate() {
        let Some(bucket) = store.bucket(slot) else {
            return Ok(Reply::error(FOREIGN_SLOT));
        };
        let item = match previews {
            [(at, item), rest @ ..] if *at == number => {
                previews = rest;
                item.as_ref()
            }
            _ => readable(bucket.get(key, store.clock()), now)?,
        };
        numbers[1] |= match bucket.transactions().lock(key) {
            Some(lock) if Some(lock.txn_id) == holder => 0,
            Some(lock) if holder.is_some() && lock.may_wait => LOCKED | CONTESTED,
            Some(_) => LOCKED,
            None => 0,
        };
        if view.flags & WATCHES != 0 {
            bucket.watch(key);
        }
        numbers.extend(match item {
            Some(item) => [version(Some(item)).cast_unsigned(), fetched_expiry(item, now)],
            None if planted(Bug::MissingKeyUnversioned) => [0, 0],
            None => [bucket.removal(key).get().wrapping_neg(), 0],
        });
        bytes += KEY_BYTES;
        told_us = store.told_times.get(key, now.wall()).max(told_us);
        if number < counted {
            bytes += item.map_or(0, |item| item.value().len());
            let reply = item.map_or(Ok(Reply::Null), |item| values.reply(item));
            replies.push(reply.unwrap_or_else(|wanted| {
                missing.push((replies.len(), wanted));
                Reply::Null
            }));
        }
        if view.flags & (WITH_ROWS | VERIFIES) != VERIFIES
            && let Some(collection) = item.and_then(|item| item.value().collection())
        {
            let rows = match number < counted && view.flags & WITH_ROWS != 0 {
                true if is_local => Reply::Value(Slice::of_object(Arc::new(collection.clone()))),
                true => encoded_rows(collection, view.flags),
                false => Reply::Null,
            };
            bytes += COLLECTION_BYTES + rows.bytes();
            let kind = Reply::Integer(collection.kind() as i64);
            collections.push(Reply::Array(vec![Reply::count(number), kind, rows]));
        }
        if bytes > effective(REPLY_BYTES_MAX) {
            return Err(ReadBlocked::Large);
        }
    }
    if view.flags & WITH_LOG_TIME != 0 {
        numbers.extend([now.ahead.is_some().into(), now.log]);
    } else if told_us > 0 {
        numbers.extend([0, 0]);
    }
    if told_us > 0 {
        numbers.extend([told_us, 0]);
    }
    replies[0] = Reply::Bulk(numbers.into_iter().flat_map(u64::to_le_bytes).collect());
    replies.append(&mut collections);
    PartialReply::of_list(replies, missing).map_err(ReadBlocked::Cold)
}

/// The answer to a fetch that shows no key, and that its coordinator takes for a conflict.
pub(crate) fn contested(fetch: &CommandView<'_>) -> Reply {
    let numbers = [0, LOCKED | CONTESTED].into_iter().chain(fetch.keys().flat_map(|_| [0, 0]));
    Reply::Array(vec![Reply::Bulk(numbers.flat_map(u64::to_le_bytes).collect())])
}

/// See [`Found::expires_at`].
pub(crate) fn fetched_expiry(item: &Item, now: LogClock) -> u64 {
    match item.expires_at & LOG_TIME {
        0 => item.expires_at,
        _ => LOG_TIME | now.left(item.expires_at),
    }
}

/// Answers an [`Op::Rows`](crate::command::encoding::Op::Rows): the next rows, the number of all,
/// and until when fields are hidden, if any are. Null if the key has another version by now.
pub(super) fn rows(bucket: &Bucket, values: &mut Values<'_>, view: &CommandView<'_>) -> Reply {
    let item = bucket.peek(view.key()).filter(|&item| version(Some(item)) == view.number(1));
    let first = usize::try_from(view.number(2)).unwrap_or(usize::MAX);
    let collection = item.and_then(|item| item.value().collection());
    let Some(collection) = collection.filter(|it| first < it.len()) else { return Reply::Null };
    let mut rows = Vec::new();
    let next = encode_rows(collection, first, 4 * StepLimits::current().piece_bytes, &mut rows);
    values.work += (next - first) as u64;
    let hidden = Some(collection.hidden_until().cast_signed()).filter(|&at_ms| at_ms != 0);
    let parts = [Reply::Bulk(rows), Reply::count(collection.len())];
    Reply::Array(parts.into_iter().chain(hidden.map(Reply::Integer)).collect())
}

/// The rows for a coordinator on another node; null if they are too large, or would show
/// hidden fields.
fn encoded_rows(collection: &Collection, flags: u8) -> Reply {
    let small_bytes = TreeLimits::current().fetch_bytes;
    let bytes_max = match flags {
        _ if flags & HAS_REPLICA != 0 => SENT_BYTES_MAX.min(small_bytes),
        _ if flags & MAY_PROBE != 0 => small_bytes,
        _ => REPLY_BYTES_MAX,
    };
    if collection.packed_bytes() > effective(bytes_max) || collection.hidden_until() != 0 {
        return Reply::Null;
    }
    let mut rows = Vec::with_capacity(collection.packed_bytes());
    encode_rows(collection, 0, usize::MAX, &mut rows);
    Reply::Bulk(rows)
}

impl ShardState {
    /// Reads the answer for `count` keys. The error is the reply to the client.
    pub(crate) fn parse(reply: Reply, count: usize) -> Result<Self, Reply> {
        let Reply::Array(mut replies) = reply else { return Err(reply) };
        let other_version = || Reply::error("ERR a node of another version answers");
        let collections =
            replies.split_off(replies.partition_point(|it| !matches!(it, Reply::Array(_))));
        let mut strings = replies.into_iter().map(|reply| match reply {
            Reply::Bulk(bytes) => Ok(bytes),
            Reply::Value(slice) => Ok(slice.bytes().to_vec()),
            Reply::Null => Ok(Vec::new()),
            other => Err(other),
        });
        let mut next = || strings.next().unwrap_or(Ok(Vec::new()));
        let numbers = next()?;
        let pairs = numbers.as_chunks::<8>().0.as_chunks::<2>().0;
        let mut pairs = pairs.iter().map(|pair| pair.map(u64::from_le_bytes));
        let Some([wall, locks]) = pairs.next().filter(|_| pairs.len() >= count) else {
            return Err(other_version());
        };
        let log = pairs.clone().nth(count).and_then(|[has_log, log]| (has_log != 0).then_some(log));
        let time = ShardTime { wall, log };
        let told_us = pairs.clone().nth(count + 1).map_or(0, |[told_us, _]| told_us);
        let (mut keys, mut bytes) = (Vec::with_capacity(count), 0);
        for [version, expires_at] in pairs.take(count) {
            let (version, value) = (version.cast_signed(), next()?);
            bytes += value.len();
            keys.push(Found { version, expires_at, value, time, told_us, ..Found::default() });
        }
        let (has_locks, is_contested) = (locks != 0, locks & CONTESTED != 0);
        let mut state = Self { wall, has_locks, is_contested, keys, bytes };
        let added = collections.into_iter().try_for_each(|it| state.add_collection(it));
        added.map(|()| state).ok_or_else(other_version)
    }

    /// Whether one of the first `count` keys has a collection whose rows were not sent.
    pub(crate) fn lacks_rows(&self, count: usize) -> bool {
        self.keys[..count].iter().filter_map(|it| it.collection.as_ref()).any(|it| it.is_empty())
    }

    fn add_collection(&mut self, reply: Reply) -> Option<()> {
        let Reply::Array(fields) = reply else { return None };
        let [Reply::Integer(number), Reply::Integer(kind), rows] =
            <[_; 3]>::try_from(fields).ok()?
        else {
            return None;
        };
        let kind = Kind::from_code(u8::try_from(kind).ok()?)?;
        let collection = match rows {
            Reply::Value(handle) => Arc::unwrap_or_clone(handle.into_object()?),
            Reply::Bulk(rows) => {
                self.bytes += rows.len();
                Collection::from_rows(kind, decode_rows(&rows)?)
            }
            _ => Collection::new(kind),
        };
        self.keys.get_mut(usize::try_from(number).ok()?)?.collection = Some(collection);
        Some(())
    }
}
