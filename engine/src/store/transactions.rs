//! The two-phase commit state of one bucket: prepared transactions, their locks, and the commits
//! that it decided.
//!
//! Aborts leave no record: what is neither prepared nor committed counts as aborted (Mohan et al.
//! 1986, presumed abort). One number keeps that true, see [`Transactions::floor`].

use std::collections::BTreeMap;

use coracle_raft::{LogIndex, Payload};

use crate::SlotId;
use crate::command::Command;
use crate::command::encoding::Op;
use crate::command::transaction_id::{
    TRANSACTION_ID_BYTES, TransactionId, decode_slots, encode_slots,
};
use crate::command::two_phase::WAITS;
use crate::sorted::SortedMap;
use crate::store::hash::stable_hash;

/// What a record costs beside its content.
const RECORD_BYTES: usize = 128;

/// The lock of a prepared transaction on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lock {
    pub(crate) txn_id: TransactionId,
    /// The entry of the prepare.
    pub(crate) index: LogIndex,
}

/// A transaction that waits for its outcome.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) index: LogIndex,
    /// An [`Op::Prepare`] with the parts of this bucket.
    pub(crate) command: Command,
}

impl Prepared {
    /// Locks take about as much as the parts that name them.
    fn bytes(&self) -> usize {
        RECORD_BYTES + 2 * self.command.payload().len()
    }
}

/// A commit that a participant may still ask for.
#[derive(Debug)]
pub(crate) struct Decided {
    pub(crate) index: LogIndex,
    /// A slot of each shard that has to learn of it.
    pub(crate) participants: Vec<SlotId>,
}

impl Decided {
    const fn bytes(&self) -> usize {
        RECORD_BYTES + size_of::<SlotId>() * self.participants.len()
    }
}

/// The transaction table of one bucket.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    prepared: SortedMap<TransactionId, Prepared>,
    /// Follows from `prepared`.
    locks: BTreeMap<Box<[u8]>, Lock>,
    decided: BTreeMap<TransactionId, Decided>,
    floor: u64,
    bytes: usize,
}

impl Transactions {
    pub(crate) fn lock(&self, key: &[u8]) -> Option<Lock> {
        self.locks.get(key).copied()
    }

    /// Whether the owner of a lock is taking its locks in order, and may wait for another one.
    pub(crate) fn may_wait(&self, lock: Lock) -> bool {
        self.prepared.get(&lock.txn_id).is_some_and(|it| it.command.view().flags & WAITS != 0)
    }

    pub(crate) fn locks(&self) -> impl Iterator<Item = (&[u8], Lock)> {
        self.locks.iter().map(|(key, lock)| (&**key, *lock))
    }

    pub(crate) const fn prepared(&self) -> &SortedMap<TransactionId, Prepared> {
        &self.prepared
    }

    pub(crate) const fn decided(&self) -> &BTreeMap<TransactionId, Decided> {
        &self.decided
    }

    /// Transaction ids up to this number may have had an outcome here that left no record. They are
    /// not prepared any more, and a coordinator cannot conclude that they were aborted.
    pub(crate) const fn floor(&self) -> u64 {
        self.floor
    }

    pub(crate) fn raise_floor(&mut self, txn_id: TransactionId) {
        self.floor = self.floor.max(txn_id.number);
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Locks the keys of a prepare, in place of an earlier one with its transaction id.
    pub(crate) fn prepare(&mut self, txn_id: TransactionId, index: LogIndex, command: Command) {
        self.release(txn_id);
        self.locks.extend(command.view().keys().map(|key| (key.into(), Lock { txn_id, index })));
        let prepared = Prepared { index, command };
        self.bytes += prepared.bytes();
        self.prepared.insert(txn_id, prepared);
    }

    /// Unlocks the keys of a transaction. Returns its prepare, if it had one here.
    pub(crate) fn release(&mut self, txn_id: TransactionId) -> Option<Command> {
        let prepared = self.prepared.remove(&txn_id)?;
        self.bytes -= prepared.bytes();
        if self.prepared.is_empty() {
            // An emptied tree would keep a node, which every look for a lock must load.
            (self.prepared, self.locks) = Default::default();
        } else {
            for key in prepared.command.view().keys() {
                self.locks.remove(key);
            }
        }
        Some(prepared.command)
    }

    pub(crate) fn decide(
        &mut self,
        txn_id: TransactionId,
        index: LogIndex,
        participants: Vec<SlotId>,
    ) {
        self.forget(txn_id);
        let decided = Decided { index, participants };
        self.bytes += decided.bytes();
        self.decided.insert(txn_id, decided);
    }

    /// Drops a decision. Returns whether it was there.
    pub(crate) fn forget(&mut self, txn_id: TransactionId) -> bool {
        self.decided.remove(&txn_id).inspect(|decided| self.bytes -= decided.bytes()).is_some()
    }

    pub(super) const fn is_unused(&self) -> bool {
        self.bytes == 0 && self.floor == 0
    }

    pub(super) fn digest(&self) -> u64 {
        let of = |txn_id: &TransactionId, index: LogIndex, content: u64| {
            stable_hash(&txn_id.encode(), index.get() ^ content.rotate_left(32))
        };
        let prepared = self.prepared.iter();
        let prepared =
            prepared.map(|(id, it)| of(id, it.index, it.command.payload().checksum().into()));
        let decided = self.decided.iter().map(|(id, it)| of(id, it.index, u64::MAX));
        prepared.chain(decided).fold(self.floor, u64::wrapping_add)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let counts = [self.floor, self.prepared.len() as u64, self.decided.len() as u64];
        out.extend(counts.map(u64::to_le_bytes).as_flattened());
        let mut put = |txn_id: &TransactionId, index: LogIndex, content: &[u8]| {
            out.extend(txn_id.encode());
            out.extend([index.get(), content.len() as u64].map(u64::to_le_bytes).as_flattened());
            out.extend_from_slice(content);
        };
        for (txn_id, Prepared { index, command }) in self.prepared.iter() {
            put(txn_id, *index, command.payload().bytes());
        }
        for (txn_id, Decided { index, participants }) in &self.decided {
            put(txn_id, *index, &encode_slots(participants));
        }
    }

    /// Decodes the format of [`Self::encode`] from the front of untrusted bytes.
    pub(super) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut table = Self { floor: long(bytes)?, ..Self::default() };
        let (prepared, decided) = (long(bytes)?, long(bytes)?);
        for _ in 0..prepared {
            let (txn_id, index, content) = record(bytes)?;
            let command = Command::parse(Payload::new(content, crc32c::crc32c(content)));
            table.prepare(txn_id, index, command.filter(|it| it.op() == Op::Prepare)?);
        }
        for _ in 0..decided {
            let (txn_id, index, content) = record(bytes)?;
            table.decide(txn_id, index, decode_slots(content)?);
        }
        Some(table)
    }
}

fn record<'a>(bytes: &mut &'a [u8]) -> Option<(TransactionId, LogIndex, &'a [u8])> {
    let txn_id = TransactionId::decode(bytes.split_off(..TRANSACTION_ID_BYTES)?)?;
    let (index, len) = (LogIndex::new(long(bytes)?), usize::try_from(long(bytes)?).ok()?);
    Some((txn_id, index, bytes.split_off(..len)?))
}

fn long(bytes: &mut &[u8]) -> Option<u64> {
    bytes.split_off(..8)?.try_into().ok().map(u64::from_le_bytes)
}
