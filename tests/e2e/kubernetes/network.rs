//! Evaluates the NetworkPolicies, as in a namespace that denies all other traffic.

use serde_json::{Value, json};

use super::CHART;
use super::api_server::ApiServer;
use super::objects::{Objects, has_labels, items};

pub(super) fn check_policies(server: &ApiServer, everything: &Objects) {
    let [node, init, backup] =
        ["StatefulSet", "Job", "CronJob"].map(|it| &everything.pod(it)["metadata"]["labels"]);
    let [web, prometheus, other] = &["web", "prometheus", "other"].map(|it| json!({"app": it}));
    let labelled = &json!({"app-coracle-client": "true"});
    let ports = [6379, 7110, 7111, 7210, 7211, 7301, 26380];
    let open_to = |objects: &Objects, peer: &Value| -> Vec<u64> {
        ports.into_iter().filter(|&port| allows(objects, node, "ingress", peer, port)).collect()
    };
    for own in [node, init, backup] {
        assert_eq!(open_to(everything, own), ports);
        assert!(ports.iter().all(|&port| allows(everything, own, "egress", node, port)));
        let outside = [53, 15012, 443].map(|port| allows(everything, own, "egress", other, port));
        assert_eq!(outside, [true, true, own == backup], "{own}");
    }
    for client in [web, labelled] {
        assert_eq!(open_to(everything, client), [6379, 7110, 7111, 26380]);
    }
    assert_eq!(open_to(everything, prometheus), [7301]);
    assert!(open_to(everything, other).is_empty());
    assert!(allows(everything, node, "ingress", other, 15090));

    for (values, want) in [
        ("{networkPolicy: {enabled: true}}", &[6379, 7110, 7111, 7301][..]),
        ("{networkPolicy: {enabled: true}, cores: 1}", &[6379, 7110, 7301]),
        ("{networkPolicy: {enabled: true}, cores: 1, keepPods: 3}", &[6379, 7110, 7111, 7301]),
        ("{networkPolicy: {enabled: true, allowExternal: false}}", &[7301]),
    ] {
        assert_eq!(open_to(&server.render(CHART, values), other), want, "{values}");
    }
}

/// Whether a policy of `pod` allows a connection with `peer`. Both are given by their labels.
fn allows(objects: &Objects, pod: &Value, direction: &str, peer: &Value, port: u64) -> bool {
    let selects =
        |it: &Value, labels: &Value| has_labels(labels, &it["podSelector"]["matchLabels"]);
    let has_port = |it: &Value| {
        let first = it["port"].as_u64().expect("a number");
        it["protocol"] == "TCP" && (first..=it["endPort"].as_u64().unwrap_or(first)).contains(&port)
    };
    let policies = objects.all("NetworkPolicy").into_iter().map(|it| &it["spec"]);
    policies.filter(|it| selects(it, pod)).flat_map(|it| items(&it[direction])).any(|rule| {
        let (peers, ports) =
            (items(rule.get("from").unwrap_or(&rule["to"])), items(&rule["ports"]));
        (peers.is_empty() || peers.iter().any(|it| selects(it, peer)))
            && (ports.is_empty() || ports.iter().any(has_port))
    })
}
