//! Proves that a server has taken no write since its dump was asked for, by its own counters.
//!
//! Its stream of writes would tell that too, but only to a replica that stays connected. That one
//! would count for `min-replicas-to-write`, and could not tell a delete from an expiry.

use std::collections::BTreeSet;
use std::time::Duration;

use coracle_dial::{Info, Retry};
use coracle_engine::command::lookup;
use coracle_setup::fatal::Fatal;

use super::follow::Sighting;
use super::inspect::{commands, is_foreign_on_keys};
use super::query::Query;
use super::server::Server;

/// A long import should not be lost to one connection that fails.
const ASK_TIME: Duration = Duration::from_secs(5);
/// The fields that tell saves apart. The time is in seconds, so it is not enough before Redis 7.
const SAVES: [&str; 3] = ["rdb_last_save_time", "rdb_saves", "rdb_bgsave_in_progress"];

/// The counters of a server at one moment.
#[derive(Clone, Debug)]
pub struct Activity {
    /// Its process, and its role.
    identity: [Option<String>; 2],
    /// The values of [`SAVES`].
    saves: [Option<u64>; 3],
    /// Changes to its data since its last save. Keys that expire are none.
    changes: u64,
    /// Calls of commands that may write, also in scripts and without an effect.
    write_calls: u64,
    /// Whether it counts calls at all. Its first `INFO` may find none yet.
    has_statistics: bool,
    replicas: BTreeSet<String>,
}

/// Why a dump may lack writes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "as in an error")]
pub struct Doubt {
    pub cause: String,
    pub fix: &'static str,
}

impl Activity {
    /// Reads `INFO all`. `None` if that lacks the counters.
    pub(super) fn of(info: &Info) -> Option<Self> {
        let write_calls = commands(info).filter(|it| may_write(it.0)).map(|it| it.1);
        Some(Self {
            identity: ["run_id", "role"].map(|name| info.text(name).map(str::to_owned)),
            saves: SAVES.map(|name| info.get(name)),
            changes: info.get("rdb_changes_since_last_save")?,
            write_calls: write_calls.fold(0, u64::wrapping_add),
            has_statistics: commands(info).next().is_some(),
            replicas: Sighting::of(info).replicas,
        })
    }

    /// Asks `server` again. `None` if a dump from after this moment has all its writes.
    pub fn doubt(&self, server: &Server) -> Option<Doubt> {
        let retry = Retry::within(ASK_TIME);
        let why = loop {
            match Query::open(server).and_then(|mut query| query.info("all")) {
                Ok(info) => match Self::of(&info) {
                    Some(now) => return self.compare(&now, &server.to_string()),
                    None => break "its INFO has changed".to_owned(),
                },
                Err(_) if retry.pause() => {}
                Err(Fatal { what, cause, .. }) => break format!("{what}: {cause}"),
            }
        };
        let cause = format!("{server} may have taken writes since its dump: {why}");
        Some(Doubt { cause, fix: "keep it running and paused until the import has ended" })
    }

    fn compare(&self, now: &Self, server: &str) -> Option<Doubt> {
        let gone = Vec::from_iter(self.replicas.difference(&now.replicas).map(String::as_str));
        let has_not_saved = now.saves == self.saves && now.saves.iter().all(Option::is_some);
        // A save sets the changes to 0, so only the calls tell what came before it.
        let has_no_calls = now.has_statistics && now.write_calls == self.write_calls;
        let is_unchanged = match now.changes == self.changes {
            true => has_not_saved || has_no_calls,
            false => now.changes == 0 && has_no_calls,
        };
        let (cause, fix) = if now.identity != self.identity {
            let cause = format!("{server} has restarted or changed its role since its dump");
            (cause, "pause the server that is the primary now, and name that one")
        } else if !gone.is_empty() {
            let cause = format!("replicas have left {server} since its dump: {}", gone.join(", "));
            (cause, "ask them for their ROLE, and import one that was promoted")
        } else if !is_unchanged {
            let fix = "stop its writers and send it CLIENT PAUSE 3600000 WRITE, or use --follow";
            (format!("{server} has taken writes since its dump"), fix)
        } else {
            return None;
        };
        Some(Doubt { cause, fix })
    }
}

/// `name` is that of a command in the statistics, such as `xgroup|create`.
fn may_write(name: &str) -> bool {
    let (command, subcommand) = name.split_once('|').unwrap_or((name, ""));
    match lookup(command.as_bytes()) {
        Some(spec) => spec.subcommand(subcommand.as_bytes()).unwrap_or(spec).has_flag("write"),
        None => is_foreign_on_keys(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fields come before those of a server with five changes, which they replace.
    fn activity(fields: &str) -> Activity {
        let text = format!(
            "{fields} run_id:a role:master rdb_last_save_time:9 rdb_saves:1 \
             rdb_bgsave_in_progress:0 \
             rdb_changes_since_last_save:5 cmdstat_set:calls=5"
        );
        Activity::of(&Info::new(text.replace(' ', "\n").as_bytes())).unwrap()
    }

    #[test]
    fn a_save_neither_hides_a_write_nor_looks_like_one() {
        let (saved, replica) = (
            "rdb_saves:2 rdb_changes_since_last_save:0",
            "slave0:ip=a,port=1,state=online,offset=9,lag=0",
        );
        let writes = Some("has taken writes");
        let mut cases = vec![
            ("", "cmdstat_get:calls=1 cmdstat_brpop:calls=1".to_owned(), None),
            ("", "rdb_changes_since_last_save:6".to_owned(), writes),
            ("", "rdb_last_save_time:10 cmdstat_del:calls=1".to_owned(), writes),
            // Before Redis 7, a second save in one second leaves no trace.
            ("rdb_saves:none", "rdb_saves:none cmdstat_del:calls=5".to_owned(), writes),
            ("", "rdb_changes_since_last_save:0".to_owned(), None),
            ("", "run_id:b".to_owned(), Some("has restarted")),
            ("", "role:slave".to_owned(), Some("changed its role")),
            ("", replica.to_owned(), None),
            (replica, String::new(), Some("replicas have left old since its dump: a:1")),
        ];
        for name in "get eval pfcount publish bgsave sync function|list xinfo|groups".split(' ') {
            cases.push(("", format!("{saved} cmdstat_{name}:calls=1"), None));
        }
        for name in "del flushall swapdb JSON.SET function|load xgroup xgroup|create".split(' ') {
            cases.push(("", format!("{saved} cmdstat_{name}:calls=1"), writes));
        }
        for (before, after, want) in cases {
            let cause = activity(before).compare(&activity(&after), "old").map(|it| it.cause);
            assert_eq!(cause.is_some(), want.is_some(), "{after}: {cause:?}");
            assert!(cause.zip(want).is_none_or(|(cause, want)| cause.contains(want)), "{after}");
        }
    }
}
