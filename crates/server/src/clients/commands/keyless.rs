//! Commands without keys, which the node executes itself: alone, or as parts of a transaction.

use std::ops::RangeInclusive;

use coracle_engine::command::{Command, CommandId, ReplyShape, Scope};
use coracle_engine::{Input, ReadMode, Reply, Request, Token, Via, WallMillis};
use coracle_script::Sha;

use super::{functions, refusals};
use crate::access::authorize;
use crate::admin::{self, NodeView, Outcome};
use crate::audit::Entry;
use crate::call::Call;
use crate::clients::changes::abandon::Abandon;
use crate::clients::changes::{self, Change};
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::lifecycle::{Closing, stale, stopping};
use crate::clients::output::large_replies::OnKeys;
use crate::clients::pubsub::{commands as pubsub, key_counts, kills};
use crate::clients::state::ClientState;
use crate::clients::tracking::commands as tracking;
use crate::clients::transaction::Keyless;
use crate::scripts::Action;

/// The length of a stream id whose two numbers are the highest.
const ID_BYTES_MAX: usize = 41;

/// Executes a command that concerns the node itself.
pub(crate) fn run(connection: &mut Connection, call: &Call<'_>, context: &mut Context<'_>) {
    if matches!(call.id, CommandId::Reset | CommandId::Quit) {
        pubsub::unsubscribe_all(connection, context.pubsub);
    }
    if call.id == CommandId::Reset {
        tracking::end(connection, context);
    }
    let order = connection.state.order;
    let outcome = execute(call, &mut connection.state, context);
    if matches!(call.id, CommandId::Auth | CommandId::Hello | CommandId::Reset) {
        stale::note_login(&mut connection.state, context);
    }
    if connection.state.order != order {
        context.core.set_pipeline_order(connection.client(), connection.state.order);
    }
    if !call.spec.has_flag("fast") {
        connection.calls.read_clock();
    }
    connection.input.update_limits(&connection.state, &connection.limits);
    match outcome {
        Outcome::Reply(Reply::Verbatim(text)) if call.id == CommandId::Info => {
            key_counts::answer_info(connection, text, context);
        }
        Outcome::Reply(reply) if shows_unsynced(call.id, context) => {
            context.core.withhold_reply(connection.expect_exclusive(), reply);
        }
        Outcome::Reply(reply) => {
            stopping::stop_if_failed(connection, None, &reply);
            connection.answer(reply);
        }
        Outcome::ReplyThenClose(reply) => {
            if call.id == CommandId::Quit {
                connection.report_unread(context.core);
                context.core.acknowledge(connection.client());
            }
            connection.answer(reply);
            connection.life.close(Closing::Quit);
        }
        Outcome::Engine(command) if call.id == CommandId::KvLoadAbandon => {
            abandon(connection, command, context);
        }
        Outcome::Engine(command) => {
            let (client, token) = (connection.client(), connection.expect(ReplyShape::Plain, 0));
            if command.is_keyspace_wide() {
                connection.replies.note_wait();
            }
            // It has no slot that a client could be redirected to.
            let (via, read_mode, at) = (Via::Plain, ReadMode::Leader, context.now);
            let request = Request { client, token, via, read_mode, at, command };
            context.core.handle(Input::Request(request));
        }
        Outcome::UserChange(change) => {
            let sender = connection.state.user.user().cloned().expect("it was authorized");
            let waiter = (connection.expect_exclusive(), None);
            let entry = Entry::of(call, &connection.state);
            changes::begin(waiter, Change::Users(change, sender), entry, context);
        }
        Outcome::SettingsChange(change) => {
            let waiter = (connection.expect_exclusive(), None);
            changes::begin(
                waiter,
                Change::Settings(change),
                Entry::of(call, &connection.state),
                context,
            );
        }
        Outcome::Monitor => context.monitors.add(connection),
        Outcome::Pause(change) => {
            let token = connection.expect_exclusive();
            context.pubsub.change_pause(token, change, context.now, &context.shared.copies);
        }
        Outcome::Kill(kill) => kills::begin(connection, kill, context),
        Outcome::CoreQuery(query) => {
            let token = connection.expect_exclusive();
            if !context.shared.core_queries.ask(query, context.me.core, token) {
                connection.reply(token, admin::CoreQueries::refusal());
            }
        }
    }
}

