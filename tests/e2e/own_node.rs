//! What clients get when their own node stops: planned stops, redelivery, and scripts on the next
//! node.

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use coracle_engine::{Reply, SlotId};

use crate::common::client::{Client, text, words};
use crate::common::{Cluster, Node, Options, wait_until};

/// Workers pop on one core, take their time, and record each job over a new connection to another.
fn jobs_lost_in_a_stop(bug: &str) -> usize {
    const JOBS: usize = 5000;
    let mut cluster = Cluster::prepare(&Options { cores: 2, groups: 2, ..Options::single() });
    cluster.nodes[0].start_with(&[("PLANTED_BUG", bug)]);
    cluster.wait_until_ready();
    let node = &mut cluster.nodes[0];
    node.wait_for_configuration(1);
    assert_eq!([b"b", b"a"].map(|key| SlotId::of_key(key).get() / 8192), [0, 1]);
    node.client().run(&format!("RPUSH b{}", " job".repeat(JOBS)));
    let (port, done) = (node.ports.core, &AtomicU32::new(0));
    let work = move |pop: &[&str]| -> std::io::Result<()> {
        let mut pops = Client::connect(port)?;
        loop {
            assert!(words(&pops.call(pop)?).ends_with("job"), "a worker gets no error and no null");
            let popped = Instant::now();
            wait_until("the job is decoded", || popped.elapsed() > Duration::from_millis(100));
            Client::connect(port + 1)?.call(&["RPUSH", "a", "job"])?;
            done.fetch_add(1, Ordering::Relaxed);
        }
    };
    thread::scope(|scope| {
        for pop in [&["BRPOP", "b", "0"][..], &["LPOP", "b"]].repeat(4) {
            scope.spawn(move || work(pop));
        }
        wait_until("all work", || done.load(Ordering::Relaxed) > 20);
        assert!(node.terminate().success());
    });
    node.start();
    cluster.wait_until_ready();
    let len = |key| words(&cluster.nodes[0].client().run(&format!("LLEN {key}"))).parse::<usize>();
    JOBS - len("a").expect("a number") - len("b").expect("a number")
}

#[test]
fn a_planned_stop_loses_no_popped_job() {
    assert_eq!(jobs_lost_in_a_stop(""), 0);
}

#[cfg(feature = "failpoints")]
#[test]
fn stops_find_planted_bugs() {
    assert!(jobs_lost_in_a_stop("each-core-stops-by-itself") > 0);
}

/// The engine's tests have the rules. These are the parts that only a connection knows.
#[test]
fn the_end_of_a_connection_decides_whether_its_element_returns() {
    let flags = ["--redeliver", "other, jobs*"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(&Options { flags, ..Options::single() });
    let mut client = cluster.nodes[0].client();
    let cases: [(&str, &[&str], &[u8]); 7] = [
        ("quit", &["QUIT"], b""),
        ("done", &["SET a 1"], b""),
        ("1-closed", &["PING"], b""),
        ("2-refused", &["SET a 1", "SET a"], b""),
        ("3-in-multi", &["SET a 1", "MULTI"], b""),
        ("4-cut", &["SET a 1"], b"*3\r\n$3\r\nSET"),
        ("5-killed", &["SET a 1"], b""),
    ];
    for (job, lines, rest) in cases {
        let mut worker = cluster.nodes[0].client();
        let id = words(&worker.run("CLIENT ID"));
        client.run(&format!("LPUSH jobs {job}"));
        assert_eq!(words(&worker.run("BRPOP jobs 0")), format!("jobs {job}"));
        lines.iter().for_each(|line| _ = worker.run(line));
        worker.send_raw(rest).expect("sent");
        if job == "5-killed" {
            assert_eq!(client.run(&format!("CLIENT KILL ID {id}")), Reply::Integer(1));
        }
    }
    // The others would have returned first.
    wait_until("the last one is back", || client.run("LPOS jobs 5-killed") != Reply::Null);
    let returned = words(&client.run("SORT jobs ALPHA"));
    assert_eq!(returned, "1-closed 2-refused 3-in-multi 4-cut 5-killed");
}

#[test]
fn a_script_runs_on_all_nodes_and_survives_a_rolling_restart() {
    const ONE: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    let mut cluster = Cluster::start(&Options { cores: 2, ..Options::default() });
    cluster.nodes.iter_mut().for_each(|node| node.wait_for_configuration(1));
    let run = |node: &Node, sha: &str| words(&node.client().run(&format!("EVALSHA {sha} 0")));
    cluster.nodes[0].client().call(&["EVAL", "return 1", "0"]).expect("a reply");
    let mut client = cluster.nodes[1].client();
    let missing = "0".repeat(40);
    let pipeline = format!("EVALSHA {missing} 0\r\nMULTI\r\nEVALSHA {ONE} 0\r\nEXEC\r\nPING\r\n");
    client.send_raw(pipeline.as_bytes()).expect("sent");
    let replies = [(); 5].map(|()| words(&client.reply().expect("a reply")));
    assert!(replies[0].starts_with("NOSCRIPT") && replies[3] == "1", "{replies:?}");
    let exists = cluster.nodes[2].client().run(&format!("SCRIPT EXISTS {missing} {ONE}"));
    assert_eq!(words(&exists), "0 1");
    assert_eq!(client.run("SCRIPT FLUSH"), Reply::OK);
    assert!(cluster.nodes.iter().all(|node| run(node, ONE).starts_with("NOSCRIPT")));

    let load = ["SCRIPT", "LOAD", &format!("return 7 --{}", "x".repeat(500_000))];
    let sha = text(&cluster.nodes[0].client().call(&load).expect("a reply"));
    for at in 0..3 {
        cluster.nodes[at].kill();
        cluster.nodes[at].start();
        cluster.wait_until_ready();
        let mut client = cluster.nodes[at].client();
        wait_until("it has the script", || client.info::<u32>("number_of_cached_scripts") == 1);
    }
    assert!(cluster.nodes.iter().all(|node| run(node, &sha) == "7"));
}
