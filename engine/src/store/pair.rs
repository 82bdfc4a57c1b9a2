//! A key with its value. Short ones lie side by side in the item, and need no allocation.

use std::mem;

use crate::store::collection::{Collection, Kind};
use crate::store::item::SMALL_VALUE_BYTES;
use crate::values::located::Located;

/// Bytes of a key and a string that are packed into one [`Pair`].
const PACKED_BYTES: usize = 53;
/// Bytes of a key that needs no allocation beside any other value.
const INLINE_KEY_BYTES: usize = 22;

/// The bytes of a string or their location, or a collection.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    /// Small, or computed and not written out yet.
    Memory(Vec<u8>),
    /// In the log.
    Log(Located),
    /// Unknown here for now, see [`crate::group::blocked`]; the length is known, and is that
    /// of a long value.
    Missing(u32),
    /// Always in memory.
    Collection(Collection),
}

/// A borrowed [`Value`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum ValueRef<'a> {
    Memory(&'a [u8]),
    Log(&'a Located),
    Missing(u32),
    Collection(&'a Collection),
}

impl<'a> ValueRef<'a> {
    /// The length of a string that is one value; 0 for a collection, also for a long string.
    pub(crate) const fn len(self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::Log(located) => located.len as usize,
            Self::Missing(len) => len as usize,
            Self::Collection(_) => 0,
        }
    }

    pub(crate) const fn located(self) -> Option<Located> {
        match self {
            Self::Memory(_) | Self::Missing(_) | Self::Collection(_) => None,
            Self::Log(located) => Some(*located),
        }
    }

    pub(crate) const fn collection(self) -> Option<&'a Collection> {
        match self {
            Self::Collection(collection) => Some(collection),
            Self::Memory(_) | Self::Log(_) | Self::Missing(_) => None,
        }
    }

    /// The rows of a long string.
    pub(crate) fn long_string(self) -> Option<&'a Collection> {
        self.collection().filter(|it| it.kind() == Kind::String)
    }

    /// The length of any string; 0 for any other type.
    pub(crate) fn string_len(self) -> usize {
        self.long_string().map_or(self.len(), Collection::bytes)
    }

    /// Whether its bytes are unknown to this replica.
    pub(crate) const fn is_missing(self) -> bool {
        matches!(self, Self::Missing(_))
    }

    /// Whether it is dirty: in memory, and to be written to the log.
    pub(crate) const fn is_dirty(self) -> bool {
        matches!(self, Self::Memory(bytes) if bytes.len() > SMALL_VALUE_BYTES)
    }
}

/// A key and its value.
#[derive(Clone, Debug)]
pub(crate) struct Pair(Layout);

#[derive(Clone, Debug)]
enum Layout {
    /// The string follows the key.
    Packed {
        key_end: u8,
        value_end: u8,
        bytes: [u8; PACKED_BYTES],
    },
    Apart {
        key: Key,
        value: Value,
    },
}

impl Pair {
    #[inline(always)]
    pub(crate) fn new(key: &[u8], value: Value) -> Self {
        match &value {
            Value::Memory(bytes) if fits(key, bytes) => Self::packed(key, bytes),
            _ => Self(Layout::Apart { key: Key::new(key), value }),
        }
    }

    /// A key with a copy of a string.
    #[inline(always)]
    pub(crate) fn of_string(key: &[u8], string: &[u8]) -> Self {
        match fits(key, string) {
            true => Self::packed(key, string),
            false => Self::new(key, Value::Memory(string.to_vec())),
        }
    }

