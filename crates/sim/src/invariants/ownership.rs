//! Invariant: every bucket is served by one group, on the same core of each of its nodes (Redis
//! Cluster spec, "Key distribution model"). Until there is a configuration, those are the nodes of
//! the first start.

use coracle_engine::{BucketId, ClusterMap, CoreAddr};
use coracle_raft::GroupId;

use super::seen::{Rule, Violation};

pub(crate) const RULE: Rule =
    Rule { name: "one owner per bucket", source: "Redis Cluster spec, \"Key distribution model\"" };

/// Checks that a core's layout, `theirs`, maps buckets to groups as `map` does.
pub(crate) fn check(map: &ClusterMap, theirs: &ClusterMap, at: CoreAddr) -> Result<(), Violation> {
    let broken =
        |text| Err(Violation { invariant: RULE.name, source: RULE.source, at, group: None, text });
    if map.bucket_count() != theirs.bucket_count() {
        let (want, found) = (map.bucket_count(), theirs.bucket_count());
        return broken(format!("it has {found} buckets, others have {want}"));
    }
    for bucket in (0..map.bucket_count()).map(BucketId) {
        let (want, found) = (map.group_of(bucket), theirs.group_of(bucket));
        if want != found {
            let bucket = bucket.0;
            return broken(format!("bucket {bucket} is of {found} there, of {want} elsewhere"));
        }
    }
    Ok(())
}

/// Checks that the layout `map` allows a core to have a replica of a group.
pub(crate) fn check_replica(
    map: &ClusterMap,
    at: CoreAddr,
    group: GroupId,
) -> Result<(), Violation> {
    let known = group <= map.controller()
        && map.replica_at(group, at.node) == at
        && (map.number() > 0 || map.replicas(group).any(|node| node == at.node));
    if known {
        return Ok(());
    }
    Err(RULE.broken(at, group, "the layout gives it no replica".to_owned()))
}

#[cfg(test)]
mod tests {
    use coracle_engine::testing::{addr, map_of};

    use super::super::seen::tests::assert_breaks;
    use super::*;

    #[test]
    fn one_layout_for_all_is_legal() {
        let map = map_of(4, 2, 8, 4);
        for at in map.cores() {
            assert_eq!(check(&map, &map.clone(), at), Ok(()));
            for group in map.groups_on(at) {
                assert_eq!(check_replica(&map, at, group), Ok(()));
            }
        }
    }

    #[test]
    fn another_layout_is_found() {
        let map = map_of(3, 1, 8, 4);
        for theirs in [map_of(3, 1, 8, 2), map_of(3, 1, 4, 4)] {
            assert_breaks(&RULE, check(&map, &theirs, addr(1, 0)));
        }
    }

    #[test]
    fn a_replica_out_of_place_is_found() {
        let map = map_of(4, 2, 8, 4);
        for (at, group) in [(addr(1, 1), 0), (addr(4, 0), 0), (addr(1, 0), 6)] {
            assert_breaks(&RULE, check_replica(&map, at, GroupId::new(group)));
        }
    }
}
