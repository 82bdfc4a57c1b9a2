//! The steps of `KV.BACKUP`, which [`Op::Backup`](super::encoding::Op::Backup) has in its flags.

/// One step. Its numbers follow the slot; the encoded command has zeros for those that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// `pause-ms`.
    Mark = 1,
    /// `term index`, as the mark has answered.
    Seal,
    Open,
    /// `term view page since`, and then the ids of the committed transactions.
    Read,
    /// `term view`. It answers with the bytes of the shard, also if there is no such view.
    Keep,
    /// `term view`.
    End,
    /// `term view`. It answers with the undecided transactions of the view that are committed, once
    /// all have their outcome.
    Outcomes,
}

impl Step {
    /// Each with its word, and the count of its numbers.
    pub(super) const ALL: [(&str, (Self, usize)); 7] = [
        ("mark", (Self::Mark, 1)),
        ("seal", (Self::Seal, 2)),
        ("open", (Self::Open, 0)),
        ("read", (Self::Read, 4)),
        ("keep", (Self::Keep, 2)),
        ("end", (Self::End, 2)),
        ("outcomes", (Self::Outcomes, 2)),
    ];

    pub(crate) fn from_flags(flags: u8) -> Option<Self> {
        Self::ALL.iter().map(|&(_, (step, _))| step).find(|&step| step as u8 == flags)
    }
}
