//! Repository chores. `cargo xtask test` is the one test command; `tests/README.md` explains it.
//!
//! In: the command line. Out: the steps' own output, a table of steps, one line of totals.
//! Everything it makes, except the picture for the README, goes below the target directory.
//!
//! Not here: what is tested (each crate's own tests, `bench/benches`, `tests/clients`).

#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "its output is its purpose")]

mod benchmarks;
mod clients;
mod cluster;
mod context;
mod deny;
mod dist;
mod environment;
mod fuzz;
mod install;
mod lint;
mod output;
mod picture;
mod process;
mod releases;
mod report;
mod rust_tests;
mod schedule;
mod secure;
mod semver;
mod simulator;
mod steps;

use std::process::ExitCode;

use anyhow::Result;

use crate::context::Context;
use crate::schedule::Plan;
use crate::steps::{SOAK, TEST};

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    match words.as_slice() {
        [] | ["help" | "-h" | "--help", ..] => {
            print_help();
            ExitCode::SUCCESS
        }
        ["test", only @ ..] => run_steps(&TEST, only, Context::new),
        ["soak", only @ ..] => run_steps(&SOAK, only, Context::for_soak),
        ["bench", args @ ..] => chore(|context| benchmarks::launch(context, args)),
        ["dist"] => chore(dist::make),
        ["picture"] => chore(picture::draw),
        ["install"] => chore(install::check),
        [unknown, ..] => {
            println!("error: unknown chore '{unknown}'\n");
            print_help();
            ExitCode::from(2)
        }
    }
}

fn print_help() {
    println!("cargo xtask test [STEP …]   every check, with fixed seeds; what CI runs");
    println!("cargo xtask soak [STEP …]   fresh seeds, wall-clock limits, checks against releases");
    println!("cargo xtask bench [NAME …]  list the benchmarks, or run one with its arguments");
    println!("cargo xtask dist            make an archive and a Debian package in target/packages");
    println!("cargo xtask install         install from git and from packages, and try the result");
    println!("cargo xtask picture         draw docs/demo.svg from a real demo; needs tmux");
    for (name, plan) in [("test", TEST), ("soak", SOAK)] {
        println!("\nSteps of {name}:");
        for step in plan.steps() {
            println!("  {:<12} {}", step.name, step.what);
        }
    }
}

fn chore(run: impl FnOnce(&Context) -> Result<()>) -> ExitCode {
    let result = Context::new().and_then(|context| run(&context));
    result
        .inspect_err(|error| println!("error: {error:#}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Runs the steps named in `only`, or all of them, and prints the report.
fn run_steps(plan: &Plan, only: &[&str], context: fn() -> Result<Context>) -> ExitCode {
    if let Some(unknown) = only.iter().find(|name| plan.steps().all(|step| step.name != **name)) {
        println!("error: unknown step '{unknown}'\n");
        print_help();
        return ExitCode::from(2);
    }
    let context = match context() {
        Ok(context) => context,
        Err(error) => {
            println!("error: {error:#}");
            return ExitCode::FAILURE;
        }
    };
    let print_seed = || {
        if let Some(seed) = context.soak_seed() {
            println!(
                "\nrepeat this run with: SOAK_SEED={seed} cargo xtask soak {}",
                only.join(" ")
            );
        }
    };
    print_seed();
    let report = plan.run(&context, only);
    print_seed();
    report.print();
    if report.has_failed() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
