//! Begins, takes over and ends the cluster's `loading` state, and keeps the progress in it.

use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use coracle_control::{Configuration, FeatureLevel, Loading};
use coracle_dial::configuration::{self, Configurations as _, Stored};
use coracle_dial::{Batch, Retry};
use coracle_engine::{Database, Reply};
use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use super::link::{Link, TIMEOUT, require_loader, unexpected};
use crate::cluster::unanswered;
use crate::shards::shard_clocks;
use crate::{Cluster, Progress};

/// Time between two saves of the progress, which also show that the loader runs.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);
/// A loader that saves nothing for this long counts as killed.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// What stops a loader that would take over.
pub(crate) const ANOTHER_RUNS: &str = "another loader is running";

/// In the name of a load it stands between the id of the source and its origin.
const FETCHED_FROM: &str = " fetched from ";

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
pub(crate) enum State {
    Running,
    /// It has ended with an error, so the next one need not wait.
    Stopped,
    /// The keys are not those of the source, so the next one starts over.
    Differs,
}

/// The exclusive access of one attempt to a cluster that is loading.
pub(crate) struct Hold<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) loading: Loading,
    pub(super) is_resumed: bool,
}

impl<'a> Hold<'a> {
    /// Begins a load in an empty cluster, or takes over an interrupted one of the same source. One
    /// of an older source with the same origin begins again.
    pub(crate) fn take(
        cluster: &'a Cluster,
        (id, origin): (&str, Option<&str>),
        paused_at_ms: Option<u64>,
        now_ms: u64,
        progress: &dyn Progress,
    ) -> Result<Self, Fatal> {
        let source = origin.map_or_else(|| id.to_owned(), |it| format!("{id}{FETCHED_FROM}{it}"));
        let loading = Loading { source, started_ms: now_ms, paused_at_ms, loader: random_id() };
        let Some(earlier) = check(cluster, (id, origin), paused_at_ms)? else {
            if cluster.call(&[b"KV.LOAD", b"SESSIONS"])? != Reply::Null {
                progress.warn(
                    "the cluster is not new: it has had sessions. Restart their clients, whose \
                     retries could get saved replies to writes that no longer exist",
                );
            }
            change(cluster, None, Some(&loading))?;
            return Ok(Self { cluster, loading, is_resumed: false });
        };
        require_stopped(cluster, &earlier)?;
        let resumed = Loading { loader: loading.loader, ..earlier.clone() };
        change(cluster, Some(earlier.loader), Some(&resumed))?;
        let hold = Self { cluster, loading: resumed, is_resumed: true };
        if id_and_origin(&earlier).0 == id {
            return Ok(hold);
        }
        progress.warn("the unfinished import is of an older dump, so its keys are removed");
        // Before the load gets its new name, or the next attempt could resume with the old keys.
        if read_saved(cluster, &earlier)?.is_some() {
            hold.save(&mut hold.link()?, State::Differs, 0)?;
        }
        let loading = Loading { started_ms: earlier.started_ms, ..loading };
        change(cluster, Some(loading.loader), Some(&loading))?;
        Ok(Self { cluster, loading, is_resumed: false })
    }

    /// Acts as the loader that holds the cluster, beside it or because it is known to have ended.
    pub(crate) const fn share(cluster: &'a Cluster, loading: Loading) -> Self {
        Self { cluster, loading, is_resumed: true }
    }

    /// Removes all keys, and makes it a new load.
    pub(crate) fn start_over(&mut self, now_ms: u64) -> Result<(), Fatal> {
        self.displace_others()?;
        remove_keys(&mut self.link()?)?;
        self.loading.started_ms = now_ms.max(self.loading.started_ms + 1);
        self.is_resumed = false;
        change(self.cluster, Some(self.loading.loader), Some(&self.loading))
    }

    /// Takes a new id, which stops those that share the old one.
    pub(crate) fn displace_others(&mut self) -> Result<(), Fatal> {
        let old = std::mem::replace(&mut self.loading.loader, random_id());
        change(self.cluster, Some(old), Some(&self.loading))?;
        wait_until_followed(self.cluster)
    }

