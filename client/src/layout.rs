//! Cluster topology: the nodes and their plain ports, from `KV.CONFIG GET`. `CLUSTER SLOTS` would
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
            let node = self.nodes.get(&address).cloned().unwrap_or_else(|| address.node(template));
            next.nodes.insert(address, node);
        }
        (!next.nodes.is_empty()).then_some(next)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }
}

impl Address {
    fn node(&self, template: &ConnectionInfo) -> Arc<Node> {
        let mut addr = template.addr().clone();
        if let ConnectionAddr::TcpTls { host, port, .. } = &mut addr {
            (*host, *port) = (self.host.clone(), self.plain_port);
        } else {
            addr = ConnectionAddr::Tcp(self.host.clone(), self.plain_port);
        }
        Node::new(template.clone().set_addr(addr))
    }
}
