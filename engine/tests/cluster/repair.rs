//! Values that a replica's disk does not give any more, and what becomes of those who need them.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{addr, map_of, show};
use coracle_engine::{CoreAddr, CoreStats, ReadMode, Reply, SlotId, Via};
use coracle_raft::{GroupId, LogIndex};

use crate::checkpoint::{base, full_checkpoint};
use crate::values;
use crate::values::{cluster, long};

/// Keys of the first group.
fn keys() -> impl Iterator<Item = String> {
    let map = map_of(3, 1, 4, 2);
    let here =
        move |key: &String| map.group_of_slot(SlotId::of_key(key.as_bytes())) == GroupId::new(0);
    (0..).map(|n| format!("{{{n}}}")).filter(here)
}

pub(super) fn set(cluster: &mut Cluster, key: &str, value: &str) {
    let at = addr(1, 0);
    assert_eq!(cluster.call(at, &format!("SET {key} {value}")), Reply::OK);
}

/// What a replica itself answers.
pub(super) fn read_at(cluster: &mut Cluster, at: CoreAddr, key: &str) -> String {
    let args: &[&[u8]] = &[b"GET", key.as_bytes()];
    let token = cluster.submit_as(at, Via::Plain, ReadMode::AnyReplica, None, args);
    show(&cluster.wait(token))
}

fn stats(cluster: &Cluster, at: CoreAddr) -> CoreStats {
    cluster.core(at).stats()
}

fn repaired(cluster: &Cluster) -> [u64; 3] {
    [1, 2, 3].map(|node| stats(cluster, addr(node, 0)).values_repaired)
}

pub(super) fn followers(leader: CoreAddr) -> [CoreAddr; 2] {
    let node = leader.node.get();
    [addr(node % 3 + 1, 0), addr((node + 1) % 3 + 1, 0)]
}

/// The value of a damaged record comes from another replica and stands in the log once more; the
/// leader goes on leading.
#[test]
pub(super) fn a_damaged_value_is_fetched_from_another_replica() {
    for seed in 1..=6 {
        let mut cluster = cluster(seed);
        let leader = cluster.leader(0).unwrap();
        let at = if seed % 2 == 0 { leader } else { followers(leader)[0] };
        let key = keys().next().unwrap();
        set(&mut cluster, &key, &long(1));
        cluster.assert_replicas_agree();
        cluster.damage_values(at, long(1).as_bytes());
        let want = format!("${}", long(1));
        assert_eq!(read_at(&mut cluster, at, &key), want, "seed {seed}");
        let seen = stats(&cluster, at);
        assert_eq!((seen.values_damaged, seen.values_repaired, seen.repairs_open), (1, 1, 0));
        assert_eq!((cluster.leader(0), seen.leaderships_shed), (Some(leader), 0), "seed {seed}");
        cluster.run(50);
        let failed = seen.failed_reads;
        assert_eq!(read_at(&mut cluster, at, &key), want, "seed {seed}");
        assert_eq!(stats(&cluster, at).failed_reads, failed, "it is read from its new location");
        let lent: u64 = (1..=3).map(|node| stats(&cluster, addr(node, 0)).values_lent).sum();
        assert_eq!(lent, 1, "seed {seed}: asked for once");
        // The new location is in the log that a restart reads.
        full_checkpoint(&mut cluster, 1 << 20, 2);
        for node in 1..=3 {
            cluster.kill(node);
        }
        for node in 1..=3 {
            cluster.start(node);
        }
        cluster.wait_for_leaders();
        assert_eq!(read_at(&mut cluster, at, &key), want, "seed {seed}");
        assert_eq!(stats(&cluster, at).failed_reads, 0, "seed {seed}");
    }
}

