//! The one way in for every command, small or large, new or woken: it passes [`admit`], and is
//! refused, waits, or goes to its handler.

use std::net::IpAddr;
use std::time::Instant;

use coracle_engine::command::Reach;

use super::waiting::{Begun, Body, Progress, Reason, Waiting};
use super::{functions, keyless, multi, on_keys, refusals, scripts};
use crate::call::{Call, KeptCall};
use crate::clients::admission::{Handler, NodeState, Sender, Verdict, admit};
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::large;
use crate::clients::lifecycle::{Closing, stale};
use crate::clients::memory::budget::ClientMemory;
use crate::clients::packed::Packed;
use crate::clients::pubsub::{ScriptMessages, commands as pubsub};
use crate::clients::tracking::commands as tracking;
use crate::copies::Freshness;
use crate::shared::Phase;

/// More arguments than a line for monitors has room for.
const MONITORED_MAX: usize = 4096;

/// Takes a command that has arrived.
#[inline(always)]
pub(crate) fn take(
    connection: &mut Connection,
    args: &[&[u8]],
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    match Call::find(args) {
        Some(call) => arrive(connection, &call, Progress::default(), memory, context),
        None if args.is_empty() => {}
        None => refusals::refuse_unknown(connection, args, context),
    }
}

/// The same for a large one of `count` arguments.
#[cold]
pub(crate) fn take_large(
    connection: &mut Connection,
    args: Packed,
    count: usize,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let head = large::commands::abridge(&args);
    let head = head.first(count);
    let Some(call) = Call::find(&head).map(|it| Call { count, is_abridged: true, ..it }) else {
        connection.large.release();
        return refusals::refuse_unknown(connection, &head, context);
    };
    if large::commands::is_for_threads(&call, &connection.state.transaction) {
        let body = Some(Box::new(Body::Arguments(args, None)));
        let progress = Progress { body, ..Progress::default() };
        return arrive(connection, &call, progress, memory, context);
    }
    connection.large.release();
    connection.calls.name(call.spec);
    match large::commands::on_core(&call, &args) {
        Ok(args) => take(connection, &args, memory, context),
        Err(failure) => refusals::refuse(connection, &call, failure, context),
    }
}

/// Lets the command that waits pass admission again, if its reason may be over.
#[inline(always)]
pub(crate) fn resume(
    connection: &mut Connection,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    if connection.waiting.is_some() {
        resume_if_due(connection, memory, context);
    }
}

fn resume_if_due(
    connection: &mut Connection,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let Some(waiting) = connection.waiting.take_if(|it| it.is_due(Instant::now)) else { return };
    let (call, mut progress) = waiting.into_parts();
    // The slow log is to name the command that was slow, and not those behind it.
    if matches!(progress.body.as_deref(), None | Some(Body::Arguments(..))) {
        connection.calls.restart_current();
    }
    if let Err(reason) = call.lend(|call| enter(connection, call, &mut progress, memory, context)) {
        wait(connection, call, reason, progress, context);
    }
}

#[inline(always)]
fn arrive(
    connection: &mut Connection,
    call: &Call<'_>,
    mut progress: Progress,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    connection.state.note(call.spec.name, context.now);
    connection.calls.name(call.spec);
    if let Err(reason) = enter(connection, call, &mut progress, memory, context) {
        wait(connection, KeptCall::new(call), reason, progress, context);
    }
}

