//! Cuts and views of `KV.BACKUP`, and what can happen to a shard while it is read.

use std::collections::BTreeMap;

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::backup::{Content, Cut, Lost, Pages, ViewHead, Words};
use coracle_engine::testing::addr;
use coracle_engine::{CoreConfig, DiskSpace, Reply, Token};
use coracle_raft::LogIndex;
use coracle_rdb::{Value, payload};

use crate::cross_shard::{A, B, call, cluster_of, multi, shard_of, submit, total};
use crate::moves::checkpoint;
use crate::values::long;

/// Keys with their values as text, and a `~` if they expire.
type Keys = BTreeMap<String, String>;

fn send(cluster: &mut Cluster, commands: &[Words]) -> Vec<Token> {
    let send = |words: &Words| {
        cluster.submit(addr(1, 0), &words.iter().map(Vec::as_slice).collect::<Vec<_>>())
    };
    commands.iter().map(send).collect()
}

fn round(cluster: &mut Cluster, commands: &[Words]) -> Vec<Reply> {
    send(cluster, commands).into_iter().map(|token| cluster.wait(token)).collect()
}

/// A cut, with something between its marks and its seals.
pub(super) fn cut_around(
    cluster: &mut Cluster,
    pause_ms: u64,
    between: impl FnOnce(&mut Cluster),
) -> Result<Vec<ViewHead>, Lost> {
    let cut = Cut::new(cluster.map());
    let marks = round(cluster, &cut.marks(pause_ms));
    between(cluster);
    let seals = round(cluster, &cut.seals(&marks));
    let mut views = cut.views(&marks, &seals).map_err(|(lost, ends)| {
        round(cluster, &ends);
        lost
    })?;
    let answers = round(cluster, &Cut::questions(&views));
    Cut::settle(&mut views, &answers).map(|()| views)
}

fn cut(cluster: &mut Cluster) -> Vec<ViewHead> {
    cut_around(cluster, 1000, |_| {}).unwrap()
}

