//! Bootstrap on an empty directory: decides whether the cluster is new or this member may have lost
//! its disk.
//!
//! Nobody votes or acknowledges an entry before some candidate has entered a term. So if every
//! other founder was in term 0 at some time after this start, this member has promised nothing.
//! Otherwise it starts as one that has lost its disk, without a vote until it has caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use coracle_raft::{GroupId, HardState, NodeId, Recovered};

use super::context::{Context, new_raft};
use crate::codec::Writer;
use crate::error::Failure;
use crate::options::Members;
use crate::protocol::{Founding, Note, first_membership};
use crate::store::directory::Directory;
use crate::store::log::Log;

pub(super) struct FirstStart {
    began: Instant,
    /// Founders that were in term 0 after this start.
    new: BTreeSet<NodeId>,
    /// Starts of other founders after which this member was in term 0.
    witnessed: BTreeMap<NodeId, u64>,
    /// Listed members that would found the cluster with another list.
    disagreeing: BTreeSet<NodeId>,
    /// The decision, while it is being written.
    decided: Option<(Founding, HardState)>,
}

impl FirstStart {
    pub(super) const fn new(began: Instant) -> Self {
        Self {
            began,
            new: BTreeSet::new(),
            witnessed: BTreeMap::new(),
            disagreeing: BTreeSet::new(),
            decided: None,
        }
    }

    pub(super) fn problem(&self, with: NodeId, context: &Context) -> Option<String> {
        let blocks = context.founding.is_none() && self.disagreeing.contains(&with);
        blocks.then(|| "the lists of members differ".to_owned())
    }

    pub(super) fn tick(&mut self, context: &mut Context, log: &mut Log) {
        let members = context.options.members.clone();
        let question = Note::IsNew { start: context.start, members: members.clone() };
        for peer in context.network.peers() {
            context.tell(peer, &question);
        }
        // If all founders have lost their disks, later members get time to dial in and say so.
        let waits = context.now - self.began < context.options.election_timeout;
        if self.new.len() + 1 == members.len() && !waits {
            let salt = if members.len() == 1 { context.start } else { 0 };
            let fields = Writer::default().bytes(&context.options.cluster).members(&members);
            let group = GroupId::new(coracle_crc::crc32c(&fields.u64(salt).0));
            self.decide(Founding { group, founders: members }, HardState::default(), log);
        }
    }

    pub(super) fn handle_question(
        &mut self,
        from: NodeId,
        start: u64,
        members: &Members,
        context: &mut Context,
    ) {
        let own = context.founding.as_ref().map_or(&context.options.members, |it| &it.founders);
        if own == members {
            self.disagreeing.remove(&from);
            self.witness(from, start, context);
        } else if context.founding.is_none()
            && own.contains_key(&from.get())
            && self.disagreeing.insert(from)
        {
            tracing::warn!("founders need equal lists, but member {} has {members:?}", from.get());
        }
        if self.witnessed.get(&from) == Some(&start) {
            context.tell(from, &Note::New { asker_start: start, start: context.start });
        } else if let Some(founding) = context.founding.clone().filter(|_| !is_new(context)) {
            context.tell(from, &Note::Founded(founding));
        }
    }

    pub(super) fn handle_new(&mut self, from: NodeId, start: u64, context: &Context) {
        if context.options.members.contains_key(&from.get()) {
            self.new.insert(from);
            self.witness(from, start, context);
        }
    }

    pub(super) fn decide(&mut self, founding: Founding, hard_state: HardState, log: &mut Log) {
        if self.decided.is_none() {
            log.begin_batch();
            log.save_hard_state(hard_state);
            self.decided = Some((founding, hard_state));
        }
    }

    /// Completes the bootstrap once the first batch is durable. The member file is written after
    /// that batch, so a member file without a log proves that the log was lost.
    pub(super) fn persisted(
        &mut self,
        context: &mut Context,
        directory: &Directory,
    ) -> Result<(), Failure> {
        let Some((founding, hard_state)) = self.decided.take() else { return Ok(()) };
        directory.save(&context.options, &founding)?;
        let membership = first_membership(&founding.founders);
        let recovered = Recovered { hard_state, membership, ..Recovered::default() };
        context.raft = new_raft(&context.options, recovered);
        context.network.learn(&founding.founders);
        context.network.learn(&context.options.members);
        context.founding = Some(founding);
        Ok(())
    }

    fn witness(&mut self, of: NodeId, start: u64, context: &Context) {
        if is_new(context) {
            self.witnessed.insert(of, start);
        }
    }
}

fn is_new(context: &Context) -> bool {
    context.founding.is_none() || (context.raft.remembers() && context.raft.term().get() == 0)
}
