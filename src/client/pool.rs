//! Connections that stay open between polls of many endpoints, which saves their TLS handshakes.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_dial::Dialer;
use coracle_engine::Reply;

use super::{Client, ClientError, Timeouts};

/// A node that takes longer to answer counts as down.
const REPLY_MAX: Duration = Duration::from_secs(2);
/// Connections that are kept. A node's console takes them from the files of the node.
const KEPT_MAX: usize = 128;

/// At most one idle connection for each endpoint. Threads may share it.
pub(crate) struct Pool {
    dialer: Dialer,
    kept: Mutex<HashMap<String, Client>>,
}

impl Pool {
    pub(crate) fn new(dialer: Dialer) -> Self {
        Self { dialer, kept: Mutex::default() }
    }

    /// Sends a command that changes nothing to one endpoint.
    pub(crate) fn call(&self, endpoint: &str, args: &[&[u8]]) -> Result<Reply, ClientError> {
        let kept = self.kept().remove(endpoint);
        let was_kept = kept.is_some();
        let mut client = kept.unwrap_or_else(|| {
            let timeouts = Timeouts { connect: REPLY_MAX, reply: REPLY_MAX, retry: Duration::ZERO };
            Client::new(vec![endpoint.to_owned()], self.dialer.clone()).with_timeouts(timeouts)
        });
        let reply = match client.call(args) {
            // The node may have restarted since the last call.
            Err(ClientError::Lost(_)) if was_kept => client.call(args),
            reply => reply,
        };
        let mut kept = self.kept();
        if reply.is_ok() && kept.len() < KEPT_MAX {
            kept.insert(endpoint.to_owned(), client);
        }
        reply
    }

    fn kept(&self) -> MutexGuard<'_, HashMap<String, Client>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
