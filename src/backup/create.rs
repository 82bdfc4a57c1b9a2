//! `coracle backup create`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use coracle_backup::{CreateOptions, Created, Keep, Progress as _, Reason, Target, time_text};
use coracle_engine::Database;
use coracle_setup::config::ByteSize;
use coracle_setup::fatal::Fatal;
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::flags::Common;
use super::holds::advise;
use super::list::{and_users, partial_line, summary_json};
use super::screen::Screen;
use crate::cli::style::{report, say};
use crate::interrupt::{die_of, take_over};
use crate::text::{counted, line, size};

/// Time between two attempts of `--every` at a target that has another writer.
const LOCK_INTERVAL: Duration = Duration::from_secs(2);
/// How long the release of a lock may delay the end. Docker kills a process after 10 s.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Args, Debug)]
pub(super) struct CreateArgs {
    /// A folder, or s3://BUCKET/PREFIX
    #[arg(value_name = "TARGET")]
    target: OsString,
    /// Repeat it at this interval, such as 60s or 1h, until the process is stopped
    #[arg(long, value_name = "TIME", value_parser = duration)]
    every: Option<Duration>,
    /// Remove all but so many backups (24), or those older than this (7d); held ones stay
    #[arg(long, value_name = "COUNT|TIME", value_parser = keep)]
    keep: Option<Keep>,
    /// Only the keys of this database; repeat or separate by commas
    #[arg(long = "db", value_name = "NUMBER", value_delimiter = ',', value_parser = database)]
    only: Vec<u8>,
    /// Hold no backup when this database loses its keys, as a cache does; repeat or separate by
    /// commas
    #[arg(long, value_name = "NUMBER", value_delimiter = ',', value_parser = database)]
    allow_loss: Vec<u8>,
    /// Copy everything, although the target has earlier backups
    #[arg(long)]
    full: bool,
    /// Bytes per second, such as 50MiB [default: slower while the cluster has clients]
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    rate: Option<u64>,
    /// The longest time for which one cut lets writes wait; above 250ms only after cuts have failed
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2s")]
    max_pause: Duration,
    /// Read the data directories of stopped nodes instead of a cluster, and change nothing in them
    #[arg(long, value_name = "DIR", num_args = 1..)]
    #[arg(conflicts_with_all = ["every", "keep", "full", "rate", "max_pause", "allow_loss"])]
    from_data: Vec<PathBuf>,
    /// Write the backup although shards, keys, users or functions are in none of these directories
    #[arg(long, requires = "from_data")]
    allow_missing: bool,
}

pub(super) fn run(common: &Common, args: &CreateArgs) -> Result<(), Fatal> {
    let target = Arc::new(Target::parse(&args.target)?);
    release_on_signal(Arc::clone(&target))?;
    let [only_databases, may_lose] =
        [&args.only, &args.allow_loss].map(|numbers| numbers.iter().copied().collect());
    if !args.from_data.is_empty() {
        let choices = (only_databases, args.allow_missing);
        return super::from_data::run(common, &target, &args.from_data, choices);
    }
    let CreateArgs { full: is_full, rate, max_pause: pause_max, keep, .. } = *args;
    let options =
        CreateOptions { only_databases, may_lose, is_full, rate, pause_max, keep, is_noted: true };
    let once = || {
        let (began, cluster) = (Instant::now(), common.cluster()?);
        let created = coracle_backup::create(&cluster, &target, &options, &Screen::new())?;
        print(common, &target, &created, began.elapsed());
        for hold in created.holds.iter().filter(|it| keep.is_some() || it.reason == Reason::Lost) {
            Screen::new().warn(&advise(hold, &target));
        }
        Ok::<_, Fatal>(())
    };
    let Some(every) = args.every else { return once() };
    let when_free = || {
        let mut has_said = false;
        loop {
            match once() {
                Err(error) if target.is_locked(&error) => {
                    if !std::mem::replace(&mut has_said, true) {
                        say(&format!("waiting: {}: {}", error.what, error.cause));
                    }
                    thread::sleep(LOCK_INTERVAL);
                }
                outcome => return outcome,
            }
        }
    };
    let mut began = Instant::now();
    // A mistake in the command ends it. Later failures may pass; if not, the alert fires.
    when_free()?;
    loop {
        thread::sleep(every.saturating_sub(began.elapsed()));
        began = Instant::now();
        if let Err(error) = when_free() {
            report(&error);
        }
    }
}

/// Makes SIGTERM and Ctrl-C release the lock of the target before they end the process.
fn release_on_signal(target: Arc<Target>) -> Result<(), Fatal> {
    let mut signals = take_over(&[SIGTERM, SIGINT])?;
    thread::spawn(move || {
        let Some(signal) = signals.forever().next() else { return };
        thread::spawn(move || {
            target.stop_writing();
            die_of(signal);
        });
        thread::sleep(RELEASE_TIMEOUT);
        die_of(signal);
    });
    Ok(())
}

fn print(common: &Common, target: &Target, created: &Created, took: Duration) {
    let Created { summary, pruned, holds } = created;
    let mut text = line(&format!(
        "backup {} in {target} shows the cluster at {}",
        summary.number,
        time_text(summary.time_ms)
    ));
    text += &line(&format!(
        "{} with {}{}; wrote {} in {:.1} s",
        counted(summary.keys as usize, "key"),
        size(summary.bytes),
        and_users(summary),
        size(summary.written_bytes),
        took.as_secs_f64(),
    ));
    text.extend(partial_line(summary));
    if *pruned > 0 {
        text += &line(&format!("removed {}", counted(*pruned, "older backup")));
    }
    let mut json = summary_json(summary);
    (json["pruned"], json["seconds"]) = (json!(pruned), json!(took.as_secs_f64()));
    json["holds"] = json!(holds);
    common.print(&text, &json);
}

fn database(text: &str) -> Result<u8, String> {
    let number = text.trim().parse::<u8>().ok().and_then(Database::numbered);
    number.map(Database::get).ok_or_else(coracle_backup::the_databases)
}

fn duration(text: &str) -> Result<Duration, String> {
    let parsed = humantime::parse_duration(text).ok().filter(|it| !it.is_zero());
    parsed.ok_or_else(|| "write a number above 0 with a unit: 250ms, 60s, 15m, 1h, 7d".to_owned())
}

fn keep(text: &str) -> Result<Keep, String> {
    match text.parse() {
        Ok(0) => Err("the new backup is always kept; write 1 or more".to_owned()),
        Ok(count) => Ok(Keep::Count(count)),
        Err(_) => duration(text).map(Keep::Age),
    }
}

fn rate(text: &str) -> Result<u64, String> {
    let size: ByteSize = text.strip_suffix("/s").unwrap_or(text).parse()?;
    Some(size.bytes()).filter(|&it| it >= 1024).ok_or_else(|| "write 1KiB or more".to_owned())
}
