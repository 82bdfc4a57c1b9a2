//! This crate exists only for the `coracle` binary, and is its command line: server and tools.
//!
//! ```sh
//! coracle demo    # a cluster on this machine
//! coracle cli     # a client, in another terminal
//! ```
//!
//! In: flags, environment, a configuration file. Out: a running node, or a client's work.
//!
//! Not here: consensus (`raft`), data (`engine`), bytes on disk (`wal`) and on the wire (`net`).

mod backup;
mod cert;
mod cli;
mod console;
mod ctl;
mod demo;
mod hot_keys;
mod interrupt;
mod like_redis;
mod reference;
mod reserved_keys;
mod run_node;
mod text;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use coracle_setup::config::{self, Config, Flags};
use coracle_setup::fatal::{self, Fatal};
use coracle_setup::output;

use self::run_node::run_node;

/// A sharded, linearizable, durable key-value store that speaks the Redis protocol
#[derive(Parser)]
#[command(name = "coracle", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
#[expect(clippy::large_enum_variant, reason = "one value, made once")]
enum Command {
    /// Run a node
    Node(Node),
    /// Send one command, or open a prompt
    Cli(cli::CliArgs),
    /// Show and change a cluster, or examine data directories
    Ctl(ctl::CtlArgs),
    /// Make, list and verify backups
    Backup(backup::BackupArgs),
    /// Fill a new cluster from a backup, or bring back some keys
    Restore(backup::restore::RestoreArgs),
    /// Load a dump of Redis or Valkey, or follow a running one
    Import(backup::import::ImportArgs),
    /// Write a dump for Redis or Valkey
    Export(backup::export::ExportArgs),
    /// Make certificates for TLS
    Cert(cert::CertArgs),
    /// Start a cluster on this machine to try things out; thrown away at the end
    Demo(demo::DemoArgs),
    /// Measure a cluster under load, check that it loses no write, or compare two runs
    // Only for the list of commands: the load generator reads its own command line.
    Load,
    /// Print a script by which a shell completes commands and flags
    Completions(reference::CompletionsArgs),
    /// Print a manual page, or write all of them into a folder
    Man(reference::ManArgs),
}

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
struct Node {
    #[command(subcommand)]
    action: Option<NodeAction>,
    #[command(flatten)]
    flags: Flags,
    /// Stop when stdin is closed, as it is when the process at its other end is gone
    #[arg(long)]
    exit_with_parent: bool,
}

#[derive(Subcommand)]
enum NodeAction {
    /// Print the effective configuration and where each value came from
    CheckConfig(Box<CheckConfig>),
    /// Exit with status 0 if the node in this container serves, and otherwise with 1
    Health {
        /// The setting `health_socket` of that node
        #[arg(long, env = "CORACLE_HEALTH_SOCKET", value_name = "FILE")]
        health_socket: PathBuf,
    },
}

#[derive(Args)]
struct CheckConfig {
    #[command(flatten)]
    flags: Flags,
}

