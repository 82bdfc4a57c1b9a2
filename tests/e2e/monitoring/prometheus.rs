//! Which alerts of deploy/alerts.yml fire on what real nodes serve. `promtool` evaluates them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;
use std::time::{Instant, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::common::http::{get, health};
use crate::common::{Cluster, Options, PATIENCE, skip, wait_until};

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/alerts.yml");

/// A cluster that is not started yet, and the admin port of each node.
pub(crate) fn prepare(options: &Options) -> (Cluster, Vec<u16>) {
    let mut cluster = Cluster::prepare(options);
    let ports: Vec<_> = (0..options.nodes).map(|_| cluster.free_ports().plain).collect();
    for (node, port) in cluster.nodes.iter_mut().zip(&ports) {
        node.set("--admin-port", &port.to_string());
    }
    (cluster, ports)
}

pub(crate) fn wait_until_healthy(ports: &[u16]) {
    wait_until("all are healthy", || ports.iter().all(|&port| health(port) == "ok"));
}

/// The value of each series, with the labels that Prometheus adds.
type Scrape = BTreeMap<String, String>;

/// A Prometheus that has scraped some nodes once.
pub(crate) struct Prometheus {
    ports: Vec<u16>,
    first: Scrape,
}

impl Prometheus {
    /// Reports `test` as skipped if there is no `promtool`.
    pub(crate) fn is_installed(test: &str) -> bool {
        let is_installed = Command::new("promtool").arg("--version").output().is_ok();
        if !is_installed {
            skip(test, "promtool is not installed");
        }
        is_installed
    }

    pub(crate) fn watch(ports: &[u16]) -> Self {
        Self { ports: ports.to_vec(), first: scrape(ports) }
    }

    /// Waits until exactly these alerts would fire if the nodes stayed as they are.
    pub(crate) fn expect(&self, alerts: &[&str]) {
        self.wait_for(alerts, 8, |_, now| [now; 7].join(" "));
    }

    /// The same after so many minutes, in which each series has the `value` for its name and its
    /// present value.
    pub(crate) fn expect_within(
        &self,
        minutes: u32,
        value: impl Fn(&str, &str) -> String,
        alerts: &[&str],
    ) {
        self.wait_for(alerts, minutes, |name, now| format!("{}+0x{minutes}", value(name, now)));
    }

    /// The same if in each minute the histograms grew by as much as since the first scrape.
    pub(crate) fn expect_if_repeated(&self, alerts: &[&str]) {
        self.wait_for(alerts, 8, |name, now| match self.first.get(name) {
            Some(first) if name.contains("_bucket{") => {
                let [first, last] = [first, now].map(|it| it.parse::<u64>().expect(name));
                format!("{now}+{}x6", last - first)
            }
            _ => [now; 7].join(" "),
        });
    }

    fn wait_for(&self, alerts: &[&str], minutes: u32, future: impl Fn(&str, &str) -> String) {
        let start = Instant::now();
        while let Err(difference) = self.evaluate(alerts, minutes, &future) {
            assert!(start.elapsed() < PATIENCE, "{difference}");
        }
    }

    /// The first scrape stands for two minutes, and a new one for those after them. `future`
    /// makes the values of those from the name and the new value of a series.
    fn evaluate(
        &self,
        alerts: &[&str],
        minutes: u32,
        future: impl Fn(&str, &str) -> String,
    ) -> Result<(), String> {
        let now = scrape(&self.ports);
        let names: BTreeSet<_> = self.first.keys().chain(now.keys()).collect();
        // `promtool` takes its time for each series, and the rules name few of them.
        let rules = fs::read_to_string(RULES).expect(RULES);
        let is_named = |name: &&String| name.split('{').next().is_some_and(|it| rules.contains(it));
        let series = names.into_iter().filter(is_named).map(|name| {
            let before = self.first.get(name).map_or("_", String::as_str);
            let after = now.get(name).map_or_else(|| "stale".to_owned(), |it| future(name, it));
            json!({"series": name, "values": format!("{before} {before} {after}")})
        });
        let firing = |name| json!({"labels": format!("{{alertname=\"{name}\"}}"), "value": 1});
        let test = json!({
            "rule_files": [RULES],
            "evaluation_interval": if minutes.is_multiple_of(120) { "2h" } else { "1m" },
            "tests": [{
                "interval": "1m",
                "input_series": series.collect::<Value>(),
                "promql_expr_test": [{
                    "expr": "group by (alertname) (ALERTS{alertstate=\"firing\"})",
                    "eval_time": format!("{minutes}m"),
                    "exp_samples": alerts.iter().map(firing).collect::<Value>(),
                }],
            }],
        });
        let file = tempfile::NamedTempFile::new().expect("a file");
        // JSON is YAML too.
        fs::write(&file, test.to_string()).expect("write");
        let output = Command::new("promtool").args(["test", "rules"]).arg(file.path()).output();
        let output = output.expect("run promtool");
        let told = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(()) } else { Err(told) }
    }
}

fn scrape(ports: &[u16]) -> Scrape {
    let mut all = Scrape::new();
    for port in ports {
        let target = format!("job=\"coracle\",instance=\"{port}\"");
        let body = get(*port, "/metrics").ok().map(|response| response.body);
        all.insert(format!("up{{{target}}}"), u8::from(body.is_some()).to_string());
        for line in body.iter().flat_map(|it| it.lines()).filter(|line| !line.starts_with('#')) {
            let (series, value) = line.rsplit_once(' ').expect(line);
            let series = match series.split_once('{') {
                Some((name, labels)) => format!("{name}{{{target},{labels}"),
                None => format!("{series}{{{target}}}"),
            };
            let times = ["coracle_last_backup_time", "coracle_tls_certificate_"];
            let is_time = times.iter().any(|it| series.starts_with(it)) && value != "0";
            all.insert(series, if is_time { in_test_time(value) } else { value.to_owned() });
        }
    }
    all
}

/// The clock of `promtool` begins at 0, so a Unix time becomes its distance from now.
fn in_test_time(unix_seconds: &str) -> String {
    let now = UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64();
    (unix_seconds.parse::<f64>().expect(unix_seconds) - now).to_string()
}
