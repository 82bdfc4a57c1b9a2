//! The thread that reloads certificates, peer secrets and the password. It reads files, which no
//! event loop may.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::shared::Shared;

/// Pause between two comparisons of the files with what is in use.
pub(super) const PERIOD: Duration = Duration::from_secs(10);
/// The same for the password. Tools that read its file are refused until the node has read it too.
const PASSWORD_PERIOD: Duration = Duration::from_millis(500);

/// Reloads at each request and after each period, as long as requests may come.
pub(super) fn watch(shared: &Shared, requests: &Receiver<()>) {
    let (security, mut reloaded_at) = (&shared.config.security, Instant::now());
    loop {
        let on_request = match requests.recv_timeout(PASSWORD_PERIOD) {
            Ok(()) => true,
            Err(RecvTimeoutError::Timeout) => false,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        if on_request || reloaded_at.elapsed() >= PERIOD {
            security.reload(on_request);
            reloaded_at = Instant::now();
        }
        let users = shared.users.current();
        let stored = (users.version() > 0).then(|| &**users.default_user());
        security.reload_password(on_request, stored);
        shared.users.follow(security.password_file());
    }
}
