//! A few keys that transactions use together. No transaction uses two sets, so each set has a
//! history of its own.

use coracle_engine::command::Selection;
use coracle_engine::{BucketId, ClusterMap, Database, SlotId};
use coracle_raft::GroupId;

use crate::rng::Rng;
use crate::serializability::{Answer, Command, KEYS_MAX, Key, Transaction, Value};

/// The initial balance of each account of a bank.
pub(super) const OPENING_BALANCE: i64 = 100;
/// Each unknown outcome may double the cost of the check, so a set is given up after a few.
const UNKNOWN_MAX: usize = 4;
const HISTORY_MAX: usize = 300;
const PREFIX: &str = "t";

/// The workload of a key set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Accounts, whose total never changes.
    Bank,
    /// Any values.
    Registers,
    /// Any values, with short or long times to live.
    Expiring,
    /// Locks that are taken with `SET … NX PX`, and never given back.
    Locks,
    /// Numbers that all clients in connection order increment.
    Counters,
    Collections(Collections),
}

/// The workload of a set whose keys hold collections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Collections {
    /// What each key holds most of the time.
    pub(super) types: [Type; KEYS_MAX],
    /// Keys get short times to live.
    pub(super) expires: bool,
    /// `XADD` leaves the ids to the server.
    pub(super) has_clock_ids: bool,
    /// The keys are job queues, and the last one is a hash with the data of jobs.
    pub(super) are_queues: bool,
    /// Fields get short times to live.
    pub(super) has_field_times: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
}

impl Type {
    pub(super) const ALL: &[Self] =
        &[Self::Hash, Self::List, Self::Set, Self::SortedSet, Self::Stream];
}

impl Kind {
    pub(super) fn of_strings(rng: &mut Rng) -> Self {
        use Kind::{Bank, Expiring, Locks, Registers};
        *rng.pick(&[Bank, Bank, Bank, Registers, Registers, Registers, Expiring, Locks])
    }

    /// Most sets have one type, so that commands on two keys find what they need.
    pub(super) fn of_collections(rng: &mut Rng) -> Self {
        let (usual, others) = (*rng.pick(Type::ALL), *rng.pick(&[0.0, 0.0, 0.7]));
        let types =
            std::array::from_fn(|_| if rng.chance(others) { *rng.pick(Type::ALL) } else { usual });
        let (expires, has_clock_ids) = (rng.chance(0.3), rng.chance(0.4));
        let (are_queues, has_field_times) = (false, false);
        Self::Collections(Collections {
            types,
            expires,
            has_clock_ids,
            are_queues,
            has_field_times,
        })
    }

    pub(super) fn of_timed_hashes(rng: &mut Rng) -> Self {
        Self::Collections(Collections {
            types: [Type::Hash; KEYS_MAX],
            expires: rng.chance(0.15),
            has_clock_ids: false,
            are_queues: false,
            has_field_times: true,
        })
    }

    pub(super) const fn of_queues(of: Type) -> Self {
        let types = [of; KEYS_MAX];
        Self::Collections(Collections {
            types,
            expires: false,
            has_clock_ids: false,
            are_queues: true,
            has_field_times: false,
        })
    }
}

pub(super) struct KeySet {
    pub(super) number: usize,
    pub(super) kind: Kind,
    pub(super) database: Database,
    pub(super) names: Vec<Vec<u8>>,
    /// The shard of each key.
    pub(super) groups: Vec<GroupId>,
    pub(super) history: Vec<Transaction>,
    /// An `MSETNX` of all keys has been answered. A bank does nothing else before.
    pub(super) is_open: bool,
}

impl KeySet {
    /// Draws the set of this number: over all shards, in one shard or in one bucket.
    pub(super) fn draw(
        number: usize,
        mut kind: Kind,
        database: Database,
        (fewest, most): (u64, u64),
        map: &ClusterMap,
        rng: &mut Rng,
    ) -> Self {
        let bucket_of = |name: &[u8]| map.bucket_of(SlotId::of_key(&database.key(name)));
        let first = bucket_of(&rng.next().to_le_bytes());
        let spread = rng.below(if matches!(kind, Kind::Collections(_)) { 6 } else { 10 });
        let fits = |bucket: BucketId| match spread {
            0 => bucket == first,
            1 | 2 => map.group_of(bucket) == map.group_of(first),
            _ => true,
        };
        let mut candidates = (0..).map(|at| format!("{PREFIX}{number}.{at}").into_bytes());
        let mut next = |_| candidates.find(|name| fits(bucket_of(name))).expect("they never end");
        let names: Vec<_> = (0..rng.between(fewest, most)).map(&mut next).collect();
        let groups = names.iter().map(|name| map.group_of(bucket_of(name))).collect();
        if let Kind::Collections(Collections { types, are_queues: true, .. }) = &mut kind {
            types[names.len() - 1] = Type::Hash;
        }
        Self { number, kind, database, names, groups, history: Vec::new(), is_open: false }
    }

