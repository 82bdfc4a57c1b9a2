//! What drivers and the other parts of a core tell about pops, replies and connections.

use std::collections::BTreeMap;

use crate::command::Command;
use crate::command::hold_tag::{Fate, HoldTag};
use crate::command::holds::{self, Caller, EXCUSES};
use crate::core::Core;
use crate::core::control::message::{Control, send_control};
use crate::core::control::verdict::{Judged, Verdict};
use crate::core::holds::Holds;
use crate::core::holds::inquiry::{PATIENCE_LOOKS, end_holds};
use crate::core::holds::ledger::{Numbers, RELEASES_MAX};
use crate::core::holds::requests::Purpose;
use crate::core::memory_reports::MemoryLevel;
use crate::core::outages;
use crate::core::space::{disk_space, memory};
use crate::planted::{Bug, planted};
use crate::request::{ClientCommand, Origin, TaskOutcome, limit};
use crate::{ClientId, CoreAddr, Delivery, Request, Token};

/// Holds of one client that wait for its acknowledgement.
const UNACKNOWLEDGED_MAX: usize = 16_384;
/// Holds of one question.
const QUESTION_HOLDS_MAX: usize = 16_384;
/// A core that has not run for so long may have made its clients give up.
const PAUSE_MS: u64 = 1500;

impl Core {
    /// Turns on redelivery for the lists whose names match one of these glob patterns, in all
    /// databases. An element that `BLPOP` or `BRPOP` takes from one returns to it unless its client
    /// acknowledges it: by its next blocking pop, or by [`Core::acknowledge`].
    pub fn set_redelivery(&mut self, patterns: &[impl AsRef<[u8]>]) {
        self.ctx.hold_policy.set_patterns(patterns);
    }

    /// Has such an element go to the dead jobs of its queue once so many of its holds were
    /// abandoned. With 0, the default, it returns any number of times.
    pub const fn set_delivery_limit(&mut self, deliveries: u32) {
        self.holds.delivery_limit = deliveries;
    }

    /// Has the looks at holds come every `ms` milliseconds, or with each tick if that is longer.
    #[cfg(any(test, feature = "testing"))]
    pub const fn set_look_period(&mut self, ms: u64) {
        self.holds.look_ms = ms;
    }

    /// Tells what has become of the oldest replies to a client's commands that
    /// [hold elements](Command::hold_elements), as far as their tokens pass the test. The tokens of
    /// a client must ascend. Replies that are not reported before the client is gone never left.
    pub fn note_replies(
        &mut self,
        client: ClientId,
        delivery: Delivery,
        is_meant: &dyn Fn(Token) -> bool,
    ) {
        let Holds { clients, ledger, .. } = &mut self.holds;
        clients.note_replies(&self.ctx, (client, delivery), is_meant, ledger);
    }

    /// The number of elements with redelivery that a client has not acknowledged.
    #[inline]
    pub fn held_elements(&self, client: ClientId) -> usize {
        self.holds.clients.get(client).map_or(0, |it| it.unacknowledged.len())
    }

    /// Whether the pop of this token has given its client the newest of those.
    pub fn holds_element_of(&self, client: ClientId, pop: Token) -> bool {
        self.holds.clients.get(client).is_some_and(|it| it.newest == Some(pop))
    }

    /// Says that a client cannot have read the last `count` of those when it sent what comes next,
    /// which then does not acknowledge them. Each new one sets the count to 0.
    pub fn set_unread_elements(&mut self, client: ClientId, count: usize) {
        if let Some(client) = self.holds.clients.get_mut(client) {
            client.unread = count;
        }
    }

    /// Acknowledges the elements that a client holds and can have read, as `QUIT` does.
    pub fn acknowledge(&mut self, client: ClientId) {
        let Holds { clients, ledger, .. } = &mut self.holds;
        clients.release_delivered(&self.ctx, client, ledger);
        clients.acknowledge(&self.ctx, client, ledger);
    }

    /// Reports that a client has closed its connection after all its replies. That acknowledges its
    /// elements with redelivery if it has written something since the last pop, and nothing has
    /// failed.
    pub fn client_closed(&mut self, client: ClientId) {
        let Holds { clients, ledger, .. } = &mut self.holds;
        if clients.get(client).is_some_and(|it| it.has_finished_job())
            || planted(Bug::AnyCloseAcknowledges)
        {
            clients.acknowledge(&self.ctx, client, ledger);
        }
    }

    /// Ends the holds that last until the end of their connections, because the node is about to
    /// close all of those. [`Core::pause_blocking`] tells when that is stored.
    pub fn end_delivered_holds(&mut self) {
        let Holds { clients, ledger, .. } = &mut self.holds;
        clients.ids().for_each(|client| clients.end_delivered(&self.ctx, client, ledger));
    }

