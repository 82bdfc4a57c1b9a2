//! Transactions over sockets, while a leader is killed.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use coracle_engine::Reply;

use crate::common::client::{Client, bulk, text};
use crate::common::{Cluster, Options, wait_until};

const ACCOUNTS: usize = 6;
const DEPOSIT: i64 = 1000;

fn account(number: usize) -> String {
    format!("{{bank}}{number}")
}

fn all_accounts() -> String {
    let all: Vec<_> = (0..ACCOUNTS).map(account).collect();
    format!("MGET {}", all.join(" "))
}

/// Their sum, if somebody answers.
fn balance(client: &mut Client) -> Option<i64> {
    let Ok(Reply::Array(values)) = client.call(&all_accounts().split(' ').collect::<Vec<_>>())
    else {
        return None;
    };
    Some(values.iter().map(|value| text(value).parse::<i64>().expect("a balance")).sum())
}

/// Moves money between two accounts unless another one does so at the same time. `None` if the
/// connection is lost.
fn transfer(client: &mut Client, from: &str, to: &str, sum: i64) -> Option<bool> {
    client.call(&["WATCH", from, to]).ok()?;
    let Reply::Array(old) = client.call(&["MGET", from, to]).ok()? else {
        client.call(&["UNWATCH"]).ok()?;
        return Some(false);
    };
    let old = |index: usize| text(&old[index]).parse::<i64>().expect("a balance");
    client.send(&["MULTI"]).ok()?;
    client.send(&["SET", from, &(old(0) - sum).to_string()]).ok()?;
    client.send(&["SET", to, &(old(1) + sum).to_string()]).ok()?;
    client.send(&["EXEC"]).ok()?;
    for want in [Reply::OK, Reply::Status("QUEUED"), Reply::Status("QUEUED")] {
        assert_eq!(client.reply().ok()?, want);
    }
    match client.reply().ok()? {
        Reply::Array(done) => {
            assert_eq!(done, [Reply::OK, Reply::OK]);
            Some(true)
        }
        Reply::Null | Reply::Error(_) => Some(false),
        other => panic!("EXEC is answered {other:?}"),
    }
}

/// However transfers meet each other and the end of a leader, no money comes or goes, and nobody
/// sees any on its way.
#[test]
fn transfers_keep_the_sum() {
    let mut cluster = Cluster::start(&Options::default());
    let mut client = cluster.nodes[0].client();
    for number in 0..ACCOUNTS {
        assert_eq!(client.run(&format!("SET {} {DEPOSIT}", account(number))), Reply::OK);
    }
    let total = DEPOSIT * ACCOUNTS as i64;
    let (done, refused) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let stop = AtomicBool::new(false);
    let ports: Vec<_> = cluster.nodes.iter().map(|node| node.ports.plain).collect();
    let work = |number: usize| {
        let mut turn = number;
        while !stop.load(Ordering::Relaxed) {
            let Ok(mut client) = Client::connect(ports[turn % ports.len()]) else {
                turn += 1;
                continue;
            };
            loop {
                turn += 1;
                let (from, to) = (account(turn % ACCOUNTS), account((turn / 2 + 1) % ACCOUNTS));
                if from != to {
                    match transfer(&mut client, &from, &to, turn as i64 % 7) {
                        Some(true) => done.fetch_add(1, Ordering::Relaxed),
                        Some(false) => refused.fetch_add(1, Ordering::Relaxed),
                        None => break,
                    };
                }
                if let Some(seen) = balance(&mut client) {
                    assert_eq!(seen, total);
                }
                if stop.load(Ordering::Relaxed) {
                    break;
                }
            }
        }
    };
    let is_past = |count: usize| done.load(Ordering::Relaxed) >= count;
    thread::scope(|scope| {
        let _stopping = Stop(&stop);
        for number in 0..4 {
            scope.spawn(move || work(number));
        }
        wait_until("money moves", || is_past(100));
        let leader = cluster.leader_of("{bank}", 0).expect("a leader is known");
        cluster.nodes[leader].kill();
        let so_far = done.load(Ordering::Relaxed);
        wait_until("money moves without it", || is_past(so_far + 100));
        cluster.nodes[leader].start();
        cluster.wait_until_ready();
        let so_far = done.load(Ordering::Relaxed);
        wait_until("money moves with all", || is_past(so_far + 100));
    });
    assert!(refused.load(Ordering::Relaxed) > 0, "no two transfers met");
    for node in &cluster.nodes {
        assert_eq!(balance(&mut node.client()), Some(total), "node {}", node.id);
    }
}

/// A client that sends all at once, and does not look at the answers before the end, has all of it
/// executed or nothing.
#[test]
fn half_a_transaction_is_never_executed() {
    let cluster = Cluster::start(&Options::single());
    let mut client = cluster.nodes[0].client();
    let mut send = |lines: &[&str]| {
        client.send_raw(format!("{}\r\n", lines.join("\r\n")).as_bytes()).expect("sent");
        let answers: Vec<_> = lines.iter().map(|_| client.reply().expect("an answer")).collect();
        answers.into_iter().next_back().expect("a line")
    };
    let aborted = "EXECABORT Transaction discarded because of previous errors.";
    for wrong in ["NOSUCH x", "SET x", "FLUSHALL", "OBJECT NOSUCH {m}a"] {
        let last = send(&["MULTI", "INCR {m}a", wrong, "INCR {m}a", "EXEC"]);
        assert_eq!(last, Reply::error(aborted), "{wrong}");
        assert_eq!(send(&["GET {m}a"]), Reply::Null, "{wrong}");
    }
    let last = send(&["MULTI", "INCR {m}a", "APPEND {m}a 0", "GET {m}a", "EXEC"]);
    assert_eq!(last, Reply::Array(vec![Reply::Integer(1), Reply::Integer(2), bulk("10")]));
}

