//! Changes of a running cluster, by `KV.CONFIG` and `KV.STATUS` alone.

use std::time::Instant;

use coracle_control::{Change, Configuration, CoreReport, Grouping};
use coracle_dial::configuration::without_starts;
use coracle_engine::Reply;

use super::client::{Client, text};
use super::{Cluster, Node, PATIENCE, wait_until};

fn json(port: u16, args: &[&str]) -> Option<Vec<u8>> {
    match Client::connect(port).ok()?.call(args).ok()? {
        Reply::Bulk(json) => Some(json),
        _ => None,
    }
}

impl Node {
    /// The configuration that it follows; the empty one if it does not answer.
    pub fn configuration(&self) -> Configuration {
        let json = json(self.ports.plain, &["KV.CONFIG", "GET"]);
        json.map(|json| Configuration::decode(&json).expect("valid")).unwrap_or_default()
    }

    /// Waits until it follows this configuration or a later one.
    pub fn wait_for_configuration(&mut self, number: u64) {
        wait_until(&format!("node {} follows configuration {number}", self.id), || {
            assert!(self.is_running(), "node {} ended:\n{}", self.id, self.log());
            self.configuration().number >= number
        });
    }
}

impl Cluster {
    /// Restarts a sole founder with the setting that `ctl` asks for before it grows the cluster.
    pub fn forbid_founding(&mut self) {
        assert!(self.nodes[0].terminate().success());
        self.nodes[0].set("--allow-founding", "false");
        self.nodes[0].start();
        self.wait_until_ready();
    }

    /// Starts new nodes at once, and waits until they are spares.
    pub fn join(&mut self, count: usize) {
        let new: Vec<_> = (0..count).map(|_| self.add_node()).collect();
        new.iter().for_each(|&index| self.nodes[index].start());
        new.iter().for_each(|&index| self.nodes[index].wait_for_configuration(2));
    }

    /// The newest configuration that any node follows, once there is one.
    pub fn configuration(&self) -> Configuration {
        let mut newest = None;
        wait_until("there is a configuration", || {
            let all = self.nodes.iter().map(Node::configuration);
            newest = all.filter(|it| it.number > 0).max_by_key(|it| it.number);
            newest.is_some()
        });
        newest.expect("just seen")
    }

    /// Stores the configuration that follows a change, and waits until a node follows it.
    pub fn change(&self, change: &Change) {
        let mut nodes = self.nodes.iter().cycle();
        wait_until("the change is stored", || {
            let next = self.configuration().changed(change).expect("a possible change");
            let mut stored = None;
            // The outcome of a SET may be unknown, so what counts is what can be read.
            wait_until("the controller answers", || {
                let port = nodes.next().expect("endless").ports.plain;
                let set =
                    |mut client: Client| client.call(&[b"KV.CONFIG", &b"SET"[..], &next.encode()]);
                if let Ok(reply) = Client::connect(port).and_then(set) {
                    assert!(!text(&reply).starts_with("ERR"), "{reply:?}");
                }
                stored = json(port, &["KV.CONFIG", "GET", &next.number.to_string()]);
                stored.is_some()
            });
            wait_until("a node follows it", || self.configuration().number >= next.number);
            let stored = Configuration::decode(&stored.expect("just seen")).expect("valid");
            without_starts(&stored) == without_starts(&next)
        });
    }

    /// The reports of all cores that answer.
    pub fn reports(&self) -> Vec<CoreReport> {
        let ports = |node: &Node| node.ports.core..node.ports.peer;
        let all = self.nodes.iter().flat_map(ports).filter_map(|port| json(port, &["KV.STATUS"]));
        all.map(|json| serde_json::from_slice(&json).expect("a report")).collect()
    }

    /// Waits until each group has the members of the newest configuration, and no running node has
    /// any other replica. Returns that configuration.
    pub fn settle(&self) -> Configuration {
        let began = Instant::now();
        loop {
            let (wanted, reports) = (self.configuration(), self.reports());
            let controller = wanted.shards.len() as u32;
            let members = |shard| {
                if shard == controller { &wanted.controllers } else { wanted.replicas(shard) }
            };
            let is_placed = |shard| {
                let mut led = reports.iter().flat_map(|report| &report.led);
                led.any(|it| it.shard == shard && !it.is_moving && it.voters == members(shard))
            };
            let is_tidy = |report: &CoreReport| {
                report.configuration == wanted.number
                    && report.filling.is_empty()
                    && report.replicas.iter().all(|&shard| members(shard).contains(&report.node))
            };
            if wanted.leaving().count() == 0
                && wanted.grouping != Grouping::Splitting
                && (0..wanted.group_count()).chain([controller]).all(is_placed)
                && reports.iter().all(is_tidy)
            {
                return wanted;
            }
            assert!(began.elapsed() < 2 * PATIENCE, "not settled: {wanted:?}\n{reports:?}");
            std::thread::sleep(5 * super::POLL);
        }
    }
}
