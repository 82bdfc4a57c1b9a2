//! Ends an import that follows: waits for a paused server's last write, compares, and opens the
//! cluster. Until the marker is sealed a failure costs nothing, and the follower goes on.

use std::time::{Duration, Instant};

use coracle_control::Loading;
use coracle_dial::Retry;
use coracle_engine::Reply;
use coracle_net::resp::RequestParser;
use coracle_setup::fatal::Fatal;

use super::agenda::Agenda;
use super::batch::Batch;
use super::failover::FailoverWatch;
use super::follower::{Ending, Following, SOURCE};
use super::groups;
use super::lookout::Sighting;
use super::marker::{Attempt, Commands, Marker, NO_LIMITS, Names, Stage, Transactions};
use super::pair::{Pair, Scan, differs, key_differs};
use super::pause::Pause;
use super::receive::{RESTART_FIX, writes_behind};
use super::replay::{add_next, copy_libraries};
use super::round::{Outcome, Round};
use super::spool::IN_USE;
use crate::DatabaseMap;
use crate::load::hold::{ANOTHER_RUNS, Hold};
use crate::load::link::{DISPLACED, TIMEOUT, unexpected};
use crate::load::room::require_room;
use crate::redis::query::Query;
use crate::stalls::Wait;

const POLL: Duration = Duration::from_millis(5);
/// If the marker stands still for so long, the cut-over tries to replay by itself.
const STALL: Duration = Duration::from_millis(300);
/// How long large keys are compared whole that the follower has compared where they were written.
const LARGE_TIME: Duration = Duration::from_millis(500);
/// How long a sample of all keys is compared, after its first round.
const SAMPLE_TIME: Duration = Duration::from_millis(300);
/// The progress of a load has room for so many bytes of addresses.
const REPLICAS_BYTES_MAX: usize = 500;
/// More than the pings of a day.
const PING_BYTES_MAX: u64 = 1 << 20;

/// What a cut-over has found.
#[derive(Clone, Debug, Default)]
pub struct CutOver {
    /// The keys that both sides have.
    pub keys: u64,
    /// Those that it has compared in the pause, beside the keys that were written.
    pub compared: u64,
    /// The writes that were replayed.
    pub writes: u64,
    /// How often a key has differed after them, and was copied from the server.
    pub copied: u64,
    /// The databases that were moved, if `--db` has chosen some.
    pub databases: Vec<u32>,
    /// Whether an earlier attempt had compared the data. Then the first two are 0.
    pub resumed: bool,
}

/// Where a paused server's writes end.
struct End {
    id: String,
    offset: u64,
}

impl End {
    fn is_reached(&self, marker: &Marker) -> bool {
        marker.id == self.id && marker.offset >= self.offset
    }

    fn is_compared(&self, marker: &Marker) -> bool {
        self.is_reached(marker) && marker.is_compared()
    }

    /// What the follower has yet to do.
    fn rest(&self, marker: &Marker) -> String {
        match self.offset.saturating_sub(marker.offset) {
            _ if marker.id != self.id => "the import follows another server".to_owned(),
            0 => "the import has yet to compare keys that were written".to_owned(),
            bytes => format!("the import has yet to replay {bytes} bytes of writes"),
        }
    }
}