/// What has changed is seen also by a transaction without commands, with which clients read several
/// keys as they were at one moment. RESP2 has a null of its own for a list.
#[test]
fn an_empty_transaction_looks_at_its_watched_keys() {
    let cluster = Cluster::start(&Options::single());
    let (mut reader, mut writer) = (cluster.nodes[0].client(), cluster.nodes[0].client());
    for (change, hello, want) in [
        (None, "HELLO 2", &b"*0\r\n"[..]),
        (Some("SET k 1"), "HELLO 2", b"*-1\r\n"),
        (Some("SET k 2"), "HELLO 3", b"_\r\n"),
        (None, "HELLO 3", b"*0\r\n"),
    ] {
        for line in [hello, "WATCH k", "MULTI"] {
            reader.run(line);
        }
        if let Some(change) = change {
            assert_eq!(writer.run(change), Reply::OK);
        }
        reader.send(&["EXEC"]).expect("sent");
        let got = reader.read_exact(want.len()).expect("an answer");
        assert_eq!(got, want, "{change:?} {hello}");
    }
}

/// Sends one transaction. `None` if the connection is lost.
fn exec(client: &mut Client, commands: &[String]) -> Option<Reply> {
    let lines = ["MULTI"].into_iter().chain(commands.iter().map(String::as_str)).chain(["EXEC"]);
    client.send_raw(lines.flat_map(|line| [line, "\r\n"]).collect::<String>().as_bytes()).ok()?;
    for _ in 0..=commands.len() {
        client.reply().ok()?;
    }
    client.reply().ok()
}

/// The values that `MGET` answers with; missing ones are 0.
fn numbers(reply: &Reply) -> Option<Vec<i64>> {
    let Reply::Array(values) = reply else { return None };
    let number = |value: &Reply| if *value == Reply::Null { Ok(0) } else { text(value).parse() };
    Some(values.iter().map(|value| number(value).expect("a number")).collect())
}

/// Stops the clients, also when a check fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Each node in turn is killed while it coordinates transfers between shards and leads some of
/// them. Every transfer leaves a receipt, and the receipts explain all balances.
#[test]
fn transfers_between_shards_survive_coordinators_and_leaders() {
    const CLIENTS: usize = 6;
    let mut cluster = Cluster::start(&Options { groups: 8, ..Options::default() });
    let ports: Vec<_> = cluster.nodes.iter().map(|node| node.ports.plain).collect();
    let accounts = Cluster::keys("account", ACCOUNTS);
    let all = format!("MGET {}", accounts.join(" "));
    let ends = |turn: usize| (turn / 5 % ACCOUNTS, (turn / 5 + 1 + turn % 5) % ACCOUNTS);
    let (done, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    // Returns its turns, and for each whether it was executed, if that is known.
    let work = |number: usize| {
        let (mut outcomes, mut connection) = (Vec::new(), None);
        for turn in (number..).step_by(CLIENTS).take_while(|_| !stop.load(Ordering::Relaxed)) {
            // Clients come back to their own nodes, so each has some when it is killed.
            if connection.is_none() || outcomes.len() % 4 == 0 {
                let mut nodes = (number..number + 3).map(|node| ports[node % 3]);
                connection = nodes.find_map(|port| Client::connect(port).ok());
            }
            let Some(client) = &mut connection else { continue };
            let (from, to) = ends(turn);
            let commands = [
                format!("DECRBY {} {turn}", accounts[from]),
                format!("INCRBY {} {turn}", accounts[to]),
                format!("INCR receipt:{turn}"),
            ];
            let is_executed = match exec(client, &commands) {
                Some(Reply::Array(_)) => Some(true),
                Some(Reply::Error(text)) if !text.starts_with("UNCERTAIN") => Some(false),
                _ => None,
            };
            done.fetch_add(usize::from(is_executed == Some(true)), Ordering::Relaxed);
            outcomes.push((turn, is_executed));
            match client.call(&all.split(' ').collect::<Vec<_>>()) {
                Ok(reply) => assert_eq!(numbers(&reply).iter().flatten().sum::<i64>(), 0),
                Err(_) => connection = None,
            }
        }
        outcomes
    };
    let money_moves = |what: &str| {
        let so_far = done.load(Ordering::Relaxed);
        wait_until(what, || done.load(Ordering::Relaxed) >= so_far + 40);
    };
    let outcomes: Vec<_> = thread::scope(|scope| {
        let stopping = Stop(&stop);
        let clients: Vec<_> = (0..CLIENTS).map(|it| scope.spawn(move || work(it))).collect();
        for victim in 0..3 {
            money_moves("money moves with all nodes");
            cluster.nodes[victim].kill();
            money_moves("money moves without one");
            cluster.nodes[victim].start();
            cluster.wait_until_ready();
        }
        drop(stopping);
        clients.into_iter().flat_map(|client| client.join().expect("a client")).collect()
    });
    for node in &cluster.nodes {
        let info = || text(&node.client().run("INFO"));
        wait_until("no key is locked", || info().contains("coracle_transactions_prepared:0\r\n"));
    }
    let (mut client, mut balances) = (cluster.nodes[0].client(), vec![0; ACCOUNTS]);
    for (turn, is_executed) in outcomes {
        let receipts = numbers(&client.run(&format!("MGET receipt:{turn}"))).expect("a list")[0];
        assert!(receipts <= 1 && is_executed.is_none_or(|it| i64::from(it) == receipts), "{turn}");
        let (from, to) = ends(turn);
        balances[from] -= receipts * turn as i64;
        balances[to] += receipts * turn as i64;
    }
    assert_eq!(numbers(&client.run(&all)), Some(balances));
}
