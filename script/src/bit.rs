//! The library `bit`: operations on signed 32-bit integers, with the interface of LuaBitOp.

use mlua::{Result, Variadic};

use crate::library::Library;

pub(crate) fn install(bit: &Library<'_>) -> Result<()> {
    let unary = |name, op: fn(i32) -> i32| bit.add(name, move |_, _, x| Ok(op(bits(x))));
    unary("tobit", |x| x)?;
    unary("bnot", |x| !x)?;
    unary("bswap", i32::swap_bytes)?;
    let fold = |name, op: fn(i32, i32) -> i32| {
        bit.add(name, move |_, _, (first, rest): (f64, Variadic<f64>)| {
            Ok(rest.iter().copied().map(bits).fold(bits(first), op))
        })
    };
    fold("band", |a, b| a & b)?;
    fold("bor", |a, b| a | b)?;
    fold("bxor", |a, b| a ^ b)?;
    let shift = |name, op: fn(i32, u32) -> i32| {
        bit.add(name, move |_, _, (x, by)| Ok(op(bits(x), bits(by).cast_unsigned() % 32)))
    };
    shift("lshift", |x, by| x << by)?;
    shift("rshift", |x, by| (x.cast_unsigned() >> by).cast_signed())?;
    shift("arshift", |x, by| x >> by)?;
    shift("rol", i32::rotate_left)?;
    shift("ror", i32::rotate_right)?;
    bit.add("tohex", |_, _, (x, digits): (f64, Option<f64>)| {
        let (x, digits) = (bits(x), digits.map_or(8, bits));
        let all = if digits < 0 { format!("{x:08X}") } else { format!("{x:08x}") };
        Ok(all[8 - digits.unsigned_abs().min(8) as usize..].to_owned())
    })
}

/// The low 32 bits of the nearest integer: adding 1.5 * 2^52 moves them to the mantissa's end.
/// From 2^51 on they are other bits, but the same as in Redis: hash functions depend on them.
fn bits(number: f64) -> i32 {
    (number + (3u64 << 51) as f64).to_bits() as i32
}
