//! Ends an import that follows: waits for a paused server's last write, compares, and opens the
//! cluster. Until the marker is sealed a failure costs nothing, and the follower goes on.

use std::time::{Duration, Instant};

use coracle_control::Loading;
use coracle_dial::{Info, Retry};
use coracle_engine::Reply;
use coracle_net::resp::RequestParser;
use coracle_setup::fatal::Fatal;

use super::batch::Batch;
use super::compare::{Pair, about, differs, key_differs};
use super::follower::{Ending, Following, SOURCE};
use super::groups;
use super::marker::{Attempt, Commands, Key, Marker, NO_LIMITS, Names, Stage, Transactions};
use super::pause::Pause;
use super::receive::{RESTART_FIX, writes_behind};
use super::replay::{add_next, copy_libraries, require_sound};
use super::spool::IN_USE;
use crate::DatabaseMap;
use crate::load::hold::{ANOTHER_RUNS, Hold};
use crate::load::link::{DISPLACED, TIMEOUT, unexpected};
use crate::redis::query::{Expiry, Query, bytes, version};

const POLL: Duration = Duration::from_millis(5);
/// If the marker stands still for so long, the cut-over tries to replay by itself.
const STALL: Duration = Duration::from_millis(300);
/// How long further keys are compared, after a page of each database.
const SAMPLE_TIME: Duration = Duration::from_millis(400);
/// Larger values are compared by their length and ends: in a sample, and when all keys are.
const WHOLE_BYTES_MAX: [u64; 2] = [64 << 10, 256 << 20];
/// More than the pings of a day.
const PING_BYTES_MAX: u64 = 1 << 20;

