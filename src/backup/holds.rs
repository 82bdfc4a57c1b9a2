//! `coracle backup release`, and how held backups are described.

use std::ffi::OsString;

use clap::Args;
use coracle_backup::{Hold, Reason, Target, time_text};
use coracle_setup::fatal::Fatal;
use serde_json::json;

use super::flags::Common;
use super::screen::Screen;
use crate::text::{counted, line};

#[derive(Args, Debug)]
pub(super) struct ReleaseArgs {
    /// A folder, or s3://BUCKET/PREFIX
    #[arg(value_name = "TARGET")]
    target: OsString,
    /// The numbers that `coracle backup list` shows as held
    #[arg(value_name = "BACKUP", required = true, value_delimiter = ',')]
    numbers: Vec<u64>,
}

pub(super) fn release(common: &Common, args: &ReleaseArgs) -> Result<(), Fatal> {
    let target = Target::parse(&args.target)?;
    let holds = coracle_backup::release(&target, &args.numbers, &Screen::new())?;
    let released = |Hold { backup, database, keys, .. }: &Hold| {
        let keys = counted(*keys as usize, "key");
        line(&format!("released backup {}, with {keys} of database {database}", backup.number))
    };
    let text = holds.iter().map(released).collect::<String>()
        + &line("The next backup may prune what is released, and updates the alert.");
    common.print(&text, &json!({ "released": holds }));
    Ok(())
}

/// Why a backup is held, as a sentence without its end.
pub(super) fn explain(Hold { backup, database, keys, reason }: &Hold) -> String {
    let since = match reason {
        Reason::Lost => "has lost most of its keys since",
        Reason::Shrinking => "has shrunk since",
        Reason::LeftOut => "--db leaves out of later backups",
    };
    let (number, keys) = (backup.number, counted(*keys as usize, "key"));
    format!("backup {number} is held: it has {keys} of database {database}, which {since}")
}

/// The same, with what to do about it.
pub(super) fn advise(hold: &Hold, target: &Target) -> String {
    format!(
        "{}. Restore them with --at {}, or let them go with `coracle backup release {target} {}`",
        explain(hold),
        time_text(hold.backup.time_ms),
        hold.backup.number
    )
}
