//! Values as applications see them, independent of any encoding.

/// A key with its value, or with one piece of a large collection.
///
/// The pieces of a key follow each other without another record between them.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// The number that `SELECT` takes.
    pub database: u32,
    /// The key.
    pub key: Vec<u8>,
    /// Unix time at which the key expires. All pieces have it.
    pub expires_at_ms: Option<u64>,
    /// The value, or the piece.
    pub value: Value,
    /// No piece of this key comes before it.
    pub is_first: bool,
    /// No piece of this key comes after it.
    pub is_last: bool,
}

/// A whole value, or a piece of a collection. A string is whole, unless its source says otherwise.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A string, which may be a bitmap or a HyperLogLog.
    String(Vec<u8>),
    /// Elements from head to tail.
    List(Vec<Vec<u8>>),
    /// Members in any order.
    Set(Vec<Vec<u8>>),
    /// Members with their scores, in any order. No score is NaN.
    SortedSet(Vec<(Vec<u8>, f64)>),
    /// Fields with their values, in any order; and for each field the Unix time in milliseconds at
    /// which it expires, or 0. The times may be empty if no field of the whole hash expires, and
    /// then are empty in all pieces.
    Hash(Vec<(Vec<u8>, Vec<u8>)>, Vec<u64>),
    /// A stream.
    Stream(Stream),
}

impl Value {
    /// A hash whose fields do not expire.
    pub const fn hash(fields: Vec<(Vec<u8>, Vec<u8>)>) -> Self {
        Self::Hash(fields, Vec::new())
    }

    /// The times of a [hash](Self::Hash); none for other types.
    pub fn field_times(&self) -> &[u64] {
        if let Self::Hash(_, times) = self { times } else { &[] }
    }

    /// The same, to be changed.
    pub fn field_times_mut(&mut self) -> &mut [u64] {
        if let Self::Hash(_, times) = self { times } else { &mut [] }
    }

    /// Whether it is a hash with a field that expires.
    pub fn has_expiring_fields(&self) -> bool {
        self.field_times().iter().any(|&at| at != 0)
    }
}

/// A stream, or a piece of one.
///
/// All entries come in earlier pieces than any group, or in the same. A group that continues in the
/// next piece is repeated as its first one, and so is a consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stream {
    /// Entries by ascending id.
    pub entries: Vec<StreamEntry>,
    /// That of the last piece counts. Earlier ones have a last id that no entry so far exceeds.
    pub head: StreamHead,
    /// Consumer groups.
    pub groups: Vec<Group>,
}

/// The id of a stream entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    /// The part before the dash.
    pub ms: u64,
    /// The part after it.
    pub sequence: u64,
}

/// An entry of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamEntry {
    /// Its id.
    pub id: StreamId,
    /// Fields with their values, in the order of `XADD`.
    pub fields: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The counters of a stream, as `XSETID` sets them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamHead {
    /// The greatest id that was ever added.
    pub last_id: StreamId,
    /// The greatest id that `XDEL` has removed.
    pub max_deleted_id: StreamId,
    /// Entries that were ever added.
    pub entries_added: u64,
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its name.
    pub name: Vec<u8>,
    /// The id that it has delivered last.
    pub last_id: StreamId,
    /// Entries that it has read, if that is known.
    pub entries_read: Option<u64>,
    /// Its consumers.
    pub consumers: Vec<Consumer>,
}

/// A consumer of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// Its name.
    pub name: Vec<u8>,
    /// Unix time of its last attempt to read or claim.
    pub seen_at_ms: i64,
    /// Unix time of its last success; -1 if there was none.
    pub active_at_ms: i64,
    /// What it has not acknowledged, by ascending id.
    pub pending: Vec<Pending>,
}

/// An entry that was delivered and not acknowledged. The stream may no longer have it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The entry.
    pub id: StreamId,
    /// Unix time of its last delivery.
    pub delivered_at_ms: i64,
    /// How often it was delivered.
    pub deliveries: u64,
}
