//! The library `bit`: operations on signed 32-bit integers, with the interface of LuaBitOp.

use crate::bridge::{Native, Stack};
use crate::error::Result;
use crate::run::Run;

pub(crate) const FUNCTIONS: &[(&str, Native)] = &[
    ("tobit", |stack, _| unary(stack, |x| x)),
    ("bnot", |stack, _| unary(stack, |x| !x)),
    ("bswap", |stack, _| unary(stack, i32::swap_bytes)),
    ("band", |stack, run| fold(stack, run, |a, b| a & b)),
    ("bor", |stack, run| fold(stack, run, |a, b| a | b)),
    ("bxor", |stack, run| fold(stack, run, |a, b| a ^ b)),
    ("lshift", |stack, _| shift(stack, |x, by| x << by)),
    ("rshift", |stack, _| shift(stack, |x, by| (x.cast_unsigned() >> by).cast_signed())),
    ("arshift", |stack, _| shift(stack, |x, by| x >> by)),
    ("rol", |stack, _| shift(stack, i32::rotate_left)),
    ("ror", |stack, _| shift(stack, i32::rotate_right)),
    ("tohex", |stack, _| to_hex(stack)),
];

fn unary(stack: &Stack<'_>, op: fn(i32) -> i32) -> Result<()> {
    stack.push_number(op(bits(stack.number_arg(1)?)).into())
}

fn fold(stack: &Stack<'_>, run: &Run<'_>, op: fn(i32, i32) -> i32) -> Result<()> {
    let mut result = bits(stack.number_arg(1)?);
    for position in 2..=stack.arg_count() {
        run.budget.step()?;
        result = op(result, bits(stack.as_number_arg(stack.arg(position), None, "f64")?));
    }
    stack.push_number(result.into())
}

fn shift(stack: &Stack<'_>, op: fn(i32, u32) -> i32) -> Result<()> {
    let (x, by) = (bits(stack.number_arg(1)?), bits(stack.number_arg(2)?));
    stack.push_number(op(x, by.cast_unsigned() % 32).into())
}

fn to_hex(stack: &Stack<'_>) -> Result<()> {
    let (x, digits) = (bits(stack.number_arg(1)?), stack.optional_number_arg(2)?.map_or(8, bits));
    let all = if digits < 0 { format!("{x:08X}") } else { format!("{x:08x}") };
    stack.push_bytes(&all.as_bytes()[8 - digits.unsigned_abs().min(8) as usize..])
}

/// The low 32 bits of the nearest integer: adding 1.5 * 2^52 moves them to the mantissa's end.
/// From 2^51 on they are other bits, but the same as in Redis: hash functions depend on them.
fn bits(number: f64) -> i32 {
    (number + (3u64 << 51) as f64).to_bits() as i32
}
