//! The messages by which all cores prepare for the split (`docs/internals/split.md`).

/// What the controller's leader wants of each core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::core) enum SplitStep {
    /// Only its state.
    #[default]
    Ask,
    /// That it begins no command for a moment.
    Pause,
    /// The same, and that it appends the split if it leads.
    Append,
}

/// The answer of a core to a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) struct SplitState {
    /// It is paused and has no command under way, or has split.
    pub(in crate::core) is_quiet: bool,
    /// It leads a whole group that can split.
    pub(in crate::core) is_able: bool,
    /// It has split, and all new groups have leaders.
    pub(in crate::core) is_done: bool,
}

impl SplitStep {
    pub(super) fn from_code(code: u64) -> Option<Self> {
        [Self::Ask, Self::Pause, Self::Append].into_iter().find(|&step| step as u64 == code)
    }
}
