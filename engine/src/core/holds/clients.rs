//! The pops of a core's clients, from their arrival until their holds have a verdict.

use std::collections::VecDeque;
use std::mem;

use smallvec::SmallVec;

use crate::command::hold_tag::Fate;
use crate::command::{Access, Command};
use crate::core::context::Context;
use crate::core::control::verdict::Verdict;
use crate::core::holds::ledger::Ledger;
use crate::planted::{Bug, planted};
use crate::reply::ErrorKind;
use crate::request::{ClientCommand, TaskOutcome};
use crate::{ClientId, Delivery, Reply, SlotId, Token};

/// Bytes accounted for a lasting hold.
pub(super) const HOLD_BYTES: usize = 192;
/// A connection that ends so soon after trouble may do so because of it.
const REACTION_MS: u64 = 30_000;

/// A hold whose reply is known.
#[derive(Clone, Copy, Debug)]
pub(super) struct Taken {
    pub(super) number: u64,
    /// That of its queue; `None` if it is in a hash, which needs no release.
    pub(super) slot: Option<SlotId>,
    pub(super) fate: Fate,
}

impl Taken {
    fn release(self, ctx: &Context, ledger: &mut Ledger) {
        match self.slot {
            Some(slot) => ledger.release(ctx, slot, self.number),
            None => ledger.close(self.number),
        }
    }
}

#[derive(Debug)]
enum Stage {
    /// A blocking pop without a try that may take elements.
    Idle,
    /// With its hold tags.
    Begun(Command),
    Answered(SmallVec<[Taken; 1]>),
}

/// A command with pops whose reply has not left.
#[derive(Debug)]
struct Pop {
    token: Token,
    stage: Stage,
    /// The verdict if its reply never leaves.
    if_unsent: Verdict,
}

