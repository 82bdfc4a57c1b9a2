//! Applies the entries of two-phase commit to one bucket (`docs/internals/transactions.md`).
//!
//! The leader has checked locks and conditions, and the changes are final. So nothing here depends
//! on another bucket, which a checkpoint may hold at another index, and no value is read.

use coracle_raft::{LogIndex, LogLocation, Payload};

use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::command::flags::{set, splice};
use crate::command::transaction_id::{TransactionId, decode_slots};
use crate::command::two_phase::{
    AGAIN, COMMIT, EXTENDS, NOTED, UNACKNOWLEDGED, Verdict, Vote, WITHDRAWS,
};
use crate::execute::change::sets_long_value;
use crate::execute::log_command::LogCommand;
use crate::execute::values::Values;
use crate::execute::{holds, notes};
use crate::planted::{Bug, planted};
use crate::store::{
    Attempt, Bucket, Item, Kind, LogClock, Pair, Prepared, REPLY_BYTES, Value, decode_reply,
};
use crate::values::located::Located;
use crate::{EventName, Reply, SlotId};

/// Locking or changing a key takes about as long as looking at so many elements.
const KEY_WORK: u64 = 16;

/// Executes an entry, or the share that this bucket has in it.
pub(super) fn execute(
    bucket: &mut Bucket,
    values: &mut Values<'_>,
    command: LogCommand<'_>,
) -> Reply {
    let (view, mut entry) = (command.view, Entry { bucket, values, command });
    match (view.op, view.txn_id()) {
        (Op::Apply, holder) => {
            holder.and_then(|txn_id| entry.release(txn_id));
            entry.change(&view, command.location);
        }
        (Op::Prepare, Some(txn_id)) => return entry.prepare(txn_id).into_reply(),
        (Op::Stage, Some(txn_id)) => entry.stage(txn_id),
        (Op::Decide, Some(txn_id)) => return entry.decide(txn_id).into_reply(),
        (Op::FinishPiece, Some(txn_id)) => entry.finish_piece(txn_id),
        (Op::Finish, Some(txn_id)) if entry.bucket.transactions().is_staging(txn_id) => {
            entry.end_staging(txn_id, view.flags & COMMIT != 0);
        }
        (Op::Finish, Some(txn_id)) => entry.finish(txn_id),
        (Op::Forget, _) => entry.bucket.change_tables(|tables| {
            let may_lack = view.flags & UNACKNOWLEDGED != 0;
            view.forgotten().for_each(|(txn_id, _)| tables.transactions.forget(txn_id, may_lack));
        }),
        _ => {}
    }
    Reply::OK
}

/// Makes the changes of a prepare or a piece as its outcome would at this entry and time, on a
/// backup's copies of its keys. It removes no expired key: the copies have no locks, and another
/// prepare may be about to give that key more time.
pub(crate) fn commit_ahead(
    bucket: &mut Bucket,
    values: &mut Values<'_>,
    view: CommandView<'_>,
    (index, clock): (LogIndex, LogClock),
) {
    let payload = &Payload::new(&[][..], 0);
    let command = LogCommand { view, payload, location: None, index, clock, needs_reply: false };
    Entry { bucket, values, command }.change_keys(&view, None);
}

struct Entry<'a, 'b> {
    bucket: &'a mut Bucket,
    values: &'a mut Values<'b>,
    command: LogCommand<'a>,
}

impl Entry<'_, '_> {
    /// The leader has admitted it. If it comes too late all the same, this bucket has aborted the
    /// transaction. Only a final prepare waits for this vote; after others the commit is refused.
    fn prepare(&mut self, txn_id: TransactionId) -> Vote {
        let LogCommand { view, payload, index, location, .. } = self.command;
        let (table, decides) = (self.bucket.transactions(), self.bucket.has_slot(txn_id.decider));
        let (is_new, floor) = (!table.prepared().contains_key(&txn_id), table.floor());
        let is_late = match view.flags & (AGAIN | EXTENDS) {
            _ if !decides && view.is_final_prepare() => {
                is_new && txn_id.number <= floor && !planted(Bug::WitnessTakesLatePrepare)
            }
            0 => decides && txn_id.number <= floor,
            AGAIN => is_new,
            // Only the deciding bucket is sure to have had locks.
            _ => is_new && (decides || planted(Bug::ExtensionDropped)),
        };
        if has_early_notes(&view) {
            self.apply_notes(&view);
        }
        if is_late {
            return if planted(Bug::LateVoteSaysYes) { Vote::Yes } else { Vote::Late { floor } };
        }
        let command = Command::of_checked(payload.clone(), view.op, view.slot);
        self.bucket.change_tables(|tables| {
            tables.transactions.prepare(txn_id, index, command);
            location.inspect(|&at| tables.transactions.note_logged(txn_id, (index, at)));
        });
        Vote::Yes
    }

