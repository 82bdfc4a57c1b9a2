//! `coracle backup`, `restore`, `import` and `export`.
//!
//! In: flags. Out: progress on stderr, a result as text or JSON on stdout, and an exit status.
//!
//! Not here: the work itself, which is in the crate `backup`.

mod completeness;
mod create;
pub(crate) mod export;
mod flags;
mod follow;
mod from_data;
mod holds;
pub(crate) mod import;
mod import_report;
mod list;
mod matching;
pub(crate) mod restore;
mod screen;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use coracle_setup::fatal::Fatal;

use self::flags::Common;
pub(crate) use self::list::partial_line;
pub(crate) use self::screen::Screen;

#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    common: Common,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Copy the cluster as it is at one moment; later backups store only what has changed
    Create(create::CreateArgs),
    /// Show the backups of a target
    List(list::ListArgs),
    /// Read a backup, and check all of it
    Verify(list::VerifyArgs),
    /// Let --keep remove backups that are held because later ones lack their keys
    Release(holds::ReleaseArgs),
}

/// Runs `coracle backup`.
pub(crate) fn run(BackupArgs { command, common }: BackupArgs) -> Result<ExitCode, Fatal> {
    match command {
        Command::Create(args) => create::run(&common, &args).map(|()| ExitCode::SUCCESS),
        Command::List(args) => list::list(&common, &args),
        Command::Verify(args) => list::verify(&common, &args),
        Command::Release(args) => holds::release(&common, &args).map(|()| ExitCode::SUCCESS),
    }
}