impl<'a> Following<'a> {
    /// Opens the cluster, if the server is paused and has the same data. It finishes a cut-over
    /// that was interrupted.
    ///
    /// # Errors
    /// If the server takes writes, the data differs, or either side is out of reach.
    pub fn cut_over(&self) -> Result<CutOver, Fatal> {
        let loading = self.loading()?;
        let ending = match &loading {
            Some(loading) => Ending::of(self.cluster, loading)?,
            None => Some(Ending::read(self.cluster)?.ok_or_else(not_following)?),
        };
        let mut query = Query::open(self.server).map_err(|fatal| Fatal {
            fix: format!("{}. A CLIENT PAUSE must end in WRITE, or it holds up logins", fatal.fix),
            ..fatal
        })?;
        let mut failover = FailoverWatch::new(self.options.accepts_gone_replicas);
        failover.look(&mut query)?;
        let pause = Pause::require(&mut query)?;
        let Sighting { id, offset, .. } = failover.look(&mut query)?;
        let end = End { id, offset };
        let marker = match ending {
            Some(ending) => ending.sealed,
            None => {
                self.require_same_time(&mut query)?;
                require_room(self.cluster)?;
                self.wait_for(&end, &pause, &mut query)?
            }
        };
        failover.expect(&marker.replicas);
        failover.look(&mut query)?;
        let mut done = CutOver {
            writes: marker.writes,
            copied: marker.differences,
            databases: marker.databases.chosen().collect(),
            resumed: true,
            ..CutOver::default()
        };
        let Some(loading) = self.loading()? else {
            return self.require_no_writes_since(&marker, &end).map(|()| done);
        };
        let mut hold = Hold::share(self.cluster, loading);
        let mut pair = Pair::new(query, hold.link()?, marker.databases.clone())?;
        let sealed = Marker { stage: Stage::Sealed, large_keys: Vec::new(), ..marker.clone() };
        if marker.stage == Stage::Sealed {
            self.require_no_writes_since(&marker, &end)?;
        } else {
            let transactions = Transactions::new(&hold);
            let mut check = Check { transactions, pause: &pause, marker: &marker };
            (done.keys, done.compared) = check.compare(&mut pair, self.options.compare_all)?;
            done.resumed = false;
            require_room(self.cluster)?;
            failover.look(&mut pair.query)?;
            let mut seal = Commands::default();
            seal.push(0, &[b"SET", &check.transactions.names.marker, &sealed.encode()]);
            check.write(&mut pair, seal)?;
        }
        let started_ms = hold.loading.started_ms;
        self.open(&mut hold, sealed, &mut || {
            pause.confirm(&mut pair.query)?;
            failover.look(&mut pair.query).map(drop)
        })?;
        // A follower that runs removes it by itself.
        if let Some(spool) = self.options.spool.exists().then(|| self.open_spool().ok()).flatten()
            && spool.label().load.is_none_or(|it| it == started_ms)
        {
            spool.remove();
        }
        Ok(done)
    }

    fn loading(&self) -> Result<Option<Loading>, Fatal> {
        match self.cluster.newest_configuration()?.loading {
            Some(loading) if loading.source != SOURCE => Err(not_following()),
            loading => Ok(loading),
        }
    }

    /// Returns the marker once it has reached the end and all its keys are compared, or is sealed.
    fn wait_for(
        &self,
        end: &End,
        pause: &Pause<'_>,
        query: &mut Query<'_>,
    ) -> Result<Marker, Fatal> {
        let (mut retry, mut last) = (Retry::within(TIMEOUT), None);
        let wait = self.cluster.wait();
        loop {
            let hold = Hold::share(self.cluster, self.loading()?.ok_or_else(not_following)?);
            let marker = match self.watch(&hold, end, last.is_none(), &wait) {
                // A follower that begins again takes a new id.
                Err(fatal) if fatal.what == DISPLACED && retry.pause() => continue,
                marker => marker?,
            };
            if marker.stage == Stage::Sealed || end.is_compared(&marker) {
                return Ok(marker);
            }
            pause.confirm(query)?;
            if last.replace(advance(&marker)) != Some(advance(&marker)) {
                retry.renew();
            }
            match self.replay_to(end, hold.loading) {
                Err(fatal) if ![IN_USE, ANOTHER_RUNS].contains(&&*fatal.what) => return Err(fatal),
                Err(_) if !retry.pause() => {
                    let cause = end.rest(&marker);
                    let fix = "see what the import with --follow says, and check --from";
                    return Err(Fatal::failed("the import does not catch up", cause, fix));
                }
                _ => {}
            }
        }
    }

    /// Reads the marker until all is compared or it stands still.
    fn watch(
        &self,
        hold: &Hold<'_>,
        end: &End,
        is_first: bool,
        wait: &Wait<'_>,
    ) -> Result<Marker, Fatal> {
        let (mut link, names) = (hold.link()?, Names::of(hold));
        let mut last: Option<((u64, u64), Instant)> = None;
        loop {
            let Some(marker) = Marker::of(link.call(0, &[b"GET", &names.marker])?)? else {
                let fix = "send the server CLIENT UNPAUSE, and wait until --follow has caught up";
                return Err(Fatal::failed("the dump is still being loaded", "", fix));
            };
            if self.options.databases != DatabaseMap::default() {
                self.require_databases(&marker.databases)?;
            }
            wait.note(&end.rest(&marker));
            match last {
                _ if marker.stage == Stage::Sealed || end.is_compared(&marker) => {
                    return Ok(marker);
                }
                Some((seen, at)) if seen == advance(&marker) && at.elapsed() >= STALL => {
                    return Ok(marker);
                }
                Some((seen, _)) if seen == advance(&marker) => {}
                Some(((offset, _), _)) => {
                    self.progress.advance(marker.offset.saturating_sub(offset));
                    last = Some((advance(&marker), Instant::now()));
                }
                None => {
                    if is_first {
                        self.progress.begin("waiting", end.offset.saturating_sub(marker.offset));
                    }
                    last = Some((advance(&marker), Instant::now()));
                }
            }
            std::thread::sleep(POLL);
        }
    }

