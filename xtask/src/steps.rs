//! The steps of `cargo xtask test`, in the order that finds cheap mistakes first.
//!
//! Cargo is asked for as few different builds as the checks allow, since they take most of the
//! time: one `check` build (clippy), one of everything for tests, which the simulator and the
//! benches share, and one of the binaries without what only tests need. None is optimized.

use std::time::Duration;

use anyhow::Result;

use crate::context::Context;
use crate::report::{Outcome, Tally};
use crate::{clients, environment, process};

/// Longest that one cargo command may take: a cold build on two slow CPUs, and then some.
pub(crate) const CARGO_LIMIT: Duration = Duration::from_secs(60 * 60);

/// Longest that one run of the simulator may take.
const SIM_LIMIT: Duration = Duration::from_secs(15 * 60);

/// One line of the final table.
pub(crate) struct Step {
    pub(crate) name: &'static str,
    pub(crate) what: &'static str,
    pub(crate) run: fn(&Context) -> Result<Outcome>,
}

/// Every step, in order.
pub(crate) const STEPS: &[Step] = &[
    Step { name: "environment", what: "tools the later steps use", run: environment::prepare },
    Step { name: "fmt", what: "formatting", run: fmt },
    Step { name: "clippy", what: "lints, warnings denied", run: clippy },
    Step { name: "doc", what: "API documentation, warnings denied", run: doc },
    Step { name: "package", what: "every public crate can be packaged", run: package },
    Step { name: "test", what: "unit, integration and documentation tests", run: test },
    Step { name: "failpoints", what: "a node ends at every named place", run: failpoints },
    Step { name: "sim", what: "simulated clusters under faults, old seeds and new ones", run: sim },
    Step { name: "bench", what: "every bench once, without measuring", run: bench },
    Step { name: "build", what: "binaries without what only tests need", run: build },
    Step { name: "clients", what: "Redis clients against real nodes", run: clients::run },
    Step { name: "deny", what: "licences and advisories of dependencies", run: deny },
];

/// Runs cargo as one check.
fn cargo_check(context: &Context, args: &[&str]) -> Result<Outcome> {
    process::run(&mut context.cargo(args), CARGO_LIMIT)?;
    Ok(Outcome { tally: Tally::PASSED, ..Outcome::default() })
}

/// Runs cargo and counts the tests it reports.
fn cargo_tests(context: &Context, args: &[&str]) -> Result<Outcome> {
    process::run_counted(&mut context.cargo(args), CARGO_LIMIT)
}

fn fmt(context: &Context) -> Result<Outcome> {
    cargo_check(context, &["fmt", "--all", "--check"])
}

fn clippy(context: &Context) -> Result<Outcome> {
    let all = ["--workspace", "--all-targets", "--features", "coracle-client/tls"];
    cargo_check(context, &[&["clippy", "--locked"][..], &all, &["--", "-D", "warnings"]].concat())
}

fn doc(context: &Context) -> Result<Outcome> {
    let mut command = context.cargo(&["doc", "--workspace", "--no-deps", "--locked"]);
    process::run(command.env("RUSTDOCFLAGS", "-D warnings"), CARGO_LIMIT)?;
    Ok(Outcome { tally: Tally::PASSED, ..Outcome::default() })
}

/// Compiles nothing: it finds missing versions and dependencies on crates that are not public.
pub(crate) fn package(context: &Context) -> Result<Outcome> {
    let mut args = vec!["package", "--workspace", "--locked", "--no-verify", "--allow-dirty"];
    args.extend(["sim", "coracle-bench", "xtask"].into_iter().flat_map(|name| ["--exclude", name]));
    cargo_check(context, &args)
}

fn test(context: &Context) -> Result<Outcome> {
    cargo_tests(context, &["test", "--workspace", "--locked", "--no-fail-fast"])
}

/// A build of its own: nothing else may have the feature. With `--workspace`, dependencies have the
/// same features as in the other tests, so the engine is not compiled again.
fn failpoints(context: &Context) -> Result<Outcome> {
    let only = ["--features", "coracle/failpoints", "--test", "failpoints"];
    cargo_tests(context, &[&["test", "--workspace", "--locked"][..], &only].concat())
}

fn build(context: &Context) -> Result<Outcome> {
    let packages = ["--package", "coracle", "--package", "coracle-loadgen"];
    cargo_check(context, &[&["build", "--locked"][..], &packages].concat())
}

/// Seeds that no run before this commit has tried, if the machine gets through them in
/// [`FRESH_SECONDS`].
const FRESH_SEEDS: u64 = 2000;
/// The slowest machines seen take a quarter of an hour for all of them.
const FRESH_SECONDS: &str = "120";
/// The time for each profile with sessions, leases or transactions.
const PROFILE_SECONDS: &str = "20";
/// Seeds that are run twice, to see that nothing but the seed decides.
const TWICE_SEEDS: u64 = 30;

fn sim(context: &Context) -> Result<Outcome> {
    let fresh = fresh_seed(context);
    let seeds = format!("{fresh}..{}", fresh + FRESH_SEEDS);
    let twice = format!("{fresh}..{}", fresh + TWICE_SEEDS);
    // That of the tests, which is there already.
    cargo_check(context, &["test", "--workspace", "--locked", "--no-run"])?;
    let profile = |name, seconds| {
        ["--seeds", &seeds, "--profile", name, "--seconds", seconds, "--at-most", PROFILE_SECONDS]
    };
    let runs: [&[&str]; 8] = [
        &["regressions"],
        &["--seeds", &seeds, "--at-most", FRESH_SECONDS],
        &profile("sessions", "10"),
        &profile("session-moves", "4"),
        &profile("leases", "4"),
        &profile("transactions", "6"),
        &profile("transaction-moves", "4"),
        &["--seeds", &twice, "--doublecheck"],
    ];
    let mut outcome = Outcome::default();
    for args in runs {
        let mut command = context.command(context.binary("sim"));
        process::run(command.args(args), SIM_LIMIT)?;
        outcome.tally.passed += 1;
    }
    Ok(outcome)
}

/// The same for everyone who tests the same commit, so that a failure can be repeated.
fn fresh_seed(context: &Context) -> u64 {
    let head = context.command("git").args(["rev-parse", "HEAD"]).output();
    let digits = head.ok().and_then(|output| String::from_utf8(output.stdout).ok());
    let seed = digits.and_then(|digits| u64::from_str_radix(digits.get(..10)?, 16).ok());
    // Not a repository: any number does.
    seed.unwrap_or_else(|| u64::from(std::process::id()))
}

fn bench(context: &Context) -> Result<Outcome> {
    cargo_tests(context, &["test", "--workspace", "--locked", "--bench", "*"])
}

fn deny(context: &Context) -> Result<Outcome> {
    let asked = context.cargo(&["deny", "--version"]).output();
    if asked.is_ok_and(|output| output.status.success()) {
        return cargo_check(context, &["deny", "--locked", "check"]);
    }
    let mut outcome = Outcome::default();
    outcome.skip("cargo-deny", "not installed (`cargo install cargo-deny`, then again)");
    Ok(outcome)
}
