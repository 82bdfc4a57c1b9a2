//! What clients, strangers and operators get wrong: a clear error each, nothing lost, other
//! clients unaffected, the process alive.

mod redis_settings;
mod text;

use std::collections::VecDeque;
use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use coracle_engine::command::{KEY_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX, decode};
use coracle_engine::{CoreAddr, CoreId, Forward, PeerMessage, Reply, WallMillis};
use coracle_net::frame::{self, Decoder, FrameBuf, Hello, Incoming};
use coracle_net::peers::StartHistory;
use coracle_raft::NodeId;

use crate::common;
use crate::common::client::{Client, bulk, text};
use crate::common::{CORACLE, Cluster, Options, is_too_slow, wait_until};

/// A single node and a client that must not notice anything.
struct Scene {
    cluster: Cluster,
    witness: Client,
    count: i64,
}

impl Scene {
    fn new(flags: &[&str]) -> Self {
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let cluster = Cluster::start(&Options { flags, ..Options::single() });
        let mut witness = cluster.nodes[0].client();
        assert_eq!(witness.run("SET witness here"), Reply::OK);
        Self { cluster, witness, count: 0 }
    }

    fn client(&self) -> Client {
        self.cluster.nodes[0].client()
    }

    /// The witness' connection still works, its data is there, the process lives.
    fn check(&mut self, after: &str) {
        self.count += 1;
        assert_eq!(self.witness.run("GET witness"), bulk("here"), "after {after}");
        assert_eq!(self.witness.run("INCR count"), Reply::Integer(self.count), "after {after}");
        assert!(self.cluster.nodes[0].is_running(), "after {after}");
    }
}

/// Bytes that are no commands: Redis' own words, then the connection is closed.
#[test]
fn malformed_requests_are_refused_with_the_words_of_redis() {
    let mut scene = Scene::new(&[]);
    let cases: &[(&[u8], &str)] = &[
        (b"*x\r\n", "-ERR Protocol error: invalid multibulk length\r\n"),
        (b"*2147483648\r\n", "-ERR Protocol error: invalid multibulk length\r\n"),
        (b"*1\r\n+PING\r\n", "-ERR Protocol error: expected '$', got '+'\r\n"),
        (b"*1\r\n$x\r\n", "-ERR Protocol error: invalid bulk length\r\n"),
        (b"*1\r\n$-1\r\n", "-ERR Protocol error: invalid bulk length\r\n"),
        (b"*2\r\n$3\r\nGET\r\n$536870913\r\n", "-ERR Protocol error: invalid bulk length\r\n"),
        (b"SET \"a\r\n", "-ERR Protocol error: unbalanced quotes in request\r\n"),
    ];
    for (bytes, want) in cases {
        let shown = String::from_utf8_lossy(bytes).into_owned();
        let mut client = scene.client();
        client.send_raw(bytes).expect("sent");
        let got = client.read_to_close().expect("the server closes");
        assert_eq!(String::from_utf8_lossy(&got), *want, "{shown:?}");
        scene.check(&shown);
    }
    let mut client = scene.client();
    // The server may refuse before it has read all.
    let _ = client.send_raw(&vec![b'a'; 70 * 1024]);
    let got = client.read_to_close().expect("the server closes");
    assert!(got.is_empty() || got.starts_with(b"-ERR Protocol error: too big inline request"));
    scene.check("an endless line");
}

/// How soon a refused client is cut off, whatever it sends. Less than a second is meant, but the
/// machine may be busy.
const CUT_OFF_MAX: Duration = Duration::from_secs(10);

/// A value beyond what the protocol allows is refused before it has arrived. The client reads why
/// although it goes on sending, and then the end.
#[test]
fn a_client_that_still_sends_reads_why_it_was_refused() {
    let mut scene = Scene::new(&[]);
    let mut client = scene.client();
    wait_until("all of it is taken", || {
        client.send_raw(b"*3\r\n$3\r\nSET\r\n$3\r\nbig\r\n$600000000\r\n").expect("sent");
        if client.send_raw(&vec![b'v'; 64 << 20]).is_ok() {
            return true;
        }
        // On a busy machine this client may stand still for so long that it is given up.
        client = scene.client();
        false
    });
    let got = client.read_to_close().expect("the server closes");
    assert_eq!(got, b"-ERR Protocol error: invalid bulk length\r\n");
    // What follows is not executed.
    let _ = client.send_raw(b"\r\nSET after x\r\n");
    scene.check("a value that is far too long");
    assert_eq!(scene.client().run("EXISTS big after"), Reply::Integer(0));
}

