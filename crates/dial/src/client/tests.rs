//! A client against servers that follow a script.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{Sender, channel};

use coracle_control::{Configuration, Node, Start};
use coracle_net::resp::ReplyReader;

use super::*;
use crate::configuration::Stored;

impl Client {
    fn run(&mut self, args: &[&[u8]]) -> Result<Reply, ClientError> {
        self.call(args, Resend::of_command(args))
    }
}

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
    assert_eq!(client.run(&[b"INCR", b"a"]).expect("reply"), Reply::Integer(5));
    let endpoint = scripted(&["-UNCERTAIN outcome unknown\r\n", ":9\r\n"]);
    let reply = quick(vec![endpoint]).run(&[b"INCR", b"a"]).expect("reply");
    assert_eq!(reply, Reply::error("UNCERTAIN outcome unknown"));
}

/// The timeout for replies does not hold for a command that waits for another client.
#[test]
fn a_blocking_command_has_no_timeout() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let mut client = quick(vec![listener.local_addr().expect("address").to_string()]);
    client.opener.timeouts.reply = Duration::from_millis(10);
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
    let reply = client.run(&[b"XREAD", b"block", b"0", b"STREAMS", b"s", b"$"]);
    assert_eq!(reply.expect("reply"), Reply::Integer(1));
}

/// A large command may take longer than the timeout.
#[test]
fn a_command_waits_on_only_while_its_node_answers_others() {
    for is_alive in [true, false] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let endpoint = listener.local_addr().expect("address").to_string();
        std::thread::spawn(move || {
            let greet = || {
                let (mut stream, _) = listener.accept().expect("accept");
                assert!(stream.read(&mut [0; 256]).expect("a greeting") > 0);
                stream.write_all(b"+PONG\r\n").expect("write");
                stream
            };
            let mut stream = greet();
            if is_alive {
                let _probe = greet();
                stream.write_all(b":1\r\n").expect("write");
            }
            stream.read_to_end(&mut Vec::new())
        });
        let timeout = Duration::from_millis(200);
        let waiting = Waiting { timeout, patience: LARGE_TIME, goes_on: &|| true };
        let reply = quick(vec![endpoint.clone()]).call_at(&endpoint, &[b"SUNION", b"a"], waiting);
        assert_eq!(reply.ok(), is_alive.then_some(Reply::Integer(1)));
    }
}

/// A new connection selects the database first, and sends nothing else if that is refused.
#[test]
fn the_database_outlives_a_connection() {
    let script = &["+OK\r\n", "close", "-ERR no database\r\n", "+OK\r\n", ":1\r\n", ":2\r\n"];
    let mut client = quick(vec![scripted(script)]);
    assert_eq!(client.run(&[b"SELECT", b"3"]).expect("reply"), Reply::OK);
    client.run(&[b"INCR", b"a"]).expect_err("closed");
    for want in [Reply::error("ERR no database"), Reply::Integer(1), Reply::Integer(2)] {
        assert_eq!(client.run(&[b"INCR", b"a"]).expect("reply"), want);
    }
    assert_eq!(client.database(), 3);
}

#[test]
fn the_rest_of_a_bad_reply_goes_to_no_later_command() {
    let script = &["?\r\n:1\r\n", ":2\r\n", "*9\r\n:1\r\n:1\r\n:1\r\n", ":2\r\n"];
    let mut client = quick(vec![scripted(script)]).with_reply_bytes_max(10);
    for why in ["malformed", "too long"] {
        client.run(&[b"INCR", b"a"]).expect_err(why);
        assert_eq!(client.run(&[b"INCR", b"b"]).expect(why), Reply::Integer(2));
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
            last = client.run(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()).ok();
        }
        assert_eq!(last, Some(Reply::error(want)), "{lines}");
        assert_eq!(client.run(&[b"INCR", b"b"]).expect(lines), Reply::Integer(7), "{lines}");
    }
}

/// `MOVED` leads to the owner.
#[test]
fn follows_moved() {
    let owner = scripted(&["$2\r\nhi\r\n"]);
    let moved: &'static str = format!("-MOVED 12182 {owner}\r\n").leak();
    let first = scripted(vec![moved].leak());
    let reply = quick(vec![first]).run(&[b"GET", b"foo"]).expect("reply");
    assert_eq!(reply, Reply::Bulk(b"hi".to_vec()));
}

/// Endless redirects end.
#[test]
fn gives_up_on_a_circle_of_redirects() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let endpoint = listener.local_addr().expect("address").to_string();
    let moved = format!("-MOVED 1 {endpoint}\r\n");
    std::thread::spawn(move || play(&listener, &[&*moved; REDIRECTS_MAX + 1]));
    let reply = quick(vec![endpoint]).run(&[b"GET", b"a"]).expect("reply");
    assert!(matches!(reply, Reply::Error(text) if text.starts_with("MOVED")));
}

