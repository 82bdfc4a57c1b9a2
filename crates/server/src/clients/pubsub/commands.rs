//! The pub/sub commands of a connection, alone and in transactions (Redis, "Pub/Sub").

use coracle_engine::command::{
    self, CommandId, KEY_BYTES_MAX, MESSAGE_BYTES_MAX, Reach, ReplyShape, VALUE_BYTES_MAX,
};
use coracle_engine::{Reply, Token, Via};

use super::queries::{self, Merge};
use super::{PubSub, QUERIES_MAX, Request, Waiter};
use crate::admin;
use crate::call::Call;
use crate::clients::commands::refusals;
use crate::clients::commands::waiting::{Begun, Progress};
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::key_events::preparation;
use crate::clients::key_stats;
use crate::clients::state::ClientState;
use crate::clients::subscriptions::Space;
use crate::clients::transaction::Keyless;
use crate::failure::Failure;

/// What a pub/sub command results in.
enum Outcome {
    Reply(Reply),
    /// One for each name, at least one.
    Confirmations(Vec<Reply>),
    Broadcast(Request),
}

/// Executes an admitted command outside of a transaction.
pub(in crate::clients) fn execute(
    connection: &mut Connection,
    call: &Call<'_>,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Begun {
    if call.id == CommandId::Ping {
        connection.answer(pong(call));
        return Ok(());
    }
    let prepared = preparation::for_subscriptions(connection, call, progress, context)?;
    if let Err(failure) = prepared.and_then(|()| check(call, &connection.state, context.pubsub)) {
        refusals::refuse(connection, call, failure, context);
        return Ok(());
    }
    match run(call, connection.slot(), &mut connection.state, context.pubsub) {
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
    Ok(())
}

/// Ends all subscriptions without confirmations.
pub(in crate::clients) fn unsubscribe_all(connection: &mut Connection, pubsub: &mut PubSub) {
    pubsub.index.remove_all(connection.slot(), &mut connection.state.subscriptions);
}

/// The reply to `PING` in the subscribed mode of RESP2.
fn pong(call: &Call<'_>) -> Reply {
    if call.count > 2 {
        return command::wrong_arity(call.spec);
    }
    let message = call.args.get(1).copied().unwrap_or_default();
    Reply::Array(vec![Reply::Bulk(b"pong".to_vec()), Reply::Bulk(message.to_vec())])
}

/// Checks the limits of one command.
pub(in crate::clients) fn check(
    call: &Call<'_>,
    state: &ClientState,
    pubsub: &PubSub,
) -> Result<(), Failure> {
    check_sizes(call)
        .and_then(|()| check_room(call, state, pubsub, 0))
        .map(drop)
        .map_err(Failure::Limit)
}

fn check_sizes(call: &Call<'_>) -> Result<(), Reply> {
    let args = call.args;
    let is_message = call.treatment.reach == Reach::Subscribers;
    let (names, message) = args.split_at(args.len() - usize::from(is_message));
    let (what, max) = if names.iter().any(|name| name.len() > KEY_BYTES_MAX) {
        ("a channel or pattern", KEY_BYTES_MAX)
    } else if message.iter().any(|message| message.len() > MESSAGE_BYTES_MAX) {
        ("a message", MESSAGE_BYTES_MAX)
    } else if names.iter().map(|name| name.len() + 4).sum::<usize>() > VALUE_BYTES_MAX {
        ("the names of one command", VALUE_BYTES_MAX)
    } else {
        return Ok(());
    };
    Err(Reply::Error(format!("ERR {what} may have at most {max} bytes")))
}

/// Checks the limits that the commands of a transaction share. After its commit none is refused.
pub(in crate::clients) fn check_transaction(
    state: &ClientState,
    pubsub: &PubSub,
) -> Result<(), Reply> {
    let (mut queries, mut bytes) = (0, 0);
    for call in state.transaction.keyless_calls() {
        if call.id() == CommandId::ClientList && state.via != Via::Plain {
            return Err(admin::waits_for_cores());
        }
        queries += usize::from(call.treatment().reach == Reach::AllCores);
        bytes = call.lend(|call| check_room(call, state, pubsub, bytes))?;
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
    call: &Call<'_>,
    state: &ClientState,
    pubsub: &PubSub,
    planned_bytes: usize,
) -> Result<usize, Reply> {
    let Some((space, true)) = change_of(call.id) else { return Ok(planned_bytes) };
    pubsub.index.check_room(&state.subscriptions, space, call.rest(), planned_bytes)
}

/// The space that a command changes, and whether it subscribes.
const fn change_of(id: CommandId) -> Option<(Space, bool)> {
    Some(match id {
        CommandId::Subscribe => (Space::Channels, true),
        CommandId::Unsubscribe => (Space::Channels, false),
        CommandId::PSubscribe => (Space::Patterns, true),
        CommandId::PUnsubscribe => (Space::Patterns, false),
        CommandId::SSubscribe => (Space::ShardChannels, true),
        CommandId::SUnsubscribe => (Space::ShardChannels, false),
        _ => return None,
    })
}

fn run(call: &Call<'_>, slot: usize, state: &mut ClientState, pubsub: &mut PubSub) -> Outcome {
    let Call { spec, args, .. } = *call;
    let Some((space, subscribes)) = change_of(call.id) else {
        let request = match call.id {
            CommandId::ClientList => admin::list_filter(&args[2..])
                .map(|_| Request::new("client|list", &args[2..], Merge::Clients)),
            CommandId::KvHotKeys | CommandId::KvQueues => key_stats::Query::parse(spec, &args[1..])
                .map(|query| Request::new(spec.name, &[], Merge::Keys(query))),
            CommandId::Publish | CommandId::SPublish => {
                Ok(pubsub.message_request(spec.name, args[1], args[2].into()))
            }
            _ => queries::request(call, state.user.user()),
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
    pub(in crate::clients) changes: Vec<(usize, admin::SettingsChange, crate::audit::Entry)>,
}

/// Executes a pub/sub command of a committed transaction.
pub(in crate::clients) fn execute_part(
    connection: &mut Connection,
    command: Keyless,
    effects: &mut Effects,
    pubsub: &mut PubSub,
) -> Reply {
    let Keyless { position, steps, .. } = command;
    let outcome = if command.call.treatment().reach == Reach::Subscribers {
        Outcome::Broadcast(pubsub.request_of(command.into_publication()))
    } else {
        command.call.lend(|call| run(call, connection.slot(), &mut connection.state, pubsub))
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
    /// are answered, and is returned if there are none.
    pub(in crate::clients) fn finish(
        self,
        connection: &mut Connection,
        token: Token,
        replies: Vec<Reply>,
        pubsub: &mut PubSub,
    ) -> Option<Reply> {
        connection.replies.note_publication();
        if !self.confirmations.is_empty() {
            connection.push_confirmations(&self.confirmations, &pubsub.backlog);
        }
        let missing = self.requests.len() + self.changes.len();
        if missing == 0 {
            return Some(Reply::Array(replies));
        }
        pubsub.transactions.insert(token, (replies, missing));
        for (position, steps, request) in self.requests {
            pubsub.send_script_messages(|of, step| of == token && step < steps);
            pubsub.send(request, |merge| Waiter::Part(token, position, merge));
        }
        None
    }
}
