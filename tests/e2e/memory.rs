//! Clients that want more memory than there is (fault matrix, row 40): back-pressure, then clear
//! refusals, and never a node that is killed for its memory.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use coracle_engine::Reply;
use coracle_net::resp::encode_request;

use crate::common;
use crate::common::cgroup::MemoryLimit;
use crate::common::client::{Client, bulk, text};
use crate::common::{Cluster, Options, PATIENCE, alone, wait_until};

/// What a node may have in all.
const LIMIT_BYTES: u64 = 400 << 20;
const VALUE_BYTES: usize = 1 << 20;
const KEYS: usize = 24;

fn key(number: usize) -> String {
    format!("big:{}", number % KEYS)
}

fn value(number: usize) -> Vec<u8> {
    vec![b'a' + (number % 26) as u8; VALUE_BYTES]
}

fn pressed(name: &str, press: impl FnOnce(&Cluster, &AtomicBool) + Send) {
    let _alone = alone();
    // The three nodes share one CPU, which the pressure saturates, and a heartbeat waits behind
    // the megabytes on its link. With the default timeout a slow machine only holds elections.
    let flags = ["--maxmemory", "64MiB", "--raft-election-ticks", "200"];
    let flags = flags.map(str::to_owned).to_vec();
    // Dropped after the cluster: they go when their processes have ended.
    let mut limits = Vec::new();
    let mut cluster = Cluster::prepare(&Options { flags, ..Options::default() });
    for node in &mut cluster.nodes {
        let test = format!("{name}-{}", node.id);
        let Some(limit) = MemoryLimit::new(name, &test, LIMIT_BYTES) else { return };
        node.start();
        limit.add(node.pid());
        limits.push(limit);
    }
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].client();
    for number in 0..KEYS {
        let set = client.call(&[&b"SET"[..], key(number).as_bytes(), &value(number)]);
        assert_eq!(set.expect("an answer"), Reply::OK);
    }
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        let (cluster, over) = (&cluster, &over);
        let pressing = End(over);
        let pressure = scope.spawn(move || press(cluster, over));
        let end = Instant::now() + Duration::from_secs(4);
        while Instant::now() < end && !pressure.is_finished() {
            for node in &cluster.nodes {
                // What others want much of costs them, not those who want little.
                wait_until(&format!("node {} takes a small value", node.id), || {
                    node.client().run("SET small v") == Reply::OK
                });
            }
            thread::sleep(Duration::from_millis(50));
        }
        drop(pressing);
        pressure.join().expect("the clients that press");
    });
    for (node, limit) in cluster.nodes.iter_mut().zip(&limits) {
        assert_eq!(limit.kills(), 0, "node {} was killed", node.id);
        assert!(node.is_running(), "node {} ended", node.id);
    }
}

/// Ends the pressure, also when a check fails.
struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn port(cluster: &Cluster, number: usize) -> u16 {
    cluster.nodes[number % cluster.nodes.len()].ports.plain
}

/// Clients that ask for more than they read.
#[test]
fn replies_that_nobody_reads() {
    pressed("replies_that_nobody_reads", |cluster, over| {
        let mut requests = Vec::new();
        for number in 0..1000 {
            encode_request(&[b"GET", key(number).as_bytes()], &mut requests);
        }
        let mut clients = Vec::new();
        while !over.load(Ordering::Relaxed) {
            if clients.len() < 96
                && let Ok(mut client) = Client::connect(port(cluster, clients.len()))
            {
                client.reply_within(Duration::from_millis(100));
                let _ = client.send_raw(&requests);
                clients.push(client);
            }
            thread::sleep(Duration::from_millis(20));
        }
    });
}

