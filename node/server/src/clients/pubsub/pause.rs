//! `CLIENT PAUSE` and `CLIENT UNPAUSE` for the whole cluster. From feature level 6 on.
//!
//! A command changes its core's [`State`], and broadcasts it until no core has an earlier write in
//! flight. States merge in any order, so they are also repeated for cores that were away.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use coracle_engine::command::{CommandId, Spec};
use coracle_engine::{Reply, Token, WallMillis};

use super::pause_state::{Pause, State};
use super::{PubSub, Waiter};
use crate::admin::PauseChange;
use crate::broadcast::Kind;
use crate::clients::connection::Connection;
use crate::clients::reply_queue::Answer;
use crate::clients::{Clients, Context};
use crate::clock::boot_ms;

/// How long `CLIENT PAUSE` waits for earlier writes.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// Whether `CLIENT PAUSE … WRITE` holds a command other than `EXEC`.
fn may_write(spec: &Spec) -> bool {
    use CommandId::{Eval, EvalSha, PfCount, Publish, SPublish};
    matches!(spec.id, Eval | EvalSha | PfCount | Publish | SPublish) || spec.has_flag("write")
}

impl Connection {
    /// Keeps track of whether the open transaction writes. Called for each command that arrives.
    #[inline]
    pub(in crate::clients) fn note_for_pause(&mut self, spec: &Spec) {
        self.has_queued_write =
            self.state.transaction.queued().is_some() && (self.has_queued_write || may_write(spec));
    }

    /// Its unanswered commands that may write, except one that blocks.
    fn writes_in_flight(&self) -> impl Iterator<Item = Token> {
        let count = self.replies.len().saturating_sub(self.state.is_blocked.into());
        self.replies.iter().take(count).filter_map(|(token, pending)| {
            let spec = pending.call.spec().filter(|_| matches!(pending.answer, Answer::Missing))?;
            (spec.id == CommandId::Exec || may_write(spec)).then_some(token)
        })
    }
}

impl PubSub {
    /// Whether a pause holds this command.
    #[inline]
    pub(in crate::clients) fn pauses(
        &self,
        connection: &Connection,
        spec: &Spec,
        args: &[impl AsRef<[u8]>],
    ) -> bool {
        let State { until_ms, is_all, .. } = self.pause.state;
        until_ms > 0
            && spec.accepts(args.len())
            && match spec.id {
                // No restart of one node ends a pause, so an operator must be able to. Nodes that
                // start ask the others for the configuration.
                CommandId::Auth | CommandId::Hello | CommandId::KvConfig => false,
                CommandId::Client => {
                    is_all
                        && !matches!(args, [_, it] if it.as_ref().eq_ignore_ascii_case(b"unpause"))
                }
                CommandId::Exec => is_all || connection.has_queued_write,
                _ => is_all || may_write(spec),
            }
    }

    /// Whether a pause is the reason why a connection holds a command.
    #[inline]
    pub(in crate::clients) fn pauses_held(&self, connection: &Connection) -> bool {
        let large = connection.large.decoding.as_ref().filter(|it| it.result.is_some());
        let held = connection.held.as_ref().or(large.map(|it| &it.head));
        held.is_some_and(|held| self.pauses(connection, held.spec, &held.args))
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
        let waiting = self.due_at_tick.iter().filter_map(|&it| self.slots[it].connection.as_ref());
        self.used.paused = waiting.filter(|it| pubsub.pauses_held(it)).count() as u64;
    }

    /// Takes the state of a core. The answer is empty unless earlier writes are in flight here.
    pub(super) fn answer_pause(&self, args: &[&[u8]], pause: &mut Pause) -> Vec<u8> {
        pause.merge(args.first().and_then(|bytes| State::decode(bytes)).unwrap_or_default());
        if pause.state.until_ms == 0 {
            return Vec::new();
        }
        let open = self.slots.iter().filter_map(|slot| slot.connection.as_ref());
        let writes: BTreeSet<_> = open.flat_map(Connection::writes_in_flight).collect();
        // Transactions that only read go on, and cannot be told from the others.
        let earlier = pause.in_flight.get_or_insert_with(|| writes.clone());
        if earlier.is_disjoint(&writes) { Vec::new() } else { vec![1] }
    }
}
