//! The lock of a prefix: an object that its holder rewrites, and that lapses if it does not.
//!
//! The object has three lines: the holder, a random token, and the number of the renewal. The
//! number changes the ETag, so a takeover fails if a renewal comes in between.
//!
//! Only the server's clock is used. However long the holder was suspended or cut off, it has the
//! lock exactly if its token is still there, since any other writer would have replaced it. It may
//! lose the lock right after a check, which `catalog` makes harmless.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use coracle_setup::fatal::Fatal;

use super::client::{Client, Request, Response, Timeouts};
use crate::target::{LOCK, holder, is_being_written};

pub(super) const RENEW_EVERY: Duration = Duration::from_secs(10);
const LAPSES_AFTER: Duration = Duration::from_secs(60);
const READ: Request<'_> = Request::Get { name: LOCK, offset: None, limit: 1024 };

pub(in crate::target) struct Lease<'a> {
    client: &'a Client,
    claim: Arc<Mutex<Claim>>,
    /// The thread ends when the sender is dropped.
    renewer: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

/// What another thread needs to give up the lock.
#[derive(Default)]
pub(super) struct Holding {
    /// That of the newest lease.
    claim: Option<Arc<Mutex<Claim>>>,
    is_stopped: bool,
}

struct Claim {
    /// The first two lines.
    identity: String,
    renewals: u64,
    /// Once lost or released, the lock stays so.
    loss: Option<Fatal>,
}

impl<'a> Lease<'a> {
    pub(super) fn acquire(
        client: &'a Client,
        holding: &Mutex<Holding>,
        renew_every: Duration,
    ) -> Result<Self, Fatal> {
        // Held to the end, so that a stop finds whatever is written here.
        let mut holding = locked(holding);
        if holding.is_stopped {
            return Err(released(client));
        }
        let token = [(); 2].map(|()| format!("{:016x}", RandomState::new().hash_one(()))).concat();
        let identity = format!("{}\n{token}\n", holder());
        let mut claim = Claim { identity, renewals: 0, loss: None };
        let mut seen = read(client)?;
        if seen.as_ref().is_none_or(|lock| time_left(lock) == Some(Duration::ZERO)) {
            // The write may have arrived although it has failed.
            seen = claim.write(client, seen.as_ref()).inspect_err(|_| claim.release(client))?;
        }
        if !claim.owns(seen.as_ref()) {
            return Err(taken(client, seen.as_ref()));
        }
        let mut lease = Self { client, claim: Arc::new(Mutex::new(claim)), renewer: None };
        holding.claim = Some(Arc::clone(&lease.claim));
        let (claim, hasty) = (Arc::clone(&lease.claim), hasty(client));
        let (stop, stopped) = mpsc::channel();
        let renewer = thread::Builder::new().name("lock".to_owned()).spawn(move || {
            while stopped.recv_timeout(renew_every) == Err(RecvTimeoutError::Timeout) {
                // After an outage the next turn tries again. `check` reports a loss.
                let _ = locked(&claim).renew(&hasty, Duration::ZERO);
            }
        });
        let renewer = renewer.map_err(|error| Fatal::thread("lease", &error))?;
        lease.renewer = Some((stop, renewer));
        Ok(lease)
    }

    /// Mostly it only reads: some servers take one write to an object in a second.
    pub(in crate::target) fn check(&self) -> Result<(), Fatal> {
        locked(&self.claim).renew(self.client, 2 * RENEW_EVERY)
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        if let Some((stop, renewer)) = self.renewer.take() {
            drop(stop);
            let _ = renewer.join();
        }
        locked(&self.claim).release(self.client);
    }
}

/// Releases the lock if it is held, and takes no other.
pub(super) fn stop_writing(client: &Client, holding: &Mutex<Holding>) {
    let mut holding = locked(holding);
    holding.is_stopped = true;
    if let Some(claim) = &holding.claim {
        locked(claim).release(client);
    }
}

impl Claim {
    fn owns(&self, lock: Option<&Response>) -> bool {
        lock.is_some_and(|lock| lock.body.starts_with(self.identity.as_bytes()))
    }

    /// Checks that the lock is still ours, and rewrites it unless it is younger than `age`.
    fn renew(&mut self, client: &Client, age: Duration) -> Result<(), Fatal> {
        if self.loss.is_none() {
            let mut seen = read(client)?;
            let is_young = seen.as_ref().and_then(time_left) > Some(LAPSES_AFTER - age);
            if self.owns(seen.as_ref()) && (age.is_zero() || !is_young) {
                seen = self.write(client, seen.as_ref())?;
            }
            self.loss = (!self.owns(seen.as_ref())).then(|| lost(client, seen.as_ref()));
        }
        self.loss.clone().map_or(Ok(()), Err)
    }

    /// If the lock cannot be removed, it lapses.
    fn release(&mut self, client: &Client) {
        // Few servers have a conditional delete. Nobody takes over a young lock before it.
        let client = hasty(client);
        if self.renew(&client, 2 * RENEW_EVERY).is_ok() {
            let _ = client.send(Request::Delete { name: LOCK });
        }
        self.loss.get_or_insert_with(|| released(&client));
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
        let response = put(condition)?;
        let now = read(client)?;
        let is_unchanged = now.as_ref().map(|it| &it.body) == seen.map(|it| &it.body);
        // Other servers refuse conditions, or take a matching ETag for a different one.
        let is_mismatch = response.status == 412 && seen.is_some();
        if is_unchanged && (response.refuses_condition() || is_mismatch) {
            put(None)?;
            return read(client);
        }
        Ok(now)
    }
}

/// A client that gives up well before the lock lapses, and hardly delays the end of a command.
fn hasty(client: &Client) -> Client {
    let mut hasty = client.clone();
    let attempts = client.timeouts.attempts.min(6);
    hasty.timeouts = Timeouts { attempts, total: RENEW_EVERY / 2, ..client.timeouts };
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
    Fatal::failed(is_being_written(client), cause, fix)
}

fn released(client: &Client) -> Fatal {
    Fatal::failed(format!("the lock of {client} was released"), "the command is stopped", "")
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while it is held")
}

fn lost(client: &Client, lock: Option<&Response>) -> Fatal {
    let cause = match lock {
        Some(lock) => format!("it was taken over by {}", holder_of(lock)),
        None => "it was removed, or another writer has taken it over and finished".to_owned(),
    };
    let fix = "run the command again, and give each writer a prefix of its own";
    Fatal::failed(format!("the lock of {client} was lost"), cause, fix)
}
