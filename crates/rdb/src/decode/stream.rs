//! Streams: nodes of entries, then counters, then groups (`t_stream.c` of Redis has the layout).

use std::collections::BTreeSet;
use std::io::Read;

use super::packed::{Packed, Packing};
use super::{Input, Item, foreign};
use crate::format::{ENTRIES_READ_UNKNOWN, ENTRY_DELETED, ENTRY_SAME_FIELDS, Extent, kind};
use crate::{Consumer, Error, Group, Pending, StreamEntry, StreamHead, StreamId, Unsupported};

const OUT_OF_ORDER: Error = Error::Malformed("the ids of a stream are out of order");

/// A position in a stream.
#[derive(Debug)]
pub(super) struct StreamCursor {
    kind: u8,
    nodes_left: u64,
    node: Option<Node>,
    extent: Extent,
    /// Of the entries so far; behind them, that of the counters.
    last_id: StreamId,
    /// Of the counters.
    entries_added: u64,
    /// `None` before the counters.
    groups_left: Option<u64>,
    group_names: BTreeSet<Vec<u8>>,
    group: Option<GroupCursor>,
}

impl StreamCursor {
    pub(super) fn new(kind: u8, nodes: u64) -> Self {
        Self {
            kind,
            nodes_left: nodes,
            node: None,
            extent: Extent::default(),
            last_id: StreamId::default(),
            entries_added: 0,
            groups_left: None,
            group_names: BTreeSet::new(),
            group: None,
        }
    }

    pub(super) fn next(
        &mut self,
        input: &mut Input<impl Read>,
        losses: &mut BTreeSet<Unsupported>,
    ) -> Result<Option<Item>, Error> {
        let Some(groups_left) = self.groups_left else {
            return match self.entry(input)? {
                Some(entry) => Ok(Some(Item::Entry(entry))),
                None => self.head(input).map(|head| Some(Item::Head(head))),
            };
        };
        if let Some(group) = &mut self.group {
            if let Some(item) = group.next(input, self.kind)? {
                return Ok(Some(item));
            }
            if group.finish(input, self.kind)? {
                losses.insert(Unsupported::ReleasedEntries);
            }
        }
        if let Some(left) = groups_left.checked_sub(1) {
            self.groups_left = Some(left);
            return self.group(input).map(|group| Some(Item::Group(group)));
        }
        if self.kind >= kind::STREAM_4 && foreign::pass_producers(input)? {
            losses.insert(Unsupported::IdempotentIds);
        }
        Ok(None)
    }

    fn entry(&mut self, input: &mut Input<impl Read>) -> Result<Option<StreamEntry>, Error> {
        loop {
            if let Some(node) = &mut self.node
                && let Some(entry) = node.entry(input)?
            {
                if entry.id <= self.last_id {
                    return Err(OUT_OF_ORDER);
                }
                self.last_id = entry.id;
                self.extent.add(entry.id);
                return Ok(Some(entry));
            }
            let Some(left) = self.nodes_left.checked_sub(1) else { return Ok(None) };
            self.nodes_left = left;
            self.node = Some(Node::read(input)?);
        }
    }

    fn head(&mut self, input: &mut Input<impl Read>) -> Result<StreamHead, Error> {
        if input.number()? != self.extent.entries {
            return Err(Error::Malformed("a stream has the wrong number of entries"));
        }
        let mut head = self.extent.assumed_head(id(input)?);
        if self.kind >= kind::STREAM_2 {
            let _first_id = id(input)?;
            (head.max_deleted_id, head.entries_added) = (id(input)?, input.number()?);
        }
        if head.last_id < self.last_id {
            return Err(OUT_OF_ORDER);
        }
        (self.last_id, self.entries_added) = (head.last_id, head.entries_added);
        self.groups_left = Some(input.count()?);
        Ok(head)
    }

    fn group(&mut self, input: &mut Input<impl Read>) -> Result<Group, Error> {
        let (name, last_id) = (input.string()?, id(input)?);
        if !self.group_names.insert(name.clone()) {
            return Err(Error::Malformed("two groups of a stream have the same name"));
        }
        let entries_read = match self.kind {
            kind::STREAM_1 => self.extent.assumed_read(self.last_id, last_id),
            _ => Some(input.number()?).filter(|&read| read != ENTRIES_READ_UNKNOWN),
        };
        // Redis 7 stores any count that it is told, and one above that of the stream is wrong.
        let entries_read = entries_read.filter(|&read| read <= self.entries_added);
        self.group = Some(GroupCursor::read(input)?);
        Ok(Group { name, last_id, entries_read, consumers: Vec::new() })
    }
}

/// A listpack of entries. Ids are relative to the node's, and fields may be those of the node.
#[derive(Debug)]
struct Node {
    id: StreamId,
    packed: Packed,
    fields: Vec<Vec<u8>>,
}

impl Node {
    fn read(input: &mut Input<impl Read>) -> Result<Self, Error> {
        let id = input.string()?.try_into().map(raw_id);
        let id = id.map_err(|_| Error::Malformed("a node of a stream has no id"))?;
        let mut packed = Packed::new(Packing::Listpack, input.string()?)?;
        let (_live, _deleted) = (packed.integer()?, packed.integer()?);
        let count = field_count(&mut packed)?;
        input.admit_fields(count)?;
        let fields = (0..count).map(|_| packed.string()).collect::<Result<_, _>>()?;
        match packed.integer()? {
            0 => Ok(Self { id, packed, fields }),
            _ => Err(Error::Malformed("the fields of a node of a stream have no end")),
        }
    }

