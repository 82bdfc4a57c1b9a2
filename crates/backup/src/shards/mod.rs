//! Reads the shards of a cluster with `KV.BACKUP`: cuts here, and their buckets in `reader`.

mod reader;
mod scan;

use std::thread;
use std::time::{Duration, Instant};

use coracle_dial::error_kind::ErrorKind;
use coracle_dial::{Batch, Client, ClientError, Resend};
use coracle_engine::backup::{Cut, Lost, ShardClock, ViewHead, Words, first_slots};
use coracle_engine::{ClusterMap, Reply, SlotId};
use coracle_setup::fatal::Fatal;

pub(crate) use self::reader::{Opened, Reader, Wanted};
pub(crate) use self::scan::scan;
use crate::cluster::{is_transient, unanswered};
use crate::stalls::Wait;
use crate::{Cluster, Progress};

/// How long attempts are repeated. Elections and restarts take less.
const TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPTS_MIN: u32 = 3;
const FIRST_BACKOFF: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long single commands are sent again, before their view counts as lost.
const RESEND_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause of the first attempt at a cut. Each that fails doubles it.
const FIRST_PAUSE: Duration = Duration::from_millis(250);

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

/// A client of all shards.
pub(crate) struct Shards<'a> {
    cluster: &'a Cluster,
    client: Client,
    /// Since the first round that has failed, until one succeeds.
    wait: Option<Wait<'a>>,
    pub(crate) map: ClusterMap,
    pub(crate) progress: &'a dyn Progress,
    /// `None`: the load of the leaders decides.
    bytes_per_second: Option<u64>,
    pause: Duration,
    /// The shortest that a round has taken.
    round_trip: Duration,
    /// Whether a round may have several pages of one bucket. Those cannot be sent again, so it ends
    /// with the first loss.
    may_skip_ahead: bool,
}

impl<'a> Shards<'a> {
    pub(crate) fn new(
        cluster: &'a Cluster,
        bytes_per_second: Option<u64>,
        progress: &'a dyn Progress,
    ) -> Result<Self, Fatal> {
        let (map, mut client) =
            (ClusterMap::of(cluster.configuration()?.into()), cluster.client()?);
        client.set_retry(RESEND_TIMEOUT);
        let (pause, round_trip) = (FIRST_PAUSE, Duration::MAX);
        Ok(Self {
            cluster,
            client,
            wait: None,
            map,
            progress,
            bytes_per_second,
            pause,
            round_trip,
            may_skip_ahead: true,
        })
    }

    /// The same with a connection of its own, for another thread.
    fn sibling(&self) -> Self {
        Self { client: self.client.sibling(), wait: None, map: self.map.clone(), ..*self }
    }

