//! Copies what replication leaves out of consumer groups, from a paused server.
//!
//! A primary tells its replicas nothing when a consumer reads its own pending entries again, though
//! that counts as a delivery. Nor do they learn when a consumer was seen, and in older versions how
//! many entries a group has read.

use std::collections::BTreeMap;

use coracle_engine::Reply;
use coracle_rdb::{Consumer, Group, Pending, Stream, StreamHead, StreamId, Value, payload};
use coracle_setup::fatal::Fatal;

use super::marker::{Commands, Key};
use super::pair::{Pair, key_differs};
use crate::redis::query::{Question, bytes, field, integer, list, question};

/// Pending entries or consumers in one reply or command.
const PAGE: usize = 2000;
/// Pending entries that are read together, about.
const ROUND: usize = 20_000;

/// A stream without its entries and pending entries.
struct Outline {
    len: i64,
    head: StreamHead,
    /// Each with the number of its pending entries.
    groups: BTreeMap<Vec<u8>, (Group, usize)>,
}

/// A group whose pending entries are still to be compared, from an id on.
struct Rest<'a> {
    key: &'a Key,
    head: StreamHead,
    group: &'a Group,
    from: String,
    count: usize,
}

/// A pending entry with its owner.
type Owned = (Vec<u8>, Pending);

