//! The operations that commands are decoded to, and their kinds.

/// Whether a command changes anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Goes through ReadIndex.
    Read,
    /// Goes through the log.
    Write,
}

macro_rules! ops {
    ($(
        $(#[$doc:meta])*
        $op:ident = $code:literal $access:ident args $min:literal..=$max:expr,
    )*) => {
        /// What to do. The numbers stand in logs: never reuse or renumber one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub(crate) enum Op {
            $( $(#[$doc])* $op = $code, )*
        }

        impl Op {
            #[inline]
            pub(super) const fn from_code(code: u8) -> Option<Self> {
                match code {
                    $( $code => Some(Self::$op), )*
                    _ => None,
                }
            }

            /// Whether it changes anything.
            pub(crate) const fn access(self) -> Access {
                match self {
                    $( Self::$op => Access::$access, )*
                }
            }

            /// Fewest and most arguments.
            pub(super) const fn arity(self) -> (u32, u32) {
                match self {
                    $( Self::$op => ($min, $max), )*
                }
            }
        }
    };
}

ops! {
    /// Value of `key`.
    Get = 1 Read args 1..=1,
    /// `key value`, with flags and expiry (0: none).
    Set = 2 Write args 2..=2,
    /// `key suffix`.
    Append = 3 Write args 2..=2,
    /// Length of `key`'s value.
    StrLen = 4 Read args 1..=1,
    /// `key…`.
    Del = 5 Write args 1..=u32::MAX,
    /// `key…`.
    Exists = 6 Read args 1..=u32::MAX,
    /// `key delta`, the delta as 8 bytes.
    IncrBy = 7 Write args 2..=2,
    /// `key…`.
    MGet = 8 Read args 1..=u32::MAX,
    /// `key value …`.
    MSet = 9 Write args 2..=u32::MAX,
    /// `key start end`, the numbers as 8 bytes each.
    GetRange = 10 Read args 3..=3,
    /// `key offset value`, the offset as 8 bytes.
    SetRange = 11 Write args 3..=3,
    /// `key`.
    GetDel = 12 Write args 1..=1,
    /// `key`, with flags and expiry.
    Expire = 13 Write args 1..=1,
    /// `key`, with flags.
    Ttl = 14 Read args 1..=1,
    /// `key`.
    Persist = 15 Write args 1..=1,
    /// `key`.
    Type = 16 Read args 1..=1,
    /// Moves a group's log clock and removes keys that are due, in place of the expiry: at most so
    /// many from each bucket.
    Clock = 17 Write args 0..=0,
    /// Nothing at all: every replica tells the others what it holds right after this entry.
    Check = 18 Write args 0..=0,
    /// `position count [pattern]`, the numbers as 8 bytes each: keys of a group's slots from this
    /// slot and position on.
    Scan = 19 Read args 2..=3,
    /// How many keys a group has.
    Size = 20 Read args 0..=0,
    /// `dice`, 8 bytes that choose one key of a group.
    RandomKey = 21 Read args 1..=1,
    /// Forgets all keys of a group.
    Flush = 22 Write args 0..=0,
    /// `pattern`: the keys of all groups. Only as a client's command, never in one group.
    Keys = 23 Read args 1..=1,
    /// `key`, with flags and expiry.
    GetEx = 24 Write args 1..=1,
    /// `key value …`.
    MSetNx = 25 Write args 2..=u32::MAX,
    /// `key increment`, the increment as text.
    IncrByFloat = 26 Write args 2..=2,
    /// `command…`: encoded commands on keys of one bucket, executed as one.
    Exec = 27 Write args 1..=u32::MAX,
    /// `key version`, the version as 8 bytes: only within [`Op::Exec`], which does nothing if the
    /// key has another one.
    Unchanged = 28 Read args 2..=2,
    /// `key…`: the entry that changed each key last, 0 if there is no such key.
    Version = 29 Read args 1..=u32::MAX,
    /// `command…`: encoded writes on keys of one bucket for its leader, which executes each on its
    /// own. Never in a log.
    Writes = 30 Write args 1..=u32::MAX,
    /// The same with reads.
    Reads = 31 Read args 1..=u32::MAX,
    /// Says how many milliseconds the wall clock is ahead of log time, in place of the expiry. The
    /// first one starts log time, at its stamp.
    Time = 32 Write args 0..=0,
    /// As [`Op::IncrBy`], on the counter of client ids. The client gets the id for the count.
    NewClient = 33 Write args 2..=2,
    /// `key fields`, see [`crate::command::field::Field`].
    BitField = 50 Write args 2..=2,
    /// The same with fields that are only read.
    BitFieldRead = 51 Read args 2..=2,
    /// `key start end`, the numbers as 8 bytes each, with flags.
    BitCount = 52 Read args 3..=3,
    /// `key start end`, the numbers as 8 bytes each, with flags.
    BitPos = 53 Read args 3..=3,
    /// `key`.
    Dump = 54 Read args 1..=1,
    /// `key`, with a flag for what is asked about it.
    Describe = 55 Read args 1..=1,
    /// `replicas timeout`, 8 bytes each. Only as a client's command, never in one group.
    Wait = 61 Read args 2..=2,
    /// `index`, 8 bytes, or -1 for the commit index: that index, and the followers that vote and
    /// have the log up to it. From feature level 2 on.
    Holders = 62 Read args 1..=1,

    // From a coordinator to the leader of a shard, see `two_phase`.
    /// `[ticket] key…`: versions and expiries of keys of one shard, and the values of as many as
    /// stand in place of the expiry.
    Fetch = 34 Read args 2..=u32::MAX,
    /// `[ticket] command…`: a whole transaction on one shard. It releases the locks of the ticket.
    Apply = 35 Write args 2..=u32::MAX,
    /// `ticket command…`: locks the keys of the commands, and keeps these until the outcome.
    Prepare = 36 Write args 2..=u32::MAX,
    /// `ticket participants [tag reply]`: the outcome, unless the bucket has another one.
    Decide = 37 Write args 2..=4,
    /// `ticket`: tells all buckets of a shard the outcome.
    Finish = 38 Write args 1..=1,
    /// `ticket…`: no participant needs these decisions any more.
    Forget = 39 Write args 1..=u32::MAX,
    /// `key tag`: what the session table of the key's bucket answers to a command, in a list; null
    /// if nothing. From feature level 2 on.
    Recall = 60 Read args 2..=2,

    // Only for a coordinator, see `Op::needs_coordinator`.
    /// `body key… argument…`, with the number of keys in place of the expiry.
    Script = 40 Write args 1..=u32::MAX,
    /// `source destination`, with flags.
    Rename = 56 Write args 2..=2,
    /// `source destination`, with flags.
    Copy = 57 Write args 2..=2,
    /// `destination source…`, with a flag for the operation.
    Bitwise = 58 Write args 2..=u32::MAX,
    /// `key key length`, with flags; the length of the shortest match to show as 8 bytes.
    Lcs = 59 Read args 3..=3,
}

impl Op {
    /// Distance from one key to the next in the arguments; 0 if only the first one is a key.
    pub(super) const fn key_step(self) -> usize {
        match self {
            Self::Del | Self::Exists | Self::MGet | Self::Version | Self::Fetch | Self::Script => 1,
            Self::Rename | Self::Copy | Self::Bitwise | Self::Lcs => 1,
            Self::MSet | Self::MSetNx => 2,
            _ => 0,
        }
    }

    /// Whether it concerns a whole group, not some keys.
    pub(crate) const fn spans_group(self) -> bool {
        matches!(self, Self::Scan | Self::Size | Self::RandomKey | Self::Flush | Self::Keys)
            || matches!(self, Self::Wait | Self::Holders)
    }

    /// Whether it is a read whose reply is computed from the bytes of one value.
    pub(crate) const fn is_derived(self) -> bool {
        matches!(self, Self::BitFieldRead | Self::BitCount | Self::BitPos | Self::Dump)
    }

    /// Whether it changes a part of a value, and so needs the old bytes.
    pub(crate) const fn edits_value(self) -> bool {
        matches!(self, Self::Append | Self::SetRange | Self::BitField)
    }

    /// Whether it is several commands for the leader of their bucket.
    pub(crate) const fn is_batch(self) -> bool {
        matches!(self, Self::Writes | Self::Reads)
    }

    /// Whether its arguments are commands, apart from a ticket.
    pub(super) const fn has_parts(self) -> bool {
        self.is_batch() || matches!(self, Self::Exec | Self::Apply | Self::Prepare)
    }

    /// How many arguments stand before its keys or parts.
    pub(super) const fn leading_args(self) -> usize {
        matches!(self, Self::Fetch | Self::Apply | Self::Prepare | Self::Script) as usize
    }

    /// Whether it may have more than one key.
    pub(crate) const fn is_multi_key(self) -> bool {
        self.key_step() > 0 || self.has_parts()
    }

    /// Whether it is a coordinator's entry of the log.
    pub(crate) const fn is_two_phase(self) -> bool {
        matches!(self, Self::Apply | Self::Prepare | Self::Decide | Self::Finish | Self::Forget)
    }

    /// Whether only a [`Workspace`](crate::Workspace) executes it, wherever its keys are. It
    /// reaches no log and no other node.
    pub(crate) const fn needs_coordinator(self) -> bool {
        matches!(self, Self::Script | Self::Rename | Self::Copy | Self::Bitwise | Self::Lcs)
    }

    /// Whether it may take too long for a core, so that it is handed out as a [`Job`](crate::Job).
    pub(crate) const fn is_slow(self) -> bool {
        matches!(self, Self::Script | Self::Lcs)
    }

    /// Whether what it does or answers depends on the bytes or the lengths of its keys' values.
    pub(super) const fn needs_values(self) -> bool {
        !matches!(
            self,
            Self::Set
                | Self::MSet
                | Self::MSetNx
                | Self::Del
                | Self::Exists
                | Self::Expire
                | Self::Persist
                | Self::Ttl
                | Self::Type
                | Self::Unchanged
                | Self::Version
        )
    }

    /// Whether it may be a part of another command.
    pub(crate) const fn is_part(self) -> bool {
        !self.spans_group()
            && !self.has_parts()
            && !self.is_two_phase()
            && !matches!(self, Self::Clock | Self::Check | Self::Time | Self::Fetch | Self::Recall)
    }

    /// Whether applying it can make the store larger.
    pub(super) const fn adds_memory(self) -> bool {
        matches!(
            self,
            Self::Set
                | Self::Append
                | Self::IncrBy
                | Self::IncrByFloat
                | Self::MSet
                | Self::MSetNx
                | Self::SetRange
                | Self::BitField
        )
    }
}
