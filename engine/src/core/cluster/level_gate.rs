//! Keeps a core from storing anything of a feature level that it does not follow yet.
//!
//! A leader may learn of a new level before its followers. A node locks older versions out of its
//! directory when it saves the configuration with that level, so what arrives earlier is dropped,
//! like a lost message. The leader sends it again.

use coracle_raft::{Body, Entry, EntryKind, Message};

use crate::FeatureLevel;
use crate::command::encoding::CommandView;
use crate::core::context::Context;
use crate::snapshot::pieces::Piece;

/// Whether a message of a leader may go to the log.
pub(super) fn may_store(ctx: &Context, message: &Message) -> bool {
    let level = ctx.config.map.level();
    if level >= FeatureLevel::NEWEST {
        return true;
    }
    let needed = match &message.body {
        Body::Append { entries, .. } => entries.iter().filter_map(level_of).max(),
        Body::Snapshot { payload, .. } => match Piece::parse(payload.bytes()) {
            Ok(Piece::Begin(begin)) => begin.level,
            _ => None,
        },
        _ => None,
    };
    needed.is_none_or(|needed| needed <= level)
}

fn level_of(entry: &Entry) -> Option<FeatureLevel> {
    let command = (entry.kind == EntryKind::Command).then(|| entry.payload.bytes())?;
    Some(CommandView::parse(command)?.level())
}
