//! `coracle export`: writes a dump for Redis or Valkey.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use coracle_backup::redis::{Export, Exported, NewFile, check_databases, export_in_dialect};
use coracle_backup::{Backup, CreateOptions, DatabaseMap, Mapped, Target, create};
use coracle_rdb::{Dialect, Version};
use coracle_setup::fatal::Fatal;
use serde_json::json;

use super::flags::{Common, Databases, parse_time};
use super::screen::Screen;
use crate::text::{counted, line, size};

#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// The dump to write
    #[arg(value_name = "FILE.rdb")]
    file: PathBuf,
    /// Convert a backup in this folder or s3://bucket/prefix; needs no cluster
    #[arg(long, value_name = "SOURCE")]
    backup: Option<OsString>,
    /// With --backup, take the last one up to this time [default: the newest]
    #[arg(long, value_name = "TIME", requires = "backup", value_parser = parse_time)]
    at: Option<u64>,
    /// The version of the format; functions and expiring fields raise it
    #[arg(long, value_name = "VERSION", default_value = "9")]
    rdb_version: RdbVersion,
    /// The server that is to load it; matters only if fields of hashes expire
    #[arg(long, value_name = "SERVER", default_value = "redis")]
    dialect: Server,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    databases: Databases,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum RdbVersion {
    /// For Redis 5 and later, and Valkey; lacks some counters of streams
    #[value(name = "9")]
    V9,
    /// For Redis 7.2 and later, and Valkey; holds all counters
    #[value(name = "11")]
    V11,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Server {
    /// Redis 7.4 and later
    Redis,
    /// Valkey 9 and later
    Valkey,
}

pub(crate) fn run(args: &ExportArgs) -> Result<ExitCode, Fatal> {
    let version = match args.rdb_version {
        RdbVersion::V9 => Version::V9,
        RdbVersion::V11 => Version::V11,
    };
    let format = match args.dialect {
        Server::Redis => (version, Dialect::Redis),
        Server::Valkey => (version, Dialect::Valkey),
    };
    let map = &args.databases.for_dump()?;
    let file = NewFile::create(&args.file, args.force, "replace it with --force")?;
    let (export, time_ms) = match &args.backup {
        Some(source) => convert(&Target::parse(source)?, args.at, map, file, format)?,
        None => from_cluster(args, map, file, format)?,
    };
    let Export { exported, held_jobs, libraries, rdb_version: number, .. } = export;
    let Exported { keys, bytes, dropped } = exported;
    let (name, count) = (args.file.display().to_string(), counted(keys as usize, "key"));
    let mut text = line(&format!("{name}: {count}, {}, RDB version {number}", size(bytes)));
    if libraries > 0 {
        text +=
            &line(&format!("libraries of functions: {libraries}, which need Redis 7 or Valkey"));
    }
    if number > Version::V11 as u16 {
        text += &line(match args.dialect {
            Server::Redis => {
                "fields expire, so it needs Redis 7.4; for Valkey use --dialect valkey"
            }
            Server::Valkey => "fields expire, so it needs Valkey 9; for Redis use --dialect redis",
        });
    }
    if held_jobs > 0 {
        let jobs = counted(held_jobs as usize, "held job");
        text += &line(&format!("back in their queues: {jobs}, which may have run already"));
    }
    let losses = [
        (dropped.stream_counters, "entries-added and max-deleted-entry-id", "stream"),
        (dropped.group_counters, "entries-read", "group"),
        (dropped.active_times, "active-time", "consumer"),
    ];
    for (count, what, owner) in losses.into_iter().filter(|loss| loss.0 > 0) {
        let owners = counted(count as usize, owner);
        text += &line(&format!("dropped: {what} of {owners}; --rdb-version 11 keeps it"));
    }
    if dropped.disputed_entries > 0 {
        text += &line(&format!(
            "warning: stream entries with a string of 16378 or 2097146 bytes: {}; Redis from 8.8 \
             and Valkey from 9.1 read them only with --rdb-version 11, and older ones only with 9",
            dropped.disputed_entries
        ));
    }
    let json = json!({
        "file": name,
        "keys": keys,
        "held_jobs": held_jobs,
        "libraries": libraries,
        "bytes": bytes,
        "rdb_version": number,
        "time_ms": time_ms,
        "disputed_entries": dropped.disputed_entries,
        "dropped": {
            "stream_counters": dropped.stream_counters,
            "group_counters": dropped.group_counters,
            "active_times": dropped.active_times,
        },
    });
    args.common.print(&text, &json);
    Ok(ExitCode::SUCCESS)
}

/// A backup finds the state at one moment only by copying keys again that change meanwhile, and a
/// dump can have each key only once. So the keys go through a temporary backup.
fn from_cluster(
    args: &ExportArgs,
    map: &DatabaseMap,
    file: NewFile,
    format: (Version, Dialect),
) -> Result<(Export, u64), Fatal> {
    let cluster = args.common.cluster()?;
    check_databases(&cluster, map)?;
    let mut names = tempfile::Builder::new();
    let folder = names.prefix("coracle-").suffix(".partial").tempdir_in(file.folder());
    let folder = folder.map_err(|error| {
        let what = format!("cannot make a folder in {}", file.folder().display());
        Fatal::failed(what, error.to_string(), "")
    })?;
    let target = Target::folder(folder.path());
    let options = CreateOptions { is_noted: false, ..CreateOptions::default() };
    create(&cluster, &target, &options, &Screen::new())?;
    convert(&target, None, map, file, format)
}

/// Returns also the moment whose state the file has.
fn convert(
    target: &Target,
    at_ms: Option<u64>,
    map: &DatabaseMap,
    file: NewFile,
    format: (Version, Dialect),
) -> Result<(Export, u64), Fatal> {
    let backup = Backup::open(target, at_ms)?;
    let keys = Mapped { source: &backup, map };
    Ok((export_in_dialect(&keys, file, format, &Screen::new())?, backup.time_ms()))
}
