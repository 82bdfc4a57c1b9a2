//! The pub/sub commands of a connection, alone and in transactions, and the subscribed mode of
//! RESP2 (Redis, "Pub/Sub").

use coracle_engine::command::{
    self, CommandId, KEY_BYTES_MAX, MESSAGE_BYTES_MAX, ReplyShape, Spec, VALUE_BYTES_MAX,
};
use coracle_engine::{Reply, Token, Via};
use coracle_net::resp::Protocol;

use super::queries::{self, Merge};
use super::{Held, PubSub, QUERIES_MAX, Request, Waiter};
use crate::admin;
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::key_stats;
use crate::clients::preparation::hold_subscription;
use crate::clients::state::ClientState;
use crate::clients::stopping;
use crate::clients::subscriptions::Space;
use crate::clients::transaction::{Keyless, Transaction, is_query};

const NOT_UPGRADED: &str = "TRYAGAIN pub/sub works once all nodes have started with this version; \
                            see 'coracle ctl status'";

/// What a pub/sub command results in.
enum Outcome {
    Reply(Reply),
    /// One for each name, at least one.
    Confirmations(Vec<Reply>),
    Broadcast(Request),
}

/// What a command has to wait for.
#[derive(PartialEq, Eq)]
enum Obstacle {
    /// The replies to earlier commands of its connection.
    Connection,
    /// The start of the core, room for another message or query, or the messages of a script.
    Core,
}

/// Executes or holds an authorized command if it concerns pub/sub. Returns whether it did. One that
/// belongs to a transaction is left to the caller once it may go on.
#[inline]
pub(in crate::clients) fn intercept(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    context: &mut Context<'_>,
) -> bool {
    if connection.state.subscriptions.any() && in_subscribed_mode(connection, spec, args, context) {
        return true;
    }
    if !is_meant(&connection.state, spec, args, context.pubsub) {
        return false;
    }
    if obstacle(connection, spec, context.pubsub).is_none() {
        return hold_subscription(connection, spec, args, context)
            || execute(connection, spec, args, context);
    }
    connection.held = Some(Held::new(spec, args));
    true
}

#[inline]
fn is_meant(state: &ClientState, spec: &Spec, args: &[impl AsRef<[u8]>], pubsub: &PubSub) -> bool {
    match spec.id {
        CommandId::Exec => state.transaction.has_pubsub(),
        CommandId::Client => {
            let is_global = state.via == Via::Plain && pubsub.is_enabled;
            let is_list = args.get(1).is_some_and(|it| it.as_ref().eq_ignore_ascii_case(b"list"));
            is_global && is_list && !state.transaction.takes(spec)
        }
        CommandId::KvStatus => key_stats::Query::is_one(spec) && !state.transaction.takes(spec),
        _ => spec.is_pubsub(),
    }
}

/// Takes the held command of a connection, unless pub/sub makes it wait. In that case makes sure
/// that the connection is looked at again.
pub(in crate::clients) fn release(
    connection: &mut Connection,
    pubsub: &mut PubSub,
) -> Option<Held> {
    let mut held = connection.held.take()?;
    if !is_meant(&connection.state, held.spec, &held.args, pubsub) {
        return Some(held);
    }
    let Some(obstacle) = obstacle(connection, held.spec, pubsub) else { return Some(held) };
    if obstacle == Obstacle::Core && !std::mem::replace(&mut held.is_listed, true) {
        pubsub.held.push(connection.slot());
    }
    connection.held = Some(held);
    None
}

/// Handles what differs for a subscriber. Returns whether the command is answered.
fn in_subscribed_mode(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    context: &mut Context<'_>,
) -> bool {
    if !spec.accepts(args.len()) {
        return false;
    }
    if matches!(spec.id, CommandId::Reset | CommandId::Quit) {
        context.pubsub.index.remove_all(connection.slot(), &mut connection.state.subscriptions);
        return false;
    }
    if connection.state.protocol == Protocol::Resp3 || change_of(spec).is_some() {
        return false;
    }
    connection.answer(match (spec.id, args) {
        (CommandId::Ping, [_] | [_, _]) => {
            let message = args.get(1).copied().unwrap_or_default();
            Reply::Array(vec![Reply::Bulk(b"pong".to_vec()), Reply::Bulk(message.to_vec())])
        }
        (CommandId::Ping, _) => command::wrong_arity(spec),
        _ => Reply::Error(format!(
            "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
             are allowed in this context",
            args.get(1).and_then(|name| spec.subcommand(name)).unwrap_or(spec).name
        )),
    });
    true
}

