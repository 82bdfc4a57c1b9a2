//! How a command is written into the log and between nodes.
//!
//! Layout, little-endian: op u8, flags u8, slot u16, argument count u32, stamp u64, expiry i64,
//! then each argument as length u32 and bytes. Only a [`SessionTag`] may follow the last one.

use std::sync::Arc;

use std::ops::Range;

use coracle_raft::Payload;

use crate::command::field::{self, Action};
pub(crate) use crate::command::op::Op;
use crate::command::tag::{SessionTag, TAG_BYTES};
use crate::command::ticket::{Ticket, decode_slots};
use crate::command::{Access, Command, VALUE_BYTES_MAX};
use crate::{FeatureLevel, SlotId, WallMillis};

/// Bytes before the first argument.
pub(crate) const HEADER_BYTES: usize = 24;

/// Flag of every command that depends on its stamp, so that the leader gives it its own: log time,
/// if there is any. Such an expiry was given as a time to live, which is the expiry less the stamp,
/// and moves with it. For nodes that do not know the flag it is a Unix time.
pub(crate) const TIMED: u8 = 1 << 7;

/// Flag of a write that ends with a [`SessionTag`]. [`View::flags`] leaves it out.
pub(super) const TAGGED: u8 = 1 << 6;

/// Flags of [`Op::Set`].
pub(crate) mod set {
    /// Only if the key does not exist.
    pub(crate) const NX: u8 = 1;
    /// Only if the key exists.
    pub(crate) const XX: u8 = 2;
    /// Reply with the previous value.
    pub(crate) const GET: u8 = 4;
    /// Keep the time to live.
    pub(crate) const KEEP_TTL: u8 = 8;
    /// Reply with 1 or 0 (`SETNX`).
    pub(crate) const COUNT: u8 = 16;
    /// Reply with `BUSYKEY` if the key exists (`RESTORE`).
    pub(crate) const BUSY: u8 = 32;
}

/// Flags of [`Op::Expire`].
pub(crate) mod expire {
    /// Only if the key has no expiry.
    pub(crate) const NX: u8 = 1;
    /// Only if the key has an expiry.
    pub(crate) const XX: u8 = 2;
    /// Only if the new expiry is later.
    pub(crate) const GT: u8 = 4;
    /// Only if the new expiry is earlier.
    pub(crate) const LT: u8 = 8;
}

/// Flags of [`Op::GetEx`].
pub(crate) mod getex {
    /// Take the expiry away.
    pub(crate) const PERSIST: u8 = 1;
    /// Leave the expiry as it is. Only in a session, which saves the reply.
    pub(crate) const KEEP: u8 = 2;
}

/// Flags of [`Op::Scan`].
pub(crate) mod scan {
    /// No key can be meant: of another type than there is.
    pub(crate) const NOTHING: u8 = 1;
}

/// Flags of [`Op::Ttl`].
pub(crate) mod ttl {
    /// In milliseconds instead of seconds.
    pub(crate) const MILLIS: u8 = 1;
    /// As Unix time instead of what remains.
    pub(crate) const ABSOLUTE: u8 = 2;
}

/// What stands before the arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub(crate) op: Op,
    pub(crate) flags: u8,
    pub(crate) slot: SlotId,
    pub(crate) at: WallMillis,
    pub(crate) expires_at: i64,
    pub(crate) tag: Option<SessionTag>,
}

impl Header {
    pub(crate) const fn new(op: Op, slot: SlotId, at: WallMillis) -> Self {
        Self { op, flags: 0, slot, at, expires_at: 0, tag: None }
    }

    /// Encodes a command, straight into the allocation of its payload.
    pub(crate) fn encode(self, args: &[&[u8]]) -> Command {
        let tag_bytes = if self.tag.is_some() { TAG_BYTES } else { 0 };
        let size = HEADER_BYTES + tag_bytes + args.iter().map(|arg| 4 + arg.len()).sum::<usize>();
        let mut shared: Arc<[u8]> = std::iter::repeat_n(0, size).collect();
        let bytes = Arc::make_mut(&mut shared);
        let (command, end) = bytes.split_at_mut(size - tag_bytes);
        self.write(args, command);
        if let Some(tag) = self.tag {
            let fingerprint = View::of_checked(command, self.op, self.slot).fingerprint(0);
            end.copy_from_slice(&tag.encode(fingerprint));
            command[1] |= TAGGED;
        }
        let checksum = crc32c::crc32c(bytes);
        Command { payload: Payload::new(shared, checksum), slot: self.slot, op: self.op }
    }

