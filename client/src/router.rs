//! Routing of attempts. The cluster connection of `redis` sends commands to their leaders, follows
//! redirections and reconnects.
//!
//! Plain ports take the rest: commands without a key or with keys of several buckets, watches, and
//! retries. The cluster connection sends nothing while it asks for the slots, which takes a timeout
//! if a node is silent.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis::cluster::ClusterClient;
use redis::cluster_async::ClusterConnection;
use redis::cluster_routing::{Route, SlotAddr};
use redis::{ConnectionInfo, IntoConnectionInfo, RedisResult, Value};
use tokio::sync::Notify;

use crate::connection::Connection;
use crate::error::Error;
use crate::layout::Layout;
use crate::lock;
use crate::node::Node;
#[cfg(feature = "tls")]
use crate::tls::Tls;

pub(crate) struct Router {
    /// The addresses that the caller gave; at least one.
    seeds: Vec<Arc<Node>>,
    /// The cluster connection does not take the certificates from the address that it is given.
    #[cfg(feature = "tls")]
    tls: Option<Tls>,
    layout: Mutex<Layout>,
    cluster: Mutex<Option<Arc<ClusterConnection>>>,
    /// Notified after a failure: the layout may be outdated, or the cluster connection gone.
    pub(crate) doubt: Notify,
}

impl Router {
    pub(crate) fn new(addresses: impl IntoIterator<Item: AsRef<str>>) -> Result<Self, Error> {
        Self::of(parse(addresses, "redis://")?)
    }

    /// A router whose connections all use TLS.
    #[cfg(feature = "tls")]
    pub(crate) fn with_tls(
        addresses: impl IntoIterator<Item: AsRef<str>>,
        tls: Tls,
    ) -> Result<Self, Error> {
        tls.validate()?;
        let seeds = parse(addresses, "rediss://")?.into_iter().zip(1..);
        let seeds = seeds.map(|(info, at)| tls.apply(info, at)).collect::<Result<_, _>>()?;
        Ok(Self { tls: Some(tls), ..Self::of(seeds)? })
    }

    fn of(seeds: Vec<ConnectionInfo>) -> Result<Self, Error> {
        if seeds.is_empty() {
            return Err(Error::Invalid("give the address of at least one node".to_owned()));
        }
        Ok(Self {
            seeds: seeds.into_iter().map(Node::new).collect(),
            #[cfg(feature = "tls")]
            tls: None,
            layout: Mutex::default(),
            cluster: Mutex::default(),
            doubt: Notify::new(),
        })
    }

    /// Whether the client has no node to try but these.
    pub(crate) fn knows_only(&self, nodes: &[Arc<Node>]) -> bool {
        let is_listed =
            |node: &Arc<Node>| nodes.iter().any(|it| it.info.addr() == node.info.addr());
        let layout = lock(&self.layout);
        layout.nodes().chain(&self.seeds).all(is_listed)
    }

    /// The connection to the leader of `key`; `None` while there is no cluster connection.
    pub(crate) fn leader(&self, key: &[u8]) -> Option<Connection> {
        let cluster = lock(&self.cluster).clone()?;
        Some(Connection::Leader(cluster, Route::with_key(key, SlotAddr::Master)))
    }

    /// Chooses a plain port. A seed may be the port of a core, so discovered nodes are preferred.
    pub(crate) fn plain(&self) -> Arc<Node> {
        let discovered = healthiest(lock(&self.layout).nodes());
        discovered.or_else(|| healthiest(self.seeds.iter())).expect("there is a seed")
    }

    /// Chooses the node to ask for the layout. A seed's name may resolve to a new node by now.
    pub(crate) fn informant(&self) -> Arc<Node> {
        healthiest(lock(&self.layout).nodes().chain(&self.seeds)).expect("there is a seed")
    }

    /// Updates the layout from the reply to [`Layout::question`]. Returns whether it held one.
    pub(crate) fn learn(&self, replies: &[Value], from: &Node) -> bool {
        let mut layout = lock(&self.layout);
        layout.next(replies, &from.info).map(|next| *layout = next).is_some()
    }

    /// Builds the cluster connection if there is none.
    pub(crate) async fn connect_cluster(&self, timeout: Duration) -> RedisResult<()> {
        if lock(&self.cluster).is_none() {
            // A plain port may refuse `CLUSTER SLOTS`.
            let core = lock(&self.layout).core();
            let info = core.unwrap_or_else(|| self.informant().info.clone());
            let builder = ClusterClient::builder([info.clone()])
                // A hidden retry could report a refusal after an attempt that was executed.
                .retries(0)
                .connection_timeout(timeout)
                .response_timeout(timeout)
                .tcp_settings(info.tcp_settings().clone());
            #[cfg(feature = "tls")]
            let builder = match &self.tls {
                Some(tls) => builder.certs(tls.certificates()),
                None => builder,
            };
            let cluster = builder.build()?.get_async_connection().await?;
            *lock(&self.cluster) = Some(Arc::new(cluster));
        }
        Ok(())
    }

    pub(crate) fn disconnect_cluster(&self) {
        *lock(&self.cluster) = None;
    }

    /// Discards a connection, so that later calls reconnect. Calls in flight on it may still be
    /// answered.
    pub(crate) fn abandon(&self, connection: &Connection) {
        match connection {
            Connection::Leader(old, _) => {
                lock(&self.cluster).take_if(|cluster| Arc::ptr_eq(cluster, old));
            }
            Connection::Plain(node, socket) => node.abandon(socket),
        }
    }
}

/// Parses addresses. `scheme` is for those that have none.
fn parse(
    addresses: impl IntoIterator<Item: AsRef<str>>,
    scheme: &str,
) -> Result<Vec<ConnectionInfo>, Error> {
    let parse = |address: &str, position: usize| {
        let scheme = if address.contains("://") { "" } else { scheme };
        // The address itself may hold a password.
        format!("{scheme}{address}").into_connection_info().map_err(|error| {
            Error::Invalid(format!(
                "address {position} cannot be used ({error}); write host:port or \
                 redis://USER:PASSWORD@host:port, or rediss:// with the feature `tls`"
            ))
        })
    };
    addresses.into_iter().zip(1..).map(|(address, at)| parse(address.as_ref(), at)).collect()
}

/// The node that has never failed, or least recently. While all fail, this is round robin.
fn healthiest<'a>(nodes: impl Iterator<Item = &'a Arc<Node>>) -> Option<Arc<Node>> {
    nodes.min_by_key(|node| node.failed_at()).cloned()
}