/// What differs from the others is no help to anybody, but the replica that holds it may be the
/// last one with another value (`mix 20 202612220556`).
#[test]
fn a_replica_that_has_diverged_lends_only_what_proves_itself() {
    let options = ClusterOptions { groups: 1, buckets: 4, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |config| {
        (config.value_cache_bytes_max, config.check_interval_ticks) = (0, 40);
    });
    cluster.wait_for_leaders();
    let leader = cluster.leader(0).unwrap();
    // The one that is asked first.
    let [bad, third] = followers(leader);
    set(&mut cluster, "right", &long(1));
    set(&mut cluster, "wrong", &long(2));
    cluster.assert_replicas_agree();
    assert!(cluster.core_mut(bad).corrupt(b"wrong"));
    assert!(cluster.run_until(10_000, |cluster| stats(cluster, bad).diverged == 1));
    cluster.damage_values(leader, long(2).as_bytes());
    assert_eq!(read_at(&mut cluster, leader, "wrong"), format!("${}", long(2)));
    assert_eq!((stats(&cluster, third).values_lent, stats(&cluster, bad).values_lent), (1, 0));
    [leader, third].into_iter().for_each(|at| cluster.damage_values(at, long(1).as_bytes()));
    assert_eq!(read_at(&mut cluster, leader, "right"), format!("${}", long(1)));
    assert_eq!((stats(&cluster, third).values_lent, stats(&cluster, bad).values_lent), (1, 1));
}

/// A bucket that waits for a value goes on with what another replica has told, and that one turns
/// out to differ: the bucket must not stay without the value, nor out of all checkpoints.
#[test]
fn what_a_wrong_replica_told_is_asked_for_again() {
    for seed in 1..=12 {
        let mut cluster = cluster(seed);
        let key = keys().next().unwrap();
        // The leader applies a command first, and the last follower asks it first.
        let bad = cluster.leader(0).unwrap();
        let at = followers(bad)[1];
        set(&mut cluster, &key, &long(1));
        cluster.assert_replicas_agree();
        assert!(cluster.core_mut(bad).corrupt(key.as_bytes()));
        cluster.damage_values(at, long(1).as_bytes());
        let appended = cluster.submit(bad, &[b"APPEND", key.as_bytes(), b"x"]);
        assert_eq!(cluster.wait(appended), Reply::Integer(91), "seed {seed}");
        cluster.run(500);
        let want = format!("${}x", long(1));
        assert_eq!(read_at(&mut cluster, at, &key), want, "seed {seed}");
        full_checkpoint(&mut cluster, 1 << 20, 2);
    }
}

/// Damage on all replicas in different places costs nothing, also where two of three have lost the
/// same value.
#[test]
pub(super) fn damage_on_all_replicas_is_repaired() {
    for seed in 1..=6 {
        let mut cluster = cluster(seed);
        let keys: Vec<String> = keys().take(24).collect();
        for (n, key) in (0..).zip(&keys) {
            set(&mut cluster, key, &long(100 + n));
        }
        cluster.assert_replicas_agree();
        for n in 0..24 {
            let node = n % 3 + 1;
            cluster.damage_values(addr(node, 0), long(100 + n).as_bytes());
            if n >= 12 {
                cluster.damage_values(addr(node % 3 + 1, 0), long(100 + n).as_bytes());
            }
        }
        for node in 1..=3 {
            for (n, key) in (0..).zip(&keys) {
                let want = format!("${}", long(100 + n));
                assert_eq!(read_at(&mut cluster, addr(node, 0), key), want, "{key} at {node}");
            }
        }
        // Two replicas may refuse each other before the third one is asked.
        assert_eq!(repaired(&cluster).iter().sum::<u64>(), 36, "seed {seed}");
        cluster.assert_replicas_agree();
    }
}

