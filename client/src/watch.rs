//! Optimistic transactions with `WATCH`.

use std::fmt;

use redis::{Cmd, FromRedisValue, ToRedisArgs};
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout};

use crate::client::{Client, convert};
use crate::connection::Connection;
use crate::error::Error;
use crate::request::Request;
use crate::retry::{Call, back_off};

/// Keys that are being watched, on a connection of their own. Dropping it writes nothing.
#[must_use = "a watch guards only its own `commit`"]
pub struct Watch<'a> {
    client: &'a Client,
    connection: Connection,
    _permit: SemaphorePermit<'a>,
}

impl Client {
    /// Watches keys. Read them with this client, then call [`Watch::commit`].
    pub async fn watch(&self, keys: impl ToRedisArgs) -> Result<Watch<'_>, Error> {
        let command = redis::cmd("WATCH").arg(keys).take();
        let mut call = Call::new(&self.shared);
        let attempts = async {
            let _permit = self.watches.acquire().await.expect("it is never closed");
            Ok(Watch { client: self, connection: call.watch(&command).await?, _permit })
        };
        timeout(self.timeout, attempts).await.map_err(|_| call.timed_out())?
    }

    /// Watches keys, lets `decide` read them and choose commands, and commits those. If a key has
    /// changed meanwhile it starts over, or returns [`Error::Conflict`] once the timeout has
    /// passed. An error from `decide` ends it without a write.
    ///
    /// ```no_run
    /// # use coracle_client::{Client, Cmd, Error};
    /// # async fn f(client: Client) -> Result<(), Error> {
    /// let double = || async {
    ///     let stake: i64 = client.get("stake").await?.unwrap_or(1);
    ///     Ok::<_, Error>(vec![Cmd::set("stake", 2 * stake)])
    /// };
    /// let () = client.update("stake", double).await?;
    /// # Ok(()) }
    /// ```
    pub async fn update<T, E, F>(
        &self,
        keys: impl ToRedisArgs,
        mut decide: impl FnMut() -> F,
    ) -> Result<T, E>
    where
        T: FromRedisValue,
        E: From<Error>,
        F: Future<Output = Result<Vec<Cmd>, E>>,
    {
        let (start, mut failure_count) = (Instant::now(), 0);
        // A round that has begun is finished: cutting it short would make its outcome uncertain.
        loop {
            let watch = self.watch(&keys).await?;
            let commands = decide().await?;
            if let Some(result) = watch.commit(&commands).await? {
                return Ok(result);
            }
            if start.elapsed() >= self.timeout {
                return Err(Error::Conflict.into());
            }
            back_off(&mut failure_count).await;
        }
    }
}

impl Watch<'_> {
    /// Executes commands as [`Client::transaction`] does, if no watched key has changed.
    ///
    /// `None` means that nothing was or will be executed, because a key has changed or the watch
    /// was lost in a failure. Start over with a new watch.
    pub async fn commit<T: FromRedisValue>(self, commands: &[Cmd]) -> Result<Option<T>, Error> {
        convert(self.client.run(&Request::watched(commands)?, Some(self.connection)).await?)
    }
}

impl fmt::Debug for Watch<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
