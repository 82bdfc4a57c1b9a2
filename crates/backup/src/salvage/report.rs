//! The report of a salvage, as it is shown and stored. Keys in it are escaped.

use std::path::PathBuf;

use coracle_engine::Database;
use coracle_engine::salvage::{self, Doubt, Reason};
use serde::Serialize;

/// Longer keys are cut, which keeps the report small.
const KEY_BYTES_MAX: usize = 128;

/// What a backup from data directories holds, and what it may lack.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Every acknowledged write is there, and every transaction is whole or absent.
    pub is_complete: bool,
    /// Data is known to be lost.
    pub has_losses: bool,
    /// All shards, in their order.
    pub shards: Vec<Shard>,
    /// Number of transactions that had to be decided.
    pub transactions_decided: u64,
    /// Number of transactions that may be torn, as far as the logs show them.
    pub transactions_maybe_torn: u64,
    /// Up to a thousand of both kinds, the latter first.
    pub transactions: Vec<Transaction>,
    /// Shards in which further transactions may be torn, of which the logs have no evidence.
    pub unlisted_maybe_torn_in: Vec<u32>,
}

/// What was found of one shard.
#[derive(Clone, Debug, Serialize)]
pub struct Shard {
    /// Its number.
    pub shard: u32,
    /// `complete`, `uncertain`, `damaged` or `missing`.
    pub verdict: &'static str,
    /// Why it is not complete.
    pub reasons: Vec<String>,
    /// The directories that were used. The first one has the end of the log.
    pub directories: Vec<String>,
    /// The directories whose replicas were found to differ from another one.
    pub diverged: Vec<String>,
    /// The term of the last entry.
    pub term: u64,
    /// Its index.
    pub index: u64,
    /// Its Unix time.
    pub time_ms: Option<u64>,
    /// Entries that were applied although they are not known to be committed.
    pub unconfirmed_entries: u64,
    /// Number of keys in the backup.
    pub keys: u64,
    /// Some of the keys whose values are lost.
    pub lost_keys: Vec<String>,
}

/// A transaction that had to be decided, or may be torn.
#[derive(Clone, Debug, Serialize)]
pub struct Transaction {
    /// Its coordinator and its number.
    pub id: String,
    /// A shard had prepared it, and had no outcome.
    pub was_decided: bool,
    /// `committed` or `aborted`.
    pub outcome: &'static str,
    /// The evidence for that.
    pub reason: String,
    /// The shards in which it may have another outcome.
    pub maybe_torn_in: Vec<u32>,
    /// Keys that it changes, as far as the logs show them.
    pub keys: Vec<String>,
    /// The logs show more keys than are named.
    pub has_more_keys: bool,
}

impl Report {
    pub(super) fn new(found: &salvage::Report, paths: &[PathBuf]) -> Self {
        let doubts = || found.shards.iter().flat_map(|shard| &shard.doubts);
        Self {
            is_complete: doubts().next().is_none() && found.doubted_count == 0,
            has_losses: doubts().any(Doubt::is_loss),
            shards: (0..).zip(&found.shards).map(|(id, it)| Shard::new(id, it, paths)).collect(),
            transactions_decided: found.open_count,
            transactions_maybe_torn: found.doubted_count,
            transactions: found.transactions.iter().map(Transaction::new).collect(),
            unlisted_maybe_torn_in: found.doubted_shards.iter().map(|it| it.get()).collect(),
        }
    }
}

impl Shard {
    fn new(shard: u32, found: &salvage::Shard, paths: &[PathBuf]) -> Self {
        let named = |all: &[usize]| all.iter().map(|&at| paths[at].display().to_string()).collect();
        let lost = found.doubts.iter().find_map(|doubt| match doubt {
            Doubt::LostValues { keys, .. } => Some(readable(keys)),
            _ => None,
        });
        Self {
            shard,
            verdict: match &found.doubts[..] {
                [] => "complete",
                [Doubt::Missing] => "missing",
                doubts if doubts.iter().any(Doubt::is_loss) => "damaged",
                _ => "uncertain",
            },
            reasons: found.doubts.iter().map(|doubt| explain(doubt, paths)).collect(),
            directories: named(&found.directories),
            diverged: named(&found.diverged),
            term: found.end.term.get(),
            index: found.end.index.get(),
            time_ms: Some(found.time_ms).filter(|&ms| ms > 0),
            unconfirmed_entries: found.unconfirmed_entries,
            keys: found.keys,
            lost_keys: lost.unwrap_or_default(),
        }
    }
}

fn explain(doubt: &Doubt, paths: &[PathBuf]) -> String {
    match doubt {
        Doubt::Missing => "no directory has a replica, so all keys are missing".to_owned(),
        Doubt::Unheard(nodes) => {
            let nodes: Vec<_> = nodes.iter().map(|node| node.get().to_string()).collect();
            let noun = if nodes.len() == 1 { "node" } else { "nodes" };
            format!("later writes may be missing: no intact replica of {noun} {}", nodes.join(", "))
        }
        Doubt::Damaged(at, why) => {
            format!("the replica in {} is damaged: {why}", paths[*at].display())
        }
        Doubt::Remains => "the replicas here had been removed, or were being filled".to_owned(),
        Doubt::Diverged { buckets } => {
            format!("keys may be wrong: they come from a diverged replica (buckets: {buckets})")
        }
        Doubt::LostEntries { count, first, buckets } => format!(
            "writes are lost, and later ones were applied without them (entries: {count}, the \
             first: {first}, buckets that may need them: {buckets})"
        ),
        Doubt::LostValues { count, .. } => {
            format!("keys are left out, because their values are unreadable (keys: {count})")
        }
        Doubt::UnknownEntry(index) => format!("entry {index} is of a newer version"),
    }
}

impl Transaction {
    fn new(found: &salvage::Transaction) -> Self {
        let (outcome, reason) = match found.reason {
            Reason::Committed(by) => ("committed", format!("shard {} has committed it", by.get())),
            Reason::Prepared => ("committed", "all its shards have prepared it".to_owned()),
            Reason::Aborted(by) => ("aborted", format!("shard {} has aborted it", by.get())),
            Reason::Undecided => ("aborted", "no shard shows a commit".to_owned()),
        };
        Self {
            id: found.id.clone(),
            was_decided: found.was_open,
            outcome,
            reason,
            maybe_torn_in: found.doubted.iter().map(|shard| shard.get()).collect(),
            keys: readable(&found.keys),
            has_more_keys: found.has_more_keys,
        }
    }
}

fn readable(keys: &[Vec<u8>]) -> Vec<String> {
    let one = |key: &Vec<u8>| {
        let key = Database::labelled(key);
        let (shown, rest) = key.split_at(key.len().min(KEY_BYTES_MAX));
        format!("{}{}", coracle_text::one_line(shown), if rest.is_empty() { "" } else { "…" })
    };
    keys.iter().map(one).collect()
}
