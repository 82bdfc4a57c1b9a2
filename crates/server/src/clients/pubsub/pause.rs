//! `CLIENT PAUSE` and `CLIENT UNPAUSE` for the whole cluster.
//!
//! A command changes its core's [`State`], and broadcasts it until no core has an earlier write in
//! flight. States merge in any order, so they are also repeated for cores that were away.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use coracle_engine::command::PausedBy;
use coracle_engine::{Reply, Token, WallMillis};

use super::pause_state::{Pause, State};
use super::{PubSub, Waiter};
use crate::admin::PauseChange;
use crate::broadcast::Kind;
use crate::clients::connection::Connection;
use crate::clients::{Clients, Context};
use crate::clock::boot_ms;

/// How long `CLIENT PAUSE` waits for earlier writes.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// The unanswered commands of a connection that may write, except one that blocks.
fn writes_in_flight(connection: &Connection) -> impl Iterator<Item = Token> {
    let count = connection.replies.len().saturating_sub(connection.blocking.is_blocked().into());
    connection.replies.unanswered(count).filter_map(|(token, spec)| {
        matches!(spec.id.treatment().paused_by, PausedBy::Write | PausedBy::Queued).then_some(token)
    })
}

impl PubSub {
    /// During a pause, whether it holds all commands.
    #[inline]
    pub(in crate::clients) fn pause(&self) -> Option<bool> {
        (self.pause.state.until_ms > 0).then_some(self.pause.state.is_all)
    }

    /// Executes the command with this token.
    pub(in crate::clients) fn change_pause(
        &mut self,
        token: Token,
        change: PauseChange,
        now: WallMillis,
    ) {
        let State { paused_at, unpaused_at, .. } = self.pause.state;
        let stamp = now.0.max(paused_at.max(unpaused_at).saturating_add(1));
        let change = match change {
            PauseChange::Begin { millis, is_all } => {
                State { paused_at: stamp, unpaused_at, until_ms: boot_ms() + millis, is_all }
            }
            PauseChange::End => State { unpaused_at: stamp, ..State::default() },
        };
        self.pause.merge(change);
        self.pause.due.push((token, Instant::now() + DRAIN_MAX));
        self.broadcast_pause();
    }

    /// Takes the answers to a command's broadcast. Returns its reply if it is complete.
    pub(super) fn pause_answered(
        &mut self,
        token: Token,
        deadline: Instant,
        answers: &[Vec<u8>],
    ) -> Option<(Token, Reply)> {
        if answers.is_empty() {
            return Some((token, Reply::OK));
        }
        if Instant::now() >= deadline {
            let text = "ERR clients are paused, but earlier writes are still running; send the \
                        command again to wait for them";
            return Some((token, Reply::error(text)));
        }
        self.pause.due.push((token, deadline));
        None
    }

    fn broadcast_pause(&mut self) {
        // A core that starts would not wait for the answers of the others yet.
        while !self.is_starting()
            && let Some((token, deadline)) = self.pause.due.pop()
        {
            self.share(Kind::Query, self.pause.state.encode(), Waiter::Pause(token, deadline));
        }
    }
}

impl Clients {
    /// Ends a pause whose time is over, and sends the broadcasts that are due.
    pub(in crate::clients) fn tick_pause(&mut self, context: &mut Context<'_>) {
        let pubsub = &mut *context.pubsub;
        pubsub.pause.merge(State::default());
        pubsub.broadcast_pause();
        let (current, state) = (pubsub.broadcast.current(), pubsub.pause.state);
        let has_new_cores = std::mem::replace(&mut pubsub.pause.current_cores, current) < current;
        if has_new_cores && state != State::default() {
            pubsub.share(Kind::Query, state.encode(), Waiter::Nobody);
        }
        let waiting = self.due_at_tick.iter().filter_map(|&it| self.table.get(it));
        self.used.paused =
            waiting.flat_map(|it| &it.waiting).filter(|it| it.is_paused()).count() as u64;
    }

    /// Takes the state of a core. The answer is empty unless earlier writes are in flight here.
    pub(super) fn answer_pause(&self, args: &[&[u8]], pause: &mut Pause) -> Vec<u8> {
        pause.merge(args.first().and_then(|bytes| State::decode(bytes)).unwrap_or_default());
        if pause.state.until_ms == 0 {
            return Vec::new();
        }
        let writes: BTreeSet<_> = self.table.iter().flat_map(writes_in_flight).collect();
        // Transactions that only read go on, and cannot be told from the others.
        let earlier = pause.in_flight.get_or_insert_with(|| writes.clone());
        if earlier.is_disjoint(&writes) { Vec::new() } else { vec![1] }
    }
}
