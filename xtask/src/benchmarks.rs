//! Runs the benchmarks of `bench/run.py` with the tools that they need.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::context::Context;
use crate::process::CARGO_LIMIT;
use crate::report::Outcome;
use crate::{environment, process};

/// Exit status of a benchmark that cannot run on this machine. Its last line says why.
const SKIPPED: i32 = 77;

/// Longest that one benchmark may take with `--quick`, including what it builds.
const QUICK_LIMIT: Duration = Duration::from_secs(20 * 60);

/// The same for the counts in full, which may be made twice.
const COUNTS_LIMIT: Duration = Duration::from_secs(90 * 60);

/// `cargo xtask bench`: this process becomes the launcher, so it returns only with an error.
pub(crate) fn launch(context: &Context, args: &[&str]) -> Result<()> {
    // A list, or the complaint about a wrong name, needs no tools.
    if !args.is_empty() && names(context)?.iter().any(|name| args.contains(&name.as_str())) {
        environment::prepare(context)?;
    }
    Err(launcher(context)?.args(args).exec()).context("cannot start python3; install Python 3")
}

/// Runs each benchmark for a moment, on the binaries that were built last.
pub(crate) fn run_each(context: &Context) -> Result<Outcome> {
    let mut outcome = Outcome::default();
    if !process::exists("python3") {
        outcome.skip("benchmarks", "Python 3 is missing, see step environment");
        return Ok(outcome);
    }
    // Clients that some benchmarks need. They are no part of the product.
    let clients = ["build", "--locked", "--package", "coracle-bench", "--bins"];
    process::run(&mut context.cargo(&clients), CARGO_LIMIT)?;
    for name in names(context)? {
        let mut command = launcher(context)?;
        command.args(["--quick", &name]).env("BIN", context.target().join("debug"));
        match process::run_or_skip(&mut command, QUICK_LIMIT, SKIPPED) {
            Ok(Some(why)) => outcome.skip(&format!("benchmark {name}"), &why),
            result => outcome.count(result.map(drop)),
        }
    }
    Ok(outcome)
}

/// Fails if a count of the `dist` build exceeds the stored one by more than its noise.
pub(crate) fn check_counts(context: &Context) -> Result<Outcome> {
    let mut outcome = Outcome::default();
    if let Some(missing) = ["python3", "valgrind"].into_iter().find(|it| !process::exists(it)) {
        outcome.skip("counts", &format!("{missing} is missing, see step environment"));
        return Ok(outcome);
    }
    let args = ["counts", "--stored", "check", "--nodes", "1,3"];
    outcome.count(process::run(launcher(context)?.args(args), COUNTS_LIMIT));
    Ok(outcome)
}

fn names(context: &Context) -> Result<Vec<String>> {
    let list = process::output(launcher(context)?.arg("--names"))?;
    ensure!(!list.is_empty(), "`bench/run.py --names` lists no benchmark");
    Ok(list.lines().map(str::to_owned).collect())
}

/// The launcher, with the environment's Python and Redis first on its path.
fn launcher(context: &Context) -> Result<Command> {
    let own = [context.target().join("venv/bin"), environment::conda_bin(context, "redis-server")];
    let inherited = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths(own.into_iter().chain(env::split_paths(&inherited)))
        .context("the target directory cannot be part of PATH")?;
    let mut command = context.command("python3");
    command.arg(context.root().join("bench/run.py")).env("PATH", path);
    command.env("NODE_PATH", environment::node_modules(context));
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    Ok(command)
}
