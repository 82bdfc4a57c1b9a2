//! Decimal numbers as `INCRBYFLOAT` adds them: exactly, so that every replica on every machine gets
//! the same, and 0.1 + 0.2 is 0.3.

use crate::command::double::parse_double;
use crate::command::error::CommandError;

/// Digits behind the point (redis `util.c`, `ld2string`: 17).
const SCALE: u32 = 17;
const ONE: i128 = 10i128.pow(SCALE);
/// Digits before the point that fit beside them.
const EXPONENT_MAX: i64 = 20;

/// Length from which Redis reads no text as a number.
pub(crate) const DECIMAL_BYTES_MAX: usize = 5 << 10;

/// The first number that has more, in its last digits.
const LIMIT: i128 = 10i128.pow(38);

/// A number with 17 digits behind its point and about 21 before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Decimal(i128);

impl Decimal {
    pub(crate) const ZERO: Self = Self(0);

    /// Reads `-12.5`, `+.5`, `5e3` or `2.5E-3`; digits beyond the 17th behind the point are cut
    /// off. `None` if it is no number, or too large.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        Self::read(text, false)
    }

    /// As [`Decimal::parse`], but rounds to the nearest number, and a tie to the even one.
    pub(crate) fn parse_rounded(text: &[u8]) -> Option<Self> {
        Self::read(text, true)
    }

    fn read(text: &[u8], rounds: bool) -> Option<Self> {
        let (negative, text) = match text.split_first()? {
            (b'-', rest) => (true, rest),
            (b'+', rest) => (false, rest),
            _ => (false, text),
        };
        let exponent_at = text.iter().position(|byte| matches!(byte, b'e' | b'E'));
        let (number, exponent) = match exponent_at {
            Some(at) => (&text[..at], exponent(&text[at + 1..])?),
            None => (text, 0),
        };
        let point = number.iter().position(|&byte| byte == b'.').unwrap_or(number.len());
        let (whole, fraction) = number.split_at(point);
        let fraction = fraction.get(1..).unwrap_or_default();
        let digits = || whole.iter().chain(fraction);
        if digits().next().is_none() || !digits().all(u8::is_ascii_digit) {
            return None;
        }
        let mut value: i128 = 0;
        // The first digit that is cut off, and whether any after it is not zero.
        let (mut guard, mut is_sticky) = (0, false);
        // The first digit stands this many places before the last one that counts.
        let first = i64::try_from(whole.len()).ok()? + exponent + i64::from(SCALE) - 1;
        for (digit, exponent) in digits().zip((i64::MIN..=first).rev()) {
            let digit = i128::from(digit - b'0');
            match exponent {
                -1 => guard = digit,
                ..-1 => is_sticky |= digit != 0,
                _ => {}
            }
            if digit == 0 || exponent < 0 {
                continue;
            }
            if exponent > EXPONENT_MAX + i64::from(SCALE) {
                return None;
            }
            let part = 10i128.checked_pow(u32::try_from(exponent).ok()?)?.checked_mul(digit)?;
            value = value.checked_add(part)?;
        }
        if rounds && (guard > 5 || (guard == 5 && (is_sticky || value % 2 == 1))) {
            value += 1;
        }
        Some(Self(if negative { -value } else { value }))
    }

    /// `None` if the sum is larger than what can be read again.
    pub(crate) fn add(self, other: Self) -> Option<Self> {
        let sum = self.0.checked_add(other.0)?;
        (sum.abs() < LIMIT).then_some(Self(sum))
    }

    /// Whether it has no more digits before its point.
    pub(crate) const fn has_at_most(self, digits: u32) -> bool {
        self.0.abs() < 10i128.pow(SCALE + digits)
    }

    /// The shortest way to write it, without an exponent.
    pub(crate) fn to_text(self) -> String {
        let (whole, fraction) = (self.0.unsigned_abs() / ONE as u128, self.0.abs() % ONE);
        let sign = if self.0 < 0 { "-" } else { "" };
        if fraction == 0 {
            return format!("{sign}{whole}");
        }
        let fraction = format!("{fraction:017}");
        format!("{sign}{whole}.{}", fraction.trim_end_matches('0'))
    }
}

