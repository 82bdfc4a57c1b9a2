//! The follower as a replica: it gets a dump and all later writes with `PSYNC`, into the spool.

use std::fs::File;
use std::io::{self, BufRead as _, ErrorKind, Read as _};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use coracle_dial::{DialError, Info};
use coracle_setup::fatal::Fatal;

use super::lookout::Sighting;
use super::spool::{CHUNK_BYTES_MAX, Spool, Writer};
use crate::Progress;
use crate::redis::fetch::{Link, SILENCE_MAX};
use crate::redis::query::Query;
use crate::redis::server::Server;

/// The fix of every error after which the cluster cannot become equal to the server.
pub(super) const RESTART_FIX: &str = "begin again with --follow --restart";
/// How long the server may be out of reach.
const OUTAGE_MAX: Duration = Duration::from_secs(600);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// How long a read waits before the thread looks around.
const READ_TIMEOUT: Duration = Duration::from_millis(100);
/// A server drops a replica that is silent for its `repl-timeout`.
const ACK_INTERVAL: Duration = Duration::from_secs(1);

/// A server, with its name for `PSYNC`.
#[derive(Clone, Copy)]
pub(super) struct Primary<'a> {
    pub(super) server: &'a Server,
    pub(super) psync: &'a str,
}

/// Why there is no connection.
pub(super) enum Outage {
    /// Another attempt may succeed.
    Passing(Fatal),
    Final(Fatal),
}

impl Outage {
    pub(super) fn into_fatal(self) -> Fatal {
        let (Self::Passing(fatal) | Self::Final(fatal)) = self;
        fatal
    }
}

impl<'a> Primary<'a> {
    /// Writes a new dump to `file`. Returns the connection on which the later writes follow, the
    /// replication id, and the offset of the dump.
    pub(super) fn fetch(
        self,
        file: &File,
        unwritable: &dyn Fn(io::Error) -> Fatal,
        progress: &dyn Progress,
    ) -> Result<(Link<'a>, String, u64), Fatal> {
        progress.begin("fetching", 0);
        let (mut link, reply) = self.psync("?", "-1").map_err(Outage::into_fatal)?;
        if reply.starts_with('$') {
            let cause = "it answers as to SYNC, which Redis does after rename-command PSYNC";
            let fix = "remove that directive, or stop the writers and import without --follow";
            return Err(Fatal::failed(format!("{} tells no offset", self.server), cause, fix));
        }
        let position = reply.strip_prefix("+FULLRESYNC ").and_then(|it| it.split_once(' '));
        let position = position.and_then(|(id, offset)| Some((id, offset.parse().ok()?)));
        let (id, offset) = position.ok_or_else(|| link.foreign())?;
        let end = link.line().and_then(|line| link.end_of(&line))?;
        link.receive(&end, file, unwritable, progress)?;
        Ok((link, id.to_owned(), offset))
    }

    /// Asks for the writes behind `offset`. Returns their connection, the server's current id, and
    /// the offset that it has reached.
    pub(super) fn resume(self, id: &str, offset: u64) -> Result<(Link<'a>, String, u64), Outage> {
        let mut query = Query::try_open(self.server).map_err(|error| match error {
            DialError::Unreachable(_) => Outage::Passing(self.server.explain(error)),
            DialError::Refused { .. } => Outage::Final(self.server.explain(error)),
        })?;
        // A server that cannot continue would fork for a dump.
        let info = query.info("replication").map_err(Outage::Passing)?;
        if let Some(cause) = why_not_continued(&info, id, offset) {
            let is_loading = query.info("persistence").is_ok_and(|it| it.get("loading") == Some(1));
            let kind = if is_loading { Outage::Passing } else { Outage::Final };
            return Err(kind(self.cannot_continue(cause)));
        }
        let (link, reply) = self.psync(id, &(offset + 1).to_string())?;
        let Some(new_id) = reply.strip_prefix("+CONTINUE").map(str::trim) else {
            return Err(Outage::Final(self.cannot_continue("it offers only a new dump")));
        };
        let id = if new_id.is_empty() { id } else { new_id };
        Ok((link, id.to_owned(), info.get("master_repl_offset").unwrap_or(0)))
    }

