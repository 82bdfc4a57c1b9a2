//! `users.json`: the newest users that a node has, with which it admits clients without the
//! controller.
//!
//! The identity records that there is one: a node that has lost the file must not go back to the
//! password of its settings, or to none.

use std::path::{Path, PathBuf};

use coracle_acl::Users;
use serde::{Deserialize, Serialize};

use super::cluster_file::damaged;
use super::files::write_beside;
use super::identity::{Identity, lock_for_update};
use super::sealed;
use crate::fatal::Fatal;

/// The file with the users.
pub(super) const USERS: &str = "users.json";
/// By how much the next users may be longer, and still be saved on a full disk.
const GROWTH_BYTES: usize = 16 << 10;

/// The file in which a data directory keeps the users.
#[derive(Debug)]
pub struct UsersFile {
    dir: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    cluster_id: String,
    random_cluster_id: Option<u32>,
    users: String,
}

impl UsersFile {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// The saved users; `None` if there have never been any.
    ///
    /// # Errors
    /// If the file is damaged, gone, or of another cluster.
    pub fn read(&self) -> Result<Option<Users>, Fatal> {
        let identity = Identity::read_existing(&self.dir)?;
        let unusable = |cause: &str| damaged(&self.dir, USERS, cause);
        let Some(stored) = sealed::read::<Stored>(&self.dir, USERS, damaged)? else {
            return if identity.has_users { Err(unusable("the file is gone")) } else { Ok(None) };
        };
        let random_ids = stored.random_cluster_id.zip(identity.random_cluster_id);
        if stored.cluster_id != identity.cluster_id || random_ids.is_some_and(|(a, b)| a != b) {
            return Err(unusable("it belongs to another cluster"));
        }
        Users::decode(stored.users.as_bytes()).map(Some).map_err(|it| unusable(&it.to_string()))
    }

    /// Saves users durably, and reserves the space for the next ones: taking rights away must work
    /// when the disk is full.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn write(&self, users: &Users) -> Result<(), Fatal> {
        let _only = lock_for_update();
        let mut identity = Identity::read_existing(&self.dir)?;
        let stored = Stored {
            cluster_id: identity.cluster_id.clone(),
            random_cluster_id: identity.random_cluster_id,
            users: users.encode(),
        };
        sealed::write(&self.dir, USERS, &stored)?;
        if !std::mem::replace(&mut identity.has_users, true) {
            identity.write(&self.dir)?;
        }
        let longer = vec![b' '; sealed::text_of(&stored).len() + GROWTH_BYTES];
        if let Err(error) = write_beside(&self.dir, USERS, &longer) {
            tracing::warn!(target: "node", %error, "no space is kept for the next change of users");
        }
        Ok(())
    }
}