/// Nobody is listened to for long after a protocol error, and everybody can read it.
#[test]
fn a_client_that_never_stops_sending_is_cut_off() {
    let mut scene = Scene::new(&[]);
    let mut client = scene.client();
    client.send_raw(b"SET before 1\r\n*x\r\n").expect("sent");
    let start = Instant::now();
    while client.send_raw(&[b'v'; 1024]).is_ok() {
        assert!(start.elapsed() < CUT_OFF_MAX, "it is still listened to");
    }
    let got = client.read_to_close().expect("the server closes");
    let want = "+OK\r\n-ERR Protocol error: invalid multibulk length\r\n";
    assert_eq!(String::from_utf8_lossy(&got), want);
    scene.check("an endless sender");
}

/// A web page can make a browser send commands in the body of a request.
#[test]
fn nothing_in_an_http_request_is_executed() {
    let mut scene = Scene::new(&[]);
    let ports = scene.cluster.nodes[0].ports;
    let starts = ["POST / HTTP/1.1\r\n", "GET / HTTP/1.1\r\nHost: x\r\n", "put / x\r\nhOsT: x\r\n"];
    for (port, start) in [ports.plain, ports.core].into_iter().flat_map(|p| starts.map(|s| (p, s)))
    {
        let mut client = Client::connect(port).expect("it listens");
        client.send_raw(format!("{start}\r\nSET evil 1\r\nFLUSHALL\r\n").as_bytes()).expect("sent");
        // It may be closed with bytes unread.
        let _ = client.read_to_close();
        scene.check(start);
        assert_eq!(scene.client().run("EXISTS evil"), Reply::Integer(0), "{start}");
    }
}

/// What was sent before the mistake is answered before it.
#[test]
fn commands_before_a_protocol_error_are_answered() {
    let mut scene = Scene::new(&[]);
    let mut client = scene.client();
    client.send_raw(b"SET a 1\r\nGET a\r\n*x\r\n").expect("sent");
    let got = client.read_to_close().expect("the server closes");
    let want = "+OK\r\n$1\r\n1\r\n-ERR Protocol error: invalid multibulk length\r\n";
    assert_eq!(String::from_utf8_lossy(&got), want);
    scene.check("a late mistake");
}

/// Commands that cannot be executed: an error, and the connection goes on.
#[test]
fn wrong_commands_leave_the_connection_usable() {
    let mut scene = Scene::new(&[]);
    let mut client = scene.client();
    assert_eq!(client.run("SET word hello"), Reply::OK);
    let cases = [
        ("NOSUCH a b", "ERR unknown command 'NOSUCH', with args beginning with: 'a' 'b' "),
        ("GET", "ERR wrong number of arguments for 'get' command"),
        ("GET a b", "ERR wrong number of arguments for 'get' command"),
        ("SET a", "ERR wrong number of arguments for 'set' command"),
        ("SET a b EX", "ERR syntax error"),
        ("SET a b EX x", "ERR value is not an integer or out of range"),
        ("SET a b EX 0", "ERR invalid expire time in 'set' command"),
        ("SET a b NX XX", "ERR syntax error"),
        ("INCR word", "ERR value is not an integer or out of range"),
        ("INCRBY n x", "ERR value is not an integer or out of range"),
        ("SETRANGE a -1 x", "ERR offset is out of range"),
        ("EXPIRE word x", "ERR value is not an integer or out of range"),
        ("MSET a b c", "ERR wrong number of arguments for 'mset' command"),
        ("SELECT 16", "ERR DB index is out of range"),
        ("CLUSTER FORGET x", "ERR unknown subcommand 'FORGET'. Try CLUSTER HELP."),
        (
            "SWAPDB 0 1",
            "ERR unknown command 'SWAPDB', with args beginning with: '0' '1' (not supported by \
             Coracle; docs/commands.md lists what is)",
        ),
    ];
    for (line, want) in cases {
        assert_eq!(client.run(line), Reply::error(want), "{line}");
        assert_eq!(client.run("PING"), Reply::Status("PONG"), "after {line}");
    }
    scene.check("wrong commands");
}

/// Keys and elements at their limits, and one byte beyond.
#[test]
fn limits_hold_to_the_byte() {
    let mut scene = Scene::new(&[]);
    let mut client = scene.client();
    let too_long = |reply: Reply| {
        let text = text(&reply);
        assert!(
            text.starts_with("ERR ") && text.contains("65536") || text.contains("maximum"),
            "{text}"
        );
    };
    for (length, fits) in
        [(KEY_BYTES_MAX - 1, true), (KEY_BYTES_MAX, true), (KEY_BYTES_MAX + 1, false)]
    {
        let key = vec![b'k'; length];
        let reply = client.call(&[b"SET", &key[..], b"v"]).expect("an answer");
        if fits {
            assert_eq!(reply, Reply::OK, "key of {length}");
            assert_eq!(client.call(&[b"GET", &key[..]]).expect("an answer"), bulk("v"));
        } else {
            too_long(reply);
        }
    }
    for (length, fits) in [(VALUE_BYTES_MAX, true), (VALUE_BYTES_MAX + 1, false)] {
        let value = vec![b'v'; length];
        let reply = client.call(&[&b"RPUSH"[..], b"list", &value]).expect("an answer");
        if fits {
            assert_eq!(reply, Reply::Integer(1), "element of {length}");
            assert_eq!(client.run("LPOP list"), Reply::Bulk(value));
        } else {
            too_long(reply);
        }
    }
    too_long(client.run(&format!("SETRANGE big {STRING_BYTES_MAX} x")));
    assert_eq!(client.run("EXISTS list big"), Reply::Integer(0));
    scene.check("large things");
}

