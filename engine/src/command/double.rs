//! Floating-point numbers as text, in replies and in the arguments that scripts pass.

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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// `script/tests/cases.txt` has the texts of Redis for chosen numbers.
        #[test]
        fn text_reads_back_as_the_same_number(number in prop::num::f64::ANY) {
            let read: f64 = format_double(number).parse().unwrap();
            prop_assert!(read.to_bits() == number.to_bits() || number.is_nan() && read.is_nan());
        }
    }
}
