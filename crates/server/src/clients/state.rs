//! The session state of a client connection: protocol version, user, database, names, read mode and
//! open transaction.
//!
//! Not here: its buffers (`input`, `output`) and the commands (`admin`).

use std::cell::Cell;
use std::fmt::Write;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;

use coracle_acl::{UserId, Users};
use coracle_engine::command::Selection;
use coracle_engine::{Database, PipelineOrder, ReadMode, Reply, Token, Via, WallMillis};
use coracle_net::resp::Protocol;
use coracle_setup::config::{Config, FollowerReads};
use socket2::{SockAddr, SockRef};

use super::subscriptions::{Space, Subscriptions};
use super::tracking::options::Mode;
use super::tracking::tracker::{Tracker, redirection};
use super::transaction::Transaction;
use crate::access::{Caller, Identity};
use crate::scripts::Pins;

/// Longest name a client may give itself or its library.
pub(crate) const NAME_BYTES_MAX: usize = 256;

/// Which replies a connection gets (`CLIENT REPLY`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    On,
    Off,
    /// All but those to so many commands.
    Skip(u8),
}

impl ReplyMode {
    /// Counts a command, and returns whether its reply is dropped.
    #[inline]
    pub(super) const fn take_muted(&mut self) -> bool {
        *self = match *self {
            Self::On => return false,
            Self::Off => Self::Off,
            Self::Skip(..=1) => Self::On,
            Self::Skip(count) => Self::Skip(count - 1),
        };
        true
    }
}

/// The session state of one client connection.
#[derive(Clone, Debug)]
pub(crate) struct ClientState {
    /// Number of the connection, unique in the cluster.
    pub(crate) id: u64,
    /// Protocol version that replies are written in.
    pub(crate) protocol: Protocol,
    /// The user that its commands are authorized for.
    pub(crate) user: Identity,
    /// Counts the changes of its user.
    pub(crate) rights_generation: u32,
    /// It has got that user while the node's copy may have been outdated.
    pub(crate) is_provisional: bool,
    /// Its blocking command has got data at such a time.
    pub(crate) has_withheld_reply: bool,
    /// Its `KV.SESSION` that is not answered yet.
    pub(crate) asks_client_id: Option<Token>,
    /// The last client id that was found to belong to its user.
    pub(crate) checked_client_id: Option<(UserId, u64)>,
    /// The id from `KV.LOAD ATTACH`. It reaches keys only while the configuration has the same.
    pub(crate) loader: Option<u64>,
    /// The database of its commands.
    pub(crate) selection: Selection,
    /// Whether followers may answer this connection's reads.
    pub(crate) read_mode: ReadMode,
    /// Which of its commands take effect in the order sent.
    pub(crate) order: PipelineOrder,
    /// The kind of port that accepted the connection.
    pub(crate) via: Via,
    /// It was last told that this node is a replica.
    pub(crate) was_told_replica: Cell<bool>,
    /// Name given by the client; empty if none.
    pub(crate) name: String,
    /// Name of the client's library; empty if unknown.
    pub(crate) lib_name: String,
    /// Version of the client's library; empty if unknown.
    pub(crate) lib_ver: String,
    /// Address of the client.
    pub(crate) peer: String,
    /// IP address of the client; `::` if unknown.
    pub(crate) ip: IpAddr,
    /// Address of the node that the client connected to.
    pub(crate) local: String,
    /// Time of the accept.
    created: WallMillis,
    /// Time of the last command.
    active: WallMillis,
    /// Name of the last command.
    last_command: &'static str,
    /// Number of commands taken.
    pub(crate) commands: u64,
    /// The scripts that its commands refer to.
    pub(crate) scripts: Pins,
    /// It has sent `MONITOR`.
    pub(crate) is_monitor: bool,
    /// `CLIENT REPLY`.
    pub(crate) replies: ReplyMode,
    /// `CLIENT NO-EVICT`.
    pub(crate) no_evict: bool,
    /// `CLIENT NO-TOUCH`.
    pub(crate) no_touch: bool,
    /// The open transaction and the watched keys.
    pub(crate) transaction: Transaction,
    /// Its channels and patterns.
    pub(crate) subscriptions: Subscriptions,
    /// `CLIENT TRACKING`.
    pub(crate) tracker: Option<Box<Tracker>>,
}