/// Strangers on the peer port get nothing but the end of their connection.
#[test]
fn the_peer_port_refuses_strangers() {
    let mut scene = Scene::new(&[]);
    let port = scene.cluster.nodes[0].ports.peer;
    let garbage: Vec<u8> =
        (0..100_000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let cases: &[(&str, &[u8])] = &[
        ("RESP", b"*1\r\n$4\r\nPING\r\n"),
        ("inline", b"PING\r\n"),
        ("HTTP", b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"),
        ("TLS", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"),
        ("garbage", &garbage),
        ("zeros", &[0; 64 << 10]),
        ("ones", &[0xff; 64 << 10]),
    ];
    for (name, bytes) in cases {
        let mut client = Client::connect(port).expect("it listens");
        // It may have hung up already.
        let _ = client.send_raw(bytes);
        let _ = client.finish();
        let got = client.read_to_close().expect("the server closes");
        assert!(got.len() < 1024, "{name}: {} bytes", got.len());
        scene.check(name);
    }
    // Nothing at all, and hang-ups, must not use up the places of real peers.
    for _ in 0..200 {
        drop(Client::connect(port).expect("it listens"));
    }
    scene.check("many hang-ups");
}

/// Whoever knows how to greet learns nothing and changes nothing without the password of the nodes.
#[test]
fn the_peer_port_wants_a_proof() {
    let mut scene = Scene::new(&[]);
    let core = |node| CoreAddr { node: NodeId::new(node), core: CoreId(0) };
    let start_history = StartHistory::from_parts(1, vec![], 1, vec![1]).expect("plausible");
    let (version, from, to) = (frame::PROTOCOL, core(2), core(1));
    let mut hello = FrameBuf::new();
    frame::encode_hello(
        &Hello { version, cluster_id: 0, from, to, incarnations: start_history },
        &mut hello,
    );
    let mut forward = FrameBuf::new();
    let at = WallMillis(0);
    let command = decode(&[b"SET", b"witness", b"forged"], at).expect("a command");
    let message = PeerMessage::Forward(Forward::new(1, at, &command));
    frame::encode(&[message], &mut forward).expect("short");
    let mut forged = FrameBuf::new();
    frame::encode_proof(&[7; 32], &mut forged);
    for (next, why) in [(&forward, "a hello must come first"), (&forged, "password")] {
        let mut client = Client::connect(scene.cluster.nodes[0].ports.peer).expect("it listens");
        for part in hello.parts().iter().chain(next.parts()) {
            client.send_raw(part.bytes()).expect("it reads");
        }
        let mut decoder = Decoder::new();
        decoder.push(&client.read_to_close().expect("the server closes"));
        assert!(matches!(decoder.next(), Ok(Some(Incoming::Greeting(_)))), "{why}");
        assert!(matches!(decoder.next(), Ok(Some(Incoming::Challenge(_)))), "{why}");
        let Ok(Some(Incoming::Refusal(refusal))) = decoder.next() else { panic!("no refusal") };
        assert!(refusal.text.contains(why), "{refusal:?}");
        scene.check(why);
    }
}

/// Nodes with another password than the others are no part of the cluster.
#[test]
fn a_node_needs_the_password_of_the_others() {
    let mut cluster = Cluster::prepare(&Options::default());
    for (node, password) in cluster.nodes.iter_mut().zip(["one", "one", "two"]) {
        node.start_with(&[("CORACLE_REQUIREPASS", password)]);
    }
    cluster.nodes[2].log_with("the peer refused our link");
    cluster.nodes[0].log_with("the password (`requirepass_file`) is not ours");
    let mut client = cluster.nodes[0].client();
    assert_eq!(client.run("AUTH one"), Reply::OK);
    wait_until("two of three serve", || client.run("SET key value") == Reply::OK);
    let mut client = cluster.nodes[2].client();
    assert_eq!(client.run("AUTH two"), Reply::OK);
    assert!(matches!(client.run("GET key"), Reply::Error(_)));
}

/// Garbage on the client ports is refused like any mistake; TLS and HTTP are such garbage.
#[test]
fn garbage_on_client_ports_harms_nobody() {
    let mut scene = Scene::new(&[]);
    let ports = scene.cluster.nodes[0].ports;
    let garbage: Vec<u8> =
        (0..200_000u32).map(|n| (n.wrapping_mul(2_246_822_519) >> 24) as u8).collect();
    let cases: &[(&str, &[u8])] = &[
        ("HTTP", b"POST / HTTP/1.1\r\nHost: a\r\n\r\nx"),
        ("TLS", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"),
        ("garbage", &garbage),
        ("zeros", &[0; 128 << 10]),
    ];
    for port in [ports.plain, ports.core] {
        for (name, bytes) in cases {
            let mut client = Client::connect(port).expect("it listens");
            let _ = client.send_raw(bytes);
            let _ = client.finish();
            client.read_to_close().expect("the server closes");
            scene.check(name);
        }
    }
}

/// Clients that go away in the middle of a long reply leave nothing behind.
#[test]
fn clients_that_hang_up_while_they_are_answered_are_forgotten() {
    let mut scene = Scene::new(&[]);
    let value = vec![b'v'; 4 << 20];
    assert_eq!(scene.client().call(&[&b"SET"[..], b"big", &value]).expect("sent"), Reply::OK);
    for round in 0..20 {
        let mut client = scene.client();
        client.send_raw(b"GET big\r\nGET big\r\n").expect("sent");
        // What it has read of the reply, if anything, decides how the connection ends.
        if round % 2 == 0 {
            client.read_exact(1000).expect("the reply has begun");
        }
        drop(client);
    }
    let open = |scene: &mut Scene| common::stored::info(&mut scene.witness, "connected_clients");
    wait_until("only the witness is left", || open(&mut scene) == 1);
    scene.check("clients that hung up");
}

/// What arrived before a client closed its sending side is executed and answered, however much it
/// is, as when a file of commands is piped to the node.
#[test]
fn commands_before_the_end_of_a_stream_are_executed() {
    const COUNT: usize = 20_000;
    let mut scene = Scene::new(&[]);
    let mut client = scene.client();
    client.send_raw("INCR piped\r\n".repeat(COUNT).as_bytes()).expect("sent");
    client.finish().expect("closed");
    let got = client.read_to_close().expect("the server closes");
    assert_eq!(got.iter().filter(|&&byte| byte == b':').count(), COUNT);
    assert_eq!(scene.client().run("GET piped"), bulk(&COUNT.to_string()));
    scene.check("a stream that ended");
}

/// Clients that rest hold no memory, whatever they have read before.
#[test]
fn clients_that_rest_hold_no_buffers() {
    let mut scene = Scene::new(&[]);
    let value = vec![b'v'; 200 << 10];
    assert_eq!(scene.client().call(&[&b"SET"[..], b"long", &value]).expect("sent"), Reply::OK);
    let mut clients: Vec<Client> = (0..50).map(|_| scene.client()).collect();
    for client in &mut clients {
        assert_eq!(client.run("GET long"), Reply::Bulk(value.clone()));
        assert_eq!(client.run("GET long"), Reply::Bulk(value.clone()));
    }
    let held = |scene: &mut Scene| common::stored::info(&mut scene.witness, "mem_clients_normal");
    wait_until("their buffers are given back", || held(&mut scene) < 100_000);
    clients
        .iter_mut()
        .for_each(|client| assert_eq!(client.run("STRLEN long"), Reply::Integer(200 << 10)));
    scene.check("clients that rest");
}

/// A command that arrives byte by byte, and one that never ends, hold up nobody.
#[test]
fn slow_and_half_commands_hold_up_nobody() {
    let mut scene = Scene::new(&[]);
    let mut slow = scene.client();
    for byte in b"*3\r\n$3\r\nSET\r\n$4\r\nslow\r\n$2\r\nok\r\n" {
        slow.send_raw(&[*byte]).expect("sent");
        if *byte == b'\n' {
            scene.check("one more piece");
        }
    }
    assert_eq!(slow.reply().expect("an answer"), Reply::OK);
    assert_eq!(slow.run("GET slow"), bulk("ok"));
    let mut half = scene.client();
    half.send_raw(b"*3\r\n$3\r\nSET\r\n$4\r\nhalf\r\n$8000000\r\nabc").expect("sent");
    drop(half);
    scene.check("half a command");
    assert_eq!(scene.client().run("GET half"), Reply::Null);
}

/// A node whose password is `canary-pass`, and the directory that holds it.
fn with_password() -> (Cluster, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("temp dir");
    let file = dir.path().join("password");
    fs::write(&file, "canary-pass\n").expect("write");
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    fs::set_permissions(&file, private).expect("chmod");
    let path = file.display().to_string();
    let mut cluster = Cluster::prepare(&Options {
        flags: vec!["--requirepass-file".to_owned(), path],
        ..Options::single()
    });
    cluster.nodes[0].start();
    wait_until("the node takes the password", || {
        let port = cluster.nodes[0].ports.plain;
        Client::connect(port).is_ok_and(|mut c| c.run("AUTH canary-pass") == Reply::OK)
    });
    (cluster, dir)
}

/// Before the password is given only the handshake works, within small limits.
#[test]
fn without_the_password_little_is_allowed() {
    let (cluster, _dir) = with_password();
    let mut client = cluster.nodes[0].client();
    let refused = Reply::error("NOAUTH Authentication required.");
    for line in ["GET a", "SET a b", "CLUSTER SLOTS", "INFO", "COMMAND COUNT"] {
        assert_eq!(client.run(line), refused, "{line}");
    }
    let wrong = client.run("AUTH wrong");
    assert!(text(&wrong).starts_with("WRONGPASS "), "{wrong:?}");
    assert_eq!(client.run("AUTH canary-pass"), Reply::OK);
    wait_until("groups have leaders", || client.run("SET a b") == Reply::OK);
    assert_eq!(client.run("GET a"), bulk("b"));
    let mut many = cluster.nodes[0].client();
    many.send_raw(b"*11\r\n").expect("sent");
    let got = many.read_to_close().expect("the server closes");
    assert!(got.starts_with(b"-ERR Protocol error: unauthenticated multibulk length"), "{got:?}");
    let mut long = cluster.nodes[0].client();
    long.send_raw(b"*2\r\n$4\r\nAUTH\r\n$16385\r\n").expect("sent");
    let got = long.read_to_close().expect("the server closes");
    assert!(got.starts_with(b"-ERR Protocol error: unauthenticated bulk length"), "{got:?}");
    let log = cluster.nodes[0].log();
    assert!(!log.contains("canary-pass"), "the password is in the log:\n{log}");
}

/// Without the password a connection lives ten seconds, whatever it says meanwhile.
#[test]
fn the_password_has_a_deadline() {
    let (cluster, _dir) = with_password();
    let mut known = cluster.nodes[0].client();
    assert_eq!(known.run("AUTH canary-pass"), Reply::OK);
    let mut silent = cluster.nodes[0].client();
    let mut chatty = cluster.nodes[0].client();
    let start = Instant::now();
    wait_until("the chatty stranger is closed", || chatty.call(&["PING"]).is_err());
    assert!(silent.read_to_close().expect("the server closes").is_empty());
    let took = start.elapsed();
    assert!(took >= Duration::from_secs(9), "{took:?}");
    assert!(!is_too_slow(took, Duration::from_secs(25)), "{took:?}");
    assert_eq!(known.run("PING"), Reply::Status("PONG"));
}

/// A client with an old password delays nobody. One that guesses delays all logins of its address,
/// and locks out none.
#[test]
fn guesses_of_the_password_are_slowed_down() {
    let (cluster, _dir) = with_password();
    let wrong = Reply::error("WRONGPASS invalid username-password pair or user is disabled.");
    let (mut guesser, mut known) = (cluster.nodes[0].client(), cluster.nodes[0].client());
    // A login in a transaction cannot wait, so it shows without a clock whether logins have to.
    let is_delayed = |client: &mut Client| {
        assert_eq!(client.run("AUTH canary-pass"), Reply::OK);
        let replies = ["MULTI", "AUTH canary-pass", "EXEC"].map(|line| client.run(line));
        text(&replies[2]).contains("have to wait")
    };
    (0..200).for_each(|_| assert_eq!(guesser.run("AUTH old-password"), wrong));
    assert!(!is_delayed(&mut known));
    for n in 0..6 {
        assert_eq!(guesser.run(&format!("HELLO 2 AUTH nobody{n} canary-pass")), wrong);
        assert_eq!(known.run("AUTH canary-pass"), Reply::OK, "a login forgives nothing");
    }
    assert!(is_delayed(&mut known));
    let (mut late, start) = (cluster.nodes[0].client(), Instant::now());
    late.send_raw(b"HELLO 3 AUTH default canary-pass\r\nACL WHOAMI\r\n").expect("send");
    late.finish().expect("shut down");
    let replies = String::from_utf8(late.read_to_close().expect("replies")).expect("text");
    assert!(replies.starts_with("%7") && replies.ends_with("default\r\n"), "{replies}");
    assert!(start.elapsed() >= Duration::from_millis(100));
}

/// The idle timeout closes who says nothing and nobody else.
#[test]
fn idle_clients_are_closed_if_configured() {
    let mut scene = Scene::new(&["--timeout", "1"]);
    let mut idle = scene.client();
    idle.reply_within(Duration::from_millis(1));
    wait_until("the idle client is closed", || {
        scene.check("a moment");
        idle.reply().is_err_and(|error| error.kind() == ErrorKind::UnexpectedEof)
    });
}

/// Starts `coracle` with these arguments and waits for its end.
fn run(args: &[String]) -> Output {
    let command = Command::new(CORACLE).args(args).env_clear().stdin(Stdio::null()).output();
    command.expect("start coracle")
}

/// The arguments of a node that ends by itself, with one flag's value replaced.
fn changed(args: &[String], flag: &str, value: &str) -> Vec<String> {
    let mut args: Vec<String> =
        args.iter().filter(|arg| *arg != "--exit-with-parent").cloned().collect();
    let at = args.iter().position(|arg| arg == flag).expect(flag);
    args[at + 1] = value.to_owned();
    args
}

/// A data directory belongs to one node of one cluster with one layout, and to one process.
#[test]
fn data_directories_are_not_mixed_up() {
    let mut scene = Scene::new(&[]);
    let args = scene.cluster.nodes[0].args().to_vec();
    let pid = scene.cluster.nodes[0].pid().to_string();
    let ports = scene.cluster.nodes[0].ports;
    // Other ports, so that only the directory is in the way.
    let spare = Cluster::prepare(&Options::single());
    let other = spare.nodes[0].ports;
    let node = format!("1=127.0.0.1:{}/{}/{}", other.plain, other.core, other.peer);
    let elsewhere = changed(&args, "--node", &node);
    let output = run(&elsewhere);
    let shown = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(5), "{shown}");
    assert!(shown.contains("is in use") && shown.contains(&pid), "{shown}");
    scene.check("a second process");

    let output = run(&changed(
        &args,
        "--data-dir",
        &format!("{}-b", scene.cluster.nodes[0].data_dir.display()),
    ));
    let shown = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{shown}");
    assert!(shown.contains("cannot listen") && shown.contains(&ports.plain.to_string()), "{shown}");
    scene.check("used ports");

    scene.cluster.nodes[0].kill();
    let cases = [
        ("--cluster", "other", "another cluster"),
        ("--groups", "5", "another number of groups"),
        ("--shards", "65", "another number of shards"),
        ("--cores", "0,0", "another number of cores"),
    ];
    let spread = format!("1=127.0.0.1:{}/{}/{}", other.plain, other.core, other.core + 2);
    for (flag, value, needle) in cases {
        let base = if flag == "--cores" { changed(&args, "--node", &spread) } else { args.clone() };
        let output = run(&changed(&base, flag, value));
        let shown = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(5), "{flag} {value}: {shown}");
        assert!(shown.contains(needle) && shown.contains("fix: "), "{flag} {value}: {shown}");
    }
    scene.cluster.nodes[0].start();
    scene.cluster.wait_until_ready();
    scene.witness = scene.client();
    scene.check("all of that");
}

/// Connections to the port for peers that say nothing, more of them at any time than it takes, keep
/// no peer out.
#[test]
fn silent_strangers_keep_no_peer_out() {
    const OPEN: usize = 100;
    let mut cluster = Cluster::start(&Options::default());
    cluster.nodes[0].kill();
    cluster.nodes[2].kill();
    let port = cluster.nodes[1].ports.peer;
    let connect = move || TcpStream::connect((Ipv4Addr::LOCALHOST, port));
    let mut strangers: VecDeque<_> = (0..OPEN).map(|_| connect()).collect();
    // Until the node is gone.
    thread::spawn(move || {
        while let Ok(stranger) = connect() {
            strangers.push_back(Ok(stranger));
            strangers.pop_front();
            thread::sleep(Duration::from_millis(2));
        }
    });
    cluster.nodes[2].start();
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[1].client().run("SET key value"), Reply::OK);
}

/// Mistakes in flags, environment and files are explained, with status 2.
#[test]
fn wrong_configurations_are_explained() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir");
    let file = dir.path().join("c.toml");
    let good = "id = 1\ncluster = \"t\"\ndata_dir = \"d\"\n[[nodes]]\nid = 1\n\
                host = \"127.0.0.1\"\nport = 7001\ncore_port = 7101\npeer_port = 7201\n";
    let config = ["node".to_owned(), "--config".to_owned(), file.display().to_string()];
    let cases: &[(String, &[&str], &[&str])] = &[
        (format!("grups = 3\n{good}"), &[], &["line 1", "did you mean `groups`?"]),
        (good.replace("id = 1\ncluster", "cluster"), &[], &["`id` is not set", "CORACLE_ID"]),
        (good.to_owned(), &["--cores", "4000"], &["CPU 4000"]),
        (good.to_owned(), &["--wal-segment-size", "1MiB"], &["it is 1MiB", "from 10MiB", "fix: "]),
        (
            good.to_owned(),
            &["--raft-heartbeat-ticks", "50"],
            &["1 to 9", "half of raft.election_ticks", "fix: "],
        ),
        (
            good.to_owned(),
            &["--requirepass-file", "/nowhere"],
            &["/nowhere", "fix: name an existing file"],
        ),
        (good.to_owned(), &["--groups", "2000"], &["groups is 2000", "1 to 1024"]),
        (good.to_owned(), &["--bind", "0.0.0.0"], &["without a password", "requirepass_file"]),
        (good.to_owned(), &["--log", "raftt=debug"], &["did you mean `raft`?"]),
        (good.to_owned(), &["--log", "trace"], &["debug is the finest level"]),
        (good.to_owned(), &["--maxmemory", "much"], &["'much' is not a size"]),
        (good.to_owned(), &["--id", "2"], &["not in the list of nodes"]),
    ];
    for (text, flags, needles) in cases {
        fs::write(&file, text).expect("write");
        let flags = flags.iter().map(|flag| (*flag).to_owned());
        let output = run(&config.iter().cloned().chain(flags).collect::<Vec<_>>());
        let shown = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(2), "{text}: {shown}");
        for needle in *needles {
            assert!(shown.contains(needle), "'{needle}' is not in: {shown}");
        }
    }
}

