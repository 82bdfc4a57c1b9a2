//! Decimal numbers and lines, read and written without `std::fmt`.

/// Outcome of reading a length line: digits up to CR LF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Length {
    /// The whole line is there.
    Number {
        /// The parsed number.
        value: i64,
        /// Where the next line begins.
        next: usize,
    },
    /// All bytes so far could begin a number.
    Incomplete,
    /// No continuation makes this a number.
    Invalid,
}

/// Reads a length at `at`, as strictly as Redis' `string2ll`: no plus sign, no leading zeros. Reads
/// at most 21 bytes, so restarting with more input is cheap.
pub(crate) fn read_length(input: &[u8], at: usize) -> Length {
    let rest = input.get(at..).unwrap_or_default();
    let mut magnitude: i64 = 0;
    let mut digits = 0usize;
    let mut negative = false;
    for (i, &byte) in rest.iter().enumerate() {
        match byte {
            b'0'..=b'9' => {
                if digits > 0 && magnitude == 0 {
                    return Length::Invalid;
                }
                let digit = i64::from(byte - b'0');
                let Some(sum) = magnitude.checked_mul(10).and_then(|n| n.checked_add(digit)) else {
                    return Length::Invalid;
                };
                magnitude = sum;
                digits += 1;
            }
            b'-' if i == 0 => negative = true,
            b'\r' if digits > 0 && !(negative && magnitude == 0) => {
                return match rest.get(i + 1) {
                    None => Length::Incomplete,
                    Some(b'\n') => Length::Number {
                        value: if negative { -magnitude } else { magnitude },
                        next: at + i + 2,
                    },
                    Some(_) => Length::Invalid,
                };
            }
            _ => return Length::Invalid,
        }
    }
    Length::Incomplete
}

/// Reads a whole length line of up to three digits, as nearly all are. Returns the length and the
/// bytes behind the line; `None` for all else, which is left to [`read_length`].
#[inline(always)]
pub(crate) fn split_short_length(line: &[u8]) -> Option<(usize, &[u8])> {
    let digit = |byte: &u8| usize::from(byte & 0xf);
    match line {
        [a @ b'0'..=b'9', b'\r', b'\n', rest @ ..] => Some((digit(a), rest)),
        [a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', b'\n', rest @ ..] => {
            Some((digit(a) * 10 + digit(b), rest))
        }
        [a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', b'\r', b'\n', rest @ ..] => {
            Some((digit(a) * 100 + digit(b) * 10 + digit(c), rest))
        }
        _ => None,
    }
}

/// Reads a signed number that fills `text`; a plus sign and leading zeros are fine.
pub(crate) fn parse_integer(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Appends `value` in decimal.
pub(crate) fn push_integer(value: i64, out: &mut Vec<u8>) {
    if value < 0 {
        out.push(b'-');
    }
    push_unsigned(value.unsigned_abs(), out);
}

/// Appends `value` in decimal.
fn push_unsigned(mut value: u64, out: &mut Vec<u8>) {
    if value < 10 {
        // Most counts and many answers have one digit.
        out.push(b'0' + value as u8);
        return;
    }
    const DIGITS_MAX: usize = 20;
    let mut digits = [0u8; DIGITS_MAX];
    let mut used = 0;
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (value % 10) as u8;
        value /= 10;
        used += 1;
        if value == 0 {
            break;
        }
    }
    out.extend_from_slice(digits.get(DIGITS_MAX - used..).unwrap_or_default());
}

/// Appends `prefix`, `value` in decimal, and a line end: the head of every sized element.
#[inline(always)]
pub(crate) fn push_head(prefix: u8, value: usize, out: &mut Vec<u8>) {
    let digit = |place: u16| b'0' + (value as u16 / place % 10) as u8;
    // An array of a fixed length is appended without a loop or a call.
    match value {
        0..10 => out.extend_from_slice(&[prefix, digit(1), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[prefix, digit(10), digit(1), b'\r', b'\n']),
        100..1000 => {
            out.extend_from_slice(&[prefix, digit(100), digit(10), digit(1), b'\r', b'\n']);
        }
        _ => push_any_head(prefix, value, out),
    }
}

fn push_any_head(prefix: u8, value: usize, out: &mut Vec<u8>) {
    out.push(prefix);
    push_unsigned(value as u64, out);
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What Redis' `string2ll` accepts and what it does not.
    #[test]
    fn lengths_are_read_as_redis_reads_them() {
        let cases: &[(&[u8], Length)] = &[
            (b"0\r\n", Length::Number { value: 0, next: 3 }),
            (b"10\r\nx", Length::Number { value: 10, next: 4 }),
            (b"-1\r\n", Length::Number { value: -1, next: 4 }),
            (b"9223372036854775807\r\n", Length::Number { value: i64::MAX, next: 21 }),
            (b"9223372036854775808\r\n", Length::Invalid),
            (b"99999999999999999999999", Length::Invalid),
            (b"", Length::Incomplete),
            (b"-", Length::Incomplete),
            (b"12", Length::Incomplete),
            (b"12\r", Length::Incomplete),
            (b"12\n", Length::Invalid),
            (b"12\rx", Length::Invalid),
            (b"\r\n", Length::Invalid),
            (b"-\r\n", Length::Invalid),
            (b"-0\r\n", Length::Invalid),
            (b"+1\r\n", Length::Invalid),
            (b"01\r\n", Length::Invalid),
            (b"00\r\n", Length::Invalid),
            (b" 1\r\n", Length::Invalid),
            (b"1 \r\n", Length::Invalid),
            (b"1-\r\n", Length::Invalid),
        ];
        for &(text, want) in cases {
            assert_eq!(read_length(text, 0), want, "{}", text.escape_ascii());
        }
    }

    /// All texts of up to six bytes, from the digits at the edges and the bytes around them.
    #[test]
    fn short_lengths_are_read_like_all_others() {
        const BYTES: &[u8; 8] = b"/019:-\r\n";
        for len in 0..=6 {
            for choice in 0..1_usize << (3 * len) {
                let text: Vec<_> = (0..len).map(|at| BYTES[(choice >> (3 * at)) & 7]).collect();
                let wanted = match read_length(&text, 0) {
                    Length::Number { value: value @ 0..1000, next } => {
                        Some((value as usize, &text[next..]))
                    }
                    _ => None,
                };
                assert_eq!(split_short_length(&text), wanted, "{text:?}");
            }
        }
    }

    #[test]
    fn heads_are_written_as_std_writes_them() {
        for value in (0..1100).chain([65_536, usize::MAX]) {
            let mut out = Vec::new();
            push_head(b'$', value, &mut out);
            assert_eq!(out, format!("${value}\r\n").into_bytes());
        }
    }

    #[test]
    fn numbers_are_written_as_std_writes_them() {
        for value in [0, 1, 9, 10, 11, 99, 100, 12345, i64::MAX, -1, -10, i64::MIN] {
            let mut out = Vec::new();
            push_integer(value, &mut out);
            assert_eq!(out, value.to_string().into_bytes());
        }
        let mut out = Vec::new();
        push_unsigned(u64::MAX, &mut out);
        assert_eq!(out, u64::MAX.to_string().into_bytes());
    }
}