/// Submits the `command` that stores the configuration without the load.
fn abandon(connection: &mut Connection, command: Command, context: &mut Context<'_>) {
    if context.changes.abandon.is_some() {
        return connection.answer(Reply::error("TRYAGAIN another client is abandoning the load"));
    }
    let number = context.core.config().map.number() + 1;
    context.changes.abandon = Some(Abandon::new(connection.expect_exclusive(), number));
    changes::submit(changes::ABANDON_TOKEN, command, context);
}

/// Whether a command looks at keys past the engine's reads, and may see unsynced writes.
fn shows_unsynced(id: CommandId, context: &Context<'_>) -> bool {
    matches!(id, CommandId::ClusterGetKeysInSlot | CommandId::ClusterCountKeysInSlot)
        && context.core.has_unsynced_entries()
}

/// Calls its handler.
pub(crate) fn execute(call: &Call<'_>, state: &mut ClientState, context: &Context<'_>) -> Outcome {
    let outcome = with_view(context, |view| admin::execute(call, state, view));
    match (call.id, &outcome) {
        (CommandId::ConfigSet, Outcome::Reply(Reply::Status(_))) => {
            Entry::of(call, state).log("settings of this node are set");
        }
        (CommandId::KvConfigSet | CommandId::KvLoadAbandon, Outcome::Engine(_)) => {
            Entry::of(call, state).log("a new configuration is requested");
        }
        _ => {}
    }
    if call.id == CommandId::Select {
        context.shared.failover.note_database(state.selection.database());
    }
    outcome
}

/// Lends out what commands of the node can see.
pub(crate) fn with_view<T>(context: &Context<'_>, look: impl FnOnce(&NodeView<'_>) -> T) -> T {
    let core = &*context.core;
    let view = NodeView {
        maxclients: context.shared.client_limit.get(),
        config: &context.shared.config,
        map: &core.config().map,
        me: context.me,
        users: &context.shared.users,
        is_peer_secret: &|text| context.shared.peer_secrets().admits(text),
        login_delays: &context.shared.login_delays,
        denials: &context.shared.denials,
        timings: &context.shared.timings,
        settings: &context.shared.settings,
        memory: &context.shared.memory,
        now: context.now,
        started: context.shared.started,
        leader_of: &|group| core.leader_of(group),
        voters: &|group| core.voters(group),
        report: &|| core.report(),
        voter_reports: &|| core.voter_reports(),
        load: &|| core.load(),
        store_configuration: &|next| core.store_configuration(next, context.now),
        dry_run: &|frames| context.peers.dry_run(frames, context.shared),
        master_for: &|host, was_told| {
            context.shared.failover.master_for(host, was_told, context.me.node)
        },
        wall_clocks: &|| core.wall_clocks(),
        backend: context.shared.backend(),
        is_reachable: &|addr| core.is_reachable(addr) && context.peers.reaches(addr),
        keys_in_slot: &|slot| core.keys_in_slot(slot),
        keys_of_slot: &|slot, max| core.keys_of_slot(slot, max),
        stats: &|| {
            let mut stats = context.shared.stats(context.me.core, core);
            stats.client_uses[usize::from(context.me.core.0)].tracking = context.tracking.usage();
            stats
        },
    };
    look(&view)
}

/// Gives a connection the reply to the command with `token`, or else to the one that it is taking.
/// If the reply says that a transaction was executed, its commands without keys are executed first,
/// and their replies inserted.
pub(crate) fn complete(
    connection: &mut Connection,
    mut token: Option<Token>,
    reply: Reply,
    context: &mut Context<'_>,
) {
    let reply = match (connection.state.transaction.take_keyless(token), reply) {
        (Some(mut keyless), Reply::Array(on_keys)) => {
            let mut effects = pubsub::Effects::default();
            let has_pubsub = keyless.iter().any(Keyless::is_broadcast);
            let is_early = keyless.iter().any(|it| shows_unsynced(it.call.id(), context));
            let on_keys = match token.filter(|_| on_keys.len() > connection.limits.large_count) {
                Some(token) => {
                    let gaps = keyless.iter().map(|it| it.position).collect();
                    connection.reply_in_part(token, OnKeys { replies: on_keys, gaps });
                    keyless.iter_mut().enumerate().for_each(|(index, it)| it.position = index);
                    Vec::new()
                }
                None => on_keys,
            };
            let replies = execute_parts(connection, keyless, on_keys, &mut effects, context);
            if is_early {
                let token = *token.get_or_insert_with(|| connection.expect(ReplyShape::Plain, 0));
                connection.replies.mark_unsynced(token);
            }
            if has_pubsub || !effects.changes.is_empty() {
                let token = *token.get_or_insert_with(|| connection.expect(ReplyShape::Plain, 0));
                for (position, change, entry) in effects.changes.clone() {
                    connection.replies.make_exclusive();
                    changes::begin(
                        (token, Some(position)),
                        Change::Settings(change),
                        entry,
                        context,
                    );
                }
                let Some(whole) = effects.finish(connection, token, replies, context.pubsub) else {
                    return;
                };
                whole
            } else {
                Reply::Array(replies)
            }
        }
        (_, reply) => reply,
    };
    match token {
        Some(token) if connection.replies.take_unsynced(token) => {
            context.core.withhold_reply(token, reply);
        }
        Some(token) => connection.reply(token, reply),
        None => connection.answer(reply),
    }
}

