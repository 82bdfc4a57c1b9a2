//! `coracle backup list` and `coracle backup verify`, which need no cluster.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Args;
use coracle_backup::{Backup, Hold, Name, Summary, Target, time_text};
use coracle_setup::fatal::{Exit, Fatal};
use serde_json::{Value, json};

use super::flags::{Common, parse_time};
use super::holds::explain;
use super::screen::Screen;
use crate::cli::style::report;
use crate::text::{counted, line, named, size, table};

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
    let (names, holds) = (coracle_backup::list(&target)?, coracle_backup::holds(&target)?);
    show(common, (names, &holds), None, |name| name.summary(&target))
}

pub(super) fn verify(common: &Common, args: &VerifyArgs) -> Result<ExitCode, Fatal> {
    let target = Target::parse(&args.list.target)?;
    let names = match args.all {
        true => coracle_backup::list(&target)?,
        false => vec![coracle_backup::choose(&target, args.at)?],
    };
    show(common, (names, &coracle_backup::holds(&target)?), Some("intact"), |name| {
        let backup = Backup::named(&target, name)?;
        backup.verify(&Screen::new()).map(|()| backup.summary().clone())
    })
}

pub(super) fn summary_json(summary: &Summary) -> Value {
    let mut json = json!(summary);
    json["users"] = json!(summary.users);
    json["time"] = json!(time_text(summary.time_ms));
    json["databases"] = json!(summary.databases);
    json["only_databases"] = json!(summary.only_databases);
    json
}

/// `only databases 1-2`, if a backup is partial.
pub(super) fn only(summary: &Summary) -> Option<String> {
    let numbers: Vec<u32> = summary.only_databases.iter().map(|&it| it.into()).collect();
    (!numbers.is_empty()).then(|| format!("only {}", named("database", &numbers)))
}

pub(crate) fn partial_line(summary: &Summary) -> Option<String> {
    Some(line(&format!("backup {} is partial: it has {}", summary.number, only(summary)?)))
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
    (names, holds): (Vec<Name>, &[Hold]),
    good: Option<&str>,
    read: impl Fn(Name) -> Result<Summary, Fatal>,
) -> Result<ExitCode, Fatal> {
    let (mut rows, mut backups, mut errors) = (Vec::new(), Vec::new(), Vec::new());
    let mut reasons = String::new();
    for name in names {
        let holds: Vec<_> = holds.iter().filter(|hold| hold.backup == name).collect();
        reasons.extend(holds.iter().map(|hold| line(&explain(hold))));
        let (number, time) = (name.number.to_string(), time_text(name.time_ms));
        match read(name) {
            Ok(summary) => {
                let doubt = summary.may_lack_writes().then_some("may lack writes");
                let users = (summary.users > 0).then(|| counted(summary.users, "user"));
                let held = (!holds.is_empty()).then_some("held");
                let notes = [held, good, doubt].into_iter().flatten().map(str::to_owned);
                let counts = summary.databases.iter().flatten();
                let counts = counts.map(|(database, keys)| format!("db{database}={keys}"));
                let notes = notes.chain(users).chain(only(&summary)).chain(counts);
                let note = notes.collect::<Vec<_>>().join(", ");
                let [bytes, written] = [summary.bytes, summary.written_bytes].map(size);
                rows.push([number, time, summary.keys.to_string(), bytes, written, note]);
                let mut json = summary_json(&summary);
                json["holds"] = json!(holds);
                backups.push(json);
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
    common.print(&(text + &reasons), &json!({ "backups": backups }));
    errors.dedup();
    Ok(errors.iter().fold(ExitCode::SUCCESS, |_, error| report(error)))
}
