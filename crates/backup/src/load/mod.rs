//! Fills a cluster from a backup or an RDB file: what `restore` and `import` share.
//! `docs/internals/loading.md` has the protocol.

mod digest;
pub(crate) mod hold;
pub(crate) mod link;
mod merge;
mod pieces;
pub(crate) mod room;
mod send;

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use coracle_control::Loading;
use coracle_engine::command::{FIELD_TIME_MS_MAX, matches_pattern, owning_queue, parse_integer};
use coracle_engine::{Database, Reply};
use coracle_rdb::Record;
use coracle_setup::fatal::Fatal;
use crossbeam::channel::{self, RecvTimeoutError};
use serde::Serialize;

use self::digest::Digest;
use self::hold::{HEARTBEAT, Hold, State};
use self::link::{DISPLACED, PLAIN_PORTS, require_loader, unexpected};
pub use self::merge::Existing;
pub(crate) use self::pieces::named;
use self::pieces::{Mode, size};
use self::room::require_room;
pub use self::room::{NodeRoom, Rooms};
use self::send::{Feed, Ledger, send};
use crate::settings::store_single_server;
use crate::shards::scan;
use crate::{Cluster, LeftOut, Progress, libraries};

/// How far the clock of a shard may be ahead of the one that the loader has read.
const CLOCK_ERROR_MS: u64 = 5000;
/// Steps that a pattern may take on one key, as in `SCAN`.
const MATCH_STEPS_MAX: u32 = 1_000_000;

/// Keys to load. Every read yields the same records in the same order.
pub trait Source {
    /// Names the content. An interrupted load resumes only with the same one.
    fn id(&self) -> String;

    /// Names the servers that it was fetched from. An interrupted load from the same ones is
    /// replaced.
    fn origin(&self) -> Option<String> {
        None
    }

    /// Whether its clients were told of no cluster outside of database 0, if that is known.
    /// Programs have named their keys by that answer, so the cluster that it fills gives the same.
    fn has_standalone_databases(&self) -> Option<bool> {
        None
    }

    /// Whether its clients were told of no cluster in any database, if that is known. The cluster
    /// that it fills stores that as the setting `single-server`.
    fn is_single_server(&self) -> Option<bool> {
        None
    }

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

    /// The sources of its libraries of functions.
    ///
    /// # Errors
    /// If they cannot be read.
    fn libraries(&self) -> Result<Vec<Vec<u8>>, Fatal> {
        Ok(Vec::new())
    }
}

/// What to load, and how.
#[derive(Clone, Debug, Default)]
pub struct LoadOptions {
    /// Copies only the keys that match this glob, into a cluster that goes on serving.
    pub pattern: Option<Vec<u8>>,
    /// With a pattern, overwrites the keys that exist.
    pub replace: bool,
    /// With a pattern and without `replace`, what becomes of them.
    pub existing: Existing,
    /// Time between this Unix time and the start of the load does not count against expiries.
    pub paused_at_ms: Option<u64>,
}

/// What a load has done. The counts include earlier attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Loaded {
    /// Keys that were written.
    pub keys: u64,
    /// The size of their names and elements.
    pub bytes: u64,
    /// Keys that were left out because they had expired.
    pub expired: u64,
    /// With a pattern, keys that were left out because they exist.
    pub skipped: u64,
    /// Those of `keys` that existed, and have got the elements that they lacked.
    pub merged: u64,
    /// Keys that were compared or merged, and still lack some of what the source has.
    pub differing: u64,
    /// Whether it continued an interrupted load.
    pub resumed: bool,
    /// Keys that were compared at the end: all but those that expire about then.
    pub compared: u64,
}

