//! What a pass is told beside its commands and its keys.

use crate::FeatureLevel;
use crate::execute::work_budget::Allowance;

/// The circumstances of a pass.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    /// A Unix time at which none of the keys has expired.
    pub(crate) wall: u64,
    /// That time is only a follower's.
    pub(crate) is_wall_of_follower: bool,
    /// What `TIME` says in the first command, in microseconds. Each later one gets one more.
    pub(crate) time_us: u64,
    /// All keys were read within so many milliseconds.
    pub(crate) fetch_ms: u64,
    /// Differs from attempt to attempt, for random choices.
    pub(crate) seed: u64,
    /// The feature level of the cluster.
    pub(crate) level: FeatureLevel,
    /// Neither replies nor changes depend on what the keys hold, so nothing was fetched.
    pub(crate) is_blind: bool,
    /// The names of events are logged.
    pub(crate) has_notifications: bool,
    /// Edits may [split](super::long_string) strings.
    pub(crate) splits_strings: bool,
    /// Never [`Allowance::Log`].
    pub(crate) allowance: Allowance,
    pub(crate) bucket_count: u16,
    /// `None` on a core and without scripts, where every answer is guessed.
    pub(crate) waiting: Option<Waiting>,
}

/// The rules for a pass that can wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiting {
    /// It guesses from the first key on that it cannot read ahead for.
    pub(crate) may_guess: bool,
    /// Its script has run for long on keys that were then verified, and is not interrupted again.
    pub(crate) runs_long: bool,
}