    /// Repeats `attempt` while it is lost, for a minute at most, or for three attempts if they take
    /// longer. `what` says what has failed then.
    pub(crate) fn retry<T>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&mut Self) -> Result<T, Stop>,
    ) -> Result<T, Fatal> {
        let (deadline, mut backoff, mut count) = (Instant::now() + TIMEOUT, FIRST_BACKOFF, 1);
        loop {
            let cause = match attempt(self) {
                Ok(done) => return Ok(done),
                Err(Stop::Fatal(fatal)) => return Err(fatal),
                Err(Stop::Lost(Lost(cause))) => cause,
            };
            if count >= ATTEMPTS_MIN && Instant::now() >= deadline {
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

    /// As [`Self::retry`], until `attempt` has taken all of `left`. One that has taken some renews
    /// the time.
    pub(crate) fn work_off<T>(
        &mut self,
        what: &str,
        mut left: Vec<T>,
        mut attempt: impl FnMut(&mut Self, &mut Vec<T>) -> Result<(), Stop>,
    ) -> Result<(), Fatal> {
        while let count @ 1.. = left.len() {
            self.retry(what, |shards| match attempt(shards, &mut left) {
                Err(Stop::Lost(_)) if left.len() < count => Ok(()),
                other => other,
            })?;
        }
        Ok(())
    }

    /// Bytes of all keys and values. Every shard must answer.
    pub(crate) fn size(&mut self) -> Result<u64, Stop> {
        Ok(Cut::size(&self.round(&Cut::new(&self.map).probes(), Resend::Always)?)?)
    }

    /// Opens views of all shards at one moment. A [`Reader`] keeps them until [`Self::end`].
    pub(crate) fn cut(&mut self, pause_max: Duration) -> Result<Vec<ViewHead>, Stop> {
        if self.map.is_whole() {
            self.map = ClusterMap::of(self.cluster.configuration()?.into());
        }
        let (cut, pause) = (Cut::new(&self.map), self.pause.min(pause_max));
        self.size()?;
        // The writes of the other shards would wait for a resend.
        let marks = self.round(&cut.marks(pause.as_millis() as u64), Resend::Never)?;
        let seals = self.round(&cut.seals(&marks), Resend::Never)?;
        let mut views = cut.views(&marks, &seals).or_else(|(lost, ends)| {
            self.pause = pause.saturating_mul(2);
            self.round(&ends, Resend::Never).and(Err(lost.into()))
        })?;
        let answers = self.round(&Cut::questions(&views), Resend::Always);
        let settled = answers.and_then(|it| Ok(Cut::settle(&mut views, &it)?));
        settled.inspect_err(|_| self.end(&views))?;
        Ok(views)
    }

    /// Ends views. Those that cannot be reached end by themselves.
    pub(crate) fn end(&mut self, views: &[ViewHead]) {
        let _ = self.round(&views.iter().map(ViewHead::end).collect::<Vec<_>>(), Resend::Never);
    }

    /// Sends commands together, and returns a reply for each.
    fn round(&mut self, commands: &[Words], resend: Resend) -> Result<Vec<Reply>, Stop> {
        let (mut batch, began) = (Batch::default(), Instant::now());
        for command in commands {
            batch.push(0, &command.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        let wait = self.wait.get_or_insert_with(|| self.cluster.wait());
        let replies = self.client.pipeline(&batch, resend).map_err(|error| match error {
            ClientError::Lost(cause) => Lost(format!("no reply from {cause}")).into(),
            ClientError::Unreachable(cause) => Lost(cause).into(),
            refusal => Stop::Fatal(unanswered(refusal)),
        })?;
        if !replies.is_empty() {
            self.round_trip = self.round_trip.min(began.elapsed());
        }
        for reply in &replies {
            let Reply::Error(text) = reply else { continue };
            wait.note(text);
            if !is_transient(text) && ErrorKind::of(text) != ErrorKind::ViewLost {
                let fix = match ErrorKind::of(text) {
                    ErrorKind::Moved { .. } => "name the plain port of a node, not that of a core",
                    ErrorKind::NoPermission => "the user needs the rules +@role-backup %R~*",
                    _ => "check that all nodes run this version, with `coracle ctl status`",
                };
                return Err(Fatal::failed("the cluster refuses to be read", text, fix).into());
            }
        }
        if !replies.iter().any(|reply| matches!(reply, Reply::Error(text) if is_transient(text))) {
            self.wait = None;
        }
        Ok(replies)
    }
}

/// The clock of each shard, as its leader has it.
pub(crate) fn shard_clocks(cluster: &Cluster) -> Result<Vec<ShardClock>, Fatal> {
    Shards::new(cluster, None, &())?.retry("cannot read the clocks of the shards", |shards| {
        let views = shards.cut(Duration::MAX)?;
        shards.end(&views);
        Ok(views.iter().map(|view| view.clock).collect())
    })
}

/// The first slot of each bucket, with the shards in turn: to read or restore them in this order
/// spreads over all leaders. Backups have their parts in it, so a split must not change it.
pub(crate) fn bucket_order(map: &ClusterMap) -> Vec<SlotId> {
    let map = &map.clone().grouped(false);
    let mut slots = first_slots(map);
    let first_of_shard = |slot| SlotId::new(map.slots_of(map.group_of_slot(slot)).start);
    slots.sort_by_cached_key(|&slot| {
        map.bucket_of(slot).0 - first_of_shard(slot).map_or(0, |first| map.bucket_of(first).0)
    });
    slots
}

pub(crate) fn malformed() -> Lost {
    Lost("a node has sent a malformed reply".to_owned())
}
