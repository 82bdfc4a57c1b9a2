//! Fills a cluster from a backup or an RDB file: what `restore` and `import` share.
//! `docs/internals/loading.md` has the protocol.

mod digest;
mod hold;
mod link;
mod send;

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use coracle_control::Loading;
use coracle_engine::command::{matches_pattern, parse_integer};
use coracle_engine::{Database, Reply};
use coracle_rdb::Record;
use coracle_setup::fatal::Fatal;
use crossbeam::channel::{self, RecvTimeoutError};

use self::digest::Digest;
use self::hold::{HEARTBEAT, Hold, State};
use self::link::{DISPLACED, newest_configuration, require_loader, unexpected};
use self::send::{Feed, Ledger, Mode, named, send, size};
use crate::shards::scan;
use crate::{Cluster, Progress};

/// How far the clock of a shard may be ahead of the one that the loader has read.
const CLOCK_ERROR_MS: u64 = 5000;
/// Steps that a pattern may take on one key, as in `SCAN`.
const MATCH_STEPS_MAX: u32 = 1_000_000;

/// Keys to load. Every read yields the same records in the same order.
pub trait Source {
    /// Names the content. An interrupted load resumes only with the same one.
    fn id(&self) -> String;

    /// What one read passes to [`Progress::advance`] in total.
    fn total_bytes(&self) -> u64;

    /// Passes every record to `take`, and advances `progress`.
    ///
    /// # Errors
    /// If the source cannot be read, and the first error of `take`.
    fn read(
        &self,
        progress: &dyn Progress,
        take: &mut dyn FnMut(Record) -> Result<(), Fatal>,
    ) -> Result<(), Fatal>;
}

/// What to load, and how.
#[derive(Clone, Debug, Default)]
pub struct LoadOptions {
    /// Copies only the keys that match this glob, into a cluster that goes on serving.
    pub pattern: Option<Vec<u8>>,
    /// With a pattern, overwrites the keys that exist.
    pub replace: bool,
    /// Time between this Unix time and the start of the load does not count against expiries.
    pub paused_at_ms: Option<u64>,
}

/// What a load has done. The counts include earlier attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loaded {
    /// Keys that were written.
    pub keys: u64,
    /// The size of their names and elements.
    pub bytes: u64,
    /// Keys that were left out because they had expired.
    pub expired: u64,
    /// With a pattern, keys that were left out because they exist.
    pub skipped: u64,
    /// Whether it continued an interrupted load.
    pub resumed: bool,
    /// Keys that were compared at the end: all but those that expire about then.
    pub compared: u64,
}

/// Fills an empty cluster, which refuses other clients until its contents are compared with the
/// source; or resumes that. With a pattern, copies keys into a cluster that goes on serving.
///
/// # Errors
/// If the cluster is not empty or has another load, nothing has changed. After a later error the
/// cluster stays loading, and the same call resumes.
pub fn load(
    cluster: &Cluster,
    source: &dyn Source,
    options: &LoadOptions,
    progress: &dyn Progress,
) -> Result<Loaded, Fatal> {
    require_plain_port(cluster)?;
    let run = Run { cluster, source, options, progress, clock: Clock::of(cluster)? };
    if options.pattern.is_some() {
        return run.copy();
    }
    let hold =
        Hold::take(cluster, source.id(), options.paused_at_ms, run.clock.now_ms(), progress)?;
    let confirmed = hold.prepare().map_err(stays_loading)??;
    run.fill(&hold, confirmed).map_err(stays_loading)
}

/// Tells the cluster which moment its newest backup holds, for its metrics.
///
/// # Errors
/// If the cluster does not store it.
pub fn note_backup(cluster: &Cluster, unix_ms: u64) -> Result<(), Fatal> {
    match cluster.call(&[b"KV.NOTEBACKUP", unix_ms.to_string().as_bytes()])? {
        Reply::Status(_) => Ok(()),
        other => Err(unexpected("cannot store the time of the backup in the cluster", other)),
    }
}

/// One call of [`load`].
struct Run<'a> {
    cluster: &'a Cluster,
    source: &'a dyn Source,
    options: &'a LoadOptions,
    progress: &'a dyn Progress,
    clock: Clock,
}

