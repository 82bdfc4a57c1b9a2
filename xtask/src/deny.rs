//! Checks the dependencies with `cargo-deny`, by the rules of `deny.toml`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;

use crate::context::Context;
use crate::process::CARGO_LIMIT;
use crate::report::Outcome;
use crate::{environment, process};

const TOOL: &str = "cargo-deny";
const CONDA_PACKAGE: &str = "cargo-deny>=0.19,<0.20";

/// The checks that need no network.
const OFFLINE_CHECKS: [&str; 3] = ["licenses", "bans", "sources"];

/// Longest that fetching the database of advisories may take.
const FETCH_LIMIT: Duration = Duration::from_secs(60);

/// For the test command: runs all checks that can run here, and installs nothing.
pub(crate) fn check_if_installed(context: &Context) -> Result<Outcome> {
    let mut outcome = Outcome::default();
    let Some(tool) = find(context) else {
        outcome.skip(TOOL, "not installed (`cargo xtask soak deny` installs it)");
        return Ok(outcome);
    };
    outcome.count(check(context, &tool, &OFFLINE_CHECKS));
    match process::run(context.command(&tool).args(["fetch", "db"]), FETCH_LIMIT) {
        Ok(()) => outcome.count(check(context, &tool, &["advisories"])),
        Err(error) => outcome.skip("advisories", &format!("no database: {error:#}")),
    }
    Ok(outcome)
}

/// For the soak: installs the tool, and runs the checks that need no network.
pub(crate) fn install_and_check(context: &Context) -> Result<Outcome> {
    let mut outcome = Outcome::default();
    let installed = environment::conda_program(context, TOOL, CONDA_PACKAGE);
    let Some(tool) = find(context) else {
        let why = installed.err().map(|error| format!("{error:#}; ")).unwrap_or_default();
        outcome.skip(TOOL, &format!("{why}`cargo install --locked cargo-deny`, then again"));
        return Ok(outcome);
    };
    outcome.count(check(context, &tool, &OFFLINE_CHECKS));
    outcome.skip("advisories", "they need the network; `cargo xtask test deny` checks them");
    Ok(outcome)
}

/// The soak's copy of the tool, or else the one on the path.
fn find(context: &Context) -> Option<PathBuf> {
    let own = environment::conda_bin(context, TOOL).join(TOOL);
    own.is_file().then_some(own).or_else(|| process::exists(TOOL).then(|| TOOL.into()))
}

fn check(context: &Context, tool: &Path, checks: &[&str]) -> Result<()> {
    let mut command = context.command(tool);
    command.args(["--locked", "check", "--hide-inclusion-graph"]).args(checks);
    process::run(&mut command, CARGO_LIMIT)
}
