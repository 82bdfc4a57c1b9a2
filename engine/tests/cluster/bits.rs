//! Commands on bits and on whole values, where a comparison with Redis cannot see them: values on
//! the disk, limits, and clusters with old nodes.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::{self, Command, STRING_BYTES_MAX};
use coracle_engine::testing::{addr, show};
use coracle_engine::{ReadMode, Reply, Via};

fn options() -> ClusterOptions {
    ClusterOptions { groups: 2, buckets: 4, segment_bytes: 4 << 20, ..ClusterOptions::default() }
}

/// Three nodes that keep no value in memory longer than they must.
fn cluster() -> Cluster {
    let mut cluster = Cluster::with_config(options(), |config| {
        (config.value_cache_bytes_max, config.kept_entries_max) = (0, 0);
        config.computed_bytes_max = 0;
    });
    cluster.configuration();
    cluster.run(100);
    cluster
}

fn decode(cluster: &Cluster, line: &str) -> Command {
    let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    command::decode(&args, cluster.wall()).unwrap()
}

/// The replies to a pipeline.
fn run(cluster: &mut Cluster, node: u32, commands: Vec<Command>) -> Vec<Reply> {
    let tokens = cluster.submit_all(addr(node, 0), Via::Plain, ReadMode::Leader, None, commands);
    tokens.into_iter().map(|token| cluster.wait(token)).collect()
}

fn values_read(cluster: &Cluster) -> u64 {
    (1..=3).map(|node| cluster.core(addr(node, 0)).stats().values_read).sum()
}

/// Commands on a value of 100 times `a`, which is 0110 0001, with their replies.
const ON_A_LONG_VALUE: &[(&str, &str)] = &[
    ("GETBIT k 799", ":1"),
    ("BITCOUNT k", ":300"),
    ("BITCOUNT k 2 -7 BIT", ":297"),
    ("BITPOS k 1 99", ":793"),
    ("BITFIELD_RO k GET u8 #99 GET i4 1", "[:97 :-4]"),
    ("SETBIT k 0 1", ":0"),
    ("BITFIELD k INCRBY u8 #99 1 SET u8 #100 7", "[:98 :0]"),
    ("LCS k k LEN", ":100"),
    ("BITOP NOT k k", ":100"),
];

#[test]
fn values_on_the_disk_are_read_first() {
    let mut cluster = cluster();
    for (node, &(line, want)) in (1..=3).cycle().zip(ON_A_LONG_VALUE) {
        for in_transaction in [false, true] {
            cluster.call(addr(1, 0), &format!("SET k {}", "a".repeat(100)));
            cluster.run(30);
            let (before, mut command) = (values_read(&cluster), decode(&cluster, line));
            let mut want = want.to_owned();
            if in_transaction {
                command = command::transaction(&[], &[command], cluster.wall());
                want = format!("[{want}]");
            }
            assert_eq!(show(&run(&mut cluster, node, vec![command])[0]), want, "{line}");
            assert!(values_read(&cluster) > before, "{line}: the value was in memory");
            cluster.run(30);
            cluster.assert_replicas_agree();
        }
    }
}

#[test]
fn a_value_on_the_disk_is_dumped_and_restored() {
    let (mut cluster, value) = (cluster(), "a".repeat(100));
    cluster.call(addr(1, 0), &format!("SET k {value}"));
    cluster.run(30);
    let payload = match cluster.call(addr(2, 0), "DUMP k") {
        Reply::Bulk(payload) => payload,
        other => panic!("{other:?}"),
    };
    assert!(values_read(&cluster) > 0);
    let restore = command::decode(&[b"RESTORE", b"new", b"0", &payload], cluster.wall()).unwrap();
    let commands = vec![restore.clone(), restore, decode(&cluster, "GET new")];
    let replies: Vec<_> = run(&mut cluster, 3, commands).iter().map(show).collect();
    assert_eq!(replies, ["+OK", "-BUSYKEY Target key name already exists.", &format!("${value}")]);
}

#[test]
fn limits_are_named() {
    let (mut cluster, end) = (cluster(), 8 * STRING_BYTES_MAX);
    let too_long = "-ERR string exceeds maximum allowed size";
    for (line, want) in [
        (format!("SETBIT k {end} 1"), too_long),
        (format!("BITFIELD k SET u8 0 1 SET u2 {} 1", end - 1), too_long),
        ("EXISTS k".to_owned(), ":0"),
        (format!("GETBIT k {}", u32::MAX), ":0"),
        ("GETBIT k 4294967296".to_owned(), "-ERR bit offset is not an integer or out of range"),
        ("SETRANGE k 8192 x".to_owned(), ":8193"),
        ("LCS k k".to_owned(), "-ERR values of 8193 and 8193 bytes are too long for LCS"),
    ] {
        let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let reply = command::decode(&args, cluster.wall())
            .map_or_else(|refusal| refusal, |it| run(&mut cluster, 1, vec![it]).remove(0));
        assert!(show(&reply).starts_with(want), "{line}: {reply:?}");
    }
}

/// A new cluster serves `SET` a moment before it has its configuration.
#[test]
fn new_operations_wait_for_the_first_configuration() {
    let mut cluster = Cluster::new(options());
    let commands = ["SETBIT k 1 1", "GET k"].map(|line| decode(&cluster, line)).to_vec();
    let replies: Vec<_> = run(&mut cluster, 1, commands).iter().map(show).collect();
    assert_eq!(replies, [":0", "$@"]);
}
