//! Follows `requirepass_file` while a node runs. Clients cannot all change at one moment, so a new
//! password is accepted beside the old one, until the operator asks for a reload.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use coracle_acl::{PasswordHash, User};
use coracle_text::{Unusable, read_secret};

use super::SECRET_BYTES_MAX;
use crate::password::{Password, PeerSecrets};

/// A changed file counts only if it is the same after this time: it may be half written.
const SETTLE: Duration = Duration::from_millis(500);
/// A password that grows at its end within this time was half written after all.
const COMPLETION_MAX: Duration = Duration::from_secs(60);
/// Passwords that are accepted beside the one of the start or of the last request.
const LATER_MAX: usize = 3;

/// The passwords of the user `default` until users are stored, and the file that they come from.
#[derive(Debug)]
pub struct PasswordFile {
    /// `None` if the password is not from a file that can be read twice.
    path: Option<PathBuf>,
    /// `None` without a password. Cores take this lock, so it is not held while the file is read.
    accepted: Option<Mutex<Accepted>>,
}

/// How the content of the file relates to the passwords that are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    InUse,
    OldAccepted,
    Unusable(Unusable),
    StoredUser,
    PeerSecret,
}

#[derive(Debug)]
struct Accepted {
    /// The password of the start, or of the last request.
    first: Password,
    /// What the file has held since, oldest first, and from when on.
    later: Vec<(Password, Instant)>,
    /// The result of the last reading that has counted.
    seen: Result<PasswordHash, Unusable>,
    state: State,
}

/// What decides about a reading, apart from its content.
struct Occasion<'a> {
    on_request: bool,
    stored: Option<&'a User>,
    secrets: &'a PeerSecrets,
    now: Instant,
}

impl PasswordFile {
    pub(crate) fn new(password: Option<Password>, path: Option<PathBuf>) -> Self {
        let accepted = password.map(|it| Mutex::new(Accepted::new(it)));
        Self { path: path.filter(|it| it.is_file()), accepted }
    }

    /// The newest password, which also matches the older ones that are still accepted. `None` only
    /// for a node that has started without one.
    pub fn password(&self) -> Option<Password> {
        self.lock().map(|it| it.password())
    }

