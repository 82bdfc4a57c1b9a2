//! What the entries of a coordinator do to one bucket (`docs/transactions.md`).
//!
//! The leader has checked locks and conditions, and the changes are final. So nothing here depends
//! on another bucket, which a checkpoint may hold at another index, and no value is read.

use crate::Reply;
use crate::command::Command;
use crate::command::encoding::{Op, View};
use crate::command::flags::set;
use crate::command::ticket::{Ticket, decode_slots};
use crate::command::two_phase::{AGAIN, COMMIT, UNACKNOWLEDGED, Verdict};
use crate::execute::log_command::LogCommand;
use crate::execute::values::Values;
use crate::planted::{Bug, planted};
use crate::store::{Attempt, Bucket, Item, Key, REPLY_BYTES, Value, decode_reply};

/// Executes an entry, or the share that this bucket has in it.
pub(super) fn execute(
    bucket: &mut Bucket,
    values: &mut Values<'_>,
    command: LogCommand<'_>,
) -> Reply {
    let (view, mut entry) = (command.view, Entry { bucket, values, command });
    match (view.op, view.ticket()) {
        (Op::Apply, holder) => {
            holder.and_then(|ticket| entry.release(ticket));
            entry.change(&view);
        }
        (Op::Prepare, Some(ticket)) => entry.prepare(ticket),
        (Op::Decide, Some(ticket)) => return entry.decide(ticket).into_reply(),
        (Op::Finish, Some(ticket)) => {
            if let Some(prepare) = entry.release(ticket).filter(|_| view.flags & COMMIT != 0) {
                entry.change(&prepare.view());
            }
        }
        (Op::Forget, _) => view.args().filter_map(Ticket::decode).for_each(|it| entry.forget(it)),
        _ => {}
    }
    Reply::OK
}

struct Entry<'a, 'b> {
    bucket: &'a mut Bucket,
    values: &'a mut Values<'b>,
    command: LogCommand<'a>,
}

impl Entry<'_, '_> {
    /// The leader has voted for it. If it comes too late all the same, the deciding bucket has
    /// aborted the transaction, and will refuse the commit.
    fn prepare(&mut self, ticket: Ticket) {
        let LogCommand { view, payload, index, .. } = self.command;
        let table = self.bucket.transactions();
        let is_late = match view.flags & AGAIN {
            0 => self.bucket.slot(ticket.decider).is_some() && ticket.number <= table.floor(),
            _ => !table.prepared().contains_key(&ticket),
        };
        if !is_late {
            let command = Command::parse(payload.clone()).expect("it was checked");
            self.bucket.change_tables(|tables| tables.transactions.prepare(ticket, index, command));
        }
    }

    fn decide(&mut self, ticket: Ticket) -> Verdict {
        let LogCommand { view, index, clock, .. } = self.command;
        if self.bucket.transactions().decided().contains_key(&ticket) {
            return Verdict::Committed;
        }
        let prepare = match (self.release(ticket), view.flags & COMMIT != 0) {
            (Some(prepare), true) => prepare,
            // A commit is sent once, so no earlier one can be forgotten.
            (Some(_), false) | (None, true) => return Verdict::Aborted,
            (None, false) if ticket.number <= self.bucket.transactions().floor() => {
                return Verdict::Forgotten;
            }
            (None, false) if planted(Bug::LatePrepareAccepted) => return Verdict::Aborted,
            (None, false) => {
                self.bucket.change_tables(|tables| tables.transactions.raise_floor(ticket));
                return Verdict::Aborted;
            }
        };
        if let Some((tag, fingerprint, encoded)) = view.decided_reply() {
            let reply_bytes = u32::try_from(REPLY_BYTES + encoded.len()).unwrap_or(u32::MAX);
            let attempt = Attempt { tag, fingerprint, reply_bytes };
            if let Some(reply) = self.bucket.sessions().answer(&attempt) {
                return Verdict::Answered(reply);
            }
            let Some(reply) = decode_reply(encoded) else { return Verdict::Aborted };
            self.bucket.change_tables(|tables| tables.sessions.save(&attempt, &reply, clock.log));
        }
        self.change(&prepare.view());
        let participants = decode_slots(view.arg(1)).expect("they were checked by parse");
        self.bucket.change_tables(|tables| tables.transactions.decide(ticket, index, participants));
        Verdict::Committed
    }

    fn forget(&mut self, ticket: Ticket) {
        let may_be_asked = self.command.view.flags & UNACKNOWLEDGED != 0;
        self.bucket.change_tables(|tables| {
            if tables.transactions.forget(ticket) && may_be_asked {
                tables.transactions.raise_floor(ticket);
            }
        });
    }

    fn release(&mut self, ticket: Ticket) -> Option<Command> {
        self.bucket.change_tables(|tables| tables.transactions.release(ticket))
    }

    /// Makes the changes among the parts of a transaction. Its keys count as alive, although their
    /// time may have passed while they were locked; new times to live begin now, and
    /// carried ones end when they were to.
    fn change(&mut self, transaction: &View<'_>) {
        let LogCommand { index: version, clock, .. } = self.command;
        let changes =
            |part: &View<'_>| matches!(part.op, Op::Set | Op::Del | Op::Expire | Op::Persist);
        for part in transaction.parts().filter(changes) {
            let key = part.key();
            let expiry = match part.time_to_live() {
                Some(ms) => clock.expiry_in(ms),
                None if part.flags & set::KEEP_TTL != 0 => {
                    Some(self.bucket.peek(key).map_or(0, |item| item.expires_at))
                }
                None if part.expires_at == 0 => Some(0),
                None if part.expires_at < 0 => {
                    Some(part.expires_at.cast_unsigned()).filter(|&at| !clock.is_past(at))
                }
                None => clock.expiry_at(part.expires_at),
            };
            let old = match (part.op, expiry) {
                (Op::Del, _) | (_, None) => self.bucket.remove(key),
                (Op::Set, Some(expires_at)) => {
                    let value = Value::Memory(part.arg(1).to_vec());
                    let (key, checksum) = (Key::new(key), crc32c::crc32c(part.bytes()));
                    self.bucket.insert(Item { key, value, version, expires_at, checksum })
                }
                (_, Some(at)) => {
                    self.bucket.update(key, |item| (item.expires_at, item.version) = (at, version));
                    None
                }
            };
            self.values.forget(old.as_ref());
        }
        self.bucket.sweep_some(clock);
    }
}
