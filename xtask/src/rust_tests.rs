//! Builds and runs the Rust tests: by nextest if it is installed, and else by `cargo test`.
//!
//! `.config/nextest.toml` says which tests belong to the steps `system` and `logic`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context as _, Result};

use crate::context::Context;
use crate::output::say;
use crate::process::CARGO_LIMIT;
use crate::report::Outcome;
use crate::{process, releases};

/// Seeds in a soak run: of each random test of `coracle-raft`, of the comparison with Redis, of the
/// tools under faults, and of the clusters in random states.
const FRESH_SEED_COUNTS: [(&str, u64); 4] =
    [("RAFT_SEEDS", 1000), ("LIKE_REDIS_SEEDS", 480), ("TOOL_SEEDS", 84), ("SAFETY_SEEDS", 16)];
/// Size of the hash of `tests/e2e/large_collection.rs` in a soak run.
const LARGE_COLLECTION_MIB: &str = "1024";
/// Cases of each property test in the test command. A soak run has hundreds.
const PROPERTY_CASES: &str = "32";

pub(crate) fn build(context: &Context) -> Result<Outcome> {
    process::run(&mut in_test_build(context, &["test", "--no-run"]), CARGO_LIMIT)?;
    if context.has_cargo_command("nextest") {
        // With this list nextest starts no build, so it never waits for the lock of clippy.
        let list = ["nextest", "list", "--list-type=binaries-only", "--message-format=json"];
        let file = File::create(binary_list(context)).context("cannot list the test binaries")?;
        let status = in_test_build(context, &list).arg("--cargo-quiet").stdout(file).status()?;
        anyhow::ensure!(status.success(), "`cargo nextest list` ended with {status}");
    }
    Ok(Outcome::passed())
}

pub(crate) fn system(context: &Context) -> Result<Outcome> {
    run(context, if context.soak_seed().is_some() { "system-soak" } else { "system" })
}

pub(crate) fn logic(context: &Context) -> Result<Outcome> {
    run(context, if context.soak_seed().is_some() { "logic-soak" } else { "logic" })
}

pub(crate) fn doctests(context: &Context) -> Result<Outcome> {
    let mut command = in_test_build(context, &["test", "--doc", "--no-fail-fast"]);
    process::run_counted(&mut command, CARGO_LIMIT)
}

pub(crate) fn benches(context: &Context) -> Result<Outcome> {
    process::run_counted(&mut in_test_build(context, &["test", "--bench", "*"]), CARGO_LIMIT)
}

/// Runs the tests of `coracle-script` under memcheck, which also reports a skipped destructor.
pub(crate) fn memcheck(context: &Context) -> Result<Outcome> {
    if !process::exists("valgrind") {
        let mut outcome = Outcome::default();
        outcome.skip("memcheck", "valgrind is missing, see step environment");
        return Ok(outcome);
    }
    let runner = "target.'cfg(all())'.runner = 'valgrind --quiet --tool=memcheck \
                  --error-exitcode=1 --leak-check=full --show-leak-kinds=definite \
                  --errors-for-leak-kinds=definite'";
    let mut command =
        in_test_build(context, &["test", "--test=bridge", "--test=functions", "--test=lua"]);
    command.args(["--no-fail-fast", "--config", runner]);
    // Under valgrind, a script and a library reach the time limit before the memory limit.
    command.args(["--", "--skip=no_script_outgrows_its_memory", "--skip=a_wrong_top_level"]);
    process::run_counted(&mut command, CARGO_LIMIT)
}

/// Runs the tests of `tests/e2e/dynamic` that upgrade from a release, for each release.
pub(crate) fn upgrades(context: &Context) -> Result<Outcome> {
    /// The feature level of 0.5.0.
    const ROLLING_LEVEL_MIN: u16 = 7;
    let mut outcome = Outcome::default();
    for release in releases::all(context)? {
        let what = format!("upgrade from {}", release.version);
        if !release.is_in_history(context) {
            outcome.skip(&what, releases::NO_HISTORY);
            continue;
        }
        say(format_args!("-- {what}"));
        let is_rolling = release.feature_level >= ROLLING_LEVEL_MIN;
        let tests = if is_rolling { "a_rolling_upgrade" } else { "an_upgrade_with_all_nodes" };
        let mut command = in_test_build(context, &["test", "--test", "e2e", tests]);
        command.env("RELEASED_CORACLE", release.binary(context)?);
        command.env("RELEASED_FEATURE_LEVEL", release.feature_level.to_string());
        let mut part = run_with_skips(context, "upgrade", command)?;
        part.failure = part.failure.map(|failure| format!("{what}: {failure}"));
        outcome.absorb(part);
    }
    Ok(outcome)
}

/// A cargo command on the one build that all tests share.
pub(crate) fn in_test_build(context: &Context, args: &[&str]) -> Command {
    let mut command = context.cargo(args);
    command.args(["--workspace", "--locked"]);
    if is_built_once() {
        command.args(["--config", ".ci/profile.toml"]);
    }
    command
}

/// Whether no later run will reuse what this one compiles, as in CI.
pub(crate) fn is_built_once() -> bool {
    std::env::var_os("CARGO_INCREMENTAL").is_some_and(|value| value == "0")
}

fn binary_list(context: &Context) -> PathBuf {
    context.target().join("test-binaries.json")
}

/// Runs the tests of a nextest profile.
fn run(context: &Context, profile: &str) -> Result<Outcome> {
    if context.has_cargo_command("nextest") {
        let mut command = context.cargo(&["nextest", "run", "--color=never", "--profile", profile]);
        command.arg("--binaries-metadata").arg(binary_list(context));
        return run_with_skips(context, profile, command);
    }
    // `cargo test` cannot select packages without building them with other features, so the first
    // step runs all tests. The other one waits, which keeps the compiler from slowing them down.
    static HAS_RUN: Mutex<bool> = Mutex::new(false);
    let mut has_run = HAS_RUN.lock().unwrap_or_else(PoisonError::into_inner);
    if std::mem::replace(&mut has_run, true) {
        say("without cargo-nextest, these tests ran in one step with the others");
        return Ok(Outcome::default());
    }
    run_with_skips(context, profile, in_test_build(context, &["test", "--tests", "--no-fail-fast"]))
}

/// A test that cannot run on this machine passes, and adds a line to the file in `SKIPPED_TESTS`.
fn run_with_skips(context: &Context, profile: &str, mut command: Command) -> Result<Outcome> {
    let skips = context.target().join(format!("skipped-{profile}.txt"));
    fs::write(&skips, "").with_context(|| format!("cannot write {}", skips.display()))?;
    command.env("SKIPPED_TESTS", &skips).env_remove("SOAK_SEED");
    if let Some(seed) = context.soak_seed() {
        command.envs(["SOAK_SEED", "PROPTEST_RNG_SEED"].map(|name| (name, seed.to_string())));
        command.envs(FRESH_SEED_COUNTS.map(|(name, n)| (name, format!("{seed}..{}", seed + n))));
        command.env("LARGE_COLLECTION_MIB", LARGE_COLLECTION_MIB);
    } else if std::env::var_os("PROPTEST_CASES").is_none() {
        command.env("PROPTEST_CASES", PROPERTY_CASES);
    }
    let mut outcome = process::run_counted(&mut command, CARGO_LIMIT)?;
    let report = crate::context::read(&skips)?;
    for line in report.lines().collect::<BTreeSet<_>>() {
        let (test, why) = line.split_once(": ").unwrap_or((line, "no reason given"));
        outcome.tally.passed = outcome.tally.passed.saturating_sub(1);
        outcome.skip(test, why);
    }
    Ok(outcome)
}
