//! Begins, takes over and ends the cluster's `loading` state, and keeps the progress in it.

use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use coracle_control::{Configuration, FeatureLevel, Loading};
use coracle_engine::{Database, Reply};
use coracle_setup::error_kind::ErrorKind;
use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use super::link::{
    Batch, Link, RETRY_MAX, RETRY_PAUSE, newest_configuration, require_loader, unexpected,
};
use crate::{Cluster, Progress};

/// Time between two saves of the progress, which also show that the loader runs.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(1);
/// A loader that saves nothing for this long counts as killed.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// What `KV.LOAD PROGRESS` stores. There is none for a load that has sent no key yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Saved {
    /// Tells this load from earlier ones.
    started_ms: u64,
    loader: u64,
    /// Differs in each save.
    nonce: u64,
    state: State,
    /// So many keys from the start of the source need not be sent again.
    confirmed: u64,
}

/// What a loader has said last about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Running,
    /// It has ended with an error, so the next one need not wait.
    Stopped,
    /// It has ended because the comparison failed, so the next one starts over.
    Differs,
}

/// The exclusive access of one attempt to a cluster that is loading.
pub(super) struct Hold<'a> {
    cluster: &'a Cluster,
    pub(super) loading: Loading,
    pub(super) is_resumed: bool,
}

impl<'a> Hold<'a> {
    /// Begins a load in an empty cluster, or takes over an interrupted one of the same source.
    pub(super) fn take(
        cluster: &'a Cluster,
        source: String,
        paused_at_ms: Option<u64>,
        now_ms: u64,
        progress: &dyn Progress,
    ) -> Result<Self, Fatal> {
        let newest = newest_configuration(cluster)?;
        if newest.level < FeatureLevel::V5 {
            let cause = format!("it has feature level {}, and a load needs 5", newest.level);
            return Err(Fatal::failed("the cluster is too old", cause, "upgrade all its nodes"));
        }
        let mut loading = Loading { source, started_ms: now_ms, paused_at_ms, loader: random_id() };
        if let Some(earlier) = &newest.loading {
            require_same(earlier, &loading)?;
            require_stopped(cluster, earlier)?;
            loading.started_ms = earlier.started_ms;
        } else {
            require_empty(key_count(cluster, None)?)?;
            if cluster.call(&[b"KV.LOAD", b"SESSIONS"])? != Reply::Null {
                progress.warn(
                    "the cluster is not new: it has had sessions. Restart their clients, whose \
                     retries could get saved replies to writes that no longer exist",
                );
            }
        }
        change(cluster, newest.loader(), Some(&loading))?;
        Ok(Self { cluster, loading, is_resumed: newest.loading.is_some() })
    }

    /// Makes the cluster ready for keys. Returns how many of them an earlier attempt has confirmed,
    /// or the error if clients have written before they were refused; the load has ended then.
    pub(super) fn prepare(&self) -> Result<Result<u64, Fatal>, Fatal> {
        wait_until_followed(self.cluster)?;
        let mut link = self.link();
        let confirmed = match read_saved(self.cluster, &self.loading)? {
            None => {
                let count = key_count(self.cluster, Some(self.loading.loader))?;
                if let Err(not_empty) = require_empty(count) {
                    self.end()?;
                    return Ok(Err(not_empty));
                }
                0
            }
            Some(Saved { state: State::Differs, .. }) => match link.call(0, &[b"FLUSHALL"])? {
                Reply::Status(_) => 0,
                other => return Err(unexpected("cannot remove the keys that differ", other)),
            },
            Some(saved) => saved.confirmed,
        };
        self.save(&mut link, State::Running, confirmed)?;
        Ok(Ok(confirmed))
    }

    pub(super) fn link(&self) -> Link<'a> {
        Link::new(self.cluster, Some(self.loading.loader))
    }

    pub(super) fn save(
        &self,
        link: &mut Link<'_>,
        state: State,
        confirmed: u64,
    ) -> Result<(), Fatal> {
        let Loading { started_ms, loader, .. } = self.loading;
        let saved = Saved { started_ms, loader, nonce: random_id(), state, confirmed };
        let json = serde_json::to_vec(&saved).expect("plain fields become JSON");
        match link.call(0, &[b"KV.LOAD", b"PROGRESS", &json])? {
            Reply::Status(_) => Ok(()),
            other => Err(unexpected("cannot store the progress", other)),
        }
    }

    /// Ends the `loading` state, and waits until the nodes serve.
    pub(super) fn end(&self) -> Result<(), Fatal> {
        change(self.cluster, Some(self.loading.loader), None)?;
        // The load is complete all the same, and a node that is behind follows by itself.
        let _ = wait_until_followed(self.cluster);
        Ok(())
    }
}

/// Above 0, and exact in the numbers of every JSON parser.
fn random_id() -> u64 {
    RandomState::new().hash_one(()) >> 11 | 1
}

