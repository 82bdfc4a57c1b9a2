//! Cluster topology: the nodes and their ports, from `KV.CONFIG GET`. `CLUSTER SLOTS` would
//! name only leaders, and none of their plain ports.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use redis::{ConnectionAddr, ConnectionInfo, Pipeline, Value};
use serde::Deserialize;

use crate::node::Node;

/// The part of `KV.CONFIG GET` that a client needs.
#[derive(Deserialize)]
struct Configuration {
    nodes: BTreeMap<u32, Address>,
}

#[derive(Deserialize, PartialEq, Eq, Hash)]
struct Address {
    host: String,
    plain_port: u16,
    core_port: u16,
}

#[derive(Default)]
pub(crate) struct Layout {
    /// The random order spreads clients over the nodes.
    nodes: HashMap<Address, Arc<Node>>,
}

impl Layout {
    pub(crate) fn question() -> Pipeline {
        Pipeline::new().cmd("KV.CONFIG").arg("GET").clone()
    }

    /// Parses the reply to [`Self::question`]. Known nodes keep their connections; new ones get the
    /// login and the TLS settings of `template`.
    pub(crate) fn next(&self, replies: &[Value], template: &ConnectionInfo) -> Option<Self> {
        let [Value::BulkString(json)] = replies else { return None };
        let Configuration { nodes } = serde_json::from_slice(json).ok()?;
        let mut next = Self::default();
        for address in nodes.into_values() {
            let new = || Node::new(address.info(address.plain_port, template));
            let node = self.nodes.get(&address).cloned().unwrap_or_else(new);
            next.nodes.insert(address, node);
        }
        (!next.nodes.is_empty()).then_some(next)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// The port of the first core of the node that has never failed, or least recently.
    pub(crate) fn core(&self) -> Option<ConnectionInfo> {
        let (address, node) = self.nodes.iter().min_by_key(|(_, node)| node.failed_at())?;
        Some(address.info(address.core_port, &node.info))
    }
}

impl Address {
    fn info(&self, number: u16, template: &ConnectionInfo) -> ConnectionInfo {
        let mut addr = template.addr().clone();
        if let ConnectionAddr::TcpTls { host, port, .. } = &mut addr {
            (*host, *port) = (self.host.clone(), number);
        } else {
            addr = ConnectionAddr::Tcp(self.host.clone(), number);
        }
        template.clone().set_addr(addr)
    }
}
