//! The read phase of a coordinated transaction: versions, expiries and values of keys in one shard.
//!
//! The answer to [`Op::Fetch`](crate::command::encoding::Op::Fetch) is a list: numbers, and then
//! the values that were asked for. The numbers are one string of 8 bytes each, little-endian: the
//! wall clock, whether a key is locked, and then version and expiry of each key. With the flag
//! [`WITH_LOG_TIME`] two more follow: whether the shard has log time, and what it is.

use crate::command::encoding::CommandView;
use crate::command::two_phase::WITH_LOG_TIME;
use crate::execute::carried_expiry::ShardTime;
use crate::execute::partial_reply::PartialReply;
use crate::execute::stop::{ReadBlocked, readable};
use crate::execute::values::{FOREIGN_SLOT, Values};
use crate::execute::{REPLY_BYTES_MAX, version};
use crate::planted::{Bug, planted};
use crate::store::{LOG_TIME, LogClock, Store};
use crate::{Reply, SlotId};

/// Bytes of the version and the expiry of a key.
const KEY_BYTES: usize = 16;

/// The fetched state of one key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    /// Positive if the key exists. A missing key has a version too, see `Bucket::removal`.
    pub(crate) version: i64,
    /// By a log clock that shows 0: each shard has a log time of its own.
    pub(crate) expires_at: u64,
    /// Empty if it was not asked for.
    pub(crate) value: Vec<u8>,
    /// When its shard was read.
    pub(crate) time: ShardTime,
}

/// The fetched state of one shard.
#[derive(Debug)]
pub(crate) struct ShardState {
    /// Unix time in milliseconds, as the shard has it.
    pub(crate) wall: u64,
    /// A key is locked, so it may lack a commit that the others show.
    pub(crate) has_locks: bool,
    pub(crate) keys: Vec<Found>,
}

pub(super) fn fetch(
    store: &Store,
    values: &mut Values<'_>,
    view: &CommandView<'_>,
    now: LogClock,
) -> Result<Reply, ReadBlocked> {
    let (mut numbers, mut replies) = (vec![now.wall(), 0], vec![Reply::Null]);
    let (mut missing, mut bytes, holder) = (Vec::new(), 0, view.txn_id());
    for (number, key) in view.keys().enumerate() {
        let Some(bucket) = store.bucket(SlotId::of_key(key)) else {
            return Ok(Reply::error(FOREIGN_SLOT));
        };
        let item = readable(bucket.get(key, store.clock()), now)?;
        let lock = bucket.transactions().lock(key);
        numbers[1] |= u64::from(lock.is_some_and(|lock| Some(lock.txn_id) != holder));
        numbers.extend(match item {
            Some(item) if item.expires_at & LOG_TIME != 0 => {
                [item.version.get(), LOG_TIME | now.left(item.expires_at)]
            }
            Some(item) => [version(Some(item)).cast_unsigned(), item.expires_at],
            None if planted(Bug::MissingKeyUnversioned) => [0, 0],
            None => [bucket.removal(key).get().wrapping_neg(), 0],
        });
        bytes += KEY_BYTES;
        if number < view.counted_keys() {
            bytes += item.map_or(0, |item| item.value.len());
            let reply = item.map_or(Ok(Reply::Null), |item| values.reply(item));
            replies.push(reply.unwrap_or_else(|wanted| {
                missing.push((replies.len(), wanted));
                Reply::Null
            }));
        }
        if bytes > REPLY_BYTES_MAX {
            return Ok(too_long_to_fetch());
        }
    }
    if view.flags & WITH_LOG_TIME != 0 {
        numbers.extend([now.ahead.is_some().into(), now.log]);
    }
    replies[0] = Reply::Bulk(numbers.into_iter().flat_map(u64::to_le_bytes).collect());
    PartialReply::of_list(replies, missing).map_err(ReadBlocked::Cold)
}

/// The values that a coordinator needs exceed [`REPLY_BYTES_MAX`], whatever its reply would be.
pub(crate) fn too_long_to_fetch() -> Reply {
    Reply::Error(format!(
        "ERR the values of these keys are too long together: a command may read {REPLY_BYTES_MAX} \
         bytes, counting {KEY_BYTES} more for each key, and was not executed; use fewer keys"
    ))
}

impl ShardState {
    /// Reads the answer for `count` keys. The error is the reply to the client.
    pub(crate) fn parse(reply: Reply, count: usize) -> Result<Self, Reply> {
        let Reply::Array(replies) = reply else { return Err(reply) };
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
        let Some([wall, has_locks]) = pairs.next().filter(|_| pairs.len() >= count) else {
            return Err(Reply::error("ERR a node of another version answers"));
        };
        let log = pairs.clone().nth(count).and_then(|[has_log, log]| (has_log != 0).then_some(log));
        let time = ShardTime { wall, log };
        let found = |[version, expires_at]: [u64; 2]| {
            Ok(Found { version: version.cast_signed(), expires_at, value: next()?, time })
        };
        let keys = pairs.take(count).map(found).collect::<Result<_, Reply>>()?;
        Ok(Self { wall, has_locks: has_locks != 0, keys })
    }
}
