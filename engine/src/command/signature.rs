//! The kinds of arguments that the table declares, and the arity and key positions that follow.

use std::iter::StepBy;
use std::ops::Range;

/// The kind of one argument, or of all remaining ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arg {
    Key,
    /// One or more keys.
    Keys,
    /// One or more keys, each followed by its value.
    Pairs,
    /// Bytes that can become the value of a key. A long one then stays in the log, uncopied.
    Value,
    /// Any other bytes.
    Bytes,
    /// One or more arguments of any bytes.
    List,
    /// Any number of arguments of any bytes.
    Rest,
    /// Decimal text from a client; 8 bytes, little-endian, when encoded.
    Integer,

    // Only from clients.
    /// A key that some subcommands have.
    OptionalKey,
    /// The payload of `DUMP`, which may be longer than any one string in it.
    Dump,

    // Only in encoded commands.
    /// The flags of the header, see [`super::flags`]. It takes no argument.
    Flags,
    /// The expiry of the header. It takes no argument.
    Expiry,
    /// The steps of a `BITFIELD`, see [`super::field`].
    Fields,

    // Only in internal entries.
    OptionalBytes,
    /// One or more encoded commands.
    Commands,
    /// Any number of arguments. The header counts the keys among them in place of an expiry.
    CountedKeys,
    TransactionId,
    /// A transaction id, or an empty argument.
    TransactionIdOrEmpty,
    /// A transaction id, and behind it any number of slots.
    TransactionIdAndSlots,
    /// One or more of those.
    TransactionIds,
    /// One slot of each participant of a transaction.
    Slots,
    /// A [`SessionTag`](super::SessionTag).
    Tag,
    /// Nothing, or a session tag and an encoded reply.
    SavedReply,
}

/// Stands for "no upper limit" in a count of arguments or keys.
pub(crate) const ANY: u32 = u32::MAX;

impl Arg {
    /// The fewest and the most arguments that it takes.
    pub(super) const fn counts(self) -> (u32, u32) {
        match self {
            Self::Flags | Self::Expiry => (0, 0),
            Self::OptionalKey | Self::OptionalBytes => (0, 1),
            Self::SavedReply => (0, 2),
            Self::CountedKeys | Self::Rest => (0, ANY),
            Self::Keys | Self::List | Self::Commands | Self::TransactionIds => (1, ANY),
            Self::Pairs => (2, ANY),
            Self::Key
            | Self::Value
            | Self::Bytes
            | Self::Integer
            | Self::Dump
            | Self::Fields
            | Self::TransactionId
            | Self::TransactionIdOrEmpty
            | Self::TransactionIdAndSlots
            | Self::Slots
            | Self::Tag => (1, 1),
        }
    }
}

/// A list of arguments, with what every command needs of it computed at compile time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Signature {
    pub(crate) args: &'static [Arg],
    /// The fewest arguments.
    pub(super) count_min: u32,
    /// The most arguments, or [`ANY`].
    pub(super) count_max: u32,
    /// Position of the first key or encoded command, from 0.
    pub(super) first_key: u32,
    /// The most keys, or [`ANY`]. The keys of encoded commands do not count.
    pub(super) key_count: u32,
    /// Distance between keys.
    pub(super) key_step: u8,
    /// It ends with [`Arg::Commands`].
    pub(super) has_commands: bool,
    /// It ends with [`Arg::CountedKeys`].
    pub(super) has_counted_keys: bool,
    /// It has an [`Arg::Dump`].
    pub(super) has_dump: bool,
    /// Not all arguments may be any bytes, so they must be converted or validated.
    pub(super) has_formats: bool,
}

impl Signature {
    /// The positions of the keys among so many arguments of a command with this operand.
    pub(super) fn key_positions(&self, count: usize, operand: i64) -> StepBy<Range<usize>> {
        let keys =
            if self.has_counted_keys { operand.max(0) as usize } else { self.key_count as usize };
        let (first, step) = (self.first_key as usize, usize::from(self.key_step));
        (first..count.min(first.saturating_add(keys.saturating_mul(step)))).step_by(step)
    }

    pub(super) const fn of(args: &'static [Arg]) -> Self {
        let mut this = Self {
            args,
            count_min: 0,
            count_max: 0,
            first_key: 0,
            key_count: 0,
            key_step: 1,
            has_commands: false,
            has_counted_keys: false,
            has_dump: false,
            has_formats: false,
        };
        let mut i = 0;
        while i < args.len() {
            this.add(args[i]);
            i += 1;
        }
        this
    }

    const fn add(&mut self, arg: Arg) {
        let (min, max) = arg.counts();
        assert!(max == 0 || self.count_min == self.count_max, "only the last argument may repeat");
        match arg {
            Arg::Key | Arg::OptionalKey | Arg::Keys | Arg::Pairs | Arg::CountedKeys => {
                if self.key_count == 0 {
                    self.first_key = self.count_min;
                }
                assert!(self.first_key + self.key_count == self.count_min, "keys must be adjacent");
                self.key_count = self.key_count.saturating_add(max);
                self.key_step = if matches!(arg, Arg::Pairs) { 2 } else { 1 };
                self.has_counted_keys = matches!(arg, Arg::CountedKeys);
            }
            Arg::Commands => (self.first_key, self.has_commands) = (self.count_min, true),
            Arg::Dump => self.has_dump = true,
            Arg::Value
            | Arg::Bytes
            | Arg::List
            | Arg::Rest
            | Arg::OptionalBytes
            | Arg::Flags
            | Arg::Expiry => {}
            Arg::Integer
            | Arg::Fields
            | Arg::TransactionId
            | Arg::TransactionIdOrEmpty
            | Arg::TransactionIdAndSlots
            | Arg::TransactionIds
            | Arg::Slots
            | Arg::Tag
            | Arg::SavedReply => self.has_formats = true,
        }
        self.count_min += min;
        self.count_max = self.count_max.saturating_add(max);
    }

    /// Whether `count` arguments are allowed.
    pub(super) const fn accepts(&self, count: u32) -> bool {
        let has_pairs = self.key_step != 2 || (count ^ self.first_key) & 1 == 0;
        self.count_min <= count && count <= self.count_max && has_pairs
    }
}
