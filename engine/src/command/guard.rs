//! The requests and replies of guards (`docs/internals/guards.md`).

use coracle_raft::Payload;

use crate::command::Command;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::transaction_id::{TRANSACTION_ID_BYTES, TransactionId};
use crate::{Reply, SlotId, WallMillis};

/// Ticks between two requests for a guard, and the longest that a leader keeps one in line.
pub(crate) const KEEP_TICKS: u64 = 8;

/// The same for a shard in which it neither waits, holds nor has notes.
pub(crate) const QUIET_TICKS: u64 = 16 * KEEP_TICKS;

/// What a leader is to do with a guard. [`Op::Guard`] has it in its flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Step {
    /// Begins it, or gives it more filters. Like any read of the keyspace, it waits for locks.
    #[default]
    Open,
    /// Changes nothing.
    Keep,
    /// Waits in line until it may close the barrier, at which new transactions wait.
    Queue,
    /// The same, and then waits until no transaction is open.
    Drain,
    /// Also holds the plain writes on its keys, and waits until earlier ones are applied.
    Hold,
    /// Opens the barrier, and tells whether a transaction or a flush may be changing its keys.
    Check,
    End,
}

/// Names a guard: a random number of its core, and a count.
pub(crate) type GuardName = [u64; 2];

/// A decoded [`Op::Guard`].
#[derive(Debug, Default)]
pub(crate) struct Request {
    pub(crate) step: Step,
    pub(crate) name: GuardName,
    /// Counts up. A leader ignores requests that later ones have overtaken.
    pub(crate) round: u64,
    /// That of the last [`Status`]; 0 before the first.
    pub(crate) instance: u64,
    /// Bytes of notes that have arrived.
    pub(crate) received: u64,
    /// The transaction of the guarded command.
    pub(crate) own: Option<TransactionId>,
    /// Other transactions that pass the barrier, because they are open in some shard. Sorted.
    pub(crate) passing: Vec<TransactionId>,
    /// Only for [`Step::Open`]. Each is an [`Op::Keys`], an [`Op::Size`] or an [`Op::Flush`].
    pub(crate) filters: Vec<Command>,
}

/// A leader's reply. One that does not have the guard replies null.
#[derive(Debug, Default)]
pub(crate) struct Status {
    /// Differs each time that a leader of the shard begins a guard.
    pub(crate) instance: u64,
    /// The step has reached its aim.
    pub(crate) is_done: bool,
    /// How often its keys have changed, other than by expiry.
    pub(crate) changes: u64,
    /// The transactions that a drain waits for.
    pub(crate) open: Vec<TransactionId>,
    /// For each filter that is an [`Op::Size`], the keys in its database.
    pub(crate) sizes: Vec<u64>,
    /// The encoded notes behind those that have arrived.
    pub(crate) notes: Vec<u8>,
}

/// What has become of keys that match a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Note<'a> {
    /// A name, and whether it is to be listed.
    Key(&'a [u8], bool),
    /// The keys of the slots `lo..hi` are gone.
    Flush([u16; 2]),
}

impl Step {
    pub(crate) fn of(view: &CommandView<'_>) -> Option<Self> {
        [Self::Open, Self::Keep, Self::Queue, Self::Drain, Self::Hold, Self::Check, Self::End]
            .into_iter()
            .find(|&step| step as u8 == view.flags)
    }
}

impl Request {
    pub(crate) fn encode(&self, slot: SlotId) -> Command {
        let numbers = [self.name[0], self.name[1], self.round, self.instance, self.received];
        let fixed = [pack(&numbers), pack_ids(self.own.as_slice()), pack_ids(&self.passing)];
        let filters = self.filters.iter().map(|it| it.payload().bytes());
        let args: Vec<_> = fixed.iter().map(Vec::as_slice).chain(filters).collect();
        Header::new(Op::Guard, slot, WallMillis(0)).with_flags(self.step as u8).encode(&args)
    }

    pub(crate) fn decode(view: &CommandView<'_>) -> Option<Self> {
        let [core, count, round, instance, received] = unpack(view.arg(0)).try_into().ok()?;
        let filter = |bytes: &[u8]| Command::parse(Payload::new(bytes, coracle_crc::crc32c(bytes)));
        Some(Self {
            step: Step::of(view)?,
            name: [core, count],
            round,
            instance,
            received,
            own: TransactionId::decode(view.arg(1)),
            passing: unpack_ids(view.arg(2))?,
            filters: view.args().skip(3).map(filter).collect::<Option<_>>()?,
        })
    }
}

impl Status {
    pub(crate) fn into_reply(self) -> Reply {
        let numbers = pack(&[self.instance, self.is_done.into(), self.changes]);
        let fields = [numbers, pack_ids(&self.open), pack(&self.sizes), self.notes];
        Reply::Array(fields.map(Reply::Bulk).into())
    }

    pub(crate) fn parse(reply: Reply) -> Option<Self> {
        let Reply::Array(fields) = reply else { return None };
        let mut fields = fields.into_iter();
        let mut next = || if let Reply::Bulk(bytes) = fields.next()? { Some(bytes) } else { None };
        let [instance, is_done, changes] = unpack(&next()?).try_into().ok()?;
        let (open, sizes, notes) = (unpack_ids(&next()?)?, unpack(&next()?), next()?);
        Some(Self { instance, is_done: is_done != 0, changes, open, sizes, notes })
    }
}

impl<'a> Note<'a> {
    /// Appends the position of its filter, its kind, and the slots or the name with its length.
    pub(crate) fn encode(self, filter: u16, out: &mut Vec<u8>) {
        out.extend(filter.to_le_bytes());
        match self {
            Self::Key(name, is_listed) => {
                out.push(is_listed.into());
                out.extend((name.len() as u32).to_le_bytes());
                out.extend_from_slice(name);
            }
            Self::Flush(slots) => {
                out.push(2);
                out.extend(slots.map(u16::to_le_bytes).as_flattened());
            }
        }
    }

    /// Takes a note and the position of its filter from the front of untrusted bytes.
    pub(crate) fn decode(bytes: &mut &'a [u8]) -> Option<(usize, Self)> {
        let [low, high, kind, a, b, c, d] = *bytes.split_off(..7)? else { return None };
        let note = match kind {
            2 => Self::Flush([[a, b], [c, d]].map(u16::from_le_bytes)),
            _ => Self::Key(bytes.split_off(..u32::from_le_bytes([a, b, c, d]) as usize)?, kind > 0),
        };
        Some((u16::from_le_bytes([low, high]).into(), note))
    }
}

fn pack(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

fn unpack(bytes: &[u8]) -> Vec<u64> {
    bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()
}

fn pack_ids(txn_ids: &[TransactionId]) -> Vec<u8> {
    txn_ids.iter().flat_map(|txn_id| txn_id.encode()).collect()
}

fn unpack_ids(bytes: &[u8]) -> Option<Vec<TransactionId>> {
    bytes.chunks(TRANSACTION_ID_BYTES).map(TransactionId::decode).collect()
}
