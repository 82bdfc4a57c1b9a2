//! Many seeds on many threads.

use std::collections::VecDeque;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum as _;
use comfy_table::{Cell, CellAlignment, Table, presets};
use coracle_sim::Micros;
use coracle_sim::plan::{Profile, SECOND};
use coracle_sim::report::Counters;
use coracle_sim::run::{Options, Outcome, catch_panics, run};
use indicatif::{ProgressBar, ProgressStyle};

/// A history may be too dear to check: finding out whether it is linearizable is NP-complete
/// (Gibbons and Korach, SIAM J. Comput. 1997), and bursts of unknown outcomes on one key bring that
/// home. At most one run in so many may end like that, or the sweep shows too little.
const UNDECIDED_ONE_IN: u64 = 500;

/// One run that is wanted.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) seed: u64,
    pub(crate) options: Options,
}

/// How the runs are done.
pub(crate) struct Plan {
    pub(crate) threads: usize,
    /// Each run is done twice, and must be the same.
    pub(crate) twice: bool,
    /// No run begins later than this.
    pub(crate) at_most: Option<Duration>,
}

/// Runs every seed of a range, or as many as there is time for; whether all were clean.
pub(crate) fn sweep(seeds: Range<u64>, options: &Options, plan: &Plan) -> Result<bool> {
    let jobs = seeds.map(|seed| Job { seed, options: options.clone() }).collect();
    Ok(run_all(jobs, plan))
}

/// Runs the seeds of a file of regressions, or the `last` ones; whether all were clean.
pub(crate) fn regressions(file: &Path, last: Option<usize>, threads: usize) -> Result<bool> {
    let text = fs::read_to_string(file)
        .with_context(|| format!("cannot read the seeds of {}", file.display()))?;
    let mut jobs = VecDeque::new();
    for (number, line) in text.lines().enumerate() {
        let wrong =
            || format!("{}:{}: not `profile seconds seed [fixed]`", file.display(), number + 1);
        jobs.extend(parse_line(line).with_context(wrong)?);
    }
    jobs.drain(..last.map_or(0, |last| jobs.len().saturating_sub(last)));
    if jobs.is_empty() {
        bail!("{} holds no seed", file.display());
    }
    Ok(run_all(jobs, &Plan { threads, twice: false, at_most: None }))
}

/// The runs of `profile seconds seed [fixed]  # comment`. The seed may be a range, `A..B`.
pub(crate) fn parse_line(line: &str) -> Option<Vec<Job>> {
    let words: Vec<&str> = line.split('#').next()?.split_whitespace().collect();
    let (profile, seconds, seeds, fixed) = match words[..] {
        [] => return Some(Vec::new()),
        [profile, seconds, seeds] => (profile, seconds, seeds, false),
        [profile, seconds, seeds, "fixed"] => (profile, seconds, seeds, true),
        _ => return None,
    };
    let profile = Profile::from_str(profile, false).ok()?;
    let options = Options { profile, seconds: seconds.parse().ok()?, fixed, bug: None };
    let job = |seed| Job { seed, options: options.clone() };
    match seeds.parse() {
        Ok(seed) => Some(vec![job(seed)]),
        Err(_) => Some(super::parse_range(seeds).ok()?.map(job).collect()),
    }
}

/// Runs jobs and prints a report; whether all were clean.
fn run_all(jobs: VecDeque<Job>, plan: &Plan) -> bool {
    let started = Instant::now();
    let end = plan.at_most.map(|at_most| started + at_most);
    let wanted = jobs.len() as u64;
    let bar = ProgressBar::new(wanted).with_style(
        ProgressStyle::with_template("{bar:30} {pos}/{len} seeds, {per_sec}, {eta} left, {msg}")
            .unwrap_or_else(|_| ProgressStyle::default_bar()),
    );
    let queue = Mutex::new(jobs);
    let (sender, results) = mpsc::channel();
    let mut totals = Counters::default();
    let (mut failed, mut simulated, mut busy) = (Vec::new(), 0, 0.0);
    let mut recoveries: Vec<(Micros, u64)> = Vec::new();
    thread::scope(|scope| {
        for _ in 0..plan.threads {
            let (sender, queue) = (sender.clone(), &queue);
            scope.spawn(move || work(queue, end, &sender, plan.twice));
        }
        drop(sender);
        for (job, outcome) in results {
            totals.merge(&outcome.counters);
            simulated += outcome.simulated;
            busy += outcome.took.as_secs_f64();
            recoveries.extend(outcome.recovery.map(|recovery| (recovery, job.seed)));
            if let Some(failure) = &outcome.failure {
                bar.println(format!("FAILED seed {}: {failure}", job.seed));
                failed.push((job, failure.clone()));
                bar.set_message(format!("{} failed", failed.len()));
            }
            bar.inc(1);
        }
    });
    bar.finish_and_clear();
    let untried = queue.into_inner().unwrap_or_else(PoisonError::into_inner).len() as u64;
    let count = wanted - untried;
    let simulated = simulated as f64 / SECOND as f64;
    println!("{}", table(&totals));
    println!(
        "{count} seeds, {simulated:.0} s simulated in {:.1} s: {:.0} simulated seconds per second \
         and core",
        started.elapsed().as_secs_f64(),
        simulated / f64::max(busy, 1e-9),
    );
    if let Some(&(longest, seed)) = recoveries.iter().max() {
        let sum: Micros = recoveries.iter().map(|(recovery, _)| recovery).sum();
        let mean = sum as f64 / recoveries.len() as f64 / SECOND as f64;
        let longest = longest as f64 / SECOND as f64;
        println!(
            "a quorum in peace served every group after {mean:.2} s in the mean, {longest:.2} s \
             at most (seed {seed})"
        );
    }
    failed.sort_by_key(|(job, _)| job.seed);
    let (undecided, failed): (Vec<_>, Vec<_>) =
        failed.into_iter().partition(|(_, failure)| failure.kind == "undecided");
    for (title, runs) in [("UNDECIDED", &undecided), ("FAILED", &failed)] {
        for (job, failure) in runs {
            let first = failure.text.lines().next().unwrap_or_default();
            println!("\n{title} {}: {first}\n  replay: {}", failure.kind, command(job));
        }
    }
    if untried > 0 {
        println!("the time was over: {untried} of {wanted} seeds were not tried");
    }
    let too_many = undecided.len() as u64 * UNDECIDED_ONE_IN > count;
    match (failed.len(), undecided.len()) {
        (0, 0) if count == 0 => println!("no seed was tried: that shows nothing"),
        (0, 0) => println!("ok: nothing found"),
        (0, some) if !too_many => {
            println!("\nok: nothing found; the histories of {some} of {count} runs are undecided");
        }
        (some, open) => println!("\n{some} of {count} seeds failed, {open} are undecided"),
    }
    count > 0 && failed.is_empty() && !too_many
}

