//! The prompt of a demo: its own commands, those of `ctl`, and Redis commands.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use coracle_dial::{Client, Timeouts};
use coracle_setup::fatal::Fatal;
use coracle_setup::output::print;

use super::cluster::Cluster;
use super::{backups, help};
use crate::cli::style::{report, say};
use crate::cli::{self, Failure, Label, Mood, News, Shell};
use crate::ctl::{CtlShell, Health, Remote};
use crate::text::{counted, named};

const OWN: [&str; 7] = ["nodes", "kill", "start", "add", "remove", "backup", "restore"];
/// Commands of `ctl` that move nothing.
const AT_ONCE: [&str; 7] = ["query", "status", "top", "unpin", "policy", "digest", "upgrade"];
/// Commands of `ctl` whose moves are shown until they are over.
const WATCHED: [&str; 7] = ["move", "join", "leave", "node", "replicas", "lead", "balance"];
/// Commands that store a configuration.
const CHANGES: [&str; 11] = [
    "add", "remove", "unpin", "policy", "move", "join", "leave", "node", "replicas", "lead",
    "balance",
];

/// How long `kill` waits for new leaders.
const ELECTION_MAX: Duration = Duration::from_secs(10);
/// Pause between two looks at an election.
const ELECTION_POLL: Duration = Duration::from_millis(50);

pub(super) struct DemoShell {
    cluster: Arc<Cluster>,
    client: Client,
    /// The connection has an open `MULTI` or `WATCH`.
    is_in_transaction: bool,
    /// The nodes that were down at the last look.
    down: Vec<u32>,
    /// No shard had a majority at the last look.
    is_dead: bool,
}

impl DemoShell {
    pub(super) fn new(cluster: Arc<Cluster>) -> Self {
        let client = cluster.client();
        Self { cluster, client, is_in_transaction: false, down: Vec::new(), is_dead: false }
    }

    /// `None` if no node answers.
    pub(super) fn health(&self) -> Option<Health> {
        Health::of(&mut self.remote()).ok()
    }

    /// Whether it succeeded. Errors of `ctl` are printed already.
    fn own(&self, words: &[&str]) -> Result<bool, Fatal> {
        let usage = || {
            let forms = "write nodes, kill N, start N, add, add spare, remove N or backup";
            Fatal::usage(format!("'{}' is not understood", words.join(" ")), "", forms)
        };
        let text = match words {
            ["nodes"] => self.cluster.table(),
            ["kill", id] => return self.kill(id.parse().map_err(|_| usage())?).map(|()| true),
            ["start", id] => {
                self.cluster.restart(id.parse().map_err(|_| usage())?)?;
                format!("node {id} runs again")
            }
            ["add"] | ["add", "spare"] => {
                let known = self.remote().known()?;
                let highest = known.nodes.keys().chain(&known.removed).max();
                let id = self.cluster.add(highest.copied().unwrap_or(0))?.to_string();
                print(format!("node {id} has joined as a spare\n").as_bytes());
                return Ok(words.len() > 1 || self.ctl(&["node", "add", &id]));
            }
            ["remove", _, ..] => return Ok(self.ctl(&[&["node"], words].concat())),
            _ => return Err(usage()),
        };
        print((text + "\n").as_bytes());
        Ok(true)
    }

    /// Kills a node, and tells what the others make of that.
    fn kill(&self, id: u32) -> Result<(), Fatal> {
        let led = self.health().and_then(|health| health.leads.get(&id).copied());
        self.cluster.kill(id)?;
        let killed_at = Instant::now();
        print(format!("node {id} is killed\n").as_bytes());
        let health = loop {
            match self.health() {
                Some(health) if health.is_electing && killed_at.elapsed() < ELECTION_MAX => {
                    thread::sleep(ELECTION_POLL);
                }
                last => break last,
            }
        };
        let back = format!("`start {id}` brings it back.");
        say(&match (self.outage(health.as_ref()), led) {
            (Some(Fatal { what, cause, .. }), _) => {
                format!("warning: {what}: {cause}.\nThe data is safe on disk. {back}")
            }
            _ if health.is_some_and(|health| health.is_electing) => {
                format!("The others are still electing leaders; see `status`. {back}")
            }
            (None, Some(led)) => format!(
                "It led {}; the other nodes took over in {:.1} s.\nRead your keys again. {back}",
                counted(led, "shard"),
                killed_at.elapsed().as_secs_f64(),
            ),
            (None, None) => format!("It led no shard, so clients of the others carry on. {back}"),
        });
        Ok(())
    }

    /// The error for shards that have lost their majority, if there are any.
    fn outage(&self, health: Option<&Health>) -> Option<Fatal> {
        let what = match health.map(|it| (it.shards_without_majority, it.shard_count)) {
            Some((0, _)) => return None,
            Some((lost, all)) if lost < all => {
                format!("no majority is left for {lost} of {all} shards")
            }
            _ => "no majority is left".to_owned(),
        };
        Some(self.without_majority(what, health))
    }

    fn without_majority(&self, what: String, health: Option<&Health>) -> Fatal {
        let ended = self.cluster.down();
        let cause = match health.map(|health| &health.down[..]) {
            None => "no node answers".to_owned(),
            Some([id]) => format!("node {id} is down"),
            Some(ids) => format!("{} are down", named("node", ids)),
        };
        let fix = match ended.first() {
            Some(id) => {
                format!("bring a node back with `start {id}`; no acknowledged write is lost")
            }
            None => "`status` shows why".to_owned(),
        };
        Fatal::failed(what, cause, fix)
    }

