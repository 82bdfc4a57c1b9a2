//! The mutation check: would a bug be found?

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use comfy_table::{Table, presets};
use coracle_sim::run::{Options, catch_panics, run};
use indicatif::{ProgressBar, ProgressStyle};

use crate::cli::sweep::parse_line;

/// Seeds that are tried for a bug whose stored seed does not find it.
const OTHER_SEEDS: u64 = 400;

/// A bug of any crate, by its name.
type Bug = &'static str;

/// The bugs of all crates.
fn all() -> impl Iterator<Item = Bug> {
    fn names<B: Copy + Into<Bug>>(bugs: &[B]) -> impl Iterator<Item = Bug> {
        bugs.iter().map(|&bug| bug.into())
    }
    names(coracle_raft::Bug::ALL)
        .chain(names(coracle_engine::planted::Bug::ALL))
        .chain(names(coracle_wal::planted::Bug::ALL))
        .chain(names(coracle_net::planted::Bug::ALL))
}

/// What became of one bug.
struct Hunt {
    bug: Bug,
    /// The first seed that finds it, and by which rule.
    found: Option<(u64, &'static str)>,
    took: Duration,
}

impl Hunt {
    fn line(&self) -> String {
        match self.found {
            Some((seed, rule)) => format!("{}: seed {seed}, {rule}", self.bug),
            None => format!("{}: NOT found", self.bug),
        }
    }
}

/// The bug of a name.
pub(crate) fn named(name: &str) -> Result<Bug> {
    let bug = all().find(|&bug| bug == name);
    bug.with_context(|| format!("no bug is called {name:?}; `sim mutants` lists them"))
}

/// Plants bugs one after the other and prints which seed finds each; whether all were found.
pub(crate) fn run_all(
    seeds: u64,
    only: &[String],
    options: &Options,
    threads: usize,
) -> Result<bool> {
    let bugs: VecDeque<Bug> = if only.is_empty() {
        all().collect()
    } else {
        only.iter().map(|name| named(name)).collect::<Result<_>>()?
    };
    let count = bugs.len();
    let bar = ProgressBar::new(count as u64).with_style(
        ProgressStyle::with_template("{bar:30} {pos}/{len} bugs, {elapsed}, {msg}")
            .unwrap_or_else(|_| ProgressStyle::default_bar()),
    );
    let queue = Mutex::new(bugs);
    let (sender, results) = mpsc::channel();
    let mut hunts = Vec::new();
    thread::scope(|scope| {
        for _ in 0..threads {
            let (sender, queue) = (sender.clone(), &queue);
            scope.spawn(move || {
                catch_panics();
                loop {
                    let bug = queue.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
                    let Some(bug) = bug else { return };
                    if sender.send(hunt(bug, seeds, options)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for hunt in results {
            if bar.is_hidden() {
                eprintln!("{}", hunt.line());
            }
            bar.set_message(hunt.bug);
            bar.inc(1);
            hunts.push(hunt);
        }
    });
    bar.finish_and_clear();
    hunts.sort_by_key(|hunt| all().position(|bug| bug == hunt.bug));
    println!("{}", table(&hunts));
    let missed: Vec<&str> =
        hunts.iter().filter(|h| h.found.is_none()).map(|hunt| hunt.bug).collect();
    println!("{} of {count} planted bugs found within {seeds} seeds", count - missed.len());
    if !missed.is_empty() {
        println!("NOT found: {}", missed.join(", "));
    }
    Ok(missed.is_empty())
}

/// Plants each bug of `crates/sim/seeds/planted.txt`; whether its stored seed finds it.
/// A change to the engine or the simulator may change what a seed does, so another one to store is
/// then named.
pub(crate) fn run_stored() -> Result<bool> {
    let mut are_found = true;
    for line in include_str!("../../seeds/planted.txt").lines().filter(|it| !it.starts_with('#')) {
        let malformed = || format!("{line:?} is not `bug profile seconds seed`");
        let (bug, run) = line.split_once(' ').with_context(malformed)?;
        let (bug, job) = (named(bug)?, &parse_line(run).with_context(malformed)?[0]);
        let found = first_finding(bug, [job.seed].into_iter().chain(0..OTHER_SEEDS), &job.options);
        let is_stored = found.is_some_and(|(seed, _)| seed == job.seed);
        let advice = if is_stored || found.is_none() { "" } else { "; STORE this seed" };
        println!("{}{advice}", Hunt { bug, found, took: Duration::ZERO }.line());
        are_found &= is_stored;
    }
    Ok(are_found)
}

fn hunt(bug: Bug, seeds: u64, options: &Options) -> Hunt {
    let started = Instant::now();
    let found = first_finding(bug, 0..seeds, options);
    Hunt { bug, found, took: started.elapsed() }
}

/// The first of the seeds that finds the bug, and by which rule.
fn first_finding(
    bug: Bug,
    mut seeds: impl Iterator<Item = u64>,
    options: &Options,
) -> Option<(u64, &'static str)> {
    let options = Options { bug: Some(bug), ..*options };
    seeds.find_map(|seed| {
        let failure = run(seed, &options, None).failure?;
        // A checker that gives up has found nothing.
        (failure.kind != "undecided").then_some((seed, failure.kind))
    })
}

fn table(hunts: &[Hunt]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(["bug", "first seed", "found by", "seconds"]);
    for Hunt { bug, found, took } in hunts {
        let seed = found.map_or("-".to_owned(), |(seed, _)| seed.to_string());
        let rule = found.map_or("NOT FOUND", |(_, rule)| rule);
        let took = format!("{:.1}", took.as_secs_f64());
        table.add_row([(*bug).to_owned(), seed, rule.to_owned(), took]);
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two bugs with one name would be planted together, and one could hide that the other is
    /// never found.
    #[test]
    fn names_are_unique_across_crates() {
        for bug in all() {
            assert_eq!(all().filter(|&other| other == bug).count(), 1, "{bug}");
        }
    }
}