    /// Takes a client's command that holds elements, and tags it unless it blocks.
    #[inline(never)]
    pub(in crate::core) fn take_pop(&mut self, request: &mut Request) {
        let Request { client, token, ref mut command, .. } = *request;
        let Holds { clients, ledger, .. } = &mut self.holds;
        clients.release_delivered(&self.ctx, client, ledger);
        if command.blocks() {
            clients.add(client, token, None);
        } else if self.ctx.hold_policy.has_holds {
            self.tag_pops(command, Caller::Plain, self.ctx.spans_buckets(command));
            self.holds.clients.add(client, token, Some(command));
        }
    }

    /// Lets releases share the sync of a client's write.
    #[inline]
    pub(in crate::core) fn release_with_write(&mut self) {
        self.holds.ledger.note_write(self.ctx.ticks, &mut self.holds.requests);
    }

    /// Takes the beginning of any blocking pop. Returns its refusal, if it could hold nothing more.
    pub(in crate::core) fn begin_blocking_pop(&mut self, client: ClientId) -> Option<TaskOutcome> {
        self.acknowledge(client);
        (self.holds.clients.get(client)?.unread >= UNACKNOWLEDGED_MAX).then(|| {
            limit(format!(
                "ERR nothing was popped: a pipeline may hold {UNACKNOWLEDGED_MAX} elements for \
                 redelivery; read their replies before you send further pops"
            ))
        })
    }

    /// Has the try of a blocking pop hold its elements.
    pub(in crate::core) fn hold_try(
        &mut self,
        id: &ClientCommand,
        (caller, spans_buckets): (Caller, bool),
        command: &mut Command,
    ) {
        let noted = if self.ctx.hold_policy.has_holds {
            self.tag_pops(command, caller, spans_buckets);
            Some(command.clone())
        } else {
            let Holds { in_hashes, ledger, delivery_limit, .. } = &mut self.holds;
            in_hashes.hold_try(&self.ctx, command, *delivery_limit, ledger)
        };
        // That of a try that has turned out to be too large for its leader.
        if let Some(number) = self.holds.clients.replace_try(id, noted) {
            self.holds.in_hashes.end_try(number);
            self.holds.ledger.close(number);
        }
    }

    /// Takes the end of a try that gives no reply. If it `may_have_taken` elements into a hold that
    /// can be undone, returns the number of that.
    pub(in crate::core) fn end_try(
        &mut self,
        id: &ClientCommand,
        may_have_taken: bool,
    ) -> Option<u64> {
        let number = self.holds.clients.replace_try(id, None)?;
        let is_in_hash = self.holds.in_hashes.end_try(number);
        if may_have_taken {
            self.note_trouble();
            self.holds.ledger.fail(number, Verdict::Unsent, 0);
        } else {
            self.holds.ledger.close(number);
        }
        (may_have_taken && !is_in_hash).then_some(number)
    }

    /// Notes the outcome of any command of a client.
    #[inline]
    pub(in crate::core) fn note_for_hold(&mut self, id: &ClientCommand, outcome: &TaskOutcome) {
        if self.holds.clients.is_watched(id.client) {
            self.note_watched(id, outcome);
        }
    }

    /// Notes that a client gets an error in place of the reply that its command had.
    pub(in crate::core) fn lose_reply(&mut self, token: Token) {
        self.holds.clients.lose_reply(token, &mut self.holds.ledger);
    }

    /// Notes that the node has failed a client, or may have.
    pub(in crate::core) fn note_trouble(&mut self) {
        self.holds.clients.troubled_at_ms = Some(self.ctx.clocks.boot_ms());
    }

    pub(in crate::core) fn forget_holds(&mut self, client: ClientId) {
        self.look_for_trouble();
        let Holds { clients, ledger, looks, .. } = &mut self.holds;
        // The worker may be about to finish the job, or to crash again.
        clients.forget(&self.ctx, client, *looks + PATIENCE_LOOKS, ledger);
    }

    /// Sends all releases, and keeps the holds with redelivery from counting as failed deliveries.
    /// Returns whether nothing of that is under way.
    pub(in crate::core) fn store_holds(&mut self) -> bool {
        let Holds { clients, ledger, requests, in_hashes, .. } = &mut self.holds;
        ledger.send(|_| true, requests);
        let (excused, mut by_slot) = (clients.take_unexcused(), BTreeMap::<_, Numbers>::new());
        for (slot, taken) in excused.iter().filter_map(|it| Some((it.slot?, it))) {
            by_slot.entry(slot).or_default().push(taken.number.to_le_bytes());
        }
        for (slot, numbers) in by_slot {
            for numbers in numbers.chunks(RELEASES_MAX) {
                requests.send(Purpose::Release, holds::release(slot, EXCUSES, numbers));
            }
        }
        let excuses = excused.iter().any(|it| it.slot.is_none());
        in_hashes.store(&self.ctx, ledger, excuses, requests);
        !requests.are_releasing()
    }

