//! Streams, which have no plain encoding: their entries are always in listpacks.

use super::{number, string};
use crate::format::{
    ENTRIES_READ_UNKNOWN, ENTRY_SAME_FIELDS, Extent, PACKED_END, back_length_bytes, is_disputed,
    kind,
};
use crate::{DisputedForm, Group, StreamEntry, StreamHead, StreamId};

// A server keeps the nodes as they are, so they get the sizes that it would choose.
const NODE_ENTRIES_MAX: usize = 100;
const NODE_BYTES: usize = 4096;

/// The entries of each node.
pub(super) fn nodes(mut entries: &[StreamEntry]) -> impl Iterator<Item = &[StreamEntry]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let taken = entries.iter().take(NODE_ENTRIES_MAX).take_while(|entry| {
            let has_room = bytes < NODE_BYTES;
            bytes += entry.fields.iter().map(|it| it.0.len() + it.1.len()).sum::<usize>();
            has_room
        });
        entries.split_off(..taken.count()).filter(|node| !node.is_empty())
    })
}

/// Whether old and new servers want different bytes for an entry.
pub(crate) fn has_disputed_length(entry: &StreamEntry) -> bool {
    // Strings of these sizes have a head of 5 bytes.
    entry.fields.iter().any(|it| is_disputed(5 + it.0.len()) || is_disputed(5 + it.1.len()))
}

/// Appends a node. It has the id and the fields of its first entry.
pub(super) fn node(entries: &[StreamEntry], form: DisputedForm, out: &mut Vec<u8>) {
    let (first, mut pack) = (&entries[0], Listpack::new(form == DisputedForm::Old));
    pack.count(entries.len());
    // Deleted entries.
    pack.count(0);
    pack.count(first.fields.len());
    first.fields.iter().for_each(|(field, _)| pack.string(field));
    pack.count(0);
    for StreamEntry { id, fields } in entries {
        let is_same = fields.iter().map(|it| &it.0).eq(first.fields.iter().map(|it| &it.0));
        let before = pack.elements;
        pack.integer(if is_same { ENTRY_SAME_FIELDS } else { 0 });
        pack.integer(id.ms.wrapping_sub(first.id.ms).cast_signed());
        pack.integer(id.sequence.wrapping_sub(first.id.sequence).cast_signed());
        if !is_same {
            pack.count(fields.len());
        }
        for (field, value) in fields {
            if !is_same {
                pack.string(field);
            }
            pack.string(value);
        }
        pack.count(pack.elements - before);
    }
    string(&raw_id(first.id), out);
    string(&pack.finish(), out);
}

/// Appends what follows the nodes, in one of the first three encodings.
pub(crate) fn tail(extent: Extent, head: StreamHead, all: &[Group], kind: u8, out: &mut Vec<u8>) {
    let (has_counters, has_active_times) = (kind >= kind::STREAM_2, kind >= kind::STREAM_3);
    number(extent.entries, out);
    id(head.last_id, out);
    if has_counters {
        id(extent.first_id, out);
        id(head.max_deleted_id, out);
        number(head.entries_added, out);
    }
    number(all.len() as u64, out);
    for group in all {
        string(&group.name, out);
        id(group.last_id, out);
        if has_counters {
            number(group.entries_read.unwrap_or(ENTRIES_READ_UNKNOWN), out);
        }
        let mut pending: Vec<_> = group.consumers.iter().flat_map(|it| &it.pending).collect();
        pending.sort_by_key(|pending| pending.id);
        number(pending.len() as u64, out);
        for pending in pending {
            out.extend(raw_id(pending.id));
            out.extend(pending.delivered_at_ms.to_le_bytes());
            number(pending.deliveries, out);
        }
        number(group.consumers.len() as u64, out);
        for consumer in &group.consumers {
            string(&consumer.name, out);
            out.extend(consumer.seen_at_ms.to_le_bytes());
            if has_active_times {
                out.extend(consumer.active_at_ms.to_le_bytes());
            }
            number(consumer.pending.len() as u64, out);
            consumer.pending.iter().for_each(|pending| out.extend(raw_id(pending.id)));
        }
    }
}

fn id(id: StreamId, out: &mut Vec<u8>) {
    number(id.ms, out);
    number(id.sequence, out);
}

fn raw_id(id: StreamId) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.sequence)).to_be_bytes()
}

/// A listpack under construction.
struct Listpack {
    bytes: Vec<u8>,
    elements: usize,
    is_for_old_servers: bool,
}

impl Listpack {
    fn new(is_for_old_servers: bool) -> Self {
        // Room for the numbers of bytes and elements.
        Self { bytes: vec![0; 6], elements: 0, is_for_old_servers }
    }

    fn count(&mut self, count: usize) {
        self.integer(count as i64);
    }

    fn integer(&mut self, integer: i64) {
        let bytes = integer.to_le_bytes();
        match integer {
            0..128 => self.element(&[], &bytes[..1]),
            -4096..4096 => self.element(&[0xC0 | bytes[1] & 0x1F], &bytes[..1]),
            _ if i32::try_from(integer).is_ok() => self.element(&[0xF3], &bytes[..4]),
            _ => self.element(&[0xF4], &bytes),
        }
    }

    fn string(&mut self, string: &[u8]) {
        let [a, b, c, d] = u32::try_from(string.len()).expect("values are bounded").to_le_bytes();
        match string.len() {
            ..64 => self.element(&[0x80 | a], string),
            64..4096 => self.element(&[0xE0 | b, a], string),
            _ => self.element(&[0xF0, a, b, c, d], string),
        }
    }

    fn element(&mut self, head: &[u8], content: &[u8]) {
        self.bytes.extend_from_slice(head);
        self.bytes.extend_from_slice(content);
        // The length again, in groups of 7 bits. It is read backwards, until a byte lacks the mark.
        let len = head.len() + content.len();
        let width =
            back_length_bytes(len) + usize::from(self.is_for_old_servers && is_disputed(len));
        for place in (0..width).rev() {
            let mark = if place + 1 == width { 0 } else { 0x80 };
            self.bytes.push((len >> (7 * place) & 0x7F) as u8 | mark);
        }
        self.elements += 1;
    }

    fn finish(mut self) -> Vec<u8> {
        self.bytes.push(PACKED_END);
        let len = u32::try_from(self.bytes.len()).expect("entries are bounded");
        self.bytes[..4].copy_from_slice(&len.to_le_bytes());
        let elements = u16::try_from(self.elements).unwrap_or(u16::MAX);
        self.bytes[4..6].copy_from_slice(&elements.to_le_bytes());
        self.bytes
    }
}