/// A configuration says what its writer meant, however the file was saved; what it cannot mean is
/// explained.
#[test]
fn configurations_are_read_as_people_save_them() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir");
    let file = dir.path().join("c.toml");
    let good = "id = 1\ncluster = \"t\"\ndata_dir = \"d\"\n[[nodes]]\nid = 1\n\
                host = \"127.0.0.1\"\nport = 7001\ncore_port = 7101\npeer_port = 7201\n";
    let path = file.display().to_string();
    let check = |bytes: &[u8]| {
        fs::write(&file, bytes).expect("write");
        let output = run(&["node", "check-config", "--config", &path].map(str::to_owned));
        let text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8_lossy(&text).into_owned())
    };
    let (status, want) = check(good.as_bytes());
    assert_eq!(status, Some(0), "{want}");
    let utf16 = |unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
        format!("\u{feff}{good}").encode_utf16().flat_map(unit).collect()
    };
    let saved = [
        format!("\u{feff}{good}").into(),
        good.replace('\n', "\r\n").into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        good.replace(".1\"", ".1 \"").into(),
    ];
    for bytes in saved {
        assert_eq!(check(&bytes), (Some(0), want.clone()), "{}", String::from_utf8_lossy(&bytes));
    }
    let cases: [(Vec<u8>, &[&str]); 7] = [
        (good.replace("id = 1\nc", "id =\u{a0}1\nc").into(), &["line 1", "write TOML"]),
        (good.replace("\"t\"", "“t”").into(), &["line 2", "write TOML"]),
        (good.replace("\"t\"", "\"\"").into(), &["cluster has no name"]),
        (good.replace(".1\"", ".1:7001\"").into(), &["the host of node 1", "it has a port"]),
        (good.replace("127", "tcp://127").into(), &["the host of node 1", "it is a URL"]),
        (b"id = 1\ncluster = \"sch\xf6n\"\n".to_vec(), &["line 2", "save it as UTF-8"]),
        (utf16(u16::to_le_bytes)[2..].to_vec(), &["byte 0x00 in line 1", "save it as UTF-8"]),
    ];
    for (bytes, needles) in cases {
        let (status, shown) = check(&bytes);
        assert_eq!(status, Some(2), "{shown}");
        for needle in needles {
            assert!(shown.contains(needle), "'{needle}' is not in: {shown}");
        }
    }
}

