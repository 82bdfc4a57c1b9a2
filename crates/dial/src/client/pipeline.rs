//! Commands that are sent together, and again as far as they have no reply.

use std::collections::HashMap;

use coracle_engine::Reply;
use coracle_net::resp::encode_request;

use super::link::Link;
use super::{Attempts, Client};
use crate::error::{ClientError, DialError};
use crate::error_kind::ErrorKind;
use crate::retry::{Resend, Transient};

/// Encoded commands for [`Client::pipeline`]. A retry may change their order.
#[derive(Debug, Default)]
pub struct Batch {
    bytes: Vec<u8>,
    /// The database of each command, and its start and end in `bytes`.
    commands: Vec<(u32, usize, usize)>,
}

/// The reply to a command of a batch, and whether it stays.
type Slot = (Reply, bool);

impl Batch {
    /// Adds a command that is to run in this database.
    pub fn push(&mut self, database: u32, args: &[&[u8]]) {
        let start = self.bytes.len();
        encode_request(args, &mut self.bytes);
        self.commands.push((database, start, self.bytes.len()));
    }
}

impl Client {
    /// Executes a batch at one node, and returns a reply for each command. It follows no `MOVED`.
    /// Each reply that stays renews the time for retries; after that time, the transient errors
    /// are the replies.
    ///
    /// # Errors
    /// If a command has no reply, or a database is refused. Others may have been executed.
    pub fn pipeline(&mut self, batch: &Batch, resend: Resend) -> Result<Vec<Reply>, ClientError> {
        self.pipeline_with(batch, resend, &mut |_| false)
    }

    /// As [`Self::pipeline`]. `is_transient` says whether another error counts as `TRYAGAIN`. It
    /// is asked once in each attempt for each text.
    ///
    /// # Errors
    /// As [`Self::pipeline`].
    pub fn pipeline_with(
        &mut self,
        batch: &Batch,
        resend: Resend,
        is_transient: &mut dyn FnMut(ErrorKind<'_>) -> bool,
    ) -> Result<Vec<Reply>, ClientError> {
        let mut slots = vec![(Reply::Null, false); batch.commands.len()];
        let (mut attempts, mut open) = (Attempts::new(self, resend), slots.len());
        while open > 0 {
            let mut verdicts = HashMap::new();
            let mut stays = |reply: &Reply| {
                let Reply::Error(text) = reply else { return true };
                let failure = Transient::of(text).or_else(|| {
                    let verdict = verdicts.entry(text.clone());
                    let verdict = verdict.or_insert_with(|| is_transient(ErrorKind::of(text)));
                    verdict.then_some(Transient::NotExecuted)
                });
                !failure.is_some_and(|failure| resend.follows(failure))
            };
            let outcome = self.attempt(batch, &mut slots, &mut stays);
            let left = slots.iter().filter(|(_, stays)| !stays).count();
            if left < std::mem::replace(&mut open, left) {
                attempts.retry.renew();
            }
            match outcome {
                Ok(()) if open > 0 && attempts.follow_refusal(self) => {}
                Ok(()) => break,
                Err(error) if attempts.follow(self, &error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(slots.into_iter().map(|(reply, _)| reply).collect())
    }

    /// Sends the commands whose replies do not stay yet.
    fn attempt(
        &mut self,
        batch: &Batch,
        slots: &mut [Slot],
        stays: &mut dyn FnMut(&Reply) -> bool,
    ) -> Result<(), ClientError> {
        let (endpoint, timeout) = (self.entry()?, self.opener.timeouts.reply);
        let link = self.link(&endpoint)?;
        let exchange = link.connection.set_timeout(timeout).and_then(|()| {
            let refusal = link.try_databases(batch)?;
            refusal.map_or_else(|| link.exchange(batch, slots, stays), |it| Ok(Some(it)))
        });
        let error = match exchange {
            Ok(None) => return Ok(()),
            Ok(Some(refusal)) => ClientError::of_dial(&endpoint, DialError::of_reply(&refusal)),
            Err(error) => ClientError::of_io(&endpoint, &error),
        };
        // Replies may be unread.
        self.leave(&endpoint);
        Err(error)
    }
}

/// Both return the refusal of a `SELECT`, if there is one.
impl Link {
    /// Behind a refused `SELECT`, a pipeline would go on in the wrong database.
    fn try_databases(&mut self, batch: &Batch) -> std::io::Result<Option<String>> {
        let mut count = 0;
        for &(database, ..) in &batch.commands {
            if self.allowed.insert(database) {
                self.select(database);
                count += 1;
            }
        }
        for _ in 0..count {
            if let Reply::Error(text) = self.connection.receive()? {
                return Ok(Some(text));
            }
        }
        Ok(None)
    }

    fn exchange(
        &mut self,
        batch: &Batch,
        slots: &mut [Slot],
        stays: &mut dyn FnMut(&Reply) -> bool,
    ) -> std::io::Result<Option<String>> {
        // For each reply that is to come, its command; `None` for a `SELECT`.
        let mut expected = Vec::with_capacity(slots.len());
        for (index, &(database, start, end)) in batch.commands.iter().enumerate() {
            if slots[index].1 {
                continue;
            }
            if self.selection.database != database {
                self.select(database);
                expected.push(None);
            }
            self.connection.send_encoded(&batch.bytes[start..end]);
            expected.push(Some(index));
        }
        for index in expected {
            match (index, self.connection.receive()?) {
                (None, Reply::Error(text)) => return Ok(Some(text)),
                (None, _) => {}
                (Some(index), reply) => {
                    let stays = stays(&reply);
                    slots[index] = (reply, stays);
                }
            }
        }
        Ok(None)
    }

    fn select(&mut self, database: u32) {
        self.connection.send(&[b"SELECT", database.to_string().as_bytes()]);
        self.selection.database = database;
    }
}
