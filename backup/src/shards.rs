//! Reads the shards of a cluster with `KV.BACKUP`, at a pace that leaves room for its clients.

use std::thread;
use std::time::{Duration, Instant};

use coracle_engine::backup::{BucketHead, Cut, Entry, Lost, Pages, ViewHead, Words};
use coracle_engine::backup::{first_slots, open};
use coracle_engine::{ClusterMap, Reply, SlotId};
use coracle_rdb::Record;
use coracle_setup::error_kind::ErrorKind;
use coracle_setup::fatal::{Exit, Fatal};

use crate::cluster::is_transient;
use crate::format::layer::Stored;
use crate::parallel::in_parallel;
use crate::{Cluster, Connection, Progress};

/// How long attempts are repeated. Elections and restarts take less.
const PATIENCE: Duration = Duration::from_secs(60);
const FIRST_BACKOFF: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// Times that a page is asked for.
const SENDS_MAX: u32 = 3;
/// Leaders end a view that they have not heard of for 30 s.
const KEEP_INTERVAL: Duration = Duration::from_secs(5);
/// A leader reads a page's values from its disk, and has nothing to do while the page travels.
const SCAN_READERS: usize = 4;

/// For each so many commands that clients send a core in a tick, a page is followed by a rest as
/// long as it took itself.
const LOAD_PER_REST: f64 = 16.0;
const RESTS_MAX: f64 = 5.0;
/// A page that took longer has waited for the target or an election, which costs clients nothing.
const WORK_MAX: Duration = Duration::from_millis(100);

/// Why a step has not succeeded.
pub(crate) enum Stop {
    /// It may, with a new view.
    Lost(Lost),
    Fatal(Fatal),
}

impl From<Lost> for Stop {
    fn from(lost: Lost) -> Self {
        Self::Lost(lost)
    }
}

impl From<Fatal> for Stop {
    fn from(fatal: Fatal) -> Self {
        Self::Fatal(fatal)
    }
}

/// A reader of all shards.
pub(crate) struct Shards<'a> {
    cluster: &'a Cluster,
    pub(crate) map: ClusterMap,
    pub(crate) progress: &'a dyn Progress,
    connection: Option<Connection>,
    /// The commands that keep the views of the current cut, and when they were last sent.
    keeps: (Vec<Words>, Instant),
    /// `None`: the load of the leaders decides.
    bytes_per_second: Option<u64>,
}

impl<'a> Shards<'a> {
    pub(crate) fn new(
        cluster: &'a Cluster,
        bytes_per_second: Option<u64>,
        progress: &'a dyn Progress,
    ) -> Result<Self, Fatal> {
        let (map, keeps) = (ClusterMap::of(cluster.configuration()?.into()), Vec::new());
        let keeps = (keeps, Instant::now());
        Ok(Self { cluster, map, progress, connection: None, keeps, bytes_per_second })
    }