    fn psync(self, id: &str, from: &str) -> Result<(Link<'a>, String), Outage> {
        let ask = || {
            let mut link = Link::open(self.server)?;
            // With it, a server that has replaced its primary continues under a new id.
            link.announce(("capa", "psync2"))?;
            let reply = link.call(&[self.psync.as_bytes(), id.as_bytes(), from.as_bytes()])?;
            Ok((link, reply))
        };
        let (link, reply) = ask().map_err(Outage::Passing)?;
        let Some(error) = reply.strip_prefix('-') else { return Ok((link, reply)) };
        let fix = "use a user with +psync and +replconf. If the service has renamed PSYNC, give \
                   that name with --psync-command. If it forbids it, stop the writers and import \
                   the dump file of a backup";
        let fatal = Fatal::failed(format!("{} takes no replica", self.server), error, fix);
        let is_passing = ["LOADING", "NOMASTERLINK", "BUSY"].iter().any(|it| error.starts_with(it));
        Err(if is_passing { Outage::Passing(fatal) } else { Outage::Final(fatal) })
    }

    fn cannot_continue(self, cause: &str) -> Fatal {
        Fatal::failed(format!("{} cannot send the missing writes", self.server), cause, RESTART_FIX)
    }
}

/// Why a server with this `INFO replication` cannot send the writes behind `offset` of `id`.
pub(super) fn why_not_continued(info: &Info, id: &str, offset: u64) -> Option<&'static str> {
    let number = |name| info.get::<u64>(name).unwrap_or(0);
    let is_successor = info.text("master_replid2") == Some(id);
    if info.text("master_replid") != Some(id) && !is_successor {
        Some("it is another server, has restarted, or has dropped its backlog (repl-backlog-ttl)")
    } else if is_successor && offset >= number("second_repl_offset") {
        Some("it has replaced the server that was followed, and lacks the last writes of that one")
    } else if offset + 1 < number("repl_backlog_first_byte_offset") {
        Some("more was written meanwhile than its backlog holds; raise repl-backlog-size")
    } else {
        None
    }
}

/// What the receiving thread, the lookout and the replay tell each other.
#[derive(Default)]
pub(super) struct Reception {
    /// The replay has ended.
    pub(super) is_over: AtomicBool,
    pub(super) is_receiving: AtomicBool,
    /// An offset that the server has reached, at most a second ago.
    pub(super) known_offset: AtomicU64,
    /// `None` if the server has not answered.
    pub(super) sighting: Mutex<Option<Sighting>>,
    /// The server has too few replicas for `min-replicas-to-write`, and would count the import.
    pub(super) holds_back: AtomicBool,
    /// A cut-over has found the server paused, so it takes no writes in any case.
    pub(super) is_paused: bool,
    /// Why nothing more will arrive.
    pub(super) failure: OnceLock<Fatal>,
}

impl Reception {
    pub(super) fn sighting(&self) -> Option<Sighting> {
        self.sighting.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

pub(super) struct Receiver<'a> {
    pub(super) primary: Primary<'a>,
    pub(super) spool: &'a Spool,
    pub(super) reception: &'a Reception,
    pub(super) progress: &'a dyn Progress,
}

impl<'a> Receiver<'a> {
    /// Receives until the replay ends. `link` is the connection that has brought the dump.
    pub(super) fn run(&self, mut link: Option<Link<'a>>) {
        let mut receive = || {
            let mut writer = self.spool.writer()?;
            loop {
                let follows_dump = link.is_some();
                let Some(link) = link.take().map_or_else(|| self.reconnect(), |it| Ok(Some(it)))?
                else {
                    return Ok(());
                };
                let broken = self.receive(link, follows_dump, &mut writer);
                self.reception.is_receiving.store(false, Relaxed);
                let Some(why) = broken? else { return Ok(()) };
                let server = self.primary.server;
                self.progress.warn(&format!("lost {server}: {why}; connecting again"));
            }
        };
        if let Err(fatal) = receive() {
            let _ = self.reception.failure.set(fatal);
        }
    }

