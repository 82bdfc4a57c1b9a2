//! The requests and replies of two-phase commit (`docs/internals/transactions.md`).
//!
//! The parts of an [`Op::Apply`] or [`Op::Prepare`] have one key each. [`Op::Unchanged`] is a
//! condition, which the leader checks before it appends the entry, and may then leave out.
//! [`Op::Exists`] only locks.
//! [`Op::Set`], [`Op::Del`], [`Op::Expire`] and [`Op::Persist`] are final, whatever the key holds.
//! [`Op::Splice`] edits the version of a collection that its condition names. The same holds for an
//! [`Op::Stage`], but several pieces may edit one key. [`Op::RenameInSlot`] moves a collection
//! within its bucket; such parts come first. An [`Op::Note`] has the events of a key, and no effect
//! on a live one. An [`Op::Hold`] keeps what a pop has taken from it. An expiry may be negative: a
//! moment of log time, top bit set.
//!
//! A *final* prepare has slots behind its transaction id, and its *witness* is the bucket of its
//! own slot. The deciding bucket's names all witnesses, and each other one the deciding bucket.

use coracle_raft::Payload;
use smallvec::SmallVec;

use crate::command::encoding::{CommandView, Header, Op};
use crate::command::flags::{HIDES, TIMED};
use crate::command::transaction_id::{
    TRANSACTION_ID_BYTES, TransactionId, decode_slots, encode_slots, slots_in,
};
use crate::command::{Command, SessionTag};
use crate::{Reply, SlotId, WallMillis};

/// Flag of [`Op::Fetch`]: the answer tells log time.
pub(crate) const WITH_LOG_TIME: u8 = 1;
/// Flag of [`Op::Fetch`]: the rows of collections are wanted too.
pub(crate) const WITH_ROWS: u8 = 2;
/// Flag of [`Op::Fetch`] with [`WITH_ROWS`]: the sender's node has a replica, where it can get
/// large collections.
pub(crate) const HAS_REPLICA: u8 = 4;
/// Flag of [`Op::Fetch`] without [`WITH_ROWS`]: the answer need not say which keys are collections.
pub(crate) const VERIFIES: u8 = 4;
/// Flag of [`Op::Fetch`]: it goes to the replica on the sender's node, as a follower read.
pub(crate) const LOCAL: u8 = 8;
/// Flag of [`Op::Fetch`]: a large collection stays behind, and is probed.
pub(crate) const MAY_PROBE: u8 = 16;
/// Flag of [`Op::Fetch`]: it is for `WATCH`, see `Bucket::watch`.
pub(crate) const WATCHES: u8 = 32;
/// Flag of [`Op::Prepare`] and [`Op::Stage`]: it waits for locked keys, instead of being refused.
pub(crate) const WAITS: u8 = 1;
/// Flag of [`Op::Prepare`]: it replaces the commands of an earlier one that still has its locks.
pub(crate) const AGAIN: u8 = 2;
/// Flag of [`Op::Prepare`], with [`AGAIN`]: it may have buckets that the earlier one had not.
pub(crate) const EXTENDS: u8 = 4;
/// Flag of [`Op::Prepare`]: it only takes locks, together with those of other shards. Applying
/// ignores it.
pub(crate) const LOCKS_AHEAD: u8 = 16;
/// Flag of [`Op::Apply`], [`Op::Prepare`] and [`Op::Stage`]: a full node takes it although it adds
/// memory. Applying ignores it.
pub(crate) const ALLOWS_OOM: u8 = 8;
/// Flag of [`Op::Apply`] and [`Op::Stage`]: some parts are renames.
pub(crate) const RENAMES: u8 = 16;
/// Flag of [`Op::Stage`]: its changes have an [`Op::Note`], here or in an earlier piece.
pub(crate) const NOTED: u8 = 2;
/// Flag of [`Op::Apply`]: some parts are an [`Op::Receipt`]. They come last, and have no key.
pub(crate) const RECEIPTS: u8 = 32;
/// Flag of [`Op::Decide`] and [`Op::Finish`]; without it they abort.
pub(crate) const COMMIT: u8 = 1;
/// Flag of [`Op::Decide`]: it aborts also after a final prepare.
pub(crate) const WITHDRAWS: u8 = 2;
/// Flag of [`Op::Forget`]: the coordinator may not know the decisions yet.
pub(crate) const UNACKNOWLEDGED: u8 = 1;

/// Stamp of an [`Op::Fetch`], which has no flag left.
const TAKES_PREVIEWS: u64 = 1;