    /// Fills `bytes`, which has exactly the right length.
    fn write(self, args: &[&[u8]], mut bytes: &mut [u8]) {
        let mut put = |part: &[u8]| {
            let (room, rest) = std::mem::take(&mut bytes).split_at_mut(part.len());
            room.copy_from_slice(part);
            bytes = rest;
        };
        put(&[self.op as u8, self.flags]);
        put(&self.slot.get().to_le_bytes());
        put(&narrow(args.len()).to_le_bytes());
        put(&self.at.0.to_le_bytes());
        put(&self.expires_at.to_le_bytes());
        for arg in args {
            put(&narrow(arg.len()).to_le_bytes());
            put(arg);
        }
        assert!(bytes.is_empty(), "{} bytes too many were made room for", bytes.len());
    }
}

/// The same command with another stamp; a time to live stays as long as it is. Costs a copy.
pub(crate) fn restamped(command: &Command, at: u64) -> Command {
    let bytes = with_stamp(command.payload().bytes(), at);
    let checksum = crc32c::crc32c(&bytes);
    Command { payload: Payload::new(bytes, checksum), ..command.clone() }
}

/// The same, encoded.
pub(crate) fn with_stamp(bytes: &[u8], at: u64) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let starts: Vec<usize> = match op_of(&bytes).filter(|op| op.has_parts()) {
        Some(_) => {
            View::parse(&bytes).map_or(vec![], |it| it.part_ranges().map(|at| at.0).collect())
        }
        None => vec![],
    };
    restamp(&mut bytes, at);
    starts.into_iter().for_each(|start| restamp(&mut bytes[start..], at));
    bytes
}

/// Gives one command another stamp where it is.
fn restamp(bytes: &mut [u8], at: u64) {
    let Some(header) = bytes.first_chunk_mut::<HEADER_BYTES>() else { return };
    let word = |range: Range<usize>| header[range].try_into().map_or(0, u64::from_le_bytes);
    let (stamp, expires_at) = (word(8..16), word(16..24));
    if header[1] & TIMED != 0 && expires_at != 0 {
        let left = expires_at.cast_signed().saturating_sub_unsigned(stamp);
        let moved = left.saturating_add_unsigned(at);
        header[16..24].copy_from_slice(&moved.to_le_bytes());
    }
    header[8..16].copy_from_slice(&at.to_le_bytes());
}

/// The operation of an encoded command, nothing else of which is looked at.
pub(crate) fn op_of(bytes: &[u8]) -> Option<Op> {
    Op::from_code(*bytes.first()?)
}

/// Whether a coordinator's command has the ticket and the other arguments that it needs.
fn has_ticket_args(view: &View<'_>) -> bool {
    let is_ticket = |bytes| Ticket::decode(bytes).is_some();
    match view.op {
        Op::Fetch | Op::Apply => view.arg(0).is_empty() || is_ticket(view.arg(0)),
        Op::Decide => {
            let count = view.arg_count();
            is_ticket(view.arg(0))
                && decode_slots(view.arg(1)).is_some()
                && (count == 2 || (count == 4 && view.arg(2).len() == TAG_BYTES))
        }
        Op::Forget => view.args().all(is_ticket),
        _ => is_ticket(view.arg(0)),
    }
}

fn narrow(n: usize) -> u32 {
    u32::try_from(n).expect("commands are limited to far below 4 GiB")
}

/// An encoded command, checked and ready to be executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    pub(crate) op: Op,
    pub(crate) flags: u8,
    pub(crate) slot: SlotId,
    pub(crate) at: WallMillis,
    pub(crate) expires_at: i64,
    count: u32,
    bytes: &'a [u8],
}

impl<'a> View<'a> {
    /// Bytes of a command with two arguments beside these.
    pub(crate) const AROUND_PAIR: usize = HEADER_BYTES + 8;

    /// Argument `n` of a command as a range of its encoding; `None` if there is none.
    pub(crate) fn find(bytes: &[u8], n: usize) -> Option<(usize, usize)> {
        let mut start = HEADER_BYTES;
        for arg in 0.. {
            let len = bytes.get(start..)?.first_chunk::<4>()?;
            let (first, end) = (start + 4, start + 4 + u32::from_le_bytes(*len) as usize);
            if arg == n {
                return (end <= bytes.len()).then_some((first, end));
            }
            start = end;
        }
        None
    }