    /// `None` if the replay ends first.
    fn reconnect(&self) -> Result<Option<Link<'a>>, Fatal> {
        let (mut began, mut has_warned, old_id) = (Instant::now(), false, self.spool.label().id);
        while !self.reception.is_over.load(Relaxed) {
            if self.reception.holds_back.load(Relaxed) {
                std::thread::sleep(RECONNECT_PAUSE);
                began = Instant::now();
                continue;
            }
            match self.primary.resume(&old_id, self.spool.end()) {
                Ok((link, id, offset)) => {
                    if id != old_id {
                        self.spool.relabel(|label| label.id = id)?;
                    }
                    self.reception.known_offset.store(offset, Relaxed);
                    return Ok(Some(link));
                }
                Err(Outage::Passing(Fatal { what, cause, .. })) if began.elapsed() < OUTAGE_MAX => {
                    if !std::mem::replace(&mut has_warned, true) {
                        self.progress.warn(&format!("{what}: {cause}; trying again"));
                    }
                    std::thread::sleep(RECONNECT_PAUSE);
                }
                Err(outage) => return Err(outage.into_fatal()),
            }
        }
        Ok(None)
    }

    /// Returns why the connection broke; `None` if the replay has ended.
    fn receive(
        &self,
        mut link: Link<'_>,
        mut follows_dump: bool,
        writer: &mut Writer<'_>,
    ) -> Result<Option<io::Error>, Fatal> {
        if let Err(error) = link.stream.get_ref().socket().set_read_timeout(Some(READ_TIMEOUT)) {
            return Ok(Some(error));
        }
        let (mut heard_at, mut has_warned) = (Instant::now(), false);
        // A server that has sent a dump without a length waits for the first acknowledgement.
        let mut acknowledged_at: Option<Instant> = None;
        while !self.reception.is_over.load(Relaxed) {
            let holds_back = self.reception.holds_back.load(Relaxed);
            if acknowledged_at.is_none_or(|at| at.elapsed() >= ACK_INTERVAL && !holds_back) {
                // With any other offset `WAIT` would count it, and `FAILOVER` could choose it.
                if let Err(error) = link.send(&[b"REPLCONF", b"ACK", b"0"]) {
                    return Ok(Some(error));
                }
                acknowledged_at = Some(Instant::now());
                writer.sync()?;
            }
            let is_full = self.spool.is_full();
            self.reception.is_receiving.store(!is_full, Relaxed);
            if is_full {
                if !std::mem::replace(&mut has_warned, true) {
                    self.progress.warn(
                        "the spool is full, so writes wait in the server, up to its \
                         client-output-buffer-limit; --spool-size makes more room",
                    );
                }
                std::thread::sleep(READ_TIMEOUT / 10);
                heard_at = Instant::now();
                continue;
            }
            let bytes = match link.stream.fill_buf() {
                Ok([]) => return Ok(Some(io::Error::other("it has closed the connection"))),
                Ok(bytes) => &bytes[..bytes.len().min(CHUNK_BYTES_MAX)],
                Err(it) if !matches!(it.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    return Ok(Some(it));
                }
                Err(_) if heard_at.elapsed() < SILENCE_MAX => continue,
                Err(_) => return Ok(Some(io::Error::other("it has been silent for a minute"))),
            };
            // The newlines that Redis up to 7.0.4 may send behind a dump count in no offset.
            let writes = if follows_dump { bytes.trim_ascii_start() } else { bytes };
            if !writes.is_empty() {
                follows_dump = false;
                writer.append(writes)?;
            }
            let count = bytes.len();
            link.stream.consume(count);
            heard_at = Instant::now();
        }
        Ok(None)
    }
}

/// Reads the `count` bytes that follow `offset` in the server's writes.
pub(super) fn writes_behind(
    primary: Primary<'_>,
    (id, offset): (&str, u64),
    count: u64,
) -> Result<Vec<u8>, Fatal> {
    let (link, ..) = primary.resume(id, offset).map_err(Outage::into_fatal)?;
    let mut bytes = vec![0; count as usize];
    let read = link.stream.take(count).read_exact(&mut bytes);
    read.map(|()| bytes).map_err(|error| primary.server.explain(error.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_continues_its_own_history_and_that_of_its_predecessor() {
        let info = Info::new(
            b"master_replid:new\nmaster_replid2:old\nsecond_repl_offset:501\n\
              repl_backlog_first_byte_offset:101",
        );
        let cases = [
            ("new", 900, ""),
            ("new", 100, ""),
            ("new", 99, "more was written"),
            ("old", 500, ""),
            ("old", 501, "it has replaced"),
            ("other", 500, "it is another"),
        ];
        for (id, offset, want) in cases {
            let why = why_not_continued(&info, id, offset).unwrap_or_default();
            assert!(why.starts_with(want) && why.is_empty() == want.is_empty(), "{id} {offset}");
        }
    }
}
