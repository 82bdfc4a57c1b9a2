//! What the values of docs/operations/chart-values.md make of the objects.

use serde_json::{Value, json};

use super::api_server::ApiServer;
use super::objects::{Objects, has_labels, items, named, template, text};
use super::{CHART, read};

pub(super) fn check_labels(everything: &Objects) {
    let common = json!({"cost-center": "20270101", "audited": "true"});
    for object in &everything.0 {
        let pod = template(object).map(|it| (it, "payments"));
        for (it, team) in pod.into_iter().chain([(object, "all")]) {
            let labels = &it["metadata"]["labels"];
            assert!(has_labels(labels, &common), "{labels}");
            assert_eq!([&labels["team"], &labels["app.kubernetes.io/name"]], [team, "coracle"]);
            assert_eq!(it["metadata"]["annotations"]["example.com/ticket"], "7");
        }
    }
}

pub(super) fn check_pods(everything: &Objects) {
    for kind in ["StatefulSet", "Job", "CronJob", "DaemonSet"] {
        let spec = &everything.pod(kind)["spec"];
        assert_eq!(spec["imagePullSecrets"], json!([{"name": "pull"}, {"name": "shared"}]));
        assert!(spec["affinity"]["nodeAffinity"].is_object(), "{kind}");
        let anti = &spec["affinity"]["podAntiAffinity"];
        let terms = items(&anti["preferredDuringSchedulingIgnoredDuringExecution"]);
        assert_eq!(terms.len(), if kind == "StatefulSet" { 2 } else { 0 }, "{kind}");
        let user = everything.container(kind)["securityContext"]["runAsUser"].as_u64();
        assert_eq!(user, (kind != "DaemonSet").then_some(1_000_680_000), "{kind}");
    }
    let spread = &everything.pod("StatefulSet")["spec"]["topologySpreadConstraints"][0];
    assert_eq!(spread["labelSelector"], everything.only("StatefulSet")["spec"]["selector"]);
    let backup = everything.container("CronJob");
    assert_eq!(named(&backup["env"], &json!("AWS_CA_BUNDLE"))["value"], "/s3/ca.crt");
    assert_eq!(named(&backup["volumeMounts"], &json!("s3-ca"))["mountPath"], "/s3");
}

