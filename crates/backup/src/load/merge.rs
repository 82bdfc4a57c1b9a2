//! A key that the source and a serving cluster both have: what the cluster lacks of it, and how
//! that is added. Nothing that the cluster has is changed, so a merge can be run again.

use std::collections::HashMap;
use std::time::UNIX_EPOCH;

use coracle_dial::Batch;
use coracle_engine::Reply;
use coracle_rdb::{Record, Stream, StreamEntry, Value};
use coracle_setup::fatal::Fatal;
use sha2::{Digest as _, Sha256};

use super::link::Link;
use super::pieces::cannot_write;

/// Elements that are read, or added, in one round trip.
const CHUNK: usize = 256;

/// What a copy does about a key that exists, unless it replaces it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Existing {
    /// It stays, unread.
    #[default]
    Keep,
    /// It stays, and is compared with the source's.
    Compare,
    /// A list, set, sorted set or hash gets the elements that it lacks. Others are compared.
    Merge,
}

/// What has become of one key.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outcome {
    /// Elements were added.
    pub(super) is_merged: bool,
    /// The cluster still lacks some of what the source has.
    pub(super) differs: bool,
}

/// Takes the pieces of one collection, in their order.
pub(super) struct Merger<'l, 'a> {
    link: &'l mut Link<'a>,
    adds: bool,
    /// For a list, how often the cluster has each element that no piece has had yet.
    list: Option<HashMap<[u8; 32], u64>>,
    pub(super) outcome: Outcome,
}

/// The outcomes for whole keys.
pub(super) fn merge_keys(
    link: &mut Link<'_>,
    existing: Existing,
    records: &[&Record],
) -> Result<Vec<Outcome>, Fatal> {
    let mut batch = Batch::default();
    for record in records {
        if let Value::String(value) = &record.value {
            // One byte more shows that the cluster's is longer, however long it is.
            let last = value.len().to_string();
            batch.push(record.database, &[b"GETRANGE", &record.key, b"0", last.as_bytes()]);
        }
    }
    let mut strings = link.execute(&batch)?.into_iter();
    let outcome = |record: &&Record| {
        let mut merger = Merger::new(link, existing);
        match &record.value {
            Value::String(value) => merger.compare(strings.next().is_some_and(|it| is(&it, value))),
            _ => merger.take(record)?,
        }
        Ok(merger.outcome)
    };
    records.iter().map(outcome).collect()
}

impl<'l, 'a> Merger<'l, 'a> {
    pub(super) fn new(link: &'l mut Link<'a>, existing: Existing) -> Self {
        Self { link, adds: existing == Existing::Merge, list: None, outcome: Outcome::default() }
    }

    pub(super) fn take(&mut self, piece: &Record) -> Result<(), Fatal> {
        match &piece.value {
            _ if self.outcome.differs && !self.adds => Ok(()),
            Value::String(_) => unreachable!("strings come whole"),
            Value::List(all) => all.chunks(CHUNK).try_for_each(|it| self.take_list(piece, it)),
            Value::Set(all) => all.chunks(CHUNK).try_for_each(|it| self.take_set(piece, it)),
            Value::SortedSet(all) => {
                all.chunks(CHUNK).try_for_each(|it| self.take_sorted_set(piece, it))
            }
            Value::Hash(all, times) => {
                let now_ms = UNIX_EPOCH.elapsed().map_or(0, |it| it.as_millis() as u64);
                let times = times.iter().copied().chain(std::iter::repeat(0));
                let live = all.iter().zip(times).filter(|&(_, at)| at == 0 || at > now_ms);
                let live: Vec<_> = live.map(|(it, at)| (&it.0[..], &it.1[..], at)).collect();
                live.chunks(CHUNK).try_for_each(|it| self.take_hash(piece, it))
            }
            Value::Stream(stream) => self.take_stream(piece, stream),
        }
    }

    /// Appends them, unless the list has an equal element for them.
    fn take_list(&mut self, key: &Record, elements: &[Vec<u8>]) -> Result<(), Fatal> {
        if self.list.is_none() {
            self.list = self.read_list(key)?;
        }
        let Some(counts) = &mut self.list else { return Ok(()) };
        let is_lacking = |element: &&Vec<u8>| {
            let count = counts.get_mut(&<[u8; 32]>::from(Sha256::digest(element)));
            count.filter(|count| **count > 0).map(|count| *count -= 1).is_none()
        };
        let lacking = elements.iter().filter(is_lacking).cloned().collect();
        self.add_all(key, "RPUSH", lacking)
    }

    fn read_list(&mut self, key: &Record) -> Result<Option<HashMap<[u8; 32], u64>>, Fatal> {
        let Some(Reply::Integer(len)) = self.read(key, "LLEN", [])? else { return Ok(None) };
        let mut counts = HashMap::new();
        for first in (0..len).step_by(CHUNK) {
            let range = [first, first + CHUNK as i64 - 1].map(|it| it.to_string());
            for element in self.read_each(key, "LRANGE", range.iter().map(String::as_bytes))? {
                if let Reply::Bulk(element) = element {
                    *counts.entry(Sha256::digest(element).into()).or_default() += 1;
                }
            }
        }
        Ok(Some(counts))
    }

    fn take_set(&mut self, key: &Record, members: &[Vec<u8>]) -> Result<(), Fatal> {
        let found = self.read_each(key, "SMISMEMBER", members.iter().map(Vec::as_slice))?;
        let lacking = members.iter().zip(found).filter(|it| it.1 != Reply::Integer(1));
        self.add_all(key, "SADD", lacking.map(|it| it.0.clone()).collect())
    }

