//! The encodings that hold many elements in one string: listpack, ziplist, zipmap and intset.

use crate::Error;
use crate::format::{PACKED_END, back_length_bytes, is_disputed};

const CUT: Error = Error::Malformed("an element exceeds its packed collection");

/// How a string holds elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Packing {
    Listpack,
    Ziplist,
    Zipmap,
    Intset,
}

/// An element, as it is stored.
#[derive(Clone, Copy, Debug)]
pub(super) enum Element<'a> {
    Integer(i64),
    Bytes(&'a [u8]),
}

impl Element<'_> {
    pub(super) fn to_vec(self) -> Vec<u8> {
        match self {
            Self::Integer(integer) => integer.to_string().into_bytes(),
            Self::Bytes(bytes) => bytes.to_vec(),
        }
    }
}

/// The elements of such a string, from first to last.
#[derive(Debug)]
pub(super) struct Packed {
    packing: Packing,
    /// Without the byte that marks the end.
    bytes: Vec<u8>,
    at: usize,
    taken: u64,
    /// What the header says, unless the number is too large for it.
    count: Option<u64>,
}

impl Packed {
    pub(super) fn new(packing: Packing, mut bytes: Vec<u8>) -> Result<Self, Error> {
        let len = bytes.len() as u64;
        if packing != Packing::Intset && bytes.pop() != Some(PACKED_END) {
            return Err(Error::Malformed("a packed collection has no end"));
        }
        let rest = &mut &bytes[..];
        let (is_len_right, count) = match packing {
            Packing::Listpack | Packing::Ziplist => {
                let is_len_right = unsigned(rest, 4)? == len;
                if packing == Packing::Ziplist {
                    // The offset of the last element.
                    take(rest, 4)?;
                }
                (is_len_right, Some(unsigned(rest, 2)?).filter(|&count| count < 0xFFFF))
            }
            Packing::Zipmap => {
                (true, Some(unsigned(rest, 1)?).filter(|&pairs| pairs < 254).map(|it| it * 2))
            }
            Packing::Intset => {
                let (width, count) = (unsigned(rest, 4)?, unsigned(rest, 4)?);
                (matches!(width, 2 | 4 | 8) && 8 + width * count == len, Some(count))
            }
        };
        if !is_len_right {
            return Err(Error::Malformed("a packed collection has the wrong length"));
        }
        Ok(Self { packing, at: bytes.len() - rest.len(), bytes, taken: 0, count })
    }

    /// Whether all elements were taken.
    pub(super) fn is_done(&self) -> Result<bool, Error> {
        let is_done = self.at == self.bytes.len();
        if is_done && self.count.is_some_and(|count| count != self.taken) {
            return Err(Error::Malformed("a packed collection has the wrong number of elements"));
        }
        Ok(is_done)
    }

    pub(super) fn element(&mut self) -> Result<Element<'_>, Error> {
        let rest = &mut &self.bytes[self.at..];
        let element = match self.packing {
            Packing::Listpack => listpack_element(rest)?,
            Packing::Ziplist => ziplist_element(rest)?,
            Packing::Zipmap => zipmap_element(rest, self.taken % 2 == 1)?,
            Packing::Intset => Element::Integer(signed(rest, self.bytes[0].into())?),
        };
        self.at = self.bytes.len() - rest.len();
        self.taken += 1;
        Ok(element)
    }

    pub(super) fn string(&mut self) -> Result<Vec<u8>, Error> {
        self.element().map(Element::to_vec)
    }

    pub(super) fn integer(&mut self) -> Result<i64, Error> {
        match self.element()? {
            Element::Integer(integer) => Ok(integer),
            Element::Bytes(_) => Err(Error::Malformed("a string is in the place of a number")),
        }
    }
}

fn listpack_element<'a>(rest: &mut &'a [u8]) -> Result<Element<'a>, Error> {
    let before = rest.len();
    let first = unsigned(rest, 1)?;
    let element = match first {
        0x00..0x80 => Element::Integer(first.cast_signed()),
        0x80..0xC0 => Element::Bytes(take(rest, first & 0x3F)?),
        0xC0..0xE0 => {
            let bits = (first & 0x1F) << 8 | unsigned(rest, 1)?;
            Element::Integer((bits << 51).cast_signed() >> 51)
        }
        0xE0..0xF0 => {
            let len = (first & 0x0F) << 8 | unsigned(rest, 1)?;
            Element::Bytes(take(rest, len)?)
        }
        0xF0 => Element::Bytes(unsigned(rest, 4).and_then(|len| take(rest, len))?),
        0xF1..=0xF3 => Element::Integer(signed(rest, first - 0xF1 + 2)?),
        0xF4 => Element::Integer(signed(rest, 8)?),
        _ => return Err(Error::Malformed("an element of a listpack has an unknown encoding")),
    };
    let len = before - rest.len();
    let is_padded = is_disputed(len) && rest.first() == Some(&0);
    let back = take(rest, back_length_bytes(len) as u64 + u64::from(is_padded))?;
    match back.iter().fold(0, |sum, &byte| sum << 7 | u64::from(byte & 0x7F)) == len as u64 {
        true => Ok(element),
        false => Err(Error::Malformed("the two lengths of an element of a listpack differ")),
    }
}

fn ziplist_element<'a>(rest: &mut &'a [u8]) -> Result<Element<'a>, Error> {
    // The length of the element before it.
    short_or_long(rest)?;
    let first = unsigned(rest, 1)?;
    let len = match first {
        0x00..0x40 => first,
        0x40..0x80 => (first & 0x3F) << 8 | unsigned(rest, 1)?,
        0x80 => unsigned(rest, 4)?.swap_bytes() >> 32,
        0xC0 => return signed(rest, 2).map(Element::Integer),
        0xD0 => return signed(rest, 4).map(Element::Integer),
        0xE0 => return signed(rest, 8).map(Element::Integer),
        0xF0 => return signed(rest, 3).map(Element::Integer),
        0xFE => return signed(rest, 1).map(Element::Integer),
        0xF1..=0xFD => return Ok(Element::Integer((first - 0xF1).cast_signed())),
        _ => return Err(Error::Malformed("an element of a ziplist has an unknown encoding")),
    };
    take(rest, len).map(Element::Bytes)
}

fn zipmap_element<'a>(rest: &mut &'a [u8], is_value: bool) -> Result<Element<'a>, Error> {
    let len = short_or_long(rest)?;
    let unused = if is_value { unsigned(rest, 1)? } else { 0 };
    let bytes = take(rest, len)?;
    take(rest, unused).map(|_| Element::Bytes(bytes))
}

fn short_or_long(rest: &mut &[u8]) -> Result<u64, Error> {
    match unsigned(rest, 1)? {
        254 => unsigned(rest, 4),
        255 => Err(Error::Malformed("a packed collection ends too early")),
        short => Ok(short),
    }
}

fn take<'a>(rest: &mut &'a [u8], len: u64) -> Result<&'a [u8], Error> {
    match usize::try_from(len).ok().and_then(|len| rest.split_off(..len)) {
        Some(bytes) => Ok(bytes),
        None => Err(CUT),
    }
}

/// A little-endian number of 1 to 8 bytes.
fn unsigned(rest: &mut &[u8], width: u64) -> Result<u64, Error> {
    Ok(take(rest, width)?.iter().rfold(0, |sum, &byte| sum << 8 | u64::from(byte)))
}

fn signed(rest: &mut &[u8], width: u64) -> Result<i64, Error> {
    let shift = 64 - 8 * width;
    Ok((unsigned(rest, width)? << shift).cast_signed() >> shift)
}
