//! Begins or resumes an import that follows a server: dump, load, and then the replay.

use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;

use coracle_control::Loading;
use coracle_engine::Reply;
use coracle_rdb::{Entry, Value};
use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use super::lookout::Lookout;
use super::marker::{Key, Marker, Names, Position, Stage};
use super::receive::{Primary, RESTART_FIX, Receiver, Reception, why_not_continued};
use super::replay::Replay;
use super::spool::{Label, Spool};
use crate::load::hold::{self, Hold, State};
use crate::load::link::{DISPLACED, Link, unexpected};
use crate::load::{cluster_time_ms, load_held};
use crate::redis::dump::Dump;
use crate::redis::fetch;
use crate::redis::import::Import;
use crate::redis::inspect::{Finding, inspect, of_cut_over};
use crate::redis::new_file::{NewFile, unwritable};
use crate::redis::query::Query;
use crate::redis::server::Server;
use crate::redis::survey::Survey;
use crate::{Cluster, DatabaseMap, Progress, libraries};

/// The name of the load. It has no address, since a server's successor may continue it.
pub(super) const SOURCE: &str = "the writes of a running Redis";
/// Streams that are noted for the cut-over with one command.
const NOTES_MAX: usize = 1000;
const CLOCK_ERROR_MS_MAX: u64 = 2000;

/// How a server is followed.
#[derive(Clone, Debug)]
pub struct FollowOptions {
    /// The folder for the dump, and for the writes that wait.
    pub spool: PathBuf,
    /// The most that the writes take there, apart from one command.
    pub spool_bytes_max: u64,
    /// What the server calls `PSYNC`.
    pub psync_command: String,
    /// The databases to move, and their numbers in the cluster.
    pub databases: DatabaseMap,
    /// Removes all that an earlier attempt has imported.
    pub restart: bool,
    /// The cut-over compares all keys, however long that takes.
    pub compare_all: bool,
    /// It goes on although the clocks of the server and the cluster are apart.
    pub accepts_clocks: bool,
    /// The cut-over goes on although replicas have left the server.
    pub accepts_gone_replicas: bool,
}

/// A move from a running server into a cluster.
#[derive(Clone, Copy)]
#[expect(missing_docs, missing_debug_implementations, reason = "these are the arguments of a call")]
pub struct Following<'a> {
    pub cluster: &'a Cluster,
    pub server: &'a Server,
    pub options: &'a FollowOptions,
    pub progress: &'a dyn Progress,
}

/// What a cut-over leaves as the progress of the load, before it deletes the marker.
#[derive(Serialize, Deserialize)]
pub(super) struct Ending {
    pub(super) started_ms: u64,
    pub(super) sealed: Marker,
}

impl Ending {
    pub(super) fn read(cluster: &Cluster) -> Result<Option<Self>, Fatal> {
        let Reply::Bulk(json) = cluster.call(&[b"KV.LOAD", b"PROGRESS"])? else { return Ok(None) };
        Ok(serde_json::from_slice(&json).ok())
    }

    pub(super) fn of(cluster: &Cluster, loading: &Loading) -> Result<Option<Self>, Fatal> {
        Ok(Self::read(cluster)?.filter(|it| it.started_ms == loading.started_ms))
    }
}

/// Decides about a dump before the cluster is changed.
type Accept<'a> = &'a dyn Fn(&Import, &Survey) -> Result<(), Fatal>;

impl<'a> Following<'a> {
    /// Fills an empty cluster from the server, or resumes that, and replays the server's writes.
    /// Returns when a cut-over has taken over. A dump is loaded only if it passes `accept`.
    ///
    /// # Errors
    /// If a write cannot be replayed, or either side stays out of reach. Once the cluster is
    /// loading it stays so.
    pub fn follow(&self, accept: Accept<'_>) -> Result<(), Fatal> {
        let spool = self.open_spool()?;
        let outcome = self.follow_with(&spool, accept);
        if outcome.is_ok() || spool.label().load.is_none() {
            spool.remove();
        }
        outcome
    }

    /// Checks that the cluster could follow the server, and changes nothing.
    ///
    /// # Errors
    /// If it has keys or another load, or the clocks are apart.
    pub fn check(&self) -> Result<(), Fatal> {
        self.check_cluster()?;
        self.require_same_time(&mut Query::open(self.server)?)
    }