impl ClientState {
    /// The state of a connection that was just accepted.
    pub(crate) fn new(
        id: u64,
        via: Via,
        socket: &impl AsFd,
        now: WallMillis,
        config: &Config,
        users: &Users,
    ) -> Self {
        let socket = SockRef::from(socket);
        let addresses = [socket.peer_addr(), socket.local_addr()].map(show);
        Self::with_addresses(id, via, addresses, now, config, users)
    }

    pub(super) fn with_addresses(
        id: u64,
        via: Via,
        [peer, local]: [String; 2],
        now: WallMillis,
        config: &Config,
        users: &Users,
    ) -> Self {
        Self {
            id,
            protocol: Protocol::Resp2,
            user: Identity::first(users),
            rights_generation: 0,
            is_provisional: false,
            has_withheld_reply: false,
            asks_client_id: None,
            checked_client_id: None,
            loader: None,
            selection: first_selection(via),
            read_mode: first_read_mode(config),
            order: first_order(via, config),
            via,
            was_told_replica: Cell::new(false),
            name: String::new(),
            lib_name: String::new(),
            lib_ver: String::new(),
            ip: peer
                .parse()
                .map_or(Ipv6Addr::UNSPECIFIED.into(), |address: SocketAddr| address.ip()),
            peer,
            local,
            created: now,
            active: now,
            last_command: "NULL",
            commands: 0,
            scripts: Pins::default(),
            is_monitor: false,
            replies: ReplyMode::On,
            no_evict: false,
            no_touch: false,
            transaction: Transaction::default(),
            subscriptions: Subscriptions::default(),
            tracker: None,
        }
    }

    /// Restores the state of a new connection (`RESET`).
    pub(crate) fn reset(&mut self, config: &Config, users: &Users) {
        self.protocol = Protocol::Resp2;
        self.user = Identity::first(users);
        self.loader = None;
        self.selection = first_selection(self.via);
        self.read_mode = first_read_mode(config);
        self.order = first_order(self.via, config);
        self.name.clear();
        self.is_monitor = false;
        if self.replies == ReplyMode::Off {
            self.replies = ReplyMode::On;
        }
        self.no_evict = false;
        self.no_touch = false;
        self.transaction = Transaction::default();
    }

    /// The user and the database of the next command.
    pub(crate) fn caller(&self) -> Caller {
        Caller { user: self.user.id(), selection: self.selection }
    }

    /// Records a command.
    pub(crate) const fn note(&mut self, command: &'static str, now: WallMillis) {
        self.active = now;
        self.last_command = command;
        self.commands += 1;
    }

    /// The time since it was accepted.
    pub(crate) const fn age_ms(&self, now: WallMillis) -> u64 {
        now.0.saturating_sub(self.created.0)
    }

    /// Whether its last command is one of those that the tools of an operator send.
    pub(super) fn is_operating(&self) -> bool {
        self.last_command.starts_with("kv.")
    }

    /// Whether it gets data without asking.
    pub(super) fn is_listening(&self) -> bool {
        self.is_monitor || self.subscriptions.any()
    }

    /// The line of `CLIENT LIST` for a connection whose own command is being executed.
    pub(crate) fn line(&self, now: WallMillis) -> String {
        self.line_with(now, (0, 0), false)
    }

    /// One line of `CLIENT LIST` (Redis, "CLIENT LIST"), without the line end. `buffered` are the
    /// bytes that wait in the connection's input and output.
    pub(super) fn line_with(
        &self,
        now: WallMillis,
        buffered: (usize, usize),
        is_blocked: bool,
    ) -> String {
        let (input_bytes, output_bytes) = buffered;
        let seconds = |since: WallMillis| now.0.saturating_sub(since.0) / 1000;
        let mut line = String::new();
        // Writing to a string cannot fail.
        let _ = write!(
            line,
            "id={} addr={} laddr={} fd=0 name={} age={} idle={} flags={} db={} sub={} psub={} \
             ssub={} multi={} watch={} qbuf={input_bytes} qbuf-free=0 argv-mem=0 multi-mem={} \
             rbs=0 rbp=0 obl=0 oll=0 omem={output_bytes} tot-mem={} events=r cmd={} user={} \
             redir={} resp={} lib-name={} lib-ver={} tot-cmds={}",
            self.id,
            self.peer,
            self.local,
            self.name,
            seconds(self.created),
            seconds(self.active),
            self.flags(is_blocked),
            self.selection.database().get(),
            self.subscriptions.of(Space::Channels).len(),
            self.subscriptions.of(Space::Patterns).len(),
            self.subscriptions.of(Space::ShardChannels).len(),
            self.transaction.queued().map_or(-1, |count| count as i64),
            self.transaction.watched(),
            self.transaction.bytes(),
            input_bytes + output_bytes + self.transaction.bytes(),
            self.last_command,
            self.user.name(),
            redirection(self.tracker.as_deref()),
            match self.protocol {
                Protocol::Resp2 => 2,
                Protocol::Resp3 => 3,
            },
            self.lib_name,
            self.lib_ver,
            self.commands,
        );
        line
    }

