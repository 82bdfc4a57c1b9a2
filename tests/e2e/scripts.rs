//! Lua scripts on real nodes. What Lua itself does is tested in `crates/script/tests`.

use std::thread;
use std::time::Duration;

use coracle_control::Change;
use coracle_engine::{Reply, SlotId};

use crate::common::client::{Client, bulk, text};
use crate::common::{Cluster, Options, PATIENCE, wait_until};

const SET_THEN: &str = "redis.call('SET', KEYS[1], 'written') ";

fn eval(client: &mut Client, body: &str, keys: &[&str], args: &[&str]) -> Reply {
    client.call(&[&["EVAL", body, &keys.len().to_string()], keys, args].concat()).expect("a reply")
}

fn pipeline(client: &mut Client, commands: &[&[&str]]) -> Vec<Reply> {
    let mut bytes = Vec::new();
    for command in commands {
        let args: Vec<_> = command.iter().map(|arg| arg.as_bytes()).collect();
        coracle_net::resp::encode_request(&args, &mut bytes);
    }
    client.send_raw(&bytes).expect("the node reads");
    commands.iter().map(|_| client.reply().expect("a reply")).collect()
}

#[track_caller]
fn assert_error(reply: &Reply, part: &str) {
    assert!(matches!(reply, Reply::Error(text) if text.contains(part)), "{part}: {reply:?}");
}

/// A cluster whose nodes all run scripts: that needs its first configuration.
fn start(options: &Options) -> Cluster {
    let cluster = Cluster::start(options);
    for node in &cluster.nodes {
        wait_until("scripts run", || {
            eval(&mut node.client(), "return 1", &["a", "b"], &[]) == Reply::Integer(1)
        });
    }
    cluster
}

fn single(flags: &str) -> Cluster {
    start(&Options { flags: flags.split(' ').map(str::to_owned).collect(), ..Options::single() })
}

/// One key in each quarter of the slots, and so in each of the four shards.
fn key_per_shard() -> Vec<String> {
    let keys = Cluster::keys("account", 100);
    let is_in = |key: &str, shard| SlotId::of_key(key.as_bytes()).get() / 4096 == shard;
    (0..4).map(|shard| keys.iter().find(|key| is_in(key, shard)).expect("a key").clone()).collect()
}

/// Each script reads four keys and writes them back one higher. No two may see the same number, and
/// none may see two numbers.
#[test]
fn concurrent_scripts_on_all_shards_lose_no_update() {
    const ROUNDS: usize = 15;
    let body = "local old = redis.call('GET', KEYS[1]) \
                for _, key in ipairs(KEYS) do \
                  if redis.call('GET', key) ~= old then return redis.error_reply('TORN read') end \
                  redis.call('SET', key, (old or 0) + 1) \
                end \
                return (old or 0) + 1";
    let cluster = start(&Options::default());
    let keys = key_per_shard();
    let keys: Vec<_> = keys.iter().map(String::as_str).collect();
    let count_up = |mut client: Client| {
        let (mut seen, mut unknown) = (Vec::new(), 0);
        wait_until("every script has its turn", || {
            match eval(&mut client, body, &keys, &[]) {
                Reply::Integer(number) => seen.push(number),
                Reply::Error(text) if text.starts_with("UNCERTAIN") => unknown += 1,
                other => assert_error(&other, "TRYAGAIN"),
            }
            seen.len() == ROUNDS
        });
        (seen, unknown)
    };
    let (seen, unknown): (Vec<_>, Vec<i64>) = thread::scope(|scope| {
        let clients = cluster.nodes.iter().flat_map(|node| [node.client(), node.client()]);
        let threads: Vec<_> = clients.map(|client| scope.spawn(|| count_up(client))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no torn read")).unzip()
    });
    let mut seen = seen.concat();
    seen.sort_unstable();
    seen.dedup();
    assert_eq!(seen.len(), 6 * ROUNDS, "two scripts saw the same number");
    let done = seen.len() as i64;
    for key in &keys {
        let last: i64 = text(&cluster.nodes[0].client().call(&["GET", key]).expect("a reply"))
            .parse()
            .expect("a number");
        assert!((done..=done + unknown.iter().sum::<i64>()).contains(&last), "{key}: {last}");
    }
}

#[test]
fn a_lock_is_released_by_its_owner_only_and_core_ports_redirect() {
    let release = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) \
                   end return 0";
    let cluster = start(&Options::default());
    assert_eq!(cluster.nodes[0].client().run("SET lock mine NX PX 600000"), Reply::OK);
    for (node, token, released) in [(1, "theirs", 0), (2, "mine", 1), (0, "mine", 0)] {
        let reply = eval(&mut cluster.nodes[node].client(), release, &["lock"], &[token]);
        assert_eq!(reply, Reply::Integer(released), "{token}");
    }
    let on_core = |node: usize, keys: &[&str]| {
        eval(&mut cluster.nodes[node].core_client(), "return #KEYS", keys, &[])
    };
    wait_until("the leader answers and the others redirect", || {
        let replies: Vec<_> = (0..3).map(|node| on_core(node, &["{a}1", "{a}2"])).collect();
        let is_moved = |reply: &&Reply| matches!(reply, Reply::Error(e) if e.starts_with("MOVED "));
        replies.contains(&Reply::Integer(2)) && replies.iter().filter(is_moved).count() == 2
    });
    let keys = key_per_shard();
    for node in 0..3 {
        assert_error(&on_core(node, &[&keys[0], &keys[3]]), "CROSSSLOT");
        assert_eq!(on_core(node, &[]), Reply::Integer(0));
    }
}