/// Executes the commands without keys of a transaction. Returns the replies of all its commands.
fn execute_parts(
    connection: &mut Connection,
    keyless: Vec<Keyless>,
    on_keys: Vec<Reply>,
    effects: &mut pubsub::Effects,
    context: &mut Context<'_>,
) -> Vec<Reply> {
    let (mut on_keys, mut replies) = (on_keys.into_iter(), Vec::new());
    for mut command in keyless {
        replies.extend(on_keys.by_ref().take(command.position - replies.len()));
        if let Some(began) = command.began {
            command.reply = Some(admin::time(time_within(began..=context.now, &replies)));
        }
        replies.push(execute_part(command, connection, effects, context));
    }
    replies.extend(on_keys);
    replies
}

/// The time for a `TIME` amid the commands of a transaction, which took effect at one moment of
/// `span`. It is after no stream id that a later command makes, and before none among the `earlier`
/// replies.
fn time_within(span: RangeInclusive<WallMillis>, earlier: &[Reply]) -> WallMillis {
    let time_of_id = |reply: &Reply| {
        let Reply::Bulk(text) = reply else { return None };
        let (ms, _) =
            str::from_utf8(text.get(..ID_BYTES_MAX).unwrap_or(text)).ok()?.split_once('-')?;
        Some(WallMillis(ms.parse().ok()?))
    };
    let times = earlier.iter().filter_map(time_of_id).filter(|time| span.contains(time));
    times.max().unwrap_or(*span.start())
}

fn execute_part(
    command: Keyless,
    connection: &mut Connection,
    effects: &mut pubsub::Effects,
    context: &mut Context<'_>,
) -> Reply {
    let state = &connection.state;
    if let Err(refusal) = command.call.lend(|call| authorize(&state.user, call.spec, call.args)) {
        return refusals::explain(refusal.into(), state, context);
    }
    if command.is_broadcast() {
        return pubsub::execute_part(connection, command, effects, context.pubsub);
    }
    let Keyless { call, position, reply, .. } = command;
    // A script that has compiled is cached again, because a `SCRIPT FLUSH` may have come between.
    let is_final = |it: &Reply| call.id() != CommandId::ScriptLoad || matches!(it, Reply::Error(_));
    reply.filter(is_final).unwrap_or_else(|| {
        call.lend(|call| answer_part(call, position, &mut connection.state, effects, context))
    })
}

fn answer_part(
    call: &Call<'_>,
    position: usize,
    state: &mut ClientState,
    effects: &mut pubsub::Effects,
    context: &mut Context<'_>,
) -> Reply {
    let delay = || context.shared.login_delays.delay(state.ip, context.now);
    if call.id == CommandId::Auth && delay().is_some() {
        return Reply::error(
            "ERR logins from this address have to wait; send AUTH outside of MULTI",
        );
    }
    if call.spec.id == CommandId::Function {
        return functions::answer(call, context);
    }
    if call.spec.scope == Scope::Script {
        let scripts = &context.shared.scripts;
        return match scripts.manage(call) {
            Action::Answer(reply) => reply,
            Action::FlushOthers => {
                Entry::of(call, state).log("scripts are flushed");
                if context.pubsub.shares_scripts() {
                    context.pubsub.flush_scripts(None);
                }
                Reply::OK
            }
            Action::Load(body) => scripts.keep(&body).map_or_else(|refusal| refusal, Sha::reply),
        };
    }
    match execute(call, state, context) {
        Outcome::Reply(mut reply) if call.id == CommandId::ConfigGet => {
            let config = &context.shared.config;
            effects.changes.iter().for_each(|(_, change, _)| change.show_in(&mut reply, config));
            reply
        }
        Outcome::Reply(reply) => reply,
        Outcome::SettingsChange(change) => {
            effects.changes.push((position, change, Entry::of(call, state)));
            Reply::OK
        }
        _ => admin::waits_for_cores(),
    }
}