/// What a cut-over has found.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct CutOver {
    /// The keys that both sides have.
    pub keys: u64,
    /// Those whose values it has compared.
    pub compared: u64,
    /// The writes that were replayed.
    pub writes: u64,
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
        let pause = Pause::require(&mut query)?;
        let info = query.info("default")?;
        let end = self.end_of(&info)?;
        let marker = match ending {
            Some(ending) => ending.sealed,
            None => self.wait_for(&end, &pause, &mut query)?,
        };
        let mut done = CutOver { writes: marker.writes, resumed: true, ..CutOver::default() };
        let Some(loading) = self.loading()? else {
            return self.require_no_writes_since(&marker, &end).map(|()| done);
        };
        let mut hold = Hold::share(self.cluster, loading);
        let (databases, link) = (marker.databases.clone(), hold.link()?);
        let mut pair = Pair { query, link, databases, tells_times: version(&info) >= Some((7, 0)) };
        let sealed = Marker { stage: Stage::Sealed, last_keys: Vec::new(), ..marker.clone() };
        if marker.stage == Stage::Sealed {
            self.require_no_writes_since(&marker, &end)?;
        } else {
            let transactions = Transactions::new(&hold);
            let mut check = Check { transactions, pause: &pause, marker: &marker };
            done = check.compare(&mut pair, self.options.compare_all)?;
            let mut seal = Commands::default();
            seal.push(0, &[b"SET", &check.transactions.names.marker, &sealed.encode()]);
            check.write(&mut pair, seal)?;
        }
        let started_ms = hold.loading.started_ms;
        self.open(&mut hold, sealed, &mut || pause.confirm(&mut pair.query))?;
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

    fn end_of(&self, info: &Info) -> Result<End, Fatal> {
        if info.text("role") != Some("master") {
            let what = format!("{} is a replica, so its pause stops no writes", self.server);
            return Err(Fatal::failed(what, "", "pause its primary, and name that with --from"));
        }
        let (id, offset) = (info.text("master_replid"), info.get("master_repl_offset"));
        let end = id.zip(offset).map(|(id, offset)| End { id: id.to_owned(), offset });
        end.ok_or_else(|| Fatal::failed(format!("{} has no offset", self.server), "", ""))
    }

    /// Returns the marker once it has reached the end, or is sealed.
    fn wait_for(
        &self,
        end: &End,
        pause: &Pause<'_>,
        query: &mut Query<'_>,
    ) -> Result<Marker, Fatal> {
        let (mut retry, mut last) = (Retry::within(TIMEOUT), None);
        loop {
            let hold = Hold::share(self.cluster, self.loading()?.ok_or_else(not_following)?);
            let marker = match self.watch(&hold, end, last.is_none()) {
                // A follower that begins again takes a new id.
                Err(fatal) if fatal.what == DISPLACED && retry.pause() => continue,
                marker => marker?,
            };
            if marker.stage == Stage::Sealed || end.is_reached(&marker) {
                return Ok(marker);
            }
            pause.confirm(query)?;
            if last.replace(marker.offset) != Some(marker.offset) {
                retry.renew();
            }
            match self.replay_to(end, hold.loading) {
                Err(fatal) if ![IN_USE, ANOTHER_RUNS].contains(&&*fatal.what) => return Err(fatal),
                Err(_) if !retry.pause() => {
                    let cause = match marker.id == end.id {
                        true => format!("it stays {} bytes behind", end.offset - marker.offset),
                        false => "it follows another server".to_owned(),
                    };
                    let fix = "see what the import with --follow says, and check --from";
                    return Err(Fatal::failed("the import does not catch up", cause, fix));
                }
                _ => {}
            }
        }
    }

    /// Reads the marker until it has reached the end or stands still.
    fn watch(&self, hold: &Hold<'_>, end: &End, is_first: bool) -> Result<Marker, Fatal> {
        let (mut link, names) = (hold.link()?, Names::of(hold));
        let mut last: Option<(u64, Instant)> = None;
        loop {
            let Some(marker) = Marker::of(link.call(0, &[b"GET", &names.marker])?)? else {
                let fix = "send the server CLIENT UNPAUSE, and wait until --follow has caught up";
                return Err(Fatal::failed("the dump is still being loaded", "", fix));
            };
            if self.options.databases != DatabaseMap::default() {
                self.require_databases(&marker.databases)?;
            }
            match last {
                _ if require_sound(&marker)? == &Stage::Sealed => return Ok(marker),
                _ if end.is_reached(&marker) => return Ok(marker),
                Some((offset, at)) if offset == marker.offset && at.elapsed() >= STALL => {
                    return Ok(marker);
                }
                Some((offset, _)) if offset == marker.offset => {}
                Some((offset, _)) => {
                    self.progress.advance(marker.offset.saturating_sub(offset));
                    last = Some((marker.offset, Instant::now()));
                }
                None => {
                    if is_first {
                        self.progress.begin("waiting", end.offset.saturating_sub(marker.offset));
                    }
                    last = Some((marker.offset, Instant::now()));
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
            self.resume(&spool, &hold, marker, &|marker| end.is_reached(marker))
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
        // The progress has little room, and a later attempt may take any write for a difference.
        let sealed = Marker { databases: DatabaseMap::default(), ..sealed };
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
            cause: "the cluster is open, and may lack the server's last writes".to_owned(),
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
    fn compare(&mut self, pair: &mut Pair<'_>, compares_all: bool) -> Result<CutOver, Fatal> {
        let outcome = self.compare_paused(pair, compares_all);
        // Once the pause has ended, a difference means nothing.
        self.pause.confirm(&mut pair.query).and(outcome)
    }

    fn compare_paused(
        &mut self,
        pair: &mut Pair<'_>,
        compares_all: bool,
    ) -> Result<CutOver, Fatal> {
        let (hold, names) = (self.transactions.hold, Names::of(self.transactions.hold));
        if let Some(count) = hold.shards_that_differ(true)? {
            return Err(differs(format!("{count} shards have let keys expire")));
        }
        if pair.tells_times {
            copy_libraries(&mut pair.query, &mut pair.link)?;
        }
        each_page(pair, &names.to_copy, |pair, keys| self.copy(pair, keys))?;
        let counts = pair.compare_counts(&names)?;
        let whole_bytes_max = WHOLE_BYTES_MAX[usize::from(compares_all)];
        let require_equal = |pair: &mut Pair<'_>, keys: &[Key]| {
            let differences = pair.differences(keys, whole_bytes_max)?;
            differences.first().map_or(Ok(()), |(key, what)| Err(key_differs(key, what)))
        };
        require_equal(pair, &self.marker.last_keys)?;
        each_page(pair, &names.to_compare, require_equal)?;
        let (began, mut compared) = (Instant::now(), 0);
        let mut cursors: Vec<_> = counts.keys().map(|&it| (it, b"0".to_vec())).collect();
        while !cursors.is_empty()
            && (compares_all || compared == 0 || began.elapsed() < SAMPLE_TIME)
        {
            for (database, cursor) in std::mem::take(&mut cursors) {
                let (cursor, keys) = pair.scan(database, &cursor)?;
                require_equal(pair, &keys)?;
                compared += keys.len() as u64;
                cursors.extend((cursor != b"0").then_some((database, cursor)));
            }
        }
        let keys = counts.values().sum();
        Ok(CutOver { keys, compared, writes: self.marker.writes, resumed: false })
    }

    /// Makes the keys equal that replication may have left otherwise.
    fn copy(&mut self, pair: &mut Pair<'_>, keys: &[Key]) -> Result<(), Fatal> {
        let others = groups::copy(pair, keys, &mut |pair, commands| self.write(pair, commands))?;
        for (key, _) in pair.differences(&others, u64::MAX)? {
            let key = [key];
            let value = pair.query.ask(&about(&key, &[b"DUMP"]))?;
            let (name, target) = (&key[0].name[..], pair.target(key[0].database));
            let mut commands = Commands::default();
            match (bytes(&value[0]), pair.expiries(&key)?[0]) {
                (None, _) | (_, Expiry::Gone) => commands.push(target, &[b"DEL", name]),
                (Some(value), expiry) => {
                    let at = if let Expiry::At(at) = expiry { at } else { 0 }.to_string();
                    let args: [&[u8]; 6] =
                        [b"RESTORE", name, at.as_bytes(), value, b"ABSTTL", b"REPLACE"];
                    commands.push(target, &args);
                }
            }
            self.write(pair, commands)?;
        }
        Ok(())
    }

    /// Commits idempotent commands that were made from what the server has at the marker.
    fn write(&mut self, pair: &mut Pair<'_>, commands: Commands) -> Result<(), Fatal> {
        const WHAT: &str = "cannot complete the data";
        if commands.count() == 0 {
            return Ok(());
        }
        self.pause.confirm(&mut pair.query)?;
        let (writes, retry) = (self.marker.writes, Retry::within(TIMEOUT));
        loop {
            // A ping of the server moves the offset, and changes nothing.
            match self.transactions.attempt(|it| it.writes == writes, &commands)? {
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
                        "the paused server has sent writes",
                        "try again",
                    ));
                }
                Attempt::Refused(cause) => return Err(Fatal::failed(WHAT, cause, "")),
                Attempt::Unknown(_) if retry.pause() => {}
                Attempt::Unknown(fatal) => return Err(fatal),
            }
        }
    }
}

/// Passes the members of one of the import's sets to `take`.
fn each_page(
    pair: &mut Pair<'_>,
    set: &[u8],
    mut take: impl FnMut(&mut Pair<'_>, &[Key]) -> Result<(), Fatal>,
) -> Result<(), Fatal> {
    let mut cursor = b"0".to_vec();
    loop {
        let (next, keys) = pair.members(set, &cursor)?;
        take(pair, &keys)?;
        if next == b"0" {
            return Ok(());
        }
        cursor = next;
    }
}

fn not_following() -> Fatal {
    let fix = "begin one with --follow in place of --cutover, and check --endpoints";
    Fatal::failed("no import into this cluster follows a server", "", fix)
}