#[test]
fn the_cache_keeps_the_order_of_a_pipeline_and_its_limit() {
    const ONE: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    let cluster = single("--script-cache 2MiB");
    let client = &mut cluster.nodes[0].client();
    let (by_name, flush) = (&["EVALSHA", ONE, "0"][..], &["SCRIPT", "FLUSH"][..]);
    let (load, direct) = (&["SCRIPT", "LOAD", "return 1"][..], &["EVAL", "return 1", "0"][..]);
    let one = || Reply::Integer(1);
    let missing = || Reply::error("NOSCRIPT No matching script. Please use EVAL.");
    assert_eq!(
        pipeline(client, &[flush, by_name, direct, by_name, flush, by_name, load, by_name]),
        [Reply::OK, missing(), one(), one(), Reply::OK, missing(), bulk(ONE), one()]
    );
    let large = |fill: &str| format!("return 2 --{}", fill.repeat(900_000));
    let first = text(&client.call(&["SCRIPT", "LOAD", &large("a")]).expect("a reply"));
    for fill in ["b", "c"] {
        assert_eq!(client.call(by_name).expect("a reply"), one());
        assert_eq!(
            text(&client.call(&["SCRIPT", "LOAD", &large(fill)]).expect("a reply")).len(),
            40
        );
    }
    let exists = client.run(&format!("SCRIPT EXISTS {ONE} {first} nonsense"));
    assert_eq!(exists, Reply::Array([1, 0, 0].map(Reply::Integer).into()));
    let refused: [(&[&str], &str); 7] = [
        (&["SCRIPT", "LOAD", "return ("], "ERR Error compiling script"),
        (&["EVAL", "return (", "0"], "ERR Error compiling script"),
        (&["SCRIPT", "LOAD", &large("xx")], "at most 1048576"),
        (&["EVAL", "return 1", "1"], "can't be greater"),
        (&["EVAL", "return 1", "-1"], "can't be negative"),
        (&["EVALSHA", ONE], "wrong number of arguments"),
        (&["SCRIPT", "NOPE"], "Try SCRIPT HELP"),
    ];
    for (command, want) in refused {
        assert_error(&client.call(command).expect("a reply"), want);
    }
    // More than a core has with the workers at once.
    assert_eq!(pipeline(client, &[by_name; 600]), vec![one(); 600]);
    let (set, get) = (&["SET", "k", "1"][..], &["GET", "k"][..]);
    let incr = &["EVAL", "return redis.call('INCR', KEYS[1])", "1", "k"][..];
    assert_eq!(pipeline(client, &[set, incr, get]), [Reply::OK, Reply::Integer(2), bulk("2")]);
}

