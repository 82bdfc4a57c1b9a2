//! The retry loop of a call: attempts, timeouts, backoff, and which errors may be retried.
//!
//! Invariant: once an attempt may have been executed, the write keeps its session and sequence
//! number, and only a result ends that doubt. A refusal applies to its own attempt only.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis::{Cmd, ErrorKind, Pipeline, RedisResult, Value};
use tokio::time::{Instant, sleep, timeout};

use crate::connection::Connection;
use crate::error::{Error, tls_fix};
use crate::layout::Layout;
use crate::lock;
use crate::node::{Node, Socket};
use crate::options::Options;
use crate::request::Request;
use crate::router::Router;
use crate::session::{Session, Ticket};

/// Retry and session counters of a client and its clones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Attempts that failed and were to be repeated.
    pub retries: u64,
    /// Writes that got their result after an attempt with an unknown outcome.
    pub recovered_writes: u64,
    /// Sessions that were opened.
    pub sessions: u64,
}

/// State shared by all calls of a client.
pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) router: Router,
    pub(crate) stats: Mutex<Stats>,
    /// The session for new commands; none before the first write.
    pub(crate) session: Mutex<Option<Arc<Session>>>,
    /// Held while a missing session is opened, so that many calls open one.
    opening: tokio::sync::Mutex<()>,
}

/// The state of one call. Its methods retry for ever: the caller sets the deadline, and then asks
/// [`Call::timed_out`].
pub(crate) struct Call<'a> {
    shared: &'a Shared,
    ticket: Option<Ticket>,
    /// An attempt with that ticket may have been executed.
    is_in_doubt: bool,
    /// The last attempt went to a leader with keys of several buckets.
    needs_plain_port: bool,
    /// The pending connect or reply, and when the wait began.
    waiting: Option<(Awaited, Instant)>,
    attempt_timeout: Duration,
    failure_count: u32,
    last_failure: Option<String>,
    /// The nodes with which TLS has failed, each once.
    insecure: Vec<Arc<Node>>,
}

enum Awaited {
    Connect(Arc<Node>),
    Reply(Connection),
}

impl Shared {
    pub(crate) fn new(options: Options, router: Router) -> Self {
        let (stats, session, opening) = Default::default();
        Self { options, router, stats, session, opening }
    }
}

impl<'a> Call<'a> {
    pub(crate) const fn new(shared: &'a Shared) -> Self {
        Self {
            shared,
            ticket: None,
            is_in_doubt: false,
            needs_plain_port: false,
            waiting: None,
            attempt_timeout: shared.options.attempt_timeout,
            failure_count: 0,
            last_failure: None,
            insecure: Vec::new(),
        }
    }

    /// Retries a request until it has a result. If there is a `watch`, the first attempt uses that
    /// connection.
    pub(crate) async fn run(
        &mut self,
        request: &Request<'_>,
        mut watch: Option<Connection>,
    ) -> Result<Value, Error> {
        let mut is_retry = false;
        loop {
            if request.needs_session && self.ticket.is_none() {
                self.ticket = Some(self.take_ticket().await?);
            }
            let connection = if watch.is_some() {
                watch.clone()
            } else if !is_retry
                && let Some(leader) = request.key.and_then(|key| self.shared.router.leader(key))
            {
                Some(leader)
            } else {
                let node = self.shared.router.plain();
                self.connect(&node, node.shared()).await?
            };
            let pipeline = request.encode(self.ticket.as_ref(), is_retry);
            if let Some(connection) = connection
                && let Some(mut replies) = self.attempt(&connection, pipeline).await?
            {
                if let Some(Connection::Plain(node, socket)) = watch {
                    node.release(socket);
                }
                return Ok(replies.pop().expect("a request has a command"));
            }
            (watch, is_retry) = (None, true);
            if !std::mem::take(&mut self.needs_plain_port) {
                self.pause().await;
            }
        }
    }