    /// Refuses a change at once that would wait in vain for the controller.
    fn check_controller(&self) -> Result<(), Fatal> {
        if self.cluster.down().is_empty() {
            return Ok(());
        }
        match self.health() {
            Some(health) if health.controller_has_majority => Ok(()),
            health => {
                let what = "no majority is left to change the cluster".to_owned();
                Err(self.without_majority(what, health.as_ref()))
            }
        }
    }

    /// Sends a Redis command.
    fn send(&mut self, name: &str, words: &[Vec<u8>]) -> bool {
        let down = self.cluster.down();
        if down != self.down || self.is_dead {
            let has_none = |it: Health| it.shards_without_majority == it.shard_count;
            self.is_dead = !down.is_empty() && self.health().is_none_or(has_none);
            self.down = down;
        }
        // Waiting for a leader helps only if one can be elected.
        let retry = if self.is_dead { Duration::ZERO } else { Timeouts::default().retry };
        self.client.set_retry(retry);
        let outcome = cli::send(&mut self.client, words);
        self.is_in_transaction = match name {
            "multi" | "watch" => self.is_in_transaction || outcome.is_ok(),
            "exec" | "discard" | "reset" => false,
            _ => self.is_in_transaction,
        };
        let Err(failure) = outcome else { return true };
        let fate = match failure {
            Failure::Unavailable(_) => Some("the command was not executed"),
            Failure::Uncertain(_) => Some("the command may still take effect"),
            Failure::Refused(_) => None,
        };
        match fate.and_then(|fate| Some((fate, self.outage(self.health().as_ref())?))) {
            Some((fate, outage)) => {
                report(&Fatal { what: format!("{}; {fate}", outage.what), ..outage });
            }
            None => failure.explain(words, &self.names()),
        }
        false
    }

    /// Leaves a node that has gone: a write on its connection would have an unknown outcome.
    fn reconnect(&mut self) {
        if !self.cluster.serves_at(self.client.endpoint()) {
            self.connect_anew();
        }
    }

    fn connect_anew(&mut self) {
        let database = self.client.database();
        self.client = self.cluster.client();
        self.client.set_database(database);
        if std::mem::take(&mut self.is_in_transaction) {
            say("warning: the connection has ended, and so has MULTI or WATCH");
        }
    }

    fn ctl(&self, words: &[&str]) -> bool {
        let wait = (WATCHED.contains(&words[0]) && words.len() > 1).then_some(&"--wait");
        let words: Vec<_> = words.iter().chain(wait).map(|word| word.as_bytes().to_vec()).collect();
        let succeeded = CtlShell { remote: self.remote(), json: false }.execute(&words);
        if wait.is_some()
            && let Ok(known) = self.remote().known()
        {
            self.cluster.forget(&known.removed);
        }
        succeeded
    }

    fn remote(&self) -> Remote {
        Remote::new(self.cluster.access(self.cluster.plain_endpoints()))
    }
}

impl Shell for DemoShell {
    fn label(&self) -> Label {
        let down = self.cluster.down();
        let name = format!("demo{}", cli::database_mark(&self.client));
        if down.is_empty() {
            return Label::from(&*name);
        }
        let (majority, mood) = match self.outage(self.health().as_ref()) {
            Some(_) => (", no majority", Mood::Failing),
            None => ("", Mood::Degraded),
        };
        Label { text: format!("{name} ({} down{majority})", named("node", &down)), mood }
    }

    fn names(&self) -> Vec<String> {
        let own = OWN.into_iter().chain(AT_ONCE).chain(WATCHED);
        own.map(str::to_owned).chain(self.client.names()).collect()
    }

    fn news(&self) -> Option<News> {
        let cluster = Arc::clone(&self.cluster);
        Some(Arc::new(move || cluster.next_death()))
    }

    fn execute(&mut self, words: &[Vec<u8>]) -> bool {
        let lower: Vec<_> =
            words.iter().map(|word| String::from_utf8_lossy(word).to_ascii_lowercase()).collect();
        let lower: Vec<&str> = lower.iter().map(String::as_str).collect();
        let is_ctl = |name| AT_ONCE.contains(&name) || WATCHED.contains(&name);
        // The next command of a transaction must not run on its own, on another connection.
        if !self.is_in_transaction {
            self.reconnect();
        }
        let place = words.get(1).map(|word| OsStr::from_bytes(word));
        let checked = if CHANGES.contains(&lower[0]) { self.check_controller() } else { Ok(()) };
        let outcome = checked.and_then(|()| match lower[..] {
            ["help"] => Ok(print(help::first().as_bytes())),
            ["help", "all"] => Ok(print(help::all().as_bytes())),
            ["help", name, ..] if OWN.contains(&name) => Ok(print(help::one(name).as_bytes())),
            ["help", name, ..] | [name, ..] if is_ctl(name) => Ok(self.ctl(&lower)),
            ["help", ..] => Ok(print(cli::help::one(&words[1], &self.names()).as_bytes())),
            ["backup"] | ["backup", _] => {
                backups::backup(&self.cluster, place).map(|text| print(text.as_bytes()))
            }
            ["restore"] | ["restore", _] => {
                let restored = backups::restore(&self.cluster, place);
                self.connect_anew();
                restored.map(|text| print(text.as_bytes()))
            }
            // With more words it is the command of Redis.
            [name, ..] if name != "restore" && OWN.contains(&name) => self.own(&lower),
            _ => Ok(self.send(lower[0], words)),
        });
        self.reconnect();
        outcome.map_err(|error| report(&error)).unwrap_or(false)
    }
}