#[test]
fn a_script_calls_what_it_may_and_keeps_its_writes_after_an_error() {
    let cluster = single("--log info");
    let client = &mut cluster.nodes[0].client();
    for call in ["'GET'", "'EVAL', 'return 1', 0", "'MULTI'", "'SUBSCRIBE', 'c'"] {
        assert_error(&eval(client, &format!("redis.call({call})"), &["k"], &[]), "user_script:1");
    }
    let unsupported = format!("{SET_THEN} redis.pcall('FLUSHALL')");
    assert_error(&eval(client, &unsupported, &["k"], &[]), "nothing was written");
    let declared = |flags: &str| format!("#!lua flags={flags}\n{SET_THEN}");
    let read_only = [("EVAL_RO", SET_THEN.to_owned()), ("EVAL", declared("no-writes"))];
    for (name, body) in read_only {
        assert_error(&client.call(&[name, &body, "1", "k"]).expect("a reply"), "read-only");
    }
    assert_error(&client.call(&["EVAL_RO", &declared(""), "1", "k"]).expect("a reply"), "*_ro");
    assert_eq!(client.run("GET k"), Reply::Null);
    assert_error(&eval(client, &format!("{SET_THEN} error('late')"), &["k"], &[]), "late");
    assert_eq!(client.run("GET k"), bulk("written"));
    eval(client, "redis.log(redis.LOG_WARNING, 'from', 'lua')", &[], &[]);
    cluster.nodes[0].log_with("from lua");
    let typed = "return {{ok = 'FINE'}, {map = {a = {double = 0.5}}}}";
    for (hello, want) in [
        ("HELLO 2", "*2\r\n+FINE\r\n*2\r\n$1\r\na\r\n$3\r\n0.5\r\n"),
        ("HELLO 3", "*2\r\n+FINE\r\n%1\r\n$1\r\na\r\n,0.5\r\n"),
    ] {
        client.run(hello);
        client.send(&["EVAL", typed, "0"]).expect("the node reads");
        assert_eq!(client.read_exact(want.len()).expect("a reply"), want.as_bytes());
    }
}

/// Two sets of three nodes, so that every node lacks one of the two large collections. The script
/// is long enough to be referred to, and names a key by chance, which all passes must agree on.
#[test]
fn a_script_of_a_job_queue_works_on_all_of_six_nodes_and_publishes_once() {
    let mut cluster = start(&Options::default());
    cluster.join(3);
    cluster.change(&Change::Join([(2, vec![4, 5, 6])].into()));
    for (shard, set) in [(0, 1), (3, 2)] {
        cluster.change(&Change::Move { shard, set });
    }
    cluster.settle();
    let (keys, ids) = (key_per_shard(), Cluster::keys("a job with a long name", 5000));
    let (mut client, mut subscriber) = (cluster.nodes[0].client(), cluster.nodes[5].client());
    for list in [&keys[0], &keys[3]] {
        let words = ["RPUSH", list].into_iter().chain(ids.iter().map(String::as_str));
        assert_eq!(client.call(&words.collect::<Vec<_>>()).expect("a reply"), Reply::Integer(5000));
    }
    subscriber.run("SUBSCRIBE taken");
    let body = "local id = redis.call('LMOVE', KEYS[1], KEYS[2], 'LEFT', 'RIGHT') \
                redis.call('INCR', 'chance:' .. math.random(1000000) .. redis.call('TIME')[2]) \
                redis.call('PUBLISH', 'taken', id) \
                return {redis.call('GET', id), redis.call('LLEN', KEYS[2])}";
    for ((node, id), length) in cluster.nodes.iter().zip(&ids).zip(5001..) {
        client.call(&["SET", id, "data"]).expect("a reply");
        let reply = eval(&mut node.client(), &format!("{body:1000}"), &[&keys[0], &keys[3]], &[]);
        assert_eq!(reply, Reply::Array(vec![bulk("data"), Reply::Integer(length)]));
        let message = Reply::Array(vec![bulk("message"), bulk("taken"), bulk(id)]);
        assert_eq!(subscriber.reply().expect("a message"), message);
    }
    assert_eq!(client.run("DBSIZE"), Reply::Integer(2 + 6 + 6));
}

