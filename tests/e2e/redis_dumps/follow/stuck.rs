//! An import or a cut-over that does not get on says why.

use super::super::assert_refused;
use super::{Kind, Move, wait_for_text};
use crate::common::wait_until;

#[test]
fn a_cluster_that_becomes_full_is_named_and_not_opened() {
    let Some(it) = Move::new("a_cluster_that_becomes_full", Kind::Redis8) else { return };
    let mut follower = it.follow("");
    let used: u64 = it.cluster.nodes[0].client().info("used_memory");
    assert_eq!(it.ask(&format!("CONFIG SET maxmemory {}", (used + (8 << 20)).max(64 << 20))), "OK");
    it.script(
        "local job = string.rep('j', 100000)
         for i = 1, 400 do call('RPUSH', 'queue:' .. i % 40, job) end",
    );
    wait_for_text(&mut follower, "is full");
    wait_for_text(&mut follower, "behind again");
    it.pause();
    let mut cut_over = it.start_into("--cutover", "cut-over.log");
    wait_for_text(&mut cut_over, "is full");
    drop(cut_over);
    assert!(it.ask("DBSIZE").starts_with("LOADING"));
    assert_eq!(it.ask("CONFIG SET maxmemory 1gb"), "OK");
    wait_until("there is room", || it.run("--cutover").status.success());
    assert_eq!(it.ask("LLEN queue:0"), "10");
}

/// A paused server sends no pings either, so the silence of its writes says nothing.
#[test]
fn a_server_that_hangs_is_named() {
    let Some(it) = Move::new("a_server_that_hangs", Kind::Redis8) else { return };
    let mut follower = it.follow("");
    let mut client = it.source.client();
    std::thread::scope(|scope| {
        scope.spawn(|| client.call(&["DEBUG", "SLEEP", "12"]));
        wait_for_text(&mut follower, &format!("waiting for 127.0.0.1:{}", it.source.ports.plain));
    });
    assert_refused(&it.run("--cutover"), "takes writes");
    it.cut_over("");
}
