//! Says that a tool is stuck, and why.
//!
//! A thread that waits for a server is blocked in a call or repeats one, for up to a minute. So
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

/// The waits for one cluster or server that have not ended.
#[derive(Debug, Default)]
pub(crate) struct Waits(Mutex<Open>);

#[derive(Debug, Default)]
struct Open {
    count: u64,
    /// In the order of their beginnings, each with its last failure.
    waits: BTreeMap<u64, (Instant, Option<String>)>,
}

/// A wait, which ends when this is dropped.
pub(crate) struct Wait<'a> {
    /// `None` if nobody reports.
    waits: Option<&'a Waits>,
    number: u64,
}

impl Waits {
    /// Waits for a cluster, whose nodes are asked for the cause.
    pub(crate) fn of_cluster(
        endpoints: Vec<String>,
        dialer: Dialer,
        report: impl Fn(&str) + Send + 'static,
    ) -> Arc<Self> {
        Self::watched(report, move |waits| {
            let mut found = BTreeSet::new();
            for answer in nodes::ask(&endpoints, &dialer, None) {
                match answer {
                    Ok(info) => found.extend(troubles(&info)),
                    Err(cause) => found.extend([format!("no answer from {cause}")]),
                }
            }
            // The wait may have ended meanwhile.
            let (seconds, failure) = waits.longest()?;
            let causes = failure.into_iter().chain(found).reduce(|all, it| all + "; " + &it);
            let causes = causes.as_deref().unwrap_or("its nodes answer, but are slow");
            Some(format!(
                "waiting for the cluster for {seconds} s: {causes}; see what `coracle ctl status` \
                 says"
            ))
        })
    }

    /// Waits for the server that an import fetches from.
    pub(crate) fn of_source(name: String, report: impl Fn(&str) + Send + 'static) -> Arc<Self> {
        Self::watched(report, move |waits| {
            let (seconds, failure) = waits.longest()?;
            let cause = failure.as_deref().unwrap_or("it sends nothing");
            Some(format!("waiting for {name} for {seconds} s: {cause}; see the log of that server"))
        })
    }

    /// Starts the thread that reports. It ends soon after the result is dropped.
    fn watched(
        report: impl Fn(&str) + Send + 'static,
        explain: impl Fn(&Self) -> Option<String> + Send + 'static,
    ) -> Arc<Self> {
        let waits = Arc::new(Self::default());
        let watched = Arc::downgrade(&waits);
        thread::spawn(move || {
            while let Some(waits) = watched.upgrade() {
                let text = waits.longest().and_then(|_| explain(&waits)).inspect(|it| report(it));
                thread::sleep(text.map_or(LOOK_INTERVAL, |_| REPORT_INTERVAL));
            }
        });
        waits
    }

    /// The seconds of the longest wait if it is to be reported, and a failure of any wait.
    fn longest(&self) -> Option<(u64, Option<String>)> {
        let open = self.open();
        let waited = open.waits.values().next()?.0.elapsed();
        (waited >= REPORT_AFTER)
            .then(|| (waited.as_secs(), open.waits.values().find_map(|it| it.1.clone())))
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
