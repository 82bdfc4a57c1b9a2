//! Configurations to begin with, and measures of a change.

use coracle_control::{Change, Configuration, FeatureLevel, Node, Role};

pub(crate) fn node(role: Role, zone: Option<&str>) -> Node {
    Node { host: "db".to_owned(), role, zone: zone.map(str::to_owned), ..Node::default() }
}

/// Nodes from id 1 on. Those after the founders are spares.
pub(crate) fn cluster_of(nodes: &[Node], founders: usize, shards: u32) -> Configuration {
    let mut nodes = (1..).zip(nodes.iter().cloned());
    let first = Configuration::first(nodes.by_ref().take(founders).collect(), 2, 1024, shards);
    let first = Configuration { level: FeatureLevel::NEWEST, ..first };
    nodes.fold(first, |it, (id, node)| after(&it, [Change::Register { id, node, cores: 2 }]))
}

pub(crate) fn cluster(founders: usize, spares: usize, shards: u32) -> Configuration {
    cluster_of(&vec![node(Role::All, None); founders + spares], founders, shards)
}

/// Twelve shards, and a node for each letter, which is its zone; `-` is none.
pub(crate) fn zoned(zones: &str, founders: usize) -> Configuration {
    let node = |zone: char| node(Role::All, Some(&*zone.to_string()).filter(|&it| it != "-"));
    cluster_of(&Vec::from_iter(zones.chars().map(node)), founders, 12)
}

pub(crate) fn after(
    start: &Configuration,
    changes: impl IntoIterator<Item = Change>,
) -> Configuration {
    changes.into_iter().fold(start.clone(), |before, change| {
        before.changed(&change).unwrap_or_else(|error| panic!("{change:?}: {error}"))
    })
}

pub(crate) fn join(set: u32, nodes: &[u32]) -> Change {
    Change::Join([(set, nodes.to_vec())].into())
}

pub(crate) fn replicas(count: usize, recompute: bool) -> Change {
    Change::Replicas { factor: count.try_into().expect("3, 5 or 7"), recompute }
}

/// The node of each replica that has to be created.
pub(crate) fn copies(before: &Configuration, next: &Configuration) -> Vec<u32> {
    let new =
        |shard| next.replicas(shard).iter().filter(move |id| !before.replicas(shard).contains(id));
    (0..next.shards.len() as u32).flat_map(new).copied().collect()
}

/// The difference between the largest and the smallest.
pub(crate) fn spread(counts: impl Iterator<Item = usize> + Clone) -> usize {
    counts.clone().max().unwrap_or(0) - counts.min().unwrap_or(0)
}

pub(crate) fn count(all: &[u32], one: u32) -> usize {
    all.iter().filter(|&&it| it == one).count()
}
