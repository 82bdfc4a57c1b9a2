//! The client handle: deadlines, the limit on concurrent calls, and background tasks.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, FromRedisValue, Value};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::connection::Connection;
use crate::error::{Error, error_line};
use crate::lock;
use crate::options::Options;
use crate::request::Request;
use crate::retry::{Call, Shared, Stats};
use crate::router::Router;

/// Time between two topology refreshes. An idle client refreshes too, to learn of new nodes before
/// the old ones are gone.
const DISCOVERY_PAUSE_MIN: Duration = Duration::from_millis(100);
const DISCOVERY_PAUSE_MAX: Duration = Duration::from_secs(2);

/// A client of one cluster. Clones are cheap, and share the connections and the session.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) timeout: Duration,
    calls: Arc<Semaphore>,
    /// Separate from `calls`, because the holder of a watch makes calls to finish it.
    pub(crate) watches: Arc<Semaphore>,
    /// Background tasks, which are aborted when the last clone is dropped.
    _background: Arc<JoinSet<()>>,
}

impl Client {
    /// Connects with the default [`Options`]. An address is `host:port` or a URL such as
    /// `redis://USER:PASSWORD@host:port`, in which `USER` may be empty. One node that answers is
    /// enough. Nodes that the client discovers get the same login, and TLS after `rediss://`.
    pub async fn connect(addresses: impl IntoIterator<Item: AsRef<str>>) -> Result<Self, Error> {
        Self::connect_with(addresses, Options::default()).await
    }

    /// As [`Client::connect`], with other options.
    pub async fn connect_with(
        addresses: impl IntoIterator<Item: AsRef<str>>,
        options: Options,
    ) -> Result<Self, Error> {
        Self::start(Router::new(addresses)?, options).await
    }

    /// As [`Client::connect_with`], with TLS on every connection. A node's certificate must name
    /// the host that is given here, and the one that the cluster announces.
    #[cfg(feature = "tls")]
    pub async fn connect_with_tls(
        addresses: impl IntoIterator<Item: AsRef<str>>,
        options: Options,
        tls: crate::tls::Tls,
    ) -> Result<Self, Error> {
        Self::start(Router::with_tls(addresses, tls)?, options).await
    }

    async fn start(router: Router, options: Options) -> Result<Self, Error> {
        options.validate()?;
        let shared = Arc::new(Shared::new(options.clone(), router));
        let mut call = Call::new(&shared);
        let greeting = async {
            if options.discover {
                return call.discover().await.map_err(|error| match error {
                    Error::Rejected(line) if line.starts_with("NOPERM") => Error::Rejected(format!(
                        "{line}; give the user +kv.config|get, or turn off the option `discover`"
                    )),
                    other => other,
                });
            }
            call.run(&Request::question(&redis::cmd("PING")), None).await.map(drop)
        };
        timeout(options.timeout, greeting).await.map_err(|_| call.timed_out())??;
        let mut background = JoinSet::new();
        background.spawn(renew_sessions(Arc::clone(&shared)));
        if options.discover {
            background.spawn(follow_layout(Arc::clone(&shared)));
        }
        Ok(Self {
            shared,
            timeout: options.timeout,
            calls: Arc::new(Semaphore::new(options.call_count_max)),
            watches: Arc::new(Semaphore::new(options.call_count_max)),
            _background: Arc::new(background),
        })
    }

    /// A clone whose calls have another [timeout](Options::timeout). Unlike a timeout around the
    /// future, it tells whether a write may have been executed.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Executes any command on keys, or a read such as `SCAN` or `INFO`. Refuses what cannot be
    /// repeated (`FLUSHALL`, `CONFIG`, `PUBLISH`), blocks (`BLPOP`) or belongs to a connection
    /// (`MULTI`, `CLIENT`, `SUBSCRIBE`).
    ///
    /// ```no_run
    /// # async fn f(client: coracle_client::Client) -> Result<(), coracle_client::Error> {
    /// let sum: f64 = client.query(coracle_client::cmd("INCRBYFLOAT").arg("tea").arg(0.5)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, Error> {
        convert(self.run(&Request::single(command)?, None).await?)
    }

    /// Executes commands atomically, and returns their replies as a tuple or a vector. It is
    /// fastest if all keys have the same `{hash tag}`.
    pub async fn transaction<T: FromRedisValue>(&self, commands: &[Cmd]) -> Result<T, Error> {
        convert(self.run(&Request::transaction(commands)?, None).await?)
    }

    /// Counters since the client was connected.
    pub fn stats(&self) -> Stats {
        *lock(&self.shared.stats)
    }

    pub(crate) async fn run(
        &self,
        request: &Request<'_>,
        watch: Option<Connection>,
    ) -> Result<Value, Error> {
        let mut call = Call::new(&self.shared);
        let attempts = async {
            let _permit = self.calls.acquire().await.expect("it is never closed");
            call.run(request, watch).await
        };
        timeout(self.timeout, attempts).await.map_err(|_| call.timed_out())?
    }
}

/// Omits the addresses, which may contain a password.
impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

pub(crate) fn convert<T: FromRedisValue>(reply: Value) -> Result<T, Error> {
    if let Value::Array(replies) = &reply
        && let Some(first) = replies.iter().find_map(error_line)
    {
        return Err(Error::Partial { first, replies: replies.clone() });
    }
    T::from_redis_value_ref(&reply).map_err(|why| Error::Conversion { why: why.to_string(), reply })
}

/// Renews the session periodically. Calls use the old session until there is a new one, so they do
/// not depend on the controller.
async fn renew_sessions(shared: Arc<Shared>) {
    let period = shared.options.session_renewal;
    loop {
        sleep(period).await;
        if lock(&shared.session).is_some() {
            // After a failure the old session serves until the next period, or until it is refused.
            let _ = timeout(shared.options.timeout, Call::new(&shared).open_session()).await;
        }
    }
}

/// Keeps the layout and the cluster connection up to date. Failures are left to the affected calls,
/// which use plain ports meanwhile.
async fn follow_layout(shared: Arc<Shared>) {
    let (router, patience) = (&shared.router, shared.options.attempt_timeout);
    loop {
        let _ = router.connect_cluster(patience).await;
        sleep(DISCOVERY_PAUSE_MIN).await;
        let _ = timeout(DISCOVERY_PAUSE_MAX, router.doubt.notified()).await;
        if timeout(patience, Call::new(&shared).discover()).await.is_err() {
            // With no node to answer, it would ask for the slots in a busy loop.
            router.disconnect_cluster();
        }
    }
}
