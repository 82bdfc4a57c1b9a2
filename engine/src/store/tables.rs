//! The sessions, transactions, receipts and holds of a bucket, and their encoding in checkpoints
//! and snapshots (`docs/internals/checkpoint-format.md`).

use crate::store::holds::Holds;
use crate::store::item::Item;
use crate::store::sessions::Sessions;
use crate::store::sessions::receipts::Receipts;
use crate::store::staged::ITEM_VERSION;
use crate::store::transactions::Transactions;

/// Begins the transactions, where sessions begin with a client id, which is less.
const WITH_TRANSACTIONS: [u8; 8] = u64::MAX.to_le_bytes();
/// Begins the receipts, which come before both.
const WITH_RECEIPTS: [u8; 8] = (u64::MAX - 1).to_le_bytes();

/// The tables of a bucket. Like keys, all but the receipts are a function of the log.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub(crate) sessions: Sessions,
    pub(crate) transactions: Transactions,
    pub(crate) receipts: Receipts,
    pub(crate) holds: Holds,
}

impl Tables {
    pub(crate) const fn bytes(&self) -> usize {
        self.sessions.bytes()
            + self.transactions.bytes()
            + self.receipts.bytes()
            + self.holds.bytes()
    }

    /// Whether [`Self::expire`] may have something to drop.
    pub(crate) fn are_due(&self, now: u64) -> bool {
        self.sessions.are_due(now) || self.receipts.are_due(now)
    }

    /// Drops the sessions and receipts whose time is over.
    pub(crate) fn expire(&mut self, now: u64) {
        self.sessions.expire(now);
        self.receipts.expire(now);
    }

    /// The digest of the tables; 0 if they were never used, as on nodes that know none.
    pub(crate) fn digest(&self) -> u64 {
        self.sessions
            .digest()
            .wrapping_add(self.transactions.digest())
            .wrapping_add(self.holds.digest())
    }

    /// What may have any size, as items. [`Self::encode`] leaves it out.
    pub(crate) fn items(&self) -> impl Iterator<Item = Item> {
        self.transactions.staged_items().chain(self.holds.to_item(ITEM_VERSION))
    }

    /// Adds one of [`Self::items`]; `None` if it is malformed.
    pub(crate) fn restore(&mut self, item: &Item) -> Option<()> {
        if !Holds::is_item(item) {
            return self.transactions.restore_staged(item);
        }
        self.holds = Holds::from_item(item)?;
        Some(())
    }

    /// No bytes for tables that were never used.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        if !self.receipts.is_unused() {
            bytes.extend(WITH_RECEIPTS);
            self.receipts.encode(&mut bytes);
        }
        if !self.transactions.is_unused() {
            bytes.extend(WITH_TRANSACTIONS);
            self.transactions.encode(&mut bytes);
        }
        bytes.append(&mut self.sessions.encode());
        bytes
    }

    /// Decodes untrusted bytes in the format of [`Self::encode`].
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let (mut receipts, mut transactions) = (Receipts::default(), Transactions::default());
        if let Some(rest) = bytes.strip_prefix(&WITH_RECEIPTS) {
            bytes = rest;
            receipts = Receipts::decode(&mut bytes)?;
        }
        if let Some(rest) = bytes.strip_prefix(&WITH_TRANSACTIONS) {
            bytes = rest;
            transactions = Transactions::decode(&mut bytes)?;
        }
        let (sessions, holds) = (Sessions::decode(bytes)?, Holds::default());
        Some(Self { sessions, transactions, receipts, holds })
    }

    /// For planted bugs: a copy that lacks a table, if one is to be left out.
    pub(crate) fn without(&self, sessions: bool, transactions: bool) -> Option<Self> {
        let copy = (sessions || transactions).then(|| Self::decode(&self.encode()))??;
        Some(match sessions {
            true => Self { sessions: Sessions::default(), ..copy },
            false => Self { transactions: Transactions::default(), ..copy },
        })
    }
}
