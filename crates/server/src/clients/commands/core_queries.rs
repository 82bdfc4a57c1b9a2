//! This core's part in core queries: lists its connections, and reports its digests. Also closes
//! and unblocks connections.

use std::time::Instant;

use coracle_engine::{Core, Unblock};
use coracle_ring::Ring;

use crate::admin::{CoreAnswer, CoreQuery, Filter, Kill, KillAction, digest_rows};
use crate::clients::connection::Connection;
use crate::clients::lifecycle::Closing;
use crate::clients::{Clients, Context};

impl Clients {
    /// Answers the open queries, and sends the replies of finished ones to the clients of this core
    /// that opened them.
    pub(in crate::clients) fn answer_core_queries(&mut self, context: &mut Context<'_>) {
        let (queries, here) = (&context.shared.core_queries, context.me.core);
        for (number, query) in queries.unanswered(here) {
            let answer = match query {
                CoreQuery::List(filter) => {
                    let selected =
                        self.table.iter().filter(|it| filter.matches(&it.state, context.now));
                    let line = |c: &Connection| (c.state.id, c.line(context.now));
                    CoreAnswer::Lines(selected.map(line).collect())
                }
                CoreQuery::Digests { now } => CoreAnswer::Digests(digest_rows(context.core, now)),
            };
            queries.answer(here, number, answer);
        }
        for (token, reply) in queries.take_finished(here, Instant::now()) {
            self.reply(token, reply, context);
        }
    }

    /// This core's part of `CLIENT KILL` or `UNBLOCK`. Returns the number of connections.
    pub(in crate::clients) fn execute_kill(
        &mut self,
        kill: &Kill,
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) -> u64 {
        match kill.action {
            KillAction::Close | KillAction::CloseOne => self.kill(&kill.filter, ring, context),
            KillAction::Unblock(how) => self.unblock(&kill.filter, how, context).into(),
        }
    }

    /// `CLIENT UNBLOCK`. Returns whether the client is here, and was blocked.
    fn unblock(&self, filter: &Filter, how: Unblock, context: &mut Context<'_>) -> bool {
        let mut blocked = self.table.iter().filter(|it| it.blocking.is_blocked());
        let blocked = blocked.find(|it| filter.matches(&it.state, context.now));
        blocked.map(|connection| context.core.unblock(connection.client(), how)).is_some()
    }

    /// Closes the blocked connections, which would take elements from what a load brings.
    pub(crate) fn disconnect_blocked(&self, core: &mut Core) {
        for connection in self.table.iter().filter(|connection| connection.blocking.is_blocked()) {
            core.unblock(connection.client(), Unblock::Disconnect);
        }
    }

    /// Closes connections, and returns their number.
    fn kill(&mut self, filter: &Filter, ring: &mut Ring, context: &mut Context<'_>) -> u64 {
        let mut count = 0;
        for index in 0..self.table.slot_count() {
            if self.table.get(index).is_some_and(|it| filter.matches(&it.state, context.now)) {
                count += 1;
                self.kill_one(index, ring, context);
            }
        }
        count
    }

    /// Closes a connection. If it waits for the reply of an exclusive command, it gets that first.
    pub(in crate::clients) fn kill_one(
        &mut self,
        index: usize,
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) {
        match self.table.get_mut(index).filter(|it| it.replies.has_exclusive()) {
            Some(connection) => {
                connection.life.close(Closing::Killed);
                context.pubsub.forget(connection);
                self.table.touch(index);
            }
            None => self.close(index, ring, context),
        }
    }
}
