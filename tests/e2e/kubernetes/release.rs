//! The steps of docs/operations/kubernetes.md. Helm changes the objects in the API server, and the
//! test starts and stops processes as the controllers of Kubernetes would pods.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::api_server::ApiServer;
use super::pods::{Machine, ORDINALS, Pod, address};
use super::{CHART, assert_refused};
use crate::common::process::{Process, succeed};
use crate::common::s3::S3Server;
use crate::common::{CORACLE, Cluster, Ports, wait_until};

/// An installed chart with TLS, and its nodes.
pub(super) struct Release<'a> {
    server: &'a ApiServer,
    dir: PathBuf,
    machine: Machine,
    /// The pod template of the StatefulSet.
    template: Value,
    pods: BTreeMap<u8, Process>,
}

impl<'a> Release<'a> {
    /// Starts the pods, of which none is ready before the Job has founded the cluster.
    pub(super) fn install(server: &'a ApiServer, dir: &Path, places: &mut Cluster) -> Self {
        let mut release = Self::prepare(server, dir, places, "--set zones={a,b,c},upgrade=manual");
        let set = server.get("statefulset/coracle");
        assert_eq!([&set["spec"]["ordinals"]["start"], &set["spec"]["replicas"]], [1, 3]);
        (1..=3).for_each(|ordinal| release.start(ordinal, ""));
        for ordinal in 1..=3 {
            release.wait_for(ordinal, "startupProbe");
            assert!(!release.probe(ordinal, "readinessProbe"));
        }
        let init = &server.get("job/coracle-init-1")["spec"]["template"];
        succeed(&mut release.machine.container(init, Pod::default()));
        (1..=3).for_each(|ordinal| release.wait_for(ordinal, "readinessProbe"));
        release.assert_voters(&[1, 2, 3]);
        let zones = "zones: a (node 1), b (node 2), c (node 3); 1 zone may fail";
        wait_until(zones, || succeed(&mut release.exec(1, "ctl status")).contains(zones));
        release
    }

    /// Starts a single pod, which needs no Job, and writes a key.
    pub(super) fn install_one(server: &'a ApiServer, dir: &Path, places: &mut Cluster) -> Self {
        let flags = "--values tests/e2e/kubernetes/one-node.yaml";
        let mut release = Self::prepare(server, dir, places, flags);
        fs::write(release.machine.keys("own").join("node.toml"), "timeout = 4321").expect("write");
        assert_eq!(server.get("jobs")["items"], json!([]));
        release.start(1, "");
        release.wait_for(1, "readinessProbe");
        succeed(&mut release.exec(1, "cli set first kept"));
        release
    }

    /// The node reads the settings, variables and volume of one-node.yaml, and ignores a link.
    pub(super) fn check_own_settings(&self) {
        let told = succeed(self.exec(1, "node check-config").env("CORACLE_SERVICE_PORT", "6379"));
        let told = told.split_whitespace().collect::<Vec<_>>().join(" ");
        for want in [
            "raft.lease_reads = true",
            r#"redeliver = ["celery*", "rq:*", "q[a,b]"]"#,
            r#"maxmemory = "8GiB""#,
            "slowlog_log_slower_than = 25000000",
            "timeout = 4321",
        ] {
            assert!(told.contains(want), "{want}: {told}");
        }
        assert!(!told.contains("did you mean"), "{told}");
    }

    /// A Job adds the new pods. Once they are ready, the first one is replaced.
    pub(super) fn grow_to_three(&mut self) {
        self.upgrade("nodes=3");
        (2..=3).for_each(|ordinal| self.start(ordinal, ""));
        let init = &self.server.get("jobs")["items"][0]["spec"]["template"];
        succeed(&mut self.machine.container(init, Pod::default()));
        (2..=3).for_each(|ordinal| self.wait_for(ordinal, "readinessProbe"));
        self.stop(1);
        assert!(succeed(&mut self.exec(2, "cli get first")).contains("kept"));
        self.start(1, "");
        self.wait_for(1, "readinessProbe");
        self.assert_voters(&[1, 2, 3]);
        let back = format!("upgrade coracle {CHART} --reuse-values --set nodes=1");
        assert_refused(&mut self.server.helm(&back), "cannot go back to 1");
    }

