//! The lock of a prefix: an object that its holder rewrites, and that lapses if it does not.
//!
//! The object has three lines: the holder, a random token, and the number of the renewal. The
//! number changes the ETag, so a takeover fails if a renewal comes in between.
//!
//! Only the server's clock is used, and the holder never judges by time. However long it was
//! suspended or cut off, it has the lock exactly if its token is still there, since any other
//! writer would have replaced it.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use coracle_setup::fatal::Fatal;

use super::client::{Client, Patience, Request, Response};
use crate::target::{LOCK, holder};

pub(super) const RENEW_EVERY: Duration = Duration::from_secs(10);
const LAPSES_AFTER: Duration = Duration::from_secs(60);
const READ: Request<'_> = Request::Get { name: LOCK, offset: None, limit: 1024 };

pub(in crate::target) struct Lease<'a> {
    client: &'a Client,
    claim: Arc<Mutex<Claim>>,
    /// The thread ends when the sender is dropped.
    renewer: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

struct Claim {
    /// The first two lines.
    identity: String,
    renewals: u64,
    /// Once lost, the lock stays lost.
    loss: Option<Fatal>,
}

impl<'a> Lease<'a> {
    pub(super) fn acquire(client: &'a Client, renew_every: Duration) -> Result<Self, Fatal> {
        let token = [(); 2].map(|()| format!("{:016x}", RandomState::new().hash_one(()))).concat();
        let identity = format!("{}\n{token}\n", holder());
        let mut claim = Claim { identity, renewals: 0, loss: None };
        let mut seen = read(client)?;
        if seen.as_ref().is_none_or(|lock| time_left(lock) == Some(Duration::ZERO)) {
            seen = claim.write(client, seen.as_ref())?;
        }
        if !claim.owns(seen.as_ref()) {
            return Err(taken(client, seen.as_ref()));
        }
        let mut lease = Self { client, claim: Arc::new(Mutex::new(claim)), renewer: None };
        let (claim, hasty) = (Arc::clone(&lease.claim), hasty(client));
        let (stop, stopped) = mpsc::channel();
        let renewer = thread::Builder::new().name("lock".to_owned()).spawn(move || {
            while stopped.recv_timeout(renew_every) == Err(RecvTimeoutError::Timeout) {
                // After an outage the next turn tries again. `check` reports a loss.
                let _ = claim.lock().expect("no panic while it is held").renew(&hasty);
            }
        });
        let renewer = renewer
            .map_err(|error| Fatal::failed("cannot start a thread", error.to_string(), ""))?;
        lease.renewer = Some((stop, renewer));
        Ok(lease)
    }

    /// Also renews the lock, so that what follows has its whole time.
    pub(in crate::target) fn check(&self) -> Result<(), Fatal> {
        self.claim.lock().expect("no panic while it is held").renew(self.client)
    }
}

impl Drop for Lease<'_> {
    /// If the lock cannot be removed, it lapses.
    fn drop(&mut self) {
        if let Some((stop, renewer)) = self.renewer.take() {
            drop(stop);
            let _ = renewer.join();
        }
        // Few servers have a conditional delete. After a renewal, nobody takes over before it.
        let client = hasty(self.client);
        if self.claim.lock().is_ok_and(|mut claim| claim.renew(&client).is_ok()) {
            let _ = client.send(Request::Delete { name: LOCK });
        }
    }
}

impl Claim {
    fn owns(&self, lock: Option<&Response>) -> bool {
        lock.is_some_and(|lock| lock.body.starts_with(self.identity.as_bytes()))
    }

    fn renew(&mut self, client: &Client) -> Result<(), Fatal> {
        if self.loss.is_none() {
            let mut seen = read(client)?;
            if self.owns(seen.as_ref()) {
                seen = self.write(client, seen.as_ref())?;
            }
            self.loss = (!self.owns(seen.as_ref())).then(|| lost(client, seen.as_ref()));
        }
        self.loss.clone().map_or(Ok(()), Err)
    }

    /// Writes the lock if it is still as `seen`, and returns what is there afterwards. The status
    /// of the write does not tell: some servers ignore conditions, and a repeated write is refused
    /// because of its own first attempt.
    fn write(
        &mut self,
        client: &Client,
        seen: Option<&Response>,
    ) -> Result<Option<Response>, Fatal> {
        self.renewals += 1;
        let text = format!("{}{}\n", self.identity, self.renewals);
        let put =
            |condition| client.send(Request::Put { name: LOCK, bytes: text.as_bytes(), condition });
        let condition = match seen {
            None => Some(("if-none-match", "*")),
            Some(lock) => lock.header("etag").map(|etag| ("if-match", etag)),
        };
        let status = put(condition)?.status;
        let now = read(client)?;
        let is_unchanged = now.as_ref().map(|it| &it.body) == seen.map(|it| &it.body);
        // Other servers refuse conditions, or take a matching ETag for a different one.
        if is_unchanged && (status == 501 || (status == 412 && seen.is_some())) {
            put(None)?;
            return read(client);
        }
        Ok(now)
    }
}

/// A client that gives up in time for the next renewal, and does not delay the end of a command.
fn hasty(client: &Client) -> Client {
    let mut hasty = client.clone();
    let attempts = client.patience.attempts.min(2);
    hasty.patience = Patience { attempts, total: RENEW_EVERY, ..client.patience };
    hasty
}

fn read(client: &Client) -> Result<Option<Response>, Fatal> {
    Ok(Some(client.send(READ)?).filter(|response| response.status != 404))
}

/// `None` if the server does not tell the times.
fn time_left(lock: &Response) -> Option<Duration> {
    let lapses = lock.time("last-modified")? + LAPSES_AFTER;
    Some(lapses.duration_since(lock.time("date")?).unwrap_or_default())
}

fn holder_of(lock: &Response) -> String {
    let line = lock.body.split(|&byte| byte == b'\n').next().filter(|line| !line.is_empty());
    coracle_text::one_line(line.unwrap_or(b"another process")).into_owned()
}

fn taken(client: &Client, lock: Option<&Response>) -> Fatal {
    let cause = match lock {
        Some(lock) => format!("the lock is held by {}", holder_of(lock)),
        None => "another process had the lock a moment ago".to_owned(),
    };
    let fix = match lock.map(time_left) {
        Some(Some(left)) => format!(
            "wait until that process has ended; if it was killed, the lock lapses in {} s",
            left.as_secs()
        ),
        Some(None) => format!("wait until that process has ended, or remove {client}/{LOCK}"),
        None => "run the command again".to_owned(),
    };
    Fatal::failed(format!("another backup is being written to {client}"), cause, fix)
}

fn lost(client: &Client, lock: Option<&Response>) -> Fatal {
    let cause = match lock {
        Some(lock) => format!("it was taken over by {}", holder_of(lock)),
        None => "it was removed, or another writer has taken it over and finished".to_owned(),
    };
    let fix = "run the command again, and give each writer a prefix of its own";
    Fatal::failed(format!("the lock of {client} was lost"), cause, fix)
}
