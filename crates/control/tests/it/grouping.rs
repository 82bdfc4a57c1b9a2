//! Which changes split whole groups.

use coracle_control::Change::{self, Add, Move, Replace, Split};
use coracle_control::{ChangeError, Configuration, Grouping, Node};

use crate::common::{after, cluster, join, replicas};

/// Three founders of two cores, two spares like them, and node 6 with four cores.
fn whole() -> Configuration {
    let large = Change::Register { id: 6, node: Node::default(), cores: 4 };
    Configuration { grouping: Grouping::Whole, ..after(&cluster(3, 2, 64), [large]) }
}

#[test]
fn groups_stay_whole_while_all_shards_are_on_the_same_nodes_like_the_founders() {
    for (changes, want) in [
        (vec![Replace { old: 1, new: 4 }], Grouping::Whole),
        (vec![Move { shard: 3, set: 1 }], Grouping::Whole),
        (vec![Replace { old: 1, new: 6 }], Grouping::Splitting),
        (vec![Add(vec![4])], Grouping::Splitting),
        (vec![Add(vec![4, 5]), replicas(5, true)], Grouping::Splitting),
        (vec![join(2, &[3, 4, 5])], Grouping::Splitting),
        (vec![Split], Grouping::Splitting),
    ] {
        let next = after(&whole(), changes.clone());
        assert_eq!((next.grouping, next.group_count()), (want, 2), "{changes:?}");
    }
}

#[test]
fn the_shards_of_a_core_cannot_have_different_leaders() {
    let pinned = whole().with_leader(0, 1).expect("it has a replica");
    for (shard, node, want) in
        [(1, 2, Grouping::Whole), (2, 1, Grouping::Whole), (2, 2, Grouping::Splitting)]
    {
        assert_eq!(pinned.with_leader(shard, node).expect("it has a replica").grouping, want);
    }
}

#[test]
fn a_split_goes_one_way_and_only_the_cluster_ends_it() {
    let splitting = after(&whole(), [Split]);
    let split = splitting.after_split();
    assert_eq!((split.group_count(), split.group_of(63)), (64, 63));
    for before in [&splitting, &split, &cluster(3, 0, 64)] {
        assert_eq!(before.changed(&Split), Err(ChangeError::AlreadySplit));
    }
    assert!(split.may_follow(&splitting).is_err());
    assert!(Configuration { number: split.number + 1, ..whole() }.may_follow(&split).is_err());
}