    /// A witness remembers a commit: to an inquiry, a missing prepare would mean an abort.
    fn finish(&mut self, txn_id: TransactionId) {
        let LogCommand { view, index, .. } = self.command;
        let location = self.logged_at(txn_id);
        let Some(prepare) = self.release(txn_id).filter(|_| view.flags & COMMIT != 0) else {
            return;
        };
        let prepare = prepare.view();
        self.change(&prepare, location);
        if prepare.is_final_prepare() && !planted(Bug::WitnessForgetsCommit) {
            let named = prepare.witnesses();
            self.bucket.change_tables(|it| it.transactions.decide(txn_id, index, named));
        }
    }

    /// As [`Entry::prepare`]. Its abort raises the floor, so no piece begins the transaction again.
    fn stage(&mut self, txn_id: TransactionId) {
        let LogCommand { view, index, location, .. } = self.command;
        let table = self.bucket.transactions();
        let is_late = self.bucket.has_slot(txn_id.decider)
            && txn_id.number <= table.floor()
            && !table.is_staging(txn_id);
        if !is_late {
            self.values.work += KEY_WORK * view.arg_count() as u64;
            self.bucket
                .change_tables(|tables| tables.transactions.stage(txn_id, index, &view, location));
        }
    }

    fn end_staging(&mut self, txn_id: TransactionId, is_committed: bool) {
        self.bucket.change_tables(|tables| tables.transactions.end_staging(txn_id, is_committed));
    }

    fn finish_piece(&mut self, txn_id: TransactionId) {
        let (last, location) = (self.command.view.piece(), self.logged_at(txn_id));
        let taken = self.bucket.change_tables(|it| it.transactions.take_piece(txn_id, last));
        if let Some((piece, is_committed)) = taken {
            self.values.work += KEY_WORK * piece.view().arg_count() as u64;
            if is_committed {
                self.change_keys(&piece.view(), location);
            }
        }
    }

    fn decide(&mut self, txn_id: TransactionId) -> Verdict {
        let LogCommand { view, index, .. } = self.command;
        if self.bucket.transactions().decided().contains_key(&txn_id) {
            return Verdict::Committed;
        }
        let is_final =
            self.bucket.transactions().prepared().get(&txn_id).is_some_and(Prepared::is_final);
        if is_final && view.flags & (COMMIT | WITHDRAWS) == 0 && !planted(Bug::InquiryAbortsFinal) {
            return Verdict::Prepared;
        }
        let (is_staged, commits) =
            (self.bucket.transactions().is_staging(txn_id), view.flags & COMMIT != 0);
        let location = self.logged_at(txn_id);
        let prepare = self.release(txn_id);
        let verdict = match (is_staged || prepare.is_some(), commits) {
            (true, true) => self.save_reply(),
            // It had only locks here, and its final prepare must not follow.
            (true, false) if !self.bucket.has_slot(txn_id.decider) => {
                self.raise_floor(txn_id);
                Verdict::Aborted
            }
            // A coordinator sends its commit once, so no earlier one can be forgotten.
            (true, false) | (false, true) => Verdict::Aborted,
            (false, false) if self.bucket.transactions().may_have_forgotten(txn_id) => {
                Verdict::Forgotten
            }
            (false, false) if planted(Bug::LatePrepareAccepted) => Verdict::Aborted,
            (false, false) => {
                self.raise_floor(txn_id);
                Verdict::Aborted
            }
        };
        if is_staged {
            self.end_staging(txn_id, verdict == Verdict::Committed);
            if verdict != Verdict::Committed && !planted(Bug::PieceReopensAbort) {
                self.raise_floor(txn_id);
            }
        }
        if verdict == Verdict::Committed {
            prepare.inspect(|prepare| self.change(&prepare.view(), location));
            let participants = decode_slots(view.arg(1)).expect("they were checked by parse");
            self.bucket.change_tables(|it| it.transactions.decide(txn_id, index, participants));
        }
        verdict
    }

