//! One command for each key of a load, outside the measurement: to read keys back, or to remove
//! them.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use coracle_dial::error_kind::ErrorKind;
use coracle_dial::{Connection, Dialer};
use coracle_engine::{Reply, SLOT_COUNT, SlotId};

use crate::address::Address;
use crate::client::{Unreachable, connect, select};
use crate::layout::{self, parse_moved};
use crate::options::Options;
use crate::progress::Progress;
use crate::request::Encoder;

/// How long a key may be unavailable before it is given up.
const PATIENCE: Duration = Duration::from_secs(30);

/// Number of keys removed in one pipeline.
const REMOVAL_BATCH: u64 = 1024;

/// Removes every key that a load with these options can write. Returns how many existed.
pub(crate) fn remove_keys(options: &Options) -> anyhow::Result<u64> {
    let mut options = options.clone();
    let dialer = options.dialer()?;
    let mut remover = PerKey::new(b"UNLINK", &options, &dialer)?;
    let (bar, mut count) = (Progress::new(&options).bar("removing", options.keys), 0);
    for first in (0..options.keys).step_by(REMOVAL_BATCH as usize) {
        let numbers = Vec::from_iter(first..options.keys.min(first + REMOVAL_BATCH));
        let replies = remover.run(&numbers).context("cannot remove the keys of the load")?;
        count += replies.iter().filter(|(_, reply)| *reply == Reply::Integer(1)).count() as u64;
        bar.inc(numbers.len() as u64);
    }
    bar.finish_and_clear();
    Ok(count)
}

/// Sends a command that may be repeated, in batches. It follows redirections and waits out
/// elections.
pub(crate) struct PerKey {
    name: &'static [u8],
    database: u32,
    encoder: Encoder,
    endpoints: Vec<String>,
    dialer: Dialer,
    cluster: bool,
    timeout: Duration,
    owners: Vec<Address>,
    clients: HashMap<Address, Connection>,
}

impl PerKey {
    pub(crate) fn new(
        name: &'static [u8],
        options: &Options,
        dialer: &Dialer,
    ) -> anyhow::Result<Self> {
        let mut sender = Self {
            name,
            database: options.database(),
            encoder: Encoder::new(options),
            endpoints: options.endpoints.clone(),
            dialer: dialer.clone(),
            cluster: options.cluster,
            timeout: Duration::from_millis(options.timeout_ms),
            owners: Vec::new(),
            clients: HashMap::new(),
        };
        sender.locate(0)?;
        Ok(sender)
    }

    pub(crate) fn key(&mut self, number: u64) -> &[u8] {
        self.encoder.set_key(number);
        self.encoder.key()
    }

    /// Finds the owner of each slot. Without `--cluster` one endpoint that answers owns everything;
    /// `attempt` rotates through them.
    fn locate(&mut self, attempt: usize) -> Result<(), Unreachable> {
        if self.cluster {
            let ranges = layout::ask(&self.endpoints, &self.dialer)?;
            self.owners.resize(usize::from(SLOT_COUNT), ranges[0].owner.clone());
            for range in ranges {
                self.owners[usize::from(range.first.get())..=usize::from(range.last.get())]
                    .fill(range.owner);
            }
            return Ok(());
        }
        let mut failures = Vec::new();
        for offset in 0..self.endpoints.len() {
            let endpoint = &self.endpoints[(attempt + offset) % self.endpoints.len()];
            let connected = Address::resolve(endpoint).and_then(|addr| {
                self.connect(&addr)
                    .map(|client| (addr, client))
                    .map_err(|error| format!("{endpoint}: {error}"))
            });
            match connected {
                Ok((addr, client)) => {
                    self.owners = vec![addr.clone(); usize::from(SLOT_COUNT)];
                    self.clients.insert(addr, client);
                    return Ok(());
                }
                Err(error) => failures.push(error),
            }
        }
        Err(Unreachable(failures.join("; ")))
    }

    /// The replies for these keys, in any order.
    pub(crate) fn run(&mut self, numbers: &[u64]) -> anyhow::Result<Vec<(u64, Reply)>> {
        let mut done = Vec::with_capacity(numbers.len());
        let mut open = numbers.to_vec();
        let started = Instant::now();
        let mut pause = Duration::from_millis(20);
        for attempt in 0.. {
            let (mut trouble, mut redirected) = (String::new(), false);
            let mut parts: BTreeMap<Address, Vec<u64>> = BTreeMap::new();
            for number in open.drain(..) {
                let slot = SlotId::of_key(self.key(number));
                parts.entry(self.owners[usize::from(slot.get())].clone()).or_default().push(number);
            }
            for (owner, part) in parts {
                let mut replies = match self.exchange(&owner, &part) {
                    Ok(replies) => replies,
                    Err(error) => {
                        trouble = format!("{owner}: {error}");
                        self.clients.remove(&owner);
                        Vec::new()
                    }
                };
                // What was not answered is asked again.
                open.extend(&part[replies.len()..]);
                for (number, reply) in part.into_iter().zip(replies.drain(..)) {
                    match reply {
                        Reply::Error(text) if ErrorKind::of(&text) == ErrorKind::NoPermission => {
                            bail!("{owner}: {text}")
                        }
                        Reply::Error(text) => {
                            redirected |= self.redirect(&text, &owner);
                            trouble = text;
                            open.push(number);
                        }
                        reply => done.push((number, reply)),
                    }
                }
            }
            if open.is_empty() {
                return Ok(done);
            }
            if started.elapsed() > PATIENCE {
                return Err(Unreachable(format!("{} keys: {trouble}", open.len())).into());
            }
            // Also backs off in a redirection loop between two endpoints.
            if !redirected || attempt > 8 {
                std::thread::sleep(pause);
                pause = (pause * 2).min(Duration::from_secs(1));
                // A failure here is retried until `PATIENCE` runs out.
                let _ = self.locate(attempt + 1);
            }
        }
        Ok(done)
    }

    fn connect(&self, to: &Address) -> io::Result<Connection> {
        let mut connection = connect(to, self.timeout, &self.dialer)?;
        select(&mut connection, self.database)?
            .map_or(Ok(connection), |it| Err(io::Error::other(it)))
    }

    fn exchange(&mut self, owner: &Address, numbers: &[u64]) -> io::Result<Vec<Reply>> {
        if !self.clients.contains_key(owner) {
            self.clients.insert(owner.clone(), self.connect(owner)?);
        }
        let client = self.clients.get_mut(owner).expect("it is connected");
        for &number in numbers {
            self.encoder.set_key(number);
            client.send(&[self.name, self.encoder.key()]);
        }
        // All requests leave before the first reply is read.
        numbers.iter().map(|_| client.receive()).collect()
    }

    /// Follows a `MOVED` redirection. Returns whether the error was one.
    fn redirect(&mut self, error: &str, asked: &Address) -> bool {
        match parse_moved(error, asked) {
            Some((slot, Some(owner))) if owner != *asked => {
                self.owners[usize::from(slot.get())] = owner;
                true
            }
            _ => false,
        }
    }
}
