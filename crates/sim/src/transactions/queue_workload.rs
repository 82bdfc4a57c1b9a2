//! The random choice of commands for a set of job queues. Its last key is a hash with the data of
//! jobs, and the others are lists, sorted sets or streams.

use super::collection_workload::call;
use super::key_set::{Collections, Type};
use super::workload::Workload;
use super::{Request, Shape};
use crate::serializability::{Command, Key};

/// The usual timeouts of blocking commands, in milliseconds.
pub(super) const TIMEOUTS: &[u32] = &[20, 200, 200, 1000, 5000];

impl Workload<'_> {
    /// A job as libraries enqueue it, in one pipeline: its data, and then its push.
    pub(super) fn job(&mut self, set: Collections) -> Vec<Request> {
        *self.values += 1;
        let data = call(&format!("HSET @{} job{} 1", self.data_key(), self.values));
        let push = self.push(set);
        vec![Request::new(self.at, Shape::Alone, vec![data]), self.shaped(vec![push])]
    }

    /// A command that blocks.
    pub(super) fn blocking_request(&mut self, set: Collections, timeouts: &[u32]) -> Request {
        let pop = self.blocking_pop(set, timeouts);
        Request { blocks: true, ..Request::new(self.at, Shape::Alone, vec![pop]) }
    }

    /// The commands of a write that does not block.
    pub(super) fn queue_writes(&mut self, set: Collections) -> Vec<Command> {
        let key = self.queues()[0];
        match (self.rng.below(20), set.types[key]) {
            (0..4, Type::Stream) => vec![call(&format!("XGROUP CREATE @{key} g 0 MKSTREAM"))],
            (4, Type::Stream) => vec![call(&format!("XGROUP DESTROY @{key} g"))],
            (5, _) => vec![Command::Del(vec![key])],
            // Several commands are a transaction or a script, in which nothing blocks.
            (6..9, _) => vec![self.blocking_pop(set, TIMEOUTS), self.push(set)],
            (9..13, _) => vec![self.push(set), self.push(set)],
            _ => vec![self.push(set)],
        }
    }

    pub(super) fn push(&mut self, set: Collections) -> Command {
        let key = self.queues()[0];
        let template = match set.types[key] {
            Type::SortedSet => "ZADD {key} {score} {value}",
            Type::Stream => "XADD {key} {new-id} f {value}",
            _ if self.rng.chance(0.2) => "LPUSH|RPUSH {key} {value} {value}",
            _ => "LPUSH|RPUSH {key} {value}",
        };
        self.fill(set, key, set.types[key], template)
    }

    fn blocking_pop(&mut self, set: Collections, timeouts: &[u32]) -> Command {
        let (queues, ms) = (self.queues(), *self.rng.pick(timeouts));
        let (key, of, seconds) = (queues[0], set.types[queues[0]], f64::from(ms) / 1000.0);
        let most = if of == Type::Stream { 2 } else { 3 };
        let count = self.rng.between(1, queues.len().min(most) as u64) as usize;
        let keys: Vec<_> = queues[..count].iter().map(|key| format!("@{key}")).collect();
        let (keys, ids) = (keys.join(" "), |id| vec![id; count].join(" "));
        let template = match (of, self.rng.below(6)) {
            (Type::SortedSet, _) => format!("BZPOPMIN|BZPOPMAX {keys} {seconds}"),
            (Type::Stream, 0) => {
                format!("XREAD COUNT {{count}} BLOCK {ms} STREAMS {keys} {}", ids("{id}"))
            }
            (Type::Stream, _) => format!(
                "XREADGROUP GROUP g c|d COUNT {{count}} BLOCK {ms} STREAMS {keys} {}",
                ids(">")
            ),
            (_, 0) => format!("BLMPOP {seconds} {count} {keys} LEFT|RIGHT COUNT {{count}}"),
            (_, 1) => {
                let to = self.rng.pick(&queues);
                format!("BLMOVE {{key}} @{to} LEFT|RIGHT LEFT|RIGHT {seconds}")
            }
            _ => format!("BLPOP|BRPOP {keys} {seconds}"),
        };
        self.fill(set, key, of, &template)
    }

    /// The keys of the queues, in any order.
    fn queues(&mut self) -> Vec<Key> {
        let mut keys: Vec<_> = (0..self.data_key()).collect();
        keys.sort_by_cached_key(|_| self.rng.next());
        keys
    }

    fn data_key(&self) -> Key {
        self.set.names.len() - 1
    }
}
