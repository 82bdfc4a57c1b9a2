//! The share that one bucket has in a large transaction: the pieces that are not finished yet
//! (`docs/internals/large-commands.md`).

use coracle_raft::LogIndex;

use crate::command::encoding::CommandView;
use crate::command::transaction_id::{TRANSACTION_ID_BYTES, TransactionId};
use crate::planted::{Bug, planted};
use crate::store::collection::{Collection, Editor, Garbage, Kind};
use crate::store::item::Item;
use crate::store::pair::{Pair, Value};

/// The version of an item that is no key, but stands for a staged transaction or for the holds of a
/// bucket. No log entry has this index.
pub(super) const ITEM_VERSION: LogIndex = LogIndex::new(u64::MAX);
/// Bytes of a row before its piece.
const NUMBER_BYTES: usize = 4;

/// A transaction whose changes come in pieces. A clone takes constant time.
#[derive(Clone, Debug)]
pub(crate) struct Staged {
    /// The entry of the piece that came first.
    pub(crate) index: LogIndex,
    /// Whether it is committed, once that is known.
    pub(crate) outcome: Option<bool>,
    /// Sorted. A row is the number of a piece, big-endian, and its entry with this bucket's parts.
    rows: Collection,
}

/// A piece that was taken out.
pub(crate) struct Piece(Vec<u8>);

impl Piece {
    pub(crate) fn view(&self) -> CommandView<'_> {
        CommandView::of_stored(&self.0)
    }
}

impl Staged {
    pub(super) fn new(index: LogIndex) -> Self {
        Self { index, outcome: None, rows: Collection::new(Kind::List) }
    }

    /// Whether an item of a checkpoint or a snapshot is no key, see [`ITEM_VERSION`].
    pub(crate) fn is_item(version: LogIndex) -> bool {
        version == ITEM_VERSION
    }

    /// Whether it waits for its outcome.
    pub(crate) fn is_open(&self) -> bool {
        self.outcome.is_none() || planted(Bug::ForgetBeforeLastPiece)
    }

    /// The encoded pieces, by ascending number.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        self.rows.range(0..self.rows.len()).map(|row| row.get(NUMBER_BYTES..).unwrap_or_default())
    }

    /// The numbers of the pieces, ascending.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u32> {
        self.pieces().map(|piece| CommandView::of_stored(piece).piece())
    }

    /// Takes out the first piece, if its number is at most `last`.
    pub(crate) fn take_first(&mut self, last: u32) -> Option<Piece> {
        self.numbers().next().filter(|&number| number <= last)?;
        let piece = Piece(self.pieces().next()?.to_vec());
        self.edit(|rows| rows.remove(0..1));
        Some(piece)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns false if it has a piece of that number.
    pub(super) fn add(&mut self, piece: &CommandView<'_>) -> bool {
        let number = piece.piece().to_be_bytes();
        let Err(rank) = self.rows.find(&number) else { return false };
        self.edit(|rows| rows.insert(rank, &[&number, piece.bytes()].concat()));
        true
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.rows.packed_bytes()
    }

    /// Its key is the transaction id, the index, u64, and the outcome: 0 none, 1 abort, 2 commit.
    pub(super) fn to_item(&self, txn_id: TransactionId) -> Item {
        let outcome = self.outcome.map_or(0, |is_committed| 1 + u8::from(is_committed));
        let key = [&txn_id.encode()[..], &self.index.get().to_le_bytes(), &[outcome]].concat();
        let pair = Pair::new(&key, Value::Collection(self.rows.clone()));
        Item { pair, version: ITEM_VERSION, expires_at: 0, checksum: 0 }
    }

    pub(super) fn from_item(item: &Item) -> Option<(TransactionId, Self)> {
        let (txn_id, rest) = item.key().split_at_checked(TRANSACTION_ID_BYTES)?;
        let (index, &[outcome @ 0..=2]) = rest.split_first_chunk()? else { return None };
        let staged = Self {
            index: LogIndex::new(u64::from_le_bytes(*index)),
            outcome: (outcome > 0).then_some(outcome == 2),
            rows: item.value().collection()?.clone(),
        };
        Some((TransactionId::decode(txn_id)?, staged))
    }

    /// A piece is a leaf of its own or a few rows, so nothing large is ever let go of.
    fn edit(&mut self, edit: impl FnOnce(&mut Editor<'_>)) {
        edit(&mut Editor::new(&mut self.rows, &mut Garbage::default(), None));
    }
}
