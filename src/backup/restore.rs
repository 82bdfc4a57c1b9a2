//! `coracle restore`.

use std::ffi::OsString;
use std::time::Instant;

use clap::Args;
use coracle_backup::{
    Backup, Cluster, LoadOptions, Loaded, Mapped, Progress as _, SavedUsers, Target, time_text,
};
use coracle_setup::fatal::Fatal;
use serde_json::json;

use super::flags::{Common, Databases, parse_time};
use super::list::summary_json;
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
    /// Copy only the keys that match this glob, into a cluster that goes on serving
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,
    /// With --match, overwrite the keys that exist
    #[arg(long, requires = "pattern")]
    replace: bool,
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

pub(crate) fn run(args: RestoreArgs) -> Result<(), Fatal> {
    let (began, source) = (Instant::now(), Target::parse(&args.source)?);
    let map = args.databases.for_cluster()?;
    let (backup, cluster) = (Backup::open(&source, args.at)?, args.common.cluster()?);
    let users = backup.users().filter(|_| !args.no_users && args.pattern.is_none());
    if args.only_users {
        return restore_users(&backup, &cluster, &args.common);
    }
    let options = LoadOptions {
        pattern: args.pattern.map(OsString::into_encoded_bytes),
        replace: args.replace,
        paused_at_ms: args.pause_ttl.then(|| backup.time_ms()),
    };
    let (summary, screen) = (backup.summary(), Screen::new());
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
    let Loaded { keys, bytes, expired, skipped, resumed, compared } =
        coracle_backup::load(&cluster, &keys, &options, &screen)?;
    drop(screen);
    // After the keys, so that a cluster that refuses those stays as it is.
    let settings = backup.settings().filter(|_| options.pattern.is_none());
    let configured = settings.map_or(Ok(()), |settings| settings.store(&cluster));
    let settings = settings.filter(|_| configured.is_ok());
    // Last, because they may end the login of this command.
    let stored = users.map_or(Ok(()), |users| users.store(&cluster));
    let users = users.filter(|_| stored.is_ok());
    let seconds = began.elapsed().as_secs_f64();
    let mut text = line(&format!(
        "restored {} with {} from backup {} of {} in {seconds:.1} s{}",
        counted(keys as usize, "key"),
        size(bytes),
        summary.number,
        time_text(summary.time_ms),
        if resumed { ", after an interrupted attempt" } else { "" },
    ));
    let notes = [
        (compared, "compared with the backup, and equal"),
        (expired, "left out, because their time to live has passed since; see --pause-ttl"),
        (skipped, "left as they are in the cluster; see --replace"),
    ];
    for (count, note) in notes.into_iter().filter(|&(count, _)| count > 0) {
        text += &line(&format!("{} {note}", counted(count as usize, "key")));
    }
    text.extend(settings.map(|settings| line(&format!("restored the settings {settings}"))));
    text.extend(users.map(users_line));
    if options.pattern.is_none() {
        text += &line(
            "Counters are back at that time, also fencing tokens: raise them before clients start.",
        );
    }
    let json = json!({
        "backup": summary_json(summary), "keys": keys, "bytes": bytes, "expired": expired,
        "skipped": skipped, "resumed": resumed, "compared": compared, "seconds": seconds,
        "users": users.map_or(0, SavedUsers::count), "settings": settings,
    });
    args.common.print(&text, &json);
    stored.and(configured)
}

fn restore_users(backup: &Backup<'_>, cluster: &Cluster, common: &Common) -> Result<(), Fatal> {
    let users = backup.users().ok_or_else(|| {
        let what = format!("backup {} has no users", backup.summary().number);
        Fatal::failed(what, "its cluster had stored none", "choose another one with --at")
    })?;
    cluster.check()?;
    users.check(cluster).map_err(|fatal| Fatal { fix: String::new(), ..fatal })?;
    users.store(cluster)?;
    let json = json!({ "backup": summary_json(backup.summary()), "users": users.count() });
    common.print(&users_line(users), &json);
    Ok(())
}

fn users_line(users: &SavedUsers) -> String {
    let warning =
        if users.are_open() { ", which now admits anybody without a password" } else { "" };
    line(&format!(
        "restored {}; passwords and rights are those of the backup, also for `default`{warning}",
        counted(users.count(), "user")
    ))
}
