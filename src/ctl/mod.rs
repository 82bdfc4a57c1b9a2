//! `coracle ctl`: shows and changes a running cluster, and examines data directories.
//!
//! In: a command, and addresses or a directory. Out: text or JSON on stdout, and an exit status.
//! A change stores one configuration or nothing. Data directories are only read.
//!
//! Not here: which configuration follows from a change (`control`), how shards move and what
//! stored bytes mean (`engine`), how they are read (`wal`).

mod acl;
mod args;
mod balance;
mod change;
mod change_args;
mod check;
mod cluster_report;
mod config;
mod conflict;
mod digest;
mod dump;
mod findings;
mod founding;
mod health;
mod init;
mod lead;
mod logs;
mod outlook;
mod password_file;
mod plan;
mod poll;
mod query;
mod rates;
mod redundancy;
mod remote;
mod replicas;
mod safety;
mod sets;
mod shell;
mod status;
mod top;
mod upgrade;
mod view;
mod watch;
mod zones;

use std::process::ExitCode;

use coracle_setup::fatal::{Exit, Fatal};
use coracle_setup::output;
use coracle_text::printable_json;

use args::{Command, WalCommand};
pub(crate) use args::{CtlArgs, Format, with_lower_case};
pub(crate) use health::Health;
use logs::{Log, Logs, Target, progress};
pub(crate) use poll::poll;
pub(crate) use rates::Rates;
pub(crate) use remote::Remote;
pub(crate) use shell::CtlShell;
pub(crate) use status::Status;

/// Runs `coracle ctl`.
pub(crate) fn run(args: CtlArgs) -> Result<ExitCode, Fatal> {
    let json = args.wants_json();
    let mut remote = Remote::new(args.access);
    match args.command {
        Some(command) => execute(command, &mut remote, json),
        None => CtlShell { remote, json }.run(),
    }
}

fn execute(command: Command, remote: &mut Remote, json: bool) -> Result<ExitCode, Fatal> {
    match command {
        Command::Init(args) => init::run(remote, &args, json),
        Command::Query { number } => query::run(remote, number, json),
        Command::Status(args) => watch::run(remote, &args, json),
        Command::Top(args) => top::run(remote, &args, json),
        Command::Replicas(args) => replicas::run(remote, &args, json),
        Command::Balance(args) => balance::run(remote, args, json),
        Command::Lead(args) => lead::run(remote, &args, json),
        Command::Upgrade { command } => upgrade::run(remote, command, json),
        Command::Change(command) => change::run(remote, command, json),
        Command::Wal(WalCommand::Dump(mut args)) => {
            args.target.json = json;
            dump::run(&args)
        }
        Command::Wal(WalCommand::Verify(target)) => check::verify(&Target { json, ..target }),
        Command::Check(target) => check::run(&Target { json, ..target }),
        Command::Acl(command) => acl::run(remote, &command, json),
        Command::Config { command } => config::run(remote, command, json),
        Command::Digest(args) => digest::run(remote, &args, json),
    }
}

/// As [`output::print`], for text or JSON that quotes settings, files and nodes.
pub(crate) fn print(text: &str) -> bool {
    output::print(printable_json(text).as_bytes())
}

/// Bytes as text, with everything but printable ASCII escaped.
fn readable(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// A stored key as text, with its database unless that is database 0.
fn readable_key(key: &[u8]) -> String {
    readable(&coracle_engine::Database::labelled(key))
}

fn status(exit: Option<Exit>) -> ExitCode {
    exit.map_or(ExitCode::SUCCESS, ExitCode::from)
}

#[cfg(test)]
mod tests;
