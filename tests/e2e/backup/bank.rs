//! A bank is backed up while money moves, nodes are killed and shards move.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use coracle_control::Change;
use coracle_engine::Reply;

use super::{json, scratch, single};
use crate::common::client::{Client, words};
use crate::common::{Cluster, Options, alone, wait_until};

const ACCOUNTS: u32 = 24;
const BALANCE: i64 = 1000;

/// Transfers between any accounts. Each also adds a line to a journal, and counts itself.
fn transfer(ports: &[u16], done: &AtomicU64, stop: &AtomicBool) {
    let mut connection = None;
    while !stop.load(Ordering::Relaxed) {
        let port = ports[fastrand::usize(..ports.len())];
        let Some(mut client) = connection.take().or_else(|| Client::connect(port).ok()) else {
            continue;
        };
        let [from, to] = [(); 2].map(|()| format!("account:{}", fastrand::u32(..ACCOUNTS)));
        let amount = fastrand::u32(1..50).to_string();
        let steps: [&[&str]; 6] = [
            &["MULTI"],
            &["DECRBY", &from, &amount],
            &["INCRBY", &to, &amount],
            &["RPUSH", "journal", &amount],
            &["INCR", "transfers"],
            &["EXEC"],
        ];
        if let Ok(replies) = steps.iter().map(|it| client.call(it)).collect::<Result<Vec<_>, _>>() {
            done.fetch_add(matches!(replies[5], Reply::Array(_)).into(), Ordering::SeqCst);
            connection = Some(client);
        }
    }
}

/// Ends the transfers also if the test panics.
pub(super) struct StopOnDrop<'a>(pub(super) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn every_backup_of_a_bank_has_its_total() {
    let _alone = alone();
    let (dir, mut cluster) = (scratch(), Cluster::start(&Options::default()));
    cluster.join(1);
    let accounts: Vec<_> = (0..ACCOUNTS).map(|n| format!("account:{n}")).collect();
    let opening = accounts.iter().map(|it| format!(" {it} {BALANCE}")).collect::<String>();
    assert_eq!(cluster.nodes[0].client().run(&format!("MSET{opening}")), Reply::OK);

    let ports: Vec<_> = cluster.nodes.iter().map(|node| node.ports.plain).collect();
    let (done, stop, mut backups) = (AtomicU64::new(0), AtomicBool::new(false), Vec::new());
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        (0..4).for_each(|_| drop(scope.spawn(|| transfer(&ports, &done, &stop))));
        for round in 0..8 {
            let earlier = done.load(Ordering::SeqCst);
            wait_until("money moves", || done.load(Ordering::SeqCst) > earlier + 20);
            if round == 3 {
                cluster.change(&Change::Add(vec![4]));
            }
            let acknowledged = done.load(Ordering::SeqCst);
            let slow = if round % 2 == 1 { " --rate 20KiB" } else { "" };
            let line = format!("backup create TARGET -o json{slow}");
            let mut command = super::command(&super::endpoints(&cluster), dir.path(), &line);
            let backup = scope.spawn(move || command.output().expect("start coracle"));
            // The slow ones lose their leaders, or the node that they are connected to.
            if round % 2 == 1 {
                wait_until("it has begun", || done.load(Ordering::SeqCst) > acknowledged + 10);
                cluster.nodes[round % 3].kill();
            }
            let output = backup.join().expect("it does not panic");
            assert!(output.status.success(), "round {round}: {}", super::stderr(&output));
            let made: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
            backups.push((made["time"].as_str().expect("a time").to_owned(), acknowledged));
            if round % 2 == 1 {
                cluster.nodes[round % 3].start();
            }
        }
    });
    drop(cluster);

    for (groups, (time, acknowledged)) in (1..).zip(backups) {
        let restored = single(groups);
        json(&restored, dir.path(), &format!("restore TARGET --at {time}"));
        let mut client = restored.nodes[0].client();
        let mut number = |line: &str| words(&client.run(line)).parse::<i64>().expect("a number");
        let total: i64 = accounts.iter().map(|it| number(&format!("GET {it}"))).sum();
        assert_eq!(total, i64::from(ACCOUNTS) * BALANCE, "the backup of {time}");
        let transfers = number("GET transfers");
        assert_eq!(number("LLEN journal"), transfers, "the backup of {time}");
        assert!(transfers >= acknowledged.cast_signed(), "{time} lacks acknowledged transfers");
    }
}
