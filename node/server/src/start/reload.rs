//! The thread that reloads certificates and peer secrets. It reads files, which no event loop may.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use coracle_setup::security::LiveSecurity;

/// Pause between two comparisons of the files with what is in use.
pub(super) const PERIOD: Duration = Duration::from_secs(10);

/// Reloads at each request and after each period, as long as requests may come.
pub(super) fn watch(security: &LiveSecurity, requests: &Receiver<()>) {
    loop {
        match requests.recv_timeout(PERIOD) {
            Ok(()) => security.reload(true),
            Err(RecvTimeoutError::Timeout) => security.reload(false),
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}