fn work(
    queue: &Mutex<VecDeque<Job>>,
    end: Option<Instant>,
    sender: &mpsc::Sender<(Job, Outcome)>,
    twice: bool,
) {
    catch_panics();
    while end.is_none_or(|end| Instant::now() < end) {
        let job = queue.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        let Some(job) = job else { return };
        let mut outcome = run(job.seed, &job.options, None);
        if twice && outcome.failure.is_none() {
            let again = run(job.seed, &job.options, None);
            if again.trace_hash != outcome.trace_hash {
                let text = format!("{:016x} and {:016x}", outcome.trace_hash, again.trace_hash);
                outcome.failure = Some(coracle_sim::report::Failure {
                    kind: "doublecheck",
                    text: format!("two runs have different traces: {text}"),
                    at: 0,
                });
            }
        }
        if sender.send((job, outcome)).is_err() {
            return;
        }
    }
}

/// The command that replays a run.
pub(crate) fn command(job: &Job) -> String {
    let Options { profile, seconds, fixed, bug } = job.options;
    let fixed = if fixed { " --fixed" } else { "" };
    let plant = bug.map(|bug| format!(" --plant {bug}")).unwrap_or_default();
    format!(
        "cargo run --release -p sim -- --seed {} --profile {profile} --seconds {seconds}\
         {fixed}{plant}",
        job.seed
    )
}

/// What happened, in two columns of names and numbers.
pub(crate) fn table(counters: &Counters) -> String {
    let mut rows: Vec<(String, u64)> =
        counters.rows().into_iter().map(|(name, count)| (name.replace('_', " "), count)).collect();
    let faults = counters.faults.iter();
    rows.extend(faults.map(|(fault, count)| (format!("fault {}", fault.name()), *count)));
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    let lines = rows.len().div_ceil(3);
    for line in 0..lines {
        let cells = (0..3).filter_map(|column| rows.get(column * lines + line));
        table.add_row(cells.flat_map(|(name, count)| {
            [Cell::new(name), Cell::new(count).set_alignment(CellAlignment::Right)]
        }));
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_holds_no_seed_one_seed_or_a_range() {
        let cases: &[(&str, Option<&[u64]>)] = &[
            ("# mix 20 7", Some(&[])),
            ("mix 20 7 fixed  # why", Some(&[7])),
            ("moves 4 7..9", Some(&[7, 8])),
            ("mix 20 9..7", None),
            ("mix 20", None),
            ("unknown 20 7", None),
        ];
        for &(line, want) in cases {
            let seeds = parse_line(line).map(|jobs| jobs.iter().map(|job| job.seed).collect());
            assert_eq!(seeds, want.map(<[u64]>::to_vec), "{line}");
        }
    }

    #[test]
    fn every_profile_has_stored_seeds() {
        let lines = include_str!("../../seeds/profiles.txt").lines();
        let jobs: Vec<Job> = lines.flat_map(|line| parse_line(line).expect(line)).collect();
        for &profile in Profile::value_variants() {
            assert!(jobs.iter().any(|job| job.options.profile == profile), "{profile}");
        }
    }

    #[test]
    fn a_sweep_ends_in_time_and_shows_nothing_without_a_seed() {
        let options = Options { profile: Profile::Calm, seconds: 1, fixed: true, bug: None };
        let plan = |at_most| Plan { threads: 2, twice: false, at_most: Some(at_most) };
        assert!(sweep(0..2, &options, &plan(Duration::from_secs(3600))).expect("a sweep"));
        assert!(!sweep(0..2, &options, &plan(Duration::ZERO)).expect("a sweep"));
    }
}
