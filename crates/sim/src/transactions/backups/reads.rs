//! Enters a complete backup into the histories, as one read of all keys.

use std::collections::BTreeMap;

use coracle_engine::backup::ShardClock;
use coracle_rdb::{Stream, StreamId, Value};

use super::pass::{Copied, Parts};
use crate::event::Step;
use crate::keyspace_ops::{Did, KeyspaceOp};
use crate::serializability::{Answer, Call, Command, Key, Transaction};
use crate::transactions::collection_workload::call;
use crate::transactions::key_set::{Collections, KeySet, Kind, Type};
use crate::transactions::wire::{self, LONG_MS};
use crate::world::World;

type Read = (Command, Answer);
/// The keys of a backup by name, each with the clock of its shard.
type Keys<'a> = BTreeMap<&'a [u8], (&'a Copied, ShardClock)>;

impl World {
    /// Records the backup of a cut, which lasted from its first mark to its last seal.
    pub(super) fn record_backup(
        &mut self,
        client: usize,
        parts: &Parts,
        (call_ns, return_ns): (u64, u64),
    ) -> Step {
        let mut keys = Keys::new();
        for part in parts.values() {
            for copied in part.keys.values() {
                if keys.insert(&copied.name, (copied, part.clock)).is_some() {
                    let name = String::from_utf8_lossy(&copied.name);
                    return Err(self.failure("backups", format!("a backup has {name} twice")));
                }
            }
        }
        let has_pieces = keys.values().any(|(copied, _)| copied.pieces.len() > 1);
        self.counters.backups_with_pieces += u64::from(has_pieces);
        let transaction = |reads: Vec<Read>| {
            let (commands, answers) = reads.into_iter().unzip();
            let result = Some((return_ns, answers));
            Transaction { guards: Vec::new(), commands, call_ns, pipeline: None, result }
        };
        for at in 0..self.transactions.sets.len() {
            let set = &self.transactions.sets[at];
            let Some(reads) = set.reads(&keys) else {
                let text = format!("a backup has a value of set {at} that nobody has written");
                return Err(self.failure("backups", text));
            };
            // `GONE` lets any key with a short time to live be missing. One that its shard has
            // removed must at least be gone by the seal.
            let is_removed = |&key: &Key| set.expires() && !keys.contains_key(&set.stored(key)[..]);
            let look = |key| transaction(vec![(Command::Exists(vec![key]), Answer::Integer(0))]);
            let looks: Vec<_> = set.all().into_iter().filter(is_removed).map(look).collect();
            let read = transaction(reads);
            let (_, answers) = read.result.as_ref().expect("it has just been given one");
            self.audit(at, &read, answers)?;
            self.transactions.sets[at].history.extend(looks.into_iter().chain([read]));
        }
        let string = |(copied, _): &(&Copied, _)| {
            Some((copied.name.clone(), whole_string(&copied.pieces)?.as_slice().into()))
        };
        let did = Did::Read(keys.values().filter_map(string).collect());
        let (client, return_ns) = (client as u64, Some(return_ns));
        self.keyspace_ops.push(KeyspaceOp { client, call_ns, return_ns, did });
        Ok(())
    }
}

/// The read of a hash with fields that are past the clock of its seal. As with such keys, a restore
/// leaves them out, and reads may have missed them before any entry has removed them.
fn living_fields(key: Key, copied: &Copied, clock: ShardClock) -> Read {
    let pieces = copied
        .pieces
        .iter()
        .filter_map(|it| if let Value::Hash(it, _) = it { Some(it) } else { None });
    let (mut line, mut living) = (format!("HLIVING @{key}"), BTreeMap::new());
    for ((field, value), &at_ms) in pieces.flatten().zip(&copied.field_times) {
        match clock.is_past(at_ms) {
            true => line.extend([" ", &text(field)]),
            false => _ = living.insert(text(field), text(value)),
        }
    }
    (call(&line), Answer::Words(living.into_iter().flat_map(<[_; 2]>::from).collect()))
}

/// A split string comes in several pieces.
fn whole_string(pieces: &[Value]) -> Option<Vec<u8>> {
    let parts = pieces.iter().map(|piece| match piece {
        Value::String(bytes) => Some(bytes.as_slice()),
        _ => None,
    });
    Some(parts.collect::<Option<Vec<_>>>()?.concat())
}

impl KeySet {
    const fn expires(&self) -> bool {
        matches!(
            self.kind,
            Kind::Expiring | Kind::Locks | Kind::Collections(Collections { expires: true, .. })
        )
    }

    /// Reads that show all that a backup has of the set; `None` if it has an impossible value.
    fn reads(&self, keys: &Keys<'_>) -> Option<Vec<Read>> {
        let (mut times, mut values) = (Vec::new(), Vec::new());
        for key in self.all() {
            let found = keys.get(&self.stored(key)[..]);
            let Some((copied, clock)) = found.filter(|(it, clock)| !clock.is_past(it.expiry))
            else {
                values.push(match self.expires() {
                    true => (call(&format!("GONE @{key}")), Answer::Words(vec!["1".to_owned()])),
                    false => (Command::Get(key), Answer::Value(None)),
                });
                continue;
            };
            let is_long = |at_ms| at_ms > clock.unix_ms() + LONG_MS.cast_unsigned() / 2;
            let time = clock.expires_at_ms(copied.expiry).map_or(-1, |it| is_long(it).into());
            let is_past = |&at_ms: &u64| clock.is_past(at_ms);
            if copied.field_times.is_empty() || !copied.field_times.iter().all(is_past) {
                times.push((Command::Ttl(key), Answer::Integer(time)));
            }
            match copied.field_times.iter().any(is_past) {
                true => values.push(living_fields(key, copied, *clock)),
                false => values.extend(self.value_reads(key, &copied.pieces)?),
            }
        }
        // An audit takes the balances from the end.
        Some([times, values].concat())
    }

    fn value_reads(&self, key: Key, pieces: &[Value]) -> Option<Vec<Read>> {
        let (mut words, mut scored, mut streams) = (Vec::new(), Vec::new(), Vec::new());
        let mut types = Vec::new();
        for piece in pieces {
            types.push(match piece {
                Value::String(_) => {
                    let value = Answer::Value(Some(wire::value(&whole_string(pieces)?)?));
                    return Some(vec![(Command::Get(key), value)]);
                }
                Value::List(elements) | Value::Set(elements) => {
                    words.extend(elements.iter().map(|it| text(it)));
                    if matches!(piece, Value::List(_)) { Type::List } else { Type::Set }
                }
                Value::Hash(fields, _) => {
                    words.extend(pairs(fields));
                    Type::Hash
                }
                Value::SortedSet(members) => {
                    scored.extend(members);
                    Type::SortedSet
                }
                Value::Stream(stream) => {
                    for entry in &stream.entries {
                        words.extend([id(entry.id)].into_iter().chain(pairs(&entry.fields)));
                    }
                    streams.push(stream);
                    Type::Stream
                }
            });
        }
        types.dedup();
        let [of] = types[..] else { return None };
        scored.sort_by(|a, b| a.1.total_cmp(&b.1).then_with(|| a.0.cmp(&b.0)));
        words.extend(scored.iter().flat_map(|(member, score)| [text(member), score.to_string()]));
        let Command::Call(whole) = of.read_whole(key) else { unreachable!("it is a call") };
        let answer = whole.answer(words);
        let mut reads = vec![(Command::Exists(vec![key]), Answer::Integer(1))];
        reads.push((Command::Call(whole), answer));
        reads.extend(self.stream_state(key, &streams));
        Some(reads)
    }

    /// What the pieces of a stream have beside its entries.
    fn stream_state(&self, key: Key, pieces: &[&Stream]) -> Option<Read> {
        let last = pieces.last()?.head.last_id;
        let groups: Vec<_> = pieces.iter().flat_map(|piece| &piece.groups).collect();
        let consumers = groups.iter().flat_map(|group| &group.consumers);
        let mut pending: Vec<_> = consumers
            .flat_map(|owner| owner.pending.iter().map(|it| (it.id, text(&owner.name))))
            .collect();
        pending.sort();
        let mut words = vec![id(last)];
        words.extend(groups.last().into_iter().flat_map(|it| [text(&it.name), id(it.last_id)]));
        words.extend(pending.into_iter().flat_map(|(entry, owner)| [id(entry), owner]));
        // The model may not know an id of the server's, if its entry has been trimmed.
        let has_clock_ids = matches!(self.kind, Kind::Collections(it) if it.has_clock_ids);
        let state =
            Call::new(&format!("XSTATE @{key} {}", if has_clock_ids { "NOIDS" } else { "" }));
        let answer = state.answer(words);
        Some((Command::Call(state), answer))
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn pairs(fields: &[(Vec<u8>, Vec<u8>)]) -> impl Iterator<Item = String> {
    fields.iter().flat_map(|(field, value)| [text(field), text(value)])
}

fn id(id: StreamId) -> String {
    format!("{}-{}", id.ms, id.sequence)
}