#[test]
fn scripts_are_parts_of_transactions() {
    let cluster = single("--script-memory 1MiB");
    let client = &mut cluster.nodes[0].client();
    let mut exec = |commands: &[&[&str]]| {
        pipeline(client, &[&[&["MULTI"][..]], commands, &[&["EXEC"][..]]].concat()).pop().unwrap()
    };
    let copy = "return redis.call('SET', KEYS[2], redis.call('GET', KEYS[1]) .. '!')";
    let name = coracle_script::Sha::of(copy.as_bytes()).to_string();
    let by_name = &["EVALSHA", &name, "2", "b", "c"][..];
    assert_eq!(
        exec(&[by_name]),
        Reply::Array(vec![Reply::error("NOSCRIPT No matching script. Please use EVAL.")])
    );
    let greedy = &["EVAL", "return ('x'):rep(2^30)", "0"][..];
    assert_error(&exec(&[&["SET", "a", "lost"], greedy]), "script_memory");
    let replies = exec(&[
        &["SET", "a", "x", "NX"],
        &["SCRIPT", "LOAD", copy],
        &["EVAL", copy, "2", "a", "b"],
        by_name,
        &["GET", "c"],
    ]);
    let want = vec![Reply::OK, bulk(&name), Reply::OK, Reply::OK, bulk("x!!")];
    assert_eq!(replies, Reply::Array(want));
}

#[test]
fn a_script_over_a_limit_writes_nothing() {
    // A busy machine must not make the other scripts meet the time limit first.
    let (hasty, patient) = (single("--script-time-ms 500"), single("--script-memory 64MiB"));
    let cases = [
        (&hasty, "while true do pcall(function() while true do end end) end", "script_time_ms"),
        (&patient, "pcall(string.rep, 'x', 2^30)", "script_memory"),
        (&patient, "local t = {} t[1] = t return t", "tables inside each other"),
    ];
    for (cluster, rest, want) in cases {
        let client = &mut cluster.nodes[0].client();
        assert_error(&eval(client, &format!("{SET_THEN}{rest}"), &["k"], &[]), want);
        assert_eq!(client.run("GET k"), Reply::Null);
    }
    let deep = "local function f() ('a'):gsub('a', f) end return (pcall(f)) or 'caught'";
    assert_eq!(eval(&mut patient.nodes[0].client(), deep, &[], &[]), bulk("caught"));
}

/// Two and a half seconds are the deadline of an ordinary command.
#[test]
fn scripts_wait_for_a_slow_one_on_their_key() {
    let cluster = start(&Options::single());
    let [mut slow, mut queued] = [(); 2].map(|()| cluster.nodes[0].client());
    let endless = "redis.log(redis.LOG_WARNING, 'it runs') while true do end";
    slow.send(&["EVAL", endless, "1", "k"]).expect("the node reads");
    cluster.nodes[0].log_with("it runs");
    queued.send(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "k"]).expect("the node reads");
    queued.reply_within(Duration::from_secs(3));
    queued.reply().expect_err("it waits");
    assert_eq!(cluster.nodes[0].client().run("SCRIPT KILL"), Reply::OK);
    queued.reply_within(PATIENCE);
    assert_eq!(queued.reply().expect("a reply"), Reply::Integer(1));
}

#[test]
fn an_endless_script_delays_nobody_and_can_be_killed() {
    let mut cluster = single("--script-time-ms 60000");
    let (mut busy, mut other) = (cluster.nodes[0].client(), cluster.nodes[0].client());
    assert_error(&other.run("SCRIPT KILL"), "NOTBUSY");
    let endless = format!("{SET_THEN} redis.log(redis.LOG_WARNING, ARGV[1]) while true do end");
    busy.send(&["EVAL", &endless, "1", "k", "first loop"]).expect("the node reads");
    cluster.nodes[0].log_with("first loop");
    assert_eq!(other.run("GET k"), Reply::Null);
    assert_eq!(eval(&mut other, "return 1", &[], &[]), Reply::Integer(1));
    assert_eq!(other.run("SCRIPT KILL"), Reply::OK);
    assert_error(&busy.reply().expect("a reply"), "killed");
    assert_eq!(other.run("GET k"), Reply::Null);
    busy.send(&["EVAL", &endless, "1", "k", "second loop"]).expect("the node reads");
    cluster.nodes[0].log_with("second loop");
    assert!(cluster.nodes[0].terminate().success(), "the script does not hold up a stop");
}

/// A script that never stops asking for one more key.
const SEARCH: &str = "local key = ARGV[1] \
                      while not redis.call('GET', key) do key = redis.sha1hex(key) end";

