//! The session and transaction tables of a bucket, and their encoding in checkpoints and snapshots
//! (`docs/internals/checkpoint-format.md`).

use crate::store::sessions::Sessions;
use crate::store::transactions::Transactions;

/// Begins the transactions, where sessions begin with a client id, which is less.
const WITH_TRANSACTIONS: [u8; 8] = u64::MAX.to_le_bytes();

/// The session and transaction tables. Like keys, they are a function of the log.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub(crate) sessions: Sessions,
    pub(crate) transactions: Transactions,
}

impl Tables {
    pub(crate) const fn bytes(&self) -> usize {
        self.sessions.bytes() + self.transactions.bytes()
    }

    /// The digest of the tables; 0 if they were never used, as on nodes that know none.
    pub(crate) fn digest(&self) -> u64 {
        self.sessions.digest().wrapping_add(self.transactions.digest())
    }

    /// No bytes for tables that were never used.
    pub(crate) fn encode(&self) -> Vec<u8> {
        if self.transactions.is_unused() {
            return self.sessions.encode();
        }
        let mut bytes = WITH_TRANSACTIONS.to_vec();
        self.transactions.encode(&mut bytes);
        bytes.append(&mut self.sessions.encode());
        bytes
    }

    /// Decodes untrusted bytes in the format of [`Self::encode`].
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut transactions = Transactions::default();
        if let Some(rest) = bytes.strip_prefix(&WITH_TRANSACTIONS) {
            bytes = rest;
            transactions = Transactions::decode(&mut bytes)?;
        }
        Some(Self { sessions: Sessions::decode(bytes)?, transactions })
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
