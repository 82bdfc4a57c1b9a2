//! A row of the table, and how the [`Spec`] of its command follows from it at compile time.

use crate::command::properties::{Access, Properties, Role};
use crate::command::signature::{ANY, Signature};
use crate::command::spec::{Scope, Spec};
use crate::command::table::{CommandId, Op};
use crate::command::treatment::{InMulti, PausedBy, Reach, Treatment};

/// The data type that a command works on, or its topic. It gives the group in the documentation and
/// an ACL category.
#[derive(Clone, Copy, Debug)]
pub(super) enum Family {
    String,
    /// Bits of strings.
    Bitmap,
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
    HyperLogLog,
    Geo,
    /// Keys of any type.
    Generic,
    /// All keys at once.
    Database,
    /// Guarantees for the writes of a client: sessions and `WAIT`.
    Delivery,
    Transactions,
    Scripting,
    PubSub,
    Connection,
    Cluster,
    Server,
}

impl Family {
    const fn group(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Bitmap => "bitmap",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "sorted-set",
            Self::Stream => "stream",
            Self::HyperLogLog => "hyperloglog",
            Self::Geo => "geo",
            Self::Generic | Self::Delivery => "generic",
            Self::Transactions => "transactions",
            Self::Scripting => "scripting",
            Self::PubSub => "pubsub",
            Self::Connection => "connection",
            Self::Cluster => "cluster",
            Self::Server | Self::Database => "server",
        }
    }
}

/// How Redis classifies the time that a command takes. Slow ones are timed with the clock.
#[derive(Clone, Copy, Debug)]
pub(super) enum Speed {
    Fast,
    Slow,
}

/// A flag of `COMMAND`, an ACL category, a [`ReplyShape`](super::ReplyShape) or a part of a
/// [`Treatment`] that does not follow from the rest of a row.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mark {
    /// Only for a command without an operation of its own.
    Write,
    /// Only for a command without an operation of its own.
    ReadOnly,
    Admin,
    NoScript,
    Blocking,
    Loading,
    Stale,
    SkipMonitor,
    SkipSlowLog,
    NoAuth,
    AllowBusy,
    /// The positions of keys depend on the arguments.
    MovableKeys,
    /// A timeout follows the keys that the row declares.
    TimeoutLast,
    AclAdmin,
    AclDangerous,
    AclConnection,
    /// It is in the categories of lists, sets and sorted sets, and not in `@keyspace`.
    AclCollections,
    FlatPairs,
    NullList,
    /// `NullList`, if the call has more arguments than it must.
    NullListIfOptions,
    LastNullList,
    StreamList,
    Pop,
    NeedsSettings,
    /// A read that Redis pauses like a write.
    MayReplicate,
}

/// A set of marks as bits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Marks(u32);

impl Marks {
    pub(super) const NONE: Self = Self(0);

    pub(super) const fn with(self, mark: Mark) -> Self {
        Self(self.0 | 1 << mark as u32)
    }

    pub(super) const fn has(self, mark: Mark) -> bool {
        self.0 >> mark as u32 & 1 == 1
    }
}

/// One command or subcommand, as the table declares it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) id: CommandId,
    /// The same, or for a subcommand the command that it belongs to.
    pub(super) command: CommandId,
    /// `None` for a command on keys.
    pub(super) stated: Option<(Reach, InMulti, PausedBy)>,
    pub(super) name: &'static str,
    /// Words of the name: 2 for a subcommand.
    pub(super) name_words: u32,
    pub(super) since: &'static str,
    pub(super) family: Family,
    pub(super) speed: Speed,
    pub(super) marks: Marks,
    pub(super) summary: &'static str,
    /// The arguments that a client must send.
    pub(super) signature: Signature,
    /// Further arguments may follow those.
    pub(super) has_options: bool,
    pub(super) syntax: &'static str,
    pub(super) tips: &'static [&'static str],
    /// `None` if it follows from the operation.
    pub(super) scope: Option<Scope>,
    /// The operation that it is encoded as, unless its parser chooses another.
    pub(super) op: Option<Op>,
    /// The flags that the encoded command starts with.
    pub(super) flags: u8,
}

impl Row {
    /// `flags` and `acl` are [`Row::flag_names`] and [`Row::categories`], kept in constants.
    pub(super) const fn spec(&self, flags: &'static Names, acl: &'static Names) -> Spec {
        let Signature { count_min, count_max, first_key, key_count, key_step, .. } = self.signature;
        let timeouts = self.marks.has(Mark::TimeoutLast) as i32;
        let words = (self.name_words + count_min).cast_signed() + timeouts;
        let first = (self.name_words + first_key).cast_signed();
        let (first_key, last_key, step) = match key_count {
            0 => (0, 0, 0),
            ANY => (first, -1 - timeouts, key_step as i32),
            count => (first, first + count.cast_signed() - 1, 1),
        };
        Spec {
            name: self.name,
            id: self.id,
            command: self.command,
            arity: if self.has_options || count_min != count_max { -words } else { words },
            scope: match (self.scope, self.properties()) {
                (Some(scope), _) => scope,
                (None, Some(Properties { on: Role::Keyspace, .. })) => Scope::Keyspace,
                (None, Some(_)) => Scope::Data,
                (None, None) => panic!("a row needs `op`, `like` or `scope`"),
            },
            first_key,
            last_key,
            step,
            flags: flags.as_slice(),
            acl: acl.as_slice(),
            tips: self.tips,
            group: self.family.group(),
            since: self.since,
            syntax: self.syntax,
            summary: self.summary,
        }
    }

