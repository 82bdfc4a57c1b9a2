//! The encoding of commands in the log and between nodes.
//!
//! Layout, little-endian: op u8, flags u8, slot u16, argument count u32, stamp u64, operand i64,
//! then each argument as length u32 and bytes. Only a [`SessionTag`] or a
//! [hold tag](super::hold_tag), and a [forward tag](super::forward_tag), may follow the last one.
//!
//! The operand is an expiry, unless the operation gives it another meaning. [`Header`] has a setter
//! and [`CommandView`] an accessor for each meaning.

use std::ops::Range;

use coracle_crc::Room;
use coracle_raft::Payload;

use crate::command::Command;
pub(crate) use crate::command::encoded_args::EncodedArgs;
use crate::command::field;
use crate::command::flags::{TAGGED, TIMED};
use crate::command::forward_tag::{FORWARD_TAG_BYTES, HAS_FORWARD_TAG};
use crate::command::hold_tag::{HAS_HOLD_TAG, HoldTag};
use crate::command::limits::STRING_BYTES_MAX;
use crate::command::signature::{Arg, Signature};
pub(crate) use crate::command::table::Op;
use crate::command::tag::{SessionTag, TAG_BYTES};
use crate::command::transaction_id::{TransactionId, slots_in};
use crate::planted::{Bug, planted};
use crate::{Database, SlotId, WallMillis};

/// Bytes before the first argument.
pub(crate) const HEADER_BYTES: usize = 24;

/// The fixed part of an encoded command, and its session tag.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub(crate) op: Op,
    pub(crate) flags: u8,
    pub(crate) slot: SlotId,
    pub(crate) at: WallMillis,
    pub(super) operand: i64,
    pub(crate) tag: Option<SessionTag>,
    /// The keys among the arguments are names in this database, and `slot` is that of the first
    /// name. Otherwise they are stored keys, as all are in database 0.
    pub(super) names_in: Database,
}

impl Header {
    pub(crate) const fn new(op: Op, slot: SlotId, at: WallMillis) -> Self {
        Self { op, flags: 0, slot, at, operand: 0, tag: None, names_in: Database::FIRST }
    }

    /// The header and the session tag of an encoded command.
    pub(super) fn of(view: &CommandView<'_>) -> Self {
        let CommandView { op, flags, slot, at, operand, .. } = *view;
        Self { flags, operand, tag: view.tag().map(|(tag, _)| tag), ..Self::new(op, slot, at) }
    }

    /// Sets the expiry of a write, see [`CommandView::expires_at`].
    pub(crate) const fn with_expiry(self, expires_at: i64) -> Self {
        Self { operand: expires_at, ..self }
    }

    /// See [`CommandView::place`].
    pub(crate) const fn with_place(self, place: u16) -> Self {
        Self { operand: place as i64, ..self }
    }

    /// See [`CommandView::counted_keys`].
    pub(crate) const fn with_counted_keys(self, count: usize) -> Self {
        Self { operand: count as i64, ..self }
    }

    /// See [`CommandView::sweep_limit`].
    pub(crate) const fn with_sweep_limit(self, keys: usize) -> Self {
        Self { operand: keys as i64, ..self }
    }

    /// See [`CommandView::wall_ahead_ms`].
    pub(crate) const fn with_wall_ahead_ms(self, ahead: i64) -> Self {
        Self { operand: ahead, ..self }
    }

    /// Sets the database of a command on the whole keyspace, see [`CommandView::database`].
    pub(crate) const fn in_database(self, database: Database) -> Self {
        Self { operand: database.get() as i64, ..self }
    }

    /// Sets these flags too.
    pub(crate) const fn with_flags(self, flags: u8) -> Self {
        Self { flags: self.flags | flags, ..self }
    }

    /// Sets the slot, for a command whose first key has no fixed position.
    pub(crate) fn on(self, first_key: &[u8]) -> Self {
        Self { slot: SlotId::of_key(first_key), ..self }
    }

    /// Encodes a command with these arguments.
    pub(crate) fn encode(mut self, args: &[&[u8]]) -> Command {
        let size = HEADER_BYTES + args.iter().map(|arg| 4 + arg.len()).sum::<usize>();
        let command = match self.names_in {
            Database::FIRST => Command::concat(self.op, self.slot, size, |room| {
                room.put(&self.bytes(args.len()));
                args.iter().for_each(|arg| put_arg(room, arg));
            }),
            database => {
                if !planted(Bug::HeaderKeepsNameSlot) {
                    self.slot = database.slot_for(self.slot);
                }
                self.encode_prefixed(args, size)
            }
        };
        match self.tag {
            Some(tag) => command.with_session_tag(tag),
            None => command,
        }
    }