/// Fills an empty cluster, which refuses other clients until its contents are compared with the
/// source; or resumes that. With a pattern, copies keys into a cluster that goes on serving.
/// `confirm` is the caller's last check, when all keys are in and before the cluster opens.
///
/// # Errors
/// If the cluster is not empty, has another load or refuses a library, nothing has changed. After a
/// later error, such as a node without room for writes, the cluster stays loading, and the same
/// call resumes. With a pattern, also if a key is [left out](LeftOut) for another reason than that
/// it exists or has expired.
pub fn load(
    cluster: &Cluster,
    source: &dyn Source,
    options: &LoadOptions,
    progress: &dyn Progress,
    confirm: &dyn Fn() -> Result<(), Fatal>,
) -> Result<Loaded, Fatal> {
    require_plain_port(cluster)?;
    let check = || require_room(cluster).and_then(|()| confirm());
    let run = Run { cluster, source, options, progress, clock: Clock::of(cluster)? };
    if options.pattern.is_some() {
        run.warn_of_other_answers()?;
        let loaded = run.copy()?;
        let copied =
            |it: Fatal| Fatal { what: format!("the keys were copied, but {}", it.what), ..it };
        return check().map(|()| loaded).map_err(copied);
    }
    let (id, origin, now_ms) = (source.id(), source.origin(), run.clock.now_ms());
    let hold =
        Hold::take(cluster, (&id, origin.as_deref()), options.paused_at_ms, now_ms, progress)?;
    let confirmed = hold.prepare().map_err(stays_loading)??;
    if let Some(wanted) = source.has_standalone_databases() {
        hold.set_standalone_databases(wanted).map_err(stays_loading)?;
    }
    if let Some(is_single) = source.is_single_server() {
        store_single_server(cluster, is_single).map_err(stays_loading)?;
    }
    match run.store_libraries(&hold) {
        Ok(()) => (run.fill(&hold, confirmed, true, &check))
            .and_then(|loaded| hold.end().map(|()| loaded))
            .map_err(stays_loading),
        Err(error) if hold.is_resumed => Err(stays_loading(error)),
        // No key has been sent, and another attempt may be refused just the same.
        Err(error) => Err(hold.end().map_or_else(stays_loading, |()| error)),
    }
}

/// Has the cluster hold expiry, and fills it with all keys of `source`, also the expired ones. It
/// stays loading, for the writes that follow.
pub(crate) fn load_held(
    hold: &Hold<'_>,
    source: &dyn Source,
    progress: &dyn Progress,
) -> Result<Loaded, Fatal> {
    let confirmed = hold.prepare()??;
    hold.set_expiry_held(true)?;
    // No node of a Redis Cluster is followed.
    store_single_server(hold.cluster, true)?;
    let (cluster, options) = (hold.cluster, &LoadOptions::default());
    let clock = Clock { unix_ms: 0, read_at: Instant::now() };
    let run = Run { cluster, source, options, progress, clock };
    run.store_libraries(hold)?;
    run.fill(hold, confirmed, false, &|| Ok(()))
}

/// Unix time by the clock of the cluster. It also checks that the endpoints are plain ports.
pub(crate) fn cluster_time_ms(cluster: &Cluster) -> Result<u64, Fatal> {
    require_plain_port(cluster)?;
    Clock::of(cluster).map(|clock| clock.now_ms())
}

/// Checks that [`load`] would begin with this source, and changes nothing.
///
/// # Errors
/// Those of [`load`] with which it changes nothing.
pub fn check_load(
    cluster: &Cluster,
    source: &dyn Source,
    options: &LoadOptions,
) -> Result<(), Fatal> {
    check(cluster, (&source.id(), source.origin().as_deref()), options)
}

