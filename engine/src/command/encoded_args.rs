//! The arguments of a checked command, one by one.

/// The arguments of a checked command.
#[derive(Clone, Debug)]
pub(crate) struct EncodedArgs<'a> {
    pub(super) rest: &'a [u8],
    pub(super) count: u32,
}

impl EncodedArgs<'_> {
    pub(super) const NONE: Self = Self { rest: &[], count: 0 };

    /// Those from this position on.
    #[inline]
    pub(super) fn from(mut self, position: u32) -> Self {
        (0..position).for_each(|_| _ = self.next());
        self
    }
}

impl<'a> Iterator for EncodedArgs<'a> {
    type Item = &'a [u8];

    #[inline(always)]
    fn next(&mut self) -> Option<&'a [u8]> {
        self.count = self.count.checked_sub(1)?;
        let (len, tail) = self.rest.split_first_chunk().expect("lengths were checked by parse");
        let (arg, rest) = tail.split_at(u32::from_le_bytes(*len) as usize);
        self.rest = rest;
        Some(arg)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count as usize, Some(self.count as usize))
    }
}

impl ExactSizeIterator for EncodedArgs<'_> {}
