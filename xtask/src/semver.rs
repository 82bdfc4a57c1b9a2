//! Checks with `cargo-semver-checks` that `client` and `replica` break no program that was written
//! for the newest release.
//!
//! The tool gets the API of both versions as rustdoc's JSON. If it built that itself, it would
//! ignore `Cargo.lock`, and compile the dependencies anew for each library.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};

use crate::context::Context;
use crate::output::say;
use crate::process::CARGO_LIMIT;
use crate::report::Outcome;
use crate::{environment, process, releases};

/// It must know the JSON format of the installed rustdoc, so a new Rust can need a newer one.
const TOOL_VERSION: &str = "0.51.0";

/// The packages that promise a stable API.
const LIBRARIES: [&str; 2] = ["coracle-client", "coracle-replica"];

/// The optional features that programs may use. The others only serve Coracle's own tests.
const FEATURES: &str = "--features=coracle-client/tls";

/// The flags with which the tool itself runs rustdoc.
const RUSTDOC_FLAGS: &str = "-Z unstable-options --output-format=json --cap-lints=allow \
    --document-private-items --document-hidden-items";

/// Findings that break no program: the lint, and the item as the tool names it.
const ACCEPTED: &[(&str, &str)] = &[];

/// Runs one check for each library.
pub(crate) fn check(context: &Context) -> Result<Outcome> {
    let release = releases::all(context)?.pop().context("releases.txt has no release")?;
    let (what, mut outcome) = (format!("API of {}", release.version), Outcome::default());
    if !release.is_in_history(context) {
        outcome.skip(&what, releases::NO_HISTORY);
        return Ok(outcome);
    }
    let tool = environment::cargo_program(context, "cargo-semver-checks", TOOL_VERSION)?;
    let (old, new) = (release.dir(context).join("api"), context.target().join("releases/api"));
    let rustdoc = process::output(context.command("rustdoc").arg("--version"))?;
    let inputs = format!(" {FEATURES} {rustdoc}");
    release.build_once(context, &old, &inputs, |source| write_api(context, source, &old))?;
    write_api(context, context.root(), &new)?;
    for package in LIBRARIES {
        let library = package.replace('-', "_") + ".json";
        let mut command = context.command(&tool);
        command.args(["semver-checks", "--release-type=patch", "--color=never"]);
        command.arg("--baseline-rustdoc").arg(old.join(&library));
        command.arg("--current-rustdoc").arg(new.join(&library));
        let is_accepted = |report: &[String]| has_only(ACCEPTED, report);
        outcome.count(process::run_with_excuse(&mut command, CARGO_LIMIT, is_accepted));
    }
    Ok(outcome)
}

/// Whether a complete report of the tool has findings, and all of them are `accepted`.
fn has_only(accepted: &[(&str, &str)], report: &[String]) -> bool {
    let report = report.join("\n");
    let mut sections = report.split("--- failure ").skip(1).peekable();
    let is_accepted = |section: &str| {
        let lint = section.split(':').next().unwrap_or_default();
        let Some((_, list)) = section.split_once("\nFailed in:\n") else { return false };
        list.lines().take_while(|line| !line.is_empty()).all(|line| {
            let item = line.split(", ").next().and_then(|text| text.split(" in ").next());
            accepted.contains(&(lint, item.unwrap_or_default().trim()))
        })
    };
    let is_complete = report.contains("Summary semver requires");
    let is_excused = is_complete && sections.peek().is_some() && sections.all(is_accepted);
    if is_excused {
        say("xtask/src/semver.rs accepts these findings");
    }
    is_excused
}

/// Replaces `dir` by a folder with one JSON file for each of [`LIBRARIES`] in `source`.
fn write_api(context: &Context, source: &Path, dir: &Path) -> Result<()> {
    // Not shared with other builds: `RUSTC_BOOTSTRAP` makes build scripts run again.
    let target = context.target().join("releases/api-build");
    for outdated in [dir, &target.join("doc")] {
        let _ = fs::remove_dir_all(outdated);
    }
    let mut cargo = context.cheap_cargo(source, &target);
    cargo.args(["doc", "--locked", "--no-deps", "--lib", FEATURES]);
    cargo.args(LIBRARIES.map(|package| format!("--package={package}")));
    // The JSON output is unstable, and this lets a stable rustdoc write it.
    cargo.env("RUSTC_BOOTSTRAP", "1").env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    process::run(&mut cargo, CARGO_LIMIT)?;
    fs::rename(target.join("doc"), dir).with_context(|| format!("cannot make {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listed_item_of_the_listed_lint_is_accepted() {
        let section = |lint: &str, items: &[&str]| {
            let list: String = items.iter().map(|it| format!("  {it} in src/a.rs:1\n")).collect();
            format!("--- failure {lint}: title ---\n\nDescription:\ntext\n\nFailed in:\n{list}\n")
        };
        let (lint, item) = ("struct_missing", "struct a::B");
        let (known, end) = (section(lint, &[item]), "Summary semver requires new minor version");
        let cases = [
            (format!("{known}{end}"), true),
            (section(lint, &[&format!("{item}, previously")]) + end, true),
            (known.clone(), false),
            (end.to_owned(), false),
            (section(lint, &[item, &format!("{item}_other")]) + end, false),
            (known + &section("inherent_method_missing", &[item]) + end, false),
        ];
        for (report, want) in cases {
            let lines: Vec<_> = report.lines().map(str::to_owned).collect();
            assert_eq!(has_only(&[(lint, item)], &lines), want, "{report}");
        }
    }
}
