//! The commands of one Sentinel connection (Redis, "Sentinel client spec").
//!
//! The port shows only addresses, so it needs no login, and accepts any: most clients send none,
//! and some send the password of the data. Only `SENTINEL FAILOVER` checks it.

use std::collections::BTreeSet;

use coracle_acl::DEFAULT_USER;
use coracle_engine::Reply;
use coracle_engine::command::{self, ReplyShape};
use coracle_net::resp::{self, Protocol};

use super::events::Event;
use super::replies::{info, sentinel};
use super::view::View;
use crate::admin::{REDIS_VERSION, bulk, number, printable, unknown_sub};

/// Channels of one connection, and as many patterns. Redis has fewer kinds of events.
const SUBSCRIPTIONS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 64;

/// The state of one connection.
#[derive(Default)]
pub(super) struct Conversation {
    id: u64,
    protocol: Protocol,
    /// Channels, and patterns.
    subscriptions: [BTreeSet<Vec<u8>>; 2],
    /// The user and the password of the last login, unchecked.
    pub(super) login: Option<[Vec<u8>; 2]>,
    /// It is to be closed after the last reply.
    pub(super) has_quit: bool,
}

impl Conversation {
    pub(super) fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.subscriptions.iter().any(|names| !names.is_empty())
    }

    /// The encoded reply to a command, which has at least one word.
    pub(super) fn answer(&mut self, words: &[&[u8]], view: &View) -> Vec<u8> {
        let name = String::from_utf8_lossy(words[0]).to_ascii_lowercase();
        let reply = match (name.as_str(), &words[1..]) {
            ("subscribe" | "psubscribe", names @ [_, ..])
            | ("unsubscribe" | "punsubscribe", names) => match self.change(&name, names) {
                Ok(confirmations) => return self.pushes(&confirmations),
                Err(refusal) => refusal,
            },
            ("ping", text @ ([] | [_]))
                if self.is_subscribed() && self.protocol == Protocol::Resp2 =>
            {
                Reply::Array(vec![bulk("pong"), Reply::Bulk(text.concat())])
            }
            ("ping", []) => Reply::Status("PONG"),
            ("ping" | "echo", [text]) => Reply::Bulk(text.to_vec()),
            ("auth", [password]) => self.log_in(DEFAULT_USER.as_bytes(), password),
            ("auth", [user, password]) => self.log_in(user, password),
            ("hello", args) => self.hello(args),
            ("role", []) => {
                let names = view.masters.iter().map(|it| bulk(&it.name)).collect();
                Reply::Array(vec![bulk("sentinel"), Reply::Array(names)])
            }
            ("info", _) => info(view),
            ("sentinel", [sub, args @ ..]) => sentinel(sub, args, view),
            ("client", [sub, args @ ..]) => match (&sub.to_ascii_lowercase()[..], args) {
                (b"setname", [_]) | (b"setinfo", [_, _]) => Reply::OK,
                (b"id", []) => number(self.id),
                _ => unknown_sub("CLIENT", sub),
            },
            ("quit", _) => {
                self.has_quit = true;
                Reply::OK
            }
            (
                "subscribe" | "psubscribe" | "ping" | "echo" | "auth" | "role" | "sentinel"
                | "client",
                _,
            ) => Reply::Error(format!("ERR wrong number of arguments for '{name}' command")),
            _ => Reply::Error(format!(
                "ERR unknown command '{}' on the Sentinel port; data is served on port {}",
                printable(words[0]),
                view.me.plain_port
            )),
        };
        self.encode(&reply)
    }

    pub(super) fn encode(&self, reply: &Reply) -> Vec<u8> {
        let mut bytes = Vec::new();
        resp::encode_shaped(reply, &ReplyShape::NullList, self.protocol, &mut bytes);
        bytes
    }

    /// The encoded messages for an event.
    pub(super) fn messages(&self, (name, text): &Event) -> Vec<u8> {
        let ([channels, patterns], channel) = (&self.subscriptions, name.as_bytes());
        let matches =
            |it: &&Vec<u8>| command::matches_pattern(it, channel, &mut 10_000) == Some(true);
        let by_name = channels.contains(channel).then(|| vec![bulk("message")]);
        let by_pattern = patterns
            .iter()
            .filter(matches)
            .map(|it| vec![bulk("pmessage"), Reply::Bulk(it.clone())]);
        let message = |head| Reply::Array([head, vec![bulk(name), bulk(text)]].concat());
        self.pushes(&by_name.into_iter().chain(by_pattern).map(message).collect::<Vec<_>>())
    }

    fn pushes(&self, pushes: &[Reply]) -> Vec<u8> {
        let mut bytes = Vec::new();
        resp::encode_pushes(pushes, self.protocol, &mut bytes);
        bytes
    }

    /// Subscribes or unsubscribes, and returns the confirmations.
    fn change(&mut self, command: &str, names: &[&[u8]]) -> Result<Vec<Reply>, Reply> {
        let (space, subscribes) = (usize::from(command.starts_with('p')), !command.contains("un"));
        let others = self.subscriptions[1 - space].len();
        let own = &mut self.subscriptions[space];
        let new = names.iter().filter(|name| !own.contains(**name)).count();
        let has_long = names.iter().any(|name| name.len() > NAME_BYTES_MAX);
        if subscribes && (has_long || own.len() + new > SUBSCRIPTIONS_MAX) {
            return Err(Reply::Error(format!(
                "ERR the Sentinel port takes {SUBSCRIPTIONS_MAX} channels of {NAME_BYTES_MAX} \
                 bytes"
            )));
        }
        let confirm = |name, own: usize| {
            Reply::Array(vec![bulk(command), name, number((own + others) as u64)])
        };
        let names: Vec<_> = match names {
            [] if own.is_empty() => return Ok(vec![confirm(Reply::Null, 0)]),
            [] => own.iter().cloned().collect(),
            names => names.iter().map(|name| name.to_vec()).collect(),
        };
        let change = |name: Vec<u8>| {
            _ = if subscribes { own.insert(name.clone()) } else { own.remove(&name) };
            confirm(Reply::Bulk(name), own.len())
        };
        Ok(names.into_iter().map(change).collect())
    }

    fn log_in(&mut self, user: &[u8], password: &[u8]) -> Reply {
        self.login = Some([user.to_vec(), password.to_vec()]);
        Reply::OK
    }

    fn hello(&mut self, args: &[&[u8]]) -> Reply {
        self.protocol = match args.first().copied() {
            None => self.protocol,
            Some(b"2") => Protocol::Resp2,
            Some(b"3") => Protocol::Resp3,
            Some(_) => return Reply::error("NOPROTO unsupported protocol version"),
        };
        if let Some(login) = args.windows(3).find(|it| it[0].eq_ignore_ascii_case(b"auth")) {
            self.log_in(login[1], login[2]);
        }
        let fields = [
            ("server", bulk("redis")),
            ("version", bulk(REDIS_VERSION)),
            ("proto", number(if self.protocol == Protocol::Resp2 { 2 } else { 3 })),
            ("id", number(self.id)),
            ("mode", bulk("sentinel")),
            ("modules", Reply::Array(Vec::new())),
        ];
        Reply::Map(fields.into_iter().map(|(name, value)| (bulk(name), value)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(bytes: &[u8]) -> String {
        String::from_utf8_lossy(bytes).replace("\r\n", " ")
    }

    #[test]
    fn replies_have_the_forms_of_redis_in_both_protocols() {
        let long = format!("subscribe {}", "x".repeat(65));
        let dialogue = [
            ("AUTH anybody anything", "+OK"),
            ("sentinel GET-master-addr-by-name mymaster", "*2 $2 h1 $4 6379"),
            ("SENTINEL get-master-addr-by-name other", "*-1"),
            ("SENTINEL MASTERS", "*1 *40 $4 name $8 mymaster $2 ip $2 h1 $4 port $4 6379"),
            ("SENTINEL MASTER other", "-ERR No such master with that name"),
            ("SENTINEL SLAVES mymaster", "*1 *42 $4 name $7 h2:6379 $2 ip $2 h2"),
            ("SENTINEL MASTER", "-ERR wrong number of arguments for 'sentinel|master'"),
            ("SENTINEL REMOVE mymaster", "-ERR unknown subcommand 'REMOVE'"),
            ("SENTINEL CKQUORUM mymaster", "+OK 2 usable Sentinels."),
            ("ROLE", "*2 $8 sentinel *1 $8 mymaster"),
            ("GET\n key", "-ERR unknown command 'GET ' on the Sentinel port"),
            ("UNSUBSCRIBE", "*3 $11 unsubscribe $-1 :0"),
            (&long, "-ERR the Sentinel port takes"),
            ("SUBSCRIBE a +switch-master", "*3 $9 subscribe $1 a :1 *3"),
            ("PING", "*2 $4 pong $0"),
            ("HELLO 4", "-NOPROTO"),
            ("HELLO 3 AUTH default anything", "%6 $6 server"),
            ("PING", "+PONG"),
            ("PSUBSCRIBE * x*", ">3 $10 psubscribe $1 * :3"),
            ("SENTINEL get-master-addr-by-name other", "_"),
            ("SENTINEL SENTINELS mymaster", "*2 %11 $4 name $1 2 $2 ip $2 h2 $4 port $5 26379"),
        ];
        let (mut conversation, view) = (Conversation::default(), View::example(1, &[1, 2]));
        for (line, want) in dialogue {
            let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            let reply = shown(&conversation.answer(&words, &view));
            assert!(reply.starts_with(want), "{line}: {reply}");
        }
        let both =
            ">3 $7 message $14 +switch-master $1 t >4 $8 pmessage $1 * $14 +switch-master $1 t ";
        assert_eq!(shown(&conversation.messages(&("+switch-master", "t".into()))), both);
        let alone =
            conversation.answer(&[b"sentinel", b"ckquorum", b"mymaster"], &View::example(1, &[1]));
        assert!(alone.starts_with(b"-NOQUORUM 1 usable"));
    }
}
