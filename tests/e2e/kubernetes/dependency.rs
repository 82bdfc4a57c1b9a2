//! The packaged chart as a dependency of an application, under two aliases.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::api_server::ApiServer;
use super::objects::{has_labels, items};
use super::values::context_without_ids;
use super::{CHART, assert_refused, read};
use crate::common::process::succeed;

pub(super) fn check_aliases(server: &ApiServer, dir: &Path) {
    create_application(server, dir);
    for (values, want) in [
        ("cache: {enabled: false}", &["app-coracle"][..]),
        ("cache: {nameOverride: cache}", &["app-cache", "app-coracle"]),
        ("{cache: {fullnameOverride: a}, queue: {fullnameOverride: b}}", &["a", "b"]),
    ] {
        let objects = server.render(dir, values);
        let sets = objects.all("StatefulSet");
        assert_eq!(sets.iter().map(|it| &it["metadata"]["name"]).collect::<Vec<_>>(), want);
        let pods: Vec<_> = sets.iter().map(|it| &it["spec"]["template"]).collect();
        for service in objects.all("Service") {
            let labels = pods.iter().map(|it| &it["metadata"]["labels"]);
            let selected = labels.filter(|it| has_labels(it, &service["spec"]["selector"]));
            assert_eq!(selected.count(), 1, "{values}");
        }
        let queue = &pods.last().expect("a cluster")["spec"];
        assert_eq!(queue["imagePullSecrets"], json!([{"name": "pull"}]));
        assert_eq!(queue["securityContext"], context_without_ids());
        assert!(!items(&objects.only("PrometheusRule")["spec"]["groups"]).is_empty());
    }
    assert_refused(server.helm("template app").arg(dir), "are both named app-coracle");

    let off = read("tests/e2e/kubernetes/everything.yaml") + "enabled: false";
    assert_eq!(server.template(CHART, &off).trim(), "", "also without a condition");
}

fn create_application(server: &ApiServer, dir: &Path) {
    succeed(server.helm(&format!("package {CHART} --destination")).arg(dir.join("charts")));
    let dependencies = ["cache", "queue"].map(|alias| {
        let condition = format!("{alias}.enabled");
        json!({"name": "coracle", "version": "*", "alias": alias, "condition": condition})
    });
    let chart = json!({
        "apiVersion": "v2", "name": "app", "version": "1.0.0", "dependencies": dependencies,
    });
    let values = json!({
        "global": {"imagePullSecrets": ["pull"], "region": "north"},
        "queue": {
            "enabled": true,
            "podSecurityContext": {"enabled": false},
            "metrics": {"prometheusRule": {"enabled": true}},
        },
    });
    fs::write(dir.join("Chart.yaml"), chart.to_string()).expect("write");
    fs::write(dir.join("values.yaml"), values.to_string()).expect("write");
}