    fn flags(&self, is_blocked: bool) -> String {
        let mut flags = String::new();
        if self.is_monitor {
            flags.push('O');
        }
        if self.subscriptions.any() {
            flags.push('P');
        }
        if self.read_mode == ReadMode::AnyReplica {
            flags.push('r');
        }
        if self.no_evict {
            flags.push('e');
        }
        if self.no_touch {
            flags.push('T');
        }
        if self.transaction.queued().is_some() {
            flags.push('x');
        }
        if is_blocked {
            flags.push('b');
        }
        if let Some(tracker) = &self.tracker {
            flags.push('t');
            flags.extend(tracker.is_redirect_broken.then_some('R'));
            flags.extend((tracker.options.mode == Mode::Broadcast).then_some('B'));
        }
        if flags.is_empty() { "N".to_owned() } else { flags }
    }
}

/// Validates a client or library name: short, printable, without spaces (redis `networking.c`,
/// `validateClientName`). The error, which calls it `what`, is the reply to the client.
pub(crate) fn valid_name(what: &str, text: &[u8]) -> Result<String, Reply> {
    if !text.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        let text = format!("ERR {what} cannot contain spaces, newlines or special characters.");
        return Err(Reply::Error(text));
    }
    if text.len() > NAME_BYTES_MAX {
        return Err(Reply::Error(format!(
            "ERR {what} cannot be longer than {NAME_BYTES_MAX} bytes."
        )));
    }
    Ok(String::from_utf8_lossy(text).into_owned())
}

/// Cluster clients know no databases, so the ports of cores have none beside database 0.
const fn first_selection(via: Via) -> Selection {
    match via {
        Via::Plain => Selection::of(Database::FIRST),
        Via::Core => Selection::CLUSTER,
    }
}

/// The port of a core redirects single commands, so later ones would pass them in any case.
const fn first_order(via: Via, config: &Config) -> PipelineOrder {
    match via {
        Via::Plain => config.pipeline_order(),
        Via::Core => PipelineOrder::Bucket,
    }
}

/// An order as `KV.ORDER` and `CONFIG GET` show it.
pub(crate) fn order_name(order: PipelineOrder) -> &'static str {
    if order == PipelineOrder::Connection { "connection" } else { "bucket" }
}

/// The read mode of a new connection.
pub(crate) const fn first_read_mode(config: &Config) -> ReadMode {
    match config.values().follower_reads {
        FollowerReads::Readonly => ReadMode::Leader,
        FollowerReads::Always => ReadMode::AnyReplica,
    }
}

fn show(address: io::Result<SockAddr>) -> String {
    address
        .ok()
        .and_then(|address| address.as_socket())
        .map_or_else(|| "?:0".to_owned(), |address| address.to_string())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::users::CurrentUsers;

    /// A state as if it had connected over loopback at time 0.
    pub(crate) fn state(via: Via, config: &Config) -> ClientState {
        let addresses = ["127.0.0.1:5".to_owned(), "127.0.0.1:6".to_owned()];
        let users = CurrentUsers::new(config.password.as_ref()).current();
        ClientState::with_addresses(7, via, addresses, WallMillis(0), config, &users)
    }

    /// Names that would break the lines of `CLIENT LIST` are refused.
    #[test]
    fn names_are_one_printable_word() {
        assert_eq!(valid_name("it", b"web-1"), Ok("web-1".to_owned()));
        assert_eq!(valid_name("it", b""), Ok(String::new()));
        for bad in [&b"a b"[..], b"a\nb", b"\xff", b"\x7f"] {
            assert!(valid_name("it", bad).is_err(), "{bad:?}");
        }
        let refusal = Reply::error("ERR it cannot be longer than 256 bytes.");
        assert_eq!(valid_name("it", &[b'a'; NAME_BYTES_MAX + 1]), Err(refusal));
    }
}