    /// Gives the keys the prefix of their database. `size` does not count those.
    fn encode_prefixed(&self, args: &[&[u8]], size: usize) -> Command {
        let prefix = self.names_in.prefix();
        let mut keys = self.op.definition().signature.key_positions(args.len(), self.operand);
        Command::concat(self.op, self.slot, size + prefix.len() * keys.len(), |room| {
            room.put(&self.bytes(args.len()));
            let mut next_key = keys.next();
            for (position, arg) in args.iter().enumerate() {
                if next_key == Some(position) {
                    room.put(&narrow(prefix.len() + arg.len()).to_le_bytes());
                    room.put(&prefix);
                    room.put(arg);
                    next_key = keys.next();
                } else {
                    put_arg(room, arg);
                }
            }
        })
    }

    #[inline]
    fn bytes(&self, arg_count: usize) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..2].copy_from_slice(&[self.op as u8, self.flags]);
        bytes[2..4].copy_from_slice(&self.slot.get().to_le_bytes());
        bytes[4..8].copy_from_slice(&narrow(arg_count).to_le_bytes());
        bytes[8..16].copy_from_slice(&self.at.0.to_le_bytes());
        bytes[16..].copy_from_slice(&self.operand.to_le_bytes());
        bytes
    }
}

#[inline]
fn put_arg(room: &mut Room<'_>, arg: &[u8]) {
    room.put(&narrow(arg.len()).to_le_bytes());
    room.put(arg);
}

