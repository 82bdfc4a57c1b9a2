//! The steps in which a collection is decoded, and how they add up to a value.

use crate::{Consumer, Group, Pending, Stream, StreamEntry, StreamHead, Value};

const STRING_BYTES: usize = 4;
const ID_BYTES: usize = 16;
const TIME_BYTES: usize = 8;

/// An element of a collection, or another part of a stream.
#[derive(Debug)]
pub(crate) enum Item {
    /// Of a list or set.
    Element(Vec<u8>),
    Scored(Vec<u8>, f64),
    /// With its expiry time or 0, if the hash has a type with those.
    Field(Vec<u8>, Vec<u8>, Option<u64>),
    Entry(StreamEntry),
    Head(StreamHead),
    /// Without its consumers, which follow.
    Group(Group),
    /// Without its pending entries, which follow.
    Consumer(Consumer),
    Pending(Pending),
}

impl Item {
    /// What it counts towards the size of a value or piece.
    pub(crate) fn bytes(&self) -> usize {
        let pair = |field: &[u8], value: &[u8]| 2 * STRING_BYTES + field.len() + value.len();
        match self {
            Self::Element(element) => STRING_BYTES + element.len(),
            Self::Scored(member, _) => STRING_BYTES + member.len() + size_of::<f64>(),
            Self::Field(field, value, None) => pair(field, value),
            Self::Field(field, value, Some(_)) => pair(field, value) + STRING_BYTES + TIME_BYTES,
            Self::Entry(entry) => {
                ID_BYTES + entry.fields.iter().map(|it| pair(&it.0, &it.1)).sum::<usize>()
            }
            Self::Head(_) => 0,
            Self::Group(Group { name, .. }) | Self::Consumer(Consumer { name, .. }) => {
                ID_BYTES + STRING_BYTES + name.len()
            }
            Self::Pending(_) => ID_BYTES,
        }
    }

    pub(crate) fn add_to(self, value: &mut Value) {
        match (self, value) {
            (Self::Element(element), Value::List(all) | Value::Set(all)) => all.push(element),
            (Self::Scored(member, score), Value::SortedSet(all)) => all.push((member, score)),
            (Self::Field(field, value, at), Value::Hash(all, times)) => {
                all.push((field, value));
                times.extend(at);
            }
            (Self::Entry(entry), Value::Stream(stream)) => {
                // These hold until the real counters come, which follow all entries.
                stream.head.last_id = entry.id;
                stream.head.entries_added += 1;
                stream.entries.push(entry);
            }
            (Self::Head(head), Value::Stream(stream)) => stream.head = head,
            (Self::Group(group), Value::Stream(stream)) => stream.groups.push(group),
            (Self::Consumer(consumer), Value::Stream(stream)) => consumers(stream).push(consumer),
            (Self::Pending(pending), Value::Stream(stream)) => {
                let consumer = consumers(stream).last_mut().expect("its consumer came first");
                consumer.pending.push(pending);
            }
            _ => unreachable!("a cursor yields only items of its type"),
        }
    }

    /// The empty piece that follows `before`, if this is its first item.
    pub(crate) fn piece_after(&self, before: &Value) -> Value {
        let stream = match before {
            Value::String(_) => unreachable!("a string has no items"),
            Value::List(_) => return Value::List(Vec::new()),
            Value::Set(_) => return Value::Set(Vec::new()),
            Value::SortedSet(_) => return Value::SortedSet(Vec::new()),
            Value::Hash(..) => return Value::hash(Vec::new()),
            Value::Stream(stream) => stream,
        };
        let is_pending = matches!(self, Self::Pending(_));
        let group =
            stream.groups.last().filter(|_| is_pending || matches!(self, Self::Consumer(_)));
        let group = group.map(|group| {
            let consumer = group.consumers.last().filter(|_| is_pending);
            let consumer =
                consumer.map(|it| Consumer { name: it.name.clone(), pending: Vec::new(), ..*it });
            Group { name: group.name.clone(), consumers: Vec::from_iter(consumer), ..*group }
        });
        let groups = Vec::from_iter(group);
        Value::Stream(Stream { entries: Vec::new(), head: stream.head, groups })
    }
}

fn consumers(stream: &mut Stream) -> &mut Vec<Consumer> {
    &mut stream.groups.last_mut().expect("its group came first").consumers
}