    /// Has all shards hold or release expiry, and waits until they do.
    pub(crate) fn set_expiry_held(&self, is_held: bool) -> Result<(), Fatal> {
        store(self.cluster, |newest| {
            require_loader(newest, Some(self.loading.loader))?;
            Ok((newest.holds_expiry() != is_held).then(|| newest.clone().with_expiry_held(is_held)))
        })?;
        wait_until_followed(self.cluster)?;
        let (retry, wait) = (Retry::within(TIMEOUT), self.cluster.wait());
        while let Some(count) = self.shards_that_differ(is_held)? {
            let verb = if is_held { "hold" } else { "release" };
            let what = format!("{count} shards do not {verb} expiry");
            wait.note(&what);
            if !retry.pause() {
                let fix = "see what `coracle ctl status` says about clocks and disks";
                return Err(Fatal::failed(what, "", fix));
            }
        }
        Ok(())
    }

    /// How many shards do the other thing about expiry, if any do.
    pub(crate) fn shards_that_differ(&self, is_held: bool) -> Result<Option<usize>, Fatal> {
        let clocks = shard_clocks(self.cluster)?;
        let count = clocks.iter().filter(|clock| clock.holds_expiry() != is_held).count();
        Ok((count > 0).then_some(count))
    }

    /// Makes the cluster ready for keys. Returns how many of them an earlier attempt has confirmed,
    /// or the error if clients have written before they were refused; the load has ended then.
    pub(super) fn prepare(&self) -> Result<Result<u64, Fatal>, Fatal> {
        wait_until_followed(self.cluster)?;
        let mut link = self.link()?;
        let confirmed = match read_saved(self.cluster, &self.loading)? {
            None => {
                let count = key_count(self.cluster, Some(self.loading.loader))?;
                if let Err(not_empty) = require_empty(count) {
                    self.end()?;
                    return Ok(Err(not_empty));
                }
                0
            }
            Some(Saved { state: State::Differs, .. }) => remove_keys(&mut link).map(|()| 0)?,
            Some(saved) => saved.confirmed,
        };
        self.save(&mut link, State::Running, confirmed)?;
        Ok(Ok(confirmed))
    }

    /// Changes what the cluster will tell its clients.
    pub(super) fn set_standalone_databases(&self, wanted: bool) -> Result<(), Fatal> {
        store(self.cluster, |newest| {
            require_loader(newest, Some(self.loading.loader))?;
            let differs = newest.has_standalone_databases() != wanted;
            Ok(differs.then(|| newest.clone().with_standalone_databases(wanted)))
        })
    }

    pub(crate) fn link(&self) -> Result<Link<'a>, Fatal> {
        Link::new(self.cluster, Some(self.loading.loader))
    }

    pub(crate) fn save(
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
    pub(crate) fn end(&self) -> Result<(), Fatal> {
        change(self.cluster, Some(self.loading.loader), None)?;
        // The load is complete all the same, and a node that is behind follows by itself.
        let _ = wait_until_followed(self.cluster);
        Ok(())
    }
}

fn remove_keys(link: &mut Link<'_>) -> Result<(), Fatal> {
    match link.call(0, &[b"FLUSHALL"])? {
        Reply::Status(_) => Ok(()),
        other => Err(unexpected("cannot remove the keys of the last attempt", other)),
    }
}

/// Above 0, and exact in the numbers of every JSON parser.
pub(crate) fn random_id() -> u64 {
    RandomState::new().hash_one(()) >> 11 | 1
}

/// Checks that a load of this source may begin or go on, and changes nothing. Returns the
/// unfinished load, if there is one.
pub(crate) fn check(
    cluster: &Cluster,
    source: (&str, Option<&str>),
    paused_at_ms: Option<u64>,
) -> Result<Option<Loading>, Fatal> {
    let newest = cluster.newest_configuration()?;
    if newest.level < FeatureLevel::OLDEST {
        let cause = format!("it has feature level {}, and a load needs 7", newest.level);
        return Err(Fatal::failed("the cluster is too old", cause, "upgrade all its nodes"));
    }
    match &newest.loading {
        Some(earlier) => require_same(earlier, source, paused_at_ms)?,
        None => require_empty(key_count(cluster, None)?)?,
    }
    Ok(newest.loading)
}