/// The keys that have changed since the `earlier` views, and the count of the others. Each page is
/// asked for twice, as after a lost reply.
fn read_since(
    cluster: &mut Cluster,
    views: &[ViewHead],
    earlier: &[ViewHead],
) -> Result<(Keys, usize), Lost> {
    let (mut keys, mut unchanged) = (Keys::new(), 0);
    for (shard, view) in views.iter().enumerate() {
        for bucket in &view.buckets {
            let mut pages = Pages::new(view, bucket, earlier.get(shard).map_or(0, |it| it.index));
            loop {
                let first = round(cluster, &[pages.command(0)]).remove(0);
                let mut again = pages.clone();
                let page = pages.take(&first)?;
                let second = round(cluster, &[again.command(0)]).remove(0);
                assert_eq!(again.take(&second)?.entries, page.entries);
                for entry in page.entries.iter().filter(|it| !view.clock.is_past(it.expiry)) {
                    let text = match entry.content {
                        Content::Unchanged => {
                            unchanged += 1;
                            continue;
                        }
                        Content::String(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                        Content::Piece { body, .. } => match payload::decode_body(body, 1 << 20) {
                            Ok(Value::List(elements)) => {
                                String::from_utf8(elements.concat()).unwrap()
                            }
                            other => panic!("{other:?}"),
                        },
                    };
                    let value = keys.entry(String::from_utf8_lossy(entry.key).into()).or_default();
                    *value += &(text + if entry.expiry == 0 { "" } else { "~" });
                }
                if page.is_last {
                    break;
                }
            }
        }
    }
    round(cluster, &views.iter().map(ViewHead::end).collect::<Vec<_>>());
    Ok((keys, unchanged))
}

pub(super) fn read(cluster: &mut Cluster, views: &[ViewHead]) -> Result<Keys, Lost> {
    read_since(cluster, views, &[]).map(|(keys, _)| keys)
}

/// Sets the keys `k0`, `k1`, … to these values.
fn write(cluster: &mut Cluster, values: impl Iterator<Item = String>) -> Keys {
    let keys: Keys = (0..).map(|n| format!("k{n}")).zip(values).collect();
    let set = |(key, value): (&String, &String)| {
        cluster.submit(addr(1, 0), &[b"SET", key.as_bytes(), value.as_bytes()])
    };
    let tokens: Vec<_> = keys.iter().map(set).collect();
    tokens.into_iter().for_each(|token| assert_eq!(cluster.wait(token), Reply::OK));
    keys
}

fn configured(nodes: u32, configure: fn(&mut CoreConfig)) -> Cluster {
    let mut cluster =
        Cluster::with_config(ClusterOptions { nodes, ..Default::default() }, configure);
    cluster.configuration();
    cluster.run(300);
    cluster
}

/// Everything is overwritten, and the log is compacted, before the first value is read from it.
#[test]
fn a_view_keeps_its_values_and_their_segments() {
    let mut cluster = configured(3, |it| (it.value_cache_bytes_max, it.kept_entries_max) = (0, 0));
    let wanted = write(&mut cluster, (0..200).map(long));
    let views = cut(&mut cluster);
    let first_segment = |it: &Cluster| (1..=3).map(|node| it.segments(addr(node, 0)).0.start).max();
    let before = first_segment(&cluster);
    for turn in 1..=6 {
        write(&mut cluster, (0..200).map(|n| long(n + 1000 * turn).repeat(8)));
        checkpoint(&mut cluster);
    }
    assert_eq!(read(&mut cluster, &views), Ok(wanted));
    checkpoint(&mut cluster);
    assert!(first_segment(&cluster) > before, "no segment was to be released");
}

/// No entry has index 0, so only damage gives a key that version. It used to come as unchanged
/// even in a first read, which then began again for ever.
#[test]
fn a_first_read_gives_a_key_of_version_zero() {
    let mut cluster = Cluster::new(ClusterOptions { nodes: 1, ..Default::default() });
    let shard = cluster.core_mut(addr(1, 0)).stray(b"k").unwrap();
    assert_eq!(cluster.core(addr(1, 0)).version_of(shard, b"k"), Some(LogIndex::ZERO));
    cluster.configuration();
    cluster.run(300);
    let views = cut(&mut cluster);
    assert_eq!(read(&mut cluster, &views), Ok(Keys::from([("k".into(), "stray".into())])));
}

#[test]
fn only_what_has_changed_comes_with_its_value() {
    let mut cluster = cluster_of(3, 1);
    write(&mut cluster, (0..50).map(long));
    let earlier = cut(&mut cluster);
    for line in ["SET k1 new", "DEL k2", "PEXPIRE k3 900000", "RPUSH list a b"] {
        call(&mut cluster, 2, line);
    }
    let views = cut(&mut cluster);
    let changed = [("k1", "new".to_owned()), ("k3", long(3) + "~"), ("list", "ab".to_owned())];
    let changed = changed.map(|(key, value)| (key.to_owned(), value)).into();
    assert_eq!(read_since(&mut cluster, &views, &earlier), Ok((changed, 47)));
}

#[test]
fn a_large_collection_comes_in_pieces_as_it_was() {
    let mut cluster = cluster_of(3, 1);
    let elements: Vec<_> = (0..60).map(|n| format!("{n:03}").repeat(8000)).collect();
    elements.iter().for_each(|it| drop(call(&mut cluster, 1, &format!("RPUSH list {it}"))));
    let views = cut(&mut cluster);
    assert_eq!(call(&mut cluster, 1, "LTRIM list 10 20"), "+OK");
    assert!(read(&mut cluster, &views).unwrap() == [("list".into(), elements.concat())].into());
}

#[test]
fn writes_wait_for_the_seal_and_reads_do_not() {
    let mut cluster = cluster_of(3, 1);
    let wanted = write(&mut cluster, ["old".to_owned()].into_iter());
    let mut waiting = None;
    let views = cut_around(&mut cluster, 1000, |cluster| {
        let token = *waiting.insert(cluster.submit(addr(2, 0), &[b"SET", b"k0", b"new"]));
        assert_eq!(call(cluster, 3, "GET k0"), "$old");
        cluster.run(60);
        assert_eq!(cluster.answer(token), None);
    });
    assert_eq!(cluster.wait(waiting.unwrap()), Reply::OK);
    assert_eq!(read(&mut cluster, &views.unwrap()), Ok(wanted));
}

/// The pause ends by its time, and by the limit that keeps commands from timing out.
#[test]
pub(super) fn a_cut_fails_if_a_shard_has_written_before_its_seal() {
    for pause_ms in [50, 3_600_000] {
        let mut cluster = cluster_of(3, 1);
        let write = |cluster: &mut Cluster| assert_eq!(call(cluster, 2, "SET k v"), "+OK");
        let lost = cut_around(&mut cluster, pause_ms, write).expect_err("a torn cut");
        assert!(lost.0.contains("resumed its writes"), "{lost:?}");
        // Nothing was written this time, so the pause was not needed.
        cut_around(&mut cluster, 1, |cluster| cluster.run(100)).unwrap();
    }
}

#[test]
fn a_cut_fails_rather_than_a_write() {
    let mut cluster = configured(3, |it| it.parked_max = 40);
    let flood = |cluster: &mut Cluster| {
        let set = |_| {
            cluster.run(1);
            cluster.submit(addr(1, 0), &[b"SET", b"k", b"v"])
        };
        let tokens: Vec<_> = (0..60).map(set).collect();
        tokens.into_iter().for_each(|token| assert_eq!(cluster.wait(token), Reply::OK));
    };
    assert!(cut_around(&mut cluster, 5000, flood).is_err());
    assert_eq!(total(&cluster, |it| it.refused_overload), 0);
}

/// Clock entries and checks go on during the pause.
#[test]
fn cuts_succeed_while_keys_expire() {
    let mut cluster = cluster_of(3, 1);
    for n in 0..40 {
        call(&mut cluster, 1, &format!("SET e{n} v PX {}", 2500 + 10 * n));
    }
    let mut counts = Vec::new();
    while counts.last() != Some(&0) {
        let views = cut_around(&mut cluster, 1000, |cluster| cluster.run(50)).unwrap();
        counts.push(views.iter().flat_map(|it| &it.buckets).map(|it| it.bytes).sum::<u64>());
    }
    counts.dedup();
    assert!(counts.len() > 3, "no key expired during a cut: {counts:?}");
}

/// The cut comes at every step of a transaction, which edits a list, and makes a key persistent
/// whose time passes during the pause.
#[test]
pub(super) fn a_transaction_is_whole_or_absent() {
    let mut cluster = cluster_of(3, 1);
    let (list, mut outcomes, mut in_doubt) = (format!("{{{B}}}list"), [0; 2], 0);
    for steps in 0..36 {
        for line in ["FLUSHALL".to_owned(), format!("RPUSH {list} x"), format!("SET {B} v PX 600")]
        {
            call(&mut cluster, 1, &line);
        }
        let lines = [format!("SET {A} 1"), format!("PERSIST {B}"), format!("RPUSH {list} y")];
        let all = multi(&cluster, &[], &lines);
        let token = submit(&mut cluster, 1 + steps % 3, all);
        cluster.run(steps.into());
        let views = cut_around(&mut cluster, 1000, |cluster| cluster.run(130)).unwrap();
        in_doubt +=
            views.iter().flat_map(|it| &it.buckets).filter(|it| it.digest().is_none()).count();
        let found = format!("{:?}", read(&mut cluster, &views).unwrap());
        let states = [r#"{"{c}list": "x"}"#, r#"{"b": "1", "c": "v", "{c}list": "xy"}"#];
        let state = states.iter().position(|&it| it == found);
        outcomes[state.unwrap_or_else(|| panic!("a torn transaction at step {steps}: {found}"))] +=
            1;
        cluster.wait(token);
    }
    assert!(in_doubt > 0 && !outcomes.contains(&0), "{in_doubt} in doubt, {outcomes:?}");
}

/// `APPEND` is committed at once, and applied when its old value has been read.
#[test]
fn a_cut_waits_for_a_write_that_waits_for_its_value() {
    let mut cluster = cluster_of(3, 1);
    let mut value = long(1);
    for steps in 0..12 {
        call(&mut cluster, 1, &format!("SET {A} {value}"));
        let leader = cluster.leader(shard_of(&cluster, A)).unwrap();
        let token = cluster.submit(leader, &[b"APPEND", A.as_bytes(), b"x"]);
        value += "x";
        cluster.run(steps);
        let views = cut(&mut cluster);
        assert_eq!(read(&mut cluster, &views).unwrap()[A], value, "step {steps}");
        cluster.wait(token);
    }
}

#[test]
fn a_view_that_has_lost_keys_is_not_served() {
    type Fault = fn(&mut Cluster);
    let cases: [(Fault, &str); 3] = [
        (|it| assert_eq!(call(it, 1, "FLUSHALL"), "+OK"), "flushed"),
        (|it| it.run(6200), "not read for 30 s"),
        (
            |it| {
                let leaders = (0..4).map(|shard| it.leader(shard).unwrap().node.get());
                it.kill(leaders.max().unwrap());
                it.run(600);
            },
            "another leader",
        ),
    ];
    for (happen, cause) in cases {
        let mut cluster = cluster_of(3, 1);
        write(&mut cluster, (0..50).map(long));
        let views = cut(&mut cluster);
        happen(&mut cluster);
        let lost = read(&mut cluster, &views).unwrap_err();
        assert!(lost.0.contains(cause), "{lost:?}");
    }
}

#[test]
fn a_view_lasts_while_it_is_kept() {
    let mut cluster = cluster_of(3, 1);
    let wanted = write(&mut cluster, (0..50).map(long));
    let views = cut(&mut cluster);
    for _ in 0..3 {
        cluster.run(3000);
        round(&mut cluster, &views.iter().map(ViewHead::keep).collect::<Vec<_>>());
    }
    assert_eq!(read(&mut cluster, &views), Ok(wanted));
}

/// The reader stalls while all keys are overwritten, which would need twice their memory.
#[test]
fn views_end_before_memory_or_disk_space_does() {
    let mut cluster = configured(1, |it| it.memory_budget_bytes = 240_000);
    let short = |turn| (0..2000).map(move |n| format!("{turn}.{n}"));
    write(&mut cluster, short(0));
    let views = cut(&mut cluster);
    for count in (100..=2000).step_by(100) {
        write(&mut cluster, short(1).take(count));
        cluster.run(20);
    }
    assert!(read(&mut cluster, &views).is_err());

    for (space, lasts) in [(DiskSpace::Ample, true), (DiskSpace::Low, false)] {
        let mut cluster = configured(3, |it| it.kept_entries_max = 0);
        write(&mut cluster, (0..200).map(long));
        let views = cut(&mut cluster);
        for turn in 1..=3 {
            write(&mut cluster, (0..200).map(|n| long(n + turn).repeat(20)));
        }
        // Until nothing but the views needs the first segment.
        (0..4).for_each(|_| checkpoint(&mut cluster));
        (1..=3).for_each(|node| cluster.set_disk_space(node, space));
        cluster.run(20);
        assert_eq!(read(&mut cluster, &views).is_ok(), lasts, "{space:?}");
    }
}

#[test]
fn bad_steps_are_refused() {
    let mut cluster = cluster_of(1, 1);
    for (line, want) in [
        ("KV.BACKUP NOTHING 0", "syntax error"),
        ("KV.BACKUP OPEN 16384", "out of range slot"),
        ("KV.BACKUP MARK 0", "syntax error"),
        ("KV.BACKUP OPEN 0 1", "syntax error"),
        ("KV.BACKUP READ 0 1 77 0 0 x", "VIEWLOST"),
        ("KV.BACKUP SEAL 0 -1 -1", "VIEWLOST"),
    ] {
        assert!(call(&mut cluster, 1, line).contains(want), "{line}");
    }
}
