//! What the admin port and the web console know of each other. The console is a client of the
//! cluster, so it is not in this crate.

use std::net::IpAddr;
use std::sync::Arc;

use coracle_acl::User;
use coracle_control::Configuration;
use coracle_setup::config::Config;
use hyper::{Request, Response};

use crate::access::Identity;
use crate::shared::{Health, Shared};

/// Answers the requests to the admin port that are not for monitoring.
pub trait Console: Send + Sync {
    /// The file at `path`, if there is one. It must not block: health checks would wait.
    fn file(&self, path: &str) -> Option<Response<String>>;

    /// Answers a request below `/api/`, on a thread that may block.
    fn answer(&self, visit: &Visit) -> Response<String>;
}

/// A request to the console.
#[derive(Debug)]
pub struct Visit {
    /// Its body is never read.
    pub request: Request<()>,
    /// The address that it came from.
    pub from: IpAddr,
    /// It came over TLS.
    pub is_encrypted: bool,
}

/// The node that serves a console. It asks no core for anything.
#[derive(Clone)]
pub struct LocalNode(pub(crate) Arc<Shared>);

/// What a node knows of itself and of its cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The configuration that it follows.
    pub configuration: Arc<Configuration>,
    /// The line of `/health`.
    pub health: &'static str,
    /// The other nodes, and whether it reaches them.
    pub peers: Vec<(u32, bool)>,
    /// The elections that it has won since its start.
    pub elections_won: u64,
    /// The Unix time of the cluster's last backup; 0 if none is known.
    pub last_backup_ms: u64,
}

impl LocalNode {
    /// Its settings.
    pub fn config(&self) -> &Config {
        &self.0.config
    }

    /// Whether a client needs a password.
    pub fn needs_login(&self) -> bool {
        matches!(Identity::first(&self.0.users.current()), Identity::Anonymous)
    }

    /// The user of this name, with the rights that it has now.
    pub fn user(&self, name: &[u8]) -> Option<Arc<User>> {
        self.0.users.current().find(name).cloned()
    }

    /// The configuration that it follows, with the numbers of cores.
    pub fn configuration(&self) -> Arc<Configuration> {
        self.0.layouts.current().configuration().clone()
    }

    /// Reads what the cores have published.
    pub fn observe(&self) -> Observation {
        let sample = self.0.sample();
        Observation {
            configuration: Arc::clone(self.0.layouts.current().configuration()),
            health: Health::of(&sample).line().trim_end(),
            peers: sample.peers.iter().map(|&(id, is_reached)| (id.get(), is_reached)).collect(),
            elections_won: sample.cores.iter().flatten().map(|it| it.stats.elections_won).sum(),
            last_backup_ms: sample.last_backup_ms,
        }
    }
}
