//! The node's copy of the users. Logins and rights are checked against it, so they need no other
//! node.
//!
//! Not here: how users are stored and reach this node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use coracle_acl::Users;
use coracle_setup::password::Password;
use coracle_setup::security::PasswordFile;
use rustix::rand::{GetRandomFlags, getrandom};

use crate::mutex::lock;

/// The users that all cores follow.
pub(crate) struct CurrentUsers {
    current: Mutex<Arc<Users>>,
    /// Counts the changes of `current`. Each core reads it in every turn.
    generation: AtomicU64,
}

impl CurrentUsers {
    /// Begins with the user `default` of `requirepass_file`.
    pub(crate) fn new(password: Option<&Password>) -> Self {
        Self { current: Mutex::new(Arc::new(unstored(password))), generation: AtomicU64::new(0) }
    }

    pub(crate) fn current(&self) -> Arc<Users> {
        Arc::clone(&lock(&self.current))
    }

    /// Differs from an earlier result if [`Self::current`] does.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Makes all cores use these users from their next turn on.
    pub(crate) fn publish(&self, users: Users) {
        *lock(&self.current) = Arc::new(users);
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// Gives `default` the passwords of its file, unless users are stored.
    pub(crate) fn follow(&self, file: &PasswordFile) {
        let Some(password) = file.password() else { return };
        // One lock for the check and the change: stored users may be published at any moment.
        let mut current = lock(&self.current);
        if current.version() == 0 && current.default_user().passwords() != password.hashes() {
            *current = Arc::new(unstored(Some(&password)));
            self.generation.fetch_add(1, Ordering::Release);
        }
    }
}

fn unstored(password: Option<&Password>) -> Users {
    let mut secret = [0; 32];
    fill_randomly(&mut secret);
    Users::unstored(password.map_or(&[], Password::hashes), secret)
}

/// Fills a buffer with random bytes that are fit for secrets.
pub(crate) fn fill_randomly(bytes: &mut [u8]) {
    for chunk in bytes.chunks_mut(256) {
        let filled = rustix::io::retry_on_intr(|| getrandom(&mut *chunk, GetRandomFlags::empty()));
        assert_eq!(filled, Ok(chunk.len()), "Linux always gives up to 256 random bytes");
    }
}