impl<'a> CommandView<'a> {
    /// The transaction that a coordinator's command belongs to.
    #[inline]
    pub(crate) fn txn_id(&self) -> Option<TransactionId> {
        let has_one = self.op.is_two_phase() || matches!(self.op, Op::Fetch | Op::Renew);
        has_one.then(|| TransactionId::split(self.arg(0))).flatten().map(|it| it.0)
    }

    /// Whether it is a final prepare, or the witness's share of one.
    #[inline]
    pub(crate) fn is_final_prepare(&self) -> bool {
        self.op == Op::Prepare && self.arg(0).len() > TRANSACTION_ID_BYTES
    }

    /// For such a prepare: the buckets that it names.
    pub(crate) fn witnesses(&self) -> Vec<SlotId> {
        decode_slots(&self.arg(0)[TRANSACTION_ID_BYTES..]).expect("they were checked by parse")
    }

    /// For [`Op::Forget`]: each transaction, with a slot of the bucket that has its decision.
    pub(crate) fn forgotten(&self) -> impl Iterator<Item = (TransactionId, SlotId)> + use<'a> {
        let keeper = |slots| slots_in(slots)?.next();
        let ids = self.args().filter_map(TransactionId::split);
        ids.map(move |(txn_id, slots)| (txn_id, keeper(slots).unwrap_or(txn_id.decider)))
    }

    /// Whether it is a step that only a commit in one round has.
    pub(super) fn is_of_one_round(&self) -> bool {
        match self.op {
            Op::Decide => {
                self.flags & WITHDRAWS != 0
                    || self.txn_id().is_some_and(|it| it.decider != self.slot)
            }
            Op::Forget => self.args().any(|it| it.len() > TRANSACTION_ID_BYTES),
            _ => self.is_final_prepare(),
        }
    }

    /// Whether it is a fetch that may get [previews](crate::execute::preview) of locked keys.
    pub(crate) const fn takes_previews(&self) -> bool {
        matches!(self.op, Op::Fetch) && self.at.0 == TAKES_PREVIEWS
    }

    /// Whether it is such a fetch, and a commit or a second fetch can still check its versions.
    pub(crate) const fn is_checked_later(&self) -> bool {
        self.takes_previews() && self.flags & (WITH_ROWS | VERIFIES) != VERIFIES
    }

    /// Whether a part has done its work once the leader has checked it. That is so for a condition,
    /// unless it records the time of a script.
    pub(crate) const fn is_spent_by_check(&self) -> bool {
        matches!(self.op, Op::Unchanged) && self.at.0 == 0
    }

    /// Whether it has the flag [`ALLOWS_OOM`].
    pub(crate) const fn allows_oom(&self) -> bool {
        matches!(self.op, Op::Apply | Op::Prepare | Op::Stage) && self.flags & ALLOWS_OOM != 0
    }

    /// Whether it, or one of its parts, gives a collection another key within its bucket.
    pub(crate) const fn renames(&self) -> bool {
        matches!(self.op, Op::RenameInSlot)
            || (matches!(self.op, Op::Apply | Op::Stage) && self.flags & RENAMES != 0)
    }

    /// For [`Op::Stage`] and [`Op::FinishPiece`]: the number of the piece in its shard, from 1.
    pub(crate) fn piece(&self) -> u32 {
        u32::try_from(self.number(1)).unwrap_or(u32::MAX).max(1)
    }

    /// For [`Op::Decide`] in a session: the tag, the fingerprint, and the encoded reply to save.
    pub(crate) fn decided_reply(&self) -> Option<(SessionTag, u32, &'a [u8])> {
        let (tag, fingerprint) = SessionTag::decode(self.args().nth(2)?.try_into().ok()?);
        Some((tag, fingerprint, self.arg(3)))
    }

    /// For [`Op::Recall`]: the tag and the fingerprint of the command that it asks about.
    pub(crate) fn recalled_tag(&self) -> (SessionTag, u32) {
        SessionTag::decode(self.arg(1).try_into().expect("its length was checked by parse"))
    }
}

impl Op {
    /// Whether the reply is a list with the string of each key, or null.
    pub(crate) const fn lists_strings(self) -> bool {
        matches!(self, Self::MGet)
    }
}

impl Command {
    /// The entry of a write that its leader has admitted.
    #[inline(always)]
    pub(crate) fn for_log(&self) -> Payload {
        let shorter = (self.op() == Op::Apply).then(|| self.without_conditions()).flatten();
        shorter.unwrap_or_else(|| self.payload().clone())
    }

