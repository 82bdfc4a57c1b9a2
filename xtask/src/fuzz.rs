//! Builds the fuzzer in `crates/fuzz/` and runs each of its targets.
//!
//! Stable Rust has no sanitizers, but it can run LLVM's pass for coverage, which is all that
//! libFuzzer needs for safe code.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, Result};

use crate::context::Context;
use crate::process::{self, CARGO_LIMIT};
use crate::report::Outcome;

/// Unless `FUZZ_TARGET` names one of them.
const TARGETS: &str = "resp arguments frames commands dumps lua";
/// For each target, unless `FUZZ_SECONDS` is set.
const SECONDS: u64 = 20;

const COVERAGE: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=3 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";

pub(crate) fn run(context: &Context) -> Result<Outcome> {
    let mut outcome = Outcome::default();
    if !process::exists("c++") {
        outcome.skip("fuzzing", "libFuzzer needs a C++ compiler");
        return Ok(outcome);
    }
    let seconds = env::var("FUZZ_SECONDS").map_or(Ok(SECONDS), |text| text.parse());
    let seconds = seconds.ok().filter(|&it| it > 0).context("FUZZ_SECONDS must be 1 or more")?;
    let directory = context.target().join("fuzz");
    let program = build(context, &directory)?;
    for target in env::var("FUZZ_TARGET").as_deref().unwrap_or(TARGETS).split(' ') {
        // It is kept, so each run goes on from the inputs of those before.
        let corpus = directory.join("corpus").join(target);
        fs::create_dir_all(&corpus).with_context(|| format!("cannot make {}", corpus.display()))?;
        let mut fuzzer = context.command(&program);
        fuzzer.env("FUZZ_TARGET", target).arg(&corpus);
        process::run(fuzzer.env("FUZZ_SEEDS", &corpus), CARGO_LIMIT)?;
        fuzzer.env_remove("FUZZ_SEEDS").args([
            format!("-max_total_time={seconds}"),
            format!("-seed={}", context.soak_seed().unwrap_or(0)),
            format!("-artifact_prefix={}/{target}-", directory.display()),
        ]);
        fuzzer.args(["-max_len=4096", "-timeout=20", "-verbosity=0", "-print_funcs=0"]);
        let limit = CARGO_LIMIT + Duration::from_secs(seconds);
        process::run(fuzzer.arg("-print_final_stats=1"), limit)?;
        outcome.tally.passed += 1;
    }
    Ok(outcome)
}

fn build(context: &Context, directory: &Path) -> Result<PathBuf> {
    let root = context.root();
    fs::copy(root.join("Cargo.lock"), root.join("crates/fuzz/Cargo.lock"))
        .context("cannot copy Cargo.lock to crates/fuzz/")?;
    // With a named target, build scripts do not get the flags. They could not be linked with them.
    let host = process::output(context.command("rustc").args(["--print", "host-tuple"]))?;
    let mut cargo =
        context.cargo(&["build", "--manifest-path=crates/fuzz/Cargo.toml", "--target", &host]);
    process::run(cargo.env("RUSTFLAGS", COVERAGE).env("CARGO_TARGET_DIR", directory), CARGO_LIMIT)?;
    Ok(directory.join(host).join("debug/fuzz"))
}