    /// Retries a `WATCH` until it succeeds, and returns its connection.
    pub(crate) async fn watch(&mut self, command: &Cmd) -> Result<Connection, Error> {
        let pipeline = Request::question(command).encode(None, false);
        loop {
            let node = self.shared.router.plain();
            if let Some(connection) = self.connect(&node, node.exclusive()).await?
                && self.attempt(&connection, pipeline.clone()).await?.is_some()
            {
                return Ok(connection);
            }
            self.pause().await;
        }
    }

    /// Fetches the cluster's layout for the router.
    pub(crate) async fn discover(&mut self) -> Result<(), Error> {
        loop {
            let node = self.shared.router.informant();
            if let Some(connection) = self.connect(&node, node.shared()).await?
                && let Some(replies) = self.attempt(&connection, Layout::question()).await?
            {
                if self.shared.router.learn(&replies, &node) {
                    return Ok(());
                }
                self.fail(Some(&node), "it has no configuration of a Coracle cluster yet");
            }
            self.pause().await;
        }
    }

    /// Opens the session that new commands use from now on.
    pub(crate) async fn open_session(&mut self) -> Result<Arc<Session>, Error> {
        let command = redis::cmd("KV.SESSION");
        let reply = Box::pin(self.run(&Request::question(&command), None)).await?;
        let id = redis::from_redis_value(reply)
            .map_err(|error| Error::Rejected(format!("KV.SESSION gave no id: {error}")))?;
        lock(&self.shared.stats).sessions += 1;
        Ok(Arc::clone(lock(&self.shared.session).insert(Session::new(id))))
    }

    /// The error of a call whose deadline has passed.
    pub(crate) fn timed_out(mut self) -> Error {
        let earlier = self.last_failure.take();
        // Otherwise calls with a deadline below the attempt timeout would never leave a silent
        // node.
        self.give_up("no answer", true);
        let why = earlier.or(self.last_failure.take());
        let why = why.unwrap_or_else(|| "it waited for earlier calls".to_owned());
        if self.is_in_doubt { Error::Uncertain(why) } else { Error::Unavailable(why) }
    }

    async fn take_ticket(&mut self) -> Result<Ticket, Error> {
        assert!(!self.is_in_doubt, "a write that may have been executed keeps its ticket");
        let shared = self.shared;
        let _opening = shared.opening.lock().await;
        if let Some(session) = &*lock(&shared.session) {
            return Ok(session.ticket());
        }
        Ok(self.open_session().await?.ticket())
    }

    /// `None` means: try again. The command has not been sent.
    async fn connect(
        &mut self,
        node: &Arc<Node>,
        connecting: impl Future<Output = RedisResult<Socket>>,
    ) -> Result<Option<Connection>, Error> {
        match self.wait(Awaited::Connect(Arc::clone(node)), connecting).await {
            Err(error)
                if !self.is_in_doubt && matches!(error.code(), Some("NOAUTH" | "WRONGPASS")) =>
            {
                Err(Error::Denied(format!("{}: {error}", node.info.addr())))
            }
            Err(error) => self.check_tls(node, &error.to_string()).map(|()| None),
            Ok(socket) => Ok(Some(Connection::Plain(Arc::clone(node), socket))),
        }
    }

    /// Ends the call once TLS has failed with all nodes. One with a bad certificate counts as down.
    fn check_tls(&mut self, node: &Arc<Node>, error: &str) -> Result<(), Error> {
        let Some(fix) = tls_fix(error) else { return Ok(()) };
        self.insecure.retain(|other| other.info.addr() != node.info.addr());
        self.insecure.push(Arc::clone(node));
        let text = format!("{}: {error}; {fix}", node.info.addr());
        if !self.is_in_doubt && self.shared.router.knows_only(&self.insecure) {
            return Err(Error::Tls(text));
        }
        self.last_failure = Some(text);
        Ok(())
    }

