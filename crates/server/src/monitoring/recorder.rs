//! The thread that records the node's history from what the cores publish.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use coracle_control::NodeState;

use crate::admin::ProcessUse;
use crate::clock::wall;
use crate::histogram::Histogram;
use crate::history::{HistoryFile, HistoryPoint, Resolution};
use crate::shared::{CoreSample, Sample, Shared};

/// A restart loses at most so much of the current minute.
const SAVE_MS: u64 = 10_000;

/// The counters of the process at one moment.
struct Reading {
    at: Instant,
    sample: Sample,
    histograms: Vec<(&'static str, Histogram)>,
    cpu_seconds: f64,
    errors: u64,
    flushes: u64,
}

/// Records for ever, on the calling thread.
pub(crate) fn record_history(shared: &Shared, data_dir: &Path) {
    let (history, mut last) = (&shared.timings.history, Reading::of(shared));
    let [mut recent, mut file] =
        [Resolution::Recent, Resolution::Day].map(|it| HistoryFile::new(data_dir, it));
    recent.read().iter().for_each(|point| history.put(Resolution::Recent, point));
    let saved = file.read().into_iter().inspect(|point| history.put(Resolution::Day, point));
    let mut minute = saved.fold(HistoryPoint::default(), |_, later| later);
    let (mut met, mut has_started, mut has_failed) = (BTreeSet::new(), true, false);
    let (step_ms, minute_ms) = (Resolution::Recent.step_ms(), Resolution::Day.step_ms());
    loop {
        // A sleep may end just before the wall clock has reached the end of its step.
        let time_ms = (wall().0 + step_ms / 10) / step_ms * step_ms;
        let rest_ms = (time_ms + step_ms).saturating_sub(wall().0).min(2 * step_ms);
        thread::sleep(Duration::from_millis(rest_ms));
        let next = Reading::of(shared);
        let lost = lost_nodes(shared, &next.sample, &mut met);
        let point = HistoryPoint { time_ms, lost, has_started, ..next.since(&last) };
        (last, has_started) = (next, false);
        history.put(Resolution::Recent, &point);
        // A disk that refuses this also refuses the other file, which is logged.
        let _ = recent.save(&point, || history.since(Resolution::Recent, 0));
        let time_ms = time_ms / minute_ms * minute_ms;
        if minute.time_ms != time_ms {
            minute = HistoryPoint { time_ms, ..HistoryPoint::default() };
        }
        minute.add(&point);
        history.put(Resolution::Day, &minute);
        if (point.time_ms + step_ms).is_multiple_of(SAVE_MS) {
            let saved = file.save(&minute, || history.since(Resolution::Day, 0));
            if let (false, Err(error)) = (std::mem::replace(&mut has_failed, saved.is_err()), saved)
            {
                tracing::info!(target: "node", %error, "the history is only in memory for now");
            }
        }
    }
}

/// `met` has the nodes that were ever reached: one that is still starting is not lost.
fn lost_nodes(shared: &Shared, sample: &Sample, met: &mut BTreeSet<u32>) -> BTreeSet<u32> {
    let map = shared.layouts.current();
    let peers =
        |reached| sample.peers.iter().filter(move |it| it.1 == reached).map(|it| it.0.get());
    met.extend(peers(true));
    met.retain(|id| {
        map.configuration().nodes.get(id).is_some_and(|it| it.state == NodeState::Active)
    });
    peers(false).filter(|id| met.contains(id)).collect()
}

impl Reading {
    fn of(shared: &Shared) -> Self {
        let ProcessUse { user_seconds, system_seconds, .. } = ProcessUse::now();
        // The other commands include the polls of the console.
        let histograms = shared.timings.counters.histograms().filter(|it| it.0 != "other");
        let errors = shared.timings.errors.sum();
        let expected = ["MOVED", "NOSCRIPT"].iter().filter_map(|code| errors.by_code.get(*code));
        Self {
            errors: errors.total - expected.sum::<u64>(),
            flushes: shared.timings.flushes.load(Ordering::Relaxed),
            at: Instant::now(),
            sample: shared.sample(),
            histograms: histograms.collect(),
            cpu_seconds: user_seconds + system_seconds,
        }
    }

    fn since(&self, before: &Self) -> HistoryPoint {
        let kinds = self.histograms.iter().zip(&before.histograms);
        let commands = kinds.filter_map(|((kind, new), (_, old))| {
            let mut counts: Vec<_> =
                new.counts.iter().zip(old.counts).map(|(a, b)| a - b).collect();
            counts.truncate(counts.iter().rposition(|&count| count > 0)? + 1);
            Some(((*kind).to_owned(), counts))
        });
        let elapsed_ms = (self.at - before.at).as_millis() as u64;
        let cpu = |core: &Option<CoreSample>| core.map_or(Duration::ZERO, |it| it.cpu);
        let cores = self.sample.cores.iter().zip(&before.sample.cores);
        // A core publishes with its ticks, so its step is not quite this one.
        let busy = cores.map(|(new, old)| elapsed_ms.min((cpu(new) - cpu(old)).as_millis() as u64));
        let elections = |reading: &Self| reading.sum(|core| core.stats.elections_won);
        HistoryPoint {
            elapsed_ms,
            commands: commands.collect(),
            cpu_ms: ((self.cpu_seconds - before.cpu_seconds) * 1000.0).round() as u64,
            core_cpu_ms: busy.collect(),
            memory_bytes: self.sum(|core| core.stats.memory_bytes) + self.sample.overhead_bytes,
            disk_bytes: self.sum(|core| core.disk.log_bytes + core.disk.checkpoint_bytes),
            keys: self.sample.cores.iter().map(|core| core.map(|it| it.stats.keys)).sum(),
            // `CONFIG RESETSTAT` lowers the count.
            errors: self.errors.saturating_sub(before.errors),
            flushes: self.flushes - before.flushes,
            elections: elections(self) - elections(before),
            ..HistoryPoint::default()
        }
    }

    fn sum(&self, figure: fn(&CoreSample) -> u64) -> u64 {
        self.sample.cores.iter().flatten().map(figure).sum()
    }
}
