//! The sessions, transactions and receipts of a bucket, and their encoding in checkpoints and
//! snapshots (`docs/internals/checkpoint-format.md`).

use crate::store::sessions::Sessions;
use crate::store::sessions::receipts::Receipts;
use crate::store::transactions::Transactions;

/// Begins the transactions, where sessions begin with a client id, which is less.
const WITH_TRANSACTIONS: [u8; 8] = u64::MAX.to_le_bytes();
/// Begins the receipts, which come before both.
const WITH_RECEIPTS: [u8; 8] = (u64::MAX - 1).to_le_bytes();

/// The tables of a bucket. Like keys, sessions and transactions are a function of the log.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub(crate) sessions: Sessions,
    pub(crate) transactions: Transactions,
    pub(crate) receipts: Receipts,
}

impl Tables {
    pub(crate) const fn bytes(&self) -> usize {
        self.sessions.bytes() + self.transactions.bytes() + self.receipts.bytes()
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
        self.sessions.digest().wrapping_add(self.transactions.digest())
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
        Some(Self { sessions: Sessions::decode(bytes)?, transactions, receipts })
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
