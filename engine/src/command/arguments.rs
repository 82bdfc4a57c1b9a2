//! Numbers and expiries, as the decoders of several commands read them.

use crate::command::encoding::TIMED;
use crate::command::{NOT_AN_INTEGER, Spec, parse_integer};
use crate::{Reply, WallMillis};

pub(super) const SYNTAX: &str = "ERR syntax error";

pub(super) fn integer(text: &[u8]) -> Result<i64, Reply> {
    parse_integer(text).ok_or_else(|| Reply::error(NOT_AN_INTEGER))
}

pub(super) fn invalid_expire(spec: &Spec) -> Reply {
    Reply::Error(format!("ERR invalid expire time in '{}' command", spec.name))
}

/// The flag of a command whose expiry was given as a time to live.
pub(super) const fn time_to_live(relative_to: Option<WallMillis>) -> u8 {
    if relative_to.is_some() { TIMED } else { 0 }
}

/// Absolute expiry in milliseconds of `text` units of `unit_ms`; must be positive.
pub(super) fn positive_expiry(
    spec: &Spec,
    text: &[u8],
    unit_ms: i64,
    relative_to: Option<WallMillis>,
) -> Result<i64, Reply> {
    let number = integer(text)?;
    if number <= 0 {
        return Err(invalid_expire(spec));
    }
    absolute(number, unit_ms, relative_to).ok_or_else(|| invalid_expire(spec))
}

pub(super) fn absolute(number: i64, unit_ms: i64, relative_to: Option<WallMillis>) -> Option<i64> {
    let millis = number.checked_mul(unit_ms)?;
    match relative_to {
        Some(now) => millis.checked_add(i64::try_from(now.0).ok()?),
        None => Some(millis),
    }
}
