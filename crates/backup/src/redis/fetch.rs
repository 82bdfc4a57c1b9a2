//! Gets the dump of a running server, as a new replica does.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::time::Duration;

use coracle_dial::Info;
use coracle_net::resp::encode_request;
use coracle_setup::fatal::Fatal;
use coracle_tls::Stream;

use super::activity::Activity;
use super::dump::Dump;
use super::new_file::{NewFile, unwritable};
use super::server::{Server, origin};
use crate::{Cluster, LoadOptions, Progress};

/// The default `repl-timeout`. While a server prepares a dump, it sends a newline each second.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);
const LINE_BYTES_MAX: u64 = 4096;
const INFO_BYTES_MAX: u64 = 1 << 20;
const BUFFER_BYTES: usize = 256 << 10;
/// A dump that is sent while it is made has no length; random bytes precede and end it.
const MARK_BYTES: usize = 40;
/// The mark is looked for in so many of the last bytes.
const TAIL_BYTES: usize = 1024;

/// What a server says of itself. It says nothing to a user that may only fetch dumps.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Whether it is a node of a Redis Cluster.
    pub is_cluster: Option<bool>,
    /// The number of that cluster's shards.
    pub shards: Option<u64>,
    /// Whether it follows another server.
    pub is_replica: bool,
    /// Its counters of writes.
    pub activity: Option<Activity>,
}

/// Checks that `cluster` would take the dumps of `servers`. A dump costs its server a fork, and
/// its clients may be paused meanwhile.
///
/// # Errors
/// Those of [`load`](crate::load) with which it changes nothing.
pub fn check_before_fetch(
    cluster: &Cluster,
    servers: &[Server],
    options: &LoadOptions,
) -> Result<(), Fatal> {
    let origin = origin(servers.iter().map(|it| &*it.endpoint));
    crate::load::check(cluster, ("a new dump", Some(&origin)), options)
}

/// Has `server` make a dump, and saves it as `file`, or in a temporary file without a name. The
/// dump has all writes that the server had executed before this call. It is asked for only if
/// `accept` takes what the server says of itself.
///
/// # Errors
/// If the server refuses, the connection breaks or the disk is full. No file is left then.
pub fn fetch(
    server: &Server,
    file: Option<NewFile>,
    accept: &mut dyn FnMut(Identity) -> Result<(), Fatal>,
    progress: &dyn Progress,
) -> Result<Dump, Fatal> {
    let mut link = Link::open(server)?;
    let shards = link.info(&[b"CLUSTER", b"INFO"])?.get("cluster_size");
    let info = link.info(&[b"INFO", b"all"])?;
    let is_cluster = shards.map(|_| true).or(info.text("cluster_enabled").map(|it| it != "0"));
    let is_replica = info.text("role") == Some("slave");
    accept(Identity { is_cluster, shards, is_replica, activity: Activity::of(&info) })?;
    progress.begin("fetching", 0);
    let mut end = link.ask_for_dump()?;
    // A server that is writing a dump to its disk for another replica sends that one. The next dump
    // begins after its end, which is now.
    if matches!(end, End::Length(_)) && info.get("rdb_bgsave_in_progress") != Some(0) {
        if info.text("rdb_bgsave_in_progress").is_some() {
            progress.warn(&format!("{server} had begun a dump earlier; fetching a new one"));
        }
        drop(link);
        link = Link::open(server)?;
        end = link.ask_for_dump()?;
    }
    let (name, len, file) = match file {
        Some(new) => {
            let len =
                link.receive(&end, new.file(), &|it| unwritable(new.path(), &it), progress)?;
            (new.path().display().to_string(), len, new.publish()?)
        }
        None => {
            let failed = |error| unwritable(&std::env::temp_dir(), &error);
            let file = tempfile::tempfile().map_err(failed)?;
            (format!("the dump of {server}"), link.receive(&end, &file, &failed, progress)?, file)
        }
    };
    Ok(Dump { name, file, len, endpoint: Some(server.endpoint.clone()) })
}

/// How the end of a dump is found.
pub(super) enum End {
    Length(u64),
    Mark(String),
}

/// The connection of a replica.
pub(super) struct Link<'a> {
    server: &'a Server,
    pub(super) stream: BufReader<Stream>,
}

impl<'a> Link<'a> {
    pub(super) fn open(server: &'a Server) -> Result<Self, Fatal> {
        let stream = server.connect(SILENCE_MAX).map_err(|error| server.explain(error))?;
        Ok(Self { server, stream: BufReader::with_capacity(BUFFER_BYTES, stream) })
    }

    /// It has no fields if the server refuses.
    fn info(&mut self, args: &[&[u8]]) -> Result<Info, Fatal> {
        let reply = self.call(args)?;
        let Some(len) = reply.strip_prefix('$') else { return Ok(Info::default()) };
        let len = len.parse::<u64>().ok().filter(|&len| len <= INFO_BYTES_MAX);
        let mut info = vec![0; len.ok_or_else(|| self.foreign())? as usize + 2];
        let _wait = self.server.wait();
        self.stream.read_exact(&mut info).map_err(|error| self.broken(&error))?;
        Ok(Info::new(&info))
    }

