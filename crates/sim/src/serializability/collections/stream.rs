//! The model of streams, with one field in each entry and at most one consumer group.

use std::collections::BTreeMap;
use std::fmt;

use super::{ERROR, NIL, Reply, State, flag, number, one, unknown};

const NO_GROUP: &str = "-NOGROUP";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Id(u64, u64);

/// Unlike other collections, a stream exists without any element.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::serializability) struct Stream {
    entries: BTreeMap<Id, [String; 2]>,
    last: Id,
    group: Option<Group>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Group {
    delivered: Id,
    /// The consumer of each entry that is not acknowledged.
    pending: BTreeMap<Id, String>,
}

/// Whether a word is the id of an entry.
pub(crate) fn is_id(word: &str) -> bool {
    Id::parse(word).is_some()
}

pub(super) fn execute(state: &mut State, words: &[&str]) -> Reply {
    let key = words.iter().find(|word| word.starts_with('@')).expect("it has a key");
    state.edit(key, |stream: &mut Option<Stream>| match (words, stream.as_mut()) {
        (["XGROUP", "DESTROY", ..], None) => Err(ERROR),
        (["XADD" | "XGROUP", ..], _) => stream.get_or_insert_default().execute(words),
        (_, Some(stream)) => stream.execute(words),
        (_, None) => Stream::default().execute(words),
    })
}

impl Stream {
    fn execute(&mut self, words: &[&str]) -> Reply {
        match *words {
            ["XADD", _, id, field, value] => self.add(id, [field.into(), value.into()]),
            ["XADD", _, "MAXLEN", len, id, field, value] => {
                self.add(id, [field.into(), value.into()]).inspect(|_| drop(self.trim(number(len))))
            }
            ["XTRIM", _, "MAXLEN", len] => self.trim(number(len)),
            ["XTRIM", _, "MINID", id] => self.trim(self.entries.range(Id::of(id)..).count()),
            ["XDEL", _, id] => flag(self.entries.remove(&Id::of(id)).is_some()),
            ["XSTATE", _] => Ok(self.state()),
            ["XSTATE", _, "NOIDS"] => {
                Ok(self.state().into_iter().filter(|it| !is_id(it)).collect())
            }
            ["XLEN", _] => one(self.entries.len()),
            ["XRANGE", _, "-", "+"] => self.show(self.entries.keys()),
            ["XRANGE", _, first, "+"] => self.show(self.ids_from(Id::of(first))),
            ["XREVRANGE", _, "+", "-", "COUNT", count] => {
                self.show(self.entries.keys().rev().take(number(count)))
            }
            ["XREAD", "COUNT", count, "STREAMS", key, seen] => {
                let new = self.entries.keys().filter(|&&id| id > Id::of(seen));
                let shown = self.show(new.take(number(count)))?;
                if shown.is_empty() { one(NIL) } else { Ok([vec![key.to_owned()], shown].concat()) }
            }
            ["XGROUP", "CREATE", ..] if self.group.is_some() => Err("-BUSYGROUP"),
            ["XGROUP", "CREATE", _, _, start, "MKSTREAM"] => {
                let delivered = if start == "$" { self.last } else { Id::default() };
                self.group = Some(Group { delivered, pending: BTreeMap::new() });
                one("OK")
            }
            ["XGROUP", "DESTROY", ..] => flag(self.group.take().is_some()),
            ["XACK", ..] if self.group.is_none() => one(0),
            _ => {
                let mut group = self.group.clone().ok_or(NO_GROUP)?;
                self.in_group(&mut group, words).inspect(|_| self.group = Some(group))
            }
        }
    }

