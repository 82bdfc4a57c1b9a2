//! A connection that executes batches of commands through elections and restarts.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use coracle_control::Configuration;
use coracle_dial::advice;
use coracle_engine::Reply;
use coracle_net::resp::encode_request;
use coracle_setup::error_kind::ErrorKind;
use coracle_setup::fatal::Fatal;

use crate::cluster::is_transient;
use crate::{Cluster, Connection};

/// How long the cluster may answer nothing. Finding out that a node hangs takes a quarter of it.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(60);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// What has happened to a loader whose id is no longer in the configuration.
pub(super) const DISPLACED: &str = "this load no longer holds the cluster";

/// Encoded commands that may be executed in any order, and more than once.
#[derive(Default)]
pub(super) struct Batch {
    bytes: Vec<u8>,
    /// The database of each command, and its start and end in `bytes`.
    commands: Vec<(u32, usize, usize)>,
}

impl Batch {
    pub(super) fn push(&mut self, database: u32, args: &[&[u8]]) {
        let start = self.bytes.len();
        encode_request(args, &mut self.bytes);
        self.commands.push((database, start, self.bytes.len()));
    }

    pub(super) const fn len(&self) -> usize {
        self.commands.len()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The database of a command, and its first argument.
    pub(super) fn key(&self, index: usize) -> (u32, &[u8]) {
        let (database, start, end) = self.commands[index];
        // The count of arguments, the name's length and the name come first, one line each.
        let mut lines = self.bytes[start..end].splitn(5, |&byte| byte == b'\n').skip(3);
        let digits = lines.next().unwrap_or_default().iter().filter(|it| it.is_ascii_digit());
        let len = digits.fold(0, |len, digit| 10 * len + usize::from(digit - b'0'));
        (database, &lines.next().unwrap_or_default()[..len])
    }
}

/// A connection to any node, which is replaced when it fails.
pub(super) struct Link<'a> {
    cluster: &'a Cluster,
    loader: Option<u64>,
    /// With the database that it has selected.
    connection: Option<(Connection, u32)>,
    /// The databases that the user is known to be allowed.
    allowed: BTreeSet<u32>,
    retry_max: Duration,
}

impl<'a> Link<'a> {
    /// A link of this loader, or of an ordinary client.
    pub(super) fn new(cluster: &'a Cluster, loader: Option<u64>) -> Self {
        Self { cluster, loader, connection: None, allowed: [0].into(), retry_max: RETRY_MAX }
    }

    /// The same, but it tries each command only once.
    pub(super) fn without_retries(self) -> Self {
        Self { retry_max: Duration::ZERO, ..self }
    }

    /// Executes one command. An error that another attempt would not change is a reply.
    pub(super) fn call(&mut self, database: u32, args: &[&[u8]]) -> Result<Reply, Fatal> {
        let mut batch = Batch::default();
        batch.push(database, args);
        Ok(self.execute(&batch)?.swap_remove(0))
    }