fn require_same(earlier: &Loading, wanted: &Loading) -> Result<(), Fatal> {
    let cause = if earlier.source != wanted.source {
        format!("it is loading {}, not {}", earlier.source, wanted.source)
    } else if earlier.paused_at_ms != wanted.paused_at_ms {
        let verb = if earlier.paused_at_ms.is_some() { "pauses" } else { "does not pause" };
        format!("it is loading the same source, but {verb} times to live")
    } else {
        return Ok(());
    };
    let fix = "finish that load with its own command, or send KV.LOAD ABANDON and then FLUSHALL";
    Err(Fatal::failed("the cluster has another unfinished load", cause, fix))
}

/// Taking over from a loader that runs would be safe, but is not what its user wants.
fn require_stopped(cluster: &Cluster, earlier: &Loading) -> Result<(), Fatal> {
    let first = read_saved(cluster, earlier)?;
    let (mut saved, deadline) = (first, Instant::now() + SILENCE_MAX);
    while saved.is_none_or(|it| it.loader != earlier.loader || it.state == State::Running) {
        if saved != first {
            return Err(Fatal::failed(
                "another loader is running",
                format!("it is loading {} into this cluster", earlier.source),
                "wait until it ends, or stop it and run this command again",
            ));
        }
        if Instant::now() >= deadline {
            break;
        }
        std::thread::sleep(HEARTBEAT / 4);
        saved = read_saved(cluster, earlier)?;
    }
    Ok(())
}

fn read_saved(cluster: &Cluster, loading: &Loading) -> Result<Option<Saved>, Fatal> {
    match cluster.call(&[b"KV.LOAD", b"PROGRESS"])? {
        Reply::Null => Ok(None),
        // What cannot be read is of an earlier load, by another version.
        Reply::Bulk(json) => Ok(serde_json::from_slice::<Saved>(&json)
            .ok()
            .filter(|saved| saved.started_ms == loading.started_ms)),
        other => Err(unexpected("cannot read the progress of the load", other)),
    }
}

fn key_count(cluster: &Cluster, loader: Option<u64>) -> Result<i64, Fatal> {
    let mut batch = Batch::default();
    Database::all().for_each(|database| batch.push(database.get().into(), &[b"DBSIZE"]));
    let counts = Link::new(cluster, loader).execute(&batch)?.into_iter().map(|reply| match reply {
        Reply::Integer(count) => Ok(count),
        other => Err(unexpected("cannot count the keys of the cluster", other)),
    });
    counts.sum()
}

fn require_empty(key_count: i64) -> Result<(), Fatal> {
    if key_count == 0 {
        return Ok(());
    }
    Err(Fatal::failed(
        "the cluster is not empty",
        format!("it has {key_count} key{}", if key_count == 1 { "" } else { "s" }),
        "start a new cluster for it, or copy selected keys into this one with --match",
    ))
}

/// Stores a configuration with `loading`, unless the loader has changed from `from`.
fn change(cluster: &Cluster, from: Option<u64>, loading: Option<&Loading>) -> Result<(), Fatal> {
    const WHAT: &str = "cannot change the configuration of the cluster";
    let (mut newest, deadline) = (newest_configuration(cluster)?, Instant::now() + RETRY_MAX);
    while Instant::now() < deadline {
        require_loader(&newest, from)?;
        let next = Configuration { number: newest.number + 1, loading: loading.cloned(), ..newest };
        match cluster.call(&[b"KV.CONFIG", b"SET", &next.encode()])? {
            Reply::Error(text) if ErrorKind::of(&text) != ErrorKind::Outdated => {
                return Err(Fatal::failed(WHAT, text, "use the version that the nodes run"));
            }
            // A retry is refused if the first attempt was stored, so only a read tells.
            _ => newest = newest_configuration(cluster)?,
        }
        if newest.loading.as_ref() == loading {
            return Ok(());
        }
    }
    Err(Fatal::failed(WHAT, "other changes keep coming first", "try again"))
}

/// Waits until all nodes that can be reached follow the newest configuration.
fn wait_until_followed(cluster: &Cluster) -> Result<(), Fatal> {
    const WHAT: &str = "not all nodes follow the configuration";
    let (number, deadline) = (newest_configuration(cluster)?.number, Instant::now() + RETRY_MAX);
    let mut link = Link::new(cluster, None);
    loop {
        match link.call(0, &[b"KV.LOAD", b"FOLLOWED"])? {
            Reply::Integer(followed) if followed.cast_unsigned() >= number => return Ok(()),
            Reply::Integer(followed) if Instant::now() >= deadline => {
                let cause = format!("one is at number {followed} of {number}");
                return Err(Fatal::failed(WHAT, cause, "see what `coracle ctl status` says"));
            }
            Reply::Integer(_) => std::thread::sleep(RETRY_PAUSE),
            other => return Err(unexpected(WHAT, other)),
        }
    }
}