    pub(super) const fn selection(&self) -> Selection {
        if self.database.is_colocated() { Selection::of(self.database) } else { Selection::CLUSTER }
    }

    /// One of its keys, as shards and backups have it.
    pub(super) fn stored(&self, key: Key) -> Vec<u8> {
        self.database.key(&self.names[key]).into_owned()
    }

    pub(super) fn all(&self) -> Vec<Key> {
        (0..self.names.len()).collect()
    }

    /// Whether clients should write to another set from now on.
    pub(super) fn is_used_up(&self) -> bool {
        self.history.len() >= HISTORY_MAX || self.unknown_count() >= UNKNOWN_MAX
    }

    pub(super) fn unknown_count(&self) -> usize {
        self.history.iter().filter(|transaction| transaction.result.is_none()).count()
    }

    pub(super) const fn may_watch(&self) -> bool {
        match self.kind {
            Kind::Locks | Kind::Counters => false,
            Kind::Bank => self.is_open,
            _ => true,
        }
    }

    /// The pattern that matches its keys, and no others.
    pub(super) fn pattern(&self) -> Vec<u8> {
        self.names[0].iter().take_while(|&&byte| byte != b'.').chain(b".*").copied().collect()
    }

    pub(super) fn spans_shards(&self, transaction: &Transaction) -> bool {
        let mut groups = transaction.keys().map(|key| self.groups[key]);
        groups.next().is_some_and(|first| groups.any(|group| group != first))
    }

    /// Checks the total, if a transaction has read all accounts of a bank. Returns whether it has.
    pub(super) fn audit(&self, commands: &[Command], answers: &[Answer]) -> Result<bool, String> {
        let mut balances = vec![None; self.names.len()];
        for pair in commands.iter().zip(answers) {
            match pair {
                (Command::Get(key), Answer::Value(value)) => balances[*key] = Some(*value),
                (Command::MGet(keys), Answer::Values(values)) => {
                    keys.iter().zip(values).for_each(|(&key, &value)| balances[key] = Some(value));
                }
                _ => balances.fill(None),
            }
        }
        let balances: Option<Vec<Option<Value>>> = balances.into_iter().collect();
        let Some(balances) = balances.filter(|_| self.kind == Kind::Bank && self.is_open) else {
            return Ok(false);
        };
        let number = |balance: &Option<Value>| match balance {
            Some(Value::Number(number)) => Some(*number),
            _ => None,
        };
        let total = OPENING_BALANCE * balances.len() as i64;
        if balances.iter().map(number).sum::<Option<i64>>() != Some(total) {
            return Err(format!("the accounts hold {balances:?}, which is not {total} in all"));
        }
        Ok(true)
    }
}

/// Draws the database of a set. Few are in use, so that sets share them: mostly the first with two
/// buckets of one shard, and the first with two shards.
pub(super) fn draw_database(map: &ClusterMap, rng: &mut Rng) -> Database {
    let has_two_buckets = |database: &Database| {
        let bucket = |slot| SlotId::new(slot).map(|slot| map.bucket_of(slot));
        bucket(database.slots().start) != bucket(database.slots().end - 1)
    };
    let with_shards = |count| {
        let mut all = Database::colocated().filter(has_two_buckets);
        all.find(|&database| map.groups_of_database(database).count() == count)
    };
    let drawn = match rng.below(10) {
        0 => Some(Database::FIRST),
        1..4 => with_shards(2),
        _ => with_shards(1),
    };
    drawn.or_else(|| Database::colocated().last()).expect("there are 64")
}

/// Whether a stored key is one of some set.
pub(crate) fn is_in_a_set(key: &[u8]) -> bool {
    Database::split(key).1.starts_with(PREFIX.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_audit_needs_all_accounts_and_their_total() {
        let (names, groups) = (vec![Vec::new(); 2], Vec::new());
        let bank = KeySet {
            number: 0,
            kind: Kind::Bank,
            database: Database::FIRST,
            names,
            groups,
            history: Vec::new(),
            is_open: true,
        };
        let audit = |keys: &[Key], balances: &[i64]| {
            let values = balances.iter().map(|&it| Some(Value::Number(it))).collect();
            bank.audit(&[Command::MGet(keys.to_vec())], &[Answer::Values(values)])
        };
        assert_eq!(audit(&[1, 0], &[-10, 210]), Ok(true));
        assert_eq!(audit(&[0, 0], &[90, 90]), Ok(false));
        assert!(audit(&[0, 1], &[90, 100]).is_err());
    }
}