    /// Saves the reply of a commit in its session, if it has one. Returns whether it may commit.
    fn save_reply(&mut self) -> Verdict {
        let LogCommand { view, clock, .. } = self.command;
        if let Some((tag, fingerprint, encoded)) = view.decided_reply() {
            let reply_bytes = u32::try_from(REPLY_BYTES + encoded.len()).unwrap_or(u32::MAX);
            let attempt = Attempt { tag, fingerprint, reply_bytes };
            if let Some(reply) = self.bucket.sessions().answer(&attempt) {
                return Verdict::Answered(reply);
            }
            let Some(reply) = decode_reply(encoded) else { return Verdict::Aborted };
            self.bucket.change_tables(|tables| tables.sessions.save(&attempt, &reply, clock.log));
        }
        Verdict::Committed
    }

    fn raise_floor(&mut self, txn_id: TransactionId) {
        self.bucket.change_tables(|tables| tables.transactions.raise_floor(txn_id));
    }

    fn release(&mut self, txn_id: TransactionId) -> Option<Command> {
        self.bucket.change_tables(|tables| tables.transactions.release(txn_id))
    }

    fn logged_at(&self, txn_id: TransactionId) -> Option<LogLocation> {
        self.bucket.transactions().logged_at(txn_id, self.values.log_base)
    }

    fn change(&mut self, transaction: &CommandView<'_>, location: Option<LogLocation>) {
        self.change_keys(transaction, location);
        self.bucket.sweep_some(self.command.clock, &mut self.values.events);
    }

    /// Records the events and the holds of a transaction. Returns whether its coordinator has
    /// logged the events.
    fn apply_notes(&mut self, transaction: &CommandView<'_>) -> bool {
        let mut is_noted = transaction.op == Op::Stage && transaction.flags & NOTED != 0;
        for part in transaction.parts() {
            if part.op == Op::Note {
                notes::apply(&part, self.bucket, self.command.clock, &mut self.values.events);
                is_noted = true;
            } else if part.op == Op::Hold {
                holds::apply_part(self.bucket, &part);
            }
        }
        is_noted
    }

    /// Makes the changes among the parts of a transaction. Its keys count as alive, although their
    /// time may have passed while they were locked; new times to live begin now, and
    /// carried ones end when they were to. `location` is that of its first part.
    fn change_keys(&mut self, transaction: &CommandView<'_>, location: Option<LogLocation>) {
        let LogCommand { index: version, clock, .. } = self.command;
        let is_noted = has_early_notes(transaction) || self.apply_notes(transaction);
        // All at once: the new key of one rename may be the old key of another.
        let mut renamed = Vec::new();
        if transaction.renames() {
            let renames = transaction.parts().filter(|it| it.renames());
            renamed.extend(renames.map(|part| self.bucket.take(part.key())));
            renamed.reverse();
        }
        for part in transaction.parts().filter(is_change) {
            let (slot, key) = match part.renames() {
                true => (SlotId::of_key(part.arg(1)), part.arg(1)),
                false => (part.slot, part.key()),
            };
            let moved = if part.renames() { renamed.pop().flatten() } else { None };
            let expiry = expiry_after(&part, self.bucket, key, clock);
            if !is_noted {
                part.own_keys().for_each(|key| self.values.events.push(EventName::Unknown, key));
            } else if expiry.is_none() {
                self.values.events.push(EventName::Expired, key);
            }
            let old = match (part.op, expiry) {
                (Op::Del, _) | (_, None) => {
                    if self.bucket.get_in(slot, key, clock).is_none() {
                        self.bucket.note_transient(key, version);
                    }
                    self.bucket.remove_in(slot, key)
                }
                (Op::Set, Some(expires_at)) => {
                    let first =
                        || transaction.parts().next().map_or(0, |it| transaction.start_of(&it));
                    let location = location.filter(|_| sets_long_value(&part));
                    self.set(
                        &part,
                        location.map(|at| at.part(transaction.start_of(&part) - first())),
                        expires_at,
                    )
                }
                (Op::RenameInSlot, Some(expires_at)) => moved.and_then(|mut item| {
                    let pair = Pair::new(key, item.pair.take_value());
                    self.bucket.insert_in(slot, Item { pair, version, expires_at, ..item })
                }),
                (Op::Splice, Some(expires_at)) => self.splice(&part, expires_at),
                (_, Some(expires_at)) => self.set_expiry(key, expires_at),
            };
            self.values.forget(old.as_ref());
            if part.op == Op::Del {
                holds::forget_failures_if_empty(self.bucket, key);
            }
        }
    }

