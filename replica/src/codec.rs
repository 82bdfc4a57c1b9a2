//! Field encoding for files and messages: little-endian numbers, and bytes with a 32-bit length
//! prefix.

use coracle_raft::Payload;

use crate::options::Members;

#[derive(Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn tagged(tag: u8) -> Self {
        Self(vec![tag])
    }

    pub(crate) fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub(crate) fn u32(self, number: u32) -> Self {
        self.raw(&number.to_le_bytes())
    }

    pub(crate) fn u64(self, number: u64) -> Self {
        self.raw(&number.to_le_bytes())
    }

    pub(crate) fn bytes(self, bytes: impl AsRef<[u8]>) -> Self {
        self.u32(bytes.as_ref().len() as u32).raw(bytes.as_ref())
    }

    pub(crate) fn members(self, members: &Members) -> Self {
        let counted = self.u32(members.len() as u32);
        members.iter().fold(counted, |writer, (&id, address)| writer.u32(id).bytes(address))
    }

    pub(crate) fn payload(self) -> Payload {
        payload_of(&self.0)
    }
}

pub(crate) fn payload_of(bytes: &[u8]) -> Payload {
    Payload::new(bytes, coracle_crc::crc32c(bytes))
}

/// A decoder over the remaining bytes. It accepts arbitrary input.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    pub(crate) fn tag(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = self.u32()? as usize;
        self.0.split_off(..len)
    }

    pub(crate) fn text(&mut self) -> Option<String> {
        str::from_utf8(self.bytes()?).ok().map(str::to_owned)
    }

    pub(crate) fn members(&mut self) -> Option<Members> {
        (0..self.u32()?).map(|_| Some((self.u32()?, self.text()?))).collect()
    }
}