    /// Changes a setting and the profile, and replaces each pod as soon as the one before is ready.
    pub(super) fn restart_under_load(&mut self) {
        let endpoints = self.variable("CORACLE_JOIN");
        let line = format!(
            "load --endpoints {endpoints} --verify-acked acked --rate 300 --keys 100000 \
             --seconds 0 --warmup 0 --connections 3 --value-size 64 --quiet"
        );
        let mut load = Process::start(&mut self.exec(1, &line), &self.dir.join("load.log"));
        assert!(!succeed(&mut self.exec(1, "ctl status")).contains("epoll"));
        self.upgrade("settings.maxclients=777,seccomp.installer.enabled=false");
        let spec = &self.template["spec"];
        assert_eq!(
            spec["containers"][0]["lifecycle"]["preStop"]["exec"]["command"],
            json!(["sleep", "5"])
        );
        assert_eq!(spec["terminationGracePeriodSeconds"], 35);
        assert_eq!(self.server.get("jobs")["items"], json!([]), "only an installation founds");
        for ordinal in (1..=3).rev() {
            // The others have a majority only if the node before this one is really back.
            self.stop(ordinal);
            self.wait_for_writes(ordinal % 3 + 1);
            self.start(ordinal, "");
            self.wait_for(ordinal, "readinessProbe");
            assert!(self.probe(ordinal, "livenessProbe"));
        }
        assert!(load.terminate().success(), "{}", load.output());
        assert!(succeed(&mut self.exec(3, "cli config get maxclients")).contains("777"));
        assert!(succeed(&mut self.exec(1, "ctl status")).contains("io_uring: nodes 1-3"));
        self.check_writes(1);
    }

    /// Runs the CronJob's command with each kind of target.
    pub(super) fn back_up(&mut self, test: &str) {
        let run_job = |release: &Self| {
            let job = &release.server.get("cronjob/coracle-backup")["spec"]["jobTemplate"];
            assert_eq!(job["spec"]["activeDeadlineSeconds"], 21600);
            succeed(&mut release.machine.container(&job["spec"]["template"], Pod::default()));
        };
        let verify = |target: PathBuf| {
            succeed(Command::new(CORACLE).args(["backup", "verify"]).arg(target));
        };
        run_job(self);
        verify(self.machine.volume("backups").join("coracle"));

        let Some(s3) = S3Server::start(test, &[]) else { return };
        for (name, value) in s3.variables(&[]) {
            fs::write(self.machine.keys("s3").join(name), value).expect("write");
        }
        self.upgrade("backup.claim=,backup.s3.url=s3://backups/main,backup.s3.secret=s3");
        run_job(self);
        verify(s3.files().join("main"));
    }

    /// A pod with a new volume is refused until an annotation names the lost disk.
    pub(super) fn replace_a_volume(&mut self) {
        self.stop(1);
        fs::remove_dir_all(self.machine.volume("data-coracle-1")).expect("remove");
        self.start(1, "");
        let refused = self.pods.get_mut(&1).expect("it was started");
        assert_eq!(refused.wait().code(), Some(5));
        let log = refused.output();
        let (_, rest) = log.rsplit_once("--replaces-disk ").expect("the log names the disk");
        let disk: String = rest.chars().take_while(char::is_ascii_hexdigit).collect();
        self.start(1, &disk);
        self.wait_for(1, "readinessProbe");
        // The next pod has no annotation.
        self.stop(1);
        self.start(1, "");
        self.wait_for(1, "readinessProbe");
    }

