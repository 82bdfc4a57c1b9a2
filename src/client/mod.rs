//! A small blocking client of the Redis protocol for the command line.
//!
//! In: commands as byte strings. Out: replies, after redirects have been followed. One command at
//! a time; a command is sent again only if it was certainly not applied, or changes nothing.

mod pool;
mod selection;
mod transaction;
mod waiting;

use std::collections::HashMap;
use std::fmt;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use coracle_dial::{Access, DialError, Dialer, FileError, explain};
use coracle_engine::Reply;
use coracle_engine::command::lookup;
use coracle_net::resp::{ReplyReader, encode_request};
use coracle_setup::error_kind::ErrorKind;
use coracle_setup::fatal::Fatal;
use coracle_tls::Stream;

pub(crate) use self::pool::Pool;
use self::selection::Selection;
use self::transaction::{LOST, Transaction};
use self::waiting::may_block;

/// Redirects followed for one command.
const REDIRECTS_MAX: usize = 5;
/// Pause before a command that was certainly not applied is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Longest silence after a command that only reads. A healthy node gives up a read after 2.5 s and
/// reports that, unless its ticks are longer than usual: a node that is silent for 5 s hangs.
const READ_SILENCE_MAX: Duration = Duration::from_secs(5);
/// Largest reply that is accepted by default.
const REPLY_BYTES_MAX: usize = 512 << 20;

/// The timeouts of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// For a connection, and for the first sign that a process serves it.
    pub(crate) connect: Duration,
    /// For a reply.
    pub(crate) reply: Duration,
    /// For a cluster that answers "try again", until it serves.
    pub(crate) retry: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(3),
            reply: Duration::from_secs(30),
            retry: Duration::from_secs(5),
        }
    }
}

/// The reason why a command has no reply.
#[derive(Debug)]
pub(crate) enum ClientError {
    /// No endpoint could be connected to: nothing was sent.
    Unreachable(String),
    /// A node is there, but one side does not accept the other: nothing was sent. `fix` may be
    /// empty.
    Refused { text: String, fix: String },
    /// The connection ended or stayed silent after the command was sent: its outcome is unknown.
    Lost(String),
}

impl ClientError {
    /// The endpoint and what has happened there.
    pub(crate) fn into_cause(self) -> String {
        let (Self::Unreachable(text) | Self::Refused { text, .. } | Self::Lost(text)) = self;
        text
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused { text, fix } if !fix.is_empty() => {
                write!(f, "cannot connect: {text}; {fix}")
            }
            Self::Unreachable(text) | Self::Refused { text, .. } => {
                write!(f, "cannot connect: {text}")
            }
            Self::Lost(text) => {
                write!(f, "no reply from {text}; whether the command was applied is not known")
            }
        }
    }
}

impl std::error::Error for ClientError {}

/// One connection.
struct Link {
    stream: Stream,
    replies: ReplyReader,
    selection: Selection,
    /// Its sending side is closed.
    is_spent: bool,
}

impl Link {
    fn open(
        endpoint: &str,
        dialer: &Dialer,
        timeouts: Timeouts,
        reply_bytes_max: usize,
    ) -> Result<Self, DialError> {
        let stream = dialer.open(endpoint, timeouts.connect)?;
        stream.socket().set_write_timeout(Some(timeouts.reply))?;
        let replies = ReplyReader::new(reply_bytes_max);
        Ok(Self { stream, replies, selection: Selection::default(), is_spent: false })
    }

    /// Waits for the reply while the silence lasts no longer than `silence_max`, unless the command
    /// blocks.
    fn call(&mut self, args: &[&[u8]], silence_max: Duration) -> io::Result<Reply> {
        let mut request = Vec::new();
        encode_request(args, &mut request);
        self.stream.socket().set_read_timeout(Some(silence_max))?;
        self.stream.write_all(&request)?;
        if may_block(args) { self.read_blocked() } else { self.replies.read(&mut self.stream) }
    }

    /// As [`Self::call`], in `database`, which the command may change. If that cannot be selected,
    /// the refusal is the reply: the command must not run in another database.
    fn call_in(
        &mut self,
        database: &mut u32,
        args: &[&[u8]],
        silence_max: Duration,
    ) -> io::Result<Reply> {
        if self.selection.database != *database && Selection::concerns(args) {
            let number = database.to_string();
            let select = [b"SELECT", number.as_bytes()];
            let reply = self.call(&select, silence_max)?;
            if self.selection.note(&select, &reply).is_none() {
                return Ok(reply);
            }
        }
        let reply = self.call(args, silence_max)?;
        *database = self.selection.note(args, &reply).unwrap_or(*database);
        Ok(reply)
    }
}

