//! Asks the server once a second how far it is, and which replicas it has.
//!
//! Its writes alone would not tell: an idle or paused server sends none, and neither does a link
//! that has broken in silence.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use coracle_dial::Info;
use coracle_setup::fatal::Fatal;
use coracle_text::one_line;

use super::receive::Receiver;
use crate::redis::query::{Query, item};
use crate::stalls::{REPORT_AFTER, REPORT_INTERVAL};

const INTERVAL: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(20);
const REPLY_MAX: Duration = Duration::from_secs(4);
/// Replicas acknowledge once a second, and their lag is counted in whole seconds.
const LAG_MAX: u64 = 2;
/// Addresses come from the server, so there could be any number of them.
pub(super) const REPLICAS_MAX: usize = 64;

/// What the server has said about its replication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sighting {
    pub(super) id: String,
    pub(super) offset: u64,
    /// The addresses of the replicas that could take its place. An import has no port.
    pub(crate) replicas: BTreeSet<String>,
    /// How many of them acknowledge its writes.
    acknowledging: usize,
}

impl Sighting {
    /// Reads `INFO replication`.
    pub(crate) fn of(info: &Info) -> Self {
        let mut sighting = Self {
            id: info.text("master_replid").unwrap_or_default().to_owned(),
            offset: info.get("master_repl_offset").unwrap_or(0),
            ..Self::default()
        };
        for (_, replica) in info.fields().filter(|it| it.0.starts_with("slave")) {
            let of = |name| item(replica, name);
            let (Some(host), Some(port), Some("online")) = (of("ip"), of("port"), of("state"))
            else {
                continue;
            };
            if port != "0" && sighting.replicas.len() < REPLICAS_MAX {
                sighting.replicas.insert(one_line(format!("{host}:{port}").as_bytes()).into());
                let lag = of("lag").and_then(|it| it.parse().ok()).unwrap_or(u64::MAX);
                sighting.acknowledging += usize::from(lag <= LAG_MAX);
            }
        }
        sighting
    }
}

pub(super) struct Lookout<'a> {
    receiver: &'a Receiver<'a>,
    query: Option<Query<'a>>,
    /// The lowest `min-replicas-to-write` that it has seen. Who raises that later counts on the
    /// import.
    replicas_min: Option<usize>,
    /// Since when something is wrong, and when that was last said.
    trouble: Option<(Instant, Option<Instant>)>,
    received: u64,
}

impl<'a> Lookout<'a> {
    pub(super) const fn new(receiver: &'a Receiver<'a>) -> Self {
        Self { receiver, query: None, replicas_min: None, trouble: None, received: 0 }
    }

    /// Looks until the replay ends.
    pub(super) fn run(&mut self) {
        let mut due = Instant::now() + INTERVAL;
        while !self.receiver.reception.is_over.load(Relaxed) {
            if Instant::now() >= due {
                self.look();
                due = Instant::now() + INTERVAL;
            }
            std::thread::sleep(STEP);
        }
    }

    pub(super) fn look(&mut self) {
        let (began, Receiver { primary, reception, progress, .. }) =
            (Instant::now(), self.receiver);
        let (sighting, trouble) = match self.ask() {
            Ok(sighting) => (Some(sighting.clone()), self.judge(&sighting)),
            Err(Fatal { what, cause, .. }) => {
                self.query = None;
                (None, Some(format!("{what}: {cause}")))
            }
        };
        *reception.sighting.lock().unwrap_or_else(PoisonError::into_inner) = sighting;
        let Some(trouble) = trouble else { return self.trouble = None };
        let (since, told_at) = self.trouble.get_or_insert((began, None));
        if since.elapsed() >= REPORT_AFTER
            && told_at.is_none_or(|it| it.elapsed() >= REPORT_INTERVAL)
        {
            let seconds = since.elapsed().as_secs();
            progress.warn(&format!("waiting for {} for {seconds} s: {trouble}", primary.server));
            *told_at = Some(Instant::now());
        }
    }

    fn ask(&mut self) -> Result<Sighting, Fatal> {
        let server = self.receiver.primary.server;
        let query = self.query.take().map_or_else(|| Query::open(server), Ok)?;
        query.connection.set_timeout(REPLY_MAX).map_err(|error| server.explain(error.into()))?;
        let query = self.query.insert(query);
        let info = query.info("replication")?;
        if info.text("min_slaves_good_slaves").is_none() {
            self.replicas_min = None;
        } else {
            let setting = query.setting("min-replicas-to-write")?.and_then(|it| it.parse().ok());
            self.replicas_min = self.replicas_min.into_iter().chain(setting.or(Some(1))).min();
        }
        Ok(Sighting::of(&info))
    }

    /// Returns what keeps writes from arriving.
    fn judge(&mut self, sighting: &Sighting) -> Option<String> {
        let Receiver { spool, reception, .. } = self.receiver;
        let lacked = self.replicas_min.filter(|&it| sighting.acknowledging < it);
        let lacked = lacked.filter(|_| !reception.is_paused);
        reception.holds_back.store(lacked.is_some(), Relaxed);
        if sighting.id == spool.label().id {
            reception.known_offset.fetch_max(sighting.offset, Relaxed);
        }
        let (received, count) = (spool.end(), sighting.acknowledging);
        let has_stood_still = std::mem::replace(&mut self.received, received) == received;
        let lag = reception.known_offset.load(Relaxed).saturating_sub(received);
        match lacked {
            Some(min) => Some(format!(
                "min-replicas-to-write is {min}, and {count} replicas acknowledge its writes. The \
                 import does not stand in for one: bring them back, or lower that setting"
            )),
            None if lag > 0 && has_stood_still && !spool.is_full() => {
                Some(format!("it has {lag} bytes of writes that do not arrive; see its log"))
            }
            None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_replicas_with_a_port_count() {
        let sighting = Sighting::of(&Info::new(
            b"slave0:ip=10.0.0.1,port=6379,state=online,offset=9,lag=1\n\
              slave1:ip=10.0.0.2,port=0,state=online,offset=0,lag=0\n\
              slave2:ip=10.0.0.3,port=6379,state=online,offset=5,lag=7\n\
              slave3:ip=10.0.0.4,port=6379,state=wait_bgsave,offset=0,lag=0\n\
              slave_priority:100\nmaster_replid:abc\nmaster_repl_offset:9",
        ));
        let replicas = ["10.0.0.1:6379", "10.0.0.3:6379"].map(String::from).into();
        assert_eq!(sighting, Sighting { id: "abc".into(), offset: 9, replicas, acknowledging: 1 });
    }
}