    /// Repeats `attempt` while it is lost, for a minute at most, or for three attempts if they take
    /// longer. `what` says what has failed then.
    pub(crate) fn retry<T>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&mut Self) -> Result<T, Stop>,
    ) -> Result<T, Fatal> {
        let (deadline, mut backoff, mut count) = (Instant::now() + PATIENCE, FIRST_BACKOFF, 1);
        loop {
            let cause = match attempt(self) {
                Ok(done) => return Ok(done),
                Err(Stop::Fatal(fatal)) => return Err(fatal),
                Err(Stop::Lost(Lost(cause))) => cause,
            };
            if count >= SENDS_MAX && Instant::now() >= deadline {
                let fix = "see what `coracle ctl status` says. If the cluster is slow or far away, \
                           raise --max-pause; without a majority, stop it and use --from-data";
                return Err(Fatal::failed(what, cause, fix));
            }
            if count == 8 {
                self.progress.warn(&format!("{what} yet, trying again: {cause}"));
            }
            thread::sleep(backoff);
            (backoff, count) = ((2 * backoff).min(BACKOFF_MAX), count + 1);
        }
    }

    /// Bytes of all keys and values. Every shard must answer.
    pub(crate) fn size(&mut self) -> Result<u64, Stop> {
        Ok(Cut::size(&self.round(&Cut::new(&self.map).probes())?)?)
    }

    /// Opens views of all shards at one moment. They are kept until [`Self::end`].
    pub(crate) fn cut(&mut self, pause_max: Duration) -> Result<Vec<ViewHead>, Stop> {
        let (cut, pause_ms) = (Cut::new(&self.map), pause_max.as_millis() as u64);
        self.size()?;
        let marks = self.round(&cut.marks(pause_ms))?;
        let seals = self.round(&cut.seals(&marks))?;
        match Cut::views(&marks, &seals) {
            Ok(views) => {
                self.keeps = (views.iter().map(ViewHead::keep).collect(), Instant::now());
                Ok(views)
            }
            Err((lost, ends)) => self.round(&ends).and(Err(lost.into())),
        }
    }

    /// Opens a view of one bucket, and ends it after `read`.
    pub(crate) fn with_bucket<T>(
        &mut self,
        slot: SlotId,
        read: impl FnOnce(&mut Self, &ViewHead) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        let view = ViewHead::parse(&self.round(&[open(slot)])?[0])?;
        let result = read(self, &view);
        self.end(&[view]);
        result
    }

    /// Ends views. Those that cannot be reached end by themselves.
    pub(crate) fn end(&mut self, views: &[ViewHead]) {
        self.keeps.0.clear();
        let _ = self.round(&views.iter().map(ViewHead::end).collect::<Vec<_>>());
    }

    /// Gives `take` the entries of a bucket, and adds its bytes to the progress.
    pub(crate) fn read(
        &mut self,
        (view, bucket): (&ViewHead, &BucketHead),
        since: u64,
        take: &mut dyn FnMut(&Entry<'_>) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let (mut pages, mut left_bytes) = (Pages::new(view, bucket, since), bucket.bytes);
        loop {
            let began = Instant::now();
            let reply = self.page(pages.command())?;
            let page = pages.take(&reply)?;
            page.entries.iter().try_for_each(&mut *take)?;
            let bytes = reply.bytes() as u64;
            let step = if page.is_last { left_bytes } else { left_bytes.min(bytes) };
            self.progress.advance(step);
            left_bytes -= step;
            let work = began.elapsed();
            self.rest(match self.bytes_per_second {
                Some(rate) => {
                    Duration::from_secs_f64(bytes as f64 / rate as f64).saturating_sub(work)
                }
                None => {
                    work.min(WORK_MAX).mul_f64((page.load as f64 / LOAD_PER_REST).min(RESTS_MAX))
                }
            })?;
            if page.is_last {
                return Ok(());
            }
        }
    }

    fn page(&mut self, command: Words) -> Result<Reply, Stop> {
        let command = [command];
        for _ in 1..SENDS_MAX {
            match self.round(&command).map(|mut replies| replies.remove(0)) {
                Ok(Reply::Error(text)) if is_transient(&text) => {}
                Err(Stop::Lost(_)) => {}
                other => return other,
            }
        }
        Ok(self.round(&command)?.remove(0))
    }

    /// Sleeps, and keeps the views of the cut meanwhile.
    fn rest(&mut self, time: Duration) -> Result<(), Stop> {
        let end = Instant::now() + time;
        loop {
            if self.keeps.1.elapsed() >= KEEP_INTERVAL {
                self.keeps.1 = Instant::now();
                self.round(&self.keeps.0.clone())?;
            }
            match end.checked_duration_since(Instant::now()) {
                Some(left) => thread::sleep(left.min(KEEP_INTERVAL)),
                None => return Ok(()),
            }
        }
    }

    /// Sends commands together, and returns a reply for each.
    fn round(&mut self, commands: &[Words]) -> Result<Vec<Reply>, Stop> {
        let mut connection = match self.connection.take().map_or_else(|| self.cluster.connect(), Ok)
        {
            Err(error) if error.exit == Exit::Unreachable => Err(Lost(error.cause))?,
            other => other?,
        };
        for command in commands {
            connection.send(&command.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        let replies: Result<Vec<_>, _> = commands.iter().map(|_| connection.receive()).collect();
        let replies = replies.map_err(|error| Lost(format!("no reply from the node: {error}")))?;
        for reply in &replies {
            let Reply::Error(text) = reply else { continue };
            if is_transient(text) {
                // This node may be the one that is cut off.
                return Ok(replies);
            }
            if !text.starts_with("VIEWLOST") {
                let fix = match ErrorKind::of(text) {
                    ErrorKind::Moved { .. } => "name the plain port of a node, not that of a core",
                    _ if text.starts_with("NOPERM") => {
                        "the user needs the rules +@role-backup %R~*"
                    }
                    _ => "check that all nodes run this version, with `coracle ctl status`",
                };
                return Err(Fatal::failed("the cluster refuses to be read", text, fix).into());
            }
        }
        self.connection = Some(connection);
        Ok(replies)
    }
}

/// The first slot of each bucket, with the shards in turn: a restore of them in this order spreads
/// over all leaders.
pub(crate) fn bucket_order(map: &ClusterMap) -> Vec<SlotId> {
    let mut slots = first_slots(map);
    let first_of_shard = |slot| SlotId::new(map.slots_of(map.group_of_slot(slot)).start);
    slots.sort_by_cached_key(|&slot| {
        map.bucket_of(slot).0 - first_of_shard(slot).map_or(0, |first| map.bucket_of(first).0)
    });
    slots
}

/// Reads all keys without a cut and as fast as it can, several buckets at a time. The records of
/// each bucket are `add`ed to an `empty` value, which is `done` when the bucket is whole.
pub(crate) fn scan<T>(
    cluster: &Cluster,
    progress: &dyn Progress,
    empty: impl Fn() -> T + Sync,
    add: impl Fn(&mut T, &Record) + Sync,
    done: impl Fn(T) + Sync,
) -> Result<(), Fatal> {
    const WHAT: &str = "cannot read the keys of the cluster";
    let new_reader = || Shards::new(cluster, Some(u64::MAX), progress);
    let mut shards = new_reader()?;
    progress.begin("comparing", shards.retry(WHAT, Shards::size)?);
    let read_bucket = |shards: &mut Shards<'_>, view: &ViewHead| {
        let mut bucket = empty();
        shards.read((view, &view.buckets[0]), 0, &mut |entry| {
            if let Some(stored) = Stored::of(entry).filter(|_| !view.clock.is_past(entry.expiry)) {
                let malformed = || Lost("a node has sent a malformed value".to_owned());
                add(&mut bucket, &stored.to_record(view.clock).ok_or_else(malformed)?);
            }
            Ok(())
        })?;
        Ok(bucket)
    };
    in_parallel(SCAN_READERS, &bucket_order(&shards.map), |slots| {
        let mut shards = new_reader()?;
        for &slot in slots {
            done(shards.retry(WHAT, |shards| shards.with_bucket(slot, read_bucket))?);
        }
        Ok(())
    })
}