pub(super) fn check_monitoring(server: &ApiServer, everything: &Objects) {
    let [monitor, rule] = ["ServiceMonitor", "PrometheusRule"].map(|it| everything.only(it));
    assert_eq!([monitor, rule].map(|it| &it["metadata"]["labels"]["release"]), ["monitoring"; 2]);
    let endpoint = &monitor["spec"]["endpoints"][0];
    let mut scraped = everything.all("Service");
    scraped.retain(|it| {
        has_labels(&it["metadata"]["labels"], &monitor["spec"]["selector"]["matchLabels"])
            && items(&it["spec"]["ports"]).iter().any(|port| port["name"] == endpoint["port"])
    });
    assert_eq!(scraped.len(), 1, "each node is scraped once");
    assert_eq!(scraped[0]["spec"]["publishNotReadyAddresses"], true);
    assert_eq!([&endpoint["scheme"], &endpoint["interval"]], ["https", "15s"]);
    let tls = json!({
        "ca": {"secret": {"name": "certificates", "key": "ca.crt"}},
        "serverName": "app-coracle-11.app-coracle-nodes.shop.svc.cluster.example",
    });
    assert_eq!(endpoint["tlsConfig"], tls);
    assert_eq!(endpoint["relabelings"][0]["replacement"], "coracle/shop/app-coracle");
    assert_eq!(endpoint["relabelings"][2]["targetLabel"], "stage");

    let head = "apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\nmetadata: {name: a}";
    let alerts = read("deploy/alerts.yml").replace('\n', "\n  ");
    let want = server.validate(&format!("{head}\nspec:\n  {alerts}"));
    let [groups @ .., job, extra] = items(&rule["spec"]["groups"]) else { panic!("{rule}") };
    assert_eq!(job["rules"][0]["expr"], r#"absent(up{job="coracle/shop/app-coracle"})"#);
    assert_eq!(groups, items(&want.only("PrometheusRule")["spec"]["groups"]));
    assert_eq!(extra["rules"][0]["alert"], "NoNodes");
}

pub(super) fn check_images(server: &ApiServer) {
    let digest = format!("sha256:{}", "a".repeat(64));
    for (image, want) in [
        (json!({"tag": 20_270_101}), "coracle:20270101"),
        (json!({"tag": 0.5}), "coracle:0.5"),
        (json!({"tag": 0}), "coracle:0"),
        (json!({"tag": "1.10"}), "coracle:1.10"),
        (json!({"tag": 1, "digest": digest}), &format!("coracle@{digest}")),
    ] {
        let objects = server.render(CHART, &json!({"image": image}).to_string());
        assert_eq!(["StatefulSet", "Job"].map(|it| &objects.container(it)["image"]), [want; 2]);
    }
}

pub(super) fn check_service_accounts(server: &ApiServer) {
    let role = json!({"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/backups"});
    let none = Value::Null;
    for (for_all, for_backups, created, want) in [
        (json!({}), json!({}), vec![], [none.clone(), none.clone(), none.clone()]),
        (json!({"name": "own"}), json!({}), vec![], ["own"; 3].map(Value::from)),
        (
            json!({}),
            json!({"create": true, "annotations": role}),
            vec!["queue-backup"],
            [none.clone(), none, "queue-backup".into()],
        ),
        (
            json!({"create": true}),
            json!({"name": "s3"}),
            vec!["queue"],
            ["queue", "queue", "s3"].map(Value::from),
        ),
    ] {
        let backup =
            json!({"enabled": true, "s3": {"url": "s3://a/b"}, "serviceAccount": for_backups});
        let values =
            json!({"fullnameOverride": "queue", "serviceAccount": for_all, "backup": backup});
        let objects = server.render(CHART, &values.to_string());
        let account = |kind| objects.pod(kind)["spec"]["serviceAccountName"].clone();
        assert_eq!(["StatefulSet", "Job", "CronJob"].map(account), want, "{values}");
        let accounts = objects.all("ServiceAccount");
        assert_eq!(
            Vec::from_iter(accounts.iter().map(|it| text(&it["metadata"]["name"]))),
            created
        );
        if for_backups["create"] == true {
            assert!(has_labels(&accounts[0]["metadata"]["annotations"], &role));
        }
        assert!(objects.container("CronJob")["envFrom"].is_null(), "a role needs no Secret");
    }
}

pub(super) fn check_removed_ids(server: &ApiServer) {
    for context in ["{runAsUser: null, runAsGroup: null, fsGroup: null}", "{enabled: false}"] {
        let values = format!("podSecurityContext: {context}\nbackup: {{enabled: true, claim: a}}");
        let objects = server.render(CHART, &values);
        for kind in ["StatefulSet", "Job", "CronJob"] {
            assert_eq!(objects.pod(kind)["spec"]["securityContext"], context_without_ids());
        }
    }
}

pub(super) fn context_without_ids() -> Value {
    json!({
        "runAsNonRoot": true,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": {"type": "RuntimeDefault"},
    })
}

pub(super) fn check_zones(server: &ApiServer) {
    const ZONE: &str = "topology.kubernetes.io/zone";
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    let in_zones = json!({"key": ZONE, "operator": "In", "values": ["a", "b", "3"]});
    let pool = json!({"key": "pool", "operator": "Exists"});
    let own = json!({"nodeSelectorTerms": [{"matchExpressions": [pool]}]});
    for (affinity, want) in [
        (json!({}), json!([in_zones])),
        (json!({"nodeAffinity": {REQUIRED: own}}), json!([pool, in_zones])),
    ] {
        let values = json!({"zones": ["a", "b", 3], "upgrade": "manual", "affinity": affinity});
        let objects = server.render(CHART, &values.to_string());
        let spec = &objects.pod("StatefulSet")["spec"];
        let terms = &spec["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"];
        assert_eq!(*terms, json!([{"matchExpressions": want}]));
        let spread = json!([{
            "topologyKey": ZONE, "maxSkew": 1, "minDomains": 3,
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": objects.only("StatefulSet")["spec"]["selector"],
        }]);
        assert_eq!(spec["topologySpreadConstraints"], spread);
        let variable = |name: &str| named(&spec["containers"][0]["env"], &json!(name));
        let label = &variable("CORACLE_ZONE")["valueFrom"]["fieldRef"]["fieldPath"];
        assert_eq!(text(label), format!("metadata.labels['{ZONE}']"));
        assert_eq!(variable("CORACLE_UPGRADE")["value"], "manual");
    }
}

pub(super) fn check_settings(server: &ApiServer) {
    let values = "settings: {raft: {leaders: [1, 2], tick_ms: 10}, raft.tick_ms: 50, zone: null, \
                  sentinel_names: [], tls: {client_certificates: off}, console: off, timeout: 0}";
    let objects = server.render(CHART, values);
    for (name, want) in [
        ("CORACLE_RAFT_LEADERS", &["1,2"][..]),
        ("CORACLE_RAFT_TICK_MS", &["10"]),
        ("CORACLE_ZONE", &[]),
        ("CORACLE_SENTINEL_NAMES", &[]),
        ("CORACLE_TLS_CLIENT_CERTIFICATES", &["off"]),
        ("CORACLE_CONSOLE", &["false"]),
        ("CORACLE_TIMEOUT", &["0"]),
    ] {
        let all = items(&objects.container("StatefulSet")["env"]).iter();
        let found = all.filter(|it| it["name"] == name).map(|it| text(&it["value"]));
        assert_eq!(found.collect::<Vec<_>>(), want, "{name}");
    }
}