    fn follow_with(&self, spool: &Spool, accept: Accept<'_>) -> Result<(), Fatal> {
        let Some(earlier) = self.check_cluster()? else {
            return self.begin(spool, None, accept);
        };
        let hold = self.take_over(spool, earlier)?;
        if self.options.restart {
            return self.begin(spool, Some(hold), accept);
        }
        let marker = Marker::read(&hold)?;
        let is_sealed = marker.as_ref().is_some_and(|it| it.stage == Stage::Sealed);
        if is_sealed || Ending::of(self.cluster, &hold.loading)?.is_some() {
            let fix = format!("finish it with --cutover, or {RESTART_FIX}");
            return Err(Fatal::failed("a cut-over has begun", "", fix));
        }
        let label = spool.label();
        let has_dump = label.load == Some(hold.loading.started_ms) && spool.dump_path().exists();
        match marker {
            Some(marker) => {
                self.require_databases(&marker.databases)?;
                self.inspect_again()?;
                self.resume(spool, &hold, marker, None)
            }
            None if has_dump && spool.reaches(label.dump_offset) => {
                self.require_databases(&label.databases)?;
                self.receiving(spool, None, false, |receiver| {
                    let import = self.survey(spool, accept)?;
                    self.load_and_replay(receiver, &hold, &import)
                })
            }
            None => {
                self.progress.warn("the spool lacks the dump that was being loaded; starting over");
                self.begin(spool, Some(hold), accept)
            }
        }
    }

    pub(super) fn open_spool(&self) -> Result<Spool, Fatal> {
        Spool::open(&self.options.spool, self.options.spool_bytes_max)
    }

