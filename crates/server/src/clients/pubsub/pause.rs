//! `CLIENT PAUSE` and `CLIENT UNPAUSE` for the whole cluster.
//!
//! A command changes its node's copy, and broadcasts it until no core has an earlier write in
//! flight. A silent node may still have some, so it then freezes the leaders, and broadcasts that.
//! At last it waits like any change until it holds. Nodes that were away get the pause with their
//! lease (`copies`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use coracle_engine::command::PausedBy;
use coracle_engine::{FeatureLevel, Reply, Token, WallMillis};

use super::pause_state::Pausing;
use super::queries::answer_of;
use super::{PubSub, Waiter};
use crate::admin::PauseChange;
use crate::broadcast::Kind;
use crate::clients::connection::Connection;
use crate::clients::{Clients, Context, changes};
use crate::copies::{Copies, Freshness, Subject};

/// The name of the broadcast item.
pub(super) const NAME: &[u8] = b"client|pause";
/// How long `CLIENT PAUSE` waits for earlier writes.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// The unanswered commands of a connection that may write, except one that blocks.
fn writes_in_flight(connection: &Connection) -> impl Iterator<Item = Token> {
    let count = connection.replies.len().saturating_sub(connection.blocking.is_blocked().into());
    connection.replies.unanswered(count).filter_map(|(token, spec)| {
        matches!(spec.id.treatment().paused_by, PausedBy::Write | PausedBy::Queued).then_some(token)
    })
}

fn has_leases(context: &Context<'_>) -> bool {
    context.core.config().map.level() >= FeatureLevel::V8
}

/// Takes the answers to a command's broadcast. Returns its reply if that is due now.
pub(super) fn answered(
    pausing: Pausing,
    answers: &[Vec<u8>],
    context: &mut Context<'_>,
) -> Option<(Token, Reply)> {
    let Pausing { token, version, deadline, has_frozen } = pausing;
    if answers.is_empty() {
        if !has_frozen
            && has_leases(context)
            && let Some(version) = context.shared.copies.pause.freeze()
        {
            context.pubsub.pause.due.push(Pausing { version, has_frozen: true, ..pausing });
            return None;
        }
        if context.shared.copies.holds(Subject::Pause, version) {
            return Some((token, Reply::OK));
        }
        changes::await_pause(token, version, context);
    } else if Instant::now() >= deadline {
        let text = "ERR clients are paused, but earlier writes are still running; send the \
                    command again to wait for them";
        return Some((token, Reply::error(text)));
    } else {
        context.pubsub.pause.due.push(pausing);
    }
    None
}

impl PubSub {
    /// Executes the command with this token.
    pub(in crate::clients) fn change_pause(
        &mut self,
        token: Token,
        change: PauseChange,
        now: WallMillis,
        copies: &Copies,
    ) {
        let version = copies.pause.change(change, now);
        // An `UNPAUSE` must not freeze a pause that begins meanwhile.
        let has_frozen = matches!(change, PauseChange::End);
        let deadline = Instant::now() + DRAIN_MAX;
        self.pause.due.push(Pausing { token, version, deadline, has_frozen });
        self.broadcast_pause(copies);
    }

    fn broadcast_pause(&mut self, copies: &Copies) {
        // A core that starts would not wait for the answers of the others yet.
        while !self.is_starting()
            && let Some(pausing) = self.pause.due.pop()
        {
            let body = answer_of([NAME, &copies.pause.encode()].into_iter());
            self.share(Kind::Query, body, Waiter::Pause(pausing));
        }
    }

    /// Whether the pause may have changed since the last call.
    pub(crate) const fn take_pause_news(&mut self) -> bool {
        std::mem::replace(&mut self.pause.has_news, false)
    }
}

impl Clients {
    /// Ends a pause whose time is over, and sends the broadcasts that are due.
    pub(in crate::clients) fn tick_pause(&mut self, context: &mut Context<'_>) {
        context.shared.copies.pause.expire();
        context.pubsub.pause.in_flight.take_if(|_| context.shared.copies.pause.mode().is_none());
        context.pubsub.broadcast_pause(&context.shared.copies);
        let waiting = self.due_at_tick.iter().filter_map(|&it| self.table.get(it));
        self.used.paused =
            waiting.flat_map(|it| &it.waiting).filter(|it| it.is_paused()).count() as u64;
    }

    /// Takes the state of a node. The answer is empty unless earlier writes are in flight here.
    pub(super) fn answer_pause(&self, args: &[&[u8]], context: &mut Context<'_>) -> Vec<u8> {
        // The item may have waited for as long as the node has stood, and its pause would begin
        // anew. The next lease brings the time that is left.
        let is_recent = context.freshness == Freshness::Current || !has_leases(context);
        let (pause, draining) = (&context.shared.copies.pause, &mut context.pubsub.pause);
        if is_recent {
            pause.merge(args.first().copied().unwrap_or_default());
            draining.has_news = true;
            if pause.mode().is_none() {
                return Vec::new();
            }
        }
        let writes: BTreeSet<_> = self.table.iter().flat_map(writes_in_flight).collect();
        let version = pause.version();
        draining.in_flight.take_if(|(earlier, _)| *earlier != version);
        // Transactions that only read go on, and cannot be told from the others.
        let (_, earlier) = draining.in_flight.get_or_insert_with(|| (version, writes.clone()));
        if earlier.is_disjoint(&writes) { Vec::new() } else { vec![1] }
    }
}