/// Clients that begin commands of megabytes and do not end them.
#[test]
fn commands_that_nobody_ends() {
    pressed("commands_that_nobody_ends", |cluster, over| {
        let mut request = Vec::new();
        encode_request(&[b"SET", b"half", &vec![b'h'; 8 << 20]], &mut request);
        request.truncate(request.len() - 1000);
        let mut clients = Vec::new();
        while !over.load(Ordering::Relaxed) {
            if clients.len() < 300
                && let Ok(mut client) = Client::connect(port(cluster, clients.len()))
            {
                client.reply_within(Duration::from_millis(100));
                let _ = client.send_raw(&request);
                clients.push(client);
            }
        }
    });
}

/// Clients that write megabytes as fast as they can, in long pipelines.
#[test]
fn writes_faster_than_disks() {
    pressed("writes_faster_than_disks", |cluster, over| {
        thread::scope(|scope| {
            for writer in 0..48 {
                scope.spawn(move || {
                    while !over.load(Ordering::Relaxed) {
                        write_until_closed(port(cluster, writer), writer, over);
                    }
                });
            }
        });
    });
}

/// Every other writer has bucket order. Only the others may be closed, and only after a refusal,
/// which stops their pipeline.
fn write_until_closed(port: u16, writer: usize, over: &AtomicBool) {
    let (is_ordered, mut is_stopped) = (writer.is_multiple_of(2), false);
    let client = Client::connect(port).expect("it listens");
    let mut client = if is_ordered { client } else { client.in_bucket_order() };
    while !over.load(Ordering::Relaxed) {
        let sent = (0..16).try_for_each(|number| {
            client.send(&[&b"SET"[..], key(writer + number).as_bytes(), &value(number)])
        });
        for _ in 0..16 {
            let reply = match client.reply() {
                Ok(reply) => reply,
                Err(error) => return assert!(is_stopped, "writer {writer}: {error}, {sent:?}"),
            };
            assert!(reply == Reply::OK || is_overload(&reply), "{reply:?}");
            is_stopped |= is_ordered && reply != Reply::OK;
        }
    }
}

/// Runs `client` on so many connections to one node at once. None may be closed.
fn crowd(cluster: &Cluster, count: usize, client: impl Fn(&mut Client) + Sync) {
    let clients: Vec<_> = (0..count).map(|_| cluster.nodes[0].client()).collect();
    thread::scope(|scope| {
        for mut connection in clients {
            connection.reply_within(PATIENCE);
            let client = &client;
            scope.spawn(move || client(&mut connection));
        }
    });
    assert!(text(&cluster.nodes[0].client().run("INFO")).contains("evicted_clients:0\r\n"));
}