    /// Sends once. `None` means: try again.
    async fn attempt(
        &mut self,
        connection: &Connection,
        pipeline: Pipeline,
    ) -> Result<Option<Vec<Value>>, Error> {
        // Set before sending, because the deadline may end this function at any await.
        let was_in_doubt = std::mem::replace(&mut self.is_in_doubt, self.ticket.is_some());
        let line =
            match self.wait(Awaited::Reply(connection.clone()), connection.send(pipeline)).await {
                Err(_) => return Ok(None),
                Ok(Err(line)) => line,
                Ok(Ok(replies)) => {
                    if was_in_doubt {
                        lock(&self.shared.stats).recovered_writes += 1;
                    }
                    return Ok(Some(replies));
                }
            };
        let code = line.split(' ').next().unwrap_or_default();
        if code != "UNCERTAIN" {
            self.is_in_doubt = was_in_doubt;
        }
        match code {
            "CROSSSLOT" if connection.node().is_none() => {
                self.needs_plain_port = true;
                return Ok(None);
            }
            // A saved result, or an error that every attempt gets.
            "ERR" | "WRONGTYPE" | "NOGROUP" | "BUSYGROUP" | "BUSYKEY" | "INVALIDOBJ"
            | "CROSSSLOT" | "SESSIONCOMMAND" => {
                return Err(Error::Rejected(line));
            }
            "SESSIONEXPIRED" | "SESSIONUNKNOWN" => {
                if let Some(ticket) = self.ticket.take() {
                    lock(&self.shared.session).take_if(|session| ticket.is_of(session));
                }
                if was_in_doubt {
                    return Err(Error::SessionLost(line));
                }
            }
            "UNCERTAIN" | "TRYAGAIN" | "CLUSTERDOWN" | "MOVED" | "SESSIONFULL" => {}
            _ if was_in_doubt => {}
            "OOM" => return Err(Error::Full(line)),
            _ => return Err(Error::Rejected(line)),
        }
        self.fail(connection.node(), &line);
        Ok(None)
    }

    /// Awaits a connect or a reply, and gives up on it after an error or the attempt timeout.
    async fn wait<T>(
        &mut self,
        awaited: Awaited,
        step: impl Future<Output = RedisResult<T>>,
    ) -> RedisResult<T> {
        self.waiting = Some((awaited, Instant::now()));
        let result = timeout(self.attempt_timeout, step).await.unwrap_or_else(|elapsed| {
            self.attempt_timeout = self.attempt_timeout.saturating_mul(2);
            Err(std::io::Error::from(elapsed).into())
        });
        if let Err(error) = &result {
            let has_no_node = error.kind() == ErrorKind::ClusterConnectionNotFound;
            self.give_up(&error.to_string(), error.is_timeout() || has_no_node);
        }
        self.waiting = None;
        result
    }

    /// Records the failure of the pending step. The cluster connection repairs itself, unless it
    /// `is_stuck` on a silent leader or has lost all the nodes that it knows.
    fn give_up(&mut self, why: &str, is_stuck: bool) {
        match self.waiting.take() {
            Some((Awaited::Connect(node), _)) => self.fail(Some(&node), why),
            Some((Awaited::Reply(connection), _)) => {
                if is_stuck || matches!(connection, Connection::Plain(..)) {
                    self.shared.router.abandon(&connection);
                }
                self.fail(connection.node(), why);
            }
            None => {}
        }
    }

    fn fail(&mut self, node: Option<&Node>, why: &str) {
        node.inspect(|node| node.mark_failed());
        self.shared.router.doubt.notify_one();
        let who = node.map_or_else(|| "the leader".to_owned(), |node| node.info.addr().to_string());
        self.last_failure = Some(format!("{who}: {why}"));
    }

    async fn pause(&mut self) {
        lock(&self.shared.stats).retries += 1;
        back_off(&mut self.failure_count).await;
    }
}

/// A future that is dropped after a long wait counts as a timeout; one that is dropped early is no
/// reason to reconnect.
impl Drop for Call<'_> {
    fn drop(&mut self) {
        let long = self.shared.options.attempt_timeout / 20;
        if self.waiting.as_ref().is_some_and(|(_, since)| since.elapsed() >= long) {
            self.give_up("no answer", true);
        }
    }
}

/// Exponential backoff with jitter: the limit doubles with each failure, up to a quarter of a
/// second.
pub(crate) async fn back_off(failure_count: &mut u32) {
    *failure_count = (*failure_count + 1).min(8);
    sleep(Duration::from_millis(fastrand::u64(..1 << *failure_count))).await;
}
