//! The feature level that a command needs.
//!
//! An operation or flag that the newest release lacks must be named in [`is_of_level_8`]. Until the
//! cluster has that level, cores then refuse it, and followers drop its entries.

use crate::FeatureLevel;
use crate::command::encoding::{CommandView, Op};

impl CommandView<'_> {
    /// The feature level from which all nodes know it and its parts.
    pub(crate) fn level(&self) -> FeatureLevel {
        let own = if is_of_level_8(self) { FeatureLevel::V8 } else { FeatureLevel::OLDEST };
        self.parts().map(|part| part.level()).fold(own, Ord::max)
    }
}

/// No command of a client is refused for its level. So that the gate is tested, tests mark a key.
fn is_of_level_8(command: &CommandView<'_>) -> bool {
    command.has_hold_tag()
        || command.is_of_one_round()
        || matches!(command.op, Op::Hold | Op::Release | Op::Return | Op::Split)
        || (cfg!(feature = "testing") && command.first_key() == Some(KEY_OF_LEVEL_8.as_bytes()))
}

/// With the feature `testing`, every command that begins with this key needs level 8.
pub const KEY_OF_LEVEL_8: &str = "key-of-level-8";
