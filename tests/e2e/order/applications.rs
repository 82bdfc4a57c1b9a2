//! Patterns of applications that rely on the order without saying so.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use coracle_engine::Reply;

use super::{check, pipeline, repeat, start};
use crate::common::client::Client;
use crate::common::{Cluster, Options, alone, wait_until};

fn cluster() -> Cluster {
    start(&Options { groups: 12, ..Options::default() })
}

/// Runs `work` on two connections to each node at once, and gives each a number.
fn through_all_nodes(cluster: &Cluster, work: impl Fn(&mut Client, usize) + Sync) {
    thread::scope(|scope| {
        for number in 0..6 {
            let (mut client, work) = (cluster.nodes[number % 3].client(), &work);
            scope.spawn(move || work(&mut client, number));
        }
    });
}

#[test]
fn an_unlock_does_not_pass_its_write() {
    let _alone = alone();
    let cluster = cluster();
    through_all_nodes(&cluster, |client, _| {
        for round in 0..10 {
            while client.run("SET lock 1 NX") == Reply::Null {}
            let balance = pipeline(client, "GET balance")[0].parse().unwrap_or(0) + 1;
            let write = ["SET", "MSET changed 1"][round % 2];
            check(client, &format!("{write} balance {balance}; DEL lock"), "OK; 1");
        }
    });
    check(&mut cluster.nodes[0].client(), "GET balance", "60");
}

#[test]
fn a_read_sees_the_undeclared_write_of_an_earlier_script() {
    let _alone = alone();
    let script = r#"EVAL "redis.call('SET', KEYS[1] .. ':job', 1)" 1"#;
    through_all_nodes(&cluster(), |client, number| {
        for depth in [1, 2, 30] {
            let key = |n| format!("{number}.{depth}.{n}");
            let commands = repeat(depth, |n| format!("{script} {0}; GET {0}:job", key(n)));
            assert_eq!(pipeline(client, &commands), ["_", "1"].repeat(depth));
        }
    });
}

#[test]
fn hot_counters_among_other_keys_are_never_refused() {
    let _alone = alone();
    let cluster = cluster();
    through_all_nodes(&cluster, |client, number| {
        for (round, depth) in [8, 8, 128, 8, 8].into_iter().enumerate() {
            let commands =
                repeat(depth, |n| format!("INCR hot{}; INCR {number}.{round}.{n}", n % 2));
            for reply in pipeline(client, &commands) {
                assert!(reply.parse::<u32>().is_ok(), "{reply}");
            }
        }
    });
    check(&mut cluster.nodes[0].client(), "MGET hot0 hot1", "480 480");
}

#[test]
fn a_crash_deletes_no_job_without_its_result() {
    let _alone = alone();
    for nodes in [1, 3] {
        let mut cluster = start(&Options { nodes, groups: 12, ..Options::default() });
        let done = &AtomicUsize::new(0);
        let cut: Vec<_> = thread::scope(|scope| {
            let clients = (0..24).map(|number| (cluster.nodes[0].client(), number));
            let workers: Vec<_> =
                clients.map(|(it, number)| scope.spawn(move || work(it, number, done))).collect();
            wait_until("jobs are done", || done.load(Ordering::Relaxed) >= 200);
            cluster.nodes[0].kill();
            workers.into_iter().flat_map(|worker| worker.join().expect("no panic")).collect()
        });
        cluster.nodes[0].start();
        cluster.wait_until_ready();
        let client = &mut cluster.nodes[0].client();
        for job in cut {
            wait_until("the keys of interrupted transactions are unlocked", || {
                let reply = client.run(&format!("EXISTS {job} {job}:result"));
                assert_ne!(reply, Reply::Integer(0), "{job} on {nodes} nodes");
                matches!(reply, Reply::Integer(_))
            });
        }
    }
}

/// Stores results and deletes their jobs until the connection ends. Returns the last jobs.
fn work(mut client: Client, number: usize, done: &AtomicUsize) -> Vec<String> {
    let form = ["SET #:result 1\nDEL #\n", "MULTI\nSET #:result 1\nSET #:time 1\nEXEC\nDEL #\n"];
    let mut run = |jobs: &[String], form: &str| {
        let commands: String = jobs.iter().map(|job| form.replace('#', job)).collect();
        client.send_raw(commands.as_bytes()).is_ok()
            && commands.lines().all(|_| !matches!(client.reply(), Err(_) | Ok(Reply::Error(_))))
    };
    let mut last = Vec::new();
    for round in 0.. {
        let jobs = Cluster::keys(&format!("job:{number}:{round}"), [1, 1, 8][number % 3]);
        if !run(&jobs, "SET # 1\n") {
            break;
        }
        last = jobs;
        if !run(&last, form[number % 2]) {
            break;
        }
        done.fetch_add(1, Ordering::Relaxed);
    }
    last
}
