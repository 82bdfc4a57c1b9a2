//! However long keys and names are, no entry and no request outgrows its bound.

use coracle_driver::testing::Cluster;
use coracle_engine::command::{COMMAND_BYTES_MAX, ENTRY_BYTES_MAX};
use coracle_engine::testing::{StepLimits, addr, set_step_limits, show};
use coracle_raft::Record;

use crate::all_or_nothing::{SPARE, tiny_cluster};
use crate::cross_shard::{assert_nothing_is_left, call, command, eval, multi, run, submit, total};
use crate::large_commands::{push, words};

/// So many keys are within a step by their number, and more than an entry by their bytes.
const COUNT: usize = 160;

fn cluster() -> Cluster {
    let (changed, searched, keys, piece_items, piece_bytes) = (400, 4000, 400, 400, 512);
    set_step_limits(Some(StepLimits { changed, searched, keys, piece_items, piece_bytes }));
    tiny_cluster()
}

/// The longest key of a tiny cluster. All are in one bucket.
fn key(number: usize) -> String {
    format!("{{k}}{number:0125}")
}

/// The segments and the network of this cluster would also take longer entries.
fn assert_bounded(cluster: &mut Cluster) {
    let bytes_max = ENTRY_BYTES_MAX - COMMAND_BYTES_MAX + COMMAND_BYTES_MAX / 512;
    for record in cluster.disk(addr(1, 0)) {
        if let Record::Entry { entry, .. } = record {
            assert!(entry.payload.len() <= bytes_max, "an entry of {}", entry.payload.len());
        }
    }
    assert_nothing_is_left(cluster);
}

fn lines(line: impl Fn(usize) -> String) -> Vec<String> {
    (0..COUNT).map(line).collect()
}

#[test]
fn renames_that_no_entry_holds_are_copies() {
    let mut cluster = cluster();
    (0..COUNT).for_each(|it| push(&mut cluster, &key(it + 1), 150 + it % 7));
    // Each new name is the old one of another list.
    let renames = multi(&cluster, &[], &lines(|it| format!("RENAME {} {}", key(it + 1), key(it))));
    assert_eq!(run(&mut cluster, 1, renames), format!("[{}]", words(COUNT, |_| "+OK".into())));
    let lengths = multi(&cluster, &[], &lines(|it| format!("LLEN {}", key(it))));
    let want = words(COUNT, |it| format!(":{}", 150 + it % 7));
    assert_eq!(run(&mut cluster, 2, lengths), format!("[{want}]"));
    assert_eq!(call(&mut cluster, 2, "DBSIZE"), format!(":{COUNT}"));
    assert_bounded(&mut cluster);
}

#[test]
fn pieces_count_the_keys_of_collections() {
    let mut cluster = cluster();
    for (node, line, want) in [(1, "RPUSH @ a b c", ":3"), (SPARE, "LPOP @", "$a")] {
        let all = multi(&cluster, &[], &lines(|it| line.replace('@', &key(it))));
        assert_eq!(run(&mut cluster, node, all), format!("[{}]", words(COUNT, |_| want.into())));
    }
    assert_bounded(&mut cluster);
}

#[test]
fn a_script_fetches_and_locks_long_keys_in_parts() {
    for node in 1..=SPARE {
        let mut cluster = cluster();
        // The script itself and its fetch fit into an entry, but its locks do not.
        let calls = format!("EXISTS {};GET hits", words(125, key));
        let script = eval(&cluster, &calls, &["hits"], true);
        let script = submit(&mut cluster, node, script);
        let mut increments = Vec::new();
        while cluster.answer(script).is_none() {
            let increment = command(&cluster, "INCR hits");
            increments.push(submit(&mut cluster, 2, increment));
            cluster.step();
        }
        assert!(show(&cluster.wait(script)).starts_with("[:0 $"));
        assert!(increments.into_iter().all(|it| show(&cluster.wait(it)).starts_with(':')));
        assert!(total(&cluster, |it| it.transaction_conflicts) > 0, "it has locked nothing");
        assert_bounded(&mut cluster);
    }
}

#[test]
fn a_pop_blocks_on_more_keys_than_an_entry_holds() {
    let mut cluster = cluster();
    let pop = command(&cluster, &format!("BLPOP {} 0", words(COUNT, key)));
    let pop = submit(&mut cluster, SPARE, pop);
    cluster.run(200);
    push(&mut cluster, &key(77), 1);
    assert_eq!(show(&cluster.wait(pop)), format!("[${} $0]", key(77)));
}

#[test]
fn a_short_command_fetches_long_keys_in_pages() {
    let mut cluster = cluster();
    push(&mut cluster, "list", COUNT);
    let prefix = format!("{{k}}{}", "x".repeat(122));
    call(&mut cluster, 1, &format!("SET {prefix}77 1"));
    assert_eq!(
        call(&mut cluster, SPARE, &format!("SORT list BY {prefix}* DESC LIMIT 0 1")),
        "[$77]"
    );
    assert_eq!(cluster.core(addr(SPARE, 0)).stats().large_commands, 1);
}
