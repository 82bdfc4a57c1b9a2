//! The steps of a `BITFIELD`, and how they are encoded.

use std::slice::Chunks;

/// The subcommand of a field. These codes are stored in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Get = 0,
    Set = 1,
    IncrBy = 2,
}

/// The overflow mode of a field. These codes are stored in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overflow {
    Wrap = 0,
    Saturate = 1,
    Fail = 2,
}

/// One step of a `BITFIELD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Field {
    pub(crate) action: Action,
    pub(crate) overflow: Overflow,
    pub(crate) is_signed: bool,
    /// Bits, from 1 to 64; to 63 if it is unsigned.
    pub(crate) width: u8,
    /// Its first bit. Bit 0 is the highest of the first byte.
    pub(crate) offset: u32,
    /// The new value, or what is added.
    pub(crate) operand: i64,
}

impl Field {
    /// Layout, little-endian: u8 with the action in bits 0 and 1, the overflow in bits 2 and 3 and
    /// the sign in bit 4; width u8, offset u32, operand i64.
    pub(super) const BYTES: usize = 14;

    /// How long a value must be to hold it.
    pub(crate) const fn end_bytes(&self) -> usize {
        (self.offset as usize + self.width as usize).div_ceil(8)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let kind = self.action as u8 | (self.overflow as u8) << 2 | u8::from(self.is_signed) << 4;
        out.extend([kind, self.width]);
        out.extend(self.offset.to_le_bytes());
        out.extend(self.operand.to_le_bytes());
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[kind, width], rest) = bytes.split_first_chunk()?;
        let (&offset, operand) = rest.split_first_chunk()?;
        let actions = [Action::Get, Action::Set, Action::IncrBy];
        let overflows = [Overflow::Wrap, Overflow::Saturate, Overflow::Fail];
        let field = Self {
            action: *actions.get(usize::from(kind & 3))?,
            overflow: *overflows.get(usize::from(kind >> 2 & 3))?,
            is_signed: *[false, true].get(usize::from(kind >> 4))?,
            width,
            offset: u32::from_le_bytes(offset),
            operand: i64::from_le_bytes(operand.try_into().ok()?),
        };
        is_width(width, field.is_signed).then_some(field)
    }

    /// Whether it leaves a value within the limit.
    pub(super) fn fits(&self, value_bytes_max: usize) -> bool {
        self.action == Action::Get || self.end_bytes() <= value_bytes_max
    }
}

/// Whether these bytes are fields that may be executed.
pub(super) fn are_fields(encoded: &[u8], value_bytes_max: usize) -> bool {
    encoded
        .chunks(Field::BYTES)
        .all(|bytes| Field::decode(bytes).is_some_and(|it| it.fits(value_bytes_max)))
}

/// The fields in bytes that have passed [`are_fields`].
#[derive(Clone, Debug)]
pub(crate) struct Fields<'a>(Chunks<'a, u8>);

impl<'a> Fields<'a> {
    pub(crate) fn of(encoded: &'a [u8]) -> Self {
        Self(encoded.chunks(Field::BYTES))
    }

    /// How long a value must be to hold the fields that are written; 0 if there are none.
    pub(crate) fn written_end(self) -> usize {
        let writes = self.filter(|field| field.action != Action::Get);
        writes.map(|field| field.end_bytes()).max().unwrap_or(0)
    }
}

impl Iterator for Fields<'_> {
    type Item = Field;

    fn next(&mut self) -> Option<Field> {
        self.0.next().map(|bytes| Field::decode(bytes).expect("checked by parse"))
    }
}

/// Every field must fit into the signed integer of a reply.
pub(super) const fn is_width(width: u8, is_signed: bool) -> bool {
    width >= 1 && width <= if is_signed { 64 } else { 63 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELD: Field = Field {
        action: Action::IncrBy,
        overflow: Overflow::Saturate,
        is_signed: true,
        width: 12,
        offset: 0x01_0203,
        operand: -2,
    };

    fn encoded(field: Field) -> Vec<u8> {
        let mut bytes = Vec::new();
        field.encode(&mut bytes);
        bytes
    }

    /// These bytes are stored in the log.
    #[test]
    fn fields_keep_their_encoding() {
        let golden = [0x16, 12, 3, 2, 1, 0, 0xFE, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF];
        assert_eq!(encoded(FIELD), golden);
        assert_eq!(Fields::of(&golden).collect::<Vec<_>>(), [FIELD]);
    }

    /// What another node sends must not make a replica panic or outgrow the limit of a value.
    #[test]
    fn impossible_fields_are_refused() {
        let with_kind = |kind| [&[kind], &encoded(Field { offset: 0, ..FIELD })[1..]].concat();
        let cases = [
            encoded(Field { width: 0, offset: 0, ..FIELD }),
            encoded(Field { width: 65, offset: 0, ..FIELD }),
            encoded(Field { width: 64, offset: 0, is_signed: false, ..FIELD }),
            encoded(Field { offset: 8 * 100 - 11, ..FIELD }),
            encoded(Field { offset: 0, ..FIELD })[..13].to_vec(),
            with_kind(3),
            with_kind(3 << 2),
            with_kind(1 << 5),
        ];
        for bytes in cases {
            assert!(!are_fields(&bytes, 100), "{bytes:?}");
        }
        assert!(are_fields(&encoded(Field { offset: 8 * 100 - 12, ..FIELD }), 100));
        assert!(are_fields(
            &encoded(Field { offset: u32::MAX, action: Action::Get, ..FIELD }),
            100
        ));
    }
}
