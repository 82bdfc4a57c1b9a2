//! A bank is backed up while money moves, nodes are killed, the power fails and shards move.

use std::io;
use std::path::Path;
use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::{self, Scope, ScopedJoinHandle};

use coracle_control::Change;
use coracle_engine::Reply;

use super::{json, scratch, single};
use crate::common::client::{Client, words};
use crate::common::{Cluster, Node, Options, alone, wait_until};
use crate::containers::durability::{cut_power, mount_again, mount_new};

const ACCOUNTS: u32 = 24;
const BALANCE: i64 = 1000;
const CLIENTS: usize = 4;
/// The counters that a client raises in one pipeline, one after the other.
const STEPS: usize = 6;

/// Clients that move money through any node.
#[derive(Default)]
struct Bank {
    ports: Vec<u16>,
    transfers: AtomicI64,
    pipelines: [AtomicI64; CLIENTS],
    stop: AtomicBool,
}

/// What the clients have been told at some moment.
#[derive(Debug)]
struct Acknowledged {
    transfers: i64,
    pipelines: [i64; CLIENTS],
}

/// Ends the transfers also if the test panics.
pub(super) struct StopOnDrop<'a>(pub(super) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Bank {
    fn open(cluster: &Cluster) -> Self {
        let opening: String = (0..ACCOUNTS).map(|n| format!(" account:{n} {BALANCE}")).collect();
        assert_eq!(cluster.nodes[0].client().run(&format!("MSET{opening}")), Reply::OK);
        let ports = cluster.nodes.iter().map(|node| node.ports.plain).collect();
        Self { ports, ..Self::default() }
    }

    fn start<'a>(&'a self, scope: &'a Scope<'a, '_>) -> StopOnDrop<'a> {
        (0..CLIENTS).for_each(|id| drop(scope.spawn(move || self.work(id))));
        StopOnDrop(&self.stop)
    }

    fn work(&self, id: usize) {
        let mut connection = None;
        while !self.stop.load(Ordering::Relaxed) {
            let port = self.ports[fastrand::usize(..self.ports.len())];
            if let Some(mut client) = connection.take().or_else(|| Client::connect(port).ok())
                && self.transfer(&mut client).and_then(|()| self.count(id, &mut client)).is_ok()
            {
                connection = Some(client);
            }
        }
    }

    /// A transfer between any accounts. It also adds a line to a journal, and counts itself.
    fn transfer(&self, client: &mut Client) -> io::Result<()> {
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
        let replies = steps.iter().map(|it| client.call(it)).collect::<io::Result<Vec<_>>>()?;
        self.transfers.fetch_add(matches!(replies[5], Reply::Array(_)).into(), Ordering::SeqCst);
        Ok(())
    }

    fn count(&self, id: usize, client: &mut Client) -> io::Result<()> {
        let lines: String = (0..STEPS).map(|step| format!("INCR steps:{id}:{step}\r\n")).collect();
        client.send_raw(lines.as_bytes())?;
        let replies = (0..STEPS).map(|_| client.reply()).collect::<io::Result<Vec<_>>>()?;
        let is_done = matches!(replies[STEPS - 1], Reply::Integer(_));
        self.pipelines[id].fetch_add(is_done.into(), Ordering::SeqCst);
        Ok(())
    }

    fn acknowledged(&self) -> Acknowledged {
        let pipelines = self.pipelines.each_ref().map(|it| it.load(Ordering::SeqCst));
        Acknowledged { transfers: self.transfers.load(Ordering::SeqCst), pipelines }
    }

    fn wait_for_transfers(&self, count: i64) {
        let earlier = self.acknowledged().transfers;
        wait_until("money moves", || self.acknowledged().transfers > earlier + count);
    }
}

impl Acknowledged {
    /// No money is lost, no transfer is half done, and no step is taken without the one before.
    fn check(&self, node: &Node, what: &str) {
        let mut client = node.client();
        let mut number = |line: &str| words(&client.run(line)).parse::<i64>().expect("a number");
        let total: i64 = (0..ACCOUNTS).map(|n| number(&format!("GET account:{n}"))).sum();
        assert_eq!(total, i64::from(ACCOUNTS) * BALANCE, "{what}");
        let transfers = number("GET transfers");
        assert_eq!(number("LLEN journal"), transfers, "{what}");
        assert!(transfers >= self.transfers, "{what} lacks acknowledged transfers");
        for (id, &least) in self.pipelines.iter().enumerate() {
            let steps = (0..STEPS).map(|step| number(&format!("INCRBY steps:{id}:{step} 0")));
            let steps: Vec<_> = steps.chain([least]).collect();
            assert!(steps.iter().rev().is_sorted(), "{what} has the steps {steps:?}");
        }
    }
}

