//! The read phase of a coordinated transaction: versions, expiries and values of keys in one shard.
//!
//! The answer to [`Op::Fetch`](crate::command::encoding::Op::Fetch) is a list: numbers, and then
//! the values that were asked for. The numbers are one string of 8 bytes each, little-endian: the
//! wall clock, whether a key is locked, and then version and expiry of each key. With the flag
//! [`WITH_LOG_TIME`] two more follow: whether the shard has log time, and what it is.
//!
//! After the values, each key that holds a collection has a list: the key's number, the kind, and
//! the rows. They are encoded, or a handle if the answer stays on the node, or null if they are not
//! wanted or too large to send.

use std::sync::Arc;

use crate::command::encoding::CommandView;
use crate::command::two_phase::{HAS_REPLICA, WITH_LOG_TIME, WITH_ROWS};
use crate::execute::carried_expiry::ShardTime;
use crate::execute::partial_reply::PartialReply;
use crate::execute::stop::{ReadBlocked, readable};
use crate::execute::values::{FOREIGN_SLOT, Values};
use crate::execute::{REPLY_BYTES_MAX, version};
use crate::planted::{Bug, planted};
use crate::store::collection::{TreeLimits, decode_rows, encode_rows};
use crate::store::{Collection, Kind, LOG_TIME, LogClock, Store};
use crate::{Reply, Slice, SlotId};

/// Bytes of the version and the expiry of a key.
const KEY_BYTES: usize = 16;
/// Bytes of the list for a collection, beside its rows.
const COLLECTION_BYTES: usize = 32;
/// Bytes of a collection that is sent to a node with a replica, where a second fetch gets any.
const SENT_BYTES_MAX: usize = 16 << 10;

/// The fetched state of one key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    /// Positive if the key exists. A missing key has a version too, see `Bucket::removal`.
    pub(crate) version: i64,
    /// By a log clock that shows 0: each shard has a log time of its own.
    pub(crate) expires_at: u64,
    /// Empty if it was not asked for.
    pub(crate) value: Vec<u8>,
    /// In place of `value`. It has no rows if they were not sent.
    pub(crate) collection: Option<Arc<Collection>>,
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
    /// Bytes of the strings and rows that were copied.
    pub(crate) bytes: usize,
}

pub(super) fn fetch(
    store: &Store,
    values: &mut Values<'_>,
    view: &CommandView<'_>,
    now: LogClock,
    is_local: bool,
) -> Result<Reply, ReadBlocked> {
    let (mut numbers, mut replies) = (vec![now.wall(), 0], vec![Reply::Null]);
    let (mut missing, mut bytes, holder) = (Vec::new(), 0, view.txn_id());
    let mut collections = Vec::new();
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
        if let Some(collection) = item.and_then(|item| item.value.collection()) {
            let rows = match number < view.counted_keys() && view.flags & WITH_ROWS != 0 {
                true if is_local => Reply::Value(Slice::of_object(Arc::clone(collection))),
                true => encoded_rows(collection, view.flags),
                false => Reply::Null,
            };
            bytes += COLLECTION_BYTES + rows.bytes();
            let kind = Reply::Integer(collection.kind() as i64);
            collections.push(Reply::Array(vec![Reply::count(number), kind, rows]));
        }
        if bytes > REPLY_BYTES_MAX {
            return Ok(too_long_to_fetch());
        }
    }
    if view.flags & WITH_LOG_TIME != 0 {
        numbers.extend([now.ahead.is_some().into(), now.log]);
    }
    replies[0] = Reply::Bulk(numbers.into_iter().flat_map(u64::to_le_bytes).collect());
    replies.append(&mut collections);
    PartialReply::of_list(replies, missing).map_err(ReadBlocked::Cold)
}

/// The rows for a coordinator on another node; null if they are too large.
fn encoded_rows(collection: &Collection, flags: u8) -> Reply {
    let bytes_max = if flags & HAS_REPLICA != 0 { SENT_BYTES_MAX } else { usize::MAX };
    if collection.packed_bytes() > bytes_max.min(TreeLimits::current().fetch_bytes) {
        return Reply::Null;
    }
    let mut rows = Vec::with_capacity(collection.packed_bytes());
    encode_rows(collection, 0, usize::MAX, &mut rows);
    Reply::Bulk(rows)
}

/// A collection is too large to be sent to a node without a replica.
pub(crate) fn too_large_to_send() -> Reply {
    let bytes_max = TreeLimits::current().fetch_bytes;
    Reply::Error(format!(
        "ERR not executed: a collection of more than {bytes_max} bytes can be used in a script, or \
         together with other keys, only on a node that has a replica of it; send the command there"
    ))
}

/// The values that a coordinator needs exceed [`REPLY_BYTES_MAX`], whatever its reply would be.
pub(crate) fn too_long_to_fetch() -> Reply {
    Reply::Error(format!(
        "ERR the values of these keys are too long together: a command may read {REPLY_BYTES_MAX} \
         bytes, counting {KEY_BYTES} more for each key, and was not executed; use fewer keys"
    ))
}

impl ShardState {
    /// Prefers the keys that an earlier fetch has brought whole; only a planted bug does that.
    pub(crate) fn mix_with(&mut self, earlier: &mut Vec<Found>) {
        let is_whole = |found: &Found| found.collection.as_ref().is_none_or(|it| !it.is_empty());
        for (new, old) in self.keys.iter_mut().zip(&*earlier).filter(|(_, old)| is_whole(old)) {
            new.clone_from(old);
        }
        earlier.clone_from(&self.keys);
    }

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
        let Some([wall, has_locks]) = pairs.next().filter(|_| pairs.len() >= count) else {
            return Err(other_version());
        };
        let log = pairs.clone().nth(count).and_then(|[has_log, log]| (has_log != 0).then_some(log));
        let time = ShardTime { wall, log };
        let found = |[version, expires_at]: [u64; 2]| {
            let version = version.cast_signed();
            Ok(Found { version, expires_at, value: next()?, collection: None, time })
        };
        let keys: Vec<_> = pairs.take(count).map(found).collect::<Result<_, Reply>>()?;
        let bytes = keys.iter().map(|found| found.value.len()).sum();
        let mut state = Self { wall, has_locks: has_locks != 0, keys, bytes };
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
            Reply::Value(handle) => handle.into_object()?,
            Reply::Bulk(rows) => {
                self.bytes += rows.len();
                Arc::new(Collection::from_rows(kind, decode_rows(&rows)?))
            }
            _ => Arc::new(Collection::new(kind)),
        };
        self.keys.get_mut(usize::try_from(number).ok()?)?.collection = Some(collection);
        Some(())
    }
}