/// A node that listens where nobody looks for it tells so, and how to change it.
#[test]
fn a_node_that_others_cannot_reach_says_so() {
    let mut cluster = Cluster::prepare(&Options::single());
    // As if that were another machine's way to this one.
    cluster.nodes[0].look_for(1, "127.0.1.1");
    let said = "this node listens on 127.0.0.1 only, but the other nodes and clients look for it \
                at 127.0.1.1";
    let mut args = cluster.nodes[0].args().to_vec();
    args.retain(|arg| arg != "--exit-with-parent");
    args.insert(1, "check-config".to_owned());
    let output = run(&args);
    let shown = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(0), "{shown}");
    assert!(shown.contains(&format!("# warning: {said}")), "{shown}");
    cluster.nodes[0].start();
    let log = cluster.nodes[0].log_with(said);
    assert!(log.contains("WARN") && log.contains("set bind = [\"127.0.1.1\"]"), "{log}");
}

/// Starts `coracle` under a limit of its shell, such as `ulimit -l 64`.
fn run_under(limit: &str, args: &[String]) -> Output {
    let script = format!("{limit} && exec \"$0\" \"$@\"");
    let mut command = Command::new("sh");
    command.args(["-c", &script, CORACLE]).args(args).env_clear().stdin(Stdio::null());
    command.output().expect("start a shell")
}