fn begin_backup<'a>(
    scope: &'a Scope<'a, '_>,
    cluster: &Cluster,
    target: &Path,
    is_slow: bool,
) -> ScopedJoinHandle<'a, Output> {
    let line =
        format!("backup create TARGET -o json{}", if is_slow { " --rate 20KiB" } else { "" });
    let mut command = super::command(&super::endpoints(cluster), target, &line);
    scope.spawn(move || command.output().expect("start coracle"))
}

/// The time of a backup that succeeds.
fn time_of(backup: ScopedJoinHandle<'_, Output>) -> String {
    let output = backup.join().expect("it does not panic");
    assert!(output.status.success(), "{}", super::stderr(&output));
    let made: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    made["time"].as_str().expect("a time").to_owned()
}

fn check_backups(target: &Path, backups: Vec<(String, Acknowledged)>) {
    for (groups, (time, acknowledged)) in (1..).zip(backups) {
        let restored = single(groups);
        json(&restored, target, &format!("restore TARGET --at {time}"));
        acknowledged.check(&restored.nodes[0], &format!("the backup of {time}"));
    }
}

#[test]
fn every_backup_of_a_bank_has_its_total() {
    let _alone = alone();
    let (dir, mut cluster) = (scratch(), Cluster::start(&Options::default()));
    cluster.join(1);
    let (bank, mut backups) = (Bank::open(&cluster), Vec::new());
    thread::scope(|scope| {
        let _stop = bank.start(scope);
        for round in 0..8 {
            bank.wait_for_transfers(20);
            if round == 3 {
                cluster.change(&Change::Add(vec![4]));
            }
            let (acknowledged, is_slow) = (bank.acknowledged(), round % 2 == 1);
            let backup = begin_backup(scope, &cluster, dir.path(), is_slow);
            // The slow ones lose their leaders, or the node that they are connected to.
            if is_slow {
                bank.wait_for_transfers(10);
                cluster.nodes[round % 3].kill();
            }
            backups.push((time_of(backup), acknowledged));
            if is_slow {
                cluster.nodes[round % 3].start();
            }
        }
    });
    drop(cluster);
    check_backups(dir.path(), backups);
}

/// The kills and the cuts come at any step of the commits in one round.
#[test]
fn five_nodes_of_mixed_cores_keep_a_bank_through_kills_and_power_cuts() {
    const TEST: &str = "five_nodes_of_mixed_cores_keep_a_bank_through_kills_and_power_cuts";
    let _alone = alone();
    let options = Options { cores: 2, groups: 12, ..Options::default() };
    let (dir, mut cluster) = (scratch(), Cluster::prepare(&options));
    let disk = cluster.dir().join("disk").display().to_string();
    let Some(_mount) = mount_new(TEST, &disk) else { return };
    let start = |node: &mut Node| {
        node.set("--data-dir", &format!("{disk}/{}", node.id));
        node.start();
    };
    cluster.nodes.iter_mut().for_each(start);
    cluster.settle();
    for cores in [1, 3] {
        cluster.set_cores(cores);
        let index = cluster.add_node();
        start(&mut cluster.nodes[index]);
        cluster.nodes[index].wait_for_configuration(2);
    }
    cluster.change(&Change::Add(vec![4, 5]));
    cluster.settle();

    let (bank, mut backups) = (Bank::open(&cluster), Vec::new());
    thread::scope(|scope| {
        let _stop = bank.start(scope);
        for victim in 0..5 {
            bank.wait_for_transfers(20);
            let acknowledged = bank.acknowledged();
            let backup = begin_backup(scope, &cluster, dir.path(), victim % 2 == 0);
            bank.wait_for_transfers(fastrand::i64(..10));
            cluster.nodes[victim].kill();
            backups.push((time_of(backup), acknowledged));
            cluster.nodes[victim].start();
            bank.wait_for_transfers(20);

            cut_power(&disk);
            cluster.nodes.iter_mut().for_each(Node::kill);
            mount_again(&disk);
            cluster.nodes.iter_mut().for_each(Node::start);
            cluster.wait_until_ready();
            // The transactions of the cut are still in doubt.
            let acknowledged = bank.acknowledged();
            backups.push((time_of(begin_backup(scope, &cluster, dir.path(), false)), acknowledged));
        }
        bank.wait_for_transfers(20);
    });
    bank.acknowledged().check(&cluster.nodes[4], "the cluster");
    cluster.nodes.iter_mut().for_each(Node::kill);
    check_backups(dir.path(), backups);
}