/// Parses the command line of the process, runs its subcommand, and returns the exit status.
pub fn run() -> ExitCode {
    fatal::install_panic_hook();
    // The failpoints in the variable FAILPOINTS stay active until the process ends.
    #[cfg(feature = "failpoints")]
    std::mem::forget(fail::FailScenario::setup());
    let mut words = coracle_dial::take_arguments();
    match words.get(1..).unwrap_or_default() {
        [load, rest @ ..] if load == "load" => return run_load(rest.to_vec()),
        [help, load, rest @ ..] if help == "help" && load == "load" => {
            return run_load([rest, &["--help".into()]].concat());
        }
        _ => {}
    }
    let is_implied = match like_redis::imply_node(&mut words) {
        Ok(is_implied) => is_implied,
        Err(fatal) => return fatal.report(),
    };
    let is_node = words.get(1).is_none_or(|word| word == "node");
    let huge_page_pause = is_node.then(coracle_server::HugePagePause::begin);
    if !is_node {
        interrupt::end_on_signals();
    }
    if words.get(1).is_some_and(|word| word == "ctl") {
        let rest = words.split_off(2);
        words.extend(ctl::with_lower_case(rest));
    }
    let matches = config::ignore_service_links(Cli::command()).try_get_matches_from(&words);
    let (cli, matches) = match matches.and_then(|it| Ok((Cli::from_arg_matches(&it)?, it))) {
        Ok(parsed) => parsed,
        Err(error) if let Some(fatal) = like_redis::explain(&error, &words) => {
            return fatal.report();
        }
        Err(error) if cli::style::print_usage(&error, &words) => return ExitCode::SUCCESS,
        Err(_) => return fatal::Exit::Usage.into(),
    };
    // The flags belong to the deepest subcommand.
    let (mut name, mut deepest) = ("", &matches);
    while let Some(below) = deepest.subcommand() {
        (name, deepest) = below;
    }
    if let Err(fatal) = refuse_dash(name, deepest) {
        return fatal.report();
    }
    let from_environment = |name: &str| {
        let known = deepest.try_contains_id(name).unwrap_or(false);
        known && deepest.value_source(name) == Some(ValueSource::EnvVariable)
    };
    let load = |flags| Config::load(flags, &from_environment, &|name| std::env::var_os(name));
    let misspelt = || {
        let names =
            std::env::vars_os().filter(|(name, value)| !config::is_service_link(name, value));
        let names = names.filter_map(|(name, _)| name.into_string().ok());
        config::misspelt(names, &variables(&Cli::command()))
    };
    let result = match cli.command {
        Command::Node(Node { action: None, mut flags, exit_with_parent }) => {
            flags.is_implied = is_implied;
            if exit_with_parent {
                stop_with_parent();
            }
            load(flags).and_then(|config| {
                let warnings = misspelt();
                if let Some(pause) = huge_page_pause {
                    pause.end(&config);
                }
                run_node(config, warnings).map(|()| ExitCode::SUCCESS)
            })
        }
        Command::Node(Node { action: Some(NodeAction::CheckConfig(check)), .. }) => {
            load(check.flags).map(|config| {
                output::print(config.describe().as_bytes());
                for warning in misspelt().iter().chain(&config.warnings) {
                    let warning = output::one_line(warning.as_bytes());
                    output::print(format!("# warning: {warning}\n").as_bytes());
                }
                ExitCode::SUCCESS
            })
        }
        Command::Node(Node { action: Some(NodeAction::Health { health_socket }), .. }) => {
            coracle_server::check_health(&health_socket).map(|()| ExitCode::SUCCESS)
        }
        Command::Cli(args) => cli::run(args),
        Command::Ctl(args) => ctl::run(args),
        Command::Backup(args) => backup::run(args),
        Command::Restore(args) => backup::restore::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Import(args) => backup::import::run(&args),
        Command::Export(args) => backup::export::run(&args),
        Command::Cert(args) => cert::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Demo(args) => demo::run(args),
        Command::Load => Ok(run_load(Vec::new())),
        Command::Completions(args) => {
            reference::print_completions(&args, definition());
            Ok(ExitCode::SUCCESS)
        }
        Command::Man(args) => reference::man(&args, definition()).map(|()| ExitCode::SUCCESS),
    };
    result.unwrap_or_else(|fatal| fatal.report())
}

/// Whoever writes `-` means standard input or output, and must not get a file of that name. Only
/// `export`, `ctl acl export` and `ctl acl import` can do with a stream.
fn refuse_dash(command: &str, matches: &ArgMatches) -> Result<(), Fatal> {
    let ids = matches.ids().map(clap::Id::as_str);
    let ids = ids.filter(|&id| !matches!((command, id), ("export" | "import", "file")));
    let mut paths = ids.filter_map(|id| matches.try_get_many::<PathBuf>(id).ok()?).flatten();
    if paths.all(|path| path.as_os_str() != "-") {
        return Ok(());
    }
    Err(Fatal::usage(
        "- names no file or folder",
        format!("it means standard input or output, which `{command}` cannot use in that place"),
        "name a file or folder; one that is really called so is ./-",
    ))
}

/// The whole command line, with the part that the load generator reads itself.
fn definition() -> clap::Command {
    Cli::command().mut_subcommand("load", |listed| {
        let summary = listed.get_about().cloned().unwrap_or_default();
        coracle_loadgen::command::definition().name("load").about(summary)
    })
}

fn run_load(args: Vec<OsString>) -> ExitCode {
    coracle_loadgen::command::main("coracle load", args)
}

/// Sends this process SIGTERM once stdin ends.
fn stop_with_parent() {
    let watch = || {
        // Nothing is written there; an error counts as the end of the input.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        let _ =
            rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM);
    };
    // Without the thread the node only outlives its parent.
    let _ = std::thread::Builder::new().name("parent".to_owned()).spawn(watch);
}

/// Every variable that is read, by this command or one below it.
fn variables(command: &clap::Command) -> Vec<String> {
    let of_flags = command.get_arguments().filter_map(|flag| flag.get_env());
    let mut names: Vec<_> = of_flags.map(|name| name.to_string_lossy().into_owned()).collect();
    names.extend(command.get_subcommands().flat_map(variables));
    names.push(coracle_dial::PASSWORD_VARIABLE.to_owned());
    names
}
