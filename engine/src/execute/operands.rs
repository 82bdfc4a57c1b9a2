//! The arguments of an encoded command as the types that a handler takes.

use crate::command::encoding::{CommandView, EncodedArgs};

/// An argument of the kind `Value`. Its position locates it in the log.
#[derive(Clone, Copy)]
pub(super) struct Argument<'a> {
    pub(super) position: usize,
    pub(super) bytes: &'a [u8],
}

/// The expiry in the header of a command.
#[derive(Clone, Copy)]
pub(super) struct Expiry {
    /// 0 if the command gives none.
    pub(super) unix_ms: i64,
    /// The same, if the client gave it as a time to live.
    pub(super) time_to_live_ms: Option<i64>,
}

impl Expiry {
    pub(super) const fn of(view: &CommandView<'_>) -> Self {
        Self { unix_ms: view.expires_at(), time_to_live_ms: view.time_to_live() }
    }
}

/// The arguments that are not taken yet. They were validated against the same row that says how to
/// take them.
#[derive(Clone)]
pub(super) struct Operands<'a> {
    args: EncodedArgs<'a>,
    position: usize,
}

impl<'a> Operands<'a> {
    #[inline]
    pub(super) fn of(view: &CommandView<'a>) -> Self {
        Self { args: view.args(), position: 0 }
    }

    #[inline(always)]
    pub(super) fn bytes(&mut self) -> &'a [u8] {
        self.value().bytes
    }

    #[inline(always)]
    pub(super) fn value(&mut self) -> Argument<'a> {
        let (position, bytes) = (self.position, self.args.next().expect("checked by parse"));
        self.position += 1;
        Argument { position, bytes }
    }

    pub(super) fn integer(&mut self) -> i64 {
        i64::from_le_bytes(self.bytes().try_into().expect("checked by parse"))
    }

    pub(super) fn rest(&self) -> EncodedArgs<'a> {
        self.args.clone()
    }

    pub(super) fn pairs(&self) -> Pairs<'a> {
        Pairs(self.clone())
    }
}

/// Arguments of the kind `Keys`.
pub(super) type KeyList<'a> = EncodedArgs<'a>;

/// Arguments of the kind `Pairs`.
#[derive(Clone)]
pub(super) struct Pairs<'a>(Operands<'a>);

impl<'a> Iterator for Pairs<'a> {
    type Item = (&'a [u8], Argument<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        (self.0.args.len() > 0).then(|| (self.0.bytes(), self.0.value()))
    }
}