    /// Does the work of the follower, unless one runs.
    fn replay_to(&self, end: &End, loading: Loading) -> Result<(), Fatal> {
        let spool = self.open_spool()?;
        let outcome = self.take_over(&spool, loading).and_then(|hold| {
            let marker = Marker::read(&hold)?.ok_or_else(not_following)?;
            self.resume(&spool, &hold, marker, Some(&|marker| end.is_compared(marker)))
        });
        if spool.label().load.is_none() {
            spool.remove();
        }
        outcome
    }

    /// The pause may have ended and begun again since an earlier attempt has compared the data.
    fn require_no_writes_since(&self, sealed: &Marker, end: &End) -> Result<(), Fatal> {
        let count = end.offset.saturating_sub(sealed.offset);
        let has_only_pings = || {
            let writes = writes_behind(self.primary(), (&sealed.id, sealed.offset), count)?;
            let (mut parser, mut batch) = (RequestParser::new(NO_LIMITS), Batch::behind(sealed));
            let mut rest = &writes[..];
            while let Some(consumed) = add_next(&mut parser, rest, &mut Vec::new(), &mut batch)? {
                rest = &rest[consumed..];
            }
            Ok::<_, Fatal>(batch.next.writes == sealed.writes)
        };
        if end.is_reached(sealed) || (count <= PING_BYTES_MAX && has_only_pings()?) {
            return Ok(());
        }
        let fix = match self.loading()? {
            Some(_) => format!("send it CLIENT UNPAUSE, and {RESTART_FIX}"),
            None => "the cluster is open, and lacks those writes".to_owned(),
        };
        Err(Fatal::failed(format!("{} has taken writes since the cut-over", self.server), "", fix))
    }

    /// Each step can be repeated, and the marker or the [`Ending`] says that the data was equal.
    fn open(
        &self,
        hold: &mut Hold<'a>,
        sealed: Marker,
        confirm_pause: &mut dyn FnMut() -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        hold.set_expiry_held(false)?;
        // Or a heartbeat of the follower could overwrite the ending.
        hold.displace_others()?;
        // The progress has little room.
        let (databases, mut room) = (sealed.databases.without_numbers(), REPLICAS_BYTES_MAX);
        let fits = |it: &String| room.checked_sub(it.len() + 3).map(|rest| room = rest).is_some();
        let replicas = sealed.replicas.into_iter().filter(fits).collect();
        let sealed = Marker { databases, replicas, ..sealed };
        let ending = Ending { started_ms: hold.loading.started_ms, sealed };
        let json = serde_json::to_vec(&ending).expect("plain fields become JSON");
        let (mut link, names) = (hold.link()?, Names::of(hold));
        for command in [&[b"KV.LOAD", &b"PROGRESS"[..], &json][..], &names.command(b"DEL")] {
            if let error @ Reply::Error(_) = link.call(0, command)? {
                return Err(unexpected("cannot end the import", error));
            }
        }
        confirm_pause()?;
        hold.end()?;
        confirm_pause().map_err(|fatal| Fatal {
            cause: "the cluster is open, and may lack the last writes".to_owned(),
            ..fatal
        })
    }
}

/// The comparison at one marker.
struct Check<'a> {
    transactions: Transactions<'a>,
    pause: &'a Pause<'a>,
    marker: &'a Marker,
}

