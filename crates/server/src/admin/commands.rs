//! Dispatch of the commands that a node answers by itself: handshake, connection state,
//! `COMMAND`, and the commands of the other files of this module.
//!
//! In: a command with its arguments, the connection's [`ClientState`], a [`NodeView`] of the node.
//! Out: an [`Outcome`]. Nothing here touches a socket, a file or the store.

use coracle_engine::command::{self, Command, CommandId, Wait};
use coracle_engine::{PipelineOrder, ReadMode, Reply, Via, WallMillis};
use coracle_net::resp::Protocol;

use super::client::PauseChange;
use super::cluster_mode::Visibility;
use super::config::SettingsChange;
use super::core_queries::CoreQuery;
use super::kill::Kill;
use super::node_view::{NodeView, REDIS_VERSION};
use super::replies::{bulk, number, printable};
use super::user_changes::UserChange;
use super::{acl, client, cluster, config, control, info, load, login};
use crate::call::Call;
use crate::clients::state::{ClientState, first_read_mode, order_name, valid_name};

/// The result of a command, and what happens to the connection after it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    /// The connection sends this reply and stays open.
    Reply(Reply),
    /// The connection is closed once this reply is sent.
    ReplyThenClose(Reply),
    /// All cores answer this query, and the reply merges their answers.
    CoreQuery(CoreQuery),
    /// The engine executes this command, which has no slot, and gives the reply.
    Engine(Command),
    /// The core stores this change, and replies when it is in force.
    UserChange(UserChange),
    /// Likewise.
    SettingsChange(SettingsChange),
    /// All cores of the cluster take this change before the reply.
    Pause(PauseChange),
    /// All cores of the cluster close or unblock these connections.
    Kill(Kill),
    /// The connection becomes a monitor.
    Monitor,
}

impl From<Reply> for Outcome {
    fn from(reply: Reply) -> Self {
        Self::Reply(reply)
    }
}

/// Executes a command of the node that has been admitted.
pub(crate) fn execute(call: &Call<'_>, state: &mut ClientState, view: &NodeView<'_>) -> Outcome {
    handle(call, state, view).unwrap_or_else(Outcome::Reply)
}

/// The error is a reply that needs nothing else.
fn handle(call: &Call<'_>, state: &mut ClientState, view: &NodeView<'_>) -> Result<Outcome, Reply> {
    use CommandId as Id;
    let rest = call.rest();
    Ok(match (call.spec.id, call.id) {
        (_, Id::AclSetUser | Id::AclDelUser) | (Id::KvUsers, _) => {
            Outcome::UserChange(UserChange::parse(call)?)
        }
        (Id::Acl, _) => acl::answer(call, state, view).into(),
        // `UNWATCH` gets here behind an `EXEC`, which has forgotten the watched keys.
        (Id::Asking | Id::Save | Id::Unwatch, _) => Reply::OK.into(),
        (Id::Auth, _) => login::auth(rest, state, view).into(),
        (Id::BgSave, _) => background_save(rest).into(),
        (_, Id::ClientKill) => Outcome::Kill(client::kill(rest, state.id, view)?),
        (_, Id::ClientList) => Outcome::CoreQuery(CoreQuery::List(client::list_filter(rest)?)),
        (_, Id::ClientUnblock) => Outcome::Kill(client::unblock(call)?),
        (_, Id::ClientPause) => Outcome::Pause(client::pause(call, view.now)?),
        (_, Id::ClientUnpause) => Outcome::Pause(PauseChange::End),
        (Id::Client, _) => client::answer(call, state, view).into(),
        (_, Id::ClusterDigests) => Outcome::CoreQuery(cluster::digests(call)?),
        (Id::Cluster, _) => cluster::answer(call, Visibility::of(state, view), view).into(),
        (Id::Command, _) => command::docs::answer(call.args).into(),
        (Id::Config, _) => Outcome::SettingsChange(config::execute(call, view)?),
        (Id::Hello, _) => hello(rest, state, view).into(),
        (Id::Info, _) => info::answer(rest, state, view).into(),
        (Id::KvConfig, _) => Outcome::Engine(control::config(call, view)?),
        (Id::KvLoad, _) => Outcome::Engine(load::load(call, state, view)?),
        (Id::KvNoteBackup, _) => Outcome::Engine(load::note_backup(call, view)?),
        (Id::KvOrder, _) => order(rest, state).into(),
        (Id::KvStatus, _) if rest.is_empty() => control::status(view).into(),
        (Id::KvStatus, _) => control::history(call.spec, rest, view).into(),
        (Id::LastSave, _) => number(view.now.0 / 1000).into(),
        (Id::Latency, _) => view.timings.spikes.answer(call, &view.timings.counters).into(),
        (Id::Monitor, _) => Outcome::Monitor,
        (Id::Ping | Id::Echo, _) => ping(call).into(),
        (Id::Quit, _) => Outcome::ReplyThenClose(Reply::OK),
        (Id::ReadOnly, _) => {
            state.read_mode = ReadMode::AnyReplica;
            Reply::OK.into()
        }
        (Id::ReadWrite, _) => {
            // ioredis sends it when an endpoint begins to lead, and still reads other shards there.
            state.read_mode = first_read_mode(view.config);
            Reply::OK.into()
        }
        (Id::Reset, _) => {
            state.reset(view.config, &view.users.current());
            Reply::Status("RESET").into()
        }
        (Id::Role, _) => info::role(state, view).into(),
        (Id::Select, _) => {
            state.selection = state.selection.select(rest[0])?;
            Reply::OK.into()
        }
        (Id::SlowLog, _) => {
            let reader = state.user.user().expect("it was authorized");
            view.timings.slowlog.answer(call, reader).into()
        }
        (Id::Time, _) => time(view.now).into(),
        (Id::Wait | Id::WaitAof, _) => {
            Outcome::Engine(Wait::of_call(call.args)?.command(call.spec, view.now))
        }
        _ => Reply::error(format!("ERR '{}' is not answered by a node", call.spec.name)).into(),
    })
}