/// A message must not overtake the writes before it, and confirmations go out at once. Messages of
/// one connection do not wait for each other, because the broadcast keeps their order.
fn obstacle(connection: &mut Connection, spec: &Spec, pubsub: &PubSub) -> Option<Obstacle> {
    let may_ask = pubsub.has_room() && pubsub.open_queries < QUERIES_MAX;
    let (is_turn, has_room) = match spec.id {
        CommandId::Exec => (connection.replies.is_empty(), may_ask),
        _ if connection.state.transaction.takes(spec) => (true, true),
        CommandId::Publish | CommandId::SPublish => {
            (connection.replies.awaits_only_publications(), pubsub.has_room())
        }
        CommandId::PubSub | CommandId::Client | CommandId::KvStatus => (true, may_ask),
        _ => (connection.replies.is_empty(), true),
    };
    if !is_turn {
        return Some(Obstacle::Connection);
    }
    let may_subscribe = spec.id == CommandId::Exec || change_of(spec).is_some();
    let is_early = may_subscribe && !connection.script_messages.are_delivered(pubsub);
    (!has_room || is_early || pubsub.is_starting()).then_some(Obstacle::Core)
}

/// Returns `false` for a valid command of a transaction.
fn execute(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    context: &mut Context<'_>,
) -> bool {
    let state = &mut connection.state;
    let checked = match spec.id {
        CommandId::Exec => check_transaction(state, context.pubsub)
            .inspect_err(|_| state.transaction = Transaction::default()),
        _ => check(spec, args, context.pubsub)
            .and_then(|()| check_room(spec, args, state, context.pubsub, 0).map(drop)),
    };
    if let Err(refusal) = checked {
        state.transaction.refused();
        if matches!(spec.id, CommandId::Publish | CommandId::SPublish)
            || state.transaction.takes(spec)
        {
            stopping::stop_if_failed(connection, None, &refusal);
        }
        connection.answer(refusal);
        return true;
    }
    if connection.state.transaction.takes(spec) {
        return false;
    }
    match run(spec, args, connection.slot(), &mut connection.state, context.pubsub) {
        Outcome::Reply(reply) => connection.answer(reply),
        Outcome::Confirmations(confirmations) => connection.confirm(&confirmations),
        Outcome::Broadcast(request) => {
            let token = match request.merge {
                Merge::Sum => {
                    let bytes = request.body.len() + request.long.len();
                    let token = connection.expect(ReplyShape::Plain, bytes);
                    connection.replies.note_publication();
                    token
                }
                _ => connection.expect_exclusive(),
            };
            context.pubsub.send(request, |merge| Waiter::Command(token, merge));
        }
    }
    true
}

/// The checks that do not depend on the state of the connection.
fn check(spec: &Spec, args: &[&[u8]], pubsub: &PubSub) -> Result<(), Reply> {
    if !spec.accepts(args.len()) {
        return Err(command::wrong_arity(spec));
    }
    if key_stats::Query::is_one(spec) && !pubsub.has_level_6 {
        return Err(admin::not_upgraded(&spec.name.to_ascii_uppercase()));
    }
    if !pubsub.is_enabled {
        return Err(Reply::error(NOT_UPGRADED));
    }
    let is_message = matches!(spec.id, CommandId::Publish | CommandId::SPublish);
    let (names, message) = args.split_at(args.len() - usize::from(is_message));
    let message_max = if pubsub.has_level_6 { MESSAGE_BYTES_MAX } else { VALUE_BYTES_MAX };
    let (what, max) = if names.iter().any(|name| name.len() > KEY_BYTES_MAX) {
        ("a channel or pattern", KEY_BYTES_MAX)
    } else if message.iter().any(|message| message.len() > message_max) {
        ("a message", message_max)
    } else if names.iter().map(|name| name.len() + 4).sum::<usize>() > VALUE_BYTES_MAX {
        ("the names of one command", VALUE_BYTES_MAX)
    } else {
        return Ok(());
    };
    Err(Reply::Error(format!("ERR {what} may have at most {max} bytes")))
}

/// Checks the limits that the commands of a transaction share. After its commit none is refused.
fn check_transaction(state: &ClientState, pubsub: &PubSub) -> Result<(), Reply> {
    let (mut queries, mut bytes) = (0, 0);
    for (spec, args) in state.transaction.keyless_calls() {
        let is_global = state.via == Via::Plain && pubsub.is_enabled;
        if is_query(spec, &args) && !spec.is_pubsub() && !is_global {
            return Err(admin::waits_for_cores());
        }
        queries += usize::from(is_query(spec, &args));
        bytes = check_room(spec, &args, state, pubsub, bytes)?;
    }
    if queries > QUERIES_MAX {
        return Err(Reply::Error(format!(
            "ERR a transaction may call PUBSUB and CLIENT LIST {QUERIES_MAX} times"
        )));
    }
    Ok(())
}

/// Checks that the subscriptions of a command fit beside `planned_bytes`. Returns the sum.
fn check_room(
    spec: &Spec,
    args: &[&[u8]],
    state: &ClientState,
    pubsub: &PubSub,
    planned_bytes: usize,
) -> Result<usize, Reply> {
    let Some((space, true)) = change_of(spec) else { return Ok(planned_bytes) };
    pubsub.index.check_room(&state.subscriptions, space, &args[1..], planned_bytes)
}