    pub(super) fn primary(&self) -> Primary<'a> {
        Primary { server: self.server, psync: &self.options.psync_command }
    }

    /// Returns the unfinished import, if there is one.
    fn check_cluster(&self) -> Result<Option<Loading>, Fatal> {
        cluster_time_ms(self.cluster)?;
        let earlier = hold::check(self.cluster, (SOURCE, None), None)?;
        if earlier.is_none() && !libraries::of(self.cluster)?.is_empty() {
            let cause = "it has libraries of functions, which those of the server would replace";
            return Err(Fatal::failed("the cluster is not empty", cause, "send it FUNCTION FLUSH"));
        }
        Ok(earlier)
    }

    /// Who has the lock of a load's spool knows that its last follower has ended.
    pub(super) fn take_over(&self, spool: &Spool, earlier: Loading) -> Result<Hold<'a>, Fatal> {
        let is_own = spool.label().load == Some(earlier.started_ms);
        if !is_own {
            hold::require_stopped(self.cluster, &earlier)?;
        }
        let mut hold = Hold::share(self.cluster, earlier);
        if !is_own {
            hold.displace_others()?;
        }
        Ok(hold)
    }

    pub(super) fn require_databases(&self, used: &DatabaseMap) -> Result<(), Fatal> {
        if *used == self.options.databases {
            return Ok(());
        }
        let flags = Some(used.suffix()).filter(|it| !it.is_empty());
        let cause = flags
            .map_or("it began without --db and --map-db".into(), |it| format!("it began with{it}"));
        let fix = format!("give the same flags, or {RESTART_FIX}");
        Err(Fatal::usage("the unfinished import has other databases", cause, fix))
    }

    /// Begins with a new dump. The keys of an `earlier` attempt are removed.
    fn begin(
        &self,
        spool: &Spool,
        earlier: Option<Hold<'a>>,
        accept: Accept<'_>,
    ) -> Result<(), Fatal> {
        self.heed(inspect(self.server, true)?)?;
        self.require_same_time(&mut Query::open(self.server)?)?;
        spool.clear()?;
        let new = NewFile::create(&spool.dump_path(), true, "")?;
        let failed = |error| unwritable(new.path(), &error);
        let (link, id, dump_offset) = self.primary().fetch(new.file(), &failed, self.progress)?;
        new.publish()?;
        let databases = self.options.databases.clone();
        spool.begin(dump_offset, Label { load: None, id, dump_offset, databases })?;
        self.receiving(spool, Some(link), false, |receiver| {
            let (import, now_ms) = (self.survey(spool, accept)?, cluster_time_ms(self.cluster)?);
            let hold = match earlier {
                Some(mut hold) => hold.start_over(now_ms).map(|()| hold)?,
                None => Hold::take(self.cluster, (SOURCE, None), None, now_ms, self.progress)?,
            };
            spool.relabel(|label| label.load = Some(hold.loading.started_ms))?;
            self.load_and_replay(receiver, &hold, &import)
        })
    }

    fn heed(&self, findings: Vec<Finding>) -> Result<(), Fatal> {
        for finding in findings {
            if finding.stops_following {
                let what = format!("cannot follow {}", self.server);
                return Err(Fatal::failed(what, finding.what, finding.fix));
            }
            self.progress.warn(&format!("{}; {}", finding.what, finding.fix));
        }
        Ok(())
    }

    /// It may be another server or user than before. One that is out of reach is waited for later.
    fn inspect_again(&self) -> Result<(), Fatal> {
        let findings = Query::open(self.server).and_then(|mut query| {
            let info = query.info("default")?;
            // It would refuse all reads.
            let is_loading = info.get("loading") == Some(1);
            if is_loading { Ok(Vec::new()) } else { of_cut_over(&mut query, &info) }
        });
        self.heed(findings.unwrap_or_default())
    }

    /// Expiry times are Unix times, so after the cut-over keys would last longer or shorter.
    pub(super) fn require_same_time(&self, query: &mut Query<'_>) -> Result<(), Fatal> {
        let (before, ours) = (query.time_ms()?, cluster_time_ms(self.cluster)?);
        let error_ms = before.saturating_sub(ours).max(ours.saturating_sub(query.time_ms()?));
        if error_ms <= CLOCK_ERROR_MS_MAX || self.options.accepts_clocks {
            return Ok(());
        }
        let seconds = (error_ms + 500) / 1000;
        Err(Fatal::failed(
            format!("the clocks of {} and the cluster are {seconds} s apart", self.server),
            "locks and other keys that expire would last that much longer or shorter",
            "set the clocks, or add --accept-clocks",
        ))
    }

    /// Goes on from a marker. A cut-over ends that when the marker `is_enough`.
    pub(super) fn resume(
        &self,
        spool: &Spool,
        hold: &Hold<'_>,
        marker: Marker,
        is_enough: Option<&dyn Fn(&Marker) -> bool>,
    ) -> Result<(), Fatal> {
        let load = Some(hold.loading.started_ms);
        if spool.label().load != load || !spool.reaches(marker.offset) {
            let (id, databases) = (marker.id.clone(), marker.databases.clone());
            // The writes that were not compared tell their keys, if the server still has them.
            let is_kept = |it: &Position| {
                let info = Query::open(self.server).and_then(|mut it| it.info("replication"));
                info.is_ok_and(|info| why_not_continued(&info, &id, it.offset).is_none())
            };
            let offset = marker.compared.filter(is_kept).map_or(marker.offset, |it| it.offset);
            spool.clear()?;
            spool.begin(offset, Label { load, id, dump_offset: 0, databases })?;
        }
        self.receiving(spool, None, is_enough.is_some(), |receiver| {
            self.replay(receiver, hold, marker, is_enough.unwrap_or(&|_| false))
        })
    }

    /// Runs `work` while other threads fill the spool and look at the server.
    fn receiving(
        &self,
        spool: &Spool,
        link: Option<fetch::Link<'a>>,
        is_paused: bool,
        work: impl FnOnce(&Receiver<'_>) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        let (primary, reception) =
            (self.primary(), &Reception { is_paused, ..Reception::default() });
        let receiver = &Receiver { primary, spool, reception, progress: self.progress };
        let mut lookout = Lookout::new(receiver);
        lookout.look();
        std::thread::scope(|scope| {
            scope.spawn(move || receiver.run(link));
            scope.spawn(move || lookout.run());
            let outcome = work(receiver);
            reception.is_over.store(true, Relaxed);
            outcome
        })
    }

    /// Checks the dump. Also returns it if it has streams.
    fn survey(&self, spool: &Spool, accept: Accept<'_>) -> Result<(Import, Option<Dump>), Fatal> {
        let open = || {
            let name = format!("the dump of {}", self.server);
            Dump::open(&spool.dump_path()).map(|dump| Dump { name, ..dump })
        };
        let databases = self.options.databases.clone();
        let (import, survey) = Import::survey(vec![open()?], None, databases, self.progress)?;
        accept(&import, &survey)?;
        let has_streams = survey.databases.values().any(|counts| counts.streams > 0);
        Ok((import, has_streams.then(open).transpose()?))
    }

    fn load_and_replay(
        &self,
        receiver: &Receiver<'_>,
        hold: &Hold<'_>,
        (import, with_streams): &(Import, Option<Dump>),
    ) -> Result<(), Fatal> {
        let (names, mut link) = (Names::of(hold), hold.link()?);
        // An earlier attempt may have ended before it wrote the marker.
        link.call(0, &[b"DEL", &names.to_copy])?;
        load_held(hold, import, self.progress)?;
        let has_keys_to_copy = match with_streams {
            Some(dump) => self.note_groups(dump, &names, &mut link)?,
            None => false,
        };
        let Label { id, dump_offset: offset, databases, .. } = receiver.spool.label();
        let compared = Some(Position { offset, database: 0 });
        let marker =
            Marker { id, offset, databases, has_keys_to_copy, compared, ..Marker::default() };
        // With `NX`, a second copy that arrives late does not turn the marker back.
        match link.call(0, &[b"SET", &names.marker, &marker.encode(), b"NX"])? {
            Reply::Error(text) => Err(unexpected("cannot store the marker", Reply::Error(text))),
            _ => self.replay(receiver, hold, marker, &|_| false),
        }
    }

    /// Notes the streams that have consumer groups, for the cut-over. Returns whether any has.
    fn note_groups(&self, dump: &Dump, names: &Names, link: &mut Link<'_>) -> Result<bool, Fatal> {
        let mut send = |members: &[Vec<u8>]| {
            let start = [&b"SADD"[..], &names.to_copy];
            match link
                .call(0, &Vec::from_iter(start.into_iter().chain(members.iter().map(|it| &**it))))?
            {
                Reply::Integer(_) => Ok(()),
                other => Err(unexpected("cannot note the streams", other)),
            }
        };
        let mut members = Vec::new();
        self.progress.begin("noting", dump.len);
        dump.read(&DatabaseMap::default(), self.progress, |entry| {
            if let Entry::Record(record) = entry
                && matches!(&record.value, Value::Stream(stream) if !stream.groups.is_empty())
                && self.options.databases.number(record.database)?.is_some()
            {
                if members.len() == NOTES_MAX {
                    send(&std::mem::take(&mut members))?;
                }
                members.push(Key::new(record.database, &record.key).encode());
            }
            Ok(())
        })?;
        if members.is_empty() { Ok(false) } else { send(&members).map(|()| true) }
    }

    fn replay(
        &self,
        receiver: &Receiver<'_>,
        hold: &Hold<'_>,
        marker: Marker,
        is_enough: &dyn Fn(&Marker) -> bool,
    ) -> Result<(), Fatal> {
        receiver.spool.remove_dump();
        match Replay::new(receiver, hold, marker)?.run(is_enough) {
            Err(fatal) if fatal.what == DISPLACED => {
                // A cut-over releases expiry before it displaces the follower.
                let newest = self.cluster.newest_configuration()?;
                let started_ms = newest.loading.as_ref().map(|it| it.started_ms);
                let is_released =
                    started_ms == Some(hold.loading.started_ms) && !newest.holds_expiry();
                let has_ended = Ending::of(self.cluster, &hold.loading)?.is_some();
                if is_released || has_ended { Ok(()) } else { Err(fatal) }
            }
            Err(fatal) => {
                // Without it an attempt with another spool only waits longer.
                let _ = hold.link()?.without_retries(|link| hold.save(link, State::Stopped, 0));
                Err(fatal)
            }
            Ok(()) => Ok(()),
        }
    }
}

/// Has `server` make a dump in the way that a follower does, and keeps it in a temporary file.
///
/// # Errors
/// As [`fetch`](crate::redis::fetch()).
pub fn fetch_as_follower(
    server: &Server,
    options: &FollowOptions,
    progress: &dyn Progress,
) -> Result<Dump, Fatal> {
    let failed = |error| unwritable(&std::env::temp_dir(), &error);
    let file = tempfile::tempfile().map_err(failed)?;
    Primary { server, psync: &options.psync_command }.fetch(&file, &failed, progress)?;
    let len = file.metadata().map_err(failed)?.len();
    Ok(Dump { name: format!("the dump of {server}"), file, len, endpoint: None })
}