    /// `None` if the entry needs all its parts. Those of a holder name the buckets with its locks.
    #[inline(never)]
    fn without_conditions(&self) -> Option<Payload> {
        let view = self.view();
        if view.txn_id().is_some() || !view.parts().any(|it| it.is_spent_by_check()) {
            return None;
        }
        let mut args = SmallVec::<[&[u8]; 16]>::with_capacity(view.arg_count());
        args.push(view.arg(0));
        view.parts().filter(|it| !it.is_spent_by_check()).for_each(|it| args.push(it.bytes()));
        let entry = (args.len() > 1).then(|| Header::of(&view).encode(&args))?;
        let tagged = view.forward_tag().map(|tag| entry.view().with_forward_tag(tag));
        Some(tagged.unwrap_or(entry).payload)
    }

    /// Whether it [lists strings](Op::lists_strings) outside a session.
    pub(crate) fn lists_strings(&self) -> bool {
        self.op().lists_strings() && !self.has_tag()
    }

    /// Whether the command is a fetch that asks for the leader's log time. Only a leader that can
    /// stamp commands answers it, or a follower that has its read index from one.
    pub(crate) fn asks_for_log_time(&self) -> bool {
        self.op() == Op::Fetch && self.view().flags & (WITH_LOG_TIME | LOCAL) == WITH_LOG_TIME
    }

    /// The transaction of an [`Op::Renew`].
    #[inline]
    pub(crate) fn renewed(&self) -> Option<TransactionId> {
        (self.op() == Op::Renew).then(|| self.view().txn_id())?
    }

    /// Whether the command is a fetch for the replica on its sender's node.
    pub(crate) fn is_local_fetch(&self) -> bool {
        self.op() == Op::Fetch && self.view().flags & LOCAL != 0
    }
}

/// Whether an entry is a prepare that its coordinator has sent together with those of other shards.
#[inline]
pub(crate) fn is_one_of_several(entry: &[u8]) -> bool {
    matches!(entry, [op, flags, ..] if *op == Op::Prepare as u8 && flags & WAITS == 0)
}

/// The leader gives it its stamp, from which times to live count.
fn timed(op: Op, flags: u8, slot: SlotId) -> Header {
    Header { flags: flags | TIMED, ..Header::new(op, slot, WallMillis(0)) }
}

/// Encodes a command whose first argument is a transaction id, or empty.
fn with_txn_id<'a>(
    header: Header,
    txn_id: Option<TransactionId>,
    rest: impl Iterator<Item = &'a [u8]>,
) -> Command {
    let txn_id = txn_id.map(TransactionId::encode);
    let mut args = SmallVec::<[&[u8]; 16]>::with_capacity(1 + rest.size_hint().0);
    args.push(txn_id.as_ref().map_or(&[][..], |bytes| bytes));
    rest.for_each(|arg| args.push(arg));
    header.encode(&args)
}

/// Reads keys of one shard, with the values of the first `with_values`. It does not wait for the
/// locks of `holder`.
pub(crate) fn fetch(
    holder: Option<TransactionId>,
    flags: u8,
    keys: &[impl AsRef<[u8]>],
    with_values: usize,
) -> Command {
    stamped_fetch(0, holder, flags, keys, with_values)
}

/// As [`fetch`]; see [`CommandView::takes_previews`].
pub(crate) fn previewing_fetch(
    flags: u8,
    keys: &[impl AsRef<[u8]>],
    with_values: usize,
) -> Command {
    stamped_fetch(TAKES_PREVIEWS, None, flags, keys, with_values)
}

fn stamped_fetch(
    stamp: u64,
    holder: Option<TransactionId>,
    flags: u8,
    keys: &[impl AsRef<[u8]>],
    with_values: usize,
) -> Command {
    let header = Header::new(Op::Fetch, SlotId::of_key(keys[0].as_ref()), WallMillis(stamp));
    let header = header.with_flags(flags).with_counted_keys(with_values);
    with_txn_id(header, holder, keys.iter().map(AsRef::as_ref))
}

/// Has the leader execute commands at the Unix time `wall`, on a clone of this version of a key.
pub(crate) fn probe(
    key: &[u8],
    version: i64,
    (wall, seed): (u64, u64),
    commands: &[Command],
) -> Command {
    let (version, seed) = (version.to_le_bytes(), seed.to_le_bytes());
    let commands = commands.iter().map(|command| command.payload().bytes());
    let args: Vec<_> = [key, &version, &seed].into_iter().chain(commands).collect();
    Header::new(Op::Probe, SlotId::of_key(key), WallMillis(wall)).encode(&args)
}

