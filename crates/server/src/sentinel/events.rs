//! The events that a Sentinel publishes (Redis, "High availability with Redis Sentinel", "Pubsub
//! messages").

use super::view::{Master, Node, View};

/// A channel, and the text of its message.
pub(super) type Event = (&'static str, String);

pub(super) fn switch(name: &str, old: &Node, new: &Node) -> Event {
    ("+switch-master", format!("{name} {} {}", old.address(), new.address()))
}

/// The events between two confirmed views. Clients ask again on each, so none is published before
/// the answer is ready.
pub(super) fn between(old: &View, new: &View) -> Vec<Event> {
    let mut events = Vec::new();
    let is_fit = |view: &View, node: &Node| {
        view.others.iter().chain([&view.me]).any(|it| it.id == node.id && it.is_fit)
    };
    let is_replica = |view: &View, node: &Node| view.replicas.iter().any(|it| it.id == node.id);
    for (before, Master { name, node: master, epoch, .. }) in old.masters.iter().zip(&new.masters) {
        let has_switched = before.node.address() != master.address();
        if has_switched && !is_fit(new, &before.node) {
            let text = format!("master {name} {}", before.node.address());
            events.extend([("+sdown", text.clone()), ("+odown", text + " #quorum 1/1")]);
        }
        if has_switched {
            events.extend([("+new-epoch", epoch.to_string()), switch(name, &before.node, master)]);
        }
        let text = |it: &Node| {
            format!("slave {} {} @ {name} {}", it.endpoint(), it.address(), master.address())
        };
        let lost = old.replicas.iter().filter(|it| !is_fit(new, it));
        events.extend(lost.map(|it| ("+sdown", text(it))));
        // node-redis does not subscribe to `+switch-master`, and relies on these.
        let added = new.replicas.iter().filter(|it| has_switched || !is_replica(old, it));
        events.extend(added.map(|it| ("+slave", text(it))));
        let back = new.replicas.iter().filter(|it| !is_fit(old, it));
        events.extend(back.map(|it| ("-sdown", text(it))));
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_master_is_a_switch() {
        let steps: [(u32, &[u32], &str); 5] = [
            (1, &[1, 2, 3], ""),
            (1, &[1, 2], "+sdown slave h3:6379 h3 6379 @ mymaster h1 6379"),
            (
                2,
                &[2],
                "+sdown master mymaster h1 6379, +odown master mymaster h1 6379 #quorum 1/1, \
                 +new-epoch 2, +switch-master mymaster h1 6379 h2 6379",
            ),
            (
                2,
                &[2, 3],
                "+slave slave h3:6379 h3 6379 @ mymaster h2 6379, \
                 -sdown slave h3:6379 h3 6379 @ mymaster h2 6379",
            ),
            (
                3,
                &[2, 3],
                "+new-epoch 3, +switch-master mymaster h2 6379 h3 6379, \
                 +slave slave h2:6379 h2 6379 @ mymaster h3 6379",
            ),
        ];
        let mut view = View::example(1, &[1, 2, 3]);
        for (master, fit, want) in steps {
            let old = std::mem::replace(&mut view, View::example(master, fit));
            let events = between(&old, &view).into_iter().map(|it| format!("{} {}", it.0, it.1));
            assert_eq!(events.collect::<Vec<_>>().join(", "), want);
        }
    }
}