/// The only thread is not kept by a script that waits for a lock.
#[test]
fn a_waiting_script_gives_way_and_can_be_killed() {
    let cluster = single("--script-threads 1 --script-time-ms 60000");
    let [mut large, mut waiting, mut other] = [(); 3].map(|()| cluster.nodes[0].client());
    let locks = "for n = 1, 20000 do redis.call('RPUSH', KEYS[1], n) end \
                 redis.log(redis.LOG_WARNING, 'it has the lock') while true do end";
    large.send(&["EVAL", locks, "1", "locked"]).expect("the node reads");
    cluster.nodes[0].log_with("it has the lock");
    let waits = "redis.log(redis.LOG_WARNING, 'it waits') return redis.call('LLEN', 'locked')";
    waiting.send(&["EVAL", &format!("{SET_THEN}{waits}"), "1", "k"]).expect("the node reads");
    cluster.nodes[0].log_with("it waits");
    let on_a_thread = "return #redis.call('SINTER', 'a', 'b')";
    assert_eq!(eval(&mut other, on_a_thread, &[], &[]), Reply::Integer(0));
    assert_eq!(other.run("SCRIPT KILL"), Reply::OK);
    for client in [&mut waiting, &mut large] {
        assert_error(&client.reply().expect("a reply"), "killed");
    }
    assert_eq!(other.run("EXISTS k locked"), Reply::Integer(0));
    wait_until("no script is left", || other.run("SCRIPT KILL") != Reply::OK);
}

#[test]
fn only_time_ends_a_script_that_needs_ever_more_keys() {
    let cluster = single("--script-time-ms 100");
    let client = &mut cluster.nodes[0].client();
    assert_error(&eval(client, &format!("{SET_THEN}{SEARCH}"), &["k"], &["a"]), "script_time_ms");
    assert_eq!(client.run("GET k"), Reply::Null);
}

/// The first reads use up its waits. With the guess that follows, its loop makes no call or end.
#[test]
fn a_script_does_not_spin_on_a_guess() {
    let cluster = single("--script-time-ms 60000");
    let client = &mut cluster.nodes[0].client();
    client.run("SET start 27");
    let body = "redis.call('SINTER', 'a', 'b') for n = 1, 50 do redis.call('GET', 'k' .. n) end \
                local n, steps = tonumber(redis.call('GET', 'start') or 0), 0 \
                while n ~= 1 do n, steps = n % 2 == 0 and n / 2 or 3 * n + 1, steps + 1 end \
                return steps";
    assert_eq!(eval(client, body, &[], &[]), Reply::Integer(111));
}

/// The plain port retries what an overloaded core refuses, which it knows by these words.
#[test]
fn a_script_that_answers_like_an_overloaded_core_runs_once() {
    let cluster = start(&Options::single());
    let mut client = cluster.nodes[0].client();
    let body = "redis.call('INCR', KEYS[1]) \
                return redis.error_reply('TRYAGAIN server is overloaded: so it says')";
    assert_error(&eval(&mut client, body, &["runs"], &[]), "so it says");
    assert_eq!(client.run("GET runs"), bulk("1"));
}

/// The replies are those of Redis 8.8, but for the last one.
#[test]
fn incrbyfloat_rounds_alone_in_transactions_and_in_scripts() {
    const LONG: &str = "0.012345678901234568";
    let cluster = start(&Options::single());
    let node = &cluster.nodes[0];
    let (mut client, keys) = (node.client(), key_per_shard());
    let rounded = || bulk("0.01234567890123457");
    // A core may follow a configuration a moment after the node has it.
    wait_until("an increment is rounded", || {
        pipeline(&mut client, &[&["DEL", "a"], &["INCRBYFLOAT", "a", LONG]])[1] == rounded()
    });
    for [a, b] in [["{k}a", "{k}b"], [&keys[0], &keys[3]]] {
        let commands: &[&[&str]] = &[
            &["MULTI"],
            &["SET", a, LONG],
            &["INCRBYFLOAT", a, "0"],
            &["INCRBYFLOAT", b, LONG],
            &["EXEC"],
        ];
        let replies = Reply::Array(vec![Reply::OK, rounded(), rounded()]);
        assert_eq!(pipeline(&mut client, commands)[4], replies);
    }
    let body = "return redis.call('INCRBYFLOAT', KEYS[1], tonumber(ARGV[1]))";
    assert_eq!(eval(&mut client, body, &["b"], &[LONG]), rounded());
    assert_error(&client.run("INCRBYFLOAT c -Infinity"), "would produce NaN or Infinity");
    assert_error(&client.run("INCRBYFLOAT c nan"), "not a valid float");
    assert_error(&client.run("INCRBYFLOAT c 1e21"), "at most 21 digits");
}

