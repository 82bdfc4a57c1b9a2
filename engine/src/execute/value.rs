//! Keys and values as [`Keys`](super::keys::Keys) hands them to a handler.

use std::ops::{Deref, Range};

use crate::command::decimal::{Decimal, is_number_in_redis};
use crate::command::error::CommandError;
use crate::command::parse_integer;
use crate::store::{Collection, Item, SMALL_VALUE_BYTES, Totals, ValueRef};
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

    #[inline]
    pub(super) fn collection(self) -> Option<&'a Collection> {
        self.0.value().collection().map(|it| &**it)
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
            + self.collection().map_or(self.0.value().len(), Collection::memory_bytes)
    }
}

/// The value of a key that holds a string. Its methods give the same on every replica.
#[derive(Clone, Copy)]
pub(super) struct StringValue<'a>(pub(super) &'a Item);

impl<'a> StringValue<'a> {
    pub(super) fn len(self) -> usize {
        self.0.value().len()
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
}

impl Bytes<'_> {
    /// A range of them as a reply, without a copy of a long value.
    pub(super) fn reply(&self, range: Range<usize>) -> Reply {
        match self {
            Self::Borrowed(bytes) => Reply::Bulk(bytes[range].to_vec()),
            Self::Shared(slice) => Reply::Value(slice.part(range)),
        }
    }
}

impl Deref for Bytes<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Shared(slice) => slice.bytes(),
        }
    }
}
