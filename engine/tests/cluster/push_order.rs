//! On the plain port, a push waits for the earlier writes of other kinds of its connection.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::addr;
use coracle_engine::{ReadMode, Via};

use crate::blocking::send_all;
use crate::cross_shard::{A, B, C, call, cluster_of, command, multi};
use crate::two_phase::leader_of;

/// The shard of the data is without a leader for a while, and that of the queue is not.
#[test]
pub(super) fn a_push_does_not_overtake_the_data_of_its_job() {
    let writes = [format!("HSET {A} f v"), format!("MSET {A} 1 other 1")];
    let pushes = [
        vec![format!("LPUSH {B} job")],
        vec![format!("ZADD {B} 1 job")],
        vec![format!("XADD {B} * f job")],
        vec![format!("INCR {{{B}}}n"), format!("RPUSH {B} job")],
        vec![format!("INCR {C}"), format!("RPUSH {B} job")],
    ];
    for (write, push) in writes.iter().flat_map(|it| pushes.iter().map(move |push| (it, push))) {
        let mut cluster = cluster_of(3, 1);
        let node = leader_of(&cluster, B);
        assert_ne!(leader_of(&cluster, A), node);
        cluster.pause(leader_of(&cluster, A), true);
        cluster.run(10);
        let push = match &push[..] {
            [line] => command(&cluster, line),
            lines => multi(&cluster, &[], lines),
        };
        let commands = vec![command(&cluster, write), push, command(&cluster, "EXISTS c")];
        let tokens =
            cluster.submit_all(addr(node, 0), Via::Plain, ReadMode::Leader, None, commands);
        cluster.run(50);
        assert_eq!(call(&mut cluster, node, &format!("EXISTS {B}")), ":0", "{write}");
        assert_eq!(cluster.wait(tokens[2]), coracle_engine::Reply::Integer(1));
        assert!(cluster.answer(tokens[0]).is_some());
    }
}

#[test]
fn pipelines_of_jobs_take_few_round_trips() {
    let steps = |cluster: &mut Cluster, lines: &[String]| {
        let tokens = send_all(cluster, 1, &lines.iter().map(String::as_str).collect::<Vec<_>>());
        let is_done = |it: &Cluster| tokens.iter().all(|&token| it.answer(token).is_some());
        (0..).find(|_| cluster.run_until(1, is_done)).unwrap()
    };
    let mut cluster = cluster_of(3, 2);
    let pushes: Vec<_> = (0..100).map(|n| format!("RPUSH queue{} {n}", n % 10)).collect();
    let job = |n| [format!("HSET job{n} f v"), format!("RPUSH jobs {n}")];
    let jobs: Vec<_> = (0..100).flat_map(job).collect();
    assert!(steps(&mut cluster, &pushes) <= 25);
    assert!(steps(&mut cluster, &jobs) <= 70);
    let all: Vec<_> = (0..100).map(|n| format!("${n}")).collect();
    assert_eq!(call(&mut cluster, 1, "LRANGE jobs 0 -1"), format!("[{}]", all.join(" ")));
}