/// Refuses an increment that cannot be added to any value.
pub(super) fn check_increment(text: &[u8]) -> Result<(), CommandError> {
    if Decimal::parse(text).is_some() {
        return Ok(());
    }
    let size = str::from_utf8(text).ok().and_then(|text| text.parse().ok()).map_or(0.0, f64::abs);
    Err(match size {
        f64::INFINITY if !text.iter().any(u8::is_ascii_digit) => CommandError::NotFinite,
        1e21.. => CommandError::limit(
            "increment is out of range: at most 21 digits before the point are supported",
        ),
        _ => CommandError::NotAFloat.limit_if(is_number_in_redis(text)),
    })
}

/// The error for a sum that [`Decimal::add`] refuses. Sessions have saved its text.
pub(crate) fn sum_out_of_range() -> CommandError {
    CommandError::Limit(CommandError::NotFinite.to_string())
}

/// Whether Redis can add to this text. It also reads larger and hexadecimal numbers.
pub(crate) fn is_number_in_redis(text: &[u8]) -> bool {
    let is_decimal = || str::from_utf8(text).is_ok_and(|text| text.parse::<f64>().is_ok());
    text.len() < DECIMAL_BYTES_MAX
        && text.iter().any(u8::is_ascii_digit)
        && (is_decimal() || parse_double(text).is_some())
}

fn exponent(text: &[u8]) -> Option<i64> {
    let text = text.strip_prefix(b"+").unwrap_or(text);
    let text = std::str::from_utf8(text).ok().filter(|text| text.len() <= 5)?;
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn numbers_are_read_and_written() {
        let cases: &[(&str, Option<&str>)] = &[
            ("0", Some("0")),
            ("-0", Some("0")),
            ("10.50", Some("10.5")),
            ("+.5", Some("0.5")),
            ("5.", Some("5")),
            ("5.0e3", Some("5000")),
            ("-2.5E-3", Some("-0.0025")),
            ("1e20", Some("100000000000000000000")),
            ("1e21", None),
            ("1e-17", Some("0.00000000000000001")),
            ("9e-18", Some("0")),
            ("0.123456789012345678", Some("0.12345678901234567")),
            ("0e99999", Some("0")),
            ("1e99999", None),
            ("-999999999999999999999", Some("-999999999999999999999")),
            ("", None),
            (".", None),
            ("-", None),
            ("1e", None),
            ("e5", None),
            ("1.2.3", None),
            ("0x10", None),
            ("nan", None),
            ("inf", None),
            (" 1", None),
            ("1 ", None),
        ];
        for &(text, want) in cases {
            let got = Decimal::parse(text.as_bytes()).map(Decimal::to_text);
            assert_eq!(got.as_deref(), want, "{text}");
        }
    }

    /// Clients send up to 17 significant digits, which below 0.1 are more than 17 places.
    #[test]
    fn the_18th_place_is_rounded() {
        for (text, want) in [
            ("0.012345678901234568", "0.01234567890123457"),
            ("-1.2345678901234567e-05", "-0.00001234567890123"),
            ("-9e-18", "-0.00000000000000001"),
            ("9e-19", "0"),
            ("5e-18", "0"),
            ("5.01e-18", "0.00000000000000001"),
            ("1.5e-17", "0.00000000000000002"),
            ("0.999999999999999999", "1"),
        ] {
            assert_eq!(Decimal::parse_rounded(text.as_bytes()).unwrap().to_text(), want, "{text}");
        }
    }

    /// Unlike with binary fractions (Redis, "INCRBYFLOAT": 17 digits of a long double).
    #[test]
    fn sums_are_exact() {
        let sum = |a: &str, b: &str| {
            let [a, b] = [a, b].map(|text| Decimal::parse(text.as_bytes()).unwrap());
            a.add(b).map(Decimal::to_text)
        };
        assert_eq!(sum("0.1", "0.2").as_deref(), Some("0.3"));
        assert_eq!(sum("5.0e3", "2.0e2").as_deref(), Some("5200"));
        assert_eq!(sum("10.6", "-5").as_deref(), Some("5.6"));
        assert_eq!(sum("1e20", "-0.1").as_deref(), Some("99999999999999999999.9"));
        let most = "9e20";
        assert_eq!(sum(most, most), None, "more than fits");
        let all = "999999999999999999999";
        assert_eq!(sum(all, "1"), None, "it could not be read again");
    }

    proptest! {
        /// What is written is read back as the same; nothing panics.
        #[test]
        fn text_round_trips(value in -10i128.pow(38)..10i128.pow(38), junk: Vec<u8>) {
            let text = Decimal(value).to_text();
            prop_assert_eq!(Decimal::parse(text.as_bytes()), Some(Decimal(value)));
            let _ = Decimal::parse_rounded(&junk);
        }
    }
}
