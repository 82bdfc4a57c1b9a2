//! Keys and values as [`Keys`](super::keys::Keys) hands them to a handler.

use std::borrow::Cow;
use std::ops::Range;

use crate::command::decimal::{Decimal, is_number_in_redis};
use crate::command::error::CommandError;
use crate::command::parse_integer;
use crate::execute::long_string;
use crate::execute::work_budget::WorkBudget;
use crate::store::{Collection, Item, Kind, SMALL_VALUE_BYTES, Totals, ValueRef};
use crate::{Reply, Slice};

/// An existing key of any type.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a>(pub(super) &'a Item);

impl<'a> Entry<'a> {
    /// The reply of `TYPE`.
    pub(super) fn type_name(self) -> &'static str {
        self.collection().map_or("string", |it| it.kind().name())
    }

    #[inline]
    pub(super) fn string(self) -> Option<StringValue<'a>> {
        self.collection().is_none().then_some(StringValue(self.0))
    }

    /// Its collection, unless it is a string for clients.
    #[inline]
    pub(super) fn collection(self) -> Option<&'a Collection> {
        self.rows().filter(|it| it.kind() != Kind::String)
    }

    /// Its collection, or the rows of its string.
    #[inline]
    pub(super) fn rows(self) -> Option<&'a Collection> {
        self.0.value().collection()
    }

    /// Its expiry by the log clock; 0 if it has none.
    pub(super) const fn expires_at(self) -> u64 {
        self.0.expires_at
    }

    /// The index of the log entry that changed it last.
    pub(super) const fn version(self) -> i64 {
        self.0.version.get().cast_signed()
    }

    /// Its bytes in the index plus those of its value, wherever this replica has that.
    pub(super) fn bytes_used(self) -> usize {
        Totals::index_bytes(self.0)
            + self.rows().map_or(self.0.value().len(), Collection::memory_bytes)
    }
}

/// The value of a key that holds a string. Its methods give the same on every replica.
#[derive(Clone, Copy)]
pub(super) struct StringValue<'a>(pub(super) &'a Item);

impl<'a> StringValue<'a> {
    pub(super) fn len(self) -> usize {
        self.0.value().string_len()
    }

    /// Its rows, if it is a long or a split string.
    #[inline]
    pub(super) fn rows(self) -> Option<&'a Collection> {
        self.0.value().long_string()
    }

    pub(super) fn is_long(self) -> bool {
        self.rows().is_some_and(|rows| long_string::is_long(rows.bytes()))
    }

    /// Its bytes, if it is so short that every replica keeps it in the index.
    pub(super) fn short(self) -> Option<&'a [u8]> {
        match self.0.value() {
            ValueRef::Memory(bytes) if bytes.len() <= SMALL_VALUE_BYTES => Some(bytes),
            _ => None,
        }
    }

    /// The text of the error is the same on every replica. Whether it is a limit matters only to a
    /// coordinator, which has all values in memory.
    pub(super) fn decimal(
        self,
        parse: fn(&[u8]) -> Option<Decimal>,
    ) -> Result<Decimal, CommandError> {
        self.short().and_then(parse).ok_or_else(|| {
            let is_limit = matches!(self.0.value(), ValueRef::Memory(it) if is_number_in_redis(it));
            CommandError::NotAFloat.limit_if(is_limit)
        })
    }

    pub(super) fn integer(self) -> Result<i64, CommandError> {
        self.short().and_then(parse_integer).ok_or(CommandError::NotAnInteger)
    }
}

/// The bytes of a string.
pub(super) enum Bytes<'a> {
    /// In the index.
    Borrowed(&'a [u8]),
    /// In a record of the log.
    Shared(Slice),
    /// In the rows of a string. They count against the budget as they are used; those of other
    /// strings were counted before the command.
    Rows(&'a Collection),
}

impl Bytes<'_> {
    pub(super) fn len(&self) -> usize {
        self.whole().map_or_else(Collection::bytes, <[u8]>::len)
    }

    /// All of them, unless they are in rows.
    pub(super) fn contiguous(&self) -> Option<&[u8]> {
        self.whole().ok()
    }

    /// All of them in one part; none of a long string.
    pub(super) fn unless_long(&self) -> Cow<'_, [u8]> {
        match self.whole() {
            Ok(bytes) => Cow::Borrowed(bytes),
            Err(rows) if long_string::is_long(rows.bytes()) => Cow::Borrowed(&[]),
            Err(rows) => Cow::Owned(long_string::joined(rows)),
        }
    }

    /// A range of them, in one or more parts.
    pub(super) fn chunks(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let one = self.contiguous().map(|bytes| &bytes[range.clone()]);
        let rows = self.whole().err().map(|rows| long_string::chunks(rows, range));
        one.into_iter().chain(rows.into_iter().flatten())
    }

    /// The bytes from `start` on, with zeros behind the last.
    pub(super) fn array<const N: usize>(&self, start: usize) -> [u8; N] {
        let (mut array, len) = ([0; N], self.len());
        let bytes = self.chunks(start.min(len)..(start + N).min(len)).flatten();
        array.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
        array
    }

    /// A range of them in one part. Those in rows are copied.
    pub(super) fn part(
        &self,
        range: Range<usize>,
        budget: &WorkBudget,
    ) -> Result<Cow<'_, [u8]>, CommandError> {
        if let Some(bytes) = self.contiguous() {
            return Ok(Cow::Borrowed(&bytes[range]));
        }
        budget.allocate(range.len())?;
        let mut copy = Vec::with_capacity(range.len());
        self.chunks(range).for_each(|chunk| copy.extend_from_slice(chunk));
        Ok(Cow::Owned(copy))
    }

    /// Counts so many of them that are about to be gone through.
    pub(super) fn count_scan(&self, bytes: usize, budget: &WorkBudget) -> Result<(), CommandError> {
        if matches!(self, Self::Rows(_)) { budget.scan_strings(bytes) } else { Ok(()) }
    }

    /// A range of them as a reply, without a copy of a value in the log.
    pub(super) fn reply(
        &self,
        range: Range<usize>,
        budget: &WorkBudget,
    ) -> Result<Reply, CommandError> {
        Ok(match self {
            Self::Shared(slice) => Reply::Value(slice.part(range)),
            _ => Reply::Bulk(self.part(range, budget)?.into_owned()),
        })
    }

    fn whole(&self) -> Result<&[u8], &Collection> {
        match self {
            Self::Borrowed(bytes) => Ok(bytes),
            Self::Shared(slice) => Ok(slice.bytes()),
            Self::Rows(rows) => Err(rows),
        }
    }
}