/// A command is not sent again because its connection was lost; the next command uses another
/// endpoint.
#[test]
fn a_lost_connection_leaves_the_outcome_open() {
    let first = scripted(&["close"]);
    let second = scripted(&["+OK\r\n"]);
    let mut client = quick(vec![first, second]);
    let error = client.run(&[b"INCR", b"a"]).expect_err("closed");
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
    assert_eq!(client.run(&[b"INCR", b"a"]).expect("reply"), Reply::Integer(1));
    assert_eq!(client.endpoint(), second);

    let moved: &'static str = format!("-MOVED 1 {hung}\r\n").leak();
    let entry = scripted(vec![moved, ":2\r\n"].leak());
    let reply = quick(vec![entry]).run(&[b"INCR", b"a"]).expect("reply");
    assert_eq!(reply, Reply::Integer(2));
}

/// A node falls silent after a command: a read is sent to the next endpoint, a write is not. In
/// both cases the client leaves the node.
#[test]
fn a_node_that_falls_silent_is_left() {
    let second = scripted(&["$1\r\n1\r\n"]);
    let mut client = quick(vec![scripted(&[""]), second.clone()]);
    assert_eq!(client.run(&[b"get", b"a"]).expect("reply"), Reply::Bulk(b"1".to_vec()));
    assert_eq!(client.endpoint(), second);

    let second = scripted(&["$1\r\n2\r\n"]);
    let mut client = quick(vec![scripted(&[""]), second.clone()]);
    let error = client.run(&[b"INCR", b"a"]).expect_err("silence");
    assert!(error.to_string().contains("not known"), "{error}");
    assert_eq!(client.endpoint(), second);
    assert_eq!(client.run(&[b"GET", b"a"]).expect("reply"), Reply::Bulk(b"2".to_vec()));
}

/// The leader that `MOVED` names falls silent: a read goes to the first endpoint again, which
/// stays the first.
#[test]
fn a_leader_that_falls_silent_is_left() {
    let moved = |to: String| -> &'static str { format!("-MOVED 1 {to}\r\n").leak() };
    let (old, new) = (moved(scripted(&["", ""])), moved(scripted(&["$1\r\n1\r\n"])));
    let entry = scripted(vec![old, new, old].leak());
    let mut client = quick(vec![entry.clone()]);
    assert_eq!(client.run(&[b"GET", b"a"]).expect("reply"), Reply::Bulk(b"1".to_vec()));
    let error = client.run(&[b"INCR", b"a"]).expect_err("silence");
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
    assert!(text.contains(&a) && text.contains(&b) && text.contains("nobody listens"), "{text}");
}

/// A server on all of whose connections `answer` replies to each command, given as one line.
fn serving(answer: impl Fn(&str) -> String + Clone + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let endpoint = listener.local_addr().expect("address").to_string();
    let serve = move |mut stream: std::net::TcpStream| {
        let mut requests = ReplyReader::new(1 << 16);
        while let Ok(Reply::Array(words)) = requests.read(&mut stream) {
            let word = |it: &Reply| match it {
                Reply::Bulk(word) => String::from_utf8_lossy(word).into_owned(),
                _ => String::new(),
            };
            match answer(&words.iter().map(word).collect::<Vec<_>>().join(" ")).as_str() {
                "close" => return,
                reply => drop(stream.write_all(format!("{reply}\r\n").as_bytes())),
            }
        }
    };
    std::thread::spawn(move || {
        for (stream, serve) in listener.incoming().flatten().zip(std::iter::repeat(serve)) {
            std::thread::spawn(move || serve(stream));
        }
    });
    endpoint
}

fn bulk(configuration: &Configuration) -> String {
    let json = String::from_utf8(configuration.encode()).expect("JSON");
    format!("${}\r\n{json}", json.len())
}

fn first_of(cluster_id: u32) -> Configuration {
    Configuration { cluster_id, ..Configuration::first([(1, Node::default())].into(), 1, 1, 1) }
}

/// A node of this cluster, which reports the other commands that it gets, and echoes them.
fn member(cluster_id: u32, seen: &Sender<String>) -> String {
    let seen = seen.clone();
    serving(move |line| match line {
        "PING" => "+PONG".to_owned(),
        "KV.CONFIG GET" => bulk(&first_of(cluster_id)),
        _ => {
            seen.send(format!("{cluster_id} {line}")).expect("the test runs");
            if line == "die" { "close".to_owned() } else { "+OK".to_owned() }
        }
    })
}

#[test]
fn a_node_of_another_cluster_gets_no_command() {
    let (sender, seen) = channel();
    let (ours, other) = (member(1, &sender), member(2, &sender));
    let want = Err(ClientError::OtherCluster(
        Member { endpoint: ours.clone(), cluster_id: 1 },
        Member { endpoint: other.clone(), cluster_id: 2 },
    ));
    let new = || quick(vec![ours.clone(), other.clone()]).of_one_cluster().unattended();
    assert_eq!(new().check_endpoints(), want);
    let mut client = new();
    assert_eq!(client.call(&[b"die"], Resend::Always).map(drop), want);
    assert_eq!(client.sibling().call(&[b"die"], Resend::Always).map(drop), want);
    assert!(seen.try_iter().all(|line| line == "1 die"));
}

