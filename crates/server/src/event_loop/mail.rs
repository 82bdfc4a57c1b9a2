//! The steps of a turn that take and send the mail between the cores of a node.

use coracle_engine::{Input, WallMillis};
use coracle_net::relay::Relayed;
use coracle_setup::fatal::Fatal;

use super::EventLoop;
use super::mailbox::Mail;
use crate::broadcast;
use crate::ring_key::Kind;

/// Messages taken from other cores of the node in one turn.
const MAILBOX_TURN_MAX: usize = 4096;

impl EventLoop {
    pub(super) fn take_mail(&mut self, now: &mut WallMillis) -> Result<(), Fatal> {
        let (mut mail, mut count) = (Vec::new(), 0);
        while count < MAILBOX_TURN_MAX
            && let Some(next) = self.mailboxes.pop()
        {
            count += match &next.1 {
                Mail::Relayed(Relayed::Messages(all)) => all.len().max(1),
                _ => 1,
            };
            mail.push(next);
        }
        self.again = count >= MAILBOX_TURN_MAX;
        if mail.is_empty() {
            return Ok(());
        }
        // It came while events were handled: its commands get this time, and its relay may have
        // admitted a node that is new.
        let reading = self.read_clocks();
        *now = reading.wall();
        self.follow_layout()?;
        self.check_lease(&reading);
        for (from, mail) in mail {
            match mail {
                Mail::Relayed(it) => {
                    self.with_peers(|peers, context| peers.take_relayed(from, it, context));
                }
                Mail::Connection(it) => self.accepted(Kind::PlainListener, it.fd, *now)?,
                Mail::Message(message) if !broadcast::is_frame(&message) => {
                    self.core.handle(Input::Peer { from, message });
                }
                Mail::Message(frame) if self.monitors.receive(from, &frame) => {}
                Mail::Message(frame) => self.pubsub.receive(from, frame),
            }
        }
        Ok(())
    }

    /// Puts what has arrived for siblings into their mailboxes.
    #[inline]
    pub(super) fn pass_on_relayed(&mut self) {
        if !self.peers.relay().is_empty() {
            for (from, to, relayed) in self.peers.relay().drain() {
                self.mailboxes.push_mail(from, to, Mail::Relayed(relayed));
            }
        }
    }

    /// Wakes the receivers of this turn's mail. Returns whether some did not fit.
    pub(super) fn flush_mail(&mut self) -> bool {
        let has_overflow = self.mailboxes.flush();
        if std::mem::replace(&mut self.has_overflow, has_overflow) || has_overflow {
            self.peers.set_paused(has_overflow, &mut self.ring);
        }
        has_overflow
    }
}
