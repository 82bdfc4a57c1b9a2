//! The differences between two configurations in words, for logs and lists of events.

use crate::{Configuration, NodeState, Policy};

impl Configuration {
    /// What has changed since `before`, in short phrases. They quote no text of a user.
    pub fn changes_since(&self, before: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        for (id, node) in &self.nodes {
            let state = match node.state {
                NodeState::Spare => "spare",
                NodeState::Active => "active",
                NodeState::Drained => "drained",
                NodeState::Leaving => "leaving",
            };
            match before.nodes.get(id) {
                None => changes.push(format!("node {id} joined as {state}")),
                Some(old) if old.state != node.state => {
                    changes.push(format!("node {id} is now {state}"));
                }
                Some(old) if old.zone != node.zone => {
                    changes.push(format!("node {id} has another zone"));
                }
                Some(old) if (&old.host, old.plain_port) != (&node.host, node.plain_port) => {
                    changes.push(format!("node {id} has another address"));
                }
                Some(_) => {}
            }
        }
        changes.extend(
            self.removed.difference(&before.removed).map(|id| format!("node {id} is removed")),
        );
        let shards = 0..self.shards.len() as u32;
        let moved = shards.filter(|&shard| before.replicas(shard) != self.replicas(shard)).count();
        let led = self.leaders.iter().zip(&before.leaders).filter(|(new, old)| new != old).count();
        for (count, noun) in [(moved, "shard"), (if moved == 0 { led } else { 0 }, "leader")] {
            let plural = if count == 1 { "" } else { "s" };
            changes.extend((count > 0).then(|| format!("{count} {noun}{plural} to move")));
        }
        if self.level != before.level {
            changes.push(format!("feature level {}", self.level));
        }
        if self.policy != before.policy {
            changes.push(match self.policy {
                Policy::Manual => "policy manual".to_owned(),
                Policy::Auto { timeout_seconds } => format!("policy auto ({timeout_seconds} s)"),
            });
        }
        if self.loading.is_some() != before.loading.is_some() {
            let verb = if self.loading.is_some() { "began" } else { "ended" };
            changes.push(format!("a restore or import {verb}"));
        }
        changes
    }
}
