//! Lingering close for clients that were refused in the middle of a command, or whose last replies
//! are not transmitted yet. Input for a closed socket resets the connection, which discards them.

use std::collections::VecDeque;
use std::net::Shutdown;
use std::time::{Duration, Instant};

use coracle_ring::Ring;

use crate::clients::connection::Connection;

/// How long the input of a refused client is received and dropped, so that it can read the reply. A
/// client that is still sending the argument that was too long gets the same time again.
const DRAIN_TIME: Duration = Duration::from_millis(800);

/// Refused clients that have got their last reply, in the order in which they are closed.
#[derive(Default)]
pub(crate) struct Draining {
    due: VecDeque<Deadline>,
}

/// The deadline of a draining connection.
pub(crate) struct Deadline {
    at: Instant,
    /// Its slot in the table of connections.
    pub(crate) index: usize,
    /// The refused input that could still arrive when the time began.
    refused_bytes: usize,
}

impl Draining {
    /// Closes the sending side, so that the client sees the end of the replies.
    pub(crate) fn begin(&mut self, index: usize, connection: &mut Connection, ring: &Ring) {
        if connection.life.close_at().is_some() {
            return;
        }
        self.wait(index, connection);
        connection.input.discard();
        connection.large = Default::default();
        connection.transport.end_tls(ring);
        connection.transport.shut_down(Shutdown::Write, ring);
    }

    fn wait(&mut self, index: usize, connection: &mut Connection) {
        let (at, refused_bytes) = (Instant::now() + DRAIN_TIME, connection.life.refused_bytes());
        connection.life.linger_until(at);
        self.due.push_back(Deadline { at, index, refused_bytes });
    }

    /// The next deadline that has passed.
    pub(crate) fn next(&mut self) -> Option<Deadline> {
        let now = Instant::now();
        self.due.pop_front_if(|deadline| deadline.at <= now)
    }

    /// Whether the client in the slot, which may be another one by now, has to be closed.
    pub(crate) fn ends(
        &mut self,
        deadline: &Deadline,
        client: Option<&mut Connection>,
        ring: &Ring,
    ) -> bool {
        let Some(client) = client.filter(|client| client.life.close_at() == Some(deadline.at))
        else {
            return false;
        };
        let is_sending = client.life.refused_bytes() < deadline.refused_bytes;
        let is_busy = is_sending || client.transport.unsent_bytes(ring) > 0;
        if is_busy {
            self.wait(deadline.index, client);
        }
        !is_busy
    }
}
