//! The reply that opens a view: what a shard, or one bucket of it, held at one entry.

use crate::backup::bucket_view::kept_holds;
use crate::backup::wire::{Lost, Words, bytes_of, integer, list_of, number_of, words};
use crate::command::transaction_id::{TRANSACTION_ID_BYTES, TransactionId};
use crate::store::{Bucket, LogClock};
use crate::{Reply, SlotId};

/// A view that a leader keeps until it is ended, or has not been used for a while.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewHead {
    /// The term of its leader, and a number. No other view of the shard has both.
    pub(crate) name: (u64, u64),
    /// The last entry whose effect is in it.
    pub index: u64,
    /// The time at which it was opened.
    pub clock: ShardClock,
    /// At least one.
    pub buckets: Vec<BucketHead>,
    /// The commits that its buckets remember.
    pub(crate) decided: Vec<TransactionId>,
    /// The final prepares that its witnesses have. Each has the number of all witnesses if this one
    /// decides, and otherwise 0.
    pub(crate) votes: Vec<(TransactionId, usize)>,
}

/// One bucket of a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketHead {
    /// Its first slot.
    pub slot: SlotId,
    /// Bytes of its keys and values.
    pub bytes: u64,
    digest: u64,
    pub(super) prepared: Vec<TransactionId>,
    /// Those of `prepared` that are committed in the cut.
    pub(super) committed: Vec<TransactionId>,
}

/// The clock of a shard, which gives the expiries of its keys their meaning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardClock {
    /// Log time.
    pub log_ms: u64,
    /// How far Unix time is ahead of log time; `None` while log time is Unix time.
    pub ahead_ms: Option<i64>,
}

impl ShardClock {
    /// Unix time in milliseconds.
    pub const fn unix_ms(self) -> u64 {
        self.log_clock().wall()
    }

    /// Whether the shard holds expiry, as an import that follows Redis has it do.
    pub const fn holds_expiry(self) -> bool {
        self.log_clock().held_since().is_some()
    }

    /// Whether a key with this expiry has expired.
    pub const fn is_past(self, expiry: u64) -> bool {
        self.log_clock().is_past(expiry)
    }

    /// The expiry of an entry as Unix time; `None` if the key never expires.
    pub const fn expires_at_ms(self, expiry: u64) -> Option<u64> {
        if expiry == 0 { None } else { Some(self.log_clock().unix(expiry)) }
    }

    const fn log_clock(self) -> LogClock {
        LogClock { log: self.log_ms, ahead: self.ahead_ms }
    }
}

impl BucketHead {
    pub(crate) fn of(bucket: &Bucket) -> Self {
        let table = bucket.transactions();
        Self {
            slot: bucket.first_slot(),
            bytes: bucket.totals().data as u64,
            digest: kept_holds(bucket)
                .map(|it| it.0.0)
                .fold(bucket.items_digest(), u64::wrapping_add),
            prepared: table.prepared().keys().chain(table.staged().keys()).copied().collect(),
            committed: Vec::new(),
        }
    }

    /// Two views of the bucket with the same digest give the same entries. `None` if transactions
    /// are still to be applied to them.
    pub fn digest(&self) -> Option<u64> {
        self.committed.is_empty().then_some(self.digest)
    }

    fn parse(reply: &Reply) -> Option<Self> {
        let [slot, bytes, digest, prepared] = list_of(reply)? else { return None };
        Some(Self {
            slot: SlotId::new(number_of(slot)?.try_into().ok()?)?,
            bytes: number_of(bytes)?,
            digest: number_of(digest)?,
            prepared: decode_ids(bytes_of(prepared)?)?,
            committed: Vec::new(),
        })
    }
}

impl ViewHead {
    /// Reads the reply to `OPEN` or `SEAL`.
    ///
    /// # Errors
    /// If the leader has opened no view.
    pub fn parse(reply: &Reply) -> Result<Self, Lost> {
        let parse = || {
            let [term, number, index, log, ahead, decided, buckets, votes @ ..] = list_of(reply)?
            else {
                return None;
            };
            let vote = |vote| match list_of(vote)? {
                [id, count] => {
                    TransactionId::decode(bytes_of(id)?).zip(number_of(count)?.try_into().ok())
                }
                _ => None,
            };
            let buckets = list_of(buckets).filter(|it| !it.is_empty())?;
            let ahead_ms = number_of(ahead).map(u64::cast_signed);
            Some(Self {
                name: (number_of(term)?, number_of(number)?),
                index: number_of(index)?,
                clock: ShardClock { log_ms: number_of(log)?, ahead_ms },
                buckets: buckets.iter().map(BucketHead::parse).collect::<Option<_>>()?,
                decided: decode_ids(bytes_of(decided)?)?,
                votes: votes.iter().map(vote).collect::<Option<_>>()?,
            })
        };
        parse().ok_or_else(|| Lost::of(reply))
    }

    /// The command that keeps the view for another while.
    pub fn keep(&self) -> Words {
        words("KEEP", &[self.buckets[0].slot.get().into(), self.name.0, self.name.1])
    }

    /// The command that ends it.
    pub fn end(&self) -> Words {
        words("END", &[self.buckets[0].slot.get().into(), self.name.0, self.name.1])
    }

    /// The command that waits for the outcomes of its [undecided](Self::undecided) transactions.
    pub(super) fn outcomes(&self) -> Words {
        words("OUTCOMES", &[self.buckets[0].slot.get().into(), self.name.0, self.name.1])
    }

    /// Those of its `votes` that it decides.
    pub(crate) fn undecided(&self) -> impl Iterator<Item = (TransactionId, usize)> {
        self.votes.iter().copied().filter(|&(_, count)| count > 0)
    }

    pub(crate) fn to_reply(&self) -> Reply {
        let bucket = |it: &BucketHead| {
            let numbers = [it.slot.get().into(), it.bytes, it.digest].map(integer);
            let prepared = Reply::Bulk(encode_ids(&it.prepared));
            Reply::Array(numbers.into_iter().chain([prepared]).collect())
        };
        let numbers = [self.name.0, self.name.1, self.index, self.clock.log_ms].map(integer);
        let rest = [
            self.clock.ahead_ms.map_or(Reply::Null, Reply::Integer),
            Reply::Bulk(encode_ids(&self.decided)),
            Reply::Array(self.buckets.iter().map(bucket).collect()),
        ];
        let vote = |&(id, count): &(TransactionId, usize)| {
            Reply::Array(vec![Reply::Bulk(id.encode().into()), Reply::count(count)])
        };
        Reply::Array(numbers.into_iter().chain(rest).chain(self.votes.iter().map(vote)).collect())
    }
}

/// See [`ViewHead::votes`].
pub(crate) fn votes_of(bucket: &Bucket) -> impl Iterator<Item = (TransactionId, usize)> {
    let finals = bucket.transactions().prepared().iter().filter(|(_, it)| it.is_final());
    finals.map(|(&id, it)| {
        (id, if bucket.has_slot(id.decider) { it.command.view().witnesses().len() } else { 0 })
    })
}

pub(crate) fn encode_ids(ids: &[TransactionId]) -> Vec<u8> {
    ids.iter().flat_map(|id| id.encode()).collect()
}

pub(crate) fn decode_ids(bytes: &[u8]) -> Option<Vec<TransactionId>> {
    bytes.chunks(TRANSACTION_ID_BYTES).map(TransactionId::decode).collect()
}
