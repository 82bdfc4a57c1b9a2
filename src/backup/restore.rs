//! `coracle restore`.

use std::ffi::OsString;
use std::time::Instant;

use clap::Args;
use coracle_backup::{
    Backup, Cluster, LoadOptions, Loaded, Mapped, Progress as _, Reason, RestoredUsers, Summary,
    Target, time_text,
};
use coracle_setup::fatal::Fatal;
use serde_json::{Value, json};

use super::flags::{Common, Databases, parse_time};
use super::holds::advise;
use super::list::{only, partial_line, summary_json};
use super::matching::Matching;
use super::screen::Screen;
use crate::text::{counted, line, size};

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// A folder, or s3://BUCKET/PREFIX
    #[arg(value_name = "SOURCE")]
    source: OsString,
    /// The newest backup that is not after this time [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    #[command(flatten)]
    matching: Matching,
    /// Give keys the time to live that they had in the backup
    #[arg(long)]
    pause_ttl: bool,
    /// Leave out the users of the backup
    #[arg(long)]
    no_users: bool,
    /// Restore only the users, into a cluster that goes on serving
    #[arg(long, conflicts_with_all = ["no_users", "pattern", "pause_ttl", "only", "map_db"])]
    only_users: bool,
    #[command(flatten)]
    databases: Databases,
    #[command(flatten)]
    common: Common,
}

pub(crate) fn run(args: &RestoreArgs) -> Result<(), Fatal> {
    let (began, source) = (Instant::now(), Target::parse(&args.source)?);
    let map = args.databases.for_cluster()?;
    let (backup, cluster) = (Backup::open(&source, args.at)?, args.common.cluster()?);
    let users = backup.users().filter(|_| !args.no_users && args.matching.pattern.is_none());
    if args.only_users {
        return restore_users(&backup, &cluster, &args.common);
    }
    let paused_at_ms = args.pause_ttl.then(|| backup.time_ms());
    let options = LoadOptions { paused_at_ms, ..args.matching.options() };
    let (summary, screen) = (backup.summary(), Screen::new());
    require_databases(summary, &args.databases.only)?;
    // A wrong endpoint is found at once, and damage before anything has changed.
    cluster.check()?;
    users.map_or(Ok(()), |users| users.check(&cluster))?;
    backup.verify(&screen)?;
    let keys = Mapped { source: &backup, map: &map };
    keys.check(&screen)?;
    if summary.may_lack_writes() {
        screen.warn(
            "this backup was made from data directories, and may lack writes; `coracle backup list \
             -o json` has the report",
        );
    }
    if args.at.is_none() {
        for hold in coracle_backup::holds(&source)?.iter().filter(|it| it.reason == Reason::Lost) {
            screen.warn(&format!("this is the newest backup, but {}", advise(hold, &source)));
        }
    }
    let loaded = coracle_backup::load(&cluster, &keys, &options, &screen, &|| Ok(()))?;
    drop(screen);
    // After the keys, so that a cluster that refuses those stays as it is.
    let settings = backup.settings().filter(|_| options.pattern.is_none());
    let configured = settings.map_or(Ok(()), |settings| settings.store(&cluster));
    let settings = settings.filter(|_| configured.is_ok());
    // Last, because they may end the login of this command.
    let stored = users.map(|users| users.store(&cluster)).transpose();
    let users = stored.as_ref().ok().and_then(Option::as_ref);
    let seconds = began.elapsed().as_secs_f64();
    let mut text = keys_text(&loaded, summary, seconds, args.matching.keep_existing);
    text.extend(settings.map(|settings| line(&format!("restored the settings {settings}"))));
    text.extend(users.map(users_text));
    if options.pattern.is_none() {
        text += &line(
            "Counters are back at that time, also fencing tokens: raise them before clients start.",
        );
    }
    text.extend(partial_line(summary));
    let mut json = json!(loaded);
    (json["seconds"], json["settings"]) = (json!(seconds), json!(settings));
    json["partial"] = json!(!summary.only_databases.is_empty());
    args.common.print(&text, &with_users(json, summary, users));
    stored.and(configured)?;
    if options.pattern.is_some() && loaded.keys + loaded.skipped + loaded.expired == 0 {
        return Err(Fatal::failed(
            "nothing was restored",
            format!("no key of backup {} matches", summary.number),
            "correct --match or --db, or choose an earlier backup with --at",
        ));
    }
    args.matching.require_all(&loaded, "backup")
}

/// Refuses a database that a partial backup has left out: it would look empty.
fn require_databases(summary: &Summary, wanted: &[u32]) -> Result<(), Fatal> {
    let lacking = wanted.iter().find(|&&it| !u8::try_from(it).is_ok_and(|it| summary.covers(it)));
    let Some((database, only)) = lacking.zip(only(summary)) else { return Ok(()) };
    Err(Fatal::failed(
        format!("backup {} does not have database {database}", summary.number),
        format!("it is partial, and has {only}"),
        "choose another one with --at; `coracle backup list` shows the databases of each",
    ))
}

fn keys_text(loaded: &Loaded, summary: &Summary, seconds: f64, keeps_existing: bool) -> String {
    let mut text = line(&format!(
        "restored {} with {} from backup {} of {} in {seconds:.1} s{}",
        counted(loaded.keys as usize, "key"),
        size(loaded.bytes),
        summary.number,
        time_text(summary.time_ms),
        if loaded.resumed { ", after an interrupted attempt" } else { "" },
    ));
    let notes = [
        (loaded.compared, "compared with the backup, and equal"),
        (loaded.merged, "merged with what the cluster had"),
        (loaded.expired, "left out, because their time to live has passed since; see --pause-ttl"),
        (loaded.skipped, "left as they are in the cluster"),
        (if keeps_existing { 0 } else { loaded.differing }, "NOT restored whole"),
    ];
    for (count, note) in notes.into_iter().filter(|&(count, _)| count > 0) {
        text += &line(&format!("{} {note}", counted(count as usize, "key")));
    }
    text
}

fn restore_users(backup: &Backup<'_>, cluster: &Cluster, common: &Common) -> Result<(), Fatal> {
    let users = backup.users().ok_or_else(|| {
        let what = format!("backup {} has no users", backup.summary().number);
        Fatal::failed(what, "its cluster had stored none", "choose another one with --at")
    })?;
    cluster.check()?;
    users.check(cluster).map_err(|fatal| Fatal { fix: String::new(), ..fatal })?;
    let restored = users.store(cluster)?;
    common.print(&users_text(&restored), &with_users(json!({}), backup.summary(), Some(&restored)));
    Ok(())
}

fn with_users(mut json: Value, summary: &Summary, users: Option<&RestoredUsers>) -> Value {
    let RestoredUsers { count, kept, turned_off } = users.cloned().unwrap_or_default();
    (json["backup"], json["users"]) = (summary_json(summary), json!(count));
    (json["users_kept"], json["users_turned_off"]) = (json!(kept), json!(turned_off));
    json
}

fn users_text(RestoredUsers { count, kept, turned_off }: &RestoredUsers) -> String {
    let users = counted(*count, "user");
    let mut text = line(&format!("restored {users}, with the passwords and rights of the backup"));
    let notes = [
        (kept, "NOT restored, because they are off in the cluster or would need no password"),
        (turned_off, "restored as `off`, because they need no password"),
    ];
    for (names, note) in notes.into_iter().filter(|(names, _)| !names.is_empty()) {
        text += &line(&format!("users {note}: {}. ACL SETUSER changes them", names.join(", ")));
    }
    text
}