/// Without a file for its next segment the log ends: a node would serve until then. It raises the
/// limit if it may, takes fewer clients, or does not start. It needs no locked memory.
#[test]
fn limits_that_would_end_the_log_are_found_at_the_start() {
    let cluster = Cluster::prepare(&Options::single());
    // Comes further than the limits: to a directory that it cannot make.
    let args = changed(cluster.nodes[0].args(), "--data-dir", "/proc/nowhere");
    for (limit, code, needle) in [
        ("ulimit -l 0", 4, "cannot create"),
        ("ulimit -n 512", 1, "may open only 512 files"),
        ("ulimit -n 612", 4, "maxclients is 100 instead of 10000"),
    ] {
        let output = run_under(limit, &args);
        let shown = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{limit}: {shown}");
        assert!(shown.contains(needle) && shown.contains("fix: "), "{limit}: {shown}");
    }
}

/// Places that a node cannot use are explained as well.
#[test]
fn unusable_directories_and_ports_are_explained() {
    let cluster = Cluster::prepare(&Options::single());
    let args = cluster.nodes[0].args();
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir");
    let file = dir.path().join("file");
    fs::write(&file, "not a directory").expect("write");
    let full = dir.path().to_path_buf();
    let at = |path: &Path| changed(args, "--data-dir", &path.display().to_string());
    let cases = [
        (at(&file), 4, ["cannot create", "fix: a file is in the way"]),
        (at(Path::new("/proc/nowhere")), 4, ["cannot create", "fix: choose a place"]),
        (at(&full), 5, ["is not a data directory", "it holds 'file'"]),
    ];
    for (args, code, needles) in cases {
        let output = run(&args);
        let shown = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {shown}");
        for needle in needles {
            assert!(shown.contains(needle), "'{needle}' is not in: {shown}");
        }
    }
}

