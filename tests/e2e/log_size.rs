//! The files of a log keep the size that they are meant to have, also when checkpoints would by
//! themselves be further apart than that; and a start reads little of them.

use coracle_engine::Reply;

use crate::common::client::Client;
use crate::common::stored::info;
use crate::common::{Cluster, Options, alone, wait_until};

const VALUE_BYTES: usize = 256 << 10;
/// 25 MiB in use.
const KEYS: usize = 100;
const MAX_BYTES: u64 = 160 << 20;
/// More than twice that.
const WRITES: usize = 1500;
/// Tries: a busy disk may keep a checkpoint waiting, which costs some files more for a while.
const TRIES: usize = 3;

fn log_bytes(client: &mut Client) -> u64 {
    info(client, "coracle_log_bytes")
}

/// Writes for a while; the most that the log has taken meanwhile.
fn most_log_bytes(client: &mut Client) -> u64 {
    let mut most = 0;
    for number in 0..WRITES {
        let (key, value) =
            (format!("k{}", number % KEYS), vec![b'a' + (number % 26) as u8; VALUE_BYTES]);
        let set = client.call(&[&b"SET"[..], key.as_bytes(), &value]).expect("an answer");
        assert_eq!(set, Reply::OK, "writers wait, and are not refused");
        most = most.max(log_bytes(client));
    }
    most
}

/// Checkpoints each 128 MiB, the default, kept the log at two to three times `wal.max_size`.
#[test]
fn the_log_keeps_its_bound() {
    let _alone = alone();
    let flags = ["--wal-max-size", "160MiB"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(&Options { flags, ..Options::single() });
    let mut client = cluster.nodes[0].client();
    let is_kept = |bytes: u64| bytes <= MAX_BYTES * 11 / 10;
    let mut most = Vec::new();
    while most.last().is_none_or(|&bytes| !is_kept(bytes)) {
        assert!(most.len() < TRIES, "{most:?} bytes of log, {MAX_BYTES} wanted");
        most.push(most_log_bytes(&mut client));
        wait_until("the log has its size", || is_kept(log_bytes(&mut client)));
    }
    assert!(most[0] > MAX_BYTES / 2, "{most:?} bytes of log: it was never put to the test");
}

/// Each of these writes takes a block of 4 KiB. Only its record counted towards a checkpoint, so
/// the ageing step of the soak saw a log of three times `wal.max_size`.
#[test]
fn small_writes_keep_the_bound_too() {
    const BOUND: u64 = 96 << 20;
    let _alone = alone();
    let flags = ["--wal-max-size", "96MiB"].map(str::to_owned);
    let cluster = Cluster::start(&Options { flags: flags.to_vec(), ..Options::single() });
    let mut client = cluster.nodes[0].client();
    for number in 1..=2 * BOUND / 4096 {
        assert_eq!(client.run("INCR counter"), Reply::Integer(number as i64));
        if number % 1000 == 0 {
            let bytes = log_bytes(&mut client);
            assert!(bytes <= BOUND * 3 / 2, "{bytes} bytes of log after {number} writes");
        }
    }
    assert!(info(&mut client, "coracle_checkpoints") >= 2);
}

/// A node that is told to stop writes checkpoints: its next start reads little of a long log.
#[test]
fn a_clean_stop_makes_the_next_start_short() {
    let _alone = alone();
    // With so long a log no checkpoint is due by itself.
    let flags = ["--wal-max-size", "2GiB"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start(&Options { flags, ..Options::single() });
    let mut client = cluster.nodes[0].client();
    let value = vec![b'v'; VALUE_BYTES];
    for number in 0..KEYS * 4 {
        let key = format!("k{}", number % KEYS);
        assert_eq!(client.call(&[&b"SET"[..], key.as_bytes(), &value]).unwrap(), Reply::OK);
    }
    let written = (KEYS * 4 * VALUE_BYTES) as u64;
    drop(client);
    // A node does not stop later because of a slow disk: then the next stop has the checkpoints.
    wait_until("a start is short", || {
        assert!(cluster.nodes[0].terminate().success());
        cluster.nodes[0].start();
        cluster.wait_until_ready();
        let log = cluster.nodes[0].log();
        let line = log.lines().rfind(|line| line.contains("log read")).expect("it tells it");
        let read = line.split(" bytes=").nth(1).and_then(|rest| rest.split(' ').next());
        read.and_then(|read| read.parse::<u64>().ok()).expect("a number") < written / 4
    });
    let last = cluster.nodes[0].client().call(&["GET", &format!("k{}", KEYS - 1)]).unwrap();
    assert_eq!(last, Reply::Bulk(value));
}
