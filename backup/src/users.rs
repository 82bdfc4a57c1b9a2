//! The users in a backup: reading them from a cluster, and storing them in another.

use std::fmt;
use std::time::Duration;

use coracle_acl::{DEFAULT_USER, User, parse_file};
use coracle_dial::error_kind::ErrorKind;
use coracle_dial::{Batch, Info, Resend};
use coracle_engine::Reply;
use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use crate::Cluster;

/// All users of a cluster as an ACL file. `Debug` leaves out the hashes of their passwords.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedUsers(pub(crate) String);

impl SavedUsers {
    /// The newest users that some endpoints have; `None` if the cluster has stored none.
    pub(crate) fn of(cluster: &Cluster) -> Result<Option<Self>, Fatal> {
        cluster.newest_copy(read)
    }

    /// How many they are.
    pub fn count(&self) -> usize {
        self.0.lines().count()
    }

    /// Whether `default` needs no password among them, so that anybody can connect.
    pub fn are_open(&self) -> bool {
        let is_open = |user: &User| user.is_on() && user.takes_any_password();
        let users = parse_file(&self.0).map(|file| file.users).unwrap_or_default();
        users.iter().any(|user| user.name() == DEFAULT_USER && is_open(user))
    }

    /// Checks that [`Self::store`] would work now, and changes nothing.
    ///
    /// # Errors
    /// If the cluster would refuse them.
    pub fn check(&self, cluster: &Cluster) -> Result<(), Fatal> {
        self.send(cluster, b"CHECK").map_err(|cause| {
            let fix = "correct that, or leave them out with --no-users";
            Fatal::failed("the cluster would refuse the users of the backup", cause, fix)
        })
    }

    /// Stores them in one change, in place of users of the same names. Afterwards the login of
    /// `cluster` may be wrong.
    ///
    /// # Errors
    /// If the cluster refuses them, or it is not known whether they are stored.
    pub fn store(&self, cluster: &Cluster) -> Result<(), Fatal> {
        self.send(cluster, b"IMPORT").map_err(|cause| {
            let fix = "keep clients away, and run this command again with --only-users. If that \
                       refuses your password, the users were stored";
            Fatal::failed("the users of the backup may not be restored", cause, fix)
        })
    }

    fn send(&self, cluster: &Cluster, subcommand: &[u8]) -> Result<(), String> {
        match cluster.call(&[b"KV.USERS", subcommand, self.0.as_bytes()]) {
            Ok(Reply::Error(text)) => Err(text),
            Ok(_) => Ok(()),
            Err(Fatal { what, cause, .. }) => Err(format!("{what}: {cause}")),
        }
    }
}

impl fmt::Debug for SavedUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SavedUsers({})", self.count())
    }
}

/// The users of one node, and their version.
fn read(cluster: &Cluster) -> Result<(u64, Option<SavedUsers>), Fatal> {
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
    let version = Info::new(text(info)?.as_bytes()).get("coracle_users_version");
    let Some(version @ 1..) = version else { return Ok((0, None)) };
    let Reply::Array(lines) = list else {
        return text(list).and(Err(failed("the reply is no list".to_owned())));
    };
    let file = lines.into_iter().map(|line| Ok(text(line)? + "\n")).collect::<Result<_, Fatal>>();
    Ok((version, Some(SavedUsers(file?))))
}
