//! `coracle demo`: a real cluster of node processes on this machine, thrown away afterwards.
//!
//! In: how many nodes, cores and groups. Out: a table of endpoints and then a prompt, or the
//! report of a load. The nodes end with this process, however it ends.

mod backups;
mod cluster;
mod files;
mod help;
mod load;
mod node;
mod ports;
mod screen;
mod security;
mod shell;

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use clap::Args;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::cli::style::say;
use crate::{cli, interrupt, text};
use coracle_setup::config::{CpuList, usable_cpus};
use coracle_setup::fatal::Fatal;

use cluster::{Cluster, Common};
use files::DemoDir;
use load::LoadArgs;
use security::Security;
use shell::DemoShell;

/// Flags of `coracle demo`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DemoArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=64))]
    nodes: u32,
    /// CPUs of each node's cores, one core each; default: the CPUs of this machine are shared out
    /// among the nodes, at least one core each
    #[arg(long, value_name = "LIST")]
    cores: Option<CpuList>,
    /// Number of shards, each a Raft group; default: one for each core, until the cluster grows
    #[arg(long, visible_alias = "shard-count")]
    groups: Option<u32>,
    #[command(flatten)]
    load: LoadArgs,
    /// Keep the data under this name and start from it next time
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "default")]
    keep: Option<String>,
    /// Require TLS and a password, with new certificates and secrets
    #[arg(long)]
    secure: bool,
    /// Give each node a port for clients with the settings of Redis Sentinel
    #[arg(long)]
    sentinel: bool,
    /// Glob patterns of the queues with redelivery
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    redeliver: Vec<String>,
    /// Log levels of the nodes
    #[arg(long, default_value = "info", value_name = "LEVELS")]
    log: String,
}

/// Runs `coracle demo`.
pub(crate) fn run(args: DemoArgs) -> Result<ExitCode, Fatal> {
    let plan = Plan::of(&args)?;
    let dir = DemoDir::open(args.keep.as_deref(), plan.fixed)?;
    if plan.fixed != dir.fixed() {
        say(&format!("'{}' keeps its own layout: {}", dir.path().display(), dir.fixed()));
    }
    let cpus = plan.cpus(dir.fixed());
    let warning = warning(&cpus);
    if let Some(warning) = &warning {
        say(&format!("warning: {warning}"));
    }
    // If nodes share CPUs, leaders on all nodes make each write more expensive and spread no load.
    let one_leads = warning.is_some();
    let security = Security::open(dir.path(), args.secure)?;
    let common = Common {
        log: args.log.clone(),
        one_leads,
        supplies: args.load.supplies(),
        security,
        has_sentinels: args.sentinel,
        redeliver: args.redeliver.clone(),
    };
    let stop = Arc::new(AtomicBool::new(false));
    let cluster = Arc::new(Cluster::start(dir, plan, common)?);
    let interrupted = watch_signals(&stop, &cluster, args.load.is_wanted())?;
    let result = cluster.wait_until_ready(&stop).and_then(|()| {
        screen::overview(&cluster);
        if args.load.is_wanted() {
            return args.load.run(cluster.access(cluster.core_endpoints()), &stop);
        }
        let mut shell = DemoShell::new(Arc::clone(&cluster));
        screen::invitation(shell.health().as_ref());
        cli::prompt(&mut shell)
    });
    // Explicitly, because the thread that handles signals keeps the cluster alive.
    cluster.end();
    let signal = interrupted.load(Ordering::SeqCst);
    match result {
        // A signal is not an error of the cluster, whatever it interrupted. A load that it ended
        // early still has its report.
        _ if signal != 0 && !args.load.is_wanted() => Ok(signal_status(signal)),
        Err(_) if signal != 0 => Ok(signal_status(signal)),
        other => other,
    }
}

/// The cluster that the user asks for.
#[derive(Debug)]
struct Plan {
    fixed: files::Fixed,
    /// CPUs that every node uses, if they were given.
    chosen: Option<Vec<u16>>,
    /// CPUs this process may run on.
    usable: Vec<u16>,
}

impl Plan {
    fn of(args: &DemoArgs) -> Result<Self, Fatal> {
        let usable = usable_cpus().unwrap_or_else(|_| vec![0]);
        let chosen = args.cores.as_ref().map(|list| list.0.clone());
        if let Some(missing) = chosen.iter().flatten().find(|cpu| !usable.contains(cpu)) {
            return Err(Fatal::usage(
                format!("CPU {missing} cannot be used"),
                format!("this process may run on CPUs {usable:?}"),
                "correct --cores",
            ));
        }
        let cores = match &chosen {
            Some(cpus) => cpus.len(),
            None => (usable.len() / args.nodes as usize).max(1),
        };
        let cores = u16::try_from(cores).unwrap_or(u16::MAX);
        let fixed = files::Fixed { nodes: args.nodes, cores, groups: args.groups };
        Ok(Self { fixed, chosen, usable })
    }