/// Asks for the saved reply to a command of a session whose first key is `key`.
pub(crate) fn recall(key: &[u8], tag: SessionTag, fingerprint: u32) -> Command {
    Header::new(Op::Recall, SlotId::of_key(key), WallMillis(0))
        .encode(&[key, &tag.encode(fingerprint)])
}

/// The part that asks for a version of a key: 0 for none, or that of an unbroken absence. Its stamp
/// is the `TIME` of its script in microseconds, if that has asked.
pub(crate) fn condition(key: &[u8], version: i64, told_us: u64) -> Command {
    Header::new(Op::Unchanged, SlotId::of_key(key), WallMillis(told_us))
        .encode(&[key, &version.to_le_bytes()])
}

/// The part that locks a key, whatever it holds.
pub(crate) fn lock(key: &[u8]) -> Command {
    lock_at(key, 0)
}

/// The same, with the stamp of a [`condition`].
pub(crate) fn lock_at(key: &[u8], told_us: u64) -> Command {
    Header::new(Op::Exists, SlotId::of_key(key), WallMillis(told_us))
        .with_flags(HIDES)
        .encode(&[key])
}

/// Its answer is a [`Vote`].
pub(crate) fn apply(holder: Option<TransactionId>, flags: u8, parts: &[Command]) -> Command {
    let bytes = parts.iter().map(|part| part.payload().bytes());
    with_txn_id(timed(Op::Apply, flags, parts[0].slot()), holder, bytes)
}

/// Its answer is a [`Vote`].
pub(crate) fn prepare(txn_id: TransactionId, flags: u8, parts: &[Command]) -> Command {
    let bytes = parts.iter().map(|part| part.payload().bytes());
    with_txn_id(timed(Op::Prepare, flags, parts[0].slot()), Some(txn_id), bytes)
}

/// Its answer is a [`Vote`]. A part must be in the bucket of `witness`, which keeps `named`.
pub(crate) fn final_prepare(
    txn_id: TransactionId,
    flags: u8,
    (witness, named): (SlotId, &[SlotId]),
    parts: &[Command],
) -> Command {
    let head = txn_id.with_slots(named);
    let mut args = SmallVec::<[&[u8]; 16]>::with_capacity(1 + parts.len());
    args.push(&head);
    parts.iter().for_each(|part| args.push(part.payload().bytes()));
    timed(Op::Prepare, flags, witness).encode(&args)
}

/// Its answer is a [`Vote`]. `parts` are encoded commands, and `slot` is that of the first.
pub(crate) fn stage<'a>(
    txn_id: TransactionId,
    (piece, flags): (u32, u8),
    slot: SlotId,
    parts: impl Iterator<Item = &'a [u8]>,
) -> Command {
    let (id, piece) = (txn_id.encode(), i64::from(piece).to_le_bytes());
    let mut args = vec![&id[..], &piece];
    parts.for_each(|part| args.push(part));
    Header::new(Op::Stage, slot, WallMillis(0)).with_flags(flags).encode(&args)
}

/// It is answered when it is applied.
pub(crate) fn finish_piece(txn_id: TransactionId, slot: SlotId, piece: u32) -> Command {
    timed(Op::FinishPiece, 0, slot).encode(&[&txn_id.encode(), &i64::from(piece).to_le_bytes()])
}

/// Keeps the leader of the shard of `slot` from taking a transaction for abandoned.
pub(crate) fn renew(txn_id: TransactionId, slot: SlotId) -> Command {
    Header::new(Op::Renew, slot, WallMillis(0)).encode(&[&txn_id.encode()])
}

/// Asks for the rows of this version of a key, from a rank on.
pub(crate) fn rows(key: &[u8], version: i64, rank: usize) -> Command {
    let (version, rank) = (version.to_le_bytes(), (rank as u64).to_le_bytes());
    Header::new(Op::Rows, SlotId::of_key(key), WallMillis(0)).encode(&[key, &version, &rank])
}