    /// The value of `coracle_password_file` in `INFO`.
    pub fn word(&self) -> &'static str {
        self.lock().filter(|_| self.path.is_some()).map_or("none", |it| match it.state {
            State::InUse => "in_use",
            State::OldAccepted => "old_accepted",
            State::Unusable(_) => "unusable",
            State::StoredUser => "stored_user",
            State::PeerSecret => "peer_secret",
        })
    }

    pub(super) fn is_unusable(&self) -> bool {
        self.lock().is_some_and(|it| matches!(it.state, State::Unusable(_)))
    }

    pub(super) fn reload(&self, on_request: bool, stored: Option<&User>, secrets: &PeerSecrets) {
        let Some(path) = &self.path else { return };
        let found = read(path);
        let seen = found.as_deref().map(PasswordHash::of).map_err(Unusable::clone);
        let is_new = self.lock().is_some_and(|it| it.seen != seen);
        if is_new {
            std::thread::sleep(SETTLE);
            if read(path) != found {
                if on_request {
                    let text = "the password file is being written; send SIGHUP again";
                    tracing::warn!(target: "node", "{text}");
                }
                return;
            }
            if found.as_ref().is_ok_and(|text| text.last().is_some_and(u8::is_ascii_whitespace)) {
                let text = "the new password ends with a blank, which clients must send too";
                tracing::warn!(target: "node", "{text}");
            }
        }
        let Some(mut accepted) = self.lock() else { return };
        let occasion = Occasion { on_request, stored, secrets, now: Instant::now() };
        let state = found.map_or_else(State::Unusable, |text| accepted.take(&text, &occasion));
        let is_worth_a_line =
            is_new || state != accepted.state || (on_request && state != State::InUse);
        (accepted.seen, accepted.state) = (seen, state.clone());
        drop(accepted);
        if is_worth_a_line && (stored.is_none() || state != State::InUse) {
            log(&state, path);
        }
    }

    fn lock(&self) -> Option<MutexGuard<'_, Accepted>> {
        Some(self.accepted.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Accepted {
    fn new(first: Password) -> Self {
        Self { seen: Ok(first.hashes()[0]), first, later: Vec::new(), state: State::InUse }
    }

    fn password(&self) -> Password {
        self.later.iter().fold(self.first.clone(), |older, (it, _)| it.clone().beside(&older))
    }

    /// Handles the password that the file holds now.
    fn take(&mut self, text: &[u8], occasion: &Occasion<'_>) -> State {
        let &Occasion { on_request, stored, secrets, now } = occasion;
        let has_changed = !self.later.last().map_or(&self.first, |(it, _)| it).matches(text);
        if let Some(user) = stored {
            let is_ignored = has_changed && !user.passwords().contains(&PasswordHash::of(text));
            // An old password that was stored with the user outlives every request.
            let keeps_old = !self.first.matches(text)
                && !self.later.is_empty()
                && user.admits(self.first.hashes()[0]);
            return if is_ignored || keeps_old { State::StoredUser } else { State::InUse };
        }
        if has_changed {
            // Nodes would refuse each other, or clients could act as nodes.
            if !secrets.is_separate() || secrets.admits(text) {
                return State::PeerSecret;
            }
            self.later.pop_if(|(last, since)| {
                now - *since < COMPLETION_MAX && (1..text.len()).any(|n| last.matches(&text[..n]))
            });
            self.later.retain(|(it, _)| !it.matches(text));
            if self.later.len() == LATER_MAX {
                self.later.remove(0);
            }
            self.later.push((Password::new(text), now));
        }
        if on_request || self.password().hashes().len() == 1 {
            (self.first, self.later) = (Password::new(text), Vec::new());
        }
        if self.later.is_empty() { State::InUse } else { State::OldAccepted }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Unusable> {
    let unusable = |cause: &str| {
        Err(Unusable { cause: cause.to_owned(), fix: "put the password there".to_owned() })
    };
    // Opening a pipe would block.
    if path.exists() && !path.is_file() {
        return unusable("it is not a regular file");
    }
    let text = read_secret(path)?;
    if text.len() > SECRET_BYTES_MAX {
        return unusable(&format!("its first line has more than {SECRET_BYTES_MAX} bytes"));
    }
    if text.iter().all(|&byte| byte == 0 || byte.is_ascii_whitespace()) {
        return unusable("its first line is blank");
    }
    Ok(text)
}

fn log(state: &State, path: &Path) {
    let path = path.display();
    match state {
        State::InUse => tracing::info!(
            target: "node", "the password file {path} is in use, and no other password is accepted"
        ),
        State::OldAccepted => tracing::warn!(
            target: "node",
            "the password file {path} has changed: the new password is accepted, and the old one \
             too until SIGHUP or a restart"
        ),
        State::Unusable(why) => tracing::error!(
            target: "node",
            "cannot use the password file {path}, so the passwords stay as they are: {why}"
        ),
        State::StoredUser => tracing::warn!(
            target: "node",
            "the changed password file {path} has no effect, because `default` is a stored user; \
             change its passwords with ACL SETUSER"
        ),
        State::PeerSecret => tracing::warn!(
            target: "node",
            "the changed password file {path} has no effect, because the old or the new password \
             is the peer secret; undo the change before a node restarts, and give the nodes a \
             secret of their own in `peer_secret_file`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use coracle_acl::Users;

    use super::*;

    /// Each step is a content of the file, with `!` for a request; `.` lets a minute pass.
    fn after(steps: &str, secrets: &PeerSecrets, stored: Option<&User>) -> (Password, State) {
        let (mut it, mut now) = (Accepted::new(Password::new(b"old")), Instant::now());
        for step in steps.split(' ') {
            let occasion = Occasion { on_request: step.ends_with('!'), stored, secrets, now };
            match step.trim_end_matches('!') {
                "." => now += COMPLETION_MAX,
                text => it.state = it.take(text.as_bytes(), &occasion),
            }
        }
        (it.password(), it.state)
    }

    fn separate() -> PeerSecrets {
        PeerSecrets::of_lines(vec![b"secret".to_vec()], None)
    }

    fn hashes(words: &str) -> Vec<PasswordHash> {
        words.split(' ').map(|it| PasswordHash::of(it.as_bytes())).collect()
    }

    #[test]
    fn old_passwords_stay_until_a_request() {
        let cases = [
            ("old", "old", State::InUse),
            ("a a", "a old", State::OldAccepted),
            ("a a!", "a", State::InUse),
            ("a! b", "b a", State::OldAccepted),
            ("a old", "old a", State::OldAccepted),
            ("a b c d e", "e d c old", State::OldAccepted),
            ("a b c b c", "c b a old", State::OldAccepted),
            ("n ne new", "new old", State::OldAccepted),
            ("o old", "old", State::InUse),
            ("old2", "old2 old", State::OldAccepted),
            ("a . a2", "a2 a old", State::OldAccepted),
            ("a secret!", "a old", State::PeerSecret),
        ];
        for (steps, accepted, want) in cases {
            let (password, state) = after(steps, &separate(), None);
            assert_eq!((password.hashes(), state), (&hashes(accepted)[..], want), "{steps}");
        }
    }

    #[test]
    fn the_peer_secret_and_stored_users_are_left_alone() {
        let shared = PeerSecrets::of_password(Some(&Password::new(b"old")));
        let users = Users::unstored(&hashes("stored"), [0; 32]);
        let stored = Some(&**users.default_user());
        let cases = [
            ("new!", &shared, None, State::PeerSecret),
            ("new old", &shared, None, State::InUse),
            ("new!", &separate(), stored, State::StoredUser),
            ("new stored", &separate(), stored, State::InUse),
        ];
        for (steps, secrets, stored, want) in cases {
            let (password, state) = after(steps, secrets, stored);
            assert_eq!((password.hashes(), state), (&hashes("old")[..], want), "{steps}");
        }
    }
}