#[test]
fn a_full_node_runs_the_scripts_that_redis_runs() {
    let cluster = Cluster::start(&Options::single());
    let mut client = cluster.nodes[0].client();
    wait_until("lists work", || client.run("RPUSH waiting 1 2 3") == Reply::Integer(3));
    let job = "x".repeat(1 << 20);
    (0..70).for_each(|_| drop(client.call(&["RPUSH", "backlog", &job]).expect("a reply")));
    assert_eq!(client.run("CONFIG SET maxmemory 64mb"), Reply::OK);
    wait_until("the node is full", || text(&client.run("SET k v")).starts_with("OOM"));
    let moves = "return redis.call('RPOPLPUSH', KEYS[1], KEYS[2])";
    let pops_first = "redis.call('LPUSH', KEYS[2], redis.call('RPOP', KEYS[1])) return 'moved'";
    for (body, want) in [
        (moves.to_owned(), "OOM"),
        (format!("#!lua flags=allow-oom\n{moves:600}"), "3"),
        (format!("#!lua\n{pops_first}"), "OOM"),
        (pops_first.to_owned(), "moved"),
    ] {
        let reply = text(&eval(&mut client, &body, &["waiting", "active"], &[]));
        assert!(reply.starts_with(want), "{body}: {reply}");
    }
    assert_eq!(client.run("LLEN active"), Reply::Integer(2));
}

/// The jobs fill the memory of a core's interpreter, and `unpack` has none left for its results.
#[test]
fn a_script_near_the_memory_of_a_core_moves_all_jobs() {
    let cluster = start(&Options::single());
    let mut client = cluster.nodes[0].client();
    for size in (960..1040).step_by(8) {
        let jobs: Vec<_> = (0..1000).map(|job| format!("{job:0size$}")).collect();
        let push = ["RPUSH", "held"].into_iter().chain(jobs.iter().map(String::as_str));
        assert_eq!(client.call(&push.collect::<Vec<_>>()).unwrap(), Reply::Integer(1000));
        // A script that has needed a thread avoids cores for a moment, so each has its own text.
        let body = format!(
            "local jobs = redis.call('LRANGE', KEYS[1], 0, -1) redis.call('DEL', KEYS[1], KEYS[2]) \
             return redis.call('RPUSH', KEYS[2], unpack(jobs)) -- {size}"
        );
        assert_eq!(
            eval(&mut client, &body, &["held", "ready"], &[]),
            Reply::Integer(1000),
            "{size}"
        );
    }
}

/// Lua makes "too many results to unpack" of the refusal to grow its stack.
#[test]
fn a_script_that_catches_a_lack_of_memory_writes_nothing() {
    let cluster = single("--script-memory=1MiB");
    let mut client = cluster.nodes[0].client();
    let body = format!(
        "{SET_THEN} local s = ('x'):rep(2^20 - 2^16) return {{pcall(unpack, {{}}, 1, 7000)}}"
    );
    assert_error(
        &eval(&mut client, &body, &["k"], &[]),
        "bytes of memory (script_memory); nothing",
    );
    assert_eq!(client.run("GET k"), Reply::Null);
}

#[test]
fn a_sparse_table_neither_ends_a_node_nor_holds_a_core() {
    let cluster = single("--script-time-ms=60000");
    let (mut client, mut other) = (cluster.nodes[0].client(), cluster.nodes[0].client());
    let keys: String = (0..30).map(|power| format!("[2^{power}] = 1, ")).collect();
    let unpack = format!("return {{unpack({{{keys}}}, -2^31)}}");
    assert_error(&eval(&mut client, &unpack, &[], &[]), "too many results to unpack");
    client.send(&["EVAL", &format!("{SET_THEN} table.remove({{{keys}}}, 1)"), "1", "k"]).unwrap();
    wait_until("it is killed", || other.run("SCRIPT KILL") == Reply::OK);
    assert_error(&client.reply().unwrap(), "Script killed by user");
    assert_eq!(client.run("GET k"), Reply::Null);
}