/// A client of a cluster.
pub(crate) struct Client {
    /// The endpoints to begin with, and to continue with when a connection is lost.
    endpoints: Vec<String>,
    current: usize,
    links: HashMap<String, Link>,
    dialer: Dialer,
    /// Every connection selects it before its next command.
    database: u32,
    transaction: Transaction,
    timeouts: Timeouts,
    reply_bytes_max: usize,
}

impl Client {
    /// A client that connects when it is first used. `endpoints` (at least one) are tried in
    /// order.
    pub(crate) fn new(endpoints: Vec<String>, dialer: Dialer) -> Self {
        assert!(!endpoints.is_empty(), "a client needs an endpoint");
        Self {
            endpoints,
            current: 0,
            links: HashMap::new(),
            dialer,
            database: 0,
            transaction: Transaction::None,
            timeouts: Timeouts::default(),
            reply_bytes_max: REPLY_BYTES_MAX,
        }
    }

    /// The same client with other timeouts.
    pub(crate) fn with_timeouts(mut self, timeouts: Timeouts) -> Self {
        self.timeouts = timeouts;
        self
    }

    /// The same client, for which a longer reply ends the connection.
    pub(crate) fn with_reply_bytes_max(self, reply_bytes_max: usize) -> Self {
        Self { reply_bytes_max, ..self }
    }

    /// Sets how long a command is retried while the cluster answers "try again".
    pub(crate) fn set_retry(&mut self, retry: Duration) {
        self.timeouts.retry = retry;
    }

    /// The selected database.
    pub(crate) const fn database(&self) -> u32 {
        self.database
    }

    /// Selects a database, with the next command.
    pub(crate) const fn set_database(&mut self, database: u32) {
        self.database = database;
    }

    /// The endpoint that commands go to first.
    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoints[self.current]
    }

    /// Connects if there is no connection yet.
    pub(crate) fn connect(&mut self) -> Result<(), ClientError> {
        self.entry().map(drop)
    }

    /// Executes one command: follows `MOVED`, and waits a while for a cluster that refuses with an
    /// error that means "certainly not applied". A command that only reads is sent again when the
    /// reply is lost, once for each endpoint. None of this happens after `MULTI`.
    pub(crate) fn call(&mut self, args: &[&[u8]]) -> Result<Reply, ClientError> {
        let outcome = match self.transaction {
            Transaction::None | Transaction::Watching => self.call_with_retries(args),
            Transaction::Open => self.entry().and_then(|endpoint| self.call_at(&endpoint, args)),
            Transaction::Lost => Ok(Reply::error(LOST)),
        };
        self.transaction.note(args, outcome.as_ref().ok());
        outcome
    }

    fn call_with_retries(&mut self, args: &[&[u8]]) -> Result<Reply, ClientError> {
        // A single endpoint gets a read twice: the lost connection may be that to the leader it
        // named.
        let mut sends_left = if only_reads(args) { self.endpoints.len().max(2) } else { 1 };
        let mut deadline = Instant::now() + self.timeouts.retry;
        loop {
            match self.call_redirected(args) {
                Err(ClientError::Lost(_)) if sends_left > 1 => {
                    sends_left -= 1;
                    deadline = Instant::now() + self.timeouts.retry;
                }
                Ok(reply) if is_retryable(&reply) && Instant::now() < deadline => {
                    std::thread::sleep(RETRY_PAUSE);
                }
                outcome => return outcome,
            }
        }
    }

    fn call_redirected(&mut self, args: &[&[u8]]) -> Result<Reply, ClientError> {
        let mut endpoint = self.entry()?;
        for _ in 0..REDIRECTS_MAX {
            let reply = match self.call_at(&endpoint, args) {
                Err(ClientError::Refused { text, fix }) if !fix.is_empty() => {
                    return Err(ClientError::Refused { text, fix });
                }
                // The node may have just died: another one will lead soon.
                Err(ClientError::Unreachable(text) | ClientError::Refused { text, .. })
                    if endpoint != self.endpoint() =>
                {
                    return Ok(Reply::Error(format!("TRYAGAIN cannot reach the leader at {text}")));
                }
                other => other?,
            };
            match moved_to(&reply) {
                Some(owner) => endpoint = owner,
                None => return Ok(reply),
            }
        }
        self.call_at(&endpoint, args)
    }

    fn call_at(&mut self, endpoint: &str, args: &[&[u8]]) -> Result<Reply, ClientError> {
        let reply = self.timeouts.reply;
        let silence_max = if only_reads(args) { reply.min(READ_SILENCE_MAX) } else { reply };
        let mut database = self.database;
        let link = self.link(endpoint)?;
        let reply = link.call_in(&mut database, args, silence_max);
        if link.is_spent || reply.is_err() {
            self.links.remove(endpoint);
            self.transaction.lose();
        }
        self.database = database;
        reply.map_err(|error| {
            // The node may hang and still accept connections: the next command begins at another
            // endpoint.
            if endpoint == self.endpoint() {
                self.current = (self.current + 1) % self.endpoints.len();
            }
            ClientError::Lost(format!("{endpoint} ({})", explain(&error)))
        })
    }

    /// The first of the given endpoints that can be connected to, beginning with the current.
    fn entry(&mut self) -> Result<String, ClientError> {
        // `Some` once a node has refused this client: the first fix that is known.
        let (mut errors, mut refusal) = (Vec::new(), None);
        for step in 0..self.endpoints.len() {
            let index = (self.current + step) % self.endpoints.len();
            let endpoint = self.endpoints[index].clone();
            match self.link(&endpoint) {
                Ok(_) => {
                    self.current = index;
                    return Ok(endpoint);
                }
                Err(error) => {
                    if let ClientError::Refused { fix, .. } = &error
                        && refusal.as_ref().is_none_or(String::is_empty)
                    {
                        refusal = Some(fix.clone());
                    }
                    errors.push(error.into_cause());
                }
            }
        }
        let text = errors.join("; ");
        Err(match refusal {
            Some(fix) => ClientError::Refused { text, fix },
            None => ClientError::Unreachable(text),
        })
    }

    fn link(&mut self, endpoint: &str) -> Result<&mut Link, ClientError> {
        if !self.links.contains_key(endpoint) {
            let link = Link::open(endpoint, &self.dialer, self.timeouts, self.reply_bytes_max);
            let link = link.map_err(|error| match error {
                DialError::Unreachable(why) => {
                    ClientError::Unreachable(format!("{endpoint}: {why}"))
                }
                DialError::Refused { cause, fix } => {
                    ClientError::Refused { text: format!("{endpoint}: {cause}"), fix }
                }
            })?;
            self.links.insert(endpoint.to_owned(), link);
        }
        Ok(self.links.get_mut(endpoint).expect("present or just inserted"))
    }
}