#[test]
fn siblings_spread_and_avoid_an_endpoint_that_has_failed() {
    let (sender, seen) = channel();
    let (tried, tries) = channel();
    let broken = serving(move |_| tried.send(()).map_or_else(|_| "", |()| "close").to_owned());
    let (a, b) = (member(1, &sender), member(1, &sender));
    let mut client = quick(vec![broken, a.clone(), b.clone()]).of_one_cluster();
    client.check_endpoints().expect("two answer");
    let used = [(); 3].map(|()| {
        let mut sibling = client.sibling();
        sibling.call(&[b"ECHO"], Resend::Never).expect("a reply");
        sibling.endpoint().to_owned()
    });
    assert_eq!(used, [a.clone(), b, a]);
    assert_eq!((tries.try_iter().count(), seen.try_iter().count()), (1, 3));
}

#[test]
fn a_pipeline_sends_again_only_what_has_no_reply() {
    let (sender, seen) = channel();
    let node = |replies: [&'static str; 3]| {
        let sender = sender.clone();
        serving(move |line| {
            let Ok(number) = line.parse::<usize>() else { return "+OK".to_owned() };
            sender.send(number).expect("the test runs");
            replies[number].to_owned()
        })
    };
    let first = node([":0", "-UNCERTAIN lost", "-LOADING behind"]);
    let (second, third) = (node(["", ":1", "close"]), node(["", "", ":2"]));
    let mut batch = Batch::default();
    ["0", "1", "2"].iter().for_each(|it| batch.push(0, &[it.as_bytes()]));
    let mut client = quick(vec![first.clone(), second, third]).unattended();
    let replies = client.pipeline_with(&batch, Resend::Always, &mut |it| it == ErrorKind::Loading);
    assert_eq!(replies, Ok([0, 1, 2].map(Reply::Integer).into()));
    assert_eq!(seen.try_iter().collect::<Vec<_>>(), [0, 1, 2, 1, 2, 2]);

    let replies = quick(vec![first]).pipeline(&batch, Resend::IfNotExecuted).expect("replies");
    assert_eq!(replies[1..], ["UNCERTAIN lost", "LOADING behind"].map(Reply::error));
}

/// Database 2 is never allowed, and database 3 only once.
#[test]
fn a_refused_select_leaves_no_reply_for_the_next_command() {
    let (sender, echoed) = channel();
    let is_revoked = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let mut client = quick(vec![serving(move |line| match line {
        "SELECT 2" => "-NOPERM no".to_owned(),
        "SELECT 3" if is_revoked.swap(true, std::sync::atomic::Ordering::SeqCst) => {
            "-NOPERM no more".to_owned()
        }
        _ => {
            let echo = line.strip_prefix("ECHO ");
            echo.inspect(|it| sender.send((*it).to_owned()).expect("the test runs"));
            "+OK".to_owned()
        }
    })]);
    let mut echo = |database, word: &str| {
        let mut batch = Batch::default();
        batch.push(database, &[b"ECHO", word.as_bytes()]);
        client.pipeline(&batch, Resend::Always)
    };
    echo(2, "misplaced").expect_err("not allowed");
    for database in [3, 0] {
        assert_eq!(echo(database, "OK"), Ok(vec![Reply::OK]));
    }
    assert_eq!(echoed.try_iter().collect::<Vec<_>>(), ["OK", "OK"]);
    echo(3, "unread").expect_err("no longer allowed");
    assert_eq!(echo(0, "OK"), Ok(vec![Reply::OK]));
}

#[test]
fn an_uncertain_store_is_resolved_by_reading_its_number() {
    let mut ours = first_of(1);
    ours.nodes.get_mut(&1).expect("known").start = Some(Start { disk: 1, count: 2, nonce: 3 });
    let [ours, theirs] = [ours, first_of(2)].map(|it| &*(bulk(&it) + "\r\n").leak());
    let (uncertain, nil) = ("-UNCERTAIN no leader\r\n", "$-1\r\n");
    for (replies, want) in [
        (vec![nil], Stored::Conflict),
        (vec!["-OUTDATED taken\r\n"], Stored::Conflict),
        (vec![uncertain, ours], Stored::Yes),
        (vec!["close", theirs], Stored::Conflict),
        (vec![uncertain, nil, "+OK\r\n"], Stored::Yes),
        (vec![uncertain, nil, nil, ours], Stored::Yes),
        ([uncertain, nil].repeat(4), Stored::Unknown),
    ] {
        let mut client = quick(vec![scripted(replies.clone().leak())]);
        assert_eq!(client.store_configuration(&first_of(1)), Ok(want), "{replies:?}");
    }
}