    fn in_group(&self, group: &mut Group, words: &[&str]) -> Reply {
        match *words {
            ["XREADGROUP", "GROUP", _, consumer, "COUNT", count, "STREAMS", key, start] => {
                let ids = match start {
                    ">" => group.deliver(self.ids_from(group.delivered), consumer, number(count)),
                    _ => group.pending_of(consumer).take(number(count)).collect(),
                };
                if start == ">" && ids.is_empty() {
                    return one(NIL);
                }
                Ok([vec![key.to_owned()], self.show(ids.iter())?].concat())
            }
            ["XACK", _, _, ref ids @ ..] => {
                one(ids.iter().filter_map(|id| group.pending.remove(&Id::of(id))).count())
            }
            // The claim of a deleted entry acknowledges it.
            ["XCLAIM", _, _, consumer, "0", id] => {
                let id = Id::of(id);
                if group.pending.remove(&id).is_none() || !self.entries.contains_key(&id) {
                    return Ok(Vec::new());
                }
                group.pending.insert(id, consumer.into());
                self.show([id].iter())
            }
            ["XPENDING", _, _] => Ok(group.summary()),
            _ => unknown(words),
        }
    }

    /// A `*` that is left is an id that no answer shows, so the smallest legal one will do.
    fn add(&mut self, id: &str, entry: [String; 2]) -> Reply {
        let next = Id(self.last.0, self.last.1 + 1);
        let id = match id.strip_suffix("-*").map(number) {
            _ if id == "*" => next,
            Some(time) if time == next.0 => next,
            Some(time) => Id(time, 0),
            None => Id::of(id),
        };
        if id < next {
            return Err(ERROR);
        }
        self.last = id;
        self.entries.insert(id, entry);
        one(id)
    }

    /// The last id, the group with the id that it has delivered, and its pending entries.
    fn state(&self) -> Vec<String> {
        let mut words = vec![self.last.to_string()];
        if let Some(Group { delivered, pending }) = &self.group {
            words.extend(["g".to_owned(), delivered.to_string()]);
            words.extend(pending.iter().flat_map(|(id, owner)| [id.to_string(), owner.clone()]));
        }
        words
    }

    fn trim(&mut self, len: usize) -> Reply {
        one((len..self.entries.len()).filter_map(|_| self.entries.pop_first()).count())
    }

    fn ids_from(&self, first: Id) -> impl Iterator<Item = &Id> {
        self.entries.range(first..).map(|(id, _)| id)
    }

    fn show<'a>(&self, ids: impl Iterator<Item = &'a Id>) -> Reply {
        let entry = |id: &Id| {
            let fields = self.entries.get(id).map_or(vec![NIL.to_owned()], |it| it.to_vec());
            [vec![id.to_string()], fields].concat()
        };
        Ok(ids.flat_map(entry).collect())
    }
}

impl Group {
    fn deliver<'a>(
        &mut self,
        ids: impl Iterator<Item = &'a Id>,
        to: &str,
        count: usize,
    ) -> Vec<Id> {
        let new: Vec<Id> = ids.filter(|&&id| id > self.delivered).take(count).copied().collect();
        self.delivered = new.last().copied().unwrap_or(self.delivered);
        self.pending.extend(new.iter().map(|&id| (id, to.to_owned())));
        new
    }

    fn pending_of(&self, consumer: &str) -> impl Iterator<Item = Id> {
        self.pending.iter().filter(move |(_, owner)| *owner == consumer).map(|(&id, _)| id)
    }

    fn summary(&self) -> Vec<String> {
        let Some((first, last)) = self.pending.keys().min().zip(self.pending.keys().max()) else {
            return ["0", NIL, NIL, NIL].map(str::to_owned).to_vec();
        };
        let mut counts = BTreeMap::<&String, usize>::new();
        self.pending.values().for_each(|consumer| *counts.entry(consumer).or_default() += 1);
        let mut words = vec![self.pending.len().to_string(), first.to_string(), last.to_string()];
        words
            .extend(counts.into_iter().flat_map(|(name, count)| [name.clone(), count.to_string()]));
        words
    }
}

impl Id {
    fn parse(word: &str) -> Option<Self> {
        let (time, sequence) = word.split_once('-')?;
        Some(Self(time.parse().ok()?, sequence.parse().ok()?))
    }

    fn of(word: &str) -> Self {
        Self::parse(word).expect("clients send an id here")
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}
