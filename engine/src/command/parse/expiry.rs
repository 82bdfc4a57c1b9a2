//! Expiries as clients give them: in seconds or milliseconds, from now or as a Unix time.

use crate::command::arguments::{Arguments, integer};
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::flags::TIMED;

/// What the number of an expiry counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unit {
    pub(super) ms: i64,
    /// A time to live, not a Unix time.
    pub(super) is_relative: bool,
}

impl Unit {
    pub(super) const EX: Self = Self { ms: 1000, is_relative: true };
    pub(super) const PX: Self = Self { ms: 1, is_relative: true };
    pub(super) const EXAT: Self = Self { ms: 1000, is_relative: false };
    pub(super) const PXAT: Self = Self { ms: 1, is_relative: false };

    /// Takes the keyword of a unit, if one is next.
    pub(super) fn take(args: &mut Arguments<'_>) -> Option<Self> {
        args.choice(&[
            ("ex", Self::EX),
            ("px", Self::PX),
            ("exat", Self::EXAT),
            ("pxat", Self::PXAT),
        ])
    }

    /// Puts the expiry of `number` units into the header of the command `name`.
    pub(super) fn apply(
        self,
        number: i64,
        name: &'static str,
        header: Header,
    ) -> Result<Header, CommandError> {
        let (from, timed) = if self.is_relative { (header.at.0, TIMED) } else { (0, 0) };
        let end = || number.checked_mul(self.ms)?.checked_add(i64::try_from(from).ok()?);
        let expires_at = end().ok_or(CommandError::InvalidExpiry(name))?;
        Ok(header.with_flags(timed).with_expiry(expires_at))
    }

    /// As [`Unit::apply`], for a number that must be positive.
    pub(super) fn apply_positive(
        self,
        text: &[u8],
        name: &'static str,
        header: Header,
    ) -> Result<Header, CommandError> {
        match integer(text)? {
            number @ 1.. => self.apply(number, name, header),
            _ => Err(CommandError::InvalidExpiry(name)),
        }
    }
}
