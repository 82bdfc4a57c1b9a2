//! Puts the jobs that are held for redelivery back into their queues: Redis would never look for
//! them in a hash. They stay in memory meanwhile, about one for each worker.

use std::collections::BTreeMap;

use coracle_engine::command::{HoldField, queue_of_holds};
use coracle_rdb::{Record, Value};

/// The holds of one queue.
#[derive(Clone, Default)]
struct Held {
    /// The key of their hash.
    key: Vec<u8>,
    fields: Vec<(Vec<u8>, Vec<u8>)>,
    /// The queue's key has another type, so the hash has to stay.
    is_stranded: bool,
}

impl Held {
    fn elements(&self, end: HoldField) -> impl Iterator<Item = Vec<u8>> {
        self.fields.iter().filter(move |it| HoldField::of(&it.0) == end).map(|it| it.1.clone())
    }

    fn len(&self) -> u64 {
        self.fields.iter().filter(|it| HoldField::of(&it.0) != HoldField::Counter).count() as u64
    }

    /// Adds to a piece of the queue. Each job goes to the end from which it was taken.
    fn add_to(&self, piece: &mut Vec<Vec<u8>>, is_first: bool, is_last: bool) {
        if is_first {
            piece.splice(..0, self.elements(HoldField::FromHead));
        }
        if is_last {
            piece.extend(self.elements(HoldField::FromTail));
        }
    }
}

/// Holds by the database and the name of their queue.
#[derive(Clone, Default)]
pub(super) struct HeldJobs {
    queues: BTreeMap<u32, BTreeMap<Vec<u8>, Held>>,
    /// The jobs that were put into queues.
    pub(super) returned: u64,
}

impl HeldJobs {
    /// Keeps a record if it is of a hash of holds, and otherwise gives it back.
    pub(super) fn collect(&mut self, record: Record) -> Option<Record> {
        let (Some(queue), Value::Hash(fields, _)) = (queue_of_holds(&record.key), &record.value)
        else {
            return Some(record);
        };
        let held = self.queues.entry(record.database).or_default().entry(queue.into()).or_default();
        held.fields.extend_from_slice(fields);
        held.key = record.key;
        None
    }

    pub(super) fn has_jobs(&self) -> bool {
        self.queues.values().flat_map(BTreeMap::values).any(|held| held.len() > 0)
    }

    /// What becomes of a record, once all holds are collected.
    pub(super) fn merge(&mut self, mut record: Record) -> Option<Record> {
        if queue_of_holds(&record.key).is_some() && matches!(record.value, Value::Hash(..)) {
            return None;
        }
        let Some(queues) = self.queues.get_mut(&record.database) else { return Some(record) };
        let Record { key, value, is_first, is_last, .. } = &mut record;
        match (queues.get_mut(key), value) {
            (None, _) => {}
            (Some(held), Value::List(piece)) => {
                held.add_to(piece, *is_first, *is_last);
                if *is_last {
                    self.returned += held.len();
                    queues.remove(key);
                }
            }
            (Some(held), _) => held.is_stranded = true,
        }
        Some(record)
    }

    /// After all records: the queues that have only held jobs, and the hashes that have to stay.
    pub(super) fn rest(&mut self) -> Vec<Record> {
        let mut records = Vec::new();
        for (database, queues) in std::mem::take(&mut self.queues) {
            for (queue, held) in queues.into_iter().filter(|it| it.1.len() > 0) {
                let (key, value) = if held.is_stranded {
                    (held.key, Value::hash(held.fields))
                } else {
                    let mut elements = Vec::new();
                    held.add_to(&mut elements, true, true);
                    self.returned += held.len();
                    (queue, Value::List(elements))
                };
                let (expires_at_ms, is_first, is_last) = (None, true, true);
                records.push(Record { database, key, expires_at_ms, value, is_first, is_last });
            }
        }
        records
    }
}