fn id_and_origin(loading: &Loading) -> (&str, Option<&str>) {
    let parts = loading.source.split_once(FETCHED_FROM);
    parts.map_or((&loading.source, None), |(id, origin)| (id, Some(origin)))
}

fn require_same(
    earlier: &Loading,
    (id, origin): (&str, Option<&str>),
    paused_at_ms: Option<u64>,
) -> Result<(), Fatal> {
    let (earlier_id, earlier_origin) = id_and_origin(earlier);
    let cause = if earlier_id != id && (origin.is_none() || origin != earlier_origin) {
        format!("it is loading {}, not {id}", earlier.source)
    } else if earlier.paused_at_ms != paused_at_ms {
        let verb = if earlier.paused_at_ms.is_some() { "pauses" } else { "does not pause" };
        format!("it is loading the same source, but {verb} times to live")
    } else {
        return Ok(());
    };
    let fix = "finish that load with its own command, or send KV.LOAD ABANDON and then FLUSHALL";
    Err(Fatal::failed("the cluster has another unfinished load", cause, fix))
}

/// Taking over from a loader that runs would be safe, but is not what its user wants.
pub(crate) fn require_stopped(cluster: &Cluster, earlier: &Loading) -> Result<(), Fatal> {
    let first = read_saved(cluster, earlier)?;
    let (mut saved, deadline) = (first, Instant::now() + SILENCE_MAX);
    while saved.is_none_or(|it| it.loader != earlier.loader || it.state == State::Running) {
        if saved != first {
            return Err(Fatal::failed(
                ANOTHER_RUNS,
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
    Database::every().for_each(|database| batch.push(database.get().into(), &[b"DBSIZE"]));
    let counts =
        Link::new(cluster, loader)?.execute(&batch)?.into_iter().map(|reply| match reply {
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
    store(cluster, |newest| {
        // An attempt whose outcome was unknown may have been stored.
        if newest.loading.as_ref() == loading && loading.is_some() {
            return Ok(None);
        }
        require_loader(newest, from)?;
        Ok(Some(Configuration { loading: loading.cloned(), ..newest.clone() }))
    })
}

/// Stores what `edit` makes of the newest configuration, if anything, under the next number.
fn store(
    cluster: &Cluster,
    edit: impl Fn(&Configuration) -> Result<Option<Configuration>, Fatal>,
) -> Result<(), Fatal> {
    const WHAT: &str = "cannot change the configuration of the cluster";
    let (retry, _wait) = (Retry::within(TIMEOUT), cluster.wait());
    loop {
        let Some(next) = edit(&cluster.newest_configuration()?)? else { return Ok(()) };
        let next = Configuration { number: next.number + 1, ..next }.without_outdated();
        let stored = cluster.with_client(|client| {
            client.store_configuration(&next).map_err(|error| match error {
                configuration::Error::Client(error) => unanswered(error),
                configuration::Error::Refused(text) => unexpected(WHAT, Reply::Error(text)),
                other => Fatal::failed(WHAT, other.into_cause(), "use the version of the nodes"),
            })
        })?;
        match stored {
            Stored::Yes => return Ok(()),
            _ if retry.pause() => {}
            _ => return Err(Fatal::failed(WHAT, "other changes keep coming first", "try again")),
        }
    }
}

/// Waits until all nodes that can be reached follow the newest configuration.
fn wait_until_followed(cluster: &Cluster) -> Result<(), Fatal> {
    const WHAT: &str = "not all nodes follow the configuration";
    let (number, retry) = (cluster.newest_configuration()?.number, Retry::within(TIMEOUT));
    let wait = cluster.wait();
    wait.note(WHAT);
    loop {
        match cluster.call(&[b"KV.LOAD", b"FOLLOWED"])? {
            Reply::Integer(followed) if followed.cast_unsigned() >= number => return Ok(()),
            Reply::Integer(_) if retry.pause() => {}
            Reply::Integer(followed) => {
                let cause = format!("one is at number {followed} of {number}");
                return Err(Fatal::failed(WHAT, cause, "see what `coracle ctl status` says"));
            }
            other => return Err(unexpected(WHAT, other)),
        }
    }
}
