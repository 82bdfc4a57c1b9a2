//! The command line, for the `loadgen` binary and for `coracle load`.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use anyhow::Context;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use coracle_dial::without_passwords;
use coracle_text::{has_unprintable_input, printable};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use crate::client::Unreachable;
use crate::options::{Options, UsageError, is_dash};
use crate::output::{Output, check_file, check_own};
use crate::per_key::remove_keys;
use crate::run::run;
use crate::show::{self, Comparison};
use crate::words::counted;

const REMOVED_KEYS_MAX: u64 = 100_000_000;

/// Load generator for Redis endpoints: open loop, HdrHistogram percentiles, honest about itself.
///
/// Ctrl-C ends the load and reports what was measured so far; a second one ends at once.
///
/// Exit codes: 0 well, 1 failed requests (with --fail-on-error), lost writes or an operating
/// system error, 2 wrong usage, 3 nobody answers.
#[derive(Parser)]
#[command(version, no_binary_name = true, args_conflicts_with_subcommands = true)]
struct Line {
    #[command(subcommand)]
    other: Option<Other>,
    #[command(flatten)]
    options: Options,
    /// The database, in place of that of the URL [default: 0]
    #[arg(short = 'n', long, visible_alias = "db", value_name = "NUMBER")]
    database: Option<u32>,
    /// Afterwards remove all keys that this load can write, also those that were there before.
    #[arg(long, conflicts_with_all = ["verify_acked", "check_acked"])]
    remove_keys: bool,
}

/// What is done instead of a load.
#[derive(Subcommand)]
enum Other {
    /// Compare two results that --json wrote.
    ///
    /// Exit codes: 0 compared, whichever run is better; 1 the page cannot be written; 2 wrong
    /// usage, or a file is not the result of a load.
    Compare {
        /// The result to compare with, such as the run before a change.
        a: PathBuf,
        /// The result to judge.
        b: PathBuf,
        /// Also write the comparison as a self-contained web page.
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
    },
}

/// Runs a command line, prints its result or its error, and returns the exit code.
///
/// `program` is what the user typed before `args`, such as `coracle load`; help and errors show
/// it. `args` does not include it. A load installs handlers for SIGINT and SIGTERM, which stay.
pub fn main(program: &str, args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let args: Vec<_> = args.into_iter().collect();
    let mut line = match parse(program, args.clone()) {
        Ok(line) => line,
        Err(error) => {
            // Help and the version arrive here too. A closed stream changes no exit code.
            let text = error.render().to_string();
            let hidden = without_passwords(&text, &args);
            let _ = match (has_unprintable_input(&args) || hidden != text, error.use_stderr()) {
                (false, _) => error.print(),
                // The colours of clap cannot be told from escape sequences in what it quotes.
                (true, true) => print(io::stderr(), &hidden),
                (true, false) => print(io::stdout(), &hidden),
            };
            return ExitCode::from(if error.use_stderr() { 2 } else { 0 });
        }
    };
    let is_stdout_taken = match &line.other {
        Some(Other::Compare { html, .. }) => html.as_deref().is_some_and(is_dash),
        None => line.options.writes_stdout(),
    };
    let out: &mut dyn Write = if is_stdout_taken { &mut io::stderr() } else { &mut io::stdout() };
    let result = match line.other.take() {
        Some(Other::Compare { a, b, html }) => compare([a, b], html).map(|text| (text, 0)),
        None => load(line, out),
    };
    match result {
        Ok((text, code)) => match print(out, &text) {
            Ok(()) => ExitCode::from(code),
            Err(_) => ExitCode::from(1),
        },
        Err(error) => {
            // A closed stderr is ignored.
            let _ = print(io::stderr(), &format!("error: {error:#}\n"));
            ExitCode::from(exit_code(&error))
        }
    }
}

/// The definition of the command line, for generators of completions and manual pages.
pub fn definition() -> clap::Command {
    Line::command()
}

/// Prints escaped text: servers and files supply some of it, and must not control the terminal.
fn print(mut stream: impl Write, text: &str) -> io::Result<()> {
    stream.write_all(printable(text.as_bytes()).as_bytes())
}

fn parse(program: &str, args: impl IntoIterator<Item = OsString>) -> Result<Line, clap::Error> {
    let command = Line::command().bin_name(program).display_name(program);
    Line::from_arg_matches(&command.try_get_matches_from(args)?)
}

/// Runs the load. Returns the rest of the text for `out`, and the exit code.
fn load(line: Line, out: &mut dyn Write) -> anyhow::Result<(String, u8)> {
    let mut options = line.options;
    options.access.database = line.database.or(options.access.database);
    if line.remove_keys && options.keys > REMOVED_KEYS_MAX {
        let limit =
            format!("--remove-keys names each key, so --keys may be {REMOVED_KEYS_MAX} at most");
        return Err(UsageError(limit).into());
    }
    let report = run(options, stop_on_signals()?)?;
    if !line.remove_keys {
        return Ok((report.to_string(), report.exit_code()));
    }
    // The result must not depend on the removal.
    print(out, &report.to_string())?;
    let count = remove_keys(&report.options)?;
    Ok((format!("\nRemoved {}.\n", counted(count, "key")), report.exit_code()))
}

fn compare(paths: [PathBuf; 2], html: Option<PathBuf>) -> anyhow::Result<String> {
    paths.iter().try_for_each(|path| check_file("compare", path, false))?;
    let comparison = Comparison {
        names: paths.each_ref().map(|path| path.display().to_string()),
        runs: [show::read(&paths[0])?, show::read(&paths[1])?],
    };
    if let Some(path) = html {
        check_own("html", &path, &paths)?;
        Output::open(&path)?.replace(show::comparison_page(&comparison).as_bytes())?;
    }
    Ok(comparison.to_string())
}

fn exit_code(error: &anyhow::Error) -> u8 {
    if error.is::<UsageError>() {
        2
    } else if error.is::<Unreachable>() {
        3
    } else {
        1
    }
}

/// Installs the signal handlers: the first signal sets the flag, a second one ends the process.
fn stop_on_signals() -> anyhow::Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        // In this order: the first signal must find it unset.
        flag::register_conditional_shutdown(signal, 128 + signal, Arc::clone(&stop))
            .and_then(|_| flag::register(signal, Arc::clone(&stop)))
            .context("cannot handle signals")?;
    }
    Ok(stop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What `coracle load` answers to a line that starts no work.
    fn answer(line: &str) -> String {
        let args = line.split(' ').map(OsString::from);
        parse("coracle load", args).err().expect("help or an error").to_string()
    }

    #[test]
    fn help_and_errors_name_the_program_as_it_was_typed() {
        for line in ["--help", "-h", "--rat 5", "compare --help", "compare a.json"] {
            assert!(answer(line).contains("Usage: coracle load "), "{}", answer(line));
        }
        assert_eq!(answer("--version"), format!("coracle load {}\n", env!("CARGO_PKG_VERSION")));
    }
}
