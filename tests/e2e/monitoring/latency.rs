//! The latency histograms, in `/metrics` and in `INFO histograms`.

use std::collections::BTreeMap;

use super::{scrape, start, sum};
use crate::common::client::text;
use crate::common::{Cluster, Options, wait_until};

const COMMANDS: &str = "coracle_command_duration_seconds";
const STAGES: &str = "coracle_write_stage_duration_seconds";

/// The numbers in each line of `INFO histograms`, by its name without `histogram_`.
fn lines(info: &str) -> BTreeMap<&str, Vec<u64>> {
    let lines = info.strip_prefix("# Histograms\r\n").expect(info).lines();
    let pairs = lines.map(|it| it.strip_prefix("histogram_").and_then(|it| it.split_once(':')));
    let numbers = |list: &str| list.split(',').map(|it| it.parse().expect(info)).collect();
    pairs.map(|pair| pair.expect(info)).map(|(name, list)| (name, numbers(list))).collect()
}

/// The bounds in seconds and the cumulative counts of a kind of command.
fn buckets(metrics: &str, kind: &str) -> Vec<(f64, u64)> {
    let start = format!("{COMMANDS}_bucket{{kind=\"{kind}\",le=\"");
    let pairs = metrics.lines().filter_map(|line| line.strip_prefix(&start)?.split_once("\"} "));
    pairs.map(|(bound, count)| (bound.parse().expect(bound), count.parse().expect(count))).collect()
}

#[test]
fn histograms_count_each_kind_of_command_on_all_cores() {
    let (cluster, ports) = start(&Options { cores: 2, ..Options::single() });
    // Any core may take a new connection.
    let (port, run) = (ports[0], |line: &str| text(&cluster.nodes[0].client().run(line)));
    let seconds = |kind: &str| sum(port, &format!("{COMMANDS}_sum{{kind=\"{kind}\"}}"));
    let before = seconds("other");
    for line in ["BLPOP empty 0.3", "XREAD BLOCK 1 STREAMS empty 0", "WAIT 1 300"] {
        run(line);
    }
    assert_eq!([seconds("read"), seconds("write"), seconds("other")], [0.0, 0.0, before]);

    for key in Cluster::keys("key", 40) {
        assert_eq!(run(&format!("SET {key} value")), "OK");
    }
    for line in ["GET key:0", "XREAD STREAMS empty 0", "EVAL return 0", "GET", "CONFIG RESETSTAT"] {
        run(line);
    }
    for line in ["PING", "DBSIZE", "KV.STATUS", "SLOWLOG GET", "AUTH password"] {
        run(line);
    }
    assert!(!run("INFO").contains("histogram_"));
    let mut client = cluster.nodes[0].client();
    for line in ["MULTI", "SET a 1", "GET a", "EXEC"] {
        client.run(line);
    }

    let (info, metrics) = (run("INFO histograms"), scrape(port));
    let lines = lines(&info);
    let bounds = lines["bounds_usec"].iter().map(|&usec| usec as f64 / 1e6).chain([f64::INFINITY]);
    for (kind, calls) in [("read", 2), ("write", 40), ("transaction", 1), ("script", 1)] {
        let cumulative = (1..=lines[kind].len()).map(|end| lines[kind][..end].iter().sum());
        let want: Vec<_> = bounds.clone().zip(cumulative).collect();
        assert_eq!(want.last(), Some(&(f64::INFINITY, calls)), "{kind} in {info}");
        assert_eq!(buckets(&metrics, kind), want, "{kind}");
    }
    assert!(lines["other"].iter().sum::<u64>() >= 13, "{info}");
    assert!(seconds("write") > 0.0);
    for stage in ["batch", "disk", "replicas", "apply", "reply", "log_write"] {
        let series = format!("{STAGES}_count{{stage=\"{stage}\"}}");
        wait_until(&format!("{stage} has a sample"), || sum(port, &series) > 0.0);
    }
}