    pub(super) const fn treatment(&self) -> Treatment {
        let marks = self.marks;
        let (reach, in_multi, paused_by) = match (self.stated, self.scope) {
            (Some(stated), _) => stated,
            (None, None | Some(Scope::Data | Scope::Keyspace)) => {
                let writes = self.writes_and_reads().0 || marks.has(Mark::MayReplicate);
                (
                    Reach::Keys,
                    InMulti::Committed,
                    if writes { PausedBy::Write } else { PausedBy::All },
                )
            }
            _ => panic!("a command of the node states `reach`, `in_multi` and `paused_by`"),
        };
        let (is_pop, needs_settings) = (marks.has(Mark::Pop), marks.has(Mark::NeedsSettings));
        Treatment { reach, in_multi, paused_by, is_pop, needs_settings }
    }

    /// The flags of `COMMAND`, in the order of Redis.
    pub(super) const fn flag_names(&self) -> Names {
        let (marks, (writes, reads)) = (self.marks, self.writes_and_reads());
        let is_script = matches!(self.family, Family::Scripting);
        let grows = matches!(self.properties(), Some(it) if it.growth.is_data());
        Names::of([
            ("write", writes),
            ("readonly", reads),
            ("denyoom", grows),
            ("admin", marks.has(Mark::Admin)),
            ("pubsub", matches!(self.family, Family::PubSub)),
            ("noscript", marks.has(Mark::NoScript)),
            ("blocking", marks.has(Mark::Blocking)),
            ("loading", marks.has(Mark::Loading)),
            ("stale", marks.has(Mark::Stale)),
            ("skip_monitor", marks.has(Mark::SkipMonitor)),
            ("skip_slowlog", marks.has(Mark::SkipSlowLog)),
            ("fast", matches!(self.speed, Speed::Fast)),
            ("no_auth", marks.has(Mark::NoAuth)),
            ("allow_busy", marks.has(Mark::AllowBusy)),
            ("no_mandatory_keys", marks.has(Mark::MovableKeys) && is_script),
            ("movablekeys", marks.has(Mark::MovableKeys)),
        ])
    }

    /// The ACL categories, in the order of Redis.
    pub(super) const fn categories(&self) -> Names {
        let (marks, family, (writes, reads)) = (self.marks, self.family, self.writes_and_reads());
        // `HELP` does nothing of what its command does.
        let acts = !matches!(self.name.as_bytes(), [.., b'|', b'h', b'e', b'l', b'p']);
        let is_admin = acts && (marks.has(Mark::Admin) || marks.has(Mark::AclAdmin));
        // Otherwise `+@write` would allow a command that writes the users.
        let is_on_keys = acts && !is_admin;
        let collections = marks.has(Mark::AclCollections);
        Names::of([
            ("@keyspace", matches!(family, Family::Generic | Family::Database) && !collections),
            ("@read", is_on_keys && reads && !matches!(family, Family::Scripting)),
            ("@write", is_on_keys && writes),
            ("@set", matches!(family, Family::Set) || collections),
            ("@sortedset", matches!(family, Family::SortedSet) || collections),
            ("@list", matches!(family, Family::List) || collections),
            ("@hash", matches!(family, Family::Hash)),
            ("@string", matches!(family, Family::String)),
            ("@bitmap", matches!(family, Family::Bitmap)),
            ("@hyperloglog", matches!(family, Family::HyperLogLog)),
            ("@geo", matches!(family, Family::Geo)),
            ("@stream", matches!(family, Family::Stream)),
            ("@pubsub", acts && matches!(family, Family::PubSub)),
            ("@admin", is_admin),
            ("@fast", matches!(self.speed, Speed::Fast)),
            ("@slow", matches!(self.speed, Speed::Slow)),
            ("@blocking", marks.has(Mark::Blocking)),
            ("@dangerous", is_admin || marks.has(Mark::AclDangerous)),
            ("@connection", matches!(family, Family::Connection) || marks.has(Mark::AclConnection)),
            ("@transaction", matches!(family, Family::Transactions)),
            ("@scripting", matches!(family, Family::Scripting)),
        ])
    }

    const fn properties(&self) -> Option<Properties> {
        match self.op {
            Some(op) => Some(op.definition().properties),
            None => None,
        }
    }

    const fn writes_and_reads(&self) -> (bool, bool) {
        match self.properties() {
            // `WATCH` reads versions, but Redis does not count it as a read.
            Some(properties) if !matches!(self.family, Family::Transactions) => {
                let writes = matches!(properties.access, Access::Write);
                (writes, !writes)
            }
            _ => (self.marks.has(Mark::Write), self.marks.has(Mark::ReadOnly)),
        }
    }
}

/// A list of names that is filtered at compile time.
#[derive(Debug)]
pub(super) struct Names {
    names: [&'static str; 12],
    count: usize,
}

impl Names {
    const fn of<const N: usize>(candidates: [(&'static str, bool); N]) -> Self {
        let (mut this, mut i) = (Self { names: [""; 12], count: 0 }, 0);
        while i < N {
            if let (name, true) = candidates[i] {
                this.names[this.count] = name;
                this.count += 1;
            }
            i += 1;
        }
        this
    }

    const fn as_slice(&self) -> &[&'static str] {
        self.names.split_at(self.count).0
    }
}
