//! Connections that stay open between polls of many endpoints, which saves their TLS handshakes.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_engine::Reply;

use crate::client::Client;
use crate::dialer::Dialer;
use crate::error::ClientError;
use crate::retry::{Resend, Timeouts};

/// A node that takes longer to answer counts as down.
const REPLY_MAX: Duration = Duration::from_secs(2);
/// Connections that are kept. A node's console takes them from the files of the node.
const KEPT_MAX: usize = 128;

/// At most one idle connection for each endpoint. Threads may share it.
#[derive(Debug)]
pub struct Pool {
    dialer: Dialer,
    kept: Mutex<HashMap<String, Client>>,
}

impl Pool {
    /// A pool without connections.
    pub fn new(dialer: Dialer) -> Self {
        Self { dialer, kept: Mutex::default() }
    }

    /// Sends a command that changes nothing to one endpoint.
    ///
    /// # Errors
    /// If there is no reply within two seconds.
    pub fn call(&self, endpoint: &str, args: &[&[u8]]) -> Result<Reply, ClientError> {
        let kept = self.kept().remove(endpoint);
        // The node may have restarted since the last call.
        let resend = if kept.is_some() { Resend::Always } else { Resend::Never };
        let mut client = kept.unwrap_or_else(|| {
            let timeouts = Timeouts { connect: REPLY_MAX, reply: REPLY_MAX, retry: Duration::ZERO };
            Client::new(vec![endpoint.to_owned()], self.dialer.clone()).with_timeouts(timeouts)
        });
        let reply = client.call(args, resend);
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