/// Reads the password and the certificates that flags and variables name.
pub(crate) fn dialer(access: &Access) -> Result<Dialer, Fatal> {
    Dialer::new(access).map_err(|FileError { what, cause, fix }| Fatal::usage(what, cause, fix))
}

/// The owner named by `-MOVED slot host:port`.
fn moved_to(reply: &Reply) -> Option<String> {
    let Reply::Error(text) = reply else { return None };
    let ErrorKind::Moved { owner } = ErrorKind::of(text) else { return None };
    owner.map(str::to_owned)
}

/// Whether a command changes nothing, so that it may be sent twice. A read that blocks would miss
/// what was written in between.
fn only_reads(args: &[&[u8]]) -> bool {
    let spec = args.first().and_then(|name| lookup(name));
    spec.is_some_and(|spec| spec.has_flag("readonly")) && !may_block(args)
}

/// Whether a reply says that the command was not executed, but may succeed later.
fn is_retryable(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if ErrorKind::of(text).is_retryable())
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;

    use super::*;

    /// A server with a script; its endpoint.
    fn scripted(replies: &'static [&'static str]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let endpoint = listener.local_addr().expect("address").to_string();
        std::thread::spawn(move || play(&listener, replies));
        endpoint
    }

    /// Sends one reply of the script per chunk of input, then closes. An empty reply means silence;
    /// `PING` is answered without using the script.
    fn play(listener: &TcpListener, replies: &[&str]) {
        let mut replies = replies.iter();
        for stream in listener.incoming() {
            let mut stream = stream.expect("accept");
            let mut piece = [0; 4096];
            while let Ok(count @ 1..) = stream.read(&mut piece) {
                let is_greeting = piece[..count].ends_with(b"PING\r\n");
                let next = if is_greeting { Some(&"+PONG\r\n") } else { replies.next() };
                match *next.unwrap_or(&"end") {
                    "end" => return,
                    "close" => break,
                    reply => stream.write_all(reply.as_bytes()).expect("write"),
                }
            }
        }
    }

    fn quick(endpoints: Vec<String>) -> Client {
        let second = Duration::from_secs(1);
        Client::new(endpoints, Dialer::default()).with_timeouts(Timeouts {
            connect: second,
            reply: second,
            // Longer than a client needs to notice that a node hangs.
            retry: 5 * second,
        })
    }

    /// A reply in two pieces is one reply; an error that means "not applied" is tried again.
    #[test]
    fn retries_only_what_was_not_applied() {
        let endpoint = scripted(&["-TRYAGAIN later\r\n", "-CLUSTERDOWN no\r\n", ":5\r\n"]);
        let mut client = quick(vec![endpoint]);
        assert_eq!(client.call(&[b"INCR", b"a"]).expect("reply"), Reply::Integer(5));
        let endpoint = scripted(&["-UNCERTAIN outcome unknown\r\n", ":9\r\n"]);
        let reply = quick(vec![endpoint]).call(&[b"INCR", b"a"]).expect("reply");
        assert_eq!(reply, Reply::error("UNCERTAIN outcome unknown"));
    }

    /// The timeout for replies does not hold for a command that waits for another client.
    #[test]
    fn a_blocking_command_has_no_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let mut client = quick(vec![listener.local_addr().expect("address").to_string()]);
        client.timeouts.reply = Duration::from_millis(10);
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("accept");
            let mut piece = [0; 256];
            assert!(stream.read(&mut piece).expect("a greeting") > 0);
            stream.write_all(b"+PONG\r\n").expect("write");
            assert!(stream.read(&mut piece).expect("the command") > 0);
            stream.set_read_timeout(Some(Duration::from_millis(150))).expect("a timeout");
            stream.read(&mut piece).expect_err("the client stays");
            stream.write_all(b":1\r\n").expect("write");
        });
        let reply = client.call(&[b"XREAD", b"block", b"0", b"STREAMS", b"s", b"$"]);
        assert_eq!(reply.expect("reply"), Reply::Integer(1));
    }

    /// A new connection selects the database first, and sends nothing else if that is refused.
    #[test]
    fn the_database_outlives_a_connection() {
        let script = &["+OK\r\n", "close", "-ERR no database\r\n", "+OK\r\n", ":1\r\n", ":2\r\n"];
        let mut client = quick(vec![scripted(script)]);
        assert_eq!(client.call(&[b"SELECT", b"3"]).expect("reply"), Reply::OK);
        client.call(&[b"INCR", b"a"]).expect_err("closed");
        for want in [Reply::error("ERR no database"), Reply::Integer(1), Reply::Integer(2)] {
            assert_eq!(client.call(&[b"INCR", b"a"]).expect("reply"), want);
        }
        assert_eq!(client.database(), 3);
    }

    #[test]
    fn the_rest_of_a_bad_reply_goes_to_no_later_command() {
        let script = &["?\r\n:1\r\n", ":2\r\n", "*9\r\n:1\r\n:1\r\n:1\r\n", ":2\r\n"];
        let mut client = quick(vec![scripted(script)]).with_reply_bytes_max(10);
        for why in ["malformed", "too long"] {
            client.call(&[b"INCR", b"a"]).expect_err(why);
            assert_eq!(client.call(&[b"INCR", b"b"]).expect(why), Reply::Integer(2));
        }
    }

    /// The last reply of each script would go to any command that is sent by mistake.
    #[test]
    fn a_transaction_stays_on_its_connection() {
        let cases: [(&str, &[&str], &str); 5] = [
            ("MULTI,GET a,DEL a,EXEC", &["+OK\r\n", "close"], LOST),
            ("MULTI,DEL a,KV.ONCE a 1 1 0 EXEC", &["close"], LOST),
            ("WATCH a,GET a,MULTI,DEL a,EXEC", &["+OK\r\n", "close", "$-1\r\n"], LOST),
            ("MULTI,EXEC", &["+OK\r\n", "-TRYAGAIN x\r\n"], "TRYAGAIN x"),
            ("MULTI,DEL a", &["+OK\r\n", "-MOVED 1 nowhere\r\n"], "MOVED 1 nowhere"),
        ];
        for (lines, script, want) in cases {
            let mut client = quick(vec![scripted([script, &[":7\r\n"]].concat().leak())]);
            let mut last = None;
            for line in lines.split(',') {
                last = client.call(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()).ok();
            }
            assert_eq!(last, Some(Reply::error(want)), "{lines}");
            assert_eq!(client.call(&[b"INCR", b"b"]).expect(lines), Reply::Integer(7), "{lines}");
        }
    }

    /// `MOVED` leads to the owner.
    #[test]
    fn follows_moved() {
        let owner = scripted(&["$2\r\nhi\r\n"]);
        let moved: &'static str = format!("-MOVED 12182 {owner}\r\n").leak();
        let first = scripted(vec![moved].leak());
        let reply = quick(vec![first]).call(&[b"GET", b"foo"]).expect("reply");
        assert_eq!(reply, Reply::Bulk(b"hi".to_vec()));
    }

    /// Endless redirects end.
    #[test]
    fn gives_up_on_a_circle_of_redirects() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let endpoint = listener.local_addr().expect("address").to_string();
        let moved = format!("-MOVED 1 {endpoint}\r\n");
        std::thread::spawn(move || play(&listener, &[&*moved; REDIRECTS_MAX + 1]));
        let reply = quick(vec![endpoint]).call(&[b"GET", b"a"]).expect("reply");
        assert!(matches!(reply, Reply::Error(text) if text.starts_with("MOVED")));
    }

    /// A command is not sent again because its connection was lost; the next command uses another
    /// endpoint.
    #[test]
    fn a_lost_connection_leaves_the_outcome_open() {
        let first = scripted(&["close"]);
        let second = scripted(&["+OK\r\n"]);
        let mut client = quick(vec![first, second]);
        let error = client.call(&[b"INCR", b"a"]).expect_err("closed");
        assert!(matches!(&error, ClientError::Lost(_)), "{error}");
        assert!(error.to_string().contains("not known"), "{error}");
    }

    /// The kernel also accepts connections for a process that hangs. Nothing was sent to it, so
    /// even a write is sent to the next endpoint, or to the next leader that the first endpoint
    /// names.
    #[test]
    fn a_node_that_hangs_is_not_begun_with() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let hung = listener.local_addr().expect("address").to_string();
        let second = scripted(&[":1\r\n"]);
        let mut client = quick(vec![hung.clone(), second.clone()]);
        assert_eq!(client.call(&[b"INCR", b"a"]).expect("reply"), Reply::Integer(1));
        assert_eq!(client.endpoint(), second);

        let moved: &'static str = format!("-MOVED 1 {hung}\r\n").leak();
        let entry = scripted(vec![moved, ":2\r\n"].leak());
        let reply = quick(vec![entry]).call(&[b"INCR", b"a"]).expect("reply");
        assert_eq!(reply, Reply::Integer(2));
    }

    /// A node falls silent after a command: a read is sent to the next endpoint, a write is not. In
    /// both cases the client leaves the node.
    #[test]
    fn a_node_that_falls_silent_is_left() {
        let second = scripted(&["$1\r\n1\r\n"]);
        let mut client = quick(vec![scripted(&[""]), second.clone()]);
        assert_eq!(client.call(&[b"get", b"a"]).expect("reply"), Reply::Bulk(b"1".to_vec()));
        assert_eq!(client.endpoint(), second);

        let second = scripted(&["$1\r\n2\r\n"]);
        let mut client = quick(vec![scripted(&[""]), second.clone()]);
        let error = client.call(&[b"INCR", b"a"]).expect_err("silence");
        assert!(error.to_string().contains("not known"), "{error}");
        assert_eq!(client.endpoint(), second);
        assert_eq!(client.call(&[b"GET", b"a"]).expect("reply"), Reply::Bulk(b"2".to_vec()));
    }

    /// The leader that `MOVED` names falls silent: a read goes to the first endpoint again, which
    /// stays the first.
    #[test]
    fn a_leader_that_falls_silent_is_left() {
        let moved = |to: String| -> &'static str { format!("-MOVED 1 {to}\r\n").leak() };
        let (old, new) = (moved(scripted(&["", ""])), moved(scripted(&["$1\r\n1\r\n"])));
        let entry = scripted(vec![old, new, old].leak());
        let mut client = quick(vec![entry.clone()]);
        assert_eq!(client.call(&[b"GET", b"a"]).expect("reply"), Reply::Bulk(b"1".to_vec()));
        let error = client.call(&[b"INCR", b"a"]).expect_err("silence");
        assert!(error.to_string().contains("not known"), "{error}");
        assert_eq!(client.endpoint(), entry);
    }

    /// No endpoint can be reached: the error names all of them.
    #[test]
    fn names_every_endpoint_that_cannot_be_reached() {
        let free = || {
            let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
            listener.local_addr().expect("address").to_string()
        };
        let (a, b) = (free(), free());
        let error = quick(vec![a.clone(), b.clone()]).connect().expect_err("nobody");
        let text = error.to_string();
        assert!(
            text.contains(&a) && text.contains(&b) && text.contains("nobody listens"),
            "{text}"
        );
    }
}
