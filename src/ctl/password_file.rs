//! What `status` says about the password files of the nodes.

use crate::text::{line, named};

/// The values of `coracle_password_file` that ask for an action, with their meanings.
const NOTES: [(&str, &str); 4] = [
    ("old_accepted", "changed; the old password is accepted too, until SIGHUP or a restart"),
    ("unusable", "unusable, so the passwords stay as they are; the log says why"),
    ("stored_user", "changed with no effect, because `default` is a stored user; use ACL SETUSER"),
    (
        "peer_secret",
        "changed with no effect, because the password is the peer secret; undo the change before \
         a node restarts",
    ),
];

/// A line for each of those values, given the value of each node.
pub(super) fn notes<'a>(nodes: impl Iterator<Item = (u32, Option<&'a str>)> + Clone) -> String {
    let lines = NOTES.iter().filter_map(|&(word, note)| {
        let ids: Vec<_> = nodes.clone().filter(|it| it.1 == Some(word)).map(|it| it.0).collect();
        let text = || line(&format!("password file of {}: {note}", named("node", &ids)));
        (!ids.is_empty()).then(text)
    });
    lines.collect()
}
