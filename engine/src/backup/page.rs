//! Pages: the replies in which the keys of a view's bucket travel.
//!
//! A page is a list: whether it is the last, the load of the leader's core, the entries as one
//! string, and then the values that are in the log. An entry is a kind u8 and an [`EntryId`];
//! unless it is unchanged, the expiry u64 and the key follow, and unless its value is in the log,
//! that too. Keys and values have their length u32 before them. All is little-endian.

use crate::Reply;
use crate::backup::view_head::{BucketHead, ViewHead, encode_ids};
use crate::backup::wire::{Lost, Words, bytes_of, list_of, number_of, words};
use crate::store::{Item, item_digest};

pub(super) const UNCHANGED: u8 = 0;
pub(super) const STRING: u8 = 1;
pub(super) const STRING_IN_LOG: u8 = 2;
/// With [`FIRST`] and [`LAST`].
pub(super) const PIECE: u8 = 4;
/// The same for a long string. Releases that would take it for a collection refuse the page.
pub(super) const STRING_PIECE: u8 = 8;
pub(super) const FIRST: u8 = 1;
pub(super) const LAST: u8 = 2;

/// Names one version of one key in its bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    /// The log entry that changed the key last.
    pub version: u64,
    /// Of key, expiry and value. It tells apart what two histories of a shard have at one version.
    pub digest: u64,
}

/// A key of a view, or one piece of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// All pieces of a key have the same.
    pub id: EntryId,
    /// As it is stored, see [`Database::split`](crate::Database::split). Empty if it is unchanged.
    pub key: &'a [u8],
    /// By the view's [`ShardClock`](super::ShardClock), at which it may have passed.
    pub expiry: u64,
    /// The value.
    pub content: Content<'a>,
}

/// The value of an [`Entry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content<'a> {
    /// The key has not changed since the index that the reader has named.
    Unchanged,
    /// A whole string.
    String(&'a [u8]),
    /// A piece of a collection, or of a string above 8 MiB.
    Piece {
        /// As `coracle_rdb::payload::encode_body` writes it.
        body: &'a [u8],
        /// No piece of the key comes before it.
        is_first: bool,
        /// None comes after it.
        is_last: bool,
    },
}

/// One reply to `READ`.
#[derive(Debug)]
pub struct Page<'a> {
    /// May be empty, also if more pages follow.
    pub entries: Vec<Entry<'a>>,
    /// The bucket has no more.
    pub is_last: bool,
    /// The commands that the leader's core has had in its last tick; long ones count as several.
    pub load: u64,
}

/// Reads one bucket of a view. A view has one such reader at a time, and each bucket is read once.
#[derive(Clone, Debug)]
pub struct Pages {
    slot: u64,
    name: (u64, u64),
    number: u64,
    since: u64,
    committed: Vec<u8>,
}

impl Pages {
    /// Keys whose version is at most `since` come without their names and values, unless it is 0.
    pub fn new(view: &ViewHead, bucket: &BucketHead, since: u64) -> Self {
        let (slot, committed) = (bucket.slot.get().into(), encode_ids(&bucket.committed));
        Self { slot, name: view.name, number: 0, since, committed }
    }

    /// The command for the next page, or for the page so many behind it. That for the next may be
    /// sent again until [`Self::take`] has succeeded, unless later ones were sent right after it.
    /// Behind the last page, it gets an empty one.
    pub fn command(&self, skipped: u64) -> Words {
        let Self { slot, name, number, since, .. } = *self;
        let mut command = words("READ", &[slot, name.0, name.1, number + skipped, since]);
        command.push(self.committed.clone());
        command
    }

    /// Decodes the reply to [`Self::command`].
    ///
    /// # Errors
    /// If it is no page.
    pub fn take<'a>(&mut self, reply: &'a Reply) -> Result<Page<'a>, Lost> {
        let page = parse(reply).ok_or_else(|| Lost::of(reply))?;
        self.number += 1;
        Ok(page)
    }
}

fn parse(reply: &Reply) -> Option<Page<'_>> {
    let [is_last, load, entries, values @ ..] = list_of(reply)? else { return None };
    let (mut rest, mut values, mut entries) = (bytes_of(entries)?, values.iter(), Vec::new());
    while let Some(&kind) = rest.split_off_first() {
        let id = EntryId { version: take_number(&mut rest)?, digest: take_number(&mut rest)? };
        if kind == UNCHANGED {
            entries.push(Entry { id, key: &[], expiry: 0, content: Content::Unchanged });
            continue;
        }
        let (expiry, key) = (take_number(&mut rest)?, take_bytes(&mut rest)?);
        let content = match kind {
            STRING => Content::String(take_bytes(&mut rest)?),
            STRING_IN_LOG => Content::String(bytes_of(values.next()?)?),
            _ if matches!(kind & !(FIRST | LAST), PIECE | STRING_PIECE) => {
                let (is_first, is_last) = (kind & FIRST != 0, kind & LAST != 0);
                Content::Piece { body: take_bytes(&mut rest)?, is_first, is_last }
            }
            _ => return None,
        };
        entries.push(Entry { id, key, expiry, content });
    }
    Some(Page { entries, is_last: number_of(is_last)? != 0, load: number_of(load)? })
}

/// Appends an entry up to its value.
pub(super) fn put_entry(kind: u8, item: &Item, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend(item.version.get().to_le_bytes());
    out.extend(item_digest(item, item.expires_at).to_le_bytes());
    if kind != UNCHANGED {
        out.extend(item.expires_at.to_le_bytes());
        put_bytes(item.key(), out);
    }
}

pub(super) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend(u32::try_from(bytes.len()).expect("keys and pieces are bounded").to_le_bytes());
    out.extend_from_slice(bytes);
}

fn take_number(rest: &mut &[u8]) -> Option<u64> {
    rest.split_off(..8)?.try_into().ok().map(u64::from_le_bytes)
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = rest.split_off(..4)?.try_into().ok().map(u32::from_le_bytes)?;
    rest.split_off(..len as usize)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_page_panics(kind in 0u8..13, rest in prop::collection::vec(0u8..3, 0..60)) {
            let entries = Reply::Bulk([&[kind][..], &rest].concat());
            let _ = parse(&Reply::Array(vec![Reply::Integer(0), Reply::Integer(0), entries]));
        }
    }
}