/// A lone replica cannot get a damaged value back: what needs it fails, and everything else goes
/// on, in the same bucket too.
#[test]
fn a_lone_replica_goes_on_without_a_damaged_value() {
    let options = ClusterOptions { nodes: 1, groups: 1, buckets: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |config| {
        (config.value_cache_bytes_max, config.computed_bytes_max) = (0, 0);
        config.cache_bytes_max = 0;
    });
    cluster.wait_for_leaders();
    let at = addr(1, 0);
    for key in ["bad", "good"] {
        set(&mut cluster, key, &format!("{key}{}", long(1)));
    }
    cluster.run(200);
    cluster.damage_values(at, b"bad0");
    let script: [(&[&str], &str); 9] = [
        (&["GET", "bad"], "-UNREADABLE"),
        (&["APPEND", "bad", "x"], "-UNCERTAIN"),
        (&["STRLEN", "bad"], ":93"),
        (&["SET", "bad", "no", "NX", "GET"], "-UNCERTAIN"),
        (&["APPEND", "good", "x"], ":95"),
        (&["STRLEN", "bad"], ":93"),
        (&["DBSIZE"], ":2"),
        (&["SET", "bad", "new"], "+OK"),
        (&["APPEND", "bad", "er"], ":5"),
    ];
    for (words, want) in script {
        let args: Vec<_> = words.iter().map(|word| word.as_bytes()).collect();
        let token = cluster.submit(at, &args);
        let reply = show(&cluster.wait(token));
        assert!(reply.starts_with(want), "{words:?}: {reply}");
    }
    assert_eq!(cluster.core(at).stats().values_damaged, 1, "told once");
}

