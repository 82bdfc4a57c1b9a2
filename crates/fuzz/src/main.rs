//! Coverage-guided fuzzing of everything that parses or runs bytes from outside, with libFuzzer.
//!
//! `FUZZ_TARGET` names one of [`TARGETS`], and the arguments are those of libFuzzer. With
//! `FUZZ_SEEDS`, the program only writes the target's first inputs into that directory.
//!
//! Not here: compiler flags and time limits (`xtask/src/fuzz.rs`).

#![no_main]

mod arguments;
mod commands;
mod dumps;
mod frames;
mod lua;
mod node;
mod resp;
mod seeds;

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs, process};

struct Target {
    name: &'static str,
    seeds: fn() -> Vec<Vec<u8>>,
    /// Panics if a property does not hold for this input.
    check: fn(&[u8]),
}

const TARGETS: &[Target] = &[
    Target { name: "resp", seeds: resp::seeds, check: resp::check },
    Target { name: "arguments", seeds: arguments::seeds, check: arguments::check },
    Target { name: "frames", seeds: frames::seeds, check: frames::check },
    Target { name: "commands", seeds: commands::seeds, check: commands::check },
    Target { name: "dumps", seeds: dumps::seeds, check: dumps::check },
    Target { name: "lua", seeds: lua::seeds, check: lua::check },
];

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").unwrap_or_default();
    TARGETS.iter().find(|it| it.name == name).expect("FUZZ_TARGET names a target")
});

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| (TARGET.check)(input));

fn write_seeds() {
    let Some(directory) = env::var_os("FUZZ_SEEDS") else { return };
    for (number, seed) in (TARGET.seeds)().iter().enumerate() {
        let path = Path::new(&directory).join(format!("seed-{number}"));
        fs::write(path, seed).expect("FUZZ_SEEDS is a directory that can be written");
    }
    process::exit(0);
}

/// Runs a parser, whose memory must depend on the bytes that it gets, not on those they announce.
fn with_bounded_memory<T>(input: &[u8], factor: usize, parse: impl FnOnce() -> T) -> T {
    /// For buffers of a fixed size.
    const BASE_BYTES: usize = 256 << 10;
    let mut result = None;
    let peak = allocation_counter::measure(|| result = Some(parse())).bytes_max as usize;
    assert!(peak <= BASE_BYTES + factor * input.len(), "{peak} bytes for {}", input.len());
    result.expect("the parser has run")
}

/// Cuts an input into pieces, whose lengths only the input decides.
fn pieces(mut input: &[u8]) -> Vec<&[u8]> {
    let mut rng = fastrand::Rng::with_seed(coracle_crc::crc32c(input).into());
    let longest = 1 << rng.usize(..8);
    let next = || input.split_off(..rng.usize(1..=longest).min(input.len()).max(1));
    std::iter::from_fn(next).collect()
}

fn slices(call: &[Vec<u8>]) -> Vec<&[u8]> {
    call.iter().map(Vec::as_slice).collect()
}
