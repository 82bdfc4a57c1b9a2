//! Upgrades with `--reuse-values`, which keeps the defaults of the installed chart.

use serde_json::{Value, json};

use super::CHART;
use super::api_server::ApiServer;
use super::objects::items;
use super::values::context_without_ids;
use crate::common::process::succeed;

/// Made by `helm package` at the commit of that release.
const RELEASED_CHART: &str = "tests/e2e/kubernetes/coracle-0.4.0.tgz";

pub(super) fn check_from_release(server: &ApiServer) {
    let values = "image.tag=same,tls.secret=tls,backup.enabled=true,backup.claim=backups,\
                  sentinel.enabled=true,settings.raft\\.lease_reads=true";
    succeed(&mut server.helm(&format!("install old {RELEASED_CHART} --set {values}")));
    let upgrade = |flags: &str| {
        succeed(&mut server.helm(&format!("upgrade old {CHART} --reuse-values {flags}")));
        pods(server)
    };
    let (fixed, before) = (immutable_fields(server), pods(server));
    assert_eq!(upgrade(""), before, "only a new image restarts pods");
    assert_eq!(immutable_fields(server), fixed);

    // Each table has only the given keys.
    let changed = upgrade(
        "--set commonLabels.team=7,podLabels.paid=true,fullnameOverride=old-coracle,\
         networkPolicy.enabled=true,metrics.serviceMonitor.enabled=true,\
         metrics.prometheusRule.enabled=true,podSecurityContext.supplementalGroups={5},\
         securityContext.capabilities.add={NET_BIND_SERVICE}",
    );
    assert_eq!(immutable_fields(server), fixed);
    for (pod, mut want) in changed.iter().zip(before) {
        let want = &mut want["spec"];
        want["securityContext"]["supplementalGroups"] = json!([5]);
        want["containers"][0]["securityContext"]["capabilities"]["add"] =
            json!(["NET_BIND_SERVICE"]);
        assert_eq!(pod["spec"], *want);
    }

    let nulls =
        ["runAsUser", "runAsGroup", "fsGroup"].map(|it| format!("podSecurityContext.{it}=null"));
    let removal = format!("--set {}", nulls.join(","));
    let mut want = context_without_ids();
    want["supplementalGroups"] = json!([5]);
    for flags in [&removal, "--set nodes=4", ""] {
        for pod in upgrade(flags) {
            assert_eq!(pod["spec"]["securityContext"], want, "{flags}");
        }
    }

    // Without a StatefulSet to follow, the defaults apply.
    succeed(&mut server.helm("rollback old 1"));
    let before = pods(server);
    succeed(&mut server.kubectl("delete statefulset/old-coracle"));
    assert_eq!(upgrade(""), before);

    // The defaults of this chart name no number of cores, so the volumes keep theirs.
    succeed(&mut server.helm(&format!("upgrade old {CHART} --reset-then-reuse-values")));
    let mut want = before;
    let variables = want[0]["spec"]["containers"][0]["env"].as_array_mut().expect("a list");
    variables.retain(|it| it["name"] != "CORACLE_CORE_COUNT");
    assert_eq!(pods(server), want);

    // The same removal with those defaults.
    for flags in [&removal, ""] {
        assert_eq!(upgrade(flags)[0]["spec"]["securityContext"], context_without_ids(), "{flags}");
    }
}

/// The templates of the nodes and of backups.
fn pods(server: &ApiServer) -> [Value; 2] {
    let both = &server.get("statefulset/old-coracle cronjob/old-coracle-backup")["items"];
    [&both[0], &both[1]["spec"]["jobTemplate"]].map(|it| it["spec"]["template"].clone())
}

fn immutable_fields(server: &ApiServer) -> Vec<Value> {
    let all = server.get("statefulsets,services,poddisruptionbudgets,cronjobs");
    let of = |object: &Value| {
        let fields = ["selector", "serviceName", "volumeClaimTemplates", "clusterIP", "ordinals"];
        let fields = fields.map(|it| &object["spec"][it]);
        json!([object["metadata"]["name"], object["metadata"]["uid"], fields])
    };
    items(&all["items"]).iter().map(of).collect()
}