    /// Executes a batch, and returns its replies.
    pub(super) fn execute(&mut self, batch: &Batch) -> Result<Vec<Reply>, Fatal> {
        let mut replies = vec![None; batch.len()];
        let (mut open, mut deadline) = (batch.len(), Instant::now() + self.retry_max);
        loop {
            let Err(cause) = self.attempt(batch, &mut replies) else {
                return Ok(replies.into_iter().flatten().collect());
            };
            // Replies may be unread, and the node may be cut off from the others.
            self.connection = None;
            if cause.starts_with("NOPERM") {
                return Err(unexpected("the cluster refuses the load", Reply::Error(cause)));
            }
            if ErrorKind::of(&cause) == ErrorKind::Loading {
                // A node that is behind says the same.
                require_loader(&newest_configuration(self.cluster)?, self.loader)?;
            }
            let left = replies.iter().filter(|reply| reply.is_none()).count();
            if left < open {
                (open, deadline) = (left, Instant::now() + self.retry_max);
            }
            if Instant::now() >= deadline {
                let fix = "see what `coracle ctl status` says";
                return Err(Fatal::failed("the cluster does not serve", cause, fix));
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    /// Sends the commands that have no reply yet. The error says why some still have none.
    fn attempt(&mut self, batch: &Batch, replies: &mut [Option<Reply>]) -> Result<(), String> {
        let (connection, selected) = match &mut self.connection {
            Some(open) => open,
            closed => closed.insert((connect(self.cluster, self.loader)?, 0)),
        };
        // Behind a refused `SELECT`, a pipeline would go on in the wrong database.
        for &(database, ..) in &batch.commands {
            if !self.allowed.contains(&database) {
                expect_ok(connection, &[b"SELECT", database.to_string().as_bytes()])?;
                *selected = database;
                self.allowed.insert(database);
            }
        }
        // For each reply that is to come, its command; `None` for a `SELECT`.
        let mut expected = Vec::with_capacity(batch.len());
        for (index, &(database, start, end)) in batch.commands.iter().enumerate() {
            if replies[index].is_some() {
                continue;
            }
            if std::mem::replace(selected, database) != database {
                connection.send(&[b"SELECT", database.to_string().as_bytes()]);
                expected.push(None);
            }
            connection.send_encoded(&batch.bytes[start..end]);
            expected.push(Some(index));
        }
        let mut outcome = Ok(());
        for index in expected {
            match (index, connection.receive().map_err(|error| error.to_string())?) {
                (None, Reply::Error(text)) => return Err(text),
                (None, _) => {}
                (Some(_), Reply::Error(text))
                    if is_transient(&text) || ErrorKind::of(&text) == ErrorKind::Loading =>
                {
                    outcome = Err(text);
                }
                (Some(index), reply) => replies[index] = Some(reply),
            }
        }
        outcome
    }
}

fn connect(cluster: &Cluster, loader: Option<u64>) -> Result<Connection, String> {
    let mut connection = cluster.connect().map_err(|fatal| fatal.cause)?;
    let mut greet = |args: &[&[u8]]| expect_ok(&mut connection, args);
    // A core's port refuses this. Later it would execute the commands behind it in database 0.
    greet(&[b"SELECT", b"1"])?;
    greet(&[b"SELECT", b"0"])?;
    if let Some(loader) = loader {
        greet(&[b"KV.LOAD", b"ATTACH", loader.to_string().as_bytes()])?;
    }
    Ok(connection)
}

fn expect_ok(connection: &mut Connection, args: &[&[u8]]) -> Result<(), String> {
    match connection.call(args) {
        Ok(Reply::Error(text)) => Err(text),
        reply => reply.map(drop).map_err(|error: io::Error| error.to_string()),
    }
}

/// The newest configuration, as the controller confirms it.
pub(super) fn newest_configuration(cluster: &Cluster) -> Result<Configuration, Fatal> {
    const WHAT: &str = "cannot read the configuration of the cluster";
    let mut newest = cluster.configuration()?;
    loop {
        let next = (newest.number + 1).to_string();
        newest = match cluster.call(&[b"KV.CONFIG", b"GET", next.as_bytes()])? {
            Reply::Null => return Ok(newest),
            Reply::Bulk(json) => Configuration::decode(&json)
                .map_err(|error| Fatal::failed(WHAT, error.to_string(), ""))?,
            other => return Err(unexpected(WHAT, other)),
        };
    }
}

/// Checks that the cluster is held by `loader`, or for `None` by nobody.
pub(super) fn require_loader(newest: &Configuration, loader: Option<u64>) -> Result<(), Fatal> {
    match (&newest.loading, loader) {
        _ if newest.loader() == loader => Ok(()),
        (Some(loading), None) => Err(Fatal::failed(
            "the cluster is loading",
            format!("a restore or import of {} has not ended", loading.source),
            "wait for it, run it again to finish it, or send KV.LOAD ABANDON and then FLUSHALL",
        )),
        (Some(_), _) => Err(Fatal::failed(DISPLACED, "another loader has taken over", "")),
        (None, _) => Err(Fatal::failed(DISPLACED, "it was abandoned, or finished by another", "")),
    }
}

/// The error for a reply that a command should not have.
pub(super) fn unexpected(what: impl Into<String>, reply: Reply) -> Fatal {
    match reply {
        Reply::Error(text) if ErrorKind::of(&text) == ErrorKind::OutOfMemory => {
            let fix = "raise maxmemory or maxdisk, free disk space, or add nodes";
            Fatal::failed("the cluster is full", text, fix)
        }
        Reply::Error(text) => {
            let fix = advice(&text).unwrap_or_default();
            Fatal::failed(what, text, fix)
        }
        other => Fatal::failed(what, format!("the reply is {other:?}"), ""),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::TcpListener;
    use std::sync::mpsc::{Sender, channel};

    use coracle_dial::Dialer;
    use coracle_net::resp::ReplyReader;

    use super::*;

    /// Answers with the last argument, and reports those of `ECHO`. Database 2 is never allowed,
    /// and database 3 only once.
    fn serve(listener: &TcpListener, echoed: &Sender<String>) {
        let mut is_revoked = false;
        for mut stream in listener.incoming().flatten() {
            let mut requests = ReplyReader::new(1024);
            while let Ok(Reply::Array(words)) = requests.read(&mut stream) {
                let Some(Reply::Bulk(last)) = words.last() else { return };
                let last = String::from_utf8_lossy(last).into_owned();
                let is_refused = last == "2" || (last == "3" && is_revoked);
                is_revoked |= last == "3";
                let reply = format!("{}{last}\r\n", if is_refused { "-NOPERM " } else { "+" });
                if words[0] == Reply::Bulk(b"ECHO".to_vec()) {
                    echoed.send(last).expect("the test runs");
                }
                let _ = stream.write_all(reply.as_bytes());
            }
        }
    }

    #[test]
    fn a_refused_select_leaves_no_reply_for_the_next_command() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let endpoint = listener.local_addr().expect("bound").to_string();
        let (sender, echoed) = channel();
        std::thread::spawn(move || serve(&listener, &sender));
        let cluster = Cluster::new(vec![endpoint], Dialer::default());
        let mut link = Link::new(&cluster, None);
        link.call(2, &[b"ECHO", b"misplaced"]).expect_err("not allowed");
        for database in [3, 0] {
            assert_eq!(link.call(database, &[b"ECHO", b"OK"]), Ok(Reply::OK));
        }
        assert_eq!(echoed.try_iter().collect::<Vec<_>>(), ["OK", "OK"]);
        link.call(3, &[b"ECHO", b"unread"]).expect_err("no longer allowed");
        assert_eq!(link.call(0, &[b"ECHO", b"OK"]), Ok(Reply::OK));
    }

    #[test]
    fn a_batch_finds_its_keys_again() {
        let (keys, mut batch) = ([&b""[..], b"a\r\n$1\r\nb", &[b'7'; 123]], Batch::default());
        for (database, key) in (0..).zip(keys) {
            batch.push(database, &[b"SET", key, b"value"]);
        }
        assert_eq!([0, 1, 2].map(|at| batch.key(at)), [(0, keys[0]), (1, keys[1]), (2, keys[2])]);
    }
}
