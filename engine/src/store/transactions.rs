//! The two-phase commit state of one bucket: prepared transactions, their locks, and the commits
//! that it has decided or witnessed.
//!
//! Aborts leave no record: what is neither prepared nor committed counts as aborted (Mohan et al.
//! 1986, presumed abort). One number keeps that true, see [`Transactions::floor`].

use std::collections::BTreeMap;

use coracle_raft::{LogIndex, LogLocation};
use smallvec::SmallVec;

use crate::SlotId;
use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::command::transaction_id::{
    TRANSACTION_ID_BYTES, TransactionId, decode_slots, encode_slots,
};
use crate::command::two_phase::WAITS;
use crate::planted::{Bug, planted};
use crate::sorted::SortedMap;
use crate::store::digest::item_digest;
use crate::store::hash::stable_hash;
use crate::store::item::Item;
use crate::store::staged::{Piece, Staged};
use crate::values::bytes::{checksummed, take_u64};

/// What a record costs beside its content.
const RECORD_BYTES: usize = 128;
/// What a lock costs, about.
const LOCK_BYTES: usize = 128;

/// The name of a key with a lock. Most need no allocation.
pub(crate) type LockedKey = SmallVec<[u8; 32]>;

/// The lock of a prepared or staged transaction on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lock {
    pub(crate) txn_id: TransactionId,
    /// The entry of the prepare, or of the first piece.
    pub(crate) index: LogIndex,
    /// The last piece with the key, which frees it. 0 for a prepare.
    pub(crate) piece: u32,
    /// Its owner is taking its locks in order, and may wait for another one.
    pub(crate) may_wait: bool,
}

impl Lock {
    /// The lock that a prepare or a piece takes.
    pub(crate) fn of(txn_id: TransactionId, index: LogIndex, entry: &CommandView<'_>) -> Self {
        let piece = if entry.op == Op::Stage { entry.piece() } else { 0 };
        Self { txn_id, index, piece, may_wait: entry.flags & WAITS != 0 }
    }
}

/// A transaction that waits for its outcome.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) index: LogIndex,
    /// An [`Op::Prepare`] with the parts of this bucket.
    pub(crate) command: Command,
}

impl Prepared {
    /// Whether this bucket is the witness of a final prepare.
    pub(crate) fn is_final(&self) -> bool {
        self.command.view().is_final_prepare()
    }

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
    staged: SortedMap<TransactionId, Staged>,
    /// Follows from those two.
    locks: BTreeMap<LockedKey, Lock>,
    /// The entry and the first part of each prepare or piece with long values, by the number that
    /// its locks have. It is not stored: values from a checkpoint stay in memory.
    logged: BTreeMap<(TransactionId, u32), (LogIndex, LogLocation)>,
    decided: BTreeMap<TransactionId, Decided>,
    floor: u64,
    /// See [`Self::may_have_forgotten`]. It is not stored, and begins at the floor.
    forgotten: u64,
    bytes: usize,
}