    /// Follows volume-snapshots.md, with this release on empty volumes as the new cluster.
    pub(super) fn restore_snapshots(&mut self) {
        let page = include_str!("../../../docs/operations/volume-snapshots.md");
        let block = |kind| page.split("```").find_map(|it| it.strip_prefix(kind)).expect(kind);
        for ordinal in 1..=3 {
            self.stop(ordinal);
            let [own, copy] = ["data-coracle", "snapshot"]
                .map(|it| self.machine.volume(&format!("{it}-{ordinal}")));
            fs::rename(own, copy).expect("move");
        }
        let values = self.dir.join("snapshots.yaml");
        fs::write(&values, block("yaml")).expect("write");
        self.upgrade(&format!("init=always,backup.s3.url= --values {}", values.display()));
        (1..=3).for_each(|ordinal| self.start(ordinal, ""));
        let init = &self.server.get("jobs")["items"][0]["spec"]["template"];
        succeed(&mut self.machine.container(init, Pod::default()));
        let job = self.server.get("cronjob/coracle-backup")["spec"]["jobTemplate"].take();
        for line in block("json").trim().lines() {
            let mut pod = job["spec"]["template"].clone();
            pod["spec"]["containers"][0]["args"] = serde_json::from_str(line).expect("a list");
            succeed(&mut self.machine.container(&pod, Pod::default()));
        }
        (1..=3).for_each(|ordinal| self.wait_for(ordinal, "readinessProbe"));
        self.check_writes(1);
        self.upgrade("init=never");
    }

    /// Adds a fourth pod, takes it away, and brings it back with its volume.
    pub(super) fn scale(&mut self) {
        let before = self.template.clone();
        let notes = self.upgrade("nodes=4");
        assert!(notes.contains("exec coracle-1 -- coracle ctl node add 4 --wait\n"), "{notes}");
        assert_eq!(self.template, before, "scaling restarts no pod");
        self.start(4, "");
        self.wait_for(4, "readinessProbe");
        self.change("node add 4");
        self.change("node drain 4");
        self.assert_voters(&[1, 2, 3]);
        self.stop(4);
        self.start(4, "");
        self.wait_for(4, "readinessProbe");
        self.check_writes(4);
    }

    /// A new pod with two cores takes the place of the first one.
    pub(super) fn change_cores(&mut self) {
        let notes = self.upgrade("cores=2,nodes=5,keepPods=4");
        assert!(notes.contains("coracle ctl node replace 1 5 --wait\n"), "{notes}");
        let set = self.server.get("statefulset/coracle");
        assert_eq!(set["spec"]["updateStrategy"]["rollingUpdate"]["partition"], 4);
        self.start(5, "");
        self.wait_for(5, "readinessProbe");
        self.change("node replace 1 5");
        self.assert_voters(&[2, 3, 5]);
        assert!(succeed(&mut self.exec(5, "ctl query")).contains("2 on node 5"));
        self.check_writes(5);
    }

    /// Installs the chart and what its pods need.
    fn prepare(server: &'a ApiServer, dir: &Path, places: &mut Cluster, flags: &str) -> Self {
        let Ports { plain, core, peer } = places.free_ports();
        let admin = places.free_ports().plain;
        let values = json!({
            "ports": {"client": plain, "core": core, "peer": peer, "admin": admin},
            "settings": {"shard_count": 4, "bucket_count": 64, "wal.segment_size": 16 << 20},
            "tls": {"secret": "coracle-tls", "trust": {"configMap": "cas", "key": "bundle.pem"}},
            "seccomp": {"installer": {"enabled": true}},
            "backup": {"enabled": true, "claim": "backups"},
        });
        fs::write(dir.join("values.json"), values.to_string()).expect("write");
        let mut install = server.helm(&format!("install coracle {CHART} {flags} --values"));
        succeed(install.arg(dir.join("values.json")));

        let set = server.get("statefulset/coracle");
        let profile = &server.get("configmap/coracle-seccomp")["data"]["seccomp.json"];
        let profile = profile.as_str().expect("a profile");
        let machine = Machine::new(dir, &set, profile);
        let template = set["spec"]["template"].clone();
        let release =
            Self { server, dir: dir.to_owned(), machine, template, pods: BTreeMap::new() };
        release.install_profile(profile);
        release.create_secrets();
        release
    }

