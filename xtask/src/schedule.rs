//! Runs steps in stages. The lanes of a stage run at the same time, the steps of a lane in order.
//!
//! After a step has failed no other one begins. Those that are running finish.

use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Instant;

use anyhow::{Result, anyhow};

use crate::context::Context;
use crate::report::{Outcome, Report};
use crate::{output, process};

/// One line of the final table.
pub(crate) struct Step {
    pub(crate) name: &'static str,
    pub(crate) what: &'static str,
    /// Earlier steps that run whenever this one is asked for.
    pub(crate) needs: &'static [&'static str],
    pub(crate) run: fn(&Context) -> Result<Outcome>,
}

/// Steps that run one after another.
pub(crate) enum Lane {
    Normal(&'static [Step]),
    /// Gets only the CPU time that the normal lanes of its stage leave unused. That may be none,
    /// so its time limits start when those have ended.
    Idle(&'static [Step]),
    /// Its steps run only if they are asked for by name.
    OnRequest(&'static [Step]),
}

/// The stages of a command, each a list of lanes.
pub(crate) struct Plan(pub(crate) &'static [&'static [Lane]]);

impl Lane {
    const fn steps(&self) -> &'static [Step] {
        let (Self::Normal(steps) | Self::Idle(steps) | Self::OnRequest(steps)) = self;
        steps
    }
}

impl Plan {
    /// Every step, in the order of the table.
    pub(crate) fn steps(&self) -> impl Iterator<Item = &'static Step> {
        self.0.iter().copied().flatten().flat_map(Lane::steps)
    }

    /// Runs the steps in `only` and those that they need; the usual steps if it is empty.
    pub(crate) fn run(&self, context: &Context, only: &[&str]) -> Report {
        let may_run = |lane: &&Lane| !(only.is_empty() && matches!(lane, Lane::OnRequest(_)));
        let steps = self.0.iter().copied().flatten().filter(may_run).flat_map(Lane::steps);
        let asked = steps.filter(|step| only.is_empty() || only.contains(&step.name));
        let wanted: Vec<_> = asked.flat_map(|step| step.needs.iter().chain([&step.name])).collect();
        let mut report = Report::new();
        for step in self.steps() {
            let is_wanted = wanted.contains(&&step.name);
            report.list(step.name, if is_wanted { "not reached" } else { "not asked for" });
        }
        let report = Mutex::new(report);
        let locked = || report.lock().unwrap_or_else(PoisonError::into_inner);
        for stage in self.0 {
            let has_work = |lane: &&Lane| lane.steps().iter().any(|it| wanted.contains(&&it.name));
            let lanes: Vec<_> = stage.iter().filter(has_work).collect();
            let running_count = AtomicUsize::new(lanes.len());
            let normal_lanes = Arc::new(());
            let priority_work = Arc::downgrade(&normal_lanes);
            let run_lane = |lane: &Lane| {
                for step in lane.steps().iter().filter(|step| wanted.contains(&&step.name)) {
                    if locked().has_failed() {
                        break;
                    }
                    let is_idle =
                        matches!(lane, Lane::Idle(_)) && running_count.load(Ordering::SeqCst) > 1;
                    let start = Instant::now();
                    let result = run_step(context, step, is_idle.then_some(&priority_work));
                    locked().finish(step.name, result, start.elapsed());
                }
                running_count.fetch_sub(1, Ordering::SeqCst);
            };
            thread::scope(|scope| {
                for lane in lanes {
                    let guard = matches!(lane, Lane::Normal(_)).then(|| Arc::clone(&normal_lanes));
                    scope.spawn(|| {
                        run_lane(lane);
                        drop(guard);
                    });
                }
                drop(normal_lanes);
            });
        }
        report.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Uses a new thread, because only root can take a thread out of the idle scheduling class.
fn run_step(context: &Context, step: &Step, yields_to: Option<&Weak<()>>) -> Result<Outcome> {
    println!("==> {}: {}", step.name, step.what);
    let run = || {
        output::set_step(Some(step.name));
        if let Some(priority_work) = yields_to {
            process::start_limits_after(Weak::clone(priority_work));
            if !become_idle() {
                output::say("`chrt` failed, so this step competes with the others for the CPUs");
            }
        }
        (step.run)(context)
    };
    thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|_| Err(anyhow!("it panicked")))
}

/// Gives this thread, and the processes that it starts, the policy `SCHED_IDLE` (sched(7)). Unlike
/// a process with a high nice value, they give up the CPU as soon as a node wakes up.
fn become_idle() -> bool {
    let mut chrt = Command::new("chrt");
    chrt.args(["--idle", "--pid", "0", &rustix::thread::gettid().as_raw_pid().to_string()]);
    chrt.status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::time::Duration;

    use super::*;
    use crate::steps::{SOAK, TEST};

    const fn step(name: &'static str, needs: &'static [&'static str]) -> Step {
        Step { name, what: "", needs, run: |_| Ok(Outcome::passed()) }
    }

    const PLAN: Plan = Plan(&[
        &[Lane::OnRequest(&[step("rare", &[])])],
        &[Lane::Normal(&[step("a", &[])]), Lane::Normal(&[step("b", &[])])],
        &[Lane::Idle(&[Step { run: |_| Err(anyhow!("no")), ..step("c", &[]) }, step("d", &["b"])])],
    ]);

    #[test]
    fn steps_bring_what_they_need_and_none_begins_after_a_failure() {
        let cases: &[(&[&str], [&str; 5])] = &[
            (&[], ["not asked for", "ok", "ok", "FAILED", "not reached"]),
            (&["d", "rare"], ["ok", "not asked for", "ok", "not asked for", "ok"]),
        ];
        for (only, want) in cases {
            assert_eq!(PLAN.run(&Context::at("."), only).states(), want, "{only:?}");
        }
    }

    #[test]
    fn limits_of_an_idle_lane_start_when_the_normal_lanes_have_ended() {
        static SLOW_HAS_ENDED: Barrier = Barrier::new(2);
        fn exceed_limit(seconds: &str) -> Result<Outcome> {
            process::run(Command::new("sleep").arg(seconds), Duration::ZERO)?;
            Ok(Outcome::passed())
        }
        fn meet(result: Result<Outcome>) -> Result<Outcome> {
            SLOW_HAS_ENDED.wait();
            result
        }
        const PLAN: Plan = Plan(&[&[
            Lane::Normal(&[Step { run: |_| meet(Ok(Outcome::passed())), ..step("busy", &[]) }]),
            Lane::Idle(&[
                Step { run: |_| meet(exceed_limit("0.2")), ..step("slow", &[]) },
                Step { run: |_| exceed_limit("1000"), ..step("hung", &[]) },
            ]),
        ]]);
        assert_eq!(PLAN.run(&Context::at("."), &[]).states(), ["ok", "ok", "FAILED"]);
    }

    /// A step in another lane of the same stage might still be running.
    #[test]
    fn needed_steps_have_finished_in_time() {
        for plan in [TEST, SOAK] {
            for (number, stage) in plan.0.iter().enumerate() {
                for lane in *stage {
                    let mut done: Vec<_> = Plan(&plan.0[..number]).steps().collect();
                    for step in lane.steps() {
                        let is_done = |name: &&str| done.iter().any(|it| it.name == *name);
                        assert!(step.needs.iter().all(is_done), "{}", step.name);
                        done.push(step);
                    }
                }
            }
        }
    }
}
