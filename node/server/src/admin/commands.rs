//! Dispatch of the commands that a node answers by itself: handshake, connection state,
//! `COMMAND`, and the commands of the other files of this module.
//!
//! In: a command with its arguments, the connection's [`ClientState`], a [`NodeView`] of the node.
//! Out: an [`Outcome`]. Nothing here touches a socket, a file or the store.

use coracle_engine::command::{self, Command, CommandId, Spec, Wait};
use coracle_engine::{FeatureLevel, PipelineOrder, ReadMode, Reply, Via, WallMillis};
use coracle_net::resp::Protocol;

use super::client::PauseChange;
use super::cluster_mode::Visibility;
use super::config::SettingsChange;
use super::core_queries::CoreQuery;
use super::node_view::{NodeView, REDIS_VERSION};
use super::replies::{bulk, number, printable};
use super::user_changes::UserChange;
use super::{acl, client, cluster, config, control, function, info, load, login};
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
    /// The connection becomes a monitor.
    Monitor,
}

/// Executes an authorized command of node scope. `args[0]` is its name, `spec` its table row.
pub(crate) fn execute(
    spec: &'static Spec,
    args: &[&[u8]],
    state: &mut ClientState,
    view: &NodeView<'_>,
) -> Outcome {
    if !spec.accepts(args.len()) {
        return Outcome::Reply(command::wrong_arity(spec));
    }
    if spec.id == CommandId::Quit {
        return Outcome::ReplyThenClose(Reply::OK);
    }
    if spec.name == "monitor" {
        return once_upgraded("MONITOR", Outcome::Monitor, view);
    }
    if spec.id == CommandId::KvConfig {
        return control::config(&args[1..], view).map_or_else(Outcome::Reply, Outcome::Engine);
    }
    if spec.id == CommandId::Config {
        return config::execute(&args[1..], view)
            .map_or_else(Outcome::Reply, Outcome::SettingsChange);
    }
    if spec.id == CommandId::KvLoad {
        return load::load(&args[1..], state, view).map_or_else(Outcome::Reply, Outcome::Engine);
    }
    if spec.id == CommandId::KvNoteBackup {
        return load::note_backup(args[1], view).map_or_else(Outcome::Reply, Outcome::Engine);
    }
    if let Some(change) = UserChange::parse(spec.id, &args[1..]) {
        return change.map_or_else(Outcome::Reply, Outcome::UserChange);
    }
    if spec.id == CommandId::Wait {
        let command = Wait::of_call(args).map(|wait| wait.command_for(spec, view.now));
        return command.map_or_else(Outcome::Reply, Outcome::Engine);
    }
    if spec.id == CommandId::Client
        && let Some(query) = client::core_query(&args[1..], state, view)
    {
        return query.map_or_else(Outcome::Reply, Outcome::CoreQuery);
    }
    if spec.id == CommandId::Client
        && let Some(change) = client::pause(&args[1..], view.now)
    {
        let outcome = change.map_or_else(Outcome::Reply, Outcome::Pause);
        return once_upgraded("CLIENT PAUSE", outcome, view);
    }
    if spec.id == CommandId::Cluster
        && let Some(query) = cluster::core_query(&args[1..])
    {
        return query.map_or_else(Outcome::Reply, Outcome::CoreQuery);
    }
    Outcome::Reply(answer(spec, args, state, view))
}

/// Refuses a command that needs the help of all nodes while some of them are too old.
fn once_upgraded(name: &str, outcome: Outcome, view: &NodeView<'_>) -> Outcome {
    if view.map.level() >= FeatureLevel::V6 { outcome } else { Outcome::Reply(not_upgraded(name)) }
}

/// The refusal of a command that needs feature level 6.
pub(crate) fn not_upgraded(name: &str) -> Reply {
    Reply::Error(format!(
        "ERR {name} works once all nodes have started with this version; see 'coracle ctl status'"
    ))
}

fn answer(
    spec: &'static Spec,
    args: &[&[u8]],
    state: &mut ClientState,
    view: &NodeView<'_>,
) -> Reply {
    match spec.id {
        CommandId::Ping => match args {
            [_] => Reply::Status("PONG"),
            [_, message] => Reply::Bulk(message.to_vec()),
            _ => command::wrong_arity(spec),
        },
        CommandId::Echo => Reply::Bulk(args[1].to_vec()),
        CommandId::Hello => hello(&args[1..], state, view),
        CommandId::Auth => login::auth(&args[1..], state, view),
        CommandId::Acl => acl::answer(spec, args, state, view),
        CommandId::Reset => {
            state.reset(view.config, &view.users.current());
            Reply::Status("RESET")
        }
        CommandId::Select => select(args[1], state),
        _ if matches!(spec.name, "save" | "bgsave" | "lastsave") => save(spec, args, view.now),
        _ if spec.is_kv_order() => order(&args[1..], state),
        CommandId::Client => client::answer(&args[1..], state, view),
        CommandId::Command => command::docs::answer(args),
        CommandId::Info => info::answer(&args[1..], state, view),
        CommandId::Function => function::answer(&args[1..]),
        CommandId::Cluster => cluster::answer(&args[1..], Visibility::of(state, view.config), view),
        CommandId::KvStatus if args.len() > 1 => control::history(spec, &args[1..], view),
        CommandId::KvStatus => control::status(view),
        CommandId::ReadOnly => {
            state.read_mode = ReadMode::AnyReplica;
            Reply::OK
        }
        CommandId::ReadWrite => {
            // ioredis sends it when an endpoint begins to lead, and still reads other shards there.
            state.read_mode = first_read_mode(view.config);
            Reply::OK
        }
        CommandId::Asking => Reply::OK,
        CommandId::Role => info::role(state, view),
        CommandId::SlowLog => view.timings.slowlog.answer(&args[1..]),
        CommandId::Latency => view.timings.spikes.answer(&args[1..], &view.timings.counters),
        CommandId::Time => time(view.now),
        _ => Reply::error(format!("ERR '{}' is not answered by a node", spec.name)),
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
        (bulk("mode"), bulk(Visibility::of(state, view.config).mode())),
        (bulk("role"), bulk(info::master(state, view).map_or("master", |_| "replica"))),
        (bulk("modules"), Reply::Array(Vec::new())),
    ])
}

fn select(index: &[u8], state: &mut ClientState) -> Reply {
    match state.selection.select(index) {
        Ok(selection) => state.selection = selection,
        Err(refusal) => return refusal,
    }
    Reply::OK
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
fn save(spec: &Spec, args: &[&[u8]], now: WallMillis) -> Reply {
    let started = Reply::Status("Background saving started");
    match (spec.name, &args[1..]) {
        ("save", _) => Reply::OK,
        ("lastsave", _) => number(now.0 / 1000),
        (_, []) => started,
        (_, [option]) if option.eq_ignore_ascii_case(b"schedule") => started,
        _ => Reply::error("ERR syntax error"),
    }
}

fn time(now: WallMillis) -> Reply {
    let (seconds, millis) = (now.0 / 1000, now.0 % 1000);
    Reply::Array(vec![bulk(&seconds.to_string()), bulk(&(millis * 1000).to_string())])
}
