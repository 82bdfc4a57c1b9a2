//! Repository chores. `cargo xtask test` is the one test command; `tests/README.md` explains it.
//!
//! In: the command line. Out: the steps' own output, a table of steps, one line of totals.
//! Everything it makes, except the picture for the README, goes below the target directory.
//!
//! Not here: what is tested (each crate's own tests, `bench/benches`, `tests/clients`).

#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "its output is its purpose")]

mod clients;
mod cluster;
mod context;
mod environment;
mod install;
mod picture;
mod process;
mod report;
mod steps;

use std::process::ExitCode;

use crate::context::Context;
use crate::report::Report;
use crate::steps::STEPS;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    match words.as_slice() {
        [] | ["help" | "-h" | "--help", ..] => {
            print_help();
            ExitCode::SUCCESS
        }
        ["test", only @ ..] => test(only),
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
    println!("cargo xtask test          every check of this repository; what CI runs");
    println!("cargo xtask test STEP …   only these steps, in their usual order");
    println!("cargo xtask install       install from git and from packages, and try the result");
    println!("cargo xtask picture       draw docs/demo.svg from a real demo; needs tmux\n");
    println!("Steps:");
    for step in STEPS {
        println!("  {:<12} {}", step.name, step.what);
    }
}

fn chore(run: fn(&Context) -> anyhow::Result<()>) -> ExitCode {
    let result = Context::new().and_then(|context| run(&context));
    result
        .inspect_err(|error| println!("error: {error:#}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Runs the steps named in `only`, or all of them, up to the first that fails.
fn test(only: &[&str]) -> ExitCode {
    if let Some(unknown) = only.iter().find(|name| STEPS.iter().all(|step| step.name != **name)) {
        println!("error: unknown step '{unknown}'\n");
        print_help();
        return ExitCode::from(2);
    }
    let context = match Context::new() {
        Ok(context) => context,
        Err(error) => {
            println!("error: {error:#}");
            return ExitCode::FAILURE;
        }
    };
    let mut report = Report::default();
    for (number, step) in STEPS.iter().enumerate() {
        if !only.is_empty() && !only.contains(&step.name) {
            report.leave_out(step.name, "not asked for");
        } else if report.has_failed() {
            report.leave_out(step.name, "not reached");
        } else {
            println!("\n==> [{}/{}] {}: {}", number + 1, STEPS.len(), step.name, step.what);
            report.add(step.name, || (step.run)(&context));
        }
    }
    report.print();
    if report.has_failed() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