impl Command {
    /// A command of `size` bytes, which `fill` writes straight into the allocation of its payload.
    #[inline]
    pub(in crate::command) fn concat(
        op: Op,
        slot: SlotId,
        size: usize,
        fill: impl FnOnce(&mut Room<'_>),
    ) -> Self {
        let (bytes, checksum) = coracle_crc::concat(size, fill);
        Self::of_checked(Payload::new(bytes, checksum), op, slot)
    }

    /// Changes its bytes, in place unless they are shared.
    pub(in crate::command) fn edit(&mut self, edit: impl FnOnce(&mut [u8])) {
        self.payload.edit(|bytes| {
            edit(bytes);
            coracle_crc::crc32c(bytes)
        });
    }

    #[inline(never)]
    fn with_session_tag(self, tag: SessionTag) -> Self {
        let (view, bytes) = (self.view(), self.payload.bytes());
        Self::concat(self.op, self.slot, bytes.len() + TAG_BYTES, |room| {
            room.put(&[bytes[0], bytes[1] | TAGGED]);
            room.put(&bytes[2..]);
            room.put(&tag.encode(view.fingerprint(0)));
        })
    }

    /// Gives it another timestamp. A time to live keeps its length. The conditions and locks of a
    /// coordinator keep theirs, which is the `TIME` of a script.
    pub(crate) fn restamp(&mut self, at: u64) {
        let Signature { has_commands, first_key, .. } = *self.view().signature();
        let count = if has_commands { self.view().count } else { 0 };
        let has_told_times = self.op().is_two_phase() && !planted(Bug::ToldTimeRestamped);
        self.edit(|bytes| {
            restamp(bytes, at);
            let mut rest = &mut bytes[HEADER_BYTES..];
            for position in 0..count {
                let (len, tail) = rest.split_first_chunk_mut().expect("lengths were checked");
                let arg;
                (arg, rest) = tail.split_at_mut(u32::from_le_bytes(*len) as usize);
                let is_told = || matches!(op_of(arg), Some(Op::Unchanged | Op::Exists));
                if position >= first_key && !(has_told_times && is_told()) {
                    restamp(arg, at);
                }
            }
        });
    }
}

/// Changes the timestamp of one command in place.
fn restamp(bytes: &mut [u8], at: u64) {
    let Some(header) = bytes.first_chunk_mut::<HEADER_BYTES>() else { return };
    let word = |range: Range<usize>| header[range].try_into().map_or(0, u64::from_le_bytes);
    let (stamp, operand) = (word(8..16), word(16..24));
    if header[1] & TIMED != 0 && operand != 0 {
        let left = operand.cast_signed().saturating_sub_unsigned(stamp);
        let moved = left.saturating_add_unsigned(at);
        header[16..24].copy_from_slice(&moved.to_le_bytes());
    }
    header[8..16].copy_from_slice(&at.to_le_bytes());
}

/// Reads the operation of an encoded command without validating the rest.
pub(crate) fn op_of(bytes: &[u8]) -> Option<Op> {
    Op::from_code(*bytes.first()?)
}

/// Whether the arguments of an encoded command have the formats that its row declares.
fn has_formats(view: &CommandView<'_>) -> bool {
    let is_id = |bytes| TransactionId::decode(bytes).is_some();
    let has_id = |bytes| TransactionId::split(bytes).and_then(|it| slots_in(it.1)).is_some();
    let mut args = view.args();
    view.signature().args.iter().all(|kind| match kind {
        Arg::Integer => args.next().is_some_and(|arg| arg.len() == 8),
        Arg::Fields => args.next().is_some_and(|arg| field::are_fields(arg, STRING_BYTES_MAX)),
        Arg::TransactionId => args.next().is_some_and(is_id),
        Arg::TransactionIdOrEmpty => args.next().is_some_and(|arg| arg.is_empty() || is_id(arg)),
        Arg::TransactionIdAndSlots => args.next().is_some_and(has_id),
        Arg::TransactionIds => args.all(has_id),
        Arg::Slots => args.next().and_then(slots_in).is_some(),
        Arg::Tag => args.next().is_some_and(|arg| arg.len() == TAG_BYTES),
        Arg::SavedReply => {
            args.next().is_none_or(|tag| tag.len() == TAG_BYTES && args.next().is_some())
        }
        Arg::Flags | Arg::Expiry => true,
        // Any bytes will do. No other argument follows one that repeats.
        Arg::Key
        | Arg::Keys
        | Arg::Pairs
        | Arg::Value
        | Arg::Bytes
        | Arg::List
        | Arg::Rest
        | Arg::OptionalKey
        | Arg::Dump
        | Arg::OptionalBytes
        | Arg::Commands
        | Arg::CountedKeys => {
            args.next();
            true
        }
    })
}

fn narrow(n: usize) -> u32 {
    u32::try_from(n).expect("commands are limited to far below 4 GiB")
}

/// An encoded command, checked and ready to be executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandView<'a> {
    pub(crate) op: Op,
    pub(crate) flags: u8,
    pub(crate) slot: SlotId,
    pub(crate) at: WallMillis,
    pub(super) operand: i64,
    count: u32,
    bytes: &'a [u8],
}

