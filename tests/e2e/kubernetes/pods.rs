//! Runs the container of a pod template as a process, with its variables, mounts, probes and
//! seccomp profile. Mounts become folders, and each pod's DNS name a loopback address of its own.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use coracle_tls::{Authorities, Connector};
use serde_json::Value;

use super::api_server::NAMESPACE;
use super::objects::{items, named, text};
use crate::common::client::Client;
use crate::common::{CORACLE, confine};

/// Ordinals that have an address.
pub(super) const ORDINALS: std::ops::RangeInclusive<u8> = 1..=5;

pub(super) fn address(ordinal: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, 100 + ordinal)
}

/// What Kubernetes knows of a pod beyond its template.
#[derive(Clone, Copy, Default)]
pub(super) struct Pod<'a> {
    /// 0 outside of the StatefulSet.
    pub(super) ordinal: u8,
    /// The annotation `coracle/replaces-disk`.
    pub(super) replaces_disk: &'a str,
}

/// The machine of all pods.
pub(super) struct Machine {
    dir: PathBuf,
    /// The name of the StatefulSet, and that of its headless service.
    names: [String; 2],
    /// Runs its arguments under the chart's seccomp profile.
    launcher: PathBuf,
    /// The same for `RuntimeDefault`.
    default_launcher: PathBuf,
}

impl Machine {
    pub(super) fn new(dir: &Path, stateful_set: &Value, profile: &str) -> Self {
        let names = [&stateful_set["metadata"]["name"], &stateful_set["spec"]["serviceName"]];
        let launcher = crate::containers::compose::launcher(profile, 38, dir);
        let default_launcher = confine::without_io_uring(confine::REFUSE, &dir.join("default"));
        Self {
            dir: dir.to_owned(),
            names: names.map(|it| text(it).to_owned()),
            launcher,
            default_launcher,
        }
    }

    /// The folder of a Secret or ConfigMap, with a file for each key.
    pub(super) fn keys(&self, name: &str) -> PathBuf {
        self.folder(&format!("keys/{name}"))
    }

    /// The folder of a PersistentVolumeClaim or of a host path.
    pub(super) fn volume(&self, name: &str) -> PathBuf {
        self.folder(&format!("volumes/{name}"))
    }

    /// The command of the container.
    pub(super) fn container(&self, template: &Value, pod: Pod<'_>) -> Command {
        let container = &template["spec"]["containers"][0];
        let words = items(&container["command"]).iter().chain(items(&container["args"])).map(text);
        let entry_point = container["command"].is_null().then_some(CORACLE);
        self.command(template, pod, entry_point.into_iter().chain(words))
    }

    /// `kubectl exec POD -- coracle LINE`.
    pub(super) fn exec(&self, template: &Value, ordinal: u8, line: &str) -> Command {
        let words = std::iter::once(CORACLE).chain(line.split_whitespace());
        self.command(template, Pod { ordinal, ..Pod::default() }, words)
    }

    /// Whether a probe of the container succeeds.
    pub(super) fn probe(&self, template: &Value, ordinal: u8, probe: &str, ca: &Path) -> bool {
        let container = &template["spec"]["containers"][0];
        let request = &container[probe]["httpGet"];
        let port = named(&container["ports"], &request["port"])["containerPort"].to_string();
        let address = SocketAddr::from((address(ordinal), port.parse().expect("a port")));
        let tls = (request["scheme"] == "HTTPS")
            .then(|| Connector::new(&Authorities::read(ca).expect("a CA"), None));
        let ask = || -> io::Result<Vec<u8>> {
            let mut client = Client::connect_with(address, tls.as_ref())?;
            let path = text(&request["path"]);
            client
                .send_raw(format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes())?;
            client.read_exact(b"HTTP/1.1 200".len())
        };
        ask().is_ok_and(|status| status == b"HTTP/1.1 200")
    }