    pub(in crate::core) fn tick_holds(&mut self) {
        self.holds.ledger.tick(self.ctx.ticks, &mut self.holds.requests);
        let now_ms = self.ctx.clocks.boot_ms();
        if now_ms < self.holds.looked_at_ms + self.holds.look_ms {
            return;
        }
        self.look_for_trouble();
        let look = self.holds.looks + 1;
        let Holds { inquiry, in_hashes, ledger, requests, delivery_limit, .. } = &mut self.holds;
        in_hashes.look(&mut self.ctx, (ledger, look), *delivery_limit, requests);
        let questions = inquiry.look(&self.ctx, look);
        (self.holds.looks, self.holds.looked_at_ms) = (look, now_ms);
        for (holder, holds) in questions {
            let Holds { requests, delivery_limit, .. } = &mut self.holds;
            end_holds(&self.ctx, (holder, &holds), *delivery_limit, requests);
            // The newest first, in which order pops are undone.
            holds.rchunks(QUESTION_HOLDS_MAX).for_each(|holds| self.ask_holder(holder, holds));
        }
    }

    /// Answers the question of a leader.
    pub(in crate::core) fn judge_holds(&mut self, leader: CoreAddr, mut holds: Vec<Judged>) {
        holds.iter_mut().for_each(|it| {
            it.verdict = self.holds.ledger.verdict(it.number, self.holds.looks);
        });
        holds.retain(|it| it.verdict != Verdict::Keep);
        match leader == self.ctx.config.addr {
            true => self.take_verdicts(leader, &holds),
            false => send_control(&mut self.ctx, leader, &Control::Verdicts(holds)),
        }
    }

    pub(in crate::core) fn take_verdicts(&mut self, holder: CoreAddr, holds: &[Judged]) {
        let Holds { inquiry, requests, delivery_limit, .. } = &mut self.holds;
        inquiry.note_answer(holder);
        end_holds(&self.ctx, (holder, holds), *delivery_limit, requests);
    }

    pub(in crate::core) fn send_hold_requests(&mut self) {
        for (number, command) in self.holds.requests.take_unsent() {
            self.route(self.ctx.own_task(Origin::Holds(number), command));
        }
    }

    pub(in crate::core) fn hold_request_answered(&mut self, number: u64, outcome: &TaskOutcome) {
        let reply = if let TaskOutcome::Done(reply) = outcome { Some(reply) } else { None };
        if let Purpose::Acknowledge(numbers) = self.holds.requests.answered(number, reply) {
            self.holds.in_hashes.acknowledged(&numbers, reply.is_some());
        }
    }

    fn tag_pops(&mut self, command: &mut Command, caller: Caller, spans_buckets: bool) {
        let (ctx, ledger) = (&self.ctx, &mut self.holds.ledger);
        // The coordinator of any other command may log nothing in the bucket of the first key.
        let takes_releases = !command.is_transaction() && !spans_buckets;
        let is_torn = command.writes_beside_pops();
        command.tag_pops(|pop| {
            let fate = |key: &[u8]| match is_torn {
                true => Fate::Dead,
                false => ctx.hold_policy.fate(pop, caller, key),
            };
            let released = match takes_releases {
                true => ledger.take_releases(ctx.config.map.bucket_of(pop.slot)),
                false => Numbers::new(),
            };
            let (number, holder, fates) = (ledger.open(), ctx.config.addr, holds::fates(pop, fate));
            pop.with_hold_tag(&HoldTag { number, holder, released: &released, fates: &fates })
        });
    }

    #[inline(never)]
    fn note_watched(&mut self, id: &ClientCommand, outcome: &TaskOutcome) {
        let had_job = self.held_elements(id.client) > 0;
        let Holds { clients, ledger, in_hashes, .. } = &mut self.holds;
        let is_in_hash = |number, queue: &[u8]| in_hashes.note_taken(number, queue);
        clients.answered((id, outcome), ledger, is_in_hash);
        if had_job && planted(Bug::AnyCommandAcknowledges) {
            self.acknowledge(id.client);
        }
    }

    fn ask_holder(&mut self, holder: CoreAddr, holds: &[Judged]) {
        match holder == self.ctx.config.addr {
            true => self.judge_holds(holder, holds.to_vec()),
            false => send_control(&mut self.ctx, holder, &Control::VerdictsWanted(holds.to_vec())),
        }
    }

    /// A worker's other connections may be on other cores, so their failures are not seen here.
    fn look_for_trouble(&mut self) {
        let (ctx, holds) = (&self.ctx, &self.holds);
        if holds.clients.lasting > 0
            && (ctx.clocks.boot_ms() >= holds.looked_at_ms + PAUSE_MS
                || memory::worst_level(ctx) == MemoryLevel::Full
                || disk_space::may_refuse(ctx)
                || outages::is_any_overdue(ctx))
        {
            self.note_trouble();
        }
    }
}
