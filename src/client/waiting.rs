//! Commands that wait for other clients: blocking commands and subscriptions. They have no timeout
//! in the client, and Ctrl-C ends them.

use std::io;
use std::time::Duration;

use coracle_dial::explain;
use coracle_engine::Reply;
use coracle_engine::command::{CommandId, lookup};

use super::{Client, Link, READ_SILENCE_MAX};
use crate::interrupt::Wait;

/// Time between two looks for Ctrl-C.
const POLL: Duration = Duration::from_millis(50);

/// Whether a node may keep a command for as long as its arguments say.
pub(super) fn may_block(args: &[&[u8]]) -> bool {
    args.first().and_then(|name| lookup(name)).is_some_and(|spec| match spec.id {
        CommandId::XRead | CommandId::XReadGroup => {
            args.iter().any(|arg| arg.eq_ignore_ascii_case(b"block"))
        }
        _ => spec.has_flag("blocking"),
    })
}

impl Link {
    /// Waits for the reply of a blocking command. After Ctrl-C it is null, as after a timeout.
    pub(super) fn read_blocked(&mut self) -> io::Result<Reply> {
        if let Some(reply) = self.read_during(&Wait::begin())? {
            return Ok(reply);
        }
        // The node then takes nothing more for this client. What it has taken must not get lost.
        self.is_spent = true;
        self.stream.close_write()?;
        self.stream.socket().set_read_timeout(Some(READ_SILENCE_MAX))?;
        match self.replies.read(&mut self.stream) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(Reply::Null),
            other => other,
        }
    }

    /// The next reply; `None` once the wait is interrupted.
    fn read_during(&mut self, wait: &Wait) -> io::Result<Option<Reply>> {
        self.stream.socket().set_read_timeout(Some(POLL))?;
        while wait.goes_on() {
            match self.replies.read(&mut self.stream) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                other => return other.map(Some),
            }
        }
        Ok(None)
    }
}

impl Client {
    /// Hands what follows the last reply to `take`, while that returns `true` and the wait goes on.
    /// The connection is closed then, unless `count` replies have come. The error says how it
    /// broke.
    pub(crate) fn listen(
        &mut self,
        wait: &Wait,
        count: usize,
        mut take: impl FnMut(Reply) -> bool,
    ) -> Result<(), String> {
        let endpoint = self.endpoint().to_owned();
        let Some(mut link) = self.links.remove(&endpoint) else { return Ok(()) };
        let transaction = self.transaction;
        self.transaction.lose();
        for _ in 0..count {
            let reply = link.read_during(wait);
            let reply = reply.map_err(|error| format!("{endpoint} ({})", explain(&error)))?;
            if !reply.is_some_and(&mut take) {
                return Ok(());
            }
        }
        self.links.insert(endpoint, link);
        self.transaction = transaction;
        Ok(())
    }
}