/// Clients that connect beyond `maxclients` are told so; those inside are served.
#[test]
fn clients_beyond_the_limit_are_told() {
    let mut scene = Scene::new(&["--maxclients", "8"]);
    let mut inside: Vec<Client> = (0..7).map(|_| scene.client()).collect();
    for client in &mut inside {
        assert_eq!(client.run("PING"), Reply::Status("PONG"));
    }
    let mut outside = scene.client();
    outside.reply_within(Duration::from_secs(5));
    let got = outside.read_to_close().expect("the server closes");
    let shown = String::from_utf8_lossy(&got);
    assert!(shown.is_empty() || shown.starts_with("-ERR max number of clients reached"), "{shown}");
    scene.check("one client too many");
    drop(inside);
    wait_until("there is room again", || {
        scene.client().call(&["PING"]).is_ok_and(|reply| reply == Reply::Status("PONG"))
    });
}

/// What `check-config` shows for a setting of a small node; `command` runs the binary.
fn shown_setting(mut command: Command, key: &str) -> Result<String, String> {
    let line = "node check-config --id 1 --cluster a --data-dir /nowhere --node 1=127.0.0.1:1/2/3";
    let output = command.args(line.split(' ')).output().expect("start coracle");
    let shown = String::from_utf8_lossy(&output.stdout);
    assert!(!shown.contains("warning"), "{shown}");
    let value = shown.lines().find_map(|line| line.strip_prefix(key)?.trim().strip_prefix("= "));
    value.map(str::to_owned).ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Kubernetes sets such variables for the services `coracle-admin` and `coracle-admins`.
#[test]
fn only_the_addresses_of_services_are_ignored_as_ports() {
    let port = |value: &str| {
        let mut command = Command::new(CORACLE);
        command.env_clear().env("CORACLE_ADMIN_PORT", value);
        command.env("CORACLE_ADMINS_PORT", "tcp://127.0.0.1:7301");
        shown_setting(command, "admin_port")
    };
    for link in ["tcp://127.0.0.1:7301", "udp://[::1]:7301"] {
        assert_eq!(port(link).as_deref(), Ok("0  # default"));
    }
    assert_eq!(port("7301").as_deref(), Ok("7301  # environment"));
    assert!(port("127.0.0.1:7301").expect_err("no port").contains("invalid value"));
}

#[test]
fn the_default_of_maxmemory_fits_the_cgroup() {
    let test = "the_default_of_maxmemory_fits_the_cgroup";
    let Some(limit) = common::cgroup::MemoryLimit::new(test, "default", 400 << 20) else { return };
    let line = "read go; exec \"$0\" node check-config --id 1 --cluster a --data-dir /nowhere \
                --node 1=127.0.0.1:1/2/3";
    let mut command = Command::new("/bin/sh");
    command.env_clear().args(["-c", line, CORACLE]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let child = command.spawn().expect("start a shell");
    limit.add(child.id());
    // This closes its input, for which it waits.
    let shown =
        String::from_utf8(child.wait_with_output().expect("it ends").stdout).expect("UTF-8");
    let line = shown.lines().find(|line| line.starts_with("maxmemory ")).expect(&shown);
    assert!(line.ends_with("= \"300MiB\"  # default"), "{line}");
}