fn ping(call: &Call<'_>) -> Reply {
    match call.rest() {
        [] => Reply::Status("PONG"),
        [message] => Reply::Bulk(message.to_vec()),
        _ => command::wrong_arity(call.spec),
    }
}

/// `HELLO [protover [AUTH username password] [SETNAME clientname]]` (Redis, "HELLO").
fn hello(args: &[&[u8]], state: &mut ClientState, view: &NodeView<'_>) -> Reply {
    let mut protocol = state.protocol;
    let mut rest = args;
    if let Some((version, options)) = args.split_first() {
        protocol = match command::parse_integer(version) {
            Some(2) => Protocol::Resp2,
            Some(3) => Protocol::Resp3,
            Some(_) => return Reply::error("NOPROTO unsupported protocol version"),
            None => {
                return Reply::error("ERR Protocol version is not an integer or out of range");
            }
        };
        rest = options;
    }
    let mut name = None;
    let mut user = state.user.clone();
    while let Some((option, values)) = rest.split_first() {
        rest = if option.eq_ignore_ascii_case(b"auth") && values.len() >= 2 {
            match login::authenticate(values[0], values[1], state, view) {
                Ok(known) => user = known,
                Err(refusal) => return refusal,
            }
            &values[2..]
        } else if option.eq_ignore_ascii_case(b"setname") && !values.is_empty() {
            match valid_name("Client names", values[0]) {
                Ok(valid) => name = Some(valid),
                Err(refusal) => return refusal,
            }
            &values[1..]
        } else {
            // Beside `AUTH`, a word that is not understood may be a part of the password.
            let is_auth = |word: &&[u8]| word.eq_ignore_ascii_case(b"auth");
            let is_secret = args.iter().any(is_auth) && !is_auth(option);
            let option = printable(if is_secret { b"(redacted)" } else { option });
            return Reply::error(format!("ERR Syntax error in HELLO option '{option}'"));
        };
    }
    if !user.is_authenticated() {
        return Reply::error(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
             HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and \
             select the RESP protocol version at the same time",
        );
    }
    state.user = user;
    state.protocol = protocol;
    if let Some(name) = name {
        state.name = name;
    }
    let version = match protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    };
    Reply::Map(vec![
        (bulk("server"), bulk("redis")),
        (bulk("version"), bulk(REDIS_VERSION)),
        (bulk("proto"), Reply::Integer(version)),
        (bulk("id"), number(state.id)),
        (bulk("mode"), bulk(Visibility::of(state, view).mode())),
        (bulk("role"), bulk(info::master(state, view).map_or("master", |_| "replica"))),
        (bulk("modules"), Reply::Array(Vec::new())),
    ])
}

/// `KV.ORDER [CONNECTION | BUCKET]`.
fn order(args: &[&[u8]], state: &mut ClientState) -> Reply {
    let is = |word: &[u8]| matches!(args, [arg] if arg.eq_ignore_ascii_case(word));
    state.order = match state.via {
        _ if args.is_empty() => return bulk(order_name(state.order)),
        _ if is(b"bucket") => PipelineOrder::Bucket,
        _ if !is(b"connection") => {
            return Reply::error("ERR syntax error; KV.ORDER takes CONNECTION or BUCKET");
        }
        Via::Plain => PipelineOrder::Connection,
        Via::Core => {
            return Reply::error(
                "ERR the port of a core orders commands only within a bucket; use the plain port",
            );
        }
    };
    Reply::OK
}

/// Every write is on disk before it is acknowledged, so a save is complete at any moment.
fn background_save(options: &[&[u8]]) -> Reply {
    let started = Reply::Status("Background saving started");
    match options {
        [] => started,
        [option] if option.eq_ignore_ascii_case(b"schedule") => started,
        _ => Reply::error("ERR syntax error"),
    }
}

/// The reply to `TIME`.
pub(crate) fn time(now: WallMillis) -> Reply {
    let (seconds, millis) = (now.0 / 1000, now.0 % 1000);
    Reply::Array(vec![bulk(&seconds.to_string()), bulk(&(millis * 1000).to_string())])
}
