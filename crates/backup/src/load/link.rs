//! The loader's client: its greeting, its sessions, and the check that it still holds the cluster.

use std::time::{Duration, Instant};

use coracle_control::Configuration;
use coracle_dial::error_kind::ErrorKind;
use coracle_dial::{Batch, Client, Connection, DialError, Resend, advice};
use coracle_engine::Reply;
use coracle_setup::fatal::Fatal;

use crate::cluster::{does_not_serve, is_transient, unanswered};
use crate::{Cluster, nodes};

/// How long the cluster may answer nothing. Finding out that a node hangs takes a quarter of it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node's memory may be full during a load. It soon frees the buffers of the last
/// batches. A disk gets [`TIMEOUT`], because only a checkpoint frees the log.
const FULL_TIMEOUT: Duration = Duration::from_secs(5);
/// No session of this age has been evicted for its age (`docs/sessions.md`).
const SESSION_AGE_MAX: Duration = Duration::from_secs(240);
/// What has happened to a loader whose id is no longer in the configuration.
pub(crate) const DISPLACED: &str = "this load no longer holds the cluster";
pub(super) const PLAIN_PORTS: &str = "name the plain ports of Coracle nodes with --endpoints";

/// A client of any node that sends commands again, through elections and restarts.
pub(crate) struct Link<'a> {
    cluster: &'a Cluster,
    loader: Option<u64>,
    client: Client,
    resend: Resend,
    session: Option<Session>,
}

/// Writes that each take effect once, however often they are sent.
pub(super) struct Writes {
    batch: Batch,
    session: Session,
    acknowledged: u64,
}

#[derive(Clone, Copy)]
struct Session {
    id: i64,
    opened_at: Instant,
    /// The number of its last write.
    number: u64,
}

impl<'a> Link<'a> {
    /// A link of this loader, or of an ordinary client.
    pub(crate) fn new(cluster: &'a Cluster, loader: Option<u64>) -> Result<Self, Fatal> {
        let mut client = cluster.client()?.on_connect(move |it| greet(it, loader));
        client.set_retry(TIMEOUT);
        Ok(Self { cluster, loader, client, resend: Resend::Always, session: None })
    }

    /// Hands over a connection, for a transaction.
    pub(crate) fn into_connection(mut self) -> Result<Connection, Fatal> {
        let _wait = self.cluster.wait();
        self.client.take_connection().map_err(unanswered)
    }

    /// Runs `calls` on this link, but sends each command only once.
    pub(crate) fn without_retries<T>(&mut self, calls: impl FnOnce(&mut Self) -> T) -> T {
        self.resend = Resend::Never;
        let outcome = calls(self);
        self.resend = Resend::Always;
        outcome
    }

    /// Executes one idempotent command. An error that another attempt would not change is a reply.
    pub(crate) fn call(&mut self, database: u32, args: &[&[u8]]) -> Result<Reply, Fatal> {
        let mut batch = Batch::default();
        batch.push(database, args);
        Ok(self.execute(&batch)?.swap_remove(0))
    }

    /// Executes idempotent commands in any order, and returns their replies.
    pub(crate) fn execute(&mut self, batch: &Batch) -> Result<Vec<Reply>, Fatal> {
        let (cluster, loader) = (self.cluster, self.loader);
        let (mut held, mut full_since) = (Ok(()), None);
        let (wait, mut only_lacks_disk) = (cluster.wait(), None);
        let replies = self.client.pipeline_with(batch, self.resend, &mut |kind| match kind {
            ErrorKind::Loading => {
                // A node that is behind says the same.
                held = cluster.newest_configuration().and_then(|it| require_loader(&it, loader));
                held.is_ok()
            }
            ErrorKind::OutOfMemory if loader.is_some() => {
                wait.note("a node answers OOM, so its memory or disk is full");
                full_since.get_or_insert_with(Instant::now).elapsed() < FULL_TIMEOUT
                    || *only_lacks_disk.get_or_insert_with(|| has_memory(cluster))
            }
            _ => false,
        });
        let replies = held.and(replies.map_err(unanswered))?;
        for reply in &replies {
            if let Reply::Error(text) = reply
                && (is_transient(text) || ErrorKind::of(text) == ErrorKind::Loading)
            {
                return Err(does_not_serve(text.clone()));
            }
        }
        Ok(replies)
    }

    /// Executes the writes that `add` pushes, each exactly once. Beside other clients no write is
    /// idempotent: sent again, it could bring back jobs that were taken since.
    pub(super) fn execute_once(
        &mut self,
        add: impl FnOnce(&mut Writes),
    ) -> Result<Vec<Reply>, Fatal> {
        let session = match self.session.filter(|it| it.opened_at.elapsed() < SESSION_AGE_MAX) {
            Some(session) => session,
            None => match self.call(0, &[b"KV.SESSION"])? {
                Reply::Integer(id) => Session { id, opened_at: Instant::now(), number: 0 },
                other => return Err(unexpected("cannot open a session", other)),
            },
        };
        let mut writes = Writes { batch: Batch::default(), session, acknowledged: session.number };
        add(&mut writes);
        self.session = Some(writes.session);
        self.execute(&writes.batch)
    }
}

impl Writes {
    /// Adds a write whose first argument is its key.
    pub(super) fn push(&mut self, database: u32, args: &[&[u8]]) {
        self.session.number += 1;
        let tag = [self.session.id.cast_unsigned(), self.session.number, self.acknowledged];
        let [id, number, acknowledged] = tag.map(|it| it.to_string().into_bytes());
        let once: [&[u8]; 5] = [b"KV.ONCE", args[1], &id, &number, &acknowledged];
        self.batch.push(database, &[&once, args].concat());
    }
}

/// Whether no node says that its memory is full.
fn has_memory(cluster: &Cluster) -> bool {
    let answers = cluster.configuration().and_then(|known| nodes::ask_all(cluster, &known));
    answers.is_ok_and(|all| !all.values().any(nodes::is_memory_full))
}

fn greet(connection: &mut Connection, loader: Option<u64>) -> Result<(), DialError> {
    // A core's port refuses this. Later it would execute the commands behind it in database 0.
    connection.send(&[b"SELECT", b"1"]);
    connection.send(&[b"SELECT", b"0"]);
    if let Some(loader) = loader {
        connection.send(&[b"KV.LOAD", b"ATTACH", loader.to_string().as_bytes()]);
    }
    for _ in 0..2 + usize::from(loader.is_some()) {
        match connection.receive()? {
            Reply::Error(text) if is_transient(&text) => return Err(DialError::Unreachable(text)),
            Reply::Error(cause) => {
                let fix = advice(&cause).unwrap_or(PLAIN_PORTS).to_owned();
                return Err(DialError::Refused { cause, fix });
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks that the cluster is held by `loader`, or for `None` by nobody.
pub(crate) fn require_loader(newest: &Configuration, loader: Option<u64>) -> Result<(), Fatal> {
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
pub(crate) fn unexpected(what: impl Into<String>, reply: Reply) -> Fatal {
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
