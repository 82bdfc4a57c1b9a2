//! Says that a tool is stuck, and why.
//!
//! A thread that waits for the cluster is blocked in a call or repeats one, for up to a minute. So
//! it only registers its [`Wait`], and another thread reports those that last.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use coracle_dial::{Dialer, Info};

use crate::nodes;

/// Longer than an election. With the time to find the cause, a report comes within 15 s.
pub(crate) const REPORT_AFTER: Duration = Duration::from_secs(8);
/// The least time between two reports.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The waits for one cluster that have not ended.
#[derive(Debug, Default)]
pub(crate) struct Waits(Mutex<Open>);

#[derive(Debug, Default)]
struct Open {
    count: u64,
    /// In the order of their beginnings, each with its last failure.
    waits: BTreeMap<u64, (Instant, Option<String>)>,
}

/// A wait for the cluster. It ends when this is dropped.
pub(crate) struct Wait<'a> {
    /// `None` if nobody reports.
    waits: Option<&'a Waits>,
    number: u64,
}

impl Waits {
    /// Starts the thread that reports. It ends soon after the result is dropped.
    pub(crate) fn watched(
        endpoints: Vec<String>,
        dialer: Dialer,
        report: impl Fn(&str) + Send + 'static,
    ) -> Arc<Self> {
        let waits = Arc::new(Self::default());
        let watched = Arc::downgrade(&waits);
        thread::spawn(move || {
            while let Some(waits) = watched.upgrade() {
                let text = waits.longest().and_then(|_| waits.explain(&endpoints, &dialer));
                text.as_deref().inspect(|text| report(text));
                thread::sleep(text.map_or(LOOK_INTERVAL, |_| REPORT_INTERVAL));
            }
        });
        waits
    }

    /// `None` if the wait has ended while the nodes were asked.
    fn explain(&self, endpoints: &[String], dialer: &Dialer) -> Option<String> {
        let mut causes = BTreeSet::new();
        for answer in nodes::ask(endpoints, dialer, None) {
            match answer {
                Ok(info) => causes.extend(troubles(&info)),
                Err(cause) => drop(causes.insert(format!("no answer from {cause}"))),
            }
        }
        let (waited, failure) = self.longest()?;
        let mut causes: Vec<_> = failure.into_iter().chain(causes).collect();
        if causes.is_empty() {
            causes.push("its nodes answer, but are slow".to_owned());
        }
        Some(format!(
            "waiting for the cluster for {} s: {}; see what `coracle ctl status` says",
            waited.as_secs(),
            causes.join("; ")
        ))
    }

    /// The longest wait if it is to be reported, and a failure of any wait.
    fn longest(&self) -> Option<(Duration, Option<String>)> {
        let open = self.open();
        let waited = open.waits.values().next()?.0.elapsed();
        (waited >= REPORT_AFTER).then(|| (waited, open.waits.values().find_map(|it| it.1.clone())))
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a> Wait<'a> {
    pub(crate) fn begin(waits: Option<&'a Waits>) -> Self {
        let number = waits.map_or(0, |waits| {
            let open = &mut *waits.open();
            open.count += 1;
            open.waits.insert(open.count, (Instant::now(), None));
            open.count
        });
        Self { waits, number }
    }

    /// Says why the last attempt has failed, such as its error reply.
    pub(crate) fn note(&self, failure: &str) {
        if let Some(waits) = self.waits {
            waits.open().waits.entry(self.number).and_modify(|it| it.1 = Some(failure.to_owned()));
        }
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        if let Some(waits) = self.waits {
            waits.open().waits.remove(&self.number);
        }
    }
}

/// What a node knows that could hold up a tool.
fn troubles(info: &Info) -> Vec<String> {
    let node = info.text("coracle_node").unwrap_or("?");
    let mut all: Vec<_> = nodes::unreached(info).map(|it| format!("node {it} is down")).collect();
    let count = |name| info.get::<u64>(name).unwrap_or(0);
    if count("coracle_groups_with_leader") < count("coracle_groups") {
        all.push("shards have no leader, which takes a quorum of their nodes".to_owned());
    }
    if nodes::is_memory_full(info) {
        all.push(format!("the memory of node {node} is full: raise its maxmemory"));
    }
    if nodes::is_disk_full(info) {
        all.push(format!("the disk of node {node} is full: free space, or raise its maxdisk"));
    }
    let told = ["ok", "loading", "memory_full", "disk_full", "no_leader"];
    let health = info.text("coracle_health").filter(|health| !told.contains(health));
    all.extend(health.map(|health| format!("the health of node {node} is {health}")));
    all
}
