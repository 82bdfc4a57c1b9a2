//! Runs the simulator, from the build of the tests.

use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::context::{Context, read};
use crate::process;
use crate::report::{Outcome, Tally};

/// Longest that one run of the simulator may take.
const SIM_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Seeds for every profile.
const PROFILES: &str = "crates/sim/seeds/profiles.txt";

/// Regressions that the test command runs. Older seeds no longer lead to the runs that failed, so
/// their tests stand for them until a soak run.
const NEWEST_REGRESSIONS: usize = 10;
/// Most fresh seeds per profile. Few machines get through them in the time below.
const FRESH_SEEDS: u64 = 2000;
/// Seconds for the fresh seeds of `mix`, which draws from the faults of most other profiles.
const MIX_SECONDS: u64 = 120;
/// Seconds for the fresh seeds of each other profile.
const PROFILE_SECONDS: u64 = 20;
/// Fresh seeds that are run twice, to see that nothing but the seed decides.
const TWICE_SEEDS: u64 = 30;
/// The same for the profiles with code of their own.
const TWICE_PROFILES: &str = "transaction-moves collection-moves queue-moves backup-moves \
    pipelines large colocated failover cores restores scripts sole waits splits";

pub(crate) fn stored_seeds(context: &Context) -> Result<Outcome> {
    let runs = [
        format!("regressions --last {NEWEST_REGRESSIONS}"),
        format!("regressions {PROFILES}"),
        "--seeds 0..2 --seconds 5 --doublecheck".to_owned(),
    ];
    run_all(context, &runs)
}

pub(crate) fn fresh_seeds(context: &Context) -> Result<Outcome> {
    let first = context.soak_seed().context("only a soak run has fresh seeds")?;
    let mut runs = vec!["regressions".to_owned()];
    for line in read(&context.root().join(PROFILES))?.lines().filter(|it| !it.starts_with('#')) {
        let [profile, seconds, _] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            continue;
        };
        let time = if profile == "mix" { MIX_SECONDS } else { PROFILE_SECONDS };
        let end = first + FRESH_SEEDS;
        runs.push(format!(
            "--seeds {first}..{end} --profile {profile} --seconds {seconds} --at-most {time}"
        ));
    }
    runs.push(format!("--seeds {first}..{} --doublecheck", first + TWICE_SEEDS));
    for profile in TWICE_PROFILES.split(' ') {
        let seeds = format!("{first}..{}", first + 4);
        runs.push(format!("--seeds {seeds} --seconds 3 --doublecheck --profile {profile}"));
    }
    runs.push("planted".to_owned());
    run_all(context, &runs)
}

fn run_all(context: &Context, runs: &[String]) -> Result<Outcome> {
    let mut outcome = Outcome::default();
    for args in runs {
        process::run(context.command(context.binary("sim")).args(args.split(' ')), SIM_LIMIT)?;
        outcome.tally += Tally::PASSED;
    }
    Ok(outcome)
}
