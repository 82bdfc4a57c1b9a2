//! A `kube-apiserver` with its etcd on loopback, and `helm` and `kubectl` that know only this one.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::objects::Objects;
use crate::common::process::{Process, succeed};
use crate::common::{CORACLE, Ports, conda, wait_until};

pub(super) const NAMESPACE: &str = "shop";
const TOKEN: &str = "token-of-the-test";

pub(super) struct Programs {
    helm: PathBuf,
    kubectl: PathBuf,
    api_server: PathBuf,
    etcd: PathBuf,
}

impl Programs {
    /// `None`, and `test` is reported as skipped, if one is not installed.
    pub(super) fn find(test: &str) -> Option<Self> {
        let find = |name| conda::program(test, name);
        Some(Self {
            helm: find("helm")?,
            kubectl: find("kubectl")?,
            api_server: find("kube-apiserver")?,
            etcd: find("etcd")?,
        })
    }
}

/// It validates and stores objects. No controller or kubelet acts on them.
pub(super) struct ApiServer {
    programs: Programs,
    dir: PathBuf,
    processes: [Process; 2],
}

impl ApiServer {
    pub(super) fn start(programs: Programs, dir: &Path, ports: Ports) -> Self {
        fs::create_dir(dir).expect("create a directory");
        for line in ["cert ca", "cert node 127.0.0.1 --name api"] {
            succeed(Command::new(CORACLE).current_dir(dir).args(line.split(' ')));
        }
        let url = format!("https://127.0.0.1:{}", ports.plain);
        let kubeconfig = json!({
            "current-context": "test",
            "contexts": [{
                "name": "test",
                "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE},
            }],
            "clusters": [{
                "name": "test",
                "cluster": {"server": url, "certificate-authority": "certs/ca.crt"},
            }],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
        });
        fs::write(dir.join("kubeconfig"), kubeconfig.to_string()).expect("write");
        fs::write(dir.join("tokens"), format!("{TOKEN},test,1,system:masters\n")).expect("write");

        let [store, peer] = [ports.core, ports.peer].map(|it| format!("http://127.0.0.1:{it}"));
        let etcd = format!(
            "--data-dir=etcd --listen-client-urls={store} --advertise-client-urls={store} \
             --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} \
             --initial-cluster=default={peer}"
        );
        let api_server = format!(
            "--etcd-servers={store} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
             --secure-port={} --endpoint-reconciler-type=none --token-auth-file=tokens \
             --authorization-mode=RBAC --service-cluster-ip-range=192.0.2.0/24 \
             --tls-cert-file=certs/api.crt --tls-private-key-file=certs/api.key \
             --service-account-issuer={url} --service-account-key-file=certs/api.crt \
             --service-account-signing-key-file=certs/api.key",
            ports.plain
        );
        let start = |program: &Path, flags: &str, log: &str| {
            let mut command = Command::new(program);
            command.env_clear().current_dir(dir).args(flags.split(' '));
            Process::start(&mut command, &dir.join(log))
        };
        let processes = [
            start(&programs.etcd, &etcd, "etcd.log"),
            start(&programs.api_server, &api_server, "api-server.log"),
        ];
        let mut server = Self { programs, dir: dir.to_owned(), processes };
        wait_until("the API server is ready", || {
            server.processes.iter_mut().for_each(Process::assert_running);
            server.kubectl("get --raw /readyz").output().expect("run kubectl").status.success()
        });
        succeed(&mut server.kubectl(&format!("create namespace {NAMESPACE}")));
        server
    }

    /// Runs in the root of the repository.
    pub(super) fn helm(&self, line: &str) -> Command {
        self.client(&self.programs.helm, line)
    }

    pub(super) fn kubectl(&self, line: &str) -> Command {
        self.client(&self.programs.kubectl, line)
    }

    /// An object as the server has stored it, with its defaults.
    pub(super) fn get(&self, object: &str) -> Value {
        let text = succeed(&mut self.kubectl(&format!("get {object} --output json")));
        serde_json::from_str(&text).expect("JSON")
    }

    /// The YAML of the release `app`, for the text of a values file.
    pub(super) fn template(&self, chart: impl AsRef<Path>, values: &str) -> String {
        succeed(self.helm("template app --values -").arg(chart.as_ref()).stdin(self.input(values)))
    }

    /// The same as valid objects.
    pub(super) fn render(&self, chart: impl AsRef<Path>, values: &str) -> Objects {
        self.validate(&self.template(chart, values))
    }

    /// Has the server check these objects without storing them. Unknown fields and warnings fail.
    pub(super) fn validate(&self, objects: &str) -> Objects {
        let line = "apply --validate=strict --dry-run=server --warnings-as-errors --filename - \
                    --output json";
        let text = succeed(self.kubectl(line).stdin(self.input(objects)));
        let all: Value = serde_json::from_str(&text).expect("JSON");
        Objects(all["items"].as_array().cloned().unwrap_or_else(|| vec![all]))
    }

    /// Makes the server warn of pods that miss this Pod Security Standard.
    pub(super) fn require(&self, standard: &str) {
        let label = format!("pod-security.kubernetes.io/warn={standard}");
        succeed(&mut self.kubectl(&format!("label --overwrite namespace {NAMESPACE} {label}")));
    }

    /// Defines the kinds of the Prometheus Operator, without their schemas.
    pub(super) fn define_monitoring(&self) {
        for kind in ["ServiceMonitor", "PrometheusRule"] {
            let plural = format!("{}s", kind.to_lowercase());
            let any = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
            let schema = json!({"openAPIV3Schema": any});
            let definition = json!({
                "apiVersion": "apiextensions.k8s.io/v1",
                "kind": "CustomResourceDefinition",
                "metadata": {"name": format!("{plural}.monitoring.coreos.com")},
                "spec": {
                    "group": "monitoring.coreos.com",
                    "scope": "Namespaced",
                    "names": {"kind": kind, "plural": plural},
                    "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
                },
            });
            succeed(self.kubectl("create --filename -").stdin(self.input(&definition.to_string())));
            wait_until("the kind is served", || {
                let output = self.kubectl(&format!("get {plural}")).output();
                output.expect("run kubectl").status.success()
            });
        }
    }

    fn input(&self, text: &str) -> File {
        let path = self.dir.join("input.yaml");
        fs::write(&path, text).expect("write");
        File::open(path).expect("open")
    }

    fn client(&self, program: &Path, line: &str) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("HOME", &self.dir).current_dir(env!("CARGO_MANIFEST_DIR"));
        command.arg("--kubeconfig").arg(self.dir.join("kubeconfig")).args(line.split_whitespace());
        command
    }
}
