//! Starts linearizable reads: under a ReadIndex round of the group, or one that its core shares.

use coracle_raft::LogIndex;

use crate::Reply;
use crate::execute::scan::is_unconfirmed_read;
use crate::group::Group;
use crate::planted::{Bug, planted};
use crate::request::Task;

impl Group {
    /// Starts a linearizable read at the leader, or at this follower.
    pub(crate) fn read(&mut self, mut task: Task) {
        task.settled = false;
        if is_unconfirmed_read(&task.command) {
            return self.reads.push_for_next_turn(task);
        }
        let floor = self.read_floor(&task);
        self.reads.push(task, floor);
    }

    /// As [`Self::read`]. Returns true if the read waits for `round` of the core instead.
    pub(crate) fn read_in_round(&mut self, mut task: Task, round: u64) -> bool {
        let shares =
            self.shares_rounds() && self.reads.may_share() && !is_unconfirmed_read(&task.command);
        if shares {
            task.settled = false;
            let index = self.read_floor(&task).max(self.raft.commit());
            self.reads.push_shared(task, index, round);
        } else {
            self.read(task);
        }
        shares
    }

    /// Whether this replica leads, has committed in its term, and can use the rounds of its core.
    pub(crate) fn shares_rounds(&self) -> bool {
        self.is_leader_since_last_turn() && self.visits.seen().is_settled
    }

    /// Whether this replica alone is a quorum.
    pub(crate) fn is_sole_voter(&self) -> bool {
        let membership = self.raft.membership();
        membership.voters == [self.raft.node()] && membership.outgoing.is_empty()
    }

    /// Whether no other node gets its entries, so that each commits with its batch of this log.
    #[inline]
    pub(crate) fn is_only_replica(&self) -> bool {
        self.is_sole_voter()
            && self.raft.membership().learners.is_empty()
            && self.raft.is_membership_settled()
    }

    pub(crate) fn has_reads_for_turn(&self) -> bool {
        self.reads.need_turn()
    }

    /// The oldest round of the core that a read waits for.
    pub(crate) fn awaited_round(&self) -> Option<u64> {
        self.reads.awaited_round().filter(|_| self.is_leader_since_last_turn())
    }

    /// Releases the reads for which a quorum has confirmed `round` of the core.
    pub(crate) fn round_confirmed(&mut self, round: u64) {
        self.reads.round_confirmed(round, LogIndex::ZERO, self.applied());
    }

    /// The answer to a confirmed [`Op::Holders`](crate::command::encoding::Op::Holders).
    pub(super) fn holders(&self, index: i64) -> Reply {
        let index = u64::try_from(index).map_or(self.raft.commit(), LogIndex::new);
        let voters = &self.raft.membership().voters;
        let holders =
            self.raft.progress().filter(|(node, it)| it.matched >= index && voters.contains(node));
        let nodes = holders.map(|(node, _)| Reply::Integer(node.get().into()));
        Reply::Array([Reply::Integer(index.get().cast_signed())].into_iter().chain(nodes).collect())
    }

    /// Otherwise the next turn takes all reads out of the shared rounds.
    fn is_leader_since_last_turn(&self) -> bool {
        self.leads() && self.visits.led() == Some(self.raft.term())
    }

    /// The entry that a read must see, whatever its read index is.
    fn read_floor(&self, task: &Task) -> LogIndex {
        let ordered = task.is_pipelined && !planted(Bug::PipelinedReadUnordered);
        if ordered && self.leads() { self.raft.last_index() } else { LogIndex::ZERO }
    }
}