fn enter(
    connection: &mut Connection,
    call: &Call<'_>,
    progress: &mut Progress,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> Begun {
    let Connection { state, life, replies, script_messages, .. } = &*connection;
    let verdict = admit(call, progress, Sender { state, life, replies, script_messages }, context);
    if !matches!(
        verdict,
        Verdict::Deny(_)
            | Verdict::Close
            | Verdict::Stale
            | Verdict::Wait(Reason::Authorizing | Reason::Copies)
    ) {
        progress.authorized_at = Some(state.rights_generation);
        if !std::mem::replace(&mut progress.was_allowed, true) && context.monitors.recorder.is_on()
        {
            show_to_monitors(connection, call, progress, context);
        }
    }
    if matches!(verdict, Verdict::Queue | Verdict::Run(_)) {
        tracking::note(&mut connection.state, call);
    }
    match verdict {
        Verdict::Run(Handler::Engine) => on_keys::run(connection, call, progress, memory, context)?,
        Verdict::Run(Handler::Transaction) => {
            multi::control(connection, call, progress, memory, context)?;
        }
        Verdict::Run(Handler::PubSub) => pubsub::execute(connection, call, progress, context)?,
        Verdict::Run(Handler::Tracking) => tracking::execute(connection, call, progress, context)?,
        Verdict::Run(Handler::ScriptCache) => scripts::manage(connection, call, progress, context)?,
        Verdict::Run(Handler::Libraries) => functions::manage(connection, call, context),
        Verdict::Run(Handler::Node) => keyless::run(connection, call, context),
        Verdict::Queue => multi::queue(connection, call, progress, memory, context)?,
        Verdict::Wait(reason) => return Err(reason),
        Verdict::Refuse(failure) => refusals::refuse_unbegun(connection, call, failure, context),
        Verdict::Stale => stale::refuse(connection, call, context),
        Verdict::Deny(failure) => refusals::deny(connection, call, failure, context),
        Verdict::Close => connection.drop_waiting(Closing::Killed),
    }
    if let Some(body) = progress.body.take() {
        large::commands::finish(connection, body);
    }
    Ok(())
}

/// Keeps a command, and sees to it that it is woken. Each tick and each reply does that too.
fn wait(
    connection: &mut Connection,
    call: KeptCall,
    reason: Reason,
    mut progress: Progress,
    context: &mut Context<'_>,
) {
    match reason {
        // As in Redis: a client that has given up may send the command again elsewhere.
        Reason::Paused if connection.life.is_half_closed() => {
            return connection.drop_waiting(Closing::ClientLeft);
        }
        Reason::Authorizing => large::commands::authorize_elsewhere(connection, &mut progress),
        Reason::Broadcast => context.pubsub.wake_with_room(connection.slot()),
        Reason::TargetSearch(_) | Reason::Feeds(_) => {
            context.feeds.due.extend([connection.slot()]);
        }
        _ => {}
    }
    assert!(connection.waiting.is_none(), "no command is taken while another waits");
    connection.waiting = Some(Waiting::new(call, reason, progress));
}

#[cold]
fn show_to_monitors(
    connection: &Connection,
    call: &Call<'_>,
    progress: &Progress,
    context: &mut Context<'_>,
) {
    let args = match progress.body.as_deref() {
        Some(Body::Arguments(all, _)) => &all.first(MONITORED_MAX),
        _ => call.args,
    };
    context.monitors.recorder.command(&connection.state, call.spec, args, call.count);
}

impl NodeState for Context<'_> {
    #[inline]
    fn freshness(&self) -> Freshness {
        self.freshness
    }

    fn holds_logins(&self) -> bool {
        self.shared.holds_logins(self.freshness)
    }

    #[inline]
    fn pause(&self) -> Option<bool> {
        self.shared.copies.pause.mode()
    }

    fn is_stopping(&self) -> bool {
        self.shared.stop.phase() != Phase::Serving
    }

    fn lacks_settings(&self) -> bool {
        self.shared.copies.holds_commands()
    }

    #[inline]
    fn loader(&self) -> Option<u64> {
        self.core.config().map.configuration().loader()
    }

    fn login_due(&self, from: IpAddr) -> Option<Instant> {
        self.shared.login_delays.delay(from, self.now).map(|delay| Instant::now() + delay)
    }

    fn broadcast_takes(&self, reach: Reach, earlier: &ScriptMessages) -> bool {
        self.pubsub.takes(reach, earlier)
    }
}