    /// The CPUs of each node. Kept data may fix other numbers than the flags ask for.
    fn cpus(&self, fixed: files::Fixed) -> Vec<Vec<u16>> {
        (1..=fixed.nodes).map(|id| self.cpus_of(id, fixed.cores)).collect()
    }

    fn cpus_of(&self, id: u32, cores: u16) -> Vec<u16> {
        let (cpus, skipped) = match &self.chosen {
            Some(chosen) => (chosen, 0),
            None => (&self.usable, (id as usize - 1) * usize::from(cores) % self.usable.len()),
        };
        cpus.iter().copied().cycle().skip(skipped).take(cores.into()).collect()
    }
}

/// What makes this cluster slower than one on machines of its own.
fn warning(cpus: &[Vec<u16>]) -> Option<String> {
    let mut distinct = cpus.concat();
    let cores = distinct.len();
    distinct.sort_unstable();
    distinct.dedup();
    let nodes = text::counted(cpus.len(), "node");
    (cores > distinct.len()).then(|| {
        let cpus = text::counted(distinct.len(), "CPU");
        format!("{cores} cores of {nodes} share {cpus} here; real nodes have their own")
    })
}

/// On the first signal a load ends early and is reported; anything else ends at once, with the
/// nodes stopped and the data removed. The number of the first signal is kept, 0 before it.
/// Ctrl-C in a live view only ends that view.
fn watch_signals(
    stop: &Arc<AtomicBool>,
    cluster: &Arc<Cluster>,
    reports: bool,
) -> Result<Arc<AtomicI32>, Fatal> {
    let mut signals = interrupt::take_over(&[SIGINT, SIGTERM, SIGHUP])?;
    let interrupted = Arc::new(AtomicI32::new(0));
    let (seen, stop, cluster) = (Arc::clone(&interrupted), Arc::clone(stop), Arc::clone(cluster));
    // The prompt changes the settings of the terminal, which have to be restored.
    let terminal = rustix::termios::tcgetattr(io::stdin()).ok();
    let watch = move || {
        for signal in signals.forever() {
            if signal == SIGINT && io::stdin().is_terminal() && interrupt::end_wait() {
                continue;
            }
            let first = seen.compare_exchange(0, signal, Ordering::SeqCst, Ordering::SeqCst);
            stop.store(true, Ordering::SeqCst);
            if !(first.is_ok() && reports && cluster.is_ready()) {
                cluster.end();
                // In the background this would suspend the process.
                let is_ours = rustix::termios::tcgetpgrp(io::stdin())
                    .is_ok_and(|group| group == rustix::process::getpgrp());
                if let Some(terminal) = terminal.as_ref().filter(|_| is_ours) {
                    let now = rustix::termios::OptionalActions::Now;
                    let _ = rustix::termios::tcsetattr(io::stdin(), now, terminal);
                }
                std::process::exit(128 + signal);
            }
        }
    };
    std::thread::Builder::new()
        .name("signals".to_owned())
        .spawn(watch)
        .map_err(|error| Fatal::thread("signals", &error))?;
    Ok(interrupted)
}

/// The status that shells report for a process that a signal ended.
fn signal_status(signal: i32) -> ExitCode {
    ExitCode::from(u8::try_from(128 + signal).unwrap_or(u8::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without a list the CPUs are dealt out in turn; a list is for every node.
    #[test]
    fn cpus_are_shared_out() {
        let plan = |usable: &[u16], chosen: Option<&[u16]>, nodes, cores| {
            let fixed = files::Fixed { nodes, cores, groups: None };
            let chosen = chosen.map(<[u16]>::to_vec);
            Plan { fixed, chosen, usable: usable.to_vec() }.cpus(fixed)
        };
        assert_eq!(plan(&[0, 1], None, 3, 1), [[0], [1], [0]]);
        assert_eq!(plan(&[0, 1, 4, 5, 6, 7], None, 3, 2), [[0, 1], [4, 5], [6, 7]]);
        assert_eq!(plan(&[0, 1], Some(&[1]), 2, 1), [[1], [1]]);
        assert_eq!(plan(&[0, 1], Some(&[1]), 2, 2), [[1, 1], [1, 1]], "kept data has two cores");
    }

    /// The warning counts cores against CPUs.
    #[test]
    fn sharing_cpus_is_said_once() {
        assert_eq!(warning(&[vec![0, 1]]), None);
        let warning = warning(&[vec![0, 1], vec![0, 1], vec![0, 1]]).expect("six on two");
        assert!(warning.contains("6 cores of 3 nodes share 2 CPUs"), "{warning}");
    }
}