    fn packed(key: &[u8], string: &[u8]) -> Self {
        let (mut bytes, end) = ([0; PACKED_BYTES], key.len() + string.len());
        bytes[..key.len()].copy_from_slice(key);
        bytes[key.len()..end].copy_from_slice(string);
        Self(Layout::Packed { key_end: key.len() as u8, value_end: end as u8, bytes })
    }

    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        match &self.0 {
            Layout::Packed { key_end, bytes, .. } => &bytes[..usize::from(*key_end)],
            Layout::Apart { key, .. } => key.bytes(),
        }
    }

    #[inline]
    pub(super) fn value(&self) -> ValueRef<'_> {
        match &self.0 {
            Layout::Packed { key_end, value_end, bytes } => {
                ValueRef::Memory(&bytes[usize::from(*key_end)..usize::from(*value_end)])
            }
            Layout::Apart { value: Value::Memory(bytes), .. } => ValueRef::Memory(bytes),
            Layout::Apart { value: Value::Log(located), .. } => ValueRef::Log(located),
            Layout::Apart { value: Value::Missing(len), .. } => ValueRef::Missing(*len),
            Layout::Apart { value: Value::Collection(it), .. } => ValueRef::Collection(it),
        }
    }

    pub(super) const fn collection_mut(&mut self) -> Option<&mut Collection> {
        match &mut self.0 {
            Layout::Apart { value: Value::Collection(collection), .. } => Some(collection),
            _ => None,
        }
    }

    pub(crate) fn set_value(&mut self, value: Value) {
        *self = Self::new(self.key(), value);
    }

    /// Takes the value out. The caller sets another one, or drops the pair.
    pub(crate) fn take_value(&mut self) -> Value {
        match &mut self.0 {
            Layout::Packed { key_end, value_end, bytes } => {
                Value::Memory(bytes[usize::from(*key_end)..usize::from(*value_end)].to_vec())
            }
            Layout::Apart { value, .. } => mem::replace(value, Value::Missing(0)),
        }
    }

    /// The lengths of the key and of a string in memory, and their bytes beside the item.
    #[inline]
    pub(super) fn string_sizes(&self) -> Option<(usize, usize, usize)> {
        match &self.0 {
            &Layout::Packed { key_end, value_end, .. } => {
                Some((key_end.into(), value_end.wrapping_sub(key_end).into(), 0))
            }
            Layout::Apart { key, value: Value::Memory(bytes) } => Some(match key {
                &Key::Inline(len, _) => (len.into(), bytes.len(), bytes.len()),
                Key::Heap(key) => (key.len(), bytes.len(), key.len() + bytes.len()),
            }),
            Layout::Apart { .. } => None,
        }
    }

    /// Bytes that the key takes beside the item.
    pub(super) const fn key_heap_bytes(&self) -> usize {
        match &self.0 {
            Layout::Apart { key: Key::Heap(bytes), .. } => bytes.len(),
            _ => 0,
        }
    }

    /// Bytes that a string takes beside the item.
    pub(super) const fn string_heap_bytes(&self) -> usize {
        match &self.0 {
            Layout::Apart { value: Value::Memory(bytes), .. } => bytes.len(),
            _ => 0,
        }
    }
}

const fn fits(key: &[u8], string: &[u8]) -> bool {
    key.len() + string.len() <= PACKED_BYTES
}

#[derive(Clone, Debug)]
enum Key {
    Inline(u8, [u8; INLINE_KEY_BYTES]),
    Heap(Box<[u8]>),
}

impl Key {
    fn new(bytes: &[u8]) -> Self {
        if bytes.len() > INLINE_KEY_BYTES {
            return Self::Heap(bytes.into());
        }
        let mut inline = [0; INLINE_KEY_BYTES];
        inline[..bytes.len()].copy_from_slice(bytes);
        Self::Inline(bytes.len() as u8, inline)
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Inline(len, bytes) => &bytes[..usize::from(*len)],
            Self::Heap(bytes) => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn string(pair: &Pair) -> &[u8] {
        let ValueRef::Memory(bytes) = pair.value() else { panic!("{pair:?} has no string") };
        bytes
    }

    #[test]
    fn key_and_string_survive_each_change_of_the_layout() {
        for (key_len, len) in (0..60).flat_map(|key| (0..60).map(move |len| (key, len))) {
            let (key, mut value) = (vec![b'k'; key_len], vec![b'v'; len]);
            let mut pair = Pair::of_string(&key, &value);
            let is_packed = pair.key_heap_bytes() + pair.string_heap_bytes() == 0;
            assert_eq!(is_packed, key_len + len <= PACKED_BYTES, "{key_len} and {len} bytes");
            for new_len in [len + 1, len / 2] {
                assert_eq!((pair.key(), string(&pair)), (&key[..], &value[..]));
                let Value::Memory(mut taken) = pair.take_value() else { panic!("no string") };
                taken.resize(new_len, b'w');
                value.resize(new_len, b'w');
                pair.set_value(Value::Memory(taken));
            }
            assert_eq!((pair.key(), string(&pair)), (&key[..], &value[..]));
        }
    }
}