    fn command<'a>(
        &self,
        template: &Value,
        pod: Pod<'_>,
        words: impl Iterator<Item = &'a str>,
    ) -> Command {
        let spec = &template["spec"];
        let mounts = self.mounts(spec, pod);
        let local = |value: &str| self.localize(value, pod, &mounts);
        let mut words: Vec<_> =
            words.map(|word| if word == CORACLE { word.to_owned() } else { local(word) }).collect();
        let is_own = spec["securityContext"]["seccompProfile"]["type"] == "Localhost";
        let launcher = if is_own { &self.launcher } else { &self.default_launcher };
        words.insert(0, launcher.display().to_string());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).env_clear().env("PATH", "/usr/bin:/bin").current_dir(&self.dir);
        let variables = self.variables(&spec["containers"][0], pod);
        command.envs(variables.iter().map(|(name, value)| (name, local(value))));
        command
    }

    fn variables(&self, container: &Value, pod: Pod<'_>) -> BTreeMap<String, String> {
        let mut variables = BTreeMap::new();
        for source in items(&container["envFrom"]) {
            for file in fs::read_dir(self.keys(text(&source["secretRef"]["name"]))).expect("list") {
                let file = file.expect("an entry");
                let value = fs::read_to_string(file.path()).expect("read");
                variables.insert(file.file_name().to_string_lossy().into_owned(), value);
            }
        }
        for variable in items(&container["env"]) {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => self.pod_name(pod.ordinal),
                Some("metadata.labels['apps.kubernetes.io/pod-index']") => pod.ordinal.to_string(),
                Some("metadata.annotations['coracle/replaces-disk']") => pod.replaces_disk.into(),
                Some("metadata.labels['topology.kubernetes.io/zone']") => {
                    ["c", "a", "b"][usize::from(pod.ordinal % 3)].into()
                }
                Some(other) => panic!("the test does not know {other}"),
                // Only earlier variables are expanded.
                None => variables
                    .iter()
                    .fold(text(&variable["value"]).to_owned(), |value, (name, with)| {
                        value.replace(&format!("$({name})"), with)
                    }),
            };
            variables.insert(text(&variable["name"]).to_owned(), value);
        }
        variables
    }

    /// Each mount path of the container, with the folder that stands for it.
    fn mounts<'a>(&self, spec: &'a Value, pod: Pod<'_>) -> Vec<(&'a str, PathBuf)> {
        let folder = |name: &Value| {
            let Some(volume) = items(&spec["volumes"]).iter().find(|it| it["name"] == *name) else {
                return self.volume(&format!("{}-{}", text(name), self.pod_name(pod.ordinal)));
            };
            let claim = volume["persistentVolumeClaim"]["claimName"].as_str();
            if let Some(name) = claim.or(volume["hostPath"]["path"].as_str()) {
                self.volume(name)
            } else if let Some(name) = volume["configMap"]["name"].as_str() {
                self.keys(name)
            } else {
                self.project(&volume["projected"])
            }
        };
        let mounts = items(&spec["containers"][0]["volumeMounts"]).iter();
        mounts.map(|mount| (text(&mount["mountPath"]), folder(&mount["name"]))).collect()
    }

    /// A new folder with only the keys that a volume names.
    fn project(&self, volume: &Value) -> PathBuf {
        let folder = tempfile::tempdir_in(&self.dir).expect("temp dir").keep();
        for secret in
            items(&volume["sources"]).iter().map(|it| it.get("configMap").unwrap_or(&it["secret"]))
        {
            for item in items(&secret["items"]) {
                let file = folder.join(text(&item["path"]));
                let source = self.keys(text(&secret["name"])).join(text(&item["key"]));
                fs::copy(source, &file).expect("the Secret has this key");
                // In a pod the group may read it, which a node accepts on a read-only mount.
                fs::set_permissions(file, fs::Permissions::from_mode(0o400)).expect("chmod");
            }
        }
        folder
    }

    fn localize(&self, value: &str, pod: Pod<'_>, mounts: &[(&str, PathBuf)]) -> String {
        if value.starts_with('/') {
            let below = |(at, folder): &(&str, PathBuf)| {
                Some(folder.join(Path::new(value).strip_prefix(at).ok()?).display().to_string())
            };
            return mounts.iter().find_map(below).unwrap_or_else(|| panic!("{value}: no mount"));
        }
        let mut value = value.replace("0.0.0.0", &address(pod.ordinal).to_string());
        for ordinal in ORDINALS {
            let (pod, service) = (self.pod_name(ordinal), &self.names[1]);
            let name = format!("{pod}.{service}.{NAMESPACE}.svc.cluster.local");
            value = value.replace(&name, &address(ordinal).to_string());
        }
        assert!(!value.contains(".svc"), "{value} names no pod");
        value
    }

    fn pod_name(&self, ordinal: u8) -> String {
        format!("{}-{ordinal}", self.names[0])
    }

    fn folder(&self, name: &str) -> PathBuf {
        let folder = self.dir.join(name);
        fs::create_dir_all(&folder).expect("create a folder");
        folder
    }
}