    /// The next entry that is not deleted.
    fn entry(&mut self, input: &mut Input<impl Read>) -> Result<Option<StreamEntry>, Error> {
        let packed = &mut self.packed;
        while !packed.is_done()? {
            let flags = packed.integer()?;
            let id = StreamId {
                ms: self.id.ms.wrapping_add_signed(packed.integer()?),
                sequence: self.id.sequence.wrapping_add_signed(packed.integer()?),
            };
            let is_same = flags & ENTRY_SAME_FIELDS != 0;
            let count = if is_same { self.fields.len() } else { field_count(packed)? };
            let mut fields = Vec::new();
            if flags & ENTRY_DELETED != 0 {
                // Copies of the node's fields would count towards no limit here.
                for _ in 0..count.saturating_mul(if is_same { 1 } else { 2 }) {
                    packed.element()?;
                }
            } else {
                input.admit_fields(if is_same { 0 } else { count })?;
                for index in 0..count {
                    let field =
                        if is_same { self.fields[index].clone() } else { packed.string()? };
                    fields.push((field, packed.string()?));
                }
            }
            // The number of elements of this entry, for reading backwards.
            packed.integer()?;
            if !fields.is_empty() {
                return Ok(Some(StreamEntry { id, fields }));
            }
        }
        Ok(None)
    }
}

fn field_count(packed: &mut Packed) -> Result<usize, Error> {
    let count = usize::try_from(packed.integer()?).ok().filter(|&count| count > 0);
    count.ok_or(Error::Malformed("an entry of a stream has no fields"))
}

/// A position in a group. The group lists its pending entries, and then each consumer their ids.
#[derive(Debug)]
struct GroupCursor {
    /// By ascending id, and whether a consumer has named it.
    pending: Vec<(Pending, bool)>,
    consumers_left: u64,
    consumer_names: BTreeSet<Vec<u8>>,
    /// Of the current consumer: ids that the input still has, and the last one.
    ids_left: u64,
    last_id: Option<StreamId>,
}

impl GroupCursor {
    fn read(input: &mut Input<impl Read>) -> Result<Self, Error> {
        let mut pending = Vec::<(Pending, bool)>::new();
        for _ in 0..input.count()? {
            let id = raw_id(input.array()?);
            if pending.last().is_some_and(|(last, _)| last.id >= id) {
                return Err(OUT_OF_ORDER);
            }
            let (delivered_at_ms, deliveries) = (input.time_ms()?, input.number()?);
            pending.push((Pending { id, delivered_at_ms, deliveries }, false));
        }
        let (consumers_left, consumer_names) = (input.count()?, BTreeSet::new());
        Ok(Self { pending, consumers_left, consumer_names, ids_left: 0, last_id: None })
    }

    fn next(&mut self, input: &mut Input<impl Read>, kind: u8) -> Result<Option<Item>, Error> {
        if let Some(left) = self.ids_left.checked_sub(1) {
            self.ids_left = left;
            let pending = self.claim(raw_id(input.array()?))?;
            return match self.last_id.replace(pending.id) < Some(pending.id) {
                true => Ok(Some(Item::Pending(pending))),
                false => Err(OUT_OF_ORDER),
            };
        }
        let Some(left) = self.consumers_left.checked_sub(1) else { return Ok(None) };
        let (name, seen_at_ms) = (input.string()?, input.time_ms()?);
        if !self.consumer_names.insert(name.clone()) {
            return Err(Error::Malformed("two consumers of a group have the same name"));
        }
        let active_at_ms = if kind >= kind::STREAM_3 { input.time_ms()? } else { seen_at_ms };
        (self.consumers_left, self.ids_left, self.last_id) = (left, input.count()?, None);
        Ok(Some(Item::Consumer(Consumer { name, seen_at_ms, active_at_ms, pending: Vec::new() })))
    }

    /// Reads what follows the consumers, and tells whether the group has released entries.
    fn finish(&mut self, input: &mut Input<impl Read>, kind: u8) -> Result<bool, Error> {
        let released = if kind >= kind::STREAM_5 { input.count()? } else { 0 };
        for _ in 0..released {
            self.claim(raw_id(input.array()?))?;
        }
        match self.pending.iter().all(|&(_, is_claimed)| is_claimed) {
            true => Ok(released > 0),
            false => Err(Error::Malformed("a pending entry has no consumer")),
        }
    }

    fn claim(&mut self, id: StreamId) -> Result<Pending, Error> {
        let Ok(index) = self.pending.binary_search_by_key(&id, |(pending, _)| pending.id) else {
            return Err(Error::Malformed("a consumer has a pending entry that its group lacks"));
        };
        match std::mem::replace(&mut self.pending[index].1, true) {
            false => Ok(self.pending[index].0),
            true => Err(Error::Malformed("a pending entry has two consumers")),
        }
    }
}

fn id(input: &mut Input<impl Read>) -> Result<StreamId, Error> {
    Ok(StreamId { ms: input.number()?, sequence: input.number()? })
}

const fn raw_id(bytes: [u8; 16]) -> StreamId {
    let both = u128::from_be_bytes(bytes);
    StreamId { ms: (both >> 64) as u64, sequence: both as u64 }
}
