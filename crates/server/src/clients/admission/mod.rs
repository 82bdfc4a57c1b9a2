//! Admission: the one sequence of checks between reading a command and beginning it.
//!
//! In: a call, its connection, and the state of the node. Out: a [`Verdict`]. Nothing here touches
//! a socket, a clock or the engine. A command that has waited passes all checks again.
//!
//! Not here: acting on the verdict (`dispatch`), and the order of the commands in the engine.

mod in_multi;
mod stale;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::time::Instant;

use coracle_engine::command::{CommandId, PausedBy, Reach, Scope};
use coracle_engine::{PipelineOrder, Reply, Via};
use coracle_net::resp::Protocol;

use super::commands::waiting::{Body, Preparation, Progress, Reason};
use super::lifecycle::{Lifecycle, StopsAt};
use super::output::reply_queue::ReplyQueue;
use super::pubsub::ScriptMessages;
use super::state::ClientState;
use super::transaction::{ABORTED, is_broadcast};
use crate::access::{authorize, is_closed_by_load, refusal_by_load};
use crate::call::Call;
use crate::copies::Freshness;
use crate::failure::Failure;

/// What becomes of a command.
#[derive(Debug)]
pub(super) enum Verdict {
    /// Its user lacks a right.
    Deny(Failure),
    /// It has lost a right while it waited, so its connection is closed.
    Close,
    Refuse(Failure),
    /// The node has been without the lease on its copies for too long.
    Stale,
    Wait(Reason),
    /// The open transaction keeps it.
    Queue,
    Run(Handler),
}

/// Who executes a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handler {
    /// The engine: a command on keys, or a script.
    Engine,
    Transaction,
    PubSub,
    Tracking,
    ScriptCache,
    Libraries,
    Node,
}

/// What admission sees of a connection.
#[derive(Clone, Copy)]
pub(super) struct Sender<'a> {
    pub(super) state: &'a ClientState,
    pub(super) life: &'a Lifecycle,
    pub(super) replies: &'a ReplyQueue,
    pub(super) script_messages: &'a ScriptMessages,
}

/// What it sees of the node. Most commands need little of it.
pub(super) trait NodeState {
    fn freshness(&self) -> Freshness;
    /// Whether logins wait for newer users.
    fn holds_logins(&self) -> bool;
    /// During a `CLIENT PAUSE`, whether that is of the kind `ALL`.
    fn pause(&self) -> Option<bool>;
    fn is_stopping(&self) -> bool;
    /// Whether the node has just started, and may lack settings or libraries.
    fn lacks_settings(&self) -> bool;
    /// The restore or import that holds the cluster.
    fn loader(&self) -> Option<u64>;
    /// Until when a login from this address has to wait.
    fn login_due(&self, from: IpAddr) -> Option<Instant>;
    /// Whether the broadcast has started, and has room for a command of this reach.
    fn broadcast_takes(&self, reach: Reach, earlier: &ScriptMessages) -> bool;
}

/// The error ends the checks.
type Check = Result<(), Verdict>;

struct Admission<'a, N> {
    call: &'a Call<'a>,
    sender: Sender<'a>,
    node: &'a N,
    is_queued: bool,
    /// It executes the open transaction.
    is_end: bool,
    /// What it reaches now. Queuing a command changes only its connection.
    reach: Reach,
}

#[inline]
pub(super) fn admit(
    call: &Call<'_>,
    progress: &Progress,
    sender: Sender<'_>,
    node: &impl NodeState,
) -> Verdict {
    let transaction = &sender.state.transaction;
    let (is_queued, is_end) = (transaction.queues(call), transaction.is_ended_by(call));
    let reach = match () {
        () if is_end && transaction.has_keyless() => Reach::Node,
        () if is_queued || (call.id == CommandId::Exec && !is_end) => Reach::Connection,
        () => call.treatment.reach,
    };
    let admission = Admission { call, sender, node, is_queued, is_end, reach };
    admission.decide(progress).unwrap_or_else(|verdict| verdict)
}