/// Commits. `participants` names the shards that are to be told; `saved` is the tag of the
/// transaction, its fingerprint and its encoded reply. The answer is a [`Verdict`].
pub(crate) fn commit(
    txn_id: TransactionId,
    participants: &[SlotId],
    saved: Option<(SessionTag, u32, &[u8])>,
) -> Command {
    let header = timed(Op::Decide, COMMIT, txn_id.decider);
    let (txn_id, participants) = (txn_id.encode(), encode_slots(participants));
    match saved {
        Some((tag, fingerprint, reply)) => {
            header.encode(&[&txn_id, &participants, &tag.encode(fingerprint), reply])
        }
        None => header.encode(&[&txn_id, &participants]),
    }
}

/// Has the bucket of `slot` abort, unless it has a commit or a final prepare of the transaction.
/// The answer is a [`Verdict`].
pub(crate) fn inquire(txn_id: TransactionId, slot: SlotId) -> Command {
    timed(Op::Decide, 0, slot).encode(&[&txn_id.encode(), &[]])
}

/// Aborts, unless the deciding bucket has the commit. The answer is a [`Verdict`].
pub(crate) fn withdraw(txn_id: TransactionId) -> Command {
    timed(Op::Decide, WITHDRAWS, txn_id.decider).encode(&[&txn_id.encode(), &[]])
}

/// Tells the shard of `slot` the outcome.
pub(crate) fn finish(txn_id: TransactionId, slot: SlotId, is_committed: bool) -> Command {
    timed(Op::Finish, u8::from(is_committed) * COMMIT, slot).encode(&[&txn_id.encode()])
}

/// Drops decisions of one shard, each from the bucket of its slot.
pub(crate) fn forget(decisions: &[(TransactionId, SlotId)], flags: u8) -> Command {
    let header = Header { flags, ..Header::new(Op::Forget, decisions[0].1, WallMillis(0)) };
    let encode = |&(txn_id, keeper): &(TransactionId, SlotId)| {
        txn_id.with_slots(Some(keeper).filter(|&it| it != txn_id.decider).as_slice())
    };
    let args: Vec<_> = decisions.iter().map(encode).collect();
    header.encode(&args.iter().map(|it| &it[..]).collect::<Vec<_>>())
}

/// A participant's vote on [`Op::Apply`] or [`Op::Prepare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Vote {
    /// The entry is committed.
    Yes,
    /// It was not appended. Another attempt may pass, with a number above `floor`.
    No { floor: u64 },
    /// The same for a final prepare that is in the log, but that its witness has not taken.
    Late { floor: u64 },
}

impl Vote {
    pub(crate) fn into_reply(self) -> Reply {
        match self {
            Self::Yes => Reply::OK,
            Self::No { floor } => Reply::Integer(floor.cast_signed()),
            Self::Late { floor } => Reply::Array(vec![Reply::Integer(floor.cast_signed())]),
        }
    }

    /// Fails with the reply itself if that is no vote.
    pub(crate) fn parse(reply: Reply) -> Result<Self, Reply> {
        match reply {
            Reply::Status("OK") => Ok(Self::Yes),
            Reply::Integer(floor) => Ok(Self::No { floor: floor.cast_unsigned() }),
            Reply::Array(ref list) => match list[..] {
                [Reply::Integer(floor)] => Ok(Self::Late { floor: floor.cast_unsigned() }),
                _ => Err(reply),
            },
            other => Err(other),
        }
    }
}

/// A bucket's reply to [`Op::Decide`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Verdict {
    Committed,
    Aborted,
    /// It is aborted, or all its participants have applied the commit long ago.
    Forgotten,
    /// The bucket has a final prepare, and no outcome.
    Prepared,
    /// It is aborted, because its session has this answer to it.
    Answered(Reply),
}

impl Verdict {
    pub(crate) fn into_reply(self) -> Reply {
        match self {
            Self::Aborted => Reply::Integer(0),
            Self::Committed => Reply::Integer(1),
            Self::Forgotten => Reply::Integer(2),
            Self::Prepared => Reply::Integer(3),
            Self::Answered(reply) => Reply::Array(vec![reply]),
        }
    }

    /// Fails with the reply itself if that is no verdict.
    pub(crate) fn parse(reply: Reply) -> Result<Self, Reply> {
        match reply {
            Reply::Integer(0) => Ok(Self::Aborted),
            Reply::Integer(1) => Ok(Self::Committed),
            Reply::Integer(2) => Ok(Self::Forgotten),
            Reply::Integer(3) => Ok(Self::Prepared),
            Reply::Array(mut replies) if replies.len() == 1 => {
                Ok(Self::Answered(replies.remove(0)))
            }
            other => Err(other),
        }
    }
}
