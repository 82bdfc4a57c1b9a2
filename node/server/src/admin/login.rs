//! `AUTH`, and the option `AUTH` of `HELLO`. Passwords are compared with the node's own copy of the
//! users.

use coracle_acl::{DEFAULT_USER, PasswordHash, UserId};
use coracle_engine::Reply;

use super::node_view::NodeView;
use crate::access::Identity;
use crate::clients::state::ClientState;
use crate::denials::{Denied, Place, Reason};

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

/// An unknown user gets the same answer as a wrong password, after the same hashing.
pub(super) fn authenticate(
    name: &[u8],
    password: &[u8],
    state: &ClientState,
    view: &NodeView<'_>,
) -> Result<Identity, Reply> {
    let (users, hash) = (view.users.current(), PasswordHash::of(password));
    let user = users.find(name);
    let admitted = user.filter(|user| match user.id() {
        UserId::NODE => (view.is_peer_secret)(password),
        _ => user.admits(hash),
    });
    if let Some(user) = admitted {
        return Ok(Identity::of(user));
    }
    view.login_delays.failed(state.ip, (name, password), view.now);
    let denied = Denied {
        reason: Reason::Auth,
        place: Place::Connection,
        object: b"AUTH",
        // A name that does not exist may be a password in the wrong place.
        user: user.map_or("(unknown user)", |user| user.name()),
        client: state.line(view.now, 0, 0),
    };
    view.denials.record(denied, view.now);
    Err(Reply::error("WRONGPASS invalid username-password pair or user is disabled."))
}