impl<N: NodeState> Admission<'_, N> {
    #[inline]
    fn decide(&self, progress: &Progress) -> Result<Verdict, Verdict> {
        let (treatment, node) = (self.call.treatment, self.node);
        if node.freshness() != Freshness::Current {
            self.check_stale()?;
        }
        self.check_rights(progress)?;
        wait_if(self.is_paused(), Reason::Paused)?;
        wait_if(self.follows_earlier_commands(), Reason::EarlierReplies)?;
        wait_if(treatment.is_pop && !self.is_queued && node.is_stopping(), Reason::NodeStopping)?;
        wait_if(treatment.needs_settings && node.lacks_settings(), Reason::Settings)?;
        self.check_stop()?;
        self.check_load()?;
        self.check_subscribed_mode()?;
        // The parsers of the commands on keys check their own arity, and no other rule is left.
        if matches!(self.call.spec.scope, Scope::Data | Scope::Keyspace) && !self.is_end {
            return Ok(if self.is_queued { Verdict::Queue } else { Verdict::Run(Handler::Engine) });
        }
        if self.is_queued {
            in_multi::check(self.call, self.sender.state).map_err(Verdict::Refuse)?;
        }
        self.check_arity()?;
        self.await_broadcast()?;
        self.delay_login(progress)?;
        Ok(if self.is_queued { Verdict::Queue } else { Verdict::Run(self.handler()) })
    }

    #[inline]
    fn check_rights(&self, progress: &Progress) -> Check {
        let ClientState { user, rights_generation, .. } = self.sender.state;
        if user.has_all_rights() || progress.authorized_at == Some(*rights_generation) {
            return Ok(());
        }
        let failure = match progress.body.as_deref() {
            None => match authorize(user, self.call.spec, self.call.args) {
                Ok(()) => return Ok(()),
                Err(refusal) => refusal.into(),
            },
            Some(Body::Arguments(_, None)) => return Err(Verdict::Wait(Reason::Authorizing)),
            Some(Body::Arguments(_, Some(denial))) => denial.clone(),
            // Its user has changed while it was decoded, and its arguments are gone.
            Some(_) => return Err(Verdict::Close),
        };
        Err(if progress.was_allowed { Verdict::Close } else { Verdict::Deny(failure) })
    }

    #[inline]
    fn is_paused(&self) -> bool {
        self.node.pause().is_some_and(|is_all| {
            self.call.spec.accepts(self.call.count)
                && self.call.treatment.paused_by != PausedBy::Nothing
                && (is_all || self.may_write())
                // Such a node takes no `CLIENT UNPAUSE`, and nothing but commands for diagnosis.
                && self.node.freshness() != Freshness::Overdue
        })
    }

    fn may_write(&self) -> bool {
        match self.call.treatment.paused_by {
            PausedBy::Queued => self.sender.state.transaction.may_write(),
            paused_by => paused_by == PausedBy::Write,
        }
    }

    /// The engine orders the commands that it gets, and the broadcast its messages.
    #[inline]
    fn follows_earlier_commands(&self) -> bool {
        let Sender { state, replies, .. } = self.sender;
        let is_ordered = state.order == PipelineOrder::Connection;
        match self.reach {
            Reach::Keys => is_ordered && replies.is_publishing(),
            Reach::Connection => false,
            Reach::Subscribers => !replies.awaits_only_publications(),
            _ if replies.is_empty() => false,
            Reach::Pipeline => state.via == Via::Plain,
            // Confirmations go out at once.
            Reach::Subscriptions => true,
            _ => is_ordered || (self.is_end && state.transaction.has_pubsub()),
        }
    }

    /// Commands that arrive after a stop depend on those that change only the connection.
    #[inline]
    fn check_stop(&self) -> Check {
        // Such an `EXEC` has a refusal of its own.
        let is_aborted = || self.is_end && self.sender.state.transaction.lacks_watch();
        let is_refused = self.sender.life.stop().is_some_and(|stop| {
            !matches!(self.reach, Reach::Connection | Reach::Pipeline)
                && (stop.from == StopsAt::NextCommand || (self.may_write() && !is_aborted()))
        });
        if is_refused { refuse(Reply::stopped()) } else { Ok(()) }
    }

    #[inline]
    fn check_load(&self) -> Check {
        let loader = self.sender.state.loader;
        if loader == self.node.loader() || !is_closed_by_load(self.call.spec) {
            return Ok(());
        }
        refuse(if self.is_end { Reply::error(ABORTED) } else { refusal_by_load(loader) })
    }

    #[inline]
    fn is_in_subscribed_mode(&self) -> bool {
        self.sender.state.subscriptions.any() && self.sender.state.protocol == Protocol::Resp2
    }

    #[inline]
    fn check_subscribed_mode(&self) -> Check {
        let Call { spec, row, id, count, .. } = *self.call;
        if !self.is_in_subscribed_mode()
            || self.reach == Reach::Subscriptions
            || matches!(id, CommandId::Ping | CommandId::Quit | CommandId::Reset)
            || !spec.accepts(count)
        {
            return Ok(());
        }
        refuse(Reply::Error(format!(
            "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
             are allowed in this context",
            row.name
        )))
    }

    fn check_arity(&self) -> Check {
        let text = "EXECABORT Transaction discarded because of: wrong number of arguments";
        self.call
            .check_arity()
            .or_else(|it| refuse(if self.is_end { Reply::error(text) } else { it }))
    }

    fn uses_broadcast(&self) -> bool {
        let is_global = || self.sender.state.via == Via::Plain;
        is_broadcast(self.call.treatment) && (self.call.id != CommandId::ClientList || is_global())
    }

    fn await_broadcast(&self) -> Check {
        let takes = |reach| self.node.broadcast_takes(reach, self.sender.script_messages);
        let is_ready = match self.is_end && self.sender.state.transaction.has_pubsub() {
            true => takes(Reach::AllCores) && takes(Reach::Subscriptions),
            false => !self.uses_broadcast() || takes(self.reach),
        };
        wait_if(!is_ready, Reason::Broadcast)
    }

    /// The whole command waits, and not only its reply: other connections could see its effect.
    fn delay_login(&self, progress: &Progress) -> Check {
        let has_password = match self.call.id {
            CommandId::Auth => true,
            CommandId::Hello => self.call.args.iter().any(|arg| arg.eq_ignore_ascii_case(b"auth")),
            _ => false,
        };
        let is_new = has_password && !self.is_queued && progress.preparation == Preparation::None;
        let due = is_new.then(|| self.node.login_due(self.sender.state.ip)).flatten();
        due.map_or(Ok(()), |due| Err(Verdict::Wait(Reason::LoginDelay(due))))
    }

    fn handler(&self) -> Handler {
        match (self.call.spec.scope, self.call.id) {
            (scope, _) if scope == Scope::Transaction || self.is_end => Handler::Transaction,
            _ if self.reach == Reach::Keys => Handler::Engine,
            (Scope::Script, _) => Handler::ScriptCache,
            _ if self.call.spec.id == CommandId::Function => Handler::Libraries,
            (_, CommandId::ClientTracking) => Handler::Tracking,
            (_, CommandId::Ping) if self.is_in_subscribed_mode() => Handler::PubSub,
            _ if self.uses_broadcast() => Handler::PubSub,
            _ => Handler::Node,
        }
    }
}

#[inline]
fn wait_if(condition: bool, reason: Reason) -> Check {
    if condition { Err(Verdict::Wait(reason)) } else { Ok(()) }
}

fn refuse(reply: Reply) -> Check {
    Err(Verdict::Refuse(reply.into()))
}
