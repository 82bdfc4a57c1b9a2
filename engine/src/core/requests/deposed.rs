//! Writes that this core appended as leader, when it has lost the leadership
//! (`docs/internals/forwarding.md`).
//!
//! Usually the next leader's entries show which of them are committed. But that leader may send a
//! snapshot instead, or the shard may have moved away. The replica has its own entries, so it only
//! needs to know where its term ended: it asks the other nodes, and applies its log up to there.
//! Until then it takes no snapshot and is not deleted. This costs nothing while a leader stays.

use coracle_raft::{Body, GroupId, Message, Term};

use crate::CoreAddr;
use crate::core::context::Context;
use crate::core::control::message::{Control, send_control};
use crate::group::Group;
use crate::group::proposals::term_ends::{TermEnd, TermEnds};
use crate::sorted::SortedMap;

/// The ends of terms that deleted replicas knew. The new replicas of a shard may know none.
#[derive(Debug, Default)]
pub(in crate::core) struct RetiredTermEnds(SortedMap<GroupId, TermEnds>);

impl RetiredTermEnds {
    /// Takes over from a replica that is being deleted.
    pub(in crate::core) fn keep(&mut self, group: &Group) {
        self.0.insert(group.id, group.term_ends().clone());
    }

    /// Tells another core where a term has ended, if that is known here.
    pub(in crate::core) fn answer(&self, ctx: &mut Context, to: CoreAddr, id: GroupId, term: Term) {
        let known = [ctx.groups.get(id).map(Group::term_ends), self.0.get(&id)];
        let end = known.into_iter().flatten().find_map(|ends| ends.after(term));
        if let Some(end) = end {
            send_control(ctx, to, &Control::TermEnd { group: id, end });
        }
    }
}

/// Asks all other nodes for the end of the term in which a replica has open proposals.
pub(in crate::core) fn ask_for_term_end(ctx: &mut Context, id: GroupId) {
    if let Some(term) = ctx.groups[id].term_in_doubt() {
        for to in ctx.cores_for(id) {
            send_control(ctx, to, &Control::TermEndWanted { group: id, term });
        }
    }
}

/// Handles the answer of another node.
pub(in crate::core) fn on_term_end(ctx: &mut Context, id: GroupId, end: TermEnd) {
    if ctx.groups.get(id).is_some_and(|group| group.term_in_doubt().is_some()) {
        ctx.groups.mark(id);
        ctx.groups[id].term_ended(end, &mut ctx.out, &mut ctx.tally);
    }
}

/// Whether a message would take away a log that writes still wait for. It is dropped then, and
/// comes again.
#[inline]
pub(in crate::core) fn must_wait(ctx: &Context, id: GroupId, message: &Message) -> bool {
    matches!(message.body, Body::Snapshot { .. } | Body::MembershipAnswer { is_member: false, .. })
        && ctx.groups[id].owes_replies(ctx.ticks)
}
