//! The types of collections.

/// The type of a collection. The codes are stored in the log and in checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    Hash = 1,
    List = 2,
    Set = 3,
    SortedSet = 4,
    Stream = 5,
    /// A string in rows.
    String = 6,
}

impl Kind {
    pub(crate) const ALL: [Self; 6] =
        [Self::Hash, Self::List, Self::Set, Self::SortedSet, Self::Stream, Self::String];

    pub(crate) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|&kind| kind as u8 == code)
    }

    /// The reply of `TYPE`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
            Self::String => "string",
        }
    }
}