impl Transactions {
    pub(crate) fn lock(&self, key: &[u8]) -> Option<Lock> {
        // An emptied tree keeps its node for the next lock, and a search would load that.
        if self.locks.is_empty() { None } else { self.locks.get(key).copied() }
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
    /// not prepared any more.
    pub(crate) const fn floor(&self) -> u64 {
        self.floor
    }

    pub(crate) fn raise_floor(&mut self, txn_id: TransactionId) {
        self.floor = self.floor.max(txn_id.number);
    }

    /// Whether the transaction may have been committed without its coordinator knowing, although
    /// there is no record of it.
    pub(crate) const fn may_have_forgotten(&self, txn_id: TransactionId) -> bool {
        txn_id.number <= self.forgotten
    }

    /// Bytes of memory, without staged transactions.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The commits that it has decided, or whose pieces it is applying.
    pub(crate) fn committed(&self) -> impl Iterator<Item = TransactionId> {
        let staged = self.staged.iter().filter(|(_, it)| it.outcome == Some(true));
        self.decided.keys().chain(staged.map(|(txn_id, _)| txn_id)).copied()
    }

    /// The transactions that wait for their outcome, each with the entry that began it here.
    pub(crate) fn open(&self) -> impl Iterator<Item = (TransactionId, LogIndex)> {
        let staged = self.staged.iter().filter(|(_, it)| it.is_open());
        let prepared = self.prepared.iter().map(|(&txn_id, it)| (txn_id, it.index));
        prepared.chain(staged.map(|(&txn_id, it)| (txn_id, it.index)))
    }

    /// Locks the keys of a prepare, in place of an earlier one with its transaction id.
    pub(crate) fn prepare(&mut self, txn_id: TransactionId, index: LogIndex, command: Command) {
        self.release(txn_id);
        let lock = Lock::of(txn_id, index, &command.view());
        for key in command.view().keys() {
            self.locks.insert(key.into(), lock);
        }
        let prepared = Prepared { index, command };
        self.bytes += prepared.bytes();
        self.prepared.insert(txn_id, prepared);
    }

    /// Notes where the parts of a prepare are in the log.
    pub(crate) fn note_logged(&mut self, txn_id: TransactionId, at: (LogIndex, LogLocation)) {
        self.logged.insert((txn_id, 0), at);
    }

    /// That place for the prepare of a transaction or its first piece, unless the log may have
    /// given it up. It has the entries after `base`.
    pub(crate) fn logged_at(&self, txn_id: TransactionId, base: LogIndex) -> Option<LogLocation> {
        if self.logged.is_empty() {
            return None;
        }
        let piece = self.staged.get(&txn_id).and_then(|it| it.numbers().next()).unwrap_or(0);
        let &(index, location) = self.logged.get(&(txn_id, piece))?;
        (index > base || planted(Bug::PrepareOutlivesLog)).then_some(location)
    }

    /// Unlocks the keys of a transaction. Returns its prepare, if it had one here.
    pub(crate) fn release(&mut self, txn_id: TransactionId) -> Option<Command> {
        let prepared = self.prepared.remove(&txn_id)?;
        self.logged.remove(&(txn_id, 0));
        self.bytes -= prepared.bytes();
        for key in prepared.command.view().keys() {
            self.locks.remove(key);
        }
        Some(prepared.command)
    }

    pub(crate) fn decide(
        &mut self,
        txn_id: TransactionId,
        index: LogIndex,
        participants: Vec<SlotId>,
    ) {
        self.forget(txn_id, false);
        let decided = Decided { index, participants };
        self.bytes += decided.bytes();
        self.decided.insert(txn_id, decided);
    }

    /// Drops a decision, which its coordinator `may_lack`.
    pub(crate) fn forget(&mut self, txn_id: TransactionId, may_lack: bool) {
        let Some(decided) = self.decided.remove(&txn_id) else { return };
        self.bytes -= decided.bytes();
        if may_lack {
            self.raise_floor(txn_id);
            self.forgotten = self.forgotten.max(txn_id.number);
        }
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
        let staged = self.staged_items().map(|item| item_digest(&item, 0));
        prepared.chain(decided).chain(staged).fold(self.floor, u64::wrapping_add)
    }

    /// Staged transactions are left out, see [`Transactions::staged_items`].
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
        let floor = take_u64(bytes)?;
        let mut table = Self { floor, forgotten: floor, ..Self::default() };
        let (prepared, decided) = (take_u64(bytes)?, take_u64(bytes)?);
        for _ in 0..prepared {
            let (txn_id, index, content) = record(bytes)?;
            let command = Command::parse(checksummed(content));
            table.prepare(txn_id, index, command.filter(|it| it.op() == Op::Prepare)?);
        }
        for _ in 0..decided {
            let (txn_id, index, content) = record(bytes)?;
            table.decide(txn_id, index, decode_slots(content)?);
        }
        Some(table)
    }
}

/// Staged transactions.
impl Transactions {
    pub(crate) const fn staged(&self) -> &SortedMap<TransactionId, Staged> {
        &self.staged
    }

    /// Whether a staged transaction waits for its outcome.
    pub(crate) fn is_staging(&self, txn_id: TransactionId) -> bool {
        self.staged.get(&txn_id).is_some_and(Staged::is_open)
    }

    /// Whether the owner of a lock is committed, so that the key may be half changed.
    pub(crate) fn is_applying(&self, lock: Lock) -> bool {
        lock.piece > 0 && self.staged.get(&lock.txn_id).is_some_and(|it| it.outcome == Some(true))
    }

