//! The users in a backup: reading them from a cluster, and storing them in another.

use std::fmt;
use std::time::Duration;

use coracle_acl::parse_file;
use coracle_dial::error_kind::ErrorKind;
use coracle_dial::{Batch, Info, Resend};
use coracle_engine::Reply;
use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use crate::Cluster;

/// The line of `default` in a cluster where anybody may do anything.
const UNPROTECTED: &str = "user default on nopass ~* &* +@all";

/// All users of a cluster as an ACL file. `Debug` leaves out the hashes of their passwords.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedUsers(pub(crate) String);

/// What a restore has made of the users of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoredUsers {
    /// How many were stored.
    pub count: usize,
    /// Those that stay as the cluster has them: they are off there, or would need no password.
    pub kept: Vec<String>,
    /// Those that need no password, are new to a protected cluster, and so were stored as `off`.
    pub turned_off: Vec<String>,
}

impl SavedUsers {
    /// The newest users that some endpoints have; `None` if the cluster has stored none.
    pub(crate) fn of(cluster: &Cluster) -> Result<Option<Self>, Fatal> {
        let (are_stored, users) = cluster.newest_copy(read)?;
        are_stored.then_some(users).transpose()
    }

    /// How many they are.
    pub fn count(&self) -> usize {
        self.0.lines().count()
    }

    /// Checks that [`Self::store`] would work now, and changes nothing.
    ///
    /// # Errors
    /// If the cluster would refuse them.
    pub fn check(&self, cluster: &Cluster) -> Result<(), Fatal> {
        self.send(cluster, b"CHECK").map(drop).map_err(|cause| {
            let fix = "correct that, or leave them out with --no-users";
            Fatal::failed("the cluster would refuse the users of the backup", cause, fix)
        })
    }

    /// Stores them in one change, in place of users of the same names. Afterwards the login of
    /// `cluster` may be wrong. A protected cluster gets no new login without a password, and a user
    /// that is off stays so.
    ///
    /// # Errors
    /// If the cluster refuses them, or it is not known whether they are stored.
    pub fn store(&self, cluster: &Cluster) -> Result<RestoredUsers, Fatal> {
        self.send(cluster, b"IMPORT").map_err(|cause| {
            let fix = "keep clients away, and run this command again with --only-users. If that \
                       refuses your password, the users were stored";
            Fatal::failed("the users of the backup may not be restored", cause, fix)
        })
    }

    fn send(&self, cluster: &Cluster, subcommand: &[u8]) -> Result<RestoredUsers, String> {
        let told = |Fatal { what, cause, .. }| format!("{what}: {cause}");
        let present = cluster.newest_copy(read).and_then(|(_, users)| users).map_err(told)?;
        let (file, restored) = self.beside(&present)?;
        if file.is_empty() {
            return Ok(restored);
        }
        match cluster.call(&[b"KV.USERS", subcommand, file.as_bytes()]).map_err(told)? {
            Reply::Error(text) => Err(text),
            _ => Ok(restored),
        }
    }

    /// The ACL file for a cluster that has the users `present`.
    fn beside(&self, present: &Self) -> Result<(String, RestoredUsers), String> {
        let parse = |users: &Self| parse_file(&users.0).map_err(|error| error.to_string());
        let (saved, present) = (parse(self)?.users, parse(present)?.users);
        let is_protected = !present.iter().any(|user| user.to_line() == UNPROTECTED);
        let (mut file, mut restored) = (String::new(), RestoredUsers::default());
        for user in saved {
            let (line, name) = (user.to_line(), user.name().to_owned());
            let opens = is_protected && user.is_on() && user.takes_any_password();
            match present.iter().find(|old| old.name() == name) {
                Some(old) if old.to_line() != line && (opens || (user.is_on() && !old.is_on())) => {
                    restored.kept.push(name);
                    continue;
                }
                None if opens => {
                    restored.turned_off.push(name);
                    file.extend([&line, " off\n"]);
                }
                _ => file.extend([&line, "\n"]),
            }
            restored.count += 1;
        }
        Ok((file, restored))
    }
}

impl fmt::Debug for SavedUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SavedUsers({})", self.count())
    }
}

/// Whether a node has stored users, and its `ACL LIST`.
type Listed = (bool, Result<SavedUsers, Fatal>);

/// The users of one node, and their version.
fn read(cluster: &Cluster) -> Result<(u64, Listed), Fatal> {
    let failed = |cause: String| {
        let fix = "a backup includes them, so its user needs the rule +@role-backup";
        let fix = if ErrorKind::of(&cause) == ErrorKind::NoPermission { fix } else { "" };
        Fatal::failed("cannot read the users of the cluster", cause, fix)
    };
    let (mut client, mut batch) = (cluster.client()?, Batch::default());
    client.set_retry(Duration::ZERO);
    batch.push(0, &[b"INFO", b"cluster"]);
    batch.push(0, &[b"ACL", b"LIST"]);
    let replies = client.pipeline(&batch, Resend::Always).map_err(|it| failed(it.into_cause()))?;
    let [info, list] = <[Reply; 2]>::try_from(replies).expect("each command has a reply");
    let text = |reply: Reply| match reply {
        Reply::Bulk(bytes) => String::from_utf8(bytes).map_err(|it| failed(it.to_string())),
        Reply::Error(text) => Err(failed(text)),
        _ => Err(failed("the reply is no text".to_owned())),
    };
    let version = Info::new(text(info)?.as_bytes()).get("coracle_users_version").unwrap_or(0);
    let file = match list {
        Reply::Array(lines) => lines.into_iter().map(|line| Ok(text(line)? + "\n")).collect(),
        other => text(other).and(Err(failed("the reply is no list".to_owned()))),
    };
    Ok((version, (version > 0, file.map(SavedUsers))))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Users are separated by commas.
    fn users(rules: &str) -> SavedUsers {
        let file: Vec<_> = rules.split(',').map(|user| format!("user {user}")).collect();
        let parsed = parse_file(&file.join("\n")).unwrap().users;
        SavedUsers(parsed.iter().map(|user| user.to_line() + "\n").collect())
    }

    #[test]
    fn no_user_of_a_backup_opens_a_protected_cluster() {
        let (open, closed) = ("default on nopass ~* &* +@all", "default on >a ~* &* +@all");
        // The cluster's, the backup's, and those that are stored.
        let cases = [
            (open, "default on nopass +get,app on nopass", "default on nopass +get,app on nopass"),
            (closed, "default on nopass +@all,app on >b", "app on >b"),
            (closed, "default on >b,app on nopass +get", "default on >b,app off nopass +get"),
            ("default off", "default on >b,app on >b", "app on >b"),
            ("default on nopass +ping", "default on nopass +@all,app on >b", "app on >b"),
            ("default on >a,app on >a", "default off nopass,app on nopass", "default off nopass"),
            ("default on >a,app on nopass", "app on nopass", "app on nopass"),
        ];
        for (present, saved, want) in cases {
            let (file, restored) = users(saved).beside(&users(present)).unwrap();
            let stored = parse_file(&file).unwrap().users;
            let lines: String = stored.iter().map(|user| user.to_line() + "\n").collect();
            assert_eq!((lines, restored.count), (users(want).0, stored.len()), "{saved}");
        }
    }
}
