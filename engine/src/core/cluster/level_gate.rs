//! Keeps a core from storing anything of a feature level that it does not follow yet.
//!
//! A leader may learn of a new level before its followers. A node locks older versions out of its
//! directory when it saves the configuration with that level, so what arrives earlier is dropped,
//! like a lost message. The leader sends it again.

use coracle_raft::{Body, Entry, EntryKind, Message};

use crate::FeatureLevel;
use crate::command::encoding::{CommandView, Op};
use crate::core::context::Context;
use crate::snapshot::pieces::Piece;
use crate::store::is_reply_of_collections;

/// Whether a message of a leader may go to the log.
pub(super) fn may_store(ctx: &Context, message: &Message) -> bool {
    // The format of a directory does not tell the levels up to 2 apart.
    let level = ctx.config.map.level().max(FeatureLevel::V2);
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
    let view = CommandView::parse(command)?;
    let saved = (view.op == Op::Decide).then(|| view.decided_reply()).flatten();
    let saves_new_form = saved.is_some_and(|(.., reply)| is_reply_of_collections(reply));
    Some(if saves_new_form { FeatureLevel::V3 } else { view.level() })
}
