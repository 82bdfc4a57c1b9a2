//! Proposals: forwarding commands to the leader, retrying them, and returning their results.
//!
//! An entry contains its call id, so the member that was called finds the result when it applies
//! the entry. A command is offered to a leader for one term only. Terms ascend in the log: once an
//! entry of a later term is applied, a command that has not been applied never will be, and is
//! offered again.

use std::collections::{BTreeMap, BTreeSet};

use coracle_raft::{LogIndex, NodeId, Payload, SendState, Term};

use super::context::Context;
use crate::error::Error;
use crate::protocol::{Content, Note};
use crate::request::Caller;

struct Call<T> {
    payload: Payload,
    caller: Caller<T>,
    /// The term whose leader may have appended it.
    offered_in: Option<Term>,
}

/// Leader only: a follower waits to hear that its commands are committed.
#[derive(Default)]
struct Waiting {
    last: LogIndex,
    told: LogIndex,
}

pub(super) struct Commands<T> {
    calls: BTreeMap<u64, Call<T>>,
    unsent: BTreeSet<u64>,
    /// The leader of this term has declined a command since the last heartbeat.
    declined_in: Option<Term>,
    applied_term: Term,
    followers: BTreeMap<NodeId, Waiting>,
}

impl<T> Commands<T> {
    pub(super) fn new() -> Self {
        Self {
            calls: BTreeMap::new(),
            unsent: BTreeSet::new(),
            declined_in: None,
            applied_term: Term::default(),
            followers: BTreeMap::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub(super) fn push(&mut self, command: &[u8], caller: Caller<T>, context: &mut Context) {
        let id = context.next_call();
        let payload = Content::Command(id, command).encode();
        self.calls.insert(id.number, Call { payload, caller, offered_in: None });
        self.unsent.insert(id.number);
    }

    /// Proposes or forwards unsent commands, as far as the leader has room.
    pub(super) fn offer(&mut self, context: &mut Context) {
        let term = context.raft.term();
        let Some(leader) = context.raft.leader() else { return };
        while let Some(number) = self.unsent.first().filter(|_| self.declined_in != Some(term)) {
            let call = self.calls.get_mut(number).expect("a call that ends leaves `unsent`");
            let payload = call.payload.clone();
            if context.network.has_room(leader) {
                context.tell(leader, &Note::Propose { group: context.group(), term, payload });
            } else if leader != context.raft.node() || context.raft.propose(payload).is_err() {
                return;
            }
            call.offered_in = Some(term);
            self.unsent.pop_first();
        }
    }

    pub(super) fn handle_proposal(
        &mut self,
        from: NodeId,
        term: Term,
        payload: Payload,
        has_room: bool,
        context: &mut Context,
    ) {
        let Some(Content::Command(call, command)) = Content::decode(&payload) else { return };
        let raft = &mut context.raft;
        // A follower that needs a snapshot might never see the entry, and so not its result.
        let follows =
            raft.progress().any(|(id, it)| id == from && it.state == SendState::Replicate);
        let fits = has_room && command.len() <= context.options.command_bytes_max();
        if fits
            && follows
            && raft.term() == term
            && let Ok(position) = raft.propose(payload)
        {
            self.followers.entry(from).or_default().last = position.index;
        } else {
            context.tell(from, &Note::Declined { call, term });
        }
    }

    pub(super) fn handle_declined(&mut self, number: u64, term: Term) {
        let offer = self.calls.get_mut(&number).map(|call| &mut call.offered_in);
        if offer.and_then(|offer| offer.take_if(|it| *it == term)).is_some() {
            self.unsent.insert(number);
            self.declined_in = Some(term);
        }
    }

    /// Whether a follower needs the commit index now, rather than with the next heartbeat.
    pub(super) fn take_commit_news(&mut self, context: &Context) -> bool {
        let (raft, mut has_news) = (&context.raft, false);
        self.followers.retain(|&id, waiting| {
            let Some((_, progress)) = raft.progress().find(|it| it.0 == id) else { return false };
            let commit = raft.commit().min(progress.matched);
            has_news |= std::mem::replace(&mut waiting.told, commit) < commit;
            commit < waiting.last
        });
        has_news
    }

    /// Answers this member's applied calls. `term` is that of the last applied entry; commands
    /// offered in earlier terms are lost, and are offered again.
    pub(super) fn applied(&mut self, outputs: Vec<(u64, T)>, term: Term) {
        for (number, output) in outputs {
            if let Some(call) = self.calls.remove(&number) {
                assert!(call.offered_in.is_some(), "a command that counted as lost was applied");
                call.caller.answer(Ok(output));
            }
        }
        if term > self.applied_term {
            self.applied_term = term;
            for (&number, call) in &mut self.calls {
                if call.offered_in.take_if(|offered| *offered < term).is_some() {
                    self.unsent.insert(number);
                }
            }
        }
    }

    /// Fails the calls that an installed snapshot ending in `term` may include: their outcome is
    /// unknown.
    pub(super) fn skipped(&mut self, term: Term) {
        let covered =
            self.calls.extract_if(.., |_, call| call.offered_in.is_some_and(|it| it <= term));
        covered.for_each(|(_, call)| call.caller.answer(Err(Error::Unknown)));
    }

    pub(super) const fn resume(&mut self) {
        self.declined_in = None;
    }

    pub(super) fn expire(&mut self, context: &Context) {
        while let Some(oldest) = self.calls.first_entry()
            && oldest.get().caller.deadline <= context.now
        {
            let is_unsent = self.unsent.remove(oldest.key());
            let error = if is_unsent { Error::Unavailable } else { Error::Unknown };
            oldest.remove().caller.answer(Err(error));
        }
    }

    pub(super) fn stop(self) {
        for call in self.calls.into_values() {
            call.caller.answer(Err(call.offered_in.map_or(Error::Stopped, |_| Error::Unknown)));
        }
    }
}