impl Check<'_> {
    /// Returns the number of keys, and of those that the sample has compared.
    fn compare(&mut self, pair: &mut Pair<'_>, compares_all: bool) -> Result<(u64, u64), Fatal> {
        let outcome = self.compare_paused(pair, compares_all);
        // Once the pause has ended, a difference means nothing.
        self.pause.confirm(&mut pair.query).and(outcome)
    }

    fn compare_paused(
        &mut self,
        pair: &mut Pair<'_>,
        compares_all: bool,
    ) -> Result<(u64, u64), Fatal> {
        let (hold, names) = (self.transactions.hold, Names::of(self.transactions.hold));
        if let Some(count) = hold.shards_that_differ(true)? {
            return Err(differs(format!("{count} shards have let keys expire")));
        }
        if pair.terms.tells_times {
            copy_libraries(&mut pair.query, &mut pair.link)?;
        }
        let mut cursor = Some(b"0".to_vec());
        while let Some(from) = cursor {
            let (next, keys) = pair.members(&names.to_copy, &from)?;
            groups::copy(pair, &keys, &mut |pair, commands| self.write(pair, commands))?;
            cursor = Some(next).filter(|it| it != b"0");
        }
        pair.terms.compares_groups = true;
        let keys = pair.compare_counts(&names)?;
        let (mut agenda, began) = (Agenda::new(), Instant::now());
        agenda.put_first(self.marker.large_keys.clone());
        while agenda.len() > 0 && !compares_all && began.elapsed() < LARGE_TIME {
            require_equal(pair, &mut agenda)?;
        }
        let (mut agenda, began) = (Agenda::new(), Instant::now());
        let (mut scan, mut compared) = (Scan::begin(pair)?, 0);
        while agenda.len() > 0 || !scan.is_over() {
            if agenda.len() == 0 {
                agenda.put_first(scan.next(&mut pair.query)?);
            }
            let outcome = require_equal(pair, &mut agenda)?;
            compared += outcome.equal.len();
            if !compares_all {
                // One page of a large key is enough for a sample.
                compared += outcome.unfinished.iter().filter_map(|it| agenda.remove(it)).count();
                if compared > 0 && began.elapsed() >= SAMPLE_TIME {
                    break;
                }
            }
        }
        Ok((keys, compared as u64))
    }

    /// Commits idempotent commands that were made from what the server has at the marker.
    fn write(&mut self, pair: &mut Pair<'_>, commands: Commands) -> Result<(), Fatal> {
        const WHAT: &str = "cannot complete the data";
        if commands.count() == 0 {
            return Ok(());
        }
        self.pause.confirm(&mut pair.query)?;
        let (writes, retry) = (self.marker.writes, Retry::within(TIMEOUT));
        let wait = self.transactions.hold.cluster.wait();
        loop {
            // A ping of the server moves the offset, and changes nothing.
            let is_expected = |it: &Marker| it.writes == writes && it.is_compared();
            match self.transactions.attempt(is_expected, &commands)? {
                Attempt::Committed(replies) => {
                    let Some((command, text)) = commands.first_error(&replies) else {
                        return Ok(());
                    };
                    return Err(Fatal::failed(WHAT, format!("{command}: {text}"), ""));
                }
                Attempt::Moved(_) => {
                    self.pause.confirm(&mut pair.query)?;
                    return Err(Fatal::failed(
                        WHAT,
                        "the paused server has sent writes, or a key has differed",
                        "try again",
                    ));
                }
                Attempt::Refused(cause) => return Err(Fatal::failed(WHAT, cause, "")),
                Attempt::Unknown(fatal) if retry.pause() => wait.note(&fatal.cause),
                Attempt::Unknown(fatal) => return Err(fatal),
            }
        }
    }
}

/// Compares the first keys of the agenda. No write explains a difference, so other keys may have
/// one too.
fn require_equal(pair: &mut Pair<'_>, agenda: &mut Agenda) -> Result<Outcome, Fatal> {
    let outcome = Round::begin(pair, agenda)?.end(pair, agenda, &mut |_| false)?;
    match outcome.differences.first() {
        Some((key, what)) => Err(key_differs(key, what.text())),
        None => Ok(outcome),
    }
}

/// It changes as long as the follower gets on.
const fn advance(marker: &Marker) -> (u64, u64) {
    (marker.offset, marker.rounds)
}

fn not_following() -> Fatal {
    let fix = "begin one with --follow in place of --cutover, and check --endpoints";
    Fatal::failed("no import into this cluster follows a server", "", fix)
}
