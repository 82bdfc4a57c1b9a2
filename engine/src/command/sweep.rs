//! The entry by which a leader removes expired fields (`docs/internals/field-expiry.md`).

use crate::command::Command;
use crate::command::encoding::{Header, Op};
use crate::{SlotId, WallMillis};

/// Removes up to `count` fields whose time is not after `time_ms`, from hashes of one bucket.
/// `None` without any. `flags` may have [`HIDES`](crate::command::flags::HIDES).
pub(crate) fn sweep_of<'a>(
    time_ms: u64,
    (count, flags): (usize, u8),
    hashes: impl Iterator<Item = &'a [u8]>,
) -> Option<Command> {
    let (time_ms, count) = (time_ms.to_le_bytes(), (count as u64).to_le_bytes());
    let mut args = vec![&time_ms[..], &count];
    hashes.for_each(|key| args.push(key));
    let header = Header::new(Op::ExpireFields, SlotId::of_key(args.get(2)?), WallMillis(0));
    Some(header.with_flags(flags).encode(&args))
}