    /// Returns when the server begins to send it.
    fn ask_for_dump(&mut self) -> Result<End, Fatal> {
        // Without `rdb-only` a server also queues its writes.
        self.announce(("rdb-only", "1"))?;
        let reply = self.call(&[b"SYNC"])?;
        if let Some(error) = reply.strip_prefix('-') {
            let fix = "use a user with +sync and +replconf, or import a dump file of that server";
            let what = format!("{} does not send its dump", self.server);
            return Err(Fatal::failed(what, error, fix));
        }
        self.end_of(&reply)
    }

    /// Says what this replica can do. A server that lacks an option refuses it, and works without.
    pub(super) fn announce(&mut self, option: (&str, &str)) -> Result<(), Fatal> {
        // Valkey 9 needs the version to send fields that expire.
        for (option, value) in [("capa", "eof"), option, ("version", "9.0.0")] {
            self.call(&[b"REPLCONF", option.as_bytes(), value.as_bytes()])?;
        }
        Ok(())
    }

    /// Reads the line that precedes a dump.
    pub(super) fn end_of(&self, reply: &str) -> Result<End, Fatal> {
        let mark = reply.strip_prefix("$EOF:").filter(|mark| mark.len() == MARK_BYTES);
        let len = || reply.strip_prefix('$')?.parse().ok().map(End::Length);
        mark.map(|mark| End::Mark(mark.to_owned())).or_else(len).ok_or_else(|| self.foreign())
    }

    /// Writes the dump to `file`. Returns its length.
    pub(super) fn receive(
        &mut self,
        end: &End,
        mut file: &File,
        unwritable: &dyn Fn(io::Error) -> Fatal,
        progress: &dyn Progress,
    ) -> Result<u64, Fatal> {
        let len = if let End::Length(len) = end { Some(*len) } else { None };
        progress.begin("fetching", len.unwrap_or(0));
        let (mut received, mut tail) = (0, Vec::<u8>::new());
        loop {
            // Redis 7.0 up to 7.0.4 may send newlines behind the mark. No server sends more before
            // the replica has acknowledged the dump.
            let before = tail.trim_ascii_end();
            match end {
                End::Length(len) if *len == received => return Ok(received),
                End::Mark(mark) if before.ends_with(mark.as_bytes()) => {
                    let len = received - (tail.len() - before.len() + MARK_BYTES) as u64;
                    return file.set_len(len).map(|()| len).map_err(unwritable);
                }
                _ => {}
            }
            let wait = self.server.wait();
            let bytes = match self.stream.fill_buf() {
                Ok([]) => return Err(self.broken(&io::ErrorKind::UnexpectedEof.into())),
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(self.broken(&error)),
            };
            drop(wait);
            let count = len.map_or(u64::MAX, |len| len - received).min(bytes.len() as u64);
            let bytes = &bytes[..count as usize];
            file.write_all(bytes).map_err(unwritable)?;
            tail.extend(&bytes[bytes.len().saturating_sub(TAIL_BYTES)..]);
            tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
            self.stream.consume(count as usize);
            received += count;
            progress.advance(count);
        }
    }

    /// Sends a command, and returns the first line of its reply.
    pub(super) fn call(&mut self, args: &[&[u8]]) -> Result<String, Fatal> {
        self.send(args).map_err(|error| self.broken(&error))?;
        self.line()
    }

    pub(super) fn send(&mut self, args: &[&[u8]]) -> io::Result<()> {
        let mut request = Vec::new();
        encode_request(args, &mut request);
        self.stream.get_mut().write_all(&request)
    }

    /// The next line that is not empty.
    pub(super) fn line(&mut self) -> Result<String, Fatal> {
        let wait = self.server.wait();
        loop {
            let mut line = Vec::new();
            let read = self.stream.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
            read.map_err(|error| self.broken(&error))?;
            match &line[..] {
                [] => return Err(self.broken(&io::ErrorKind::UnexpectedEof.into())),
                [b'\n'] => wait.note("it is still preparing its dump"),
                [b'+' | b'-' | b'$', .., b'\r', b'\n'] => {
                    return Ok(String::from_utf8_lossy(line.trim_ascii_end()).into_owned());
                }
                _ => return Err(self.foreign()),
            }
        }
    }

    fn broken(&self, error: &io::Error) -> Fatal {
        let cause = match error.kind() {
            io::ErrorKind::UnexpectedEof => "it has closed the connection".to_owned(),
            io::ErrorKind::WouldBlock => format!("it has been silent for {SILENCE_MAX:?}"),
            _ => error.to_string(),
        };
        let fix = "see the log of that server";
        Fatal::failed(format!("cannot fetch the dump of {}", self.server), cause, fix)
    }

    pub(super) fn foreign(&self) -> Fatal {
        let what = format!("cannot fetch the dump of {}", self.server);
        Fatal::failed(what, "it does not answer as Redis does", "check the port in --from")
    }
}