    /// Whether a key may be half changed. Nothing may then interpret its rows.
    #[inline]
    pub(crate) fn is_half_changed(&self, key: &[u8]) -> bool {
        !self.staged.is_empty() && self.lock(key).is_some_and(|lock| self.is_applying(lock))
    }

    /// Adds a piece and locks its keys, unless the transaction has its outcome.
    pub(crate) fn stage(
        &mut self,
        txn_id: TransactionId,
        index: LogIndex,
        entry: &CommandView<'_>,
        location: Option<LogLocation>,
    ) {
        let staged = self.staged.get_or_insert_with(txn_id, || Staged::new(index));
        if staged.outcome.is_none() && staged.add(entry) {
            lock_piece(&mut self.locks, Lock::of(txn_id, staged.index, entry), entry);
            self.logged.extend(location.map(|at| ((txn_id, entry.piece()), (index, at))));
        }
    }

    /// Records the first outcome of a staged transaction. Its pieces stay.
    pub(crate) fn end_staging(&mut self, txn_id: TransactionId, is_committed: bool) {
        if let Some(staged) = self.staged.get_mut(&txn_id).filter(|it| it.is_open()) {
            staged.outcome = Some(is_committed);
        }
    }

    /// Takes out the first piece of a transaction with an outcome, if its number is at most `last`,
    /// and frees the keys that no later piece has. Returns it, and whether it is committed.
    pub(crate) fn take_piece(&mut self, txn_id: TransactionId, last: u32) -> Option<(Piece, bool)> {
        let staged = self.staged.get_mut(&txn_id)?;
        let (is_committed, piece) = (staged.outcome?, staged.take_first(last)?);
        if staged.is_empty() {
            self.staged.remove(&txn_id);
        }
        let (view, number) = (piece.view(), piece.view().piece());
        self.logged.remove(&(txn_id, number));
        for key in view.keys() {
            // Most keys have one piece, so one search does.
            let removed = self.locks.remove_entry(key);
            self.locks.extend(removed.filter(|(_, it)| (it.txn_id, it.piece) != (txn_id, number)));
        }
        Some((piece, is_committed))
    }

    /// The staged transactions as items, which is how checkpoints and snapshots carry them: in
    /// parts, and without a copy.
    pub(crate) fn staged_items(&self) -> impl Iterator<Item = Item> {
        self.staged.iter().map(|(&txn_id, staged)| staged.to_item(txn_id))
    }

    /// Adds one of [`Transactions::staged_items`]; `None` if it is malformed.
    pub(crate) fn restore_staged(&mut self, item: &Item) -> Option<()> {
        let (txn_id, staged) = Staged::from_item(item)?;
        for piece in staged.pieces() {
            let piece = CommandView::parse(piece).filter(|it| it.op == Op::Stage)?;
            lock_piece(&mut self.locks, Lock::of(txn_id, staged.index, &piece), &piece);
        }
        self.staged.insert(txn_id, staged).is_none().then_some(())
    }

    /// Bytes of memory of the staged transactions, with their locks.
    pub(super) fn staged_bytes(&self) -> usize {
        let locks = if self.staged.is_empty() { 0 } else { self.locks.len() * LOCK_BYTES };
        self.staged.values().map(Staged::memory_bytes).sum::<usize>() + locks
    }
}

fn lock_piece(locks: &mut BTreeMap<LockedKey, Lock>, lock: Lock, piece: &CommandView<'_>) {
    for key in piece.keys() {
        let old = locks.entry(key.into()).or_insert(lock);
        // Pieces may arrive in another order.
        if old.txn_id != lock.txn_id || old.piece <= lock.piece {
            *old = lock;
        }
    }
}

fn record<'a>(bytes: &mut &'a [u8]) -> Option<(TransactionId, LogIndex, &'a [u8])> {
    let txn_id = TransactionId::decode(bytes.split_off(..TRANSACTION_ID_BYTES)?)?;
    let (index, len) = (LogIndex::new(take_u64(bytes)?), usize::try_from(take_u64(bytes)?).ok()?);
    Some((txn_id, index, bytes.split_off(..len)?))
}
