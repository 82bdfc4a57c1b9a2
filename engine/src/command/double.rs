//! Floating-point numbers as text, in arguments and replies.

/// Whole numbers up to this size are written with all their digits.
const INTEGER_MAX: f64 = (1u64 << 62) as f64;

/// A number as Redis writes a double: text that reads back as the same number, such as `3`,
/// `0.25`, `1e+21`, `-0`, `inf` or `nan`.
pub fn format_double(number: f64) -> String {
    if number.is_nan() {
        return "nan".to_owned();
    }
    if number.is_infinite() || number == 0.0 {
        return number.to_string();
    }
    if number.fract() == 0.0 && number.abs() <= INTEGER_MAX {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is an integer");
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    // Redis goes by the place of the last digit, so 12345.6789012 has an exponent.
    let is_plain = match exponent + 1 - digits {
        -6..=7 => true,
        8.. => false,
        _ => exponent.abs() < 4,
    };
    if is_plain { number.to_string() } else { format!("{mantissa}e{exponent:+}") }
}

/// Parses a score, a weight or a coordinate. It may be infinite, but must not become infinite or
/// zero merely because a double cannot hold it. Never NaN.
pub(crate) fn parse_double(text: &[u8]) -> Option<f64> {
    let (number, is_in_range) = read(text)?;
    is_in_range.then_some(number)
}

/// Parses an end of a range of scores, of which Redis accepts more: leading spaces, a number of
/// any size, and an empty text, which is 0. Never NaN.
pub(super) fn parse_double_leniently(text: &[u8]) -> Option<f64> {
    let text = before_nul(text);
    if text.is_empty() {
        return Some(0.0);
    }
    read(text.trim_ascii_start()).map(|(number, _)| number)
}

/// What Redis sees of a text that it reads as a C string.
pub(crate) fn before_nul(text: &[u8]) -> &[u8] {
    text.split(|&byte| byte == 0).next().unwrap_or(text)
}

/// Reads the notations of C's `strtod` except NaN, and tells whether the number is in range.
fn read(text: &[u8]) -> Option<(f64, bool)> {
    let (is_negative, text) = (text.starts_with(b"-"), str::from_utf8(text).ok()?);
    let unsigned = &text[usize::from(matches!(text.as_bytes(), [b'+' | b'-', ..]))..];
    let hex = matches!(unsigned.as_bytes(), [b'0', b'x' | b'X', ..]).then(|| &unsigned[2..]);
    let number = match hex {
        Some(hex) if is_negative => -read_hex(hex)?,
        Some(hex) => read_hex(hex)?,
        None => text.parse().ok().filter(|number: &f64| !number.is_nan())?,
    };
    let is_in_range = if number == 0.0 {
        let rest = hex.unwrap_or(unsigned).trim_start_matches(['0', '.']);
        rest.is_empty() || rest.starts_with(if hex.is_some() { ['p', 'P'] } else { ['e', 'E'] })
    } else {
        number.is_finite() || unsigned.starts_with(['i', 'I'])
    };
    Some((number, is_in_range))
}

/// Reads what follows `0x` in a number such as `0x1.8p3`.
fn read_hex(text: &str) -> Option<f64> {
    let (digits, exponent) = text.split_once(['p', 'P']).unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let mut exponent: i32 = exponent.parse().ok()?;
    exponent = exponent.saturating_sub(i32::try_from(4 * fraction.len()).ok()?);
    let mut mantissa = 0u64;
    for digit in whole.chars().chain(fraction.chars()) {
        let digit = u64::from(digit.to_digit(16)?);
        if mantissa >> 60 == 0 {
            mantissa = mantissa << 4 | digit;
        } else {
            // A digit that does not fit can only break a tie in rounding.
            mantissa |= u64::from(digit != 0);
            exponent = exponent.saturating_add(4);
        }
    }
    Some(libm::scalbn(mantissa as f64, exponent))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// `crates/script/tests/cases.txt` has the texts of Redis for chosen numbers.
        #[test]
        fn text_reads_back_as_the_same_number(number in prop::num::f64::ANY) {
            let read: f64 = format_double(number).parse().unwrap();
            prop_assert!(read.to_bits() == number.to_bits() || number.is_nan() && read.is_nan());
        }
    }

    #[test]
    fn scores_and_ends_of_ranges_are_parsed_as_in_redis() {
        const INF: f64 = f64::INFINITY;
        let numbers = [
            ("+1.", 1.0),
            ("-.5E1", -5.0),
            ("0e999", 0.0),
            ("5e-324", 5e-324),
            ("-inf", -INF),
            ("Infinity", INF),
            ("0xE", 14.0),
            ("-0X1.8p3", -12.0),
            ("0x20000000000001001", 2f64.powi(65) + 8192.0),
        ];
        for (text, want) in numbers {
            assert_eq!(parse_double(text.as_bytes()), Some(want), "{text}");
        }
        let only_ends =
            [("", 0.0), (" 1", 1.0), ("1e999", INF), ("1e-999", 0.0), ("0xep-9999", 0.0)];
        for (text, want) in only_ends.into_iter().chain([("1\0x", 1.0), ("\0", 0.0)]) {
            assert_eq!(parse_double(text.as_bytes()), None, "{text}");
            assert_eq!(parse_double_leniently(text.as_bytes()), Some(want), "{text}");
        }
        for text in ["nan", "-NaN", " ", "1 ", "1e", ".", "--1", "0x", "0x.p1", "0x1p", "0x-1"] {
            assert_eq!(parse_double_leniently(text.as_bytes()), None, "{text}");
        }
    }
}
