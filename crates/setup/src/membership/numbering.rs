//! The id of a joining node whose settings have none.

use coracle_control::{Configuration, Node};

use crate::config::Config;
use crate::fatal::{Exit, Fatal};

/// How a joining node gets its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Numbering {
    /// The settings have it.
    Given,
    /// The node chooses it: this one if it was never used, otherwise one above all that were.
    Chosen(Option<u32>),
}

impl Numbering {
    pub(super) fn of(config: &Config, preferred_id: Option<u32>) -> Self {
        let is_given = config.is_set("id") || config.join.is_empty();
        if is_given { Self::Given } else { Self::Chosen(preferred_id) }
    }

    /// The id of this node in `cluster`. `disk` is the number of its disk, once it has one.
    ///
    /// A node at the address of a member gets that member's id, so that it is refused unless it
    /// replaces its disk. As a new node, it would hide that replicas are lost.
    pub(super) fn choose(
        self,
        config: &Config,
        cluster: &Configuration,
        disk: Option<u64>,
    ) -> Result<u32, Fatal> {
        let Self::Chosen(preferred) = self else { return Ok(config.id.get()) };
        let (me, lost) = (config.me(), &config.replaces_disk);
        let find = |is_meant: &dyn Fn(&Node) -> bool| {
            cluster.nodes.iter().find(|(_, node)| is_meant(node)).map(|(&id, _)| id)
        };
        let is_here = |node: &Node| {
            node.host.eq_ignore_ascii_case(&me.host) && node.plain_port == me.plain_port
        };
        let known = find(&|node| node.start.is_some_and(|start| Some(start.disk) == disk))
            .or_else(|| find(&|node| node.start.is_some_and(|start| lost.contains(&start.disk))))
            .or_else(|| find(&is_here));
        if let Some(id) = known {
            return Ok(id);
        }
        if !lost.is_empty() {
            return Err(Fatal::new(
                Exit::WrongIdentity,
                "no node of the cluster has had the disk that this one replaces",
                "`replaces_disk` is for a node that has lost its disk",
                "correct `replaces_disk`, or unset it for a new node",
            ));
        }
        let used = || cluster.nodes.keys().chain(&cluster.removed).copied();
        let next = used().max().unwrap_or(0).checked_add(1);
        preferred.filter(|&id| used().all(|other| other != id)).or(next).ok_or_else(|| {
            Fatal::usage("there is no next id", "a node has had the highest one", "set `id` (--id)")
        })
    }
}

#[cfg(test)]
mod tests {
    use coracle_control::Start;

    use super::*;
    use crate::config::test_config;

    #[test]
    fn a_node_keeps_its_id_or_takes_one_that_was_never_used() {
        let node = |plain_port, disk| Node {
            host: "127.0.0.1".to_owned(),
            plain_port,
            start: Some(Start { disk, count: 1, nonce: 0 }),
            ..Node::default()
        };
        let cluster = Configuration {
            nodes: [(1, node(7001, 0xa)), (3, node(7003, 0xc))].into(),
            removed: [5].into(),
            ..Configuration::default()
        };
        let cases = [
            ("new", "--port 7009", None, None, Some(6)),
            ("listed", "--port 7009", Some(2), None, Some(2)),
            ("listed in the place of a member", "--port 7009", Some(3), None, Some(6)),
            ("listed in the place of a removed node", "--port 7009", Some(5), None, Some(6)),
            ("registered before a crash", "--port 7009", Some(2), Some(0xc), Some(3)),
            ("at the address of a member", "--port 7001", None, Some(0xf), Some(1)),
            ("replacing a disk", "--port 7009 --replaces-disk c", None, None, Some(3)),
            ("replacing an unknown disk", "--port 7009 --replaces-disk f", None, None, None),
            ("given", "--port 7001 --id 9", Some(2), None, Some(9)),
        ];
        for (name, flags, preferred, disk, want) in cases {
            let config = test_config(&format!("--data-dir /nowhere --join db {flags}"));
            let id = Numbering::of(&config, preferred).choose(&config, &cluster, disk);
            assert_eq!(id.ok(), want, "{name}");
        }
    }
}