    /// Runs the DaemonSet's command, which must put the profile where the nodes name it.
    fn install_profile(&self, profile: &str) {
        fs::write(self.machine.keys("coracle-seccomp").join("seccomp.json"), profile)
            .expect("write");
        let template = &self.server.get("daemonset/coracle-seccomp")["spec"]["template"];
        let mut command = self.machine.container(template, Pod::default());
        let mut installer = Process::start(&mut command, &self.dir.join("installer.log"));
        let name = &self.template["spec"]["securityContext"]["seccompProfile"]["localhostProfile"];
        let path = self.machine.volume("/var/lib/kubelet/seccomp");
        let path = path.join(name.as_str().expect("a name"));
        wait_until("the profile is installed", || path.exists());
        assert_eq!(fs::read_to_string(path).expect("read"), profile);
        installer.assert_running();
    }

    fn create_secrets(&self) {
        for key in ["password", "peer-secret"] {
            let path = self.machine.keys("coracle-auth").join(key);
            fs::write(path, format!("the {key} of this test\n")).expect("write");
        }
        let hosts: Vec<_> = ORDINALS.map(|ordinal| address(ordinal).to_string()).collect();
        for line in ["cert ca".to_owned(), format!("cert node {} --name tls", hosts.join(","))] {
            let mut command = Command::new(CORACLE);
            succeed(
                command.args(line.split(' ')).arg("--dir").arg(self.machine.keys("coracle-tls")),
            );
        }
        // As with ACME, the Secret has no CA.
        fs::rename(self.machine.keys("coracle-tls").join("ca.crt"), self.ca()).expect("move");
    }

    fn ca(&self) -> PathBuf {
        self.machine.keys("cas").join("bundle.pem")
    }

    /// Returns what Helm prints.
    fn upgrade(&mut self, values: &str) -> String {
        let line = format!("upgrade coracle {CHART} --reuse-values --set {values}");
        let notes = succeed(&mut self.server.helm(&line));
        self.template = self.server.get("statefulset/coracle")["spec"]["template"].clone();
        notes
    }

    fn start(&mut self, ordinal: u8, replaces_disk: &str) {
        let mut command = self.machine.container(&self.template, Pod { ordinal, replaces_disk });
        let log = self.dir.join(format!("coracle-{ordinal}.log"));
        self.pods.insert(ordinal, Process::start(command.arg("--exit-with-parent"), &log));
    }

    fn stop(&mut self, ordinal: u8) {
        assert!(self.pods.remove(&ordinal).expect("it runs").terminate().success());
    }

    fn probe(&self, ordinal: u8, probe: &str) -> bool {
        self.machine.probe(&self.template, ordinal, probe, &self.ca())
    }

    fn wait_for(&mut self, ordinal: u8, probe: &str) {
        wait_until(&format!("the {probe} of pod {ordinal} succeeds"), || {
            self.pods.values_mut().for_each(Process::assert_running);
            self.probe(ordinal, probe)
        });
    }

    fn exec(&self, ordinal: u8, line: &str) -> Command {
        self.machine.exec(&self.template, ordinal, line)
    }

    fn change(&self, line: &str) {
        succeed(&mut self.exec(3, &format!("ctl {line} --wait --timeout 60")));
    }

    /// A variable of the nodes.
    fn variable(&self, name: &str) -> String {
        let command = self.exec(1, "");
        let value = command.get_envs().find_map(|(it, value)| value.filter(|_| it == name));
        value.expect(name).to_string_lossy().into_owned()
    }

    /// Waits until the load has written keys that did not exist before.
    fn wait_for_writes(&self, ordinal: u8) {
        let count = || {
            let keys = succeed(&mut self.exec(ordinal, "cli dbsize"));
            keys.trim().parse::<u64>().expect("a number")
        };
        let before = count();
        wait_until("the load goes on", || count() >= before + 50);
    }

    /// The load generator fails if an acknowledged write is lost.
    fn check_writes(&self, ordinal: u8) {
        succeed(&mut self.exec(ordinal, "load --check-acked acked --quiet"));
    }

    fn assert_voters(&self, voters: &[u32]) {
        let status = succeed(&mut self.exec(3, "ctl status --wait --timeout 60 -o json"));
        let status: Value = serde_json::from_str(&status).expect("JSON");
        let shards = status["shards"].as_array().expect("shards");
        assert_eq!(shards.len(), 4);
        assert!(shards.iter().all(|shard| shard["voters"] == json!(voters)), "{status}");
    }
}