impl Run<'_> {
    fn copy(&self) -> Result<Loaded, Fatal> {
        require_loader(&newest_configuration(self.cluster)?, None)?;
        let mode = if self.options.replace { Mode::Replace } else { Mode::Keep };
        let ledger = Ledger::default();
        let mut loaded = self.transfer(mode, self.clock.now_ms(), &ledger, &mut |_| {})?;
        let skipped = ledger.skipped();
        loaded.skipped = skipped.keys;
        loaded.keys -= skipped.keys;
        loaded.bytes -= skipped.bytes;
        Ok(loaded)
    }

    fn fill(&self, hold: &Hold<'_>, confirmed: u64) -> Result<Loaded, Fatal> {
        let ledger = &Ledger::after(confirmed);
        let outcome = std::thread::scope(|scope| {
            let (_running, ended) = channel::bounded::<()>(0);
            scope.spawn(move || {
                let mut link = hold.link().without_retries();
                while ended.recv_timeout(HEARTBEAT) == Err(RecvTimeoutError::Timeout) {
                    // The workers find out by themselves if the cluster is gone.
                    let _ = hold.save(&mut link, State::Running, ledger.confirmed());
                }
            });
            let (origin_ms, Loading { loader, started_ms, .. }) =
                (self.clock.now_ms(), &hold.loading);
            let mut digest = Digest::new(origin_ms);
            let loaded =
                self.transfer(Mode::Fill(*loader), *started_ms, ledger, &mut |it| digest.add(it))?;
            let found = self.digest_of_cluster(origin_ms)?;
            Ok((loaded, digest.compare(&found, self.clock.now_ms() + CLOCK_ERROR_MS)))
        });
        match outcome {
            Ok((loaded, Ok(compared))) => {
                hold.end()?;
                Ok(Loaded { resumed: hold.is_resumed, compared, ..loaded })
            }
            Ok((_, Err(difference))) => {
                hold.save(&mut hold.link(), State::Differs, 0)?;
                let fix = "the next attempt removes all keys, and starts over";
                Err(Fatal::failed("the cluster differs from the source", difference, fix))
            }
            Err(fatal) => {
                // Without it the next attempt only waits longer, and sends more again.
                let _ = hold.save(
                    &mut hold.link().without_retries(),
                    State::Stopped,
                    ledger.confirmed(),
                );
                Err(fatal)
            }
        }
    }

    /// Reads the source, and sends the keys that `ledger` does not have as confirmed. `see` gets
    /// those too, as the cluster is to have them.
    fn transfer(
        &self,
        mode: Mode,
        started_ms: u64,
        ledger: &Ledger,
        see: &mut dyn FnMut(&Record),
    ) -> Result<Loaded, Fatal> {
        let shift_ms = self.options.paused_at_ms.map_or(0, |at| started_ms.saturating_sub(at));
        let (confirmed, mut loaded) = (ledger.confirmed(), Loaded::default());
        let (mut count, mut is_wanted) = (0, false);
        let mut take = |mut record: Record, feed: &mut Feed<'_>| {
            if let Some(at) = &mut record.expires_at_ms {
                *at = at.saturating_add(shift_ms).min(i64::MAX.cast_unsigned());
            }
            if record.is_first {
                count += 1;
                let is_selected = self.selects(&record)?;
                let has_expired = record.expires_at_ms.is_some_and(|at| at <= self.clock.now_ms());
                is_wanted = is_selected && !has_expired;
                loaded.keys += u64::from(is_wanted);
                loaded.expired += u64::from(is_selected && has_expired);
            }
            if !is_wanted {
                return Ok(());
            }
            let bytes = size(&record);
            loaded.bytes += bytes;
            see(&record);
            if count > confirmed { feed.push(count - 1, record, bytes) } else { Ok(()) }
        };
        self.progress.begin("loading", self.source.total_bytes());
        send(self.cluster, mode, ledger, |feed| {
            self.source.read(self.progress, &mut |record| take(record, feed))
        })?;
        Ok(loaded)
    }

    /// Whether the pattern, if any, selects a key. One that the cluster cannot have is an error.
    fn selects(&self, record: &Record) -> Result<bool, Fatal> {
        let name = || named(record.database, &record.key);
        let mut steps = MATCH_STEPS_MAX;
        let pattern = self.options.pattern.as_ref();
        match pattern.map_or(Some(true), |it| matches_pattern(it, &record.key, &mut steps)) {
            Some(true) if record.database as usize >= Database::COUNT => Err(Fatal::failed(
                format!("cannot write {}", name()),
                format!("the databases are 0 to {}", Database::COUNT - 1),
                "",
            )),
            Some(is_match) => Ok(is_match),
            None => Err(Fatal::usage(
                format!("cannot match {}", name()),
                "the pattern takes too many steps",
                "use fewer stars",
            )),
        }
    }

    fn digest_of_cluster(&self, origin_ms: u64) -> Result<Digest, Fatal> {
        let empty = || Digest::new(origin_ms);
        let all = Mutex::new(empty());
        let done = |bucket| all.lock().unwrap_or_else(PoisonError::into_inner).absorb(bucket);
        scan(self.cluster, self.progress, empty, Digest::add, done)?;
        Ok(all.into_inner().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The wall clock of the cluster, by which its keys expire. That of this machine may be wrong.
struct Clock {
    unix_ms: u64,
    read_at: Instant,
}

impl Clock {
    fn of(cluster: &Cluster) -> Result<Self, Fatal> {
        let reply = cluster.call(&[b"TIME"])?;
        let number =
            |text| parse_integer(text).and_then(|it| u32::try_from(it).ok()).map(u64::from);
        if let Reply::Array(parts) = &reply
            && let [Reply::Bulk(seconds), Reply::Bulk(micros)] = &parts[..]
            && let (Some(seconds), Some(micros)) = (number(seconds), number(micros))
        {
            return Ok(Self { unix_ms: seconds * 1000 + micros / 1000, read_at: Instant::now() });
        }
        Err(unexpected("cannot read the clock of the cluster", reply))
    }

    fn now_ms(&self) -> u64 {
        self.unix_ms + self.read_at.elapsed().as_millis() as u64
    }
}

fn require_plain_port(cluster: &Cluster) -> Result<(), Fatal> {
    let Reply::Error(text) = cluster.call(&[b"SELECT", b"1"])? else { return Ok(()) };
    let fix = "name the plain ports of Coracle nodes with --endpoints";
    Err(Fatal::usage("the endpoint does not have all databases", text, fix))
}

/// Adds to an error what has become of the cluster.
fn stays_loading(mut fatal: Fatal) -> Fatal {
    if fatal.what != DISPLACED {
        fatal.fix += if fatal.fix.is_empty() { "the" } else { ". The" };
        fatal.fix += " cluster refuses clients until you run this command again to finish the \
                      load, or send KV.LOAD ABANDON";
    }
    fatal
}
