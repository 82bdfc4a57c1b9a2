//! Nodes die, stand still and are replaced, and no call fails or counts twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{self, JoinHandle};

use coracle_client::{Client, Error};
use coracle_control::Change;
use tokio::task::JoinSet;

use crate::common::{Cluster, Node, Options, PATIENCE, alone, wait_until};

/// One key in each of the four shards.
const KEYS: [&str; 4] = ["b", "c", "d", "a"];
const CLIENTS: usize = 8;

/// Clients that increment every key, each key in a task of its own.
struct Counting {
    progress: Arc<Progress>,
    thread: JoinHandle<Result<u64, Error>>,
}

#[derive(Default)]
struct Progress {
    stop: AtomicBool,
    calls: [[AtomicU64; KEYS.len()]; CLIENTS],
}

impl Counting {
    fn start(endpoint: String) -> Self {
        let progress = Arc::<Progress>::default();
        let work = count(endpoint, Arc::clone(&progress));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let thread = thread::spawn(move || runtime.expect("a runtime").block_on(work));
        let counting = Self { progress, thread };
        counting.advance();
        counting
    }

    /// Waits until every task has begun and finished another call.
    fn advance(&self) {
        for calls in self.progress.calls.as_flattened() {
            let before = calls.load(SeqCst);
            wait_until("every client goes on", || calls.load(SeqCst) >= before + 2);
        }
    }

    /// Checks the sums; how many writes were recovered from an unknown outcome.
    fn finish(self) -> u64 {
        self.progress.stop.store(true, SeqCst);
        self.thread.join().expect("the sums are exact").expect("no call fails")
    }
}

async fn count(endpoint: String, progress: Arc<Progress>) -> Result<u64, Error> {
    // It makes no call until the end, and has to find the cluster then.
    let idle = Client::connect([&endpoint]).await?;
    let (mut clients, mut tasks) = (Vec::new(), JoinSet::new());
    for index in 0..CLIENTS {
        clients.push(Client::connect([&endpoint]).await?);
        for (shard, key) in KEYS.into_iter().enumerate() {
            let (client, progress) = (clients[index].with_timeout(PATIENCE), Arc::clone(&progress));
            tasks.spawn(async move {
                let mut sums = Vec::new();
                while !progress.stop.load(SeqCst) {
                    sums.push((key, client.incr(key).await.expect("no call fails")));
                    progress.calls[index][shard].fetch_add(1, SeqCst);
                }
                sums
            });
        }
    }
    let mut sums = tasks.join_all().await.concat();
    sums.sort_unstable();
    for of_key in sums.chunk_by(|a, b| a.0 == b.0) {
        let wrong = of_key.iter().zip(1..).find(|((_, sum), want)| sum != want);
        assert_eq!(wrong, None, "each sum is returned once");
        assert_eq!(idle.get(of_key[0].0).await?, Some(of_key.len()));
    }
    Ok(clients.iter().map(|client| client.stats().recovered_writes).sum())
}

/// The index of the node that says that it leads the shard.
fn leader(cluster: &Cluster, shard: u32) -> usize {
    let mut found = None;
    wait_until("the shard has a leader", || {
        found = cluster.reports().into_iter().find(|at| at.led.iter().any(|it| it.shard == shard));
        found.is_some()
    });
    found.expect("just seen").node as usize - 1
}

/// The leader of each moved shard dies right after the move was ordered, and the next one after it
/// is complete.
#[test]
fn eight_clients_count_exactly_through_ten_kills_and_five_moves() {
    let _alone = alone();
    let shards = KEYS.map(|key| coracle_engine::SlotId::of_key(key.as_bytes()).get() / 4096);
    assert_eq!(shards, [0, 1, 2, 3]);
    let mut cluster = Cluster::start(&Options::default());
    cluster.join(3);
    cluster.change(&Change::Join([(2, vec![4, 5, 6])].into()));
    cluster.settle();
    let counting = Counting::start(cluster.nodes[0].endpoint());
    for shard in [0, 1, 2, 3, 0] {
        let set = 3 - cluster.configuration().shards[shard as usize];
        cluster.change(&Change::Move { shard, set });
        for _ in 0..2 {
            let victim = leader(&cluster, shard);
            cluster.nodes[victim].kill();
            counting.advance();
            cluster.nodes[victim].start();
            cluster.wait_until_ready();
            assert_eq!(cluster.settle().shards[shard as usize], set);
        }
    }
    let recovered = counting.finish();
    assert!(recovered >= 10, "only {recovered} writes had an unknown outcome");
}

#[test]
fn clients_outlive_a_silent_leader_all_original_nodes_and_a_full_restart() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    let silent = leader(&cluster, 0);
    let counting = Counting::start(cluster.nodes[silent].endpoint());
    cluster.join(3);
    cluster.nodes[silent].pause();
    counting.advance();
    cluster.nodes[silent].resume();
    for old in 1..=3 {
        cluster.change(&Change::Replace { old, new: old + 3 });
        cluster.settle();
        cluster.nodes[old as usize - 1].kill();
        counting.advance();
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[3..].iter_mut().for_each(Node::start);
    counting.advance();
    assert!(counting.finish() > 0, "writes were sent to the silent leader");
}
