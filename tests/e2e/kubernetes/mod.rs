//! The Helm chart in deploy/helm, against a real API server. No kubelet runs: pods are processes.

mod api_server;
mod pods;
mod release;

use std::fs;
use std::path::Path;

use self::api_server::{ApiServer, NAMESPACE, Programs};
use self::release::Release;
use crate::common::process::succeed;
use crate::common::{Cluster, Options};

const CHART: &str = "deploy/helm/coracle";

fn read(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).expect(name)
}

/// Helm reads no file outside of a chart.
#[test]
fn the_chart_has_the_seccomp_profile() {
    assert_eq!(read(&format!("{CHART}/files/seccomp.json")), read("container/seccomp.json"));
}

/// One test, because an API server takes seconds to start.
#[test]
fn the_chart_is_valid_and_its_pods_lose_no_write() {
    const TEST: &str = "kubernetes::the_chart_is_valid_and_its_pods_lose_no_write";
    let Some(programs) = Programs::find(TEST) else { return };
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir");
    // Never started: it only reserves ports.
    let mut places = Cluster::prepare(&Options { cores: 2, ..Options::single() });
    let server = ApiServer::start(programs, &dir.path().join("api"), places.free_ports());
    check_objects(&server);
    check_refusals(&server);

    let (ports, admin) = (places.free_ports(), places.free_ports().plain);
    let mut release = Release::install(&server, dir.path(), ports, admin);
    release.restart_under_load();
    release.back_up(TEST);
    release.replace_a_volume();
    release.scale();
    release.change_cores();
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
        let label = format!("pod-security.kubernetes.io/warn={standard}");
        succeed(&mut server.kubectl(&format!("label --overwrite namespace {NAMESPACE} {label}")));
        succeed(&mut server.helm(&format!("lint --strict {CHART} {values}")));
        server.validate(&succeed(&mut server.helm(&format!("template {name} {CHART} {values}"))));
    }
}

fn check_refusals(server: &ApiServer) {
    for (values, want) in [
        ("replicas=5", "replicas"),
        ("tls.secret=a,tls.trust.secret=b,tls.trust.configMap=c", "either tls.trust.configMap"),
        ("nodes=2", "nodes"),
        ("settings.replaces_disk=2f48", "settings.replaces_disk cannot be set"),
        ("settings.data_dir=/tmp", "settings.data_dir cannot be set"),
        ("backup.enabled=true", "either backup.claim or backup.s3.url"),
        ("backup.enabled=true,backup.s3.url=s3://a/b", "set backup.s3.secret"),
    ] {
        let output = server.helm(&format!("template {CHART} --set {values}")).output();
        let output = output.expect("run helm");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(want), "{values}: {error}");
    }
}