    /// Sets a string, which stays at the location of its part if it has one. Returns the item that
    /// it replaces.
    #[inline]
    fn set(
        &mut self,
        part: &CommandView<'_>,
        at: Option<LogLocation>,
        expires_at: u64,
    ) -> Option<Item> {
        let (key, value) = (part.key(), part.arg(1));
        let located = at.map(|location| Located { location, len: value.len() as u32, arg: 1 });
        let pair = located
            .map_or_else(|| Pair::of_string(key, value), |it| Pair::new(key, Value::Log(it)));
        let (version, checksum) = (self.command.index, coracle_crc::crc32c(part.bytes()));
        let old = self.bucket.insert_in(part.slot, Item { pair, version, expires_at, checksum });
        if let Some((new, old)) = at.zip(old.as_ref().and_then(|it| it.value().located()))
            && self.values.cache.peek(old.location).is_some()
        {
            self.values.cache.replace(old.location, new, &Payload::new(part.bytes(), checksum));
        }
        old
    }

    /// Repeats a coordinator's edits of a collection. Returns the item that it replaces.
    ///
    /// The key has the version that the edits were made on, so they fit. If they did not, all
    /// replicas would stop at the same edit.
    fn splice(&mut self, part: &CommandView<'_>, expires_at: u64) -> Option<Item> {
        let (slot, key, edits, version) = (part.slot, part.key(), part.arg(1), self.command.index);
        let Some(kind) = Kind::from_code(part.flags & splice::KIND) else {
            return self.set_expiry(key, expires_at);
        };
        // An edit has a few bytes at least, and takes as long as looking at as many elements.
        self.values.work += edits.len() as u64;
        let replaces = part.flags & splice::REPLACES != 0;
        let has_expired = || self.bucket.get(key, self.command.clock).is_none();
        if planted(Bug::EditsExpireWhileLocked) && !replaces && has_expired() {
            return self.set_expiry(key, expires_at);
        }
        let removes = replaces && !(planted(Bug::EditsOnExpiredRows) && has_expired());
        let old = removes.then(|| self.bucket.remove_in(slot, key)).flatten();
        let current = if removes { None } else { self.bucket.peek_in(slot, key) };
        let current = current.and_then(|item| Some((item.version, item.value().collection()?)));
        if !replaces && current.is_none_or(|(_, rows)| rows.kind() != kind) {
            return self.set_expiry(key, expires_at);
        }
        // The nodes that a clone keeps are counted by the edits.
        let is_cloned = current.is_some_and(|(_, rows)| rows.is_large() && rows.is_shared());
        let base = current.map(|(version, rows)| (version, rows.checksum()));
        let mut finished = if is_cloned { None } else { self.bucket.take_finished(part, base) };
        self.bucket.edit_in((slot, key), (kind, version), &mut |item, garbage| {
            match finished.take() {
                Some(rows) => drop(item.replace_rows(rows)),
                None => _ = item.edit(version, garbage, None, |rows| rows.replay(edits)),
            }
            (item.expires_at, item.version) = (expires_at, version);
        });
        old
    }

    /// Changes a key, if it exists, but not its value. So it replaces no item.
    fn set_expiry(&mut self, key: &[u8], expires_at: u64) -> Option<Item> {
        let version = self.command.index;
        self.bucket.update(key, |item| (item.expires_at, item.version) = (expires_at, version));
        None
    }
}

/// Whether a part of a transaction changes its key.
pub(super) const fn is_change(part: &CommandView<'_>) -> bool {
    matches!(part.op, Op::Set | Op::Splice | Op::Del | Op::Expire | Op::Persist) || part.renames()
}

/// The expiry that such a part gives to a key; `None` if that is past.
#[inline]
pub(super) fn expiry_after(
    part: &CommandView<'_>,
    bucket: &Bucket,
    key: &[u8],
    clock: LogClock,
) -> Option<u64> {
    match part.time_to_live() {
        Some(ms) => clock.expiry_in(ms),
        None if part.flags & set::KEEP_TTL != 0 => {
            let has_any = bucket.totals().expiring > 0;
            let item = has_any.then(|| bucket.peek_in(part.slot_of(key), key)).flatten();
            Some(item.map_or(0, |item| item.expires_at))
        }
        None if part.expires_at() == 0 => Some(0),
        None if part.expires_at() < 0 => {
            Some(part.expires_at().cast_unsigned()).filter(|&at| !clock.is_past(at))
        }
        None => clock.expiry_at(part.expires_at()),
    }
}

fn has_early_notes(entry: &CommandView<'_>) -> bool {
    entry.op == Op::Prepare && planted(Bug::NotesAtPrepare)
}
