//! Numbers, lengths and strings from bytes whose number is known.

use std::io::{self, Read};

use crate::Error;
use crate::format::{
    COMPRESSED, INTEGER_8, INTEGER_16, INTEGER_32, LENGTH_14, LENGTH_32, LENGTH_64,
};

/// Three bytes of LZF stand for at most 264.
const LZF_RATIO_MAX: u64 = 88;
/// Of `i32::MIN`.
const INTEGER_TEXT_BYTES_MAX: u64 = 11;

/// Checks every length against the bytes that are left, before it allocates.
#[derive(Debug)]
pub(crate) struct Input<R> {
    source: R,
    left_bytes: u64,
    /// What all further compressed strings may grow to.
    inflated_bytes_max: u64,
    /// How many more names of stream fields may be held.
    fields_max: u64,
}

impl<R: Read> Input<R> {
    /// `len` bytes that may decode to about `bytes_max`. The caller counts finished items; the
    /// limits here bound what it takes to make one.
    pub(crate) const fn new(source: R, len: u64, bytes_max: u64) -> Self {
        let mut input = Self { source, left_bytes: len, inflated_bytes_max: 0, fields_max: 0 };
        input.renew(bytes_max);
        input
    }

    /// Allows what follows to decode to about `bytes_max`.
    pub(crate) const fn renew(&mut self, bytes_max: u64) {
        // Packed encodings have their own overhead, and streams keep deleted entries in them.
        self.inflated_bytes_max = bytes_max.saturating_mul(2).saturating_add(8192);
        self.fields_max = bytes_max / 8 + 4096;
    }

    /// Allows for the fields of a stream's node or entry. One takes two bytes of a listpack, which
    /// may be compressed, and many times as much memory.
    pub(crate) fn admit_fields(&mut self, count: usize) -> Result<(), Error> {
        self.fields_max = self.fields_max.checked_sub(count as u64).ok_or(Error::TooLarge)?;
        Ok(())
    }

    pub(crate) const fn source(&self) -> &R {
        &self.source
    }

    pub(crate) const fn left_bytes(&self) -> u64 {
        self.left_bytes
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.claim(N as u64)?;
        let mut array = [0; N];
        self.source.read_exact(&mut array)?;
        Ok(array)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Error> {
        Ok(self.array::<1>()?[0])
    }

    pub(crate) fn time_ms(&mut self) -> Result<i64, Error> {
        self.array().map(i64::from_le_bytes)
    }

    pub(crate) fn bytes(&mut self, len: u64) -> Result<Vec<u8>, Error> {
        self.claim(len)?;
        let mut bytes = Vec::new();
        // A damaged length in a large file can be more than the machine has.
        let len = usize::try_from(len).map_err(|_| Error::TooLarge)?;
        bytes.try_reserve_exact(len).map_err(|_| Error::TooLarge)?;
        bytes.resize(len, 0);
        self.source.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    /// A number in the encoding of lengths.
    pub(crate) fn number(&mut self) -> Result<u64, Error> {
        let first = self.byte()?;
        self.number_after(first)
    }

    pub(crate) fn pass_numbers(&mut self, count: usize) -> Result<(), Error> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    /// The number of things that follow, each of which has at least one byte.
    pub(crate) fn count(&mut self) -> Result<u64, Error> {
        let count = self.number()?;
        self.expect(count).map(|()| count)
    }

    pub(crate) fn string(&mut self) -> Result<Vec<u8>, Error> {
        let integer = match self.byte()? {
            INTEGER_8 => self.byte()?.cast_signed().into(),
            INTEGER_16 => i16::from_le_bytes(self.array()?).into(),
            INTEGER_32 => i32::from_le_bytes(self.array()?),
            COMPRESSED => return self.inflate(),
            first => return self.number_after(first).and_then(|len| self.bytes(len)),
        };
        Ok(integer.to_string().into_bytes())
    }

    /// The length of the string that follows. A length that its bytes cannot have is an error.
    pub(crate) fn string_len(mut self) -> Result<u64, Error> {
        let (stored, len) = match self.byte()? {
            INTEGER_8 | INTEGER_16 | INTEGER_32 => return Ok(INTEGER_TEXT_BYTES_MAX),
            COMPRESSED => (self.number()?, self.number()?),
            first => self.number_after(first).map(|len| (len, len))?,
        };
        self.expect(stored.max(len / LZF_RATIO_MAX)).map(|()| len)
    }

    /// Passes a string without holding it in memory.
    pub(crate) fn pass_string(&mut self) -> Result<(), Error> {
        let len = match self.byte()? {
            INTEGER_8 => 1,
            INTEGER_16 => 2,
            INTEGER_32 => 4,
            COMPRESSED => (self.number()?, self.number()?).0,
            first => self.number_after(first)?,
        };
        self.claim(len)?;
        match io::copy(&mut self.source.by_ref().take(len), &mut io::sink())? == len {
            true => Ok(()),
            false => Err(Error::Io(io::ErrorKind::UnexpectedEof.into())),
        }
    }

    fn number_after(&mut self, first: u8) -> Result<u64, Error> {
        match first {
            ..LENGTH_14 => Ok(first.into()),
            LENGTH_14..LENGTH_32 => Ok(u64::from(first - LENGTH_14) << 8 | u64::from(self.byte()?)),
            LENGTH_32 => Ok(u32::from_be_bytes(self.array()?).into()),
            LENGTH_64 => self.array().map(u64::from_be_bytes),
            _ => Err(Error::Malformed("a length has an unknown encoding")),
        }
    }

    fn inflate(&mut self) -> Result<Vec<u8>, Error> {
        let damaged = Error::Malformed("a compressed string is damaged");
        let (packed_len, len) = (self.number()?, self.number()?);
        let packed = self.bytes(packed_len)?;
        self.inflated_bytes_max =
            self.inflated_bytes_max.checked_sub(len).ok_or(Error::TooLarge)?;
        // The servers compress nothing that is longer than 32 bits can say.
        match u32::try_from(len) {
            Ok(short) if len <= packed_len.saturating_mul(LZF_RATIO_MAX) => {
                lzf_rust::decompress_into_vec(&packed, short as usize).map_err(|_| damaged)
            }
            _ => Err(damaged),
        }
    }

    const fn expect(&self, needed_bytes: u64) -> Result<(), Error> {
        match needed_bytes <= self.left_bytes {
            true => Ok(()),
            false => Err(Error::Truncated { needed_bytes, left_bytes: self.left_bytes }),
        }
    }

    fn claim(&mut self, len: u64) -> Result<(), Error> {
        self.expect(len).map(|()| self.left_bytes -= len)
    }
}
