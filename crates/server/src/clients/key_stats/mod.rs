//! `KV.HOTKEYS` and `KV.QUEUES`: what the clients of each core do with keys.
//!
//! In: every command that goes to the engine. Out: this core's answer to a broadcast query, and the
//! reply that the answers of all cores give. An answer is a list of strings.
//!
//! Not here: the broadcast (`pubsub`).

mod hot_keys;
mod queues;
mod row;
mod sampler;
mod space_saving;

use coracle_engine::command::{Command, CommandId, Spec, parse_integer};
use coracle_engine::{Core, Database, Reply, WallMillis};

use self::hot_keys::HotKeys;
use self::queues::Queues;
use self::sampler::Sampler;

const HOT_KEYS: &str = "kv.hotkeys";
const QUEUES: &str = "kv.queues";
const COUNT_DEFAULT: usize = 10;

/// The statistics of one core.
#[derive(Default)]
pub(crate) struct KeyStats {
    sampler: Sampler,
    hot_keys: HotKeys,
    queues: Queues,
}

/// A call of either command, with the number of rows that it wants.
#[derive(Clone, Copy, Debug)]
pub(super) enum Query {
    HotKeys(usize),
    Queues(usize),
}

impl KeyStats {
    /// Of a command that `is_large`, only the first key counts: the others would take too long.
    #[inline(always)]
    pub(super) fn note(&mut self, command: &Command, is_large: bool, now: WallMillis) {
        let weight = self.sampler.pick();
        if weight.is_some() || command.blocks() {
            self.count(command, weight, is_large, now);
        }
    }

    #[inline(never)]
    fn count(&mut self, command: &Command, weight: Option<u32>, is_large: bool, now: WallMillis) {
        let keys = || command.key_accesses().take(if is_large { 1 } else { usize::MAX });
        if let Some(weight) = weight {
            for (key, is_write) in keys() {
                self.sampler.charge();
                self.hot_keys.add(key, is_write, weight, now);
            }
        }
        // Not sampled, because a worker with long jobs sends few commands.
        if command.blocks() && !is_large {
            command.awaited_keys().for_each(|key| self.queues.note(key, now));
        }
    }

    pub(crate) fn tick(&mut self) {
        self.sampler.tick();
    }

    /// This core's answer, if `name` is that of one of the commands.
    pub(super) fn answer(&mut self, name: &[u8], core: &Core, now: WallMillis) -> Option<Vec<u8>> {
        if name == HOT_KEYS.as_bytes() {
            return Some(self.hot_keys.answer(&core.config().map, now));
        }
        (name == QUEUES.as_bytes()).then(|| self.queues.answer(core.awaited_keys(), now))
    }
}

impl Query {
    #[inline]
    pub(super) fn is_one(spec: &Spec) -> bool {
        matches!(spec.id, CommandId::KvHotKeys | CommandId::KvQueues)
    }

    /// `options` are the arguments behind the name. The error is the reply.
    pub(super) fn parse(spec: &Spec, options: &[&[u8]]) -> Result<Self, Reply> {
        let count = match options {
            [] => Some(COUNT_DEFAULT),
            [word, count] if word.eq_ignore_ascii_case(b"count") => {
                parse_integer(count).and_then(|count| count.try_into().ok())
            }
            _ => None,
        };
        let kind = if spec.id == CommandId::KvHotKeys { Self::HotKeys } else { Self::Queues };
        count.map(kind).ok_or_else(|| {
            let name = spec.name.to_ascii_uppercase();
            Reply::Error(format!("ERR syntax error; {name} takes COUNT and a number from 0 on"))
        })
    }

    pub(super) fn reply(self, answers: &[Vec<u8>]) -> Reply {
        Reply::Array(match self {
            Self::HotKeys(count) => hot_keys::merge(answers).take(count).map(as_map).collect(),
            Self::Queues(count) => queues::merge(answers).take(count).map(as_map).collect(),
        })
    }
}

/// A stored key and its figures, as a map.
fn as_map<const N: usize>((key, figures): (&[u8], [(&str, u64); N])) -> Reply {
    let (database, name) = Database::split(key);
    let figures = [("database", database.get().into())].into_iter().chain(figures);
    let fields = figures.map(|(field, value)| (field, Reply::Integer(value.cast_signed())));
    let all = [("key", Reply::Bulk(name.to_vec()))].into_iter().chain(fields);
    Reply::Map(all.map(|(field, value)| (Reply::Bulk(field.into()), value)).collect())
}
