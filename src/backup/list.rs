//! `coracle backup list` and `coracle backup verify`, which need no cluster.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Args;
use coracle_backup::{Backup, Name, Summary, Target, time_text};
use coracle_setup::fatal::{Exit, Fatal};
use serde_json::{Value, json};

use super::flags::{Common, parse_time};
use super::screen::Screen;
use crate::cli::style::report;
use crate::text::{counted, size, table};

#[derive(Args, Debug)]
pub(super) struct ListArgs {
    /// A folder, or s3://BUCKET/PREFIX
    #[arg(value_name = "TARGET")]
    target: OsString,
}

#[derive(Args, Debug)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    list: ListArgs,
    /// The newest backup that is not after this time [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// Every backup, one after the other
    #[arg(long, conflicts_with = "at")]
    all: bool,
}

pub(super) fn list(common: &Common, args: &ListArgs) -> Result<ExitCode, Fatal> {
    let target = Target::parse(&args.target)?;
    show(common, coracle_backup::list(&target)?, None, |name| name.summary(&target))
}

pub(super) fn verify(common: &Common, args: &VerifyArgs) -> Result<ExitCode, Fatal> {
    let target = Target::parse(&args.list.target)?;
    let names = match args.all {
        true => coracle_backup::list(&target)?,
        false => vec![coracle_backup::choose(&target, args.at)?],
    };
    show(common, names, Some("intact"), |name| {
        let backup = Backup::named(&target, name)?;
        backup.verify(&Screen::new()).map(|()| backup.summary().clone())
    })
}

pub(super) fn summary_json(summary: &Summary) -> Value {
    let mut json = json!(summary);
    json["users"] = json!(summary.users);
    json["time"] = json!(time_text(summary.time_ms));
    json
}

/// What follows the keys of a backup in a sentence.
pub(super) fn and_users(summary: &Summary) -> String {
    match summary.users {
        0 => String::new(),
        count => format!(", and {}", counted(count, "user")),
    }
}

/// Prints a row for each backup. One that `read` finds damaged or too new does not hide the others.
fn show(
    common: &Common,
    names: Vec<Name>,
    good: Option<&str>,
    read: impl Fn(Name) -> Result<Summary, Fatal>,
) -> Result<ExitCode, Fatal> {
    let (mut rows, mut backups, mut errors) = (Vec::new(), Vec::new(), Vec::new());
    for name in names {
        let (number, time) = (name.number.to_string(), time_text(name.time_ms));
        match read(name) {
            Ok(summary) => {
                let doubt = summary.may_lack_writes().then_some("may lack writes");
                let users = (summary.users > 0).then(|| counted(summary.users, "user"));
                let notes = good.into_iter().chain(doubt).chain(users.as_deref());
                let note = notes.collect::<Vec<_>>().join(", ");
                let [bytes, written] = [summary.bytes, summary.written_bytes].map(size);
                rows.push([number, time, summary.keys.to_string(), bytes, written, note]);
                backups.push(summary_json(&summary));
            }
            Err(error) if matches!(error.exit, Exit::DataDamaged | Exit::UnknownFormat) => {
                let note = if error.exit == Exit::DataDamaged { "damaged" } else { "newer format" };
                let cause = format!("{}: {}", error.what, error.cause);
                backups.push(json!({ "number": name.number, "time": time, "error": cause }));
                rows.push([number, time, "-".into(), "-".into(), "-".into(), note.into()]);
                errors.push(error);
            }
            Err(error) => return Err(error),
        }
    }
    let text = table(["backup", "time", "keys", "size", "written", ""], rows);
    common.print(&text, &json!({ "backups": backups }));
    errors.dedup();
    Ok(errors.iter().fold(ExitCode::SUCCESS, |_, error| report(error)))
}
