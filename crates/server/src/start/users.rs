//! Loads the node's copy of the users, and saves newer ones. Saving blocks, so no core does it.

use coracle_acl::Users;
use coracle_engine::{Document, StoredDocument};
use coracle_setup::data_dir::UsersFile;
use coracle_setup::fatal::{Exit, Fatal};

use crate::shared::Shared;

/// Puts the saved users in force. Called before any client is accepted.
pub(super) fn load(shared: &Shared, file: &UsersFile) -> Result<(), Fatal> {
    // The password may have changed while the node has waited for its cluster.
    shared.users.follow(shared.config.security.password_file());
    let (saved, is_separate) = (file.read()?, shared.peer_secrets().is_separate());
    if let Some(users) = saved {
        if !is_separate {
            tracing::warn!(
                target: "node",
                "the cluster has users, but whoever has the password of `requirepass_file`, or \
                 anybody if there is none, can act as a node: set `peer_secret_file`"
            );
        }
        put_in_force(shared, users);
    }
    Ok(())
}

/// Saves the users that the engine learns, then puts them in force. Returns when the disk fails.
pub(super) fn save(shared: &Shared, file: &UsersFile) -> Fatal {
    let mut was_full = false;
    loop {
        let next = shared.document(Document::Users).take_unsaved();
        let users = match Users::decode(&next.bytes) {
            Ok(users) => users,
            // Going on would keep rights in force that may have been taken away.
            Err(error) => {
                return Fatal::new(
                    Exit::UnknownFormat,
                    format!("cannot read version {} of the cluster's users", next.version),
                    error.to_string(),
                    "start this node with the version that the other nodes run",
                );
            }
        };
        match file.write(&users) {
            Ok(()) => {
                was_full = false;
                put_in_force(shared, users);
            }
            // The engine hands them out again.
            Err(error) if error.is_full_disk => {
                if !std::mem::replace(&mut was_full, true) {
                    tracing::warn!(target: "node", %error, "new users wait for disk space");
                }
            }
            Err(error) => return error,
        }
    }
}

fn put_in_force(shared: &Shared, users: Users) {
    let (version, count) = (users.version(), users.iter().len());
    let stored = StoredDocument { version, bytes: users.encode().as_bytes().into() };
    if shared.users.current().version() == 0 && shared.config.password.is_some() {
        tracing::info!(
            target: "node",
            "the cluster has stored users, so `requirepass_file` no longer decides the password of \
             `default`; change it with ACL SETUSER"
        );
    }
    shared.users.publish(users);
    shared.document(Document::Users).note_used(stored);
    tracing::info!(target: "node", version, count, "new users");
}