/// Each of these crowds wants twice the clients' budget or more. The writers were closed because a
/// pause of the ring took effect only after each had filled all its buffers, 2 MiB.
#[test]
fn clients_that_send_and_read_are_never_closed() {
    let _alone = alone();
    let flags = ["--maxmemory", "256MiB"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(&Options { flags, ..Options::single() });
    let set = |client: &mut Client| {
        client.send(&[&b"SET"[..], b"big", &value(0)]).expect("it is not closed");
    };
    let expect = |client: &mut Client, is_right: &dyn Fn(&Reply) -> bool| {
        let reply = client.reply().expect("it is not closed");
        assert!(is_right(&reply), "{:.80}", format!("{reply:?}"));
    };
    crowd(&cluster, 100, |client| {
        (0..3).for_each(|_| set(client));
        (0..3).for_each(|_| expect(client, &|reply| *reply == Reply::OK || is_overload(reply)));
    });
    crowd(&cluster, 32, |client| {
        client.send_raw(b"MGET big big big big big big big big\r\n").expect("it is not closed");
        expect(client, &|reply| matches!(reply, Reply::Array(values) if values.len() == 8));
    });
    crowd(&cluster, 32, |client| {
        assert_eq!(client.run("MULTI"), Reply::OK);
        for _ in 0..6 {
            set(client);
            expect(client, &|reply| text(reply) == "QUEUED");
        }
        assert_eq!(client.run("DISCARD"), Reply::OK);
    });
}

/// What a cluster says that has more to do than it can.
fn is_overload(reply: &Reply) -> bool {
    const CODES: [&str; 4] = ["OOM ", "TRYAGAIN ", "UNCERTAIN ", "CLUSTERDOWN "];
    matches!(reply, Reply::Error(text) if CODES.iter().any(|code| text.starts_with(code)))
}

/// Clients that ask for much at once and read it get all of it, however much it is.
#[test]
fn long_pipelines_of_long_values() {
    let flags = ["--maxmemory", "64MiB"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(&Options { flags, ..Options::default() });
    let mut client = cluster.nodes[0].client();
    for (key, bytes) in [("{k}8", 8 << 20), ("{k}1", 1 << 20), ("{k}0", 10)] {
        let set = client.call(&[&b"SET"[..], key.as_bytes(), &vec![b'v'; bytes]]);
        assert_eq!(set.expect("an answer"), Reply::OK);
    }
    let ports = cluster.nodes.iter().map(|node| node.ports.plain);
    for port in ports {
        let mut client = Client::connect(port).expect("it listens");
        for _ in 0..8 {
            client.send_raw(&b"GET {k}1\r\n".repeat(20)).expect("sent");
            client.send_raw(&b"GET {k}8\r\nGET {k}0\r\n".repeat(4)).expect("sent");
            client.send_raw(b"MGET {k}8 {k}1\r\n").expect("sent");
        }
        client.send_raw(b"MGET {k}8 {k}1 {k}8\r\n").expect("sent");
        let mut expect = |bytes: &[usize]| match client.reply().expect("it is not closed") {
            Reply::Bulk(value) => assert_eq!([value.len()], bytes),
            Reply::Array(values) => assert_eq!(values.len(), bytes.len()),
            other => panic!("{other:?}"),
        };
        for _ in 0..8 {
            (0..20).for_each(|_| expect(&[1 << 20]));
            (0..4).for_each(|_| {
                expect(&[8 << 20]);
                expect(&[10]);
            });
            expect(&[8 << 20, 1 << 20]);
        }
        match client.reply().expect("it is not closed") {
            Reply::Array(values) => assert_eq!(values.len(), 3),
            Reply::Error(text) => assert!(text.starts_with("OOM not executed"), "{text}"),
            other => panic!("{other:?}"),
        }
    }
}

/// More long commands at once than there is memory for are all executed, one after the other.
#[test]
fn long_commands_take_turns() {
    let _alone = alone();
    let flags = ["--maxmemory", "64MiB"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(&Options { flags, ..Options::single() });
    let port = cluster.nodes[0].ports.plain;
    thread::scope(|scope| {
        for number in 0..24 {
            scope.spawn(move || {
                let mut client = Client::connect(port).expect("it listens");
                client.reply_within(PATIENCE);
                let mut request = Vec::new();
                let key = format!("long:{}", number % 8);
                encode_request(&[b"SET", key.as_bytes(), &vec![b'l'; 8 << 20]], &mut request);
                // All begin before any ends. What the disk does not keep up with is refused.
                wait_until("a long command is executed", || {
                    for part in request.chunks(1 << 20) {
                        client.send_raw(part).expect("it is not closed");
                        thread::sleep(Duration::from_millis(20));
                    }
                    let reply = client.reply().expect("it is not closed");
                    assert!(reply == Reply::OK || is_overload(&reply), "{reply:?}");
                    reply == Reply::OK
                });
            });
        }
    });
    let mut client = cluster.nodes[0].client();
    assert!(text(&client.run("INFO")).contains("evicted_clients:0\r\n"));
}

/// Long commands that an overloaded core tries again count as memory of their clients. It keeps
/// only a few of them and refuses the others, instead of closing connections.
#[test]
fn long_commands_that_find_no_room_are_refused() {
    /// Twice as many as may be in flight and in the clients' memory together.
    const CLIENTS: usize = 32;
    let _alone = alone();
    // The leader stays, and keeps its writes, for longer than the followers are away.
    let flags = ["--maxmemory", "64MiB", "--raft-election-ticks", "100"];
    let flags = flags.map(str::to_owned).to_vec();
    let cluster = Cluster::start(&Options { flags, groups: 1, ..Options::default() });
    let leader = cluster.leader_of("long", 0).expect("a leader");
    let followers = || cluster.nodes.iter().filter(|node| node.id != cluster.nodes[leader].id);
    let value = vec![b'l'; 8 << 20];
    followers().for_each(common::Node::pause);
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| cluster.nodes[leader].client()).collect();
    for client in &mut clients {
        client.reply_within(PATIENCE);
        client.send(&[&b"SET"[..], b"long", &value]).expect("it is not closed");
    }
    followers().for_each(common::Node::resume);
    for client in &mut clients {
        let reply = client.reply().expect("it is not closed");
        assert!(reply == Reply::OK || is_overload(&reply), "{reply:?}");
    }
}

/// Keys that one command sets or deletes; they share a slot.
const KEYS_TOGETHER: usize = 100;

/// Sends as many commands as there are `numbers`, made of a word, keys and, if `value` is there, a
/// value for each; the replies.
fn together(client: &mut Client, word: &str, numbers: Range<usize>, value: &str) -> Vec<Reply> {
    let mut requests = Vec::new();
    for number in numbers.clone() {
        let mut args = vec![word.to_owned()];
        for key in 0..KEYS_TOGETHER {
            args.push(format!("{{{number}}}:{key:040}"));
            args.extend((!value.is_empty()).then(|| value.to_owned()));
        }
        let args: Vec<_> = args.iter().map(String::as_bytes).collect();
        encode_request(&args, &mut requests);
    }
    client.send_raw(&requests).expect("it is not closed");
    numbers.map(|_| client.reply().expect("it is not closed")).collect()
}

fn is_out_of_memory(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("OOM "))
}

/// A node refuses writes when the whole process has what `maxmemory` says, not only its data, and
/// takes them again after deletes. One that starts with more than its limit serves and deletes.
#[test]
fn a_node_keeps_its_memory() {
    /// A node without data has some 45 MiB of it.
    const MAX_BYTES: u64 = 128 << 20;
    const PIPELINE: usize = 20;
    let _alone = alone();
    let flags = ["--maxmemory", "128MiB"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start(&Options { flags, ..Options::single() });
    let mut client = cluster.nodes[0].client();
    let value = "v".repeat(60);
    let mut end = 0;
    while !together(&mut client, "MSET", end..end + PIPELINE, &value).iter().any(is_out_of_memory) {
        end += PIPELINE;
    }
    let resident = cluster.nodes[0].in_procfs().statm().unwrap().resident * procfs::page_size();
    assert!(resident <= MAX_BYTES * 11 / 10, "{resident} bytes with {end} times 100 keys");
    assert!(resident >= MAX_BYTES * 8 / 10, "{resident} bytes with {end} times 100 keys");

    let delete = |client: &mut Client, numbers: Range<usize>| {
        for number in numbers.step_by(PIPELINE) {
            let replies = together(client, "DEL", number..number + PIPELINE, "");
            let all = Reply::Integer(KEYS_TOGETHER as i64);
            assert!(replies.iter().all(|reply| *reply == all), "{replies:?}");
        }
    };
    let quarter = end / PIPELINE / 4 * PIPELINE;
    delete(&mut client, 0..quarter);
    // The first checkpoint begins about now. Its buffers can take as much as the deletes have
    // freed, and count until the allocator returns them, a second after their use.
    wait_until("deletes have made room", || {
        let reply = client.run("SET after deletes");
        assert!(reply == Reply::OK || is_out_of_memory(&reply), "{reply:?}");
        reply == Reply::OK
    });

    cluster.nodes[0].terminate();
    cluster.nodes[0].set("--maxmemory", "64MiB");
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].client();
    assert_eq!(client.run("GET after"), bulk("deletes"));
    wait_until("it knows that it has too much", || is_out_of_memory(&client.run("SET more data")));
    delete(&mut client, quarter..end);
    assert_eq!(client.run("SET more data"), Reply::OK);
}