/// Where there is no other replica, the log lets go of a segment with a damaged value in the end.
/// The key stays, and says that it cannot be read, also after a restart, until it is written again.
#[test]
fn a_lone_replica_gives_a_damaged_value_up() {
    let options = ClusterOptions {
        nodes: 1,
        groups: 1,
        buckets: 4,
        segment_bytes: 64 << 10,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::with_config(options, |config| config.value_cache_bytes_max = 0);
    cluster.wait_for_leaders();
    let at = addr(1, 0);
    set(&mut cluster, "bad", &format!("bad{}", long(1)));
    cluster.run(200);
    cluster.damage_values(at, b"bad0");
    let first = cluster.core(at).oldest_value();
    let write = |cluster: &mut Cluster, rounds: u32| {
        for n in 0..rounds {
            set(cluster, &format!("k{}", n % 50), &long(n));
            cluster.checkpoint(1 << 20);
        }
    };
    write(&mut cluster, 1000);
    assert_eq!(cluster.core(at).oldest_value(), first, "its disk may come back");
    cluster.run(15_000);
    write(&mut cluster, 1000);
    assert!(cluster.core(at).oldest_value() > first, "the log keeps its segment");
    for _ in 0..2 {
        let token = cluster.submit(at, &[b"GET", b"bad"]);
        let reply = show(&cluster.wait(token));
        assert!(reply.starts_with("-UNREADABLE"), "{reply}");
        let token = cluster.submit(at, &[b"STRLEN", b"bad"]);
        assert_eq!(show(&cluster.wait(token)), ":93");
        cluster.kill(1);
        cluster.start(1);
        cluster.wait_for_leaders();
    }
    set(&mut cluster, "bad", &long(7));
    let token = cluster.submit(at, &[b"GET", b"bad"]);
    assert_eq!(show(&cluster.wait(token)), format!("${}", long(7)));
}

/// A value that could be read in between is not given up at the next failure, however long ago the
/// first one was.
#[test]
fn a_lone_replica_gives_up_only_what_stays_damaged() {
    let options = ClusterOptions {
        nodes: 1,
        groups: 1,
        buckets: 4,
        segment_bytes: 64 << 10,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::with_config(options, |config| {
        (config.value_cache_bytes_max, config.cache_bytes_max) = (0, 0);
    });
    cluster.wait_for_leaders();
    let (at, value) = (addr(1, 0), format!("bad{}", long(1)));
    set(&mut cluster, "bad", &value);
    cluster.run(200);
    let first = cluster.core(at).oldest_value();
    for _ in 0..2 {
        cluster.damage_values(at, b"bad0");
        for n in 0..500 {
            set(&mut cluster, &format!("k{}", n % 50), &long(n));
            cluster.checkpoint(1 << 20);
        }
        assert_eq!(cluster.core(at).oldest_value(), first);
        assert!(read_at(&mut cluster, at, "bad").starts_with("-UNREADABLE"));
        cluster.mend_values(at);
        assert_eq!(read_at(&mut cluster, at, "bad"), format!("${value}"));
        cluster.run(15_000);
    }
}

/// A bucket whose command needs a damaged value goes on: with the old value while others have it,
/// and with the result of the command, or of a later one, when they have passed it by.
#[test]
pub(super) fn a_bucket_that_waits_for_a_damaged_value_goes_on() {
    for seed in 1..=12 {
        let mut cluster = cluster(seed);
        let leader = cluster.leader(0).unwrap();
        let all = [leader, followers(leader)[0], followers(leader)[1]];
        let at = all[seed as usize % 3];
        let keys: Vec<String> = keys().take(6).collect();
        for (n, key) in (0..).zip(&keys) {
            set(&mut cluster, key, &long(n));
        }
        cluster.assert_replicas_agree();
        for n in 0..6 {
            cluster.damage_values(at, long(n).as_bytes());
        }
        let commands = [
            format!("APPEND {} {}", keys[0], long(50)),
            format!("SETRANGE {} 200 end", keys[1]),
            format!("APPEND {} x", keys[2]),
            format!("APPEND {} y", keys[3]),
            format!("APPEND {} z", keys[2]),
            format!("PEXPIRE {} 10000000", keys[2]),
            format!("DEL {}", keys[3]),
            format!("APPEND {} x", keys[4]),
            format!("SET {} {}", keys[4], long(60)),
            format!("APPEND {} x", keys[4]),
        ];
        let sender = followers(leader)[1];
        let sent = commands.iter().map(|command| {
            let args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
            cluster.submit(sender, &args)
        });
        let sent: Vec<_> = sent.collect();
        for (token, command) in sent.into_iter().zip(&commands) {
            let reply = show(&cluster.wait(token));
            assert!(!reply.starts_with('-'), "seed {seed}, {command}: {reply}");
        }
        cluster.assert_replicas_agree();
        let want = [
            format!("${}{}", long(0), long(50)),
            format!("${}{}end", long(1), "\0".repeat(110)),
            format!("${}xz", long(2)),
            "_".to_owned(),
            format!("${}x", long(60)),
            format!("${}", long(5)),
        ];
        for node in 1..=3 {
            for (key, want) in keys.iter().zip(&want) {
                assert_eq!(read_at(&mut cluster, addr(node, 0), key), *want, "{seed}: {key}");
            }
        }
        assert_eq!(stats(&cluster, at).repairs_open, 0, "seed {seed}");
        full_checkpoint(&mut cluster, 1 << 20, 1);
    }
}

/// The bytes that another replica has are put in where they belong, also if they are those of a
/// version that is far ahead of what this replica has applied.
#[test]
pub(super) fn a_bucket_goes_on_with_what_is_far_ahead() {
    for seed in 1..=8 {
        let mut cluster = cluster(seed);
        let leader = cluster.leader(0).unwrap();
        let at = followers(leader)[0];
        let key = keys().next().unwrap();
        set(&mut cluster, &key, &long(1));
        cluster.assert_replicas_agree();
        cluster.damage_values(at, long(1).as_bytes());
        cluster.isolate(at.node.get());
        let mut want = long(1);
        for n in 0..40 {
            cluster.call(leader, &format!("APPEND {key} {n}"));
            want.push_str(&n.to_string());
        }
        cluster.heal();
        cluster.assert_replicas_agree();
        assert_eq!(read_at(&mut cluster, at, &key), format!("${want}"), "seed {seed}");
        let seen = stats(&cluster, at);
        assert_eq!((seen.values_repaired, seen.repairs_open), (1, 0), "seed {seed}");
        cluster.kill(at.node.get());
        cluster.start(at.node.get());
        cluster.assert_replicas_agree();
        assert_eq!(read_at(&mut cluster, at, &key), format!("${want}"), "seed {seed}");
    }
}

/// A replica that cannot tell is not taken for one that has passed the command by: while nobody
/// has the value, the bucket waits, and it goes on as soon as somebody has it.
#[test]
pub(super) fn a_bucket_waits_while_no_replica_has_the_value() {
    let mut cluster = cluster(3);
    let leader = cluster.leader(0).unwrap();
    let [whole, other] = followers(leader);
    let key = keys().next().unwrap();
    set(&mut cluster, &key, &long(1));
    cluster.assert_replicas_agree();
    for at in [leader, other] {
        cluster.damage_values(at, long(1).as_bytes());
    }
    cluster.kill(whole.node.get());
    let token = cluster.submit(leader, &[b"APPEND", key.as_bytes(), b"x"]);
    let reply = show(&cluster.wait(token));
    assert!(reply.starts_with("-UNCERTAIN") || reply.starts_with("-TRYAGAIN"), "{reply}");
    for at in [leader, other] {
        let seen = stats(&cluster, at);
        assert_eq!(seen.values_repaired, 0, "{at}");
        assert!(seen.repairs_failed > 0, "{at}");
    }
    let other_key = keys().find(|other| {
        map_of(3, 1, 4, 2).bucket_of(SlotId::of_key(other.as_bytes()))
            != map_of(3, 1, 4, 2).bucket_of(SlotId::of_key(key.as_bytes()))
    });
    assert_eq!(cluster.call(leader, &format!("SET {} v", other_key.unwrap())), Reply::OK);
    cluster.start(whole.node.get());
    cluster.assert_replicas_agree();
    for node in 1..=3 {
        assert_eq!(read_at(&mut cluster, addr(node, 0), &key), format!("${}x", long(1)), "{node}");
    }
}

/// A snapshot whose leader cannot read some of its values arrives whole.
#[test]
pub(super) fn a_snapshot_with_damaged_values_arrives() {
    for seed in 1..=6 {
        let mut cluster = cluster(seed);
        let leader = cluster.leader(0).unwrap();
        let victim = followers(leader)[0];
        let keys: Vec<String> = keys().take(30).collect();
        for (n, key) in (0..).zip(&keys) {
            set(&mut cluster, key, &long(n));
        }
        cluster.kill(victim.node.get());
        cluster.run(1500);
        for (n, key) in (0..).zip(&keys) {
            cluster.call(followers(leader)[1], &format!("SET {key} {}", long(500 + n)));
        }
        for _ in 0..4000 {
            if base(&cluster, followers(leader)[1], 0) > LogIndex::new(31)
                && base(&cluster, leader, 0) > LogIndex::new(31)
            {
                break;
            }
            cluster.checkpoint(1 << 20);
            cluster.run(1);
        }
        // Some here, others there.
        for n in 0..30 {
            let at = if n % 2 == 0 { leader } else { followers(leader)[1] };
            if n % 5 < 2 {
                cluster.damage_values(at, long(500 + n).as_bytes());
            }
        }
        cluster.start(victim.node.get());
        cluster.assert_replicas_agree();
        assert!(stats(&cluster, victim).snapshots_installed > 0, "seed {seed}");
        assert!(repaired(&cluster).iter().sum::<u64>() > 0, "seed {seed}");
        for (n, key) in (0..).zip(&keys) {
            assert_eq!(read_at(&mut cluster, victim, key), format!("${}", long(500 + n)));
        }
    }
}

/// A segment with values that cannot be read is emptied all the same, and used again.
#[test]
pub(super) fn a_segment_with_damaged_values_is_emptied() {
    for seed in 1..=4 {
        let mut cluster = cluster(seed);
        for n in 0..20 {
            set(&mut cluster, &format!("once{n}"), &long(1000 + n));
        }
        cluster.assert_replicas_agree();
        for n in 0..20 {
            cluster.damage_values(addr(n % 3 + 1, 0), long(1000 + n).as_bytes());
        }
        for part in 0..10 {
            for n in 0..40 {
                set(&mut cluster, &format!("often{n}"), &long(part * 40 + n));
            }
            full_checkpoint(&mut cluster, 1 << 20, 1);
            for _ in 0..30 {
                cluster.checkpoint(200);
                cluster.run(2);
            }
        }
        for node in 1..=3 {
            let (kept, last) = cluster.segments(addr(node, 0));
            assert!(kept.start > 5, "seed {seed}: node {node} keeps segments {kept:?} of {last}");
            assert!(stats(&cluster, addr(node, 0)).values_repaired > 3, "seed {seed}: {node}");
            for n in 0..20 {
                let want = format!("${}", long(1000 + n));
                assert_eq!(read_at(&mut cluster, addr(node, 0), &format!("once{n}")), want);
            }
        }
        cluster.assert_replicas_agree();
    }
}

/// Of a value that all replicas have lost nobody invents anything. What is beside it goes on, and
/// the next write heals the key.
#[test]
fn a_value_that_all_replicas_have_lost_is_not_invented() {
    let mut cluster = cluster(5);
    let keys: Vec<String> = keys().take(2).collect();
    set(&mut cluster, &keys[0], &long(1));
    set(&mut cluster, &keys[1], &long(2));
    cluster.assert_replicas_agree();
    for node in 1..=3 {
        cluster.damage_values(addr(node, 0), long(1).as_bytes());
    }
    let read = cluster.call(addr(1, 0), &format!("GET {}", keys[0]));
    assert!(matches!(read, Reply::Error(_)), "{read:?}");
    assert_eq!(
        show(&cluster.call(addr(2, 0), &format!("GET {}", keys[1]))),
        format!("${}", long(2))
    );
    set(&mut cluster, &keys[0], &long(3));
    cluster.assert_replicas_agree();
    for node in 1..=3 {
        assert_eq!(read_at(&mut cluster, addr(node, 0), &keys[0]), format!("${}", long(3)));
        cluster.run(500);
        assert_eq!(stats(&cluster, addr(node, 0)).repairs_open, 0);
    }
}

/// Random overwrites and appends, damage everywhere but where a value was damaged already, values
/// moved and nodes restarted meanwhile: every replica has what was written.
#[test]
pub(super) fn random_damage_is_repaired() {
    for seed in 1..=6 {
        let mut cluster = cluster(seed);
        let mut model = values::Model::new();
        let mut seen = 0;
        for part in 0..10 {
            values::write_long(&mut cluster, &mut model, part * 40..part * 40 + 40);
            cluster.assert_replicas_agree();
            for (n, value) in (part..).zip(model.values()) {
                // What was written last; its copies on two replicas are whole.
                let last = &value[value.len() - 90..];
                cluster.damage_values(addr(n % 3 + 1, 0), last.as_bytes());
            }
            full_checkpoint(&mut cluster, 1 << 20, 1);
            let node = part % 3 + 1;
            seen += stats(&cluster, addr(node, 0)).values_repaired;
            cluster.kill(node);
            cluster.start(node);
            cluster.wait_for_leaders();
            for _ in 0..20 {
                cluster.checkpoint(200);
                cluster.run(2);
            }
            values::check(&mut cluster, &model);
        }
        cluster.assert_replicas_agree();
        seen += repaired(&cluster).iter().sum::<u64>();
        assert!(seen > 15, "seed {seed}: {seen}");
    }
}

/// A key gets another value while the old one is being repaired, and that one cannot be read
/// either: who waits for the first must not be given the second.
#[test]
fn repairs_of_two_values_of_one_key_are_not_mixed_up() {
    let mut cluster = cluster(5);
    let leader = cluster.leader(0).unwrap();
    let at = followers(leader)[0];
    let key = keys().next().unwrap();
    let range: &[&[u8]] = &[b"GETRANGE", key.as_bytes(), b"100", b"-1"];
    let get: &[&[u8]] = &[b"GET", key.as_bytes()];
    let read = |cluster: &mut Cluster, args| {
        cluster.submit_as(at, Via::Plain, ReadMode::AnyReplica, None, args)
    };
    for round in 0..300 {
        let (old, new) = (long(round).repeat(9), long(1000 + round));
        set(&mut cluster, &key, &old);
        cluster.assert_replicas_agree();
        cluster.damage_values(at, old.as_bytes());
        let first = read(&mut cluster, range);
        cluster.run(u64::from(round % 12));
        let write = cluster.submit(leader, &[b"SET", key.as_bytes(), new.as_bytes()]);
        for _ in 0..12 {
            cluster.run(1);
            cluster.damage_values(at, new.as_bytes());
        }
        let second = read(&mut cluster, get);
        let first = show(&cluster.wait(first));
        assert!([format!("${}", &old[100..]), "$".to_owned()].contains(&first), "{first}");
        assert_eq!(cluster.wait(write), Reply::OK);
        assert_eq!(show(&cluster.wait(second)), format!("${new}"));
    }
}
