//! Authorization: the one place that decides whether a user may execute a command.
//!
//! Every command passes [`authorize`] when it arrives. A command that `MULTI` has queued passes it
//! again at `EXEC`, and so does each `redis.call` of a script, for the user who sent the script.
//!
//! Not here: authentication (`AUTH` and `HELLO`, in `admin`).

use coracle_engine::Reply;
use coracle_engine::command::{CommandId, Scope, Selection, Spec};

/// The identity of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum User {
    /// The node has a password, and the client has not given it.
    Anonymous = 0,
    /// The user `default`, who may execute every command.
    Default = 1,
}

impl User {
    /// Whether the client has given the password, or needs none.
    pub(crate) const fn is_authenticated(self) -> bool {
        !matches!(self, Self::Anonymous)
    }

    /// The number that a script carries through the engine to its worker thread.
    pub(crate) const fn id(self) -> u64 {
        self as u64
    }

    /// The inverse of [`Self::id`]. An unknown number has no rights.
    pub(crate) const fn of_id(id: u64) -> Self {
        if id == Self::Default.id() { Self::Default } else { Self::Anonymous }
    }
}

/// On whose behalf, and in which database, a command is executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) user: User,
    pub(crate) selection: Selection,
}

/// Checks that `client` may execute a command. `_args` begins with its name and may have the wrong
/// length. The error is the reply to the client.
#[inline]
pub(crate) fn authorize(client: User, spec: &Spec, _args: &[&[u8]]) -> Result<(), Reply> {
    match client {
        User::Default => Ok(()),
        User::Anonymous if spec.has_flag("no_auth") => Ok(()),
        User::Anonymous => Err(Reply::error("NOAUTH Authentication required.")),
    }
}

/// Whether a command is closed to all but the loader while the cluster is loading.
pub(crate) fn is_closed_by_load(spec: &Spec) -> bool {
    match spec.scope {
        Scope::Node => false,
        Scope::Transaction => matches!(spec.id, CommandId::Exec | CommandId::Watch),
        Scope::Script => spec.id != CommandId::Script,
        Scope::Data | Scope::Keyspace => !spec.has_flag("admin"),
    }
}

/// The reply to such a command on a connection whose `loader` is not that of the cluster.
pub(crate) fn refusal_by_load(loader: Option<u64>) -> Reply {
    Reply::error(match loader {
        Some(_) => "LOADING this connection belongs to a loader that does not hold the cluster",
        None => {
            "LOADING a restore or import is filling the cluster. If it was interrupted, run it \
             again to finish it, or abandon it with KV.LOAD ABANDON"
        }
    })
}

#[cfg(test)]
mod tests {
    use coracle_engine::command::SPECS;

    use super::*;

    #[test]
    fn only_the_handshake_needs_no_password() {
        for spec in SPECS {
            let args = [spec.name.as_bytes()];
            let is_open = ["auth", "hello", "quit", "reset"].contains(&spec.name);
            let refusal = (!is_open).then(|| Reply::error("NOAUTH Authentication required."));
            assert_eq!(authorize(User::Anonymous, spec, &args).err(), refusal, "{}", spec.name);
            assert_eq!(authorize(User::Default, spec, &args), Ok(()), "{}", spec.name);
        }
    }

    #[test]
    fn a_load_closes_every_way_to_a_key() {
        for spec in SPECS.iter().filter(|spec| !spec.has_flag("admin")) {
            let has_keys = spec.has_flag("write") || spec.has_flag("readonly");
            assert!(is_closed_by_load(spec) || !has_keys, "{}", spec.name);
        }
    }

    #[test]
    fn an_id_names_its_user_and_an_unknown_one_nobody() {
        for user in [User::Anonymous, User::Default] {
            assert_eq!(User::of_id(user.id()), user);
        }
        assert_eq!(User::of_id(u64::MAX), User::Anonymous);
    }
}