/// Passes the commands that make the groups equal to `write`, a part at a time.
pub(super) fn copy(
    pair: &mut Pair<'_>,
    keys: &[Key],
    write: &mut dyn FnMut(&mut Pair<'_>, Commands) -> Result<(), Fatal>,
) -> Result<(), Fatal> {
    let ask = |key: &Key| {
        question(key.database, &[b"XINFO", b"STREAM", &key.name, b"FULL", b"COUNT", b"1"])
    };
    let mut streams = Vec::new();
    for (key, (theirs, ours)) in keys.iter().zip(pair.ask(&Vec::from_iter(keys.iter().map(ask)))?) {
        // It has expired, or a key of another type has its name.
        if matches!(theirs, Reply::Error(_)) {
            continue;
        }
        let ours = outline(&ours, None).ok_or_else(|| key_differs(key, "it is no stream here"))?;
        let theirs =
            outline(&theirs, Some(ours.head)).ok_or_else(|| pair.query.malformed("XINFO"))?;
        let are_groups_known = ours.groups.iter().all(|(name, (group, _))| {
            let names = |it: &Group| Vec::from_iter(it.consumers.iter().map(|it| it.name.clone()));
            let known = theirs.groups.get(name).map(|it| names(&it.0));
            known.is_some_and(|known| names(group).iter().all(|it| known.binary_search(it).is_ok()))
        });
        if (theirs.len, theirs.head.last_id) != (ours.len, ours.head.last_id) || !are_groups_known {
            return Err(key_differs(key, "the streams differ"));
        }
        streams.push((key, theirs, ours));
    }
    let (mut commands, mut rests) = (Commands::default(), Vec::new());
    for (key, Outline { head, groups, .. }, ours) in &streams {
        for (name, (group, count)) in groups {
            let pages = group.consumers.chunks(PAGE).map(<[_]>::to_vec);
            for consumers in pages.chain(group.consumers.is_empty().then(Vec::new)) {
                append(pair, &mut commands, (key, *head, group), consumers);
                write_if_full(pair, &mut commands, write)?;
            }
            let count = ours.groups.get(name).map_or(0, |it| it.1).max(*count);
            rests.extend((count > 0).then(|| Rest {
                key,
                head: *head,
                group,
                from: "-".into(),
                count,
            }));
        }
    }
    while !rests.is_empty() {
        let (mut round, mut room) = (Vec::new(), ROUND);
        while let Some(rest) = rests.pop_if(|_| room > 0) {
            room = room.saturating_sub(rest.count.min(PAGE));
            round.push(rest);
        }
        let questions: Vec<_> = round.iter().map(Rest::question).collect();
        let replies =
            pair.query.ask_timed(&questions)?.into_iter().zip(pair.ask_cluster(&questions)?);
        for (rest, ((theirs, now_ms), ours)) in round.into_iter().zip(replies) {
            // The stream may have expired meanwhile.
            if matches!(&theirs, Reply::Error(text) if text.starts_with("NOGROUP")) {
                continue;
            }
            let theirs =
                pending(&theirs, now_ms).ok_or_else(|| pair.query.malformed("XPENDING"))?;
            let ours = pending(&ours, 0).unwrap_or_default();
            rests.extend(rest.correct(pair, &mut commands, &theirs, &ours));
            write_if_full(pair, &mut commands, write)?;
        }
    }
    write(pair, commands)
}

fn write_if_full(
    pair: &mut Pair<'_>,
    commands: &mut Commands,
    write: &mut dyn FnMut(&mut Pair<'_>, Commands) -> Result<(), Fatal>,
) -> Result<(), Fatal> {
    let is_full = commands.count() >= 500 || commands.size_bytes() >= 128 << 10;
    if is_full { write(pair, std::mem::take(commands)) } else { Ok(()) }
}

impl Rest<'_> {
    fn question(&self) -> Question {
        let (key, from, count) = (self.key, self.from.as_bytes(), PAGE.to_string());
        let args: [&[u8]; 6] =
            [b"XPENDING", &key.name, &self.group.name, from, b"+", count.as_bytes()];
        question(key.database, &args)
    }

    /// Adds the commands for the ids that both pages cover. Returns what is left.
    fn correct(
        self,
        pair: &Pair<'_>,
        commands: &mut Commands,
        theirs: &[Owned],
        ours: &[Owned],
    ) -> Option<Self> {
        let full = [theirs, ours].into_iter().filter_map(|page| page.get(PAGE - 1));
        let last = full.map(|(_, pending)| pending.id).min();
        let is_covered = |it: &&Owned| last.is_none_or(|last| it.1.id <= last);
        let mut ours: BTreeMap<_, _> =
            ours.iter().filter(is_covered).map(|it| (it.1.id, it)).collect();
        let mut changed = BTreeMap::<_, Vec<_>>::new();
        for (owner, pending) in theirs.iter().filter(is_covered) {
            // The time of a delivery changes with its count, and otherwise is replicated.
            let found = ours.remove(&pending.id).map(|it| (&it.0, it.1.deliveries));
            if found != Some((owner, pending.deliveries)) {
                changed.entry(owner).or_default().push(*pending);
            }
        }
        if !changed.is_empty() {
            let with_pending = |it: &Consumer| {
                changed.remove(&it.name).map(|pending| Consumer { pending, ..it.clone() })
            };
            let consumers = self.group.consumers.iter().filter_map(with_pending).collect();
            append(pair, commands, (self.key, self.head, self.group), consumers);
        }
        for id in ours.into_keys() {
            let id = text(id);
            let args: [&[u8]; 4] = [b"XACK", &self.key.name, &self.group.name, id.as_bytes()];
            commands.push(pair.target(self.key.database), &args);
        }
        last.map(|last| Self { from: format!("({}", text(last)), ..self })
    }
}

/// Adds the command that overwrites a group, these consumers, and the pending entries in them.
fn append(
    pair: &Pair<'_>,
    commands: &mut Commands,
    (key, head, group): (&Key, StreamHead, &Group),
    consumers: Vec<Consumer>,
) {
    let groups = vec![Group { name: group.name.clone(), consumers, ..*group }];
    let piece = payload::encode(&Value::Stream(Stream { entries: Vec::new(), head, groups }));
    commands.push(pair.target(key.database), &[b"KV.APPEND", &key.name, b"0", &piece]);
}

/// Reads a reply to `XINFO STREAM FULL`. `known` has the counters that Redis 6.2 lacks.
fn outline(reply: &Reply, known: Option<StreamHead>) -> Option<Outline> {
    let number = |reply, name| integer(field(reply, name)?);
    let name = |reply| Some(bytes(field(reply, "name")?)?.to_vec());
    let head = StreamHead {
        last_id: id(field(reply, "last-generated-id")?)?,
        max_deleted_id: field(reply, "max-deleted-entry-id")
            .map_or(known.map(|it| it.max_deleted_id), id)?,
        entries_added: (number(reply, "entries-added").map(i64::cast_unsigned))
            .or(known.map(|it| it.entries_added))?,
    };
    let consumer = |reply| {
        let seen_at_ms = number(reply, "seen-time")?;
        let active_at_ms = number(reply, "active-time").unwrap_or(seen_at_ms);
        Some(Consumer { name: name(reply)?, seen_at_ms, active_at_ms, pending: Vec::new() })
    };
    let group = |reply| {
        let consumers = list(field(reply, "consumers")?)?.iter().map(consumer);
        let mut consumers = consumers.collect::<Option<Vec<_>>>()?;
        consumers.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        let last_id = id(field(reply, "last-delivered-id")?)?;
        let entries_read = number(reply, "entries-read").and_then(|it| it.try_into().ok());
        let count = number(reply, "pel-count")?.try_into().ok()?;
        Some((
            name(reply)?,
            (Group { name: name(reply)?, last_id, entries_read, consumers }, count),
        ))
    };
    let groups = list(field(reply, "groups")?)?.iter().map(group).collect::<Option<_>>()?;
    Some(Outline { len: number(reply, "length")?, head, groups })
}

/// Reads a reply to `XPENDING` that was given at `now_ms`.
fn pending(reply: &Reply, now_ms: u64) -> Option<Vec<Owned>> {
    let entry = |reply| {
        let [entry, owner, idle_ms, deliveries] = list(reply)? else { return None };
        let delivered_at_ms = now_ms.cast_signed().saturating_sub(integer(idle_ms)?);
        let deliveries = integer(deliveries)?.cast_unsigned();
        Some((bytes(owner)?.to_vec(), Pending { id: id(entry)?, delivered_at_ms, deliveries }))
    };
    list(reply)?.iter().map(entry).collect()
}

fn id(reply: &Reply) -> Option<StreamId> {
    let (ms, sequence) = str::from_utf8(bytes(reply)?).ok()?.split_once('-')?;
    Some(StreamId { ms: ms.parse().ok()?, sequence: sequence.parse().ok()? })
}

fn text(StreamId { ms, sequence }: StreamId) -> String {
    format!("{ms}-{sequence}")
}
