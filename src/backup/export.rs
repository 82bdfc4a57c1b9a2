//! `coracle export`: writes a dump for Redis or Valkey.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use coracle_backup::redis::{Choices, Export, Output, Taker, check_before_export, export};
use coracle_backup::{Backup, CreateOptions, DatabaseMap, Mapped, Target, create};
use coracle_rdb::Version;
use coracle_setup::fatal::Fatal;
use coracle_text::printable_json;
use procfs::process::Process;
use procfs::{Current as _, Meminfo};
use serde_json::{Map, json};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tempfile::TempDir;

use super::flags::{Common, Databases, parse_time};
use super::list::partial_line;
use super::screen::Screen;
use crate::interrupt;
use crate::text::{counted, line, size};

/// A folder whose files are in memory, on every Linux.
const MEMORY_FOLDER: &str = "/dev/shm";

#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// The dump to write: a new file, a named pipe, or - for standard output
    #[arg(value_name = "FILE.rdb")]
    file: PathBuf,
    /// Convert a backup in this folder or s3://bucket/prefix; needs no cluster
    #[arg(long, value_name = "SOURCE")]
    backup: Option<OsString>,
    /// With --backup, take the last one up to this time [default: the newest]
    #[arg(long, value_name = "TIME", requires = "backup", value_parser = parse_time)]
    at: Option<u64>,
    /// Fail unless this server loads all of it: redis or valkey, best with its release, like
    /// redis-7.2
    #[arg(long = "for", visible_alias = "dialect", value_name = "SERVER")]
    taker: Option<Taker>,
    /// The version of the format [default: the lowest that holds the data]
    #[arg(long, value_name = "VERSION")]
    rdb_version: Option<RdbVersion>,
    /// Leave out what the server of --for, or version 9, cannot hold
    #[arg(long)]
    skip_unsupported: bool,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Where the temporary copy of the data goes [default: beside the file; for a pipe /dev/shm,
    /// which is memory]
    #[arg(long, value_name = "FOLDER", conflicts_with = "backup")]
    temp_dir: Option<PathBuf>,
    #[command(flatten)]
    databases: Databases,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum RdbVersion {
    /// Exactly that, for Redis 5 and 6
    #[value(name = "9")]
    V9,
    /// That of Redis 7.2, or a higher one if fields of hashes expire
    #[value(name = "11")]
    V11,
}

pub(crate) fn run(args: &ExportArgs) -> Result<ExitCode, Fatal> {
    let version = args.rdb_version.map(|version| match version {
        RdbVersion::V9 => Version::V9,
        RdbVersion::V11 => Version::V11,
    });
    let choices = Choices { taker: args.taker, version, skips_unsupported: args.skip_unsupported };
    let (map, screen) = (&args.databases.for_dump()?, Screen::new());
    let output = Output::open(&args.file, args.force, &screen)?;
    let (name, is_stdout) = (output.name().display().to_string(), output.is_stdout());
    let (target, _copy) = match &args.backup {
        Some(source) => {
            remove_on_signals(&output, None)?;
            (Target::parse(source)?, None)
        }
        None => {
            let copy = copy_cluster(args, map, choices, &output, &screen)?;
            (Target::folder(copy.path()), Some(copy))
        }
    };
    let backup = Backup::open(&target, args.at)?;
    let export = export(&Mapped { source: &backup, map }, output, choices, &screen)?;
    drop(screen);
    let partial = partial_line(backup.summary());
    let mut json = json(&export, &args.file, backup.time_ms());
    json["partial"] = json!(partial.is_some());
    let text = partial.unwrap_or_default() + &report(&export, &name);
    if is_stdout {
        let shown = if args.common.wants_json() { format!("{json}\n") } else { text };
        // The dump is whole, also if stderr is closed.
        let _ = io::stderr().write_all(printable_json(&shown).as_bytes());
    } else {
        args.common.print(&text, &json);
    }
    Ok(ExitCode::SUCCESS)
}

/// A backup finds the state at one moment only by copying keys again that change meanwhile, and a
/// dump can have each key only once. So the keys go through a temporary backup.
fn copy_cluster(
    args: &ExportArgs,
    map: &DatabaseMap,
    choices: Choices,
    output: &Output,
    screen: &Screen,
) -> Result<TempDir, Fatal> {
    let cluster = args.common.cluster()?;
    let bytes = check_before_export(&cluster, map, choices, screen)?;
    // Whoever pipes a dump may want no plain text on a disk.
    let parent = match args.temp_dir.as_deref().or(output.partial_file().and_then(Path::parent)) {
        Some(folder) => folder,
        None => check_memory(bytes).map(|()| Path::new(MEMORY_FOLDER))?,
    };
    let mut names = tempfile::Builder::new();
    names.prefix("coracle-").suffix(".partial").permissions(Permissions::from_mode(0o700));
    let copy = names.tempdir_in(parent).map_err(|error| {
        let what = format!("cannot make a folder in {}", parent.display());
        Fatal::failed(what, error.to_string(), "name another with --temp-dir")
    })?;
    remove_on_signals(output, Some(copy.path()))?;
    let options = CreateOptions { is_noted: false, ..CreateOptions::default() };
    create(&cluster, &Target::folder(copy.path()), &options, screen)?;
    Ok(copy)
}

/// Leaves half of the free memory to others, such as a node on this machine.
fn check_memory(bytes: u64) -> Result<(), Fatal> {
    let room = rustix::fs::statvfs(MEMORY_FOLDER).map_or(0, |it| it.f_bavail * it.f_frsize);
    let free_bytes = Meminfo::current().ok().and_then(|it| it.mem_available);
    let room = free_bytes.map_or(room, |free_bytes| room.min(free_bytes / 2));
    if bytes <= room {
        return Ok(());
    }
    Err(Fatal::failed(
        "the temporary copy of the data does not fit into memory",
        format!("it has about {}, and {MEMORY_FOLDER} can spare {}", size(bytes), size(room)),
        "name a folder with --temp-dir; the copy is not encrypted, so choose a volume that is",
    ))
}

/// Lets an interrupted export leave no copy of the data behind.
fn remove_on_signals(output: &Output, copy: Option<&Path>) -> Result<(), Fatal> {
    /// The export goes on meanwhile, and may add a file.
    const ATTEMPTS: usize = 10;
    // An export under `nohup` must outlive its terminal.
    let ignored = Process::myself().and_then(|it| it.status()).map_or(0, |it| it.sigign);
    let ending = [SIGHUP, SIGINT, SIGTERM].into_iter().filter(|it| ignored >> (it - 1) & 1 == 0);
    let mut signals = interrupt::take_over(&Vec::from_iter(ending))?;
    let (partial, copy) = (output.partial_file().map(Path::to_owned), copy.map(Path::to_owned));
    std::thread::spawn(move || {
        let Some(signal) = signals.forever().next() else { return };
        let _ = partial.map(fs::remove_file);
        let _ = copy.map(|copy| (0..ATTEMPTS).any(|_| fs::remove_dir_all(&copy).is_ok()));
        interrupt::die_of(signal)
    });
    Ok(())
}

/// Its last line names the servers that load the dump.
fn report(export: &Export, name: &str) -> String {
    let Export { keys, bytes, held_jobs, databases, plan } = export;
    let (keys, version) = (counted(*keys as usize, "key"), plan.version as u16);
    let mut lines = vec![format!("{name}: {keys}, {}, RDB version {version}", size(*bytes))];
    if !plan.libraries.is_empty() {
        lines.push(format!("libraries of functions: {}", plan.libraries.len()));
    }
    lines.extend(plan.quirks());
    if plan.version == Version::V12 {
        lines.push("fields expire; their other format is written with --for valkey".to_owned());
    }
    if *held_jobs > 0 {
        let jobs = counted(*held_jobs as usize, "held job");
        lines.push(format!("back in their queues: {jobs}, which may have run already"));
    }
    lines.extend(plan.losses().map(|loss| format!("dropped: {loss}")));
    let takers = Vec::from_iter(plan.takers().map(|it| it.to_string())).join(", and in ");
    let setting = databases.map_or(String::new(), |it| format!(", with `databases {it}` or more"));
    lines.push(format!("loads in {takers}{setting}"));
    lines.iter().map(|text| line(text)).collect()
}

fn json(export: &Export, file: &Path, time_ms: u64) -> serde_json::Value {
    let Export { keys, bytes, held_jobs, databases, plan } = export;
    let takers = plan.takers().map(|it| {
        let (from, before) = (it.from.to_string(), it.before.map(|it| it.to_string()));
        (it.family.to_string().to_lowercase(), json!({ "from": from, "before": before }))
    });
    let dropped = plan.dropped.iter().map(|(name, count, _)| ((*name).to_owned(), json!(count)));
    json!({
        "file": file.display().to_string(),
        "keys": keys,
        "held_jobs": held_jobs,
        "libraries": plan.libraries.len(),
        "notes": plan.quirks(),
        "bytes": bytes,
        "rdb_version": plan.version as u16,
        "time_ms": time_ms,
        "disputed_entries": plan.disputed_entries,
        "dropped": Map::from_iter(dropped),
        "loads_in": Map::from_iter(takers),
        "databases_needed": databases,
    })
}
