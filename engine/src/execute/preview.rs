//! A *preview* is a locked key as the known outcome of its transaction will leave it
//! (`docs/internals/shared-syncs.md`).
//!
//! The index of the outcome is not committed, and may go to another entry. So the version of a
//! changed key is the index of the prepare, which no stored key has.

use coracle_raft::LogIndex;

use crate::command::encoding::{CommandView, Op};
use crate::command::flags::splice;
use crate::execute::two_phase::{expiry_after, is_change};
use crate::execute::version;
use crate::store::collection::{Collection, Garbage};
use crate::store::{Bucket, Item, Kind, LogClock, Pair, Prepared};

/// Parts and bytes of a bucket's share in a prepare, which each preview goes through.
const PARTS_MAX: usize = 64;
const BYTES_MAX: usize = 64 << 10;

/// The keys of a fetch that are previewed, by their positions.
pub(crate) type Previews = Vec<(usize, Option<Item>)>;

/// What is known about the end of a transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outcome {
    Abort,
    /// With the log clock of its entry, if that is known.
    Commit(Option<LogClock>),
}

pub(crate) enum Preview<'a> {
    /// As it is stored, or missing.
    Plain(Option<&'a Item>),
    Changed {
        old: Option<&'a Item>,
        part: CommandView<'a>,
        version: LogIndex,
        expires_at: u64,
    },
}

impl<'a> Preview<'a> {
    /// `None` if the key has to be waited for, as one that has expired does.
    pub(crate) fn of(
        key: &[u8],
        bucket: &'a Bucket,
        prepared: &'a Prepared,
        outcome: Outcome,
        now: LogClock,
    ) -> Option<Self> {
        let (old, prepare) = (bucket.peek(key), prepared.command.view());
        if old.is_some_and(|it| it.is_expired(now))
            || prepare.arg_count() > PARTS_MAX
            || prepare.bytes().len() > BYTES_MAX
        {
            return None;
        }
        let mut changes = prepare.parts().filter(|part| is_change(part) && part.key() == key);
        let (Outcome::Commit(clock), Some(part)) = (outcome, changes.next()) else {
            return Some(Self::Plain(old));
        };
        if changes.next().is_some() {
            return None;
        } else if part.op == Op::Del {
            return Some(Self::Plain(None));
        }
        // A time to live begins with the outcome.
        let clock = clock.or_else(|| part.time_to_live().is_none().then_some(now))?;
        let expires_at = expiry_after(&part, bucket, key, clock).filter(|&at| !now.is_past(at))?;
        Some(Self::Changed { old, part, version: prepared.index, expires_at })
    }

    /// As a condition names it.
    pub(crate) fn version(&self) -> i64 {
        match self {
            Self::Plain(item) => version(*item),
            Self::Changed { version, .. } => version.get().cast_signed(),
        }
    }

    /// The key, or the lack of it. `None` if the changes cannot be made on a copy.
    pub(crate) fn into_item(self) -> Option<Option<Item>> {
        let (old, part, version, expires_at) = match self {
            Self::Plain(item) => return Some(item.cloned()),
            Self::Changed { old, part, version, expires_at } => (old, part, version, expires_at),
        };
        let pair = match part.op {
            Op::Set => Pair::of_string(part.key(), part.arg(1)),
            Op::Splice => {
                let kind = Kind::from_code(part.flags & splice::KIND)?;
                let is_of_kind =
                    |it: &&Item| it.value().collection().is_some_and(|it| it.kind() == kind);
                let mut item = match part.flags & splice::REPLACES {
                    0 => old.filter(is_of_kind)?.clone(),
                    _ => Item::of_collection(part.key(), Collection::new(kind), version),
                };
                item.edit(version, &mut Garbage::default(), None, |rows| rows.replay(part.arg(1)));
                (!item.is_emptied()).then_some(item.pair)?
            }
            // A value in the log is found by its version.
            _ => old.filter(|it| it.value().located().is_none())?.pair.clone(),
        };
        Some(Some(Item { pair, version, expires_at, checksum: 0 }))
    }
}