    fn take_sorted_set(&mut self, key: &Record, members: &[(Vec<u8>, f64)]) -> Result<(), Fatal> {
        let found = self.read_each(key, "ZMSCORE", members.iter().map(|it| &it.0[..]))?;
        let mut lacking = Vec::new();
        for ((member, score), found) in members.iter().zip(found) {
            match found {
                Reply::Bulk(text) => {
                    let found = str::from_utf8(&text).ok().and_then(|it| it.parse().ok());
                    self.compare(found == Some(*score));
                }
                _ => lacking.push(vec!["NX".into(), score.to_string().into(), member.clone()]),
            }
        }
        self.add(key, lacking.into_iter().map(|args| ("ZADD", args)).collect())
    }

    /// Each field comes with its value and its Unix time, or 0.
    fn take_hash(&mut self, key: &Record, fields: &[(&[u8], &[u8], u64)]) -> Result<(), Fatal> {
        let found = self.read_each(key, "HMGET", fields.iter().map(|it| it.0))?;
        let mut lacking = Vec::new();
        for (&(field, value, at), found) in fields.iter().zip(found) {
            match (found, at) {
                (Reply::Null, 0) => lacking.push(("HSETNX", vec![field.into(), value.into()])),
                (Reply::Null, at) => {
                    let options = ["FNX", "PXAT", &at.to_string(), "FIELDS", "1"].map(Vec::from);
                    let args = options.into_iter().chain([field.into(), value.into()]);
                    lacking.push(("HSETEX", args.collect()));
                }
                (found, _) => self.compare(is(&found, value)),
            }
        }
        self.add(key, lacking)
    }

    /// A stream takes no entry before its last one, so it is only compared.
    fn take_stream(&mut self, key: &Record, stream: &Stream) -> Result<(), Fatal> {
        let id = |entry: &StreamEntry| format!("{}-{}", entry.id.ms, entry.id.sequence);
        let as_reply = |entry: &StreamEntry| {
            let words = entry.fields.iter().flat_map(|(field, value)| [field, value]);
            let fields = Reply::Array(words.cloned().map(Reply::Bulk).collect());
            Reply::Array(vec![Reply::Bulk(id(entry).into()), fields])
        };
        for entries in stream.entries.chunks(CHUNK) {
            let args = [id(&entries[0]), "+".into(), "COUNT".into(), entries.len().to_string()];
            let found = self.read_each(key, "XRANGE", args.iter().map(String::as_bytes))?;
            self.compare(found.into_iter().eq(entries.iter().map(as_reply)));
        }
        for group in &stream.groups {
            let found = self.link.call(key.database, &[b"XPENDING", &key.key, &group.name])?;
            self.compare(matches!(found, Reply::Array(_)));
        }
        Ok(())
    }

    const fn compare(&mut self, is_equal: bool) {
        self.outcome.differs |= !is_equal;
    }

    /// `None` if the key has another type. Without a merge, also if the user may not read it.
    fn read<'w>(
        &mut self,
        key: &'w Record,
        command: &'w str,
        args: impl IntoIterator<Item = &'w [u8]>,
    ) -> Result<Option<Reply>, Fatal> {
        let args: Vec<_> = [command.as_bytes(), &key.key].into_iter().chain(args).collect();
        match self.link.call(key.database, &args)? {
            Reply::Error(_) if !self.adds || self.has_other_type(key)? => {
                self.compare(false);
                Ok(None)
            }
            error @ Reply::Error(_) => Err(cannot_write(key, error)),
            reply => Ok(Some(reply)),
        }
    }

    fn has_other_type(&mut self, key: &Record) -> Result<bool, Fatal> {
        let own = match key.value {
            Value::String(_) => "string",
            Value::List(_) => "list",
            Value::Set(_) => "set",
            Value::SortedSet(_) => "zset",
            Value::Hash(..) => "hash",
            Value::Stream(_) => "stream",
        };
        let found = self.link.call(key.database, &[b"TYPE", &key.key])?;
        Ok(matches!(found, Reply::Status(name) if name != own))
    }

    fn read_each<'w>(
        &mut self,
        key: &'w Record,
        command: &'w str,
        args: impl IntoIterator<Item = &'w [u8]>,
    ) -> Result<Vec<Reply>, Fatal> {
        match self.read(key, command, args)? {
            Some(Reply::Array(replies)) => Ok(replies),
            Some(other) => Err(cannot_write(key, other)),
            None => Ok(Vec::new()),
        }
    }

    fn add_all(
        &mut self,
        key: &Record,
        command: &str,
        elements: Vec<Vec<u8>>,
    ) -> Result<(), Fatal> {
        self.add(key, Vec::from_iter((!elements.is_empty()).then_some((command, elements))))
    }

    /// Executes commands on the key, in any order. Without a merge it notes that they are needed.
    fn add(&mut self, key: &Record, commands: Vec<(&str, Vec<Vec<u8>>)>) -> Result<(), Fatal> {
        if commands.is_empty() || !self.adds {
            self.compare(commands.is_empty());
            return Ok(());
        }
        let replies = self.link.execute_once(|writes| {
            for (command, args) in &commands {
                let args = args.iter().map(Vec::as_slice);
                let args: Vec<_> = [command.as_bytes(), &key.key].into_iter().chain(args).collect();
                writes.push(key.database, &args);
            }
        })?;
        self.outcome.is_merged = true;
        let refusal = replies.into_iter().find(|reply| matches!(reply, Reply::Error(_)));
        refusal.map_or(Ok(()), |refusal| Err(cannot_write(key, refusal)))
    }
}

fn is(reply: &Reply, value: &[u8]) -> bool {
    matches!(reply, Reply::Bulk(found) if found == value)
}
