//! Authorization: the one place that decides whether a user may execute a command.
//!
//! Every command passes [`authorize`] when it arrives. A command that `MULTI` has queued passes it
//! again at `EXEC`, and so does each `redis.call` of a script, for the user who sent the script.
//!
//! Not here: authentication (`admin::login`), and what rules mean (`coracle-acl`).

use std::sync::Arc;

use coracle_acl::{DEFAULT_USER, Denial, User, UserId, Users};
use coracle_engine::command::{Reach, Selection, Spec};
use coracle_engine::{Reply, WallMillis};

use crate::denials::{Denials, Denied, Place, Reason};

/// Who a client is.
#[derive(Clone, Debug)]
pub(crate) enum Identity {
    /// It has to log in, and has not.
    Anonymous,
    /// A user who may execute every command, so that nothing needs to be checked.
    Unrestricted(Arc<User>),
    Restricted(Arc<User>),
}

impl Identity {
    pub(crate) fn of(user: &Arc<User>) -> Self {
        let kind = if user.has_all_rights() { Self::Unrestricted } else { Self::Restricted };
        kind(Arc::clone(user))
    }

    /// That of a new connection: `default`, if that needs no password.
    pub(crate) fn first(users: &Users) -> Self {
        let user = users.default_user();
        if user.is_on() && user.takes_any_password() { Self::of(user) } else { Self::Anonymous }
    }

    /// The inverse of [`Self::id`]. A user that has been deleted has no rights.
    pub(crate) fn of_id(users: &Users, id: UserId) -> Self {
        users.find_id(id).map_or(Self::Anonymous, Self::of)
    }

    pub(crate) const fn user(&self) -> Option<&Arc<User>> {
        match self {
            Self::Anonymous => None,
            Self::Unrestricted(user) | Self::Restricted(user) => Some(user),
        }
    }

    /// Whether the client has logged in, or need not.
    pub(crate) const fn is_authenticated(&self) -> bool {
        !matches!(self, Self::Anonymous)
    }

    pub(crate) const fn has_all_rights(&self) -> bool {
        matches!(self, Self::Unrestricted(_))
    }

    /// What a script carries through the engine to its worker thread.
    pub(crate) fn id(&self) -> UserId {
        self.user().map_or(UserId::NOBODY, |user| user.id())
    }

    /// As in Redis, a client that has not logged in is shown as `default`.
    pub(crate) fn name(&self) -> &str {
        self.user().map_or(DEFAULT_USER, |user| user.name())
    }
}

/// On whose behalf, and in which database, a command is executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) user: UserId,
    pub(crate) selection: Selection,
}

/// Checks that `client` may execute a command. `args` begins with its name and may have the wrong
/// length.
#[inline]
pub(crate) fn authorize<'a>(
    client: &'a Identity,
    spec: &'static Spec,
    args: &[&[u8]],
) -> Result<(), Refusal<'a>> {
    match client {
        Identity::Unrestricted(_) => Ok(()),
        Identity::Restricted(user) => {
            user.check(spec, args).map_err(|it| Refusal::Denied(user, it))
        }
        Identity::Anonymous if spec.has_flag("no_auth") => Ok(()),
        Identity::Anonymous => Err(Refusal::NoLogin),
    }
}

/// Why a command may not be executed.
#[derive(Debug, PartialEq)]
pub(crate) enum Refusal<'a> {
    NoLogin,
    Denied(&'a User, Denial),
}

impl Refusal<'_> {
    /// Records it for `ACL LOG` and `INFO`, and returns the reply, in the words of Redis. `client`
    /// gives the line of `CLIENT LIST`.
    pub(crate) fn report(
        self,
        denials: &Denials,
        place: Place,
        client: impl FnOnce() -> String,
        now: WallMillis,
    ) -> Reply {
        let Some((user, reason, object)) = self.missing_right() else { return self.explain() };
        denials.record(Denied { reason, place, object, user, client: client() }, now);
        let text = match reason {
            Reason::Key => "No permissions to access a key".to_owned(),
            Reason::Channel => "No permissions to access a channel".to_owned(),
            _ => format!(
                "User {user} has no permissions to run the '{}' command",
                object.escape_ascii()
            ),
        };
        let code = if place == Place::Script { "ERR ACL failure in script:" } else { "NOPERM" };
        Reply::Error(format!("{code} {text}"))
    }

    /// The reply of `ACL DRYRUN`: a text that names the missing right, or else the error that the
    /// command would get.
    pub(crate) fn explain(self) -> Reply {
        let (user, denial) = match self {
            Self::NoLogin => return Reply::error("NOAUTH Authentication required."),
            Self::Denied(user, denial) => (user.name(), denial),
        };
        let (verb, object, noun) = match denial {
            Denial::Command(name) => ("run", name.into(), "command"),
            Denial::Key(key) => ("access", key, "key"),
            Denial::Channel(channel) => ("access", channel, "channel"),
            Denial::Malformed(error) => return error,
            Denial::UnknownSubcommand(name, sub) => {
                let (name, sub) = (name.to_uppercase(), sub[..sub.len().min(128)].escape_ascii());
                return Reply::Error(format!("ERR unknown subcommand '{sub}'. Try {name} HELP."));
            }
        };
        let start = format!("User {user} has no permissions to {verb} the '");
        Reply::Bulk([start.as_bytes(), &object, b"' ", noun.as_bytes()].concat())
    }

    /// The user, and what it has no right to; `None` if no rule would help.
    fn missing_right(&self) -> Option<(&str, Reason, &[u8])> {
        let Self::Denied(user, denial) = self else { return None };
        match denial {
            Denial::Command(name) => Some((user.name(), Reason::Command, name.as_bytes())),
            Denial::Key(key) => Some((user.name(), Reason::Key, key)),
            Denial::Channel(channel) => Some((user.name(), Reason::Channel, channel)),
            Denial::UnknownSubcommand(..) | Denial::Malformed(_) => None,
        }
    }
}

/// Whether a command is closed to all but the loader while the cluster is loading.
pub(crate) fn is_closed_by_load(spec: &Spec) -> bool {
    let shows_keys = spec.id.treatment().reach == Reach::Keys || spec.has_flag("readonly");
    shows_keys && !spec.has_flag("admin")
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
        let default = Identity::first(&Users::unstored(&[], [0; 32]));
        for spec in SPECS {
            let args = [spec.name.as_bytes()];
            let is_open = ["auth", "hello", "quit", "reset"].contains(&spec.name);
            let refusal = (!is_open).then_some(Refusal::NoLogin);
            assert_eq!(
                authorize(&Identity::Anonymous, spec, &args).err(),
                refusal,
                "{}",
                spec.name
            );
            assert_eq!(authorize(&default, spec, &args), Ok(()), "{}", spec.name);
        }
    }

    #[test]
    fn a_load_closes_every_way_to_a_key() {
        for spec in SPECS.iter().filter(|spec| !spec.has_flag("admin")) {
            let has_keys = spec.has_flag("write") || spec.has_flag("readonly");
            assert!(is_closed_by_load(spec) || !has_keys, "{}", spec.name);
        }
    }
}
