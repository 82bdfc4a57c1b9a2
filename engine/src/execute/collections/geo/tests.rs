//! Edge cases of geo indexes. `area` tests that a search misses nothing.

use crate::command::decode;
use crate::execute::collections::tests::Shard;
use crate::{Reply, WallMillis};

fn list(members: &[&str]) -> Reply {
    Reply::Array(members.iter().map(|it| Reply::Bulk(it.as_bytes().into())).collect())
}

/// The example of Redis's documentation.
#[test]
fn scores_hashes_and_distances_are_those_of_redis() {
    let mut shard = Shard::new();
    shard.run("geoadd g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania");
    assert_eq!(shard.call(&["zscore", "g", "Palermo"]), Reply::Double(3_479_099_956_230_698.0));
    assert_eq!(shard.call(&["geohash", "g", "Palermo"]), list(&["sqc8b49rny0"]));
    let distance = shard.call(&["geodist", "g", "Palermo", "Catania"]);
    assert_eq!(distance, Reply::Bulk(b"166274.1516".into()));
}

#[test]
fn searches_cross_the_date_line_and_the_poles() {
    let mut shard = Shard::new();
    shard.run("geoadd g 179.99 0 w 180 0 on -179.98 0 e 0 85 near 179 85.05112878 beyond");
    let cases: [(_, &[_]); 4] = [
        ("fromlonlat -179.999 0 byradius 5 km asc", &["on", "w", "e"]),
        ("frommember e bybox 5 1 km desc", &["on", "e"]),
        ("frommember near byradius 1200 km asc", &["near", "beyond"]),
        ("frommember near bybox inf inf m count 2", &["near", "beyond"]),
    ];
    for (options, want) in cases {
        let args: Vec<_> = ["geosearch", "g"].into_iter().chain(options.split(' ')).collect();
        assert_eq!(shard.call(&args), list(want), "{options}");
    }
}

/// Seed 1428955259 of the comparison with Redis: only the last `FROMMEMBER` was looked up.
#[test]
fn every_member_that_is_named_as_the_center_must_exist() {
    let mut shard = Shard::new();
    shard.run("geoadd g 0 0 a 90 0 bb");
    let missing = Reply::error("ERR could not decode requested zset member");
    for (start, [first, last], want) in [
        ("geosearch g", ["a", "a"], list(&["a"])),
        ("geosearch g", ["a", "bb"], list(&["bb"])),
        ("geosearch g", ["none", "a"], missing.clone()),
        ("geosearch g", ["a", ""], missing.clone()),
        ("geosearch empty", ["none", "a"], list(&[])),
        ("geosearchstore {g}to g", ["none", "a"], missing),
        ("geosearchstore {g}to g", ["bb", "a"], Reply::Integer(1)),
    ] {
        let line = format!("{start} frommember {first} byradius 1 km frommember {last}");
        assert_eq!(shard.call(&line.split(' ').collect::<Vec<_>>()), want, "{line}");
    }
}

/// Seed 9107 of the comparison with Redis found the name in lower case.
#[test]
fn a_search_without_a_center_is_refused_under_the_name_that_was_sent() {
    let args: Vec<_> = "GeoSearch g BYBOX 1 1 m ASC".split(' ').map(str::as_bytes).collect();
    let want = "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for GeoSearch";
    assert_eq!(decode(&args, WallMillis(0)).err(), Some(Reply::error(want)));
}

#[test]
fn any_score_may_be_the_center() {
    let mut shard = Shard::new();
    shard.run("zadd g -inf a -1 b 0.5 c 1e19 d inf e");
    for member in ["a", "b", "c", "d", "e"] {
        for line in ["geohash g M", "geodist g a M", "georadiusbymember g M 0 m storedist d"] {
            assert!(!shard.run(&line.replace('M', member)).starts_with('-'), "{line} {member}");
        }
    }
}
