//! Turns a sample of the node into the text format of Prometheus.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet, prometheus_text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::catalog::{self, Family, Node, Series};
use crate::admin::ProcessUse;
use crate::histogram::Histogram;
use crate::shared::Shared;

/// Renders the current values of all metrics.
pub(super) fn render(shared: &Shared) -> String {
    let node = Node {
        sample: &shared.sample(),
        config: &shared.config,
        map: &shared.layouts.current(),
        watched: &Vec::from_iter(shared.watched_groups()),
        safety: shared.safety(),
        process: ProcessUse::now(),
        started: shared.started,
    };
    encode(Scrape { numbers: catalog::families(&node), histograms: catalog::histograms(shared) })
}

fn encode(scrape: Scrape) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(scrape));
    let mut text = String::new();
    prometheus_text::encode(&mut text, &registry).expect("writing to a string cannot fail");
    text
}

/// The cores count by themselves, so the registry holds nothing but the values of one scrape.
#[derive(Debug)]
struct Scrape {
    numbers: Vec<Family>,
    histograms: Vec<Family<Histogram>>,
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for Family { name, help, series } in &self.numbers {
            // The encoder appends the suffix of counters itself.
            let (name, kind) = match name.strip_suffix("_total") {
                Some(name) => (name, MetricType::Counter),
                None => (*name, MetricType::Gauge),
            };
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for Series { labels, value } in series {
                encode_value(family.encode_family(labels)?, kind, *value)?;
            }
        }
        for Family { name, help, series } in &self.histograms {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
            for Series { labels, value } in series {
                encode_histogram(family.encode_family(labels)?, value)?;
            }
        }
        Ok(())
    }
}

fn encode_histogram(mut encoder: MetricEncoder<'_>, histogram: &Histogram) -> fmt::Result {
    let seconds = |usec: u64| usec as f64 / 1e6;
    // The encoder accumulates the buckets, and derives the infinite one from the count.
    let buckets: Vec<_> = Histogram::bounds_usec().map(seconds).zip(histogram.counts).collect();
    let (sum, count) = (seconds(histogram.sum_usec), histogram.counts.iter().sum());
    encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
}

/// Whole numbers are written without a fraction, for people and shell scripts.
fn encode_value(encoder: MetricEncoder<'_>, kind: MetricType, value: f64) -> fmt::Result {
    let whole = (value.fract() == 0.0 && (0.0..1e18).contains(&value)).then_some(value as u64);
    match (kind, whole) {
        (MetricType::Counter, Some(whole)) => ConstCounter::new(whole).encode(encoder),
        (MetricType::Counter, None) => ConstCounter::new(value).encode(encoder),
        (_, Some(whole)) => ConstGauge::new(whole).encode(encoder),
        (_, None) => ConstGauge::new(value).encode(encoder),
    }
}

#[cfg(test)]
mod tests {
    use coracle_engine::{CoreStats, WallMillis};
    use coracle_setup::config::{Config, test_config};

    use super::*;
    use crate::shared::{CoreSample, Sample};

    fn config() -> Config {
        test_config("--id 1 --cluster a --data-dir /d --cores 0,0 --node 1=h:1/10/20")
    }

    fn text(config: &Config, sample: &Sample) -> String {
        let (process, started) = (ProcessUse::default(), WallMillis(1500));
        let node =
            Node { sample, config, map: &config.map, watched: &[], safety: None, process, started };
        encode(Scrape { numbers: catalog::families(&node), histograms: Vec::new() })
    }

    /// Zeros would look like a full disk, or like counters that were reset.
    #[test]
    fn what_is_not_known_yet_is_left_out() {
        let stats = CoreStats { commands: 7, ..CoreStats::default() };
        let sample = Sample::of(vec![None, Some(CoreSample { stats, ..CoreSample::default() })]);
        let text = text(&config(), &sample);
        for line in ["coracle_commands_total{core=\"1\"} 7", "coracle_healthy 0"] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
        for part in ["core=\"0\"", "\ncoracle_disk_free_bytes", "\ncoracle_clock_error_seconds"] {
            assert!(!text.contains(part), "{part} in {text}");
        }
    }

    /// The name of a cluster is any text, and a value may be negative or beyond `i64`.
    #[test]
    fn odd_values_keep_the_format() {
        let mut config = config();
        config.cluster = "a\"b\\c\nd\x1b".to_owned();
        let mut core = CoreSample::default();
        core.disk.free_bytes = u64::MAX;
        let mut sample = Sample::of(vec![Some(core); 2]);
        sample.clock_error_ms = Some(-2000);
        let text = text(&config, &sample);
        assert!(text.contains(r#"cluster="a\"b\\c\nd\\x1b""#), "{text}");
        let value = |series: &str| {
            let found = text.lines().find_map(|line| line.strip_prefix(series));
            found.expect(series).parse::<f64>().expect(series)
        };
        assert_eq!(value("coracle_clock_error_seconds "), -2.0);
        assert_eq!(value("process_start_time_seconds "), 1.5);
        assert_eq!(value("coracle_disk_free_bytes{core=\"0\"} "), u64::MAX as f64);
    }
}
