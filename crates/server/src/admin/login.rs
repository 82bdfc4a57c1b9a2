//! `AUTH`, and the option `AUTH` of `HELLO`. Passwords are compared with the node's own copy of the
//! users.

use std::net::IpAddr;

use coracle_acl::{DEFAULT_USER, PasswordHash, UserId};
use coracle_engine::{Reply, WallMillis};

use super::login_delays::LoginDelays;
use super::node_view::NodeView;
use crate::access::Identity;
use crate::clients::state::ClientState;
use crate::denials::{Denials, Denied, Place, Reason};
use crate::users::CurrentUsers;

/// What checking a login needs, on any port.
pub(crate) struct Logins<'a> {
    pub(crate) users: &'a CurrentUsers,
    /// Whether a password admits the user `node`.
    pub(crate) is_peer_secret: &'a dyn Fn(&[u8]) -> bool,
    pub(crate) delays: &'a LoginDelays,
    pub(crate) denials: &'a Denials,
    pub(crate) now: WallMillis,
}

/// `AUTH [username] password`.
pub(super) fn auth(args: &[&[u8]], state: &mut ClientState, view: &NodeView<'_>) -> Reply {
    let checked = match args {
        [_] if view.users.current().default_user().takes_any_password() => Err(Reply::error(
            "ERR AUTH <password> called without any password configured for the default user. \
             Are you sure your configuration is correct?",
        )),
        [password] => authenticate(DEFAULT_USER.as_bytes(), password, state, view),
        [user, password] => authenticate(user, password, state, view),
        _ => Err(Reply::error("ERR syntax error")),
    };
    match checked {
        Ok(user) => {
            state.user = user;
            Reply::OK
        }
        Err(refusal) => refusal,
    }
}

pub(super) fn authenticate(
    name: &[u8],
    password: &[u8],
    state: &ClientState,
    view: &NodeView<'_>,
) -> Result<Identity, Reply> {
    let NodeView { users, is_peer_secret, login_delays: delays, denials, now, .. } = *view;
    let logins = Logins { users, is_peer_secret, delays, denials, now };
    logins.check(name, password, state.ip, || state.line(now))
}

impl Logins<'_> {
    /// An unknown user gets the same answer as a wrong password, after the same hashing. `client`
    /// describes the connection for `ACL LOG`.
    pub(crate) fn check(
        &self,
        name: &[u8],
        password: &[u8],
        from: IpAddr,
        client: impl FnOnce() -> String,
    ) -> Result<Identity, Reply> {
        let (users, hash) = (self.users.current(), PasswordHash::of(password));
        let user = users.find(name);
        let admitted = user.filter(|user| match user.id() {
            UserId::NODE => (self.is_peer_secret)(password),
            _ => user.admits(hash),
        });
        if let Some(user) = admitted {
            return Ok(Identity::of(user));
        }
        self.delays.failed(from, (name, password), self.now);
        let denied = Denied {
            reason: Reason::Auth,
            place: Place::Connection,
            object: b"AUTH",
            // A name that does not exist may be a password in the wrong place.
            user: user.map_or("(unknown user)", |user| user.name()),
            client: client(),
        };
        self.denials.record(denied, self.now);
        Err(Reply::error("WRONGPASS invalid username-password pair or user is disabled."))
    }
}