impl<'a> CommandView<'a> {
    /// Encoding overhead of a command with two arguments, in bytes.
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
        (!view.has_parts() || view.part_ranges().all(is_part)).then_some(view)
    }

    /// As [`CommandView::parse`], for bytes that have passed it with this operation and slot. Every
    /// command is looked at many times on its way, so nothing is checked again.
    #[inline(always)]
    pub(super) fn of_checked(bytes: &'a [u8], op: Op, slot: SlotId) -> Self {
        let header = bytes.first_chunk::<HEADER_BYTES>().expect("the bytes were checked before");
        let word = |number: usize| u64::from_le_bytes(header.as_chunks().0[number]);
        Self {
            op,
            flags: header[1] & !TAGGED,
            slot,
            at: WallMillis(word(1)),
            operand: word(2).cast_signed(),
            count: u32::from_le_bytes(header.as_chunks().0[1]) & !(HAS_FORWARD_TAG | HAS_HOLD_TAG),
            bytes,
        }
    }

    /// As [`CommandView::of_checked`], without knowing operation and slot.
    #[inline]
    pub(crate) fn of_stored(bytes: &'a [u8]) -> Self {
        Self::unchecked(bytes).expect("the bytes were checked before")
    }

    /// A copy of the command.
    pub(crate) fn to_command(self) -> Command {
        Command::of_checked(
            Payload::new(self.bytes, coracle_crc::crc32c(self.bytes)),
            self.op,
            self.slot,
        )
    }

    /// The operation and the slot of an encoded command, without a check of the rest.
    pub(crate) fn peek(bytes: &'a [u8]) -> Option<(Op, SlotId)> {
        Self::header(bytes).map(|view| (view.op, view.slot))
    }

    fn header(bytes: &'a [u8]) -> Option<Self> {
        Self::unchecked(bytes).filter(|view| view.signature().accepts(view.count))
    }

    #[inline]
    fn unchecked(bytes: &'a [u8]) -> Option<Self> {
        let header = bytes.first_chunk::<HEADER_BYTES>()?;
        let op = Op::from_code(header[0])?;
        let slot = SlotId::of_command(u16::from_le_bytes([header[2], header[3]]))?;
        Some(Self::of_checked(bytes, op, slot))
    }

    /// As [`CommandView::parse`], but takes arguments that are commands as they are.
    fn parse_one(bytes: &'a [u8]) -> Option<Self> {
        let view = Self::header(bytes)?;
        let mut rest = &bytes[HEADER_BYTES..];
        for _ in 0..view.count {
            let (len, tail) = rest.split_first_chunk::<4>()?;
            rest = tail.get(u32::from_le_bytes(*len) as usize..)?;
        }
        let is_well_formed = !view.signature().has_formats || has_formats(&view);
        let tag = &rest[..rest.len().checked_sub(view.forward_tag_bytes())?];
        let has_its_tag = match (view.has_tag(), view.has_hold_tag()) {
            (false, false) => tag.is_empty(),
            (true, false) => tag.len() == TAG_BYTES,
            (false, true) => view.op.is_holdable() && HoldTag::parse(tag).is_some(),
            (true, true) => false,
        };
        (has_its_tag && is_well_formed).then_some(view)
    }

    pub(super) const fn signature(&self) -> &'static Signature {
        &self.op.definition().signature
    }

    pub(crate) const fn has_parts(&self) -> bool {
        self.signature().has_commands
    }

    pub(crate) const fn has_tag(&self) -> bool {
        self.bytes[1] & TAGGED != 0
    }

    /// The session tag and the fingerprint, if the command belongs to a session.
    pub(crate) fn tag(&self) -> Option<(SessionTag, u32)> {
        let bytes = &self.bytes[..self.bytes.len() - self.forward_tag_bytes()];
        bytes.last_chunk().filter(|_| self.has_tag()).map(SessionTag::decode)
    }

    pub(super) const fn forward_tag_bytes(&self) -> usize {
        if self.has_forward_tag() { FORWARD_TAG_BYTES } else { 0 }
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
        let time_to_live = self.time_to_live().filter(|_| self.operand != 0);
        head[8..].copy_from_slice(&time_to_live.unwrap_or(self.operand).to_le_bytes());
        coracle_crc::crc32c_append(
            coracle_crc::crc32c_append(before, &head),
            &self.bytes[HEADER_BYTES..],
        )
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

    /// The number of arguments.
    pub(crate) const fn arg_count(&self) -> usize {
        self.count as usize
    }

    /// Argument `n`.
    #[inline]
    pub(crate) fn arg(&self, n: usize) -> &'a [u8] {
        self.args().nth(n).expect("the argument count was checked by parse")
    }

    /// The first argument.
    #[inline]
    pub(crate) fn key(&self) -> &'a [u8] {
        self.arg(0)
    }

    pub(super) fn part_ranges(&self) -> impl Iterator<Item = (usize, usize)> + use<'a> {
        let count = if self.has_parts() { usize::MAX } else { 0 };
        self.ranges().take(count).skip(self.signature().first_key as usize)
    }

    /// Where one of its parts begins in its encoding.
    pub(crate) fn start_of(&self, part: &Self) -> usize {
        part.bytes.as_ptr().addr() - self.bytes.as_ptr().addr()
    }

    /// All arguments.
    #[inline]
    pub(crate) fn args(&self) -> EncodedArgs<'a> {
        EncodedArgs { rest: &self.bytes[HEADER_BYTES..], count: self.count }
    }

    /// For a write: when its key expires, in milliseconds; 0 for never.
    pub(crate) const fn expires_at(&self) -> i64 {
        self.operand
    }

    /// Whether [`CommandView::expires_at`] has that meaning.
    pub(crate) fn takes_expiry(&self) -> bool {
        self.op == Op::Splice || self.signature().args.contains(&Arg::Expiry)
    }

    /// For [`Op::Note`]: its number among those of its batch, or 0.
    pub(crate) const fn place(&self) -> u16 {
        self.operand as u16
    }

    /// The time to live in milliseconds, if the expiry was not given as a Unix time.
    pub(crate) const fn time_to_live(&self) -> Option<i64> {
        let left = self.operand.saturating_sub_unsigned(self.at.0);
        if self.flags & TIMED != 0 { Some(left) } else { None }
    }

    /// Argument `n` as a number.
    #[inline]
    pub(crate) fn number(&self, n: usize) -> i64 {
        let bytes = self.arg(n).try_into().expect("numbers were checked by parse");
        i64::from_le_bytes(bytes)
    }

    /// The first of [`CommandView::keys`]. Most commands have one key, and need no search for it.
    #[inline]
    pub(crate) fn first_key(&self) -> Option<&'a [u8]> {
        if (self.signature().first_key, self.signature().key_count) != (0, 1) {
            return self.search_first_key();
        }
        self.args().next()
    }

    #[inline(never)]
    fn search_first_key(&self) -> Option<&'a [u8]> {
        self.keys().next()
    }

    /// The slot of a key. The header has that of the first, which spares most commands the hash.
    #[inline]
    pub(crate) fn slot_of(&self, key: &[u8]) -> SlotId {
        let is_first = self.signature().first_key == 0
            && self.slot != SlotId::CONTROLLER
            && self.args().next().is_some_and(|first| std::ptr::eq(first, key));
        debug_assert!(
            !is_first || self.slot == SlotId::of_key(key),
            "{:?} has another slot",
            self.op
        );
        if is_first { self.slot } else { SlotId::of_key(key) }
    }

    /// For a command on the whole keyspace: its database.
    pub(crate) fn database(&self) -> Database {
        Database::numbered(self.operand).unwrap_or_default()
    }

    /// For [`Op::Script`] and [`Op::Fetch`]: the count of keys.
    pub(crate) const fn counted_keys(&self) -> usize {
        if self.operand > 0 { self.operand as usize } else { 0 }
    }

    /// For [`Op::Clock`]: how many due keys it removes from each bucket at most.
    pub(crate) fn sweep_limit(&self) -> usize {
        usize::try_from(self.operand).unwrap_or(0)
    }

    /// For [`Op::Time`]: how far the wall clock is ahead of log time.
    pub(crate) const fn wall_ahead_ms(&self) -> i64 {
        self.operand
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::command::flags::set;

    fn slot() -> SlotId {
        SlotId::new(77).unwrap()
    }

    proptest! {
        /// Whatever is encoded is read back; the checksum is that of the bytes.
        #[test]
        fn encoding_round_trips(key: Vec<u8>, value: Vec<u8>, flags in 0u8..16, at: u64, exp: i64) {
            let header = Header::new(Op::Set, slot(), WallMillis(at));
            let header = Header { flags, operand: exp, ..header };
            let command = header.encode(&[&key, &value]);
            let payload = command.payload();
            prop_assert_eq!(payload.checksum(), coracle_crc::crc32c(payload.bytes()));
            let view = CommandView::parse(command.payload().bytes()).unwrap();
            prop_assert_eq!((view.op, view.flags, view.slot), (Op::Set, flags, slot()));
            prop_assert_eq!((view.at.0, view.operand), (at, exp));
            prop_assert_eq!(view.key(), &key[..]);
            prop_assert_eq!(view.first_key(), Some(&key[..]));
            prop_assert_eq!(view.arg(1), &value[..]);
            let mut later = command.clone();
            later.restamp(9);
            prop_assert_eq!(CommandView::parse(later.payload().bytes()).unwrap().at.0, 9);
        }

        /// Commands on whole groups have no keys.
        #[test]
        fn commands_on_groups_have_no_keys(position: i64, count: i64, pattern: Vec<u8>) {
            let args = [&position.to_le_bytes()[..], &count.to_le_bytes(), &pattern];
            let command = Header::new(Op::Scan, slot(), WallMillis(1)).encode(&args);
            prop_assert!(command.is_keyspace_wide());
            let view = CommandView::parse(command.payload().bytes()).unwrap();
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
                if let Some(view) = CommandView::parse(input) {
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
            let view = CommandView::parse(command.payload().bytes()).unwrap();
            assert_eq!(view.replies_at_commit(), want, "{op:?} {flags}");
        }
    }
}