/// [`check_load`] for the id and the origin of a source.
pub(crate) fn check(
    cluster: &Cluster,
    source: (&str, Option<&str>),
    options: &LoadOptions,
) -> Result<(), Fatal> {
    require_plain_port(cluster)?;
    Clock::of(cluster)?;
    if options.pattern.is_some() {
        return require_loader(&cluster.newest_configuration()?, None);
    }
    match hold::check(cluster, source, options.paused_at_ms)? {
        Some(earlier) => hold::require_stopped(cluster, &earlier),
        None => match cluster.call(&[b"KV.LOAD", b"FOLLOWED"])? {
            Reply::Integer(_) => Ok(()),
            other => Err(unexpected("the cluster refuses the load", other)),
        },
    }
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

/// The numbers that a cluster has, as a sentence.
pub fn the_databases() -> String {
    let (last, colocated) = (Database::COUNT - 1, Database::COLOCATED);
    format!("the databases are 0 to {last} and {} to {}", colocated.start, colocated.end - 1)
}

impl Run<'_> {
    /// A cluster that goes on serving keeps its answers.
    fn warn_of_other_answers(&self) -> Result<(), Fatal> {
        let Some(wanted) = self.source.has_standalone_databases() else { return Ok(()) };
        if self.cluster.newest_configuration()?.has_standalone_databases() != wanted {
            let mode = if wanted { "standalone" } else { "cluster" };
            self.progress.warn(&format!(
                "outside of database 0, this cluster and that of the backup answer CLUSTER INFO \
                 differently. Programs that ask, such as JuiceFS, find their keys only with \
                 plain_port_mode = \"{mode}\""
            ));
        }
        Ok(())
    }

    fn copy(&self) -> Result<Loaded, Fatal> {
        let newest = self.cluster.newest_configuration()?;
        require_loader(&newest, None)?;
        let replaces = self.options.replace;
        let existing = self.options.existing;
        let (mode, ledger) = (Mode::Copy { replaces, existing }, Ledger::default());
        let mut loaded = self.transfer(mode, self.clock.now_ms(), &ledger, &mut |_| {})?;
        let skipped = ledger.skipped();
        (loaded.skipped, loaded.merged, loaded.differing) =
            (skipped.keys, skipped.merged, skipped.differing);
        loaded.keys -= skipped.keys;
        loaded.bytes -= skipped.bytes;
        let Some((key, why)) = skipped.first_missed else { return Ok(loaded) };
        let fix = "rename such keys and run this command again, or overwrite them with --replace";
        let (missed, all) = (skipped.missed, skipped.missed + loaded.keys);
        Err(Fatal::failed(
            format!("{missed} of {all} keys were not copied"),
            format!("{key}: {why}"),
            fix,
        ))
    }

    /// Sends the keys, and compares them. If the last `check` fails, the next attempt sends none.
    fn fill(
        &self,
        hold: &Hold<'_>,
        confirmed: u64,
        replaces: bool,
        check: &dyn Fn() -> Result<(), Fatal>,
    ) -> Result<Loaded, Fatal> {
        let ledger = &Ledger::after(confirmed);
        let mut link = hold.link()?;
        let outcome = std::thread::scope(|scope| {
            let ((_running, ended), link) = (channel::bounded::<()>(0), &mut link);
            scope.spawn(move || {
                while ended.recv_timeout(HEARTBEAT) == Err(RecvTimeoutError::Timeout) {
                    // The workers find out by themselves if the cluster is gone.
                    let _ = link
                        .without_retries(|it| hold.save(it, State::Running, ledger.confirmed()));
                }
            });
            let (origin_ms, Loading { loader, started_ms, .. }) =
                (self.clock.now_ms(), &hold.loading);
            let mut digest = Digest::new(origin_ms);
            let mode = Mode::Fill { loader: *loader, replaces };
            let loaded = self.transfer(mode, *started_ms, ledger, &mut |it| digest.add(it))?;
            let found = self.digest_of_cluster(origin_ms)?;
            let compared = digest.compare(&found, self.clock.now_ms() + CLOCK_ERROR_MS);
            if compared.is_ok() {
                check()?;
            }
            Ok((loaded, compared))
        });
        match outcome {
            Ok((loaded, Ok(compared))) => {
                Ok(Loaded { resumed: hold.is_resumed, compared, ..loaded })
            }
            Ok((_, Err(difference))) => {
                hold.save(&mut link, State::Differs, 0)?;
                let fix = "the next attempt removes all keys, and starts over";
                Err(Fatal::failed("the cluster differs from the source", difference, fix))
            }
            Err(fatal) => {
                // Without it the next attempt only waits longer, and sends more again.
                let _ =
                    link.without_retries(|it| hold.save(it, State::Stopped, ledger.confirmed()));
                Err(fatal)
            }
        }
    }

    /// They replace libraries of the same names, so a load that resumes may store them again.
    fn store_libraries(&self, hold: &Hold<'_>) -> Result<(), Fatal> {
        let Some(payload) = libraries::encode(&self.source.libraries()?) else { return Ok(()) };
        match hold.link()?.call(0, &[b"FUNCTION", b"RESTORE", &payload, b"REPLACE"])? {
            Reply::Status(_) => Ok(()),
            other => {
                let mut error = unexpected("cannot store the libraries of functions", other);
                if error.fix.is_empty() {
                    error.fix += "correct or delete that library at the source, or copy only the \
                                  keys with --match '*'";
                }
                Err(error)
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
            for at in record.value.field_times_mut().iter_mut().filter(|at| **at != 0) {
                *at = at.saturating_add(shift_ms).min(FIELD_TIME_MS_MAX);
            }
            if record.is_first {
                count += 1;
                let is_selected = self.selects(&record)?;
                let has_expired = record.expires_at_ms.is_some_and(|at| at <= self.clock.now_ms());
                is_wanted = is_selected && !has_expired;
                loaded.keys += u64::from(is_wanted);
                loaded.expired += u64::from(is_selected && has_expired);
                if is_selected && has_expired && self.options.pattern.is_some() {
                    self.progress.leave_out(record.database, &record.key, LeftOut::Expired);
                }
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
        send(self.cluster, mode, (ledger, self.progress), |feed| {
            self.source.read(self.progress, &mut |record| take(record, feed))
        })?;
        Ok(loaded)
    }

    /// Whether the pattern, if any, selects a key. One that the cluster cannot have is an error.
    fn selects(&self, record: &Record) -> Result<bool, Fatal> {
        let name = || named(record.database, &record.key);
        let mut steps = MATCH_STEPS_MAX;
        let pattern = self.options.pattern.as_ref();
        match pattern.map_or(Some(true), |it| matches_key(it, &record.key, &mut steps)) {
            Some(true) if Database::numbered(record.database).is_none() => {
                Err(Fatal::failed(format!("cannot write {}", name()), the_databases(), ""))
            }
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
        match time_ms(&reply) {
            Some(unix_ms) => Ok(Self { unix_ms, read_at: Instant::now() }),
            None => Err(unexpected("cannot read the clock of the cluster", reply)),
        }
    }

    fn now_ms(&self) -> u64 {
        self.unix_ms + self.read_at.elapsed().as_millis() as u64
    }
}

/// The Unix time in a reply to `TIME`.
pub(crate) fn time_ms(reply: &Reply) -> Option<u64> {
    let number = |text| parse_integer(text).and_then(|it| u32::try_from(it).ok()).map(u64::from);
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Bulk(seconds), Reply::Bulk(micros)] = &parts[..] else { return None };
    Some(number(seconds)? * 1000 + number(micros)? / 1000)
}

fn require_plain_port(cluster: &Cluster) -> Result<(), Fatal> {
    let Reply::Error(text) = cluster.call(&[b"SELECT", b"1"])? else {
        return cluster.call(&[b"SELECT", b"0"]).map(drop);
    };
    Err(Fatal::usage("the endpoint does not have all databases", text, PLAIN_PORTS))
}

/// Adds to an error what has become of the cluster.
pub(crate) fn stays_loading(mut fatal: Fatal) -> Fatal {
    if fatal.what != DISPLACED {
        fatal.fix += if fatal.fix.is_empty() { "the" } else { ". The" };
        fatal.fix += " cluster refuses clients until you run this command again to finish the \
                      load, or send KV.LOAD ABANDON";
    }
    fatal
}

/// Whether a pattern matches a key, or the queue whose holds or dead jobs it has. `None` if that
/// takes more than `steps`.
pub(crate) fn matches_key(pattern: &[u8], key: &[u8], steps: &mut u32) -> Option<bool> {
    let queue = owning_queue(key);
    Some(
        matches_pattern(pattern, key, steps)?
            || (queue != key && matches_pattern(pattern, queue, steps)?),
    )
}
