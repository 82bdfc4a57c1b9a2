//! The Helm chart in deploy/helm, against a real API server. No kubelet runs: pods are processes.

mod api_server;
mod dependency;
mod network;
mod objects;
mod pods;
mod release;
mod upgrade;
mod values;

use std::fs;
use std::path::Path;
use std::process::Command;

use self::api_server::{ApiServer, Programs};
use self::release::Release;
use crate::common::process::succeed;
use crate::common::{Cluster, Options};

const CHART: &str = "deploy/helm/coracle";

fn read(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).expect(name)
}

/// Helm reads no file outside of a chart.
#[test]
fn the_chart_has_copies_of_the_seccomp_profile_and_the_alerts() {
    for (folder, name) in [("container", "seccomp.json"), ("deploy", "alerts.yml")] {
        let (original, copy) = (format!("{folder}/{name}"), format!("{CHART}/files/{name}"));
        assert!(read(&original) == read(&copy), "run: cp {original} {copy}");
    }
}

#[test]
fn the_chart_is_valid_and_its_pods_lose_no_write() {
    const TEST: &str = "kubernetes::the_chart_is_valid_and_its_pods_lose_no_write";
    with_server(TEST, |server, dir, places| {
        let mut release = Release::install(server, dir, places);
        release.restart_under_load();
        release.back_up(TEST);
        release.replace_a_volume();
        release.restore_snapshots();
        release.scale();
        release.change_cores();
    });
}

#[test]
fn the_chart_is_valid_with_one_node_that_grows() {
    const TEST: &str = "kubernetes::the_chart_is_valid_with_one_node_that_grows";
    with_server(TEST, |server, dir, places| {
        let mut release = Release::install_one(server, dir, places);
        release.check_own_settings();
        release.back_up(TEST);
        release.grow_to_three();
    });
}

/// One test, because an API server takes seconds to start.
#[test]
fn the_chart_is_valid_with_the_usual_values() {
    with_server("kubernetes::the_chart_is_valid_with_the_usual_values", |server, dir, _| {
        server.define_monitoring();
        check_objects(server);
        check_refusals(server);
        let everything = server.render(CHART, &read("tests/e2e/kubernetes/everything.yaml"));
        server.require("restricted");
        values::check_labels(&everything);
        values::check_pods(&everything);
        values::check_monitoring(server, &everything);
        values::check_images(server);
        values::check_removed_ids(server);
        values::check_service_accounts(server);
        values::check_zones(server);
        values::check_settings(server);
        network::check_policies(server, &everything);
        dependency::check_aliases(server, &dir.join("app"));
        upgrade::check_from_release(server);
    });
}

/// `body` also gets a folder, and a cluster that is never started: it only reserves ports.
fn with_server(test: &str, body: impl FnOnce(&ApiServer, &Path, &mut Cluster)) {
    let Some(programs) = Programs::find(test) else { return };
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir");
    let mut places = Cluster::prepare(&Options { cores: 2, ..Options::single() });
    let server = ApiServer::start(programs, &dir.path().join("api"), places.free_ports());
    body(&server, dir.path(), &mut places);
}

/// All but the installer of the seccomp profile meets the strictest Pod Security Standard.
fn check_objects(server: &ApiServer) {
    let everything = "--values tests/e2e/kubernetes/everything.yaml";
    let without_installer = format!("{everything} --set seccomp.installer.enabled=false");
    // The longest name of a release.
    let name = "n".repeat(53);
    for (values, standard) in
        [("", "restricted"), (&without_installer, "restricted"), (everything, "privileged")]
    {
        server.require(standard);
        succeed(&mut server.helm(&format!("lint --strict {CHART} {values}")));
        server.validate(&succeed(&mut server.helm(&format!("template {name} {CHART} {values}"))));
    }
}

fn check_refusals(server: &ApiServer) {
    for (values, want) in [
        ("replicas=5", "replicas"),
        ("tls.secret=a,tls.trust.secret=b,tls.trust.configMap=c", "either tls.trust.configMap"),
        ("nodes=2", "nodes"),
        ("zones={a,b}", "fewer than three zones"),
        ("zones={a,b,c},settings.zone=a", "settings.zone cannot be set"),
        ("upgrade=later", "upgrade"),
        ("settings.replaces_disk=2f48", "settings.replaces_disk cannot be set"),
        ("settings.core_count=2", "settings.core_count cannot be set"),
        ("settings.data_dir=/tmp", "settings.data_dir cannot be set"),
        ("tls.secret=a,settings.tls.peers=dial", "settings.tls.peers cannot be set"),
        ("nodes=1,settings.join={a}", "settings.join cannot be set"),
        ("settings.raft.lease.reads=true", "lease"),
        ("extraEnv.CORACLE_ID=7", "extraEnv cannot set CORACLE_ID"),
        ("extraVolumes[0].name=data", "has a volume named data"),
        ("fullnameOverride=My_Queue", "fullnameOverride"),
        ("image.digest=abc", "digest"),
        ("cores=1 --set-json image.tag=20270101120000123", "put it in quotes"),
        ("backup.enabled=true", "either backup.claim or backup.s3.url"),
    ] {
        assert_refused(&mut server.helm(&format!("template {CHART} --set {values}")), want);
    }
}

fn assert_refused(helm: &mut Command, want: &str) {
    let output = helm.output().expect("run helm");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(want), "{helm:?}: {error}");
}