impl Pop {
    /// Gives up the holds that it has or may have.
    fn fail(&mut self, verdict: Verdict, ledger: &mut Ledger) {
        match mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Idle => {}
            Stage::Begun(it) => it.held_pops().for_each(|it| ledger.fail(it.2.number, verdict, 0)),
            Stage::Answered(all) => all.iter().for_each(|it| ledger.fail(it.number, verdict, 0)),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Client {
    /// By ascending token.
    pops: VecDeque<Pop>,
    /// Those of [`Fate::Requeue`] whose replies have left, and the boot clock at the first.
    delivered: SmallVec<[Taken; 1]>,
    delivered_at_ms: u64,
    /// Those of [`Fate::Redeliver`], oldest first. The rest is about them.
    pub(super) unacknowledged: VecDeque<Taken>,
    /// The pop of the newest.
    pub(super) newest: Option<Token>,
    /// See [`crate::Core::set_unread_elements`].
    pub(super) unread: usize,
    /// Its node sends clients away, and has asked for them to be excused.
    is_excused: bool,
    /// What it has done since that pop.
    has_written: bool,
    has_failed: bool,
}

impl Client {
    fn pop(&mut self, token: Token) -> Option<&mut Pop> {
        // The driver's tokens may wrap.
        let first = self.pops.front()?.token.0;
        let offset = |it: &Pop| it.token.0.wrapping_sub(first);
        let at = self.pops.binary_search_by_key(&token.0.wrapping_sub(first), offset).ok()?;
        self.pops.get_mut(at)
    }

    /// Whether an orderly close acknowledges its elements.
    pub(super) const fn has_finished_job(&self) -> bool {
        self.has_written && !self.has_failed
    }

    fn note_outcome(&mut self, access: Access, outcome: &TaskOutcome) {
        let is_error = |reply: &Reply| matches!(reply, Reply::Error(_));
        match outcome {
            TaskOutcome::Done(Reply::Array(replies)) if replies.iter().any(is_error) => {
                self.has_failed = true;
            }
            // A transaction whose `WATCH` has failed, or a pop that has found nothing.
            TaskOutcome::Done(Reply::Null) => {}
            TaskOutcome::Done(reply) if !is_error(reply) => {
                self.has_written |= access == Access::Write;
            }
            _ => self.has_failed = true,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Clients {
    /// By the client's number.
    list: Vec<Client>,
    /// The boot clock at the last sign that the node cannot serve its clients.
    pub(super) troubled_at_ms: Option<u64>,
    /// The holds that outlast their replies: now, and since the start.
    pub(super) lasting: u64,
    pub(super) lasting_total: u64,
}

impl Clients {
    #[inline]
    pub(super) fn get(&self, client: ClientId) -> Option<&Client> {
        self.list.get(client.0 as usize)
    }

    pub(super) fn get_mut(&mut self, client: ClientId) -> Option<&mut Client> {
        self.list.get_mut(client.0 as usize)
    }

    /// Whether the outcomes of a client's commands matter.
    #[inline]
    pub(super) fn is_watched(&self, client: ClientId) -> bool {
        self.get(client).is_some_and(|it| !it.pops.is_empty() || !it.unacknowledged.is_empty())
    }

    /// Takes a command with pops. It has its tags, unless it blocks.
    pub(super) fn add(&mut self, client: ClientId, token: Token, tagged: Option<&Command>) {
        let index = client.0 as usize;
        if index >= self.list.len() {
            self.list.resize_with(index + 1, Client::default);
        }
        let is_torn = tagged.is_some_and(Command::writes_beside_pops);
        let if_unsent = if is_torn { Verdict::Abandoned } else { Verdict::Unsent };
        let stage = tagged.cloned().map_or(Stage::Idle, Stage::Begun);
        self.list[index].pops.push_back(Pop { token, stage, if_unsent });
    }

    /// Notes the next try of a blocking pop, if there is one. Returns the number of the last.
    pub(super) fn replace_try(&mut self, id: &ClientCommand, new: Option<Command>) -> Option<u64> {
        let pop = self.get_mut(id.client)?.pop(id.token)?;
        match mem::replace(&mut pop.stage, new.map_or(Stage::Idle, Stage::Begun)) {
            Stage::Begun(old) => Some(old.view().hold_tag()?.number),
            Stage::Idle | Stage::Answered(_) => None,
        }
    }

    /// Takes the outcome of any command. `is_in_hash` is asked about each new hold and its queue.
    pub(super) fn answered(
        &mut self,
        (id, outcome): (&ClientCommand, &TaskOutcome),
        ledger: &mut Ledger,
        mut is_in_hash: impl FnMut(u64, &[u8]) -> bool,
    ) {
        let client = &mut self.list[id.client.0 as usize];
        if !client.unacknowledged.is_empty() {
            client.note_outcome(id.access, outcome);
        }
        let Some(pop) = client.pop(id.token) else { return };
        let may_have_taken =
            outcome.is_unknown() || outcome.kind() == Some(ErrorKind::ReplyTooLong);
        if may_have_taken && !planted(Bug::UncertainPopForgotten) {
            return pop.fail(pop.if_unsent, ledger);
        }
        let Stage::Begun(command) = &pop.stage else { return };
        let mut all = SmallVec::<[Taken; 1]>::new();
        for (position, step, tag) in command.held_pops() {
            let Some(popped) = reply_at(outcome, position).and_then(|it| step.popped(it)) else {
                ledger.close(tag.number);
                continue;
            };
            let slot = (!is_in_hash(tag.number, popped.queue)).then(|| step.slot_of(popped.queue));
            all.push(Taken { number: tag.number, slot, fate: tag.fate(popped.position) });
        }
        let redelivered = all.first().copied().filter(|it| it.fate == Fate::Redeliver);
        pop.stage = Stage::Answered(all);
        if let Some(taken) = redelivered {
            client.unacknowledged.push_back(taken);
            (client.newest, client.unread) = (Some(id.token), 0);
            (client.is_excused, client.has_written, client.has_failed) = Default::default();
            (self.lasting, self.lasting_total) = (self.lasting + 1, self.lasting_total + 1);
        }
    }

    /// Records that a client gets an error in place of the reply that this command had.
    pub(super) fn lose_reply(&mut self, token: Token, ledger: &mut Ledger) {
        if let Some(pop) = self.list.iter_mut().find_map(|client| client.pop(token)) {
            pop.fail(pop.if_unsent, ledger);
        }
    }

    /// See [`crate::Core::note_replies`].
    pub(super) fn note_replies(
        &mut self,
        ctx: &Context,
        (client, delivery): (ClientId, Delivery),
        is_meant: &dyn Fn(Token) -> bool,
        ledger: &mut Ledger,
    ) {
        let Some(client) = self.list.get_mut(client.0 as usize) else { return };
        while let Some(mut pop) = client.pops.pop_front_if(|it| is_meant(it.token)) {
            let Stage::Answered(all) = &pop.stage else {
                // Its pipeline was stopped before it.
                pop.fail(pop.if_unsent, ledger);
                continue;
            };
            for &taken in all {
                match (taken.fate, delivery) {
                    (Fate::Redeliver, _) => {}
                    (_, Delivery::Unknown) => ledger.fail(taken.number, Verdict::Abandoned, 0),
                    (Fate::Dead, Delivery::Sent) => taken.release(ctx, ledger),
                    (Fate::Requeue, Delivery::Sent) => {
                        if client.delivered.is_empty() {
                            client.delivered_at_ms = ctx.clocks.boot_ms();
                        }
                        client.delivered.push(taken);
                        self.lasting += 1;
                        self.lasting_total += 1;
                    }
                }
            }
        }
    }

    /// Releases the holds of [`Fate::Requeue`] whose replies have left.
    pub(super) fn release_delivered(&mut self, ctx: &Context, id: ClientId, ledger: &mut Ledger) {
        let Some(client) = self.list.get_mut(id.0 as usize) else { return };
        self.lasting -= client.delivered.len() as u64;
        client.delivered.iter().for_each(|taken| taken.release(ctx, ledger));
        client.delivered.clear();
    }

    /// Releases the holds of [`Fate::Redeliver`] that a client can have read.
    pub(super) fn acknowledge(&mut self, ctx: &Context, id: ClientId, ledger: &mut Ledger) {
        let Some(client) = self.list.get_mut(id.0 as usize) else { return };
        let unread = if planted(Bug::UnreadReplyAcknowledged) { 0 } else { client.unread };
        let count = client.unacknowledged.len().saturating_sub(unread);
        self.lasting -= count as u64;
        client.unacknowledged.drain(..count).for_each(|taken| taken.release(ctx, ledger));
    }

    /// Ends the delivered holds of a client that is to send nothing more. Celery and RQ record a
    /// job after its pop, and leave if they cannot. So after trouble nobody knows if it is safe.
    pub(super) fn end_delivered(&mut self, ctx: &Context, id: ClientId, ledger: &mut Ledger) {
        let Some(client) = self.list.get_mut(id.0 as usize) else { return };
        let is_reaction = self.troubled_at_ms.is_some_and(|at| {
            at >= client.delivered_at_ms && ctx.clocks.boot_ms() <= at + REACTION_MS
        });
        if !is_reaction || planted(Bug::TroubleIgnored) {
            return self.release_delivered(ctx, id, ledger);
        }
        self.lasting -= client.delivered.len() as u64;
        client.delivered.drain(..).for_each(|it| ledger.fail(it.number, Verdict::Abandoned, 0));
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = ClientId> + use<> {
        (0..).take(self.list.len()).map(ClientId)
    }

    /// Ends all holds of a closed connection. Unacknowledged ones are abandoned at `from_look`.
    pub(super) fn forget(
        &mut self,
        ctx: &Context,
        id: ClientId,
        from_look: u64,
        ledger: &mut Ledger,
    ) {
        self.end_delivered(ctx, id, ledger);
        let Some(client) = self.get_mut(id).map(mem::take) else { return };
        for mut pop in client.pops {
            let is_lost = planted(Bug::UnsentReplyReleased);
            pop.fail(if is_lost { Verdict::Delivered } else { pop.if_unsent }, ledger);
        }
        self.lasting -= client.unacknowledged.len() as u64;
        for taken in client.unacknowledged {
            ledger.fail(taken.number, Verdict::Abandoned, from_look);
        }
    }

    /// The unacknowledged holds that were not excused yet, and are from now on.
    pub(super) fn take_unexcused(&mut self) -> Vec<Taken> {
        let due = self.list.iter_mut().filter(|it| !it.unacknowledged.is_empty() && !it.is_excused);
        due.flat_map(|client| {
            client.is_excused = true;
            client.unacknowledged.iter().copied()
        })
        .collect()
    }
}

/// The reply of a command, or of the part of a transaction at this position.
fn reply_at(outcome: &TaskOutcome, position: Option<usize>) -> Option<&Reply> {
    match (outcome, position) {
        (TaskOutcome::Done(reply), None) => Some(reply),
        (TaskOutcome::Done(Reply::Array(replies)), Some(at)) => replies.get(at),
        (TaskOutcome::Parts(parts), Some(at)) => reply_at(parts.get(at)?, None),
        _ => None,
    }
}
