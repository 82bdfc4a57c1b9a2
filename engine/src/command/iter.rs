//! Iterators over the keys and parts of a checked command.
//!
//! A command is gone through many times on its way. Chains of the standard adapters take several
//! times the instructions of these.

use crate::SlotId;
use crate::command::encoding::{CommandView, EncodedArgs};
use crate::command::signature::Signature;

impl<'a> CommandView<'a> {
    /// The commands inside a transaction or batch; none for any other command.
    #[inline]
    pub(crate) fn parts(&self) -> Parts<'a> {
        match self.has_parts() {
            true => Parts(self.args().from(self.signature().first_key)),
            false => Parts(EncodedArgs::NONE),
        }
    }

    /// The commands inside a transaction or batch, or else the command itself.
    #[inline]
    pub(crate) fn steps(&self) -> Steps<'a> {
        Steps { own: (!self.has_parts()).then_some(*self), parts: self.parts() }
    }

    /// All keys, also those of the commands inside it.
    #[inline]
    pub(crate) fn keys(&self) -> AllKeys<'a> {
        AllKeys { own: self.own_keys(), parts: self.parts() }
    }

    /// The keys among its own arguments.
    #[inline]
    pub(crate) fn own_keys(&self) -> OwnKeys<'a> {
        let Signature { first_key, key_count, key_step, has_counted_keys, .. } = *self.signature();
        let left = if has_counted_keys { self.counted_keys() } else { key_count as usize };
        let args = if left == 0 { EncodedArgs::NONE } else { self.args().from(first_key) };
        OwnKeys { args, left, are_paired: key_step == 2 }
    }

    /// The slots of all keys. Each part has that of its first.
    #[inline]
    pub(crate) fn slots(&self) -> impl Iterator<Item = SlotId> + use<'a> {
        let of = |view: Self| view.own_keys().map(move |key| view.slot_of(key));
        of(*self).chain(self.parts().flat_map(of))
    }
}

/// See [`CommandView::parts`].
#[derive(Clone, Debug)]
pub(crate) struct Parts<'a>(EncodedArgs<'a>);

impl<'a> Iterator for Parts<'a> {
    type Item = CommandView<'a>;

    #[inline]
    fn next(&mut self) -> Option<CommandView<'a>> {
        self.0.next().map(CommandView::of_stored)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

/// See [`CommandView::steps`].
#[derive(Clone, Debug)]
pub(crate) struct Steps<'a> {
    own: Option<CommandView<'a>>,
    parts: Parts<'a>,
}

impl<'a> Iterator for Steps<'a> {
    type Item = CommandView<'a>;

    #[inline]
    fn next(&mut self) -> Option<CommandView<'a>> {
        self.own.take().or_else(|| self.parts.next())
    }
}

/// See [`CommandView::own_keys`].
#[derive(Clone, Debug)]
pub(crate) struct OwnKeys<'a> {
    args: EncodedArgs<'a>,
    /// At most so many follow.
    left: usize,
    /// A value follows each.
    are_paired: bool,
}

impl<'a> Iterator for OwnKeys<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        self.left = self.left.checked_sub(1)?;
        let key = self.args.next();
        if self.are_paired {
            self.args.next();
        }
        key
    }
}

/// See [`CommandView::keys`].
#[derive(Clone, Debug)]
pub(crate) struct AllKeys<'a> {
    own: OwnKeys<'a>,
    parts: Parts<'a>,
}

impl<'a> AllKeys<'a> {
    #[inline(never)]
    fn next_of_parts(&mut self) -> Option<&'a [u8]> {
        loop {
            self.own = self.parts.next()?.own_keys();
            if let Some(key) = self.own.next() {
                return Some(key);
            }
        }
    }
}

impl<'a> Iterator for AllKeys<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        match self.own.next() {
            None if self.parts.0.count > 0 => self.next_of_parts(),
            key => key,
        }
    }
}