    /// Checks the whole encoding: `None` if any part of it is not as [`Header::encode`] makes it.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let view = Self::parse_one(bytes)?;
        let part = |(start, end)| Self::parse_one(&bytes[start..end]);
        let is_part = |range| part(range).is_some_and(|part| part.op.is_part());
        (!view.op.has_parts() || view.part_ranges().all(is_part)).then_some(view)
    }

    /// The same for bytes that have passed [`View::parse`], which found this operation and slot.
    /// Every command is looked at many times on its way, so nothing is checked again.
    #[inline]
    pub(super) fn of_checked(bytes: &'a [u8], op: Op, slot: SlotId) -> Self {
        let header = bytes.first_chunk::<HEADER_BYTES>().expect("the bytes were checked before");
        let word = |number: usize| u64::from_le_bytes(header.as_chunks().0[number]);
        Self {
            op,
            flags: header[1] & !TAGGED,
            slot,
            at: WallMillis(word(1)),
            expires_at: word(2).cast_signed(),
            count: u32::from_le_bytes(header.as_chunks().0[1]),
            bytes,
        }
    }

    fn header(bytes: &'a [u8]) -> Option<Self> {
        let header = bytes.first_chunk::<HEADER_BYTES>()?;
        let op = Op::from_code(header[0])?;
        let slot = SlotId::of_command(u16::from_le_bytes([header[2], header[3]]))?;
        let view = Self::of_checked(bytes, op, slot);
        let ((min, max), count) = (op.arity(), view.count);
        let has_pairs = op.key_step() != 2 || count.is_multiple_of(2);
        ((min..=max).contains(&count) && has_pairs).then_some(view)
    }

    /// As [`View::parse`], but takes arguments that are commands as they are.
    fn parse_one(bytes: &'a [u8]) -> Option<Self> {
        let view = Self::header(bytes)?;
        let mut rest = &bytes[HEADER_BYTES..];
        for _ in 0..view.count {
            let (len, tail) = rest.split_first_chunk::<4>()?;
            rest = tail.get(u32::from_le_bytes(*len) as usize..)?;
        }
        let numbers_fit = match view.op {
            Op::IncrBy | Op::NewClient => view.arg(1).len() == 8,
            Op::GetRange | Op::BitCount | Op::BitPos => {
                view.arg(1).len() == 8 && view.arg(2).len() == 8
            }
            Op::BitField | Op::BitFieldRead => field::are_fields(view.arg(1), VALUE_BYTES_MAX),
            Op::Lcs => view.arg(2).len() == 8,
            Op::SetRange | Op::Unchanged => view.arg(1).len() == 8,
            Op::Scan | Op::Wait => view.arg(0).len() == 8 && view.arg(1).len() == 8,
            Op::RandomKey | Op::Holders => view.arg(0).len() == 8,
            Op::Recall => view.arg(1).len() == TAG_BYTES,
            op if op.is_two_phase() || op == Op::Fetch => has_ticket_args(&view),
            _ => true,
        };
        let tag_bytes = if view.has_tag() { TAG_BYTES } else { 0 };
        (rest.len() == tag_bytes && numbers_fit).then_some(view)
    }

    const fn has_tag(&self) -> bool {
        self.bytes[1] & TAGGED != 0
    }

    /// Its place in a session, and its fingerprint.
    pub(crate) fn tag(&self) -> Option<(SessionTag, u32)> {
        self.bytes.last_chunk().filter(|_| self.has_tag()).map(SessionTag::decode)
    }

    /// A checksum of what a retry has in common with the first attempt: neither stamps nor the
    /// versions of watched keys.
    fn fingerprint(&self, before: u32) -> u32 {
        if self.op == Op::Exec {
            let parts = self.parts().filter(|part| part.op != Op::Unchanged);
            return parts.fold(!before, |sum, part| part.fingerprint(sum));
        }
        let mut head = [0; 16];
        head[..8].copy_from_slice(&self.bytes[..8]);
        head[8..].copy_from_slice(&self.time_to_live().unwrap_or(self.expires_at).to_le_bytes());
        crc32c::crc32c_append(crc32c::crc32c_append(before, &head), &self.bytes[HEADER_BYTES..])
    }

    /// Arguments as ranges of the encoding.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (usize, usize)> + use<'a> {
        let bytes = self.bytes;
        let mut next = HEADER_BYTES;
        (0..self.count).map(move |_| {
            let len = bytes[next..].first_chunk::<4>().expect("lengths were checked by parse");
            let start = next + 4;
            next = start + u32::from_le_bytes(*len) as usize;
            (start, next)
        })
    }

    /// Argument `n` as a range of the encoding.
    pub(crate) fn range(&self, n: usize) -> (usize, usize) {
        self.ranges().nth(n).expect("the argument count was checked by parse")
    }

    /// The whole encoding.
    pub(crate) const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// How many arguments there are.
    pub(crate) const fn arg_count(&self) -> usize {
        self.count as usize
    }

    /// Argument `n`.
    pub(crate) fn arg(&self, n: usize) -> &'a [u8] {
        let (start, end) = self.range(n);
        &self.bytes[start..end]
    }

    /// The first argument.
    pub(crate) fn key(&self) -> &'a [u8] {
        self.arg(0)
    }

    /// The commands that it is made of; none if it is one itself.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Self> + use<'a> {
        let bytes = self.bytes;
        let part = move |(start, end)| Self::parse_one(&bytes[start..end]);
        self.part_ranges().map(move |range| part(range).expect("checked by parse"))
    }

    fn part_ranges(&self) -> impl Iterator<Item = (usize, usize)> + use<'a> {
        let count = if self.op.has_parts() { usize::MAX } else { 0 };
        self.ranges().take(count).skip(self.op.leading_args())
    }

    /// Its parts, or itself if it has none.
    pub(crate) fn steps(&self) -> impl Iterator<Item = Self> + use<'a> {
        (!self.op.has_parts()).then_some(*self).into_iter().chain(self.parts())
    }

    /// All arguments.
    pub(crate) fn args(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let bytes = self.bytes;
        self.ranges().map(move |(start, end)| &bytes[start..end])
    }

    /// Whether it, or one of its parts, is only for a coordinator.
    pub(crate) fn needs_coordinator(&self) -> bool {
        self.steps().any(|step| step.op.needs_coordinator())
    }

    /// For a command without parts: whether the values of its keys matter.
    pub(crate) fn needs_values(&self) -> bool {
        self.op.needs_values() || self.returns_values()
    }

    /// Whether it, or one of its parts, can change a key.
    pub(crate) fn may_write(&self) -> bool {
        self.steps().any(|step| match step.op {
            Op::Script => !step.script().is_read_only,
            op => op.access() == Access::Write,
        })
    }

    /// Whether the reply has values of its keys in it.
    pub(crate) fn returns_values(&self) -> bool {
        match self.op {
            Op::Get | Op::MGet | Op::GetRange | Op::GetDel | Op::GetEx | Op::Dump => true,
            Op::Fetch => self.expires_at > 0,
            Op::Set => self.flags & set::GET != 0,
            _ => self.parts().any(|part| part.returns_values()),
        }
    }

    /// Whether applying it can make the store larger.
    pub(crate) fn adds_memory(&self) -> bool {
        self.op.adds_memory() || self.parts().any(|part| part.op.adds_memory())
    }

    /// How long a value must be for a command that writes at fixed places; 0 for any other.
    pub(crate) fn written_end(&self) -> usize {
        match self.op {
            Op::SetRange => usize::try_from(self.number(1)).unwrap_or(0) + self.arg(2).len(),
            Op::BitField => {
                let writes = field::fields(self.arg(1)).filter(|field| field.action != Action::Get);
                writes.map(|field| field.end_bytes()).max().unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// The feature level from which all nodes know it and its parts.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self.op {
            _ if self.has_tag() => FeatureLevel::V1,
            Op::Set if self.flags & set::BUSY != 0 => FeatureLevel::V1,
            Op::BitField | Op::Describe | Op::NewClient => FeatureLevel::V1,
            op if op.is_derived() => FeatureLevel::V1,
            _ => self.parts().map(|part| part.level()).max().unwrap_or(FeatureLevel::V0),
        }
    }

    /// Milliseconds that a key is to live, if the expiry was given like that.
    pub(crate) const fn time_to_live(&self) -> Option<i64> {
        let left = self.expires_at.saturating_sub_unsigned(self.at.0);
        if self.flags & TIMED != 0 { Some(left) } else { None }
    }

    /// Argument `n` as a number.
    pub(crate) fn number(&self, n: usize) -> i64 {
        let bytes = self.arg(n).try_into().expect("numbers were checked by parse");
        i64::from_le_bytes(bytes)
    }

    /// Every key.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.own_keys().chain(self.parts().flat_map(|part| part.own_keys()))
    }

    /// The first of [`View::keys`]. Most commands have one key, and need no search for it.
    #[inline]
    pub(crate) fn first_key(&self) -> Option<&'a [u8]> {
        if self.op.is_multi_key() || self.op.spans_group() || self.op.is_two_phase() {
            return self.keys().next();
        }
        self.args().next()
    }

    /// The keys among its own arguments.
    fn own_keys(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (step, take) = match self.op.key_step() {
            0 if self.op.spans_group() || self.op.has_parts() || self.op.is_two_phase() => (1, 0),
            0 => (1, 1),
            _ if self.op == Op::Script => (1, self.counted_keys()),
            _ if self.op == Op::Lcs => (1, 2),
            step => (step, usize::MAX),
        };
        self.args().skip(self.op.leading_args()).step_by(step).take(take)
    }

    /// For [`Op::Script`] and [`Op::Fetch`]: the number that stands in place of the expiry.
    pub(crate) fn counted_keys(&self) -> usize {
        usize::try_from(self.expires_at).unwrap_or(0)
    }

    /// Whether the reply is `+OK` whatever the store holds, so that it may be sent at commit,
    /// before the command is applied.
    pub(crate) const fn replies_at_commit(&self) -> bool {
        match self.op {
            _ if self.has_tag() => false,
            Op::Set => self.flags & !(set::KEEP_TTL | TIMED) == 0,
            Op::MSet | Op::Apply | Op::Prepare | Op::Finish | Op::Forget => true,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn slot() -> SlotId {
        SlotId::new(77).unwrap()
    }

    proptest! {
        /// Whatever is encoded is read back; the checksum is that of the bytes.
        #[test]
        fn encoding_round_trips(key: Vec<u8>, value: Vec<u8>, flags in 0u8..16, at: u64, exp: i64) {
            let header = Header::new(Op::Set, slot(), WallMillis(at));
            let header = Header { flags, expires_at: exp, ..header };
            let command = header.encode(&[&key, &value]);
            let payload = command.payload();
            prop_assert_eq!(payload.checksum(), crc32c::crc32c(payload.bytes()));
            let view = View::parse(command.payload().bytes()).unwrap();
            prop_assert_eq!((view.op, view.flags, view.slot), (Op::Set, flags, slot()));
            prop_assert_eq!((view.at.0, view.expires_at), (at, exp));
            prop_assert_eq!(view.key(), &key[..]);
            prop_assert_eq!(view.first_key(), Some(&key[..]));
            prop_assert_eq!(view.arg(1), &value[..]);
            let later = restamped(&command, 9);
            prop_assert_eq!(View::parse(later.payload().bytes()).unwrap().at.0, 9);
        }

        /// Commands on whole groups have no keys.
        #[test]
        fn commands_on_groups_have_no_keys(position: i64, count: i64, pattern: Vec<u8>) {
            let args = [&position.to_le_bytes()[..], &count.to_le_bytes(), &pattern];
            let command = Header::new(Op::Scan, slot(), WallMillis(1)).encode(&args);
            prop_assert!(command.spans_groups());
            let view = View::parse(command.payload().bytes()).unwrap();
            prop_assert_eq!((view.keys().count(), view.first_key()), (0, None));
            prop_assert_eq!((view.number(0), view.number(1)), (position, count));
            prop_assert_eq!((view.arg_count(), view.arg(2)), (3, &pattern[..]));
        }

        /// No bytes make the parser panic, nor the accessors of what it accepts.
        #[test]
        fn parse_never_panics(mut bytes: Vec<u8>, flip in 0usize..64, with: u8) {
            let pairs: [&[u8]; 4] = [b"a", b"1", b"b", b"2"];
            let good = Header::new(Op::MSet, slot(), WallMillis(1)).encode(&pairs);
            let mut mutated = good.payload().bytes().to_vec();
            let at = flip % mutated.len();
            mutated[at] = with;
            bytes.insert(0, with % 28);
            for input in [&bytes, &mutated] {
                if let Some(view) = View::parse(input) {
                    prop_assert!(view.ranges().all(|(start, end)| start <= end));
                    prop_assert!(view.keys().count() <= input.len());
                    prop_assert_eq!(view.first_key(), view.keys().next());
                }
            }
        }
    }

    /// Only commands whose answer cannot depend on the store are answered at commit.
    #[test]
    fn only_unconditional_sets_reply_at_commit() {
        let cases = [
            (Op::Set, 0, true),
            (Op::Set, set::KEEP_TTL, true),
            (Op::Set, set::NX, false),
            (Op::Set, set::XX, false),
            (Op::Set, set::GET, false),
            (Op::Set, set::NX | set::COUNT, false),
            (Op::MSet, 0, true),
            (Op::Append, 0, false),
        ];
        for (op, flags, want) in cases {
            let command =
                Header { flags, ..Header::new(op, slot(), WallMillis(0)) }.encode(&[b"k", b"v"]);
            let view = View::parse(command.payload().bytes()).unwrap();
            assert_eq!(view.replies_at_commit(), want, "{op:?} {flags}");
        }
    }
}
