//! The arguments of `coracle ctl join`: sets, whose nodes are named by id or by address.

use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs as _};

use coracle_control::{ChangeError, Node};
use coracle_dial::split_endpoint;
use coracle_setup::fatal::Fatal;

use crate::text::named;

/// Numbers of sets, each with its nodes as they were typed.
#[derive(Debug)]
pub(super) struct Sets(BTreeMap<u32, Vec<String>>);

impl Sets {
    /// Reads `2=4,5,6 3=7,8,9`, or for one set `2 4,5,6`.
    pub(super) fn parse(words: &[String]) -> Result<Self, Fatal> {
        let pairs: Option<Vec<_>> = match words {
            [set, nodes] if !set.contains('=') => Some(vec![(&**set, &**nodes)]),
            _ => words.iter().map(|word| word.split_once('=')).collect(),
        };
        let usage = || {
            let fix = "write the number of each set and its nodes, as in 2=4,5,6; a node is an id \
                       or HOST:PORT";
            Fatal::usage(format!("'{}' is not understood", words.join(" ")), "", fix)
        };
        let mut sets = BTreeMap::new();
        for (set, nodes) in pairs.ok_or_else(usage)? {
            let set = set.trim().parse().map_err(|_| usage())?;
            let nodes: Vec<_> = nodes.split(',').map(|node| node.trim().to_owned()).collect();
            if nodes.iter().any(|node| node.is_empty() || node.contains('=')) {
                return Err(usage());
            }
            if sets.insert(set, nodes).is_some() {
                return Err(Fatal::failed(ChangeError::NamedTwice(set).to_string(), "", ""));
            }
        }
        Ok(Self(sets))
    }

    /// The ids of each set's nodes.
    pub(super) fn ids(
        &self,
        nodes: &BTreeMap<u32, Node>,
    ) -> Result<BTreeMap<u32, Vec<u32>>, Fatal> {
        let id = |name: &String| name.parse().or_else(|_| id_at(name, nodes));
        let ids = |names: &[String]| names.iter().map(id).collect::<Result<_, _>>();
        self.0.iter().map(|(&set, names)| Ok((set, ids(names)?))).collect()
    }
}

/// The one node at `HOST:PORT`, `:PORT` or `HOST`.
fn id_at(address: &str, nodes: &BTreeMap<u32, Node>) -> Result<u32, Fatal> {
    let (host, port) = match split_endpoint(address).filter(|_| address.parse::<IpAddr>().is_err())
    {
        Some((host, port)) => (host, Some(port)),
        None => (address.trim_matches(['[', ']']), None),
    };
    let with_host = |is_meant: &dyn Fn(&str) -> bool| -> Vec<u32> {
        let at_port = nodes.iter().filter(|it| port.is_none_or(|port| it.1.plain_port == port));
        at_port.filter(|it| is_meant(&it.1.host)).map(|it| *it.0).collect()
    };
    let mut found = with_host(&|own| host.is_empty() || own.eq_ignore_ascii_case(host));
    if found.is_empty() && !host.is_empty() {
        let meant = resolve(host);
        found = with_host(&|own| resolve(own).iter().any(|ip| meant.contains(ip)));
    }
    match found[..] {
        [id] => Ok(id),
        [] => Err(Fatal::failed(
            format!("there is no node at {address}"),
            "",
            "name an address that `query` shows, or start the node with --join",
        )),
        _ => Err(Fatal::failed(
            format!("{address} fits {}", named("node", &found)),
            "",
            "write its host and port, or its id",
        )),
    }
}

/// A name that cannot be resolved has no address.
fn resolve(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_named_by_id_or_address() {
        let node =
            |host: &str, plain_port| Node { host: host.into(), plain_port, ..Node::default() };
        let nodes =
            [(1, node("127.0.0.1", 9090)), (2, node("127.0.0.1", 9091)), (3, node("::1", 9091))];
        let nodes = BTreeMap::from(nodes);
        for (line, want) in [
            ("2=1,2 3=3", "{2: [1, 2], 3: [3]}"),
            ("2 1,2,9", "{2: [1, 2, 9]}"),
            ("2 :9090,127.0.0.1:9091,[::1]:9091", "{2: [1, 2, 3]}"),
            ("2=localhost:9090,::1", "{2: [1, 3]}"),
            ("2 :9091", ":9091 fits nodes 2"),
            ("2 127.0.0.1", "127.0.0.1 fits nodes 1"),
            ("2 127.0.0.1:9092", "no node at 127.0.0.1:9092"),
            ("2=1 2=3", "2 is named twice"),
            ("2", "as in 2=4,5,6"),
            ("2 1 2 3", "as in 2=4,5,6"),
            ("2 3=1", "as in 2=4,5,6"),
            ("2=1,,2", "as in 2=4,5,6"),
            ("two=1", "as in 2=4,5,6"),
        ] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            let ids = Sets::parse(&words).and_then(|sets| sets.ids(&nodes));
            let shown = ids.map_or_else(|error| error.to_string(), |ids| format!("{ids:?}"));
            assert!(shown.contains(want), "{line}: {shown}");
        }
    }
}