/// The space that a command changes, and whether it subscribes.
const fn change_of(spec: &Spec) -> Option<(Space, bool)> {
    Some(match spec.id {
        CommandId::Subscribe => (Space::Channels, true),
        CommandId::Unsubscribe => (Space::Channels, false),
        CommandId::PSubscribe => (Space::Patterns, true),
        CommandId::PUnsubscribe => (Space::Patterns, false),
        CommandId::SSubscribe => (Space::ShardChannels, true),
        CommandId::SUnsubscribe => (Space::ShardChannels, false),
        _ => return None,
    })
}

fn run(
    spec: &'static Spec,
    args: &[&[u8]],
    slot: usize,
    state: &mut ClientState,
    pubsub: &mut PubSub,
) -> Outcome {
    let Some((space, subscribes)) = change_of(spec) else {
        let request = match spec.id {
            CommandId::PubSub => queries::request(spec, args),
            CommandId::Client => admin::list_filter(&args[2..])
                .map(|_| Request::new("client|list", &args[2..], Merge::Clients)),
            CommandId::KvStatus => key_stats::Query::parse(spec, &args[1..])
                .map(|query| Request::new(spec.name, &[], Merge::Keys(query))),
            _ => Ok(pubsub.message_request(spec.name, args[1], args[2].into())),
        };
        return request.map_or_else(Outcome::Reply, Outcome::Broadcast);
    };
    let (own, mut names) = (&mut state.subscriptions, args[1..].to_vec());
    let all: Vec<_>;
    if names.is_empty() {
        all = own.of(space).iter().cloned().collect();
        names = all.iter().map(|name| &**name).collect();
    }
    let confirmation = |name: Reply, count: usize| {
        Reply::Array(vec![Reply::Bulk(spec.name.into()), name, Reply::Integer(count as i64)])
    };
    if names.is_empty() {
        return Outcome::Confirmations(vec![confirmation(Reply::Null, own.count_for(space))]);
    }
    let change = |name: &[u8]| {
        match subscribes {
            true => pubsub.index.add(slot, own, space, name),
            false => pubsub.index.remove(slot, own, space, name),
        }
        confirmation(Reply::Bulk(name.to_vec()), own.count_for(space))
    };
    Outcome::Confirmations(names.into_iter().map(change).collect())
}

/// What the pub/sub commands of a committed transaction leave to do.
#[derive(Default)]
pub(in crate::clients) struct Effects {
    /// With their positions in the reply, and the numbers of commands on keys before them.
    requests: Vec<(usize, usize, Request)>,
    /// A command has one place in the reply, so its further confirmations follow that.
    confirmations: Vec<Reply>,
    /// Its changes of settings with their positions. The reply waits for those too.
    pub(in crate::clients) changes: Vec<(usize, admin::SettingsChange)>,
}

/// Executes a pub/sub command of a committed transaction.
pub(in crate::clients) fn execute_part(
    connection: &mut Connection,
    command: Keyless,
    effects: &mut Effects,
    pubsub: &mut PubSub,
) -> Reply {
    let Keyless { spec, position, steps, .. } = command;
    let outcome = if matches!(spec.id, CommandId::Publish | CommandId::SPublish) {
        Outcome::Broadcast(pubsub.request_of(command.into_publication()))
    } else {
        let args: Vec<&[u8]> = command.args.iter().map(|arg| &**arg).collect();
        run(spec, &args, connection.slot(), &mut connection.state, pubsub)
    };
    match outcome {
        Outcome::Reply(reply) => reply,
        Outcome::Confirmations(mut confirmations) => {
            effects.confirmations.extend(confirmations.drain(1..));
            confirmations.swap_remove(0)
        }
        Outcome::Broadcast(request) => {
            effects.requests.push((position, steps, request));
            Reply::Null
        }
    }
}

impl Effects {
    /// Sends the messages and queries of the `EXEC` with this token. Its reply follows once they
    /// are answered.
    pub(in crate::clients) fn finish(
        self,
        connection: &mut Connection,
        token: Token,
        replies: Vec<Reply>,
        pubsub: &mut PubSub,
    ) {
        connection.replies.note_publication();
        if !self.confirmations.is_empty() {
            connection.push_confirmations(&self.confirmations, &pubsub.backlog);
        }
        let missing = self.requests.len() + self.changes.len();
        if missing == 0 {
            return connection.reply(token, Reply::Array(replies));
        }
        pubsub.transactions.insert(token, (replies, missing));
        for (position, steps, request) in self.requests {
            pubsub.send_script_messages(|of, step| of == token && step < steps);
            pubsub.send(request, |merge| Waiter::Part(token, position, merge));
        }
    }
}
