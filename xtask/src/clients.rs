//! Runs the scripts of `tests/clients` against nodes of the binary that was built last.
//!
//! A script finds the ports in `CORACLE_PLAIN_PORTS` and `CORACLE_CORE_PORTS`, separated by
//! spaces, and prints one line per case: `ok NAME`, `FAIL NAME: why` or `skip NAME: why`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, Result};

use crate::cluster::{Cluster, Kind};
use crate::context::Context;
use crate::output::say;
use crate::report::{Outcome, Tally};
use crate::{environment, process, secure};

/// Longest that one script may take; the longest takes under two minutes.
const SCRIPT_LIMIT: Duration = Duration::from_secs(5 * 60);

/// Longest that the jobs of a soak run may take.
const SOAK_JOBS_LIMIT: Duration = Duration::from_secs(60 * 60);

/// Longest that all scenarios of `sizes.py` may take on one cluster.
const SIZES_LIMIT: Duration = Duration::from_secs(60 * 60);

/// Longest that the hour of `ageing.py` may take.
const AGEING_LIMIT: Duration = Duration::from_secs(70 * 60);

/// The script that moves applications in from a running Redis. It starts its own servers.
const MOVING_IN: &str = "moving_in.py";

/// Seconds of random faults for each seed of that script in a soak run.
const MOVING_SECONDS: u64 = 60;

/// What that script must find.
const MOVING_BUGS: [&str; 5] = [
    "marker-written-separately",
    "retry-lacks-watch",
    "resume-forgets-select",
    "new-leader-releases-expiry",
    "delivery-times-become-0",
];

pub(crate) fn run(context: &Context) -> Result<Outcome> {
    let mut outcome = run_on(context, Kind::Fixed)?;
    outcome.absorb(run_on(context, Kind::Changing)?);
    outcome.absorb(run_on(context, Kind::Failing)?);
    outcome.absorb(run_on(context, Kind::Secure)?);
    outcome.absorb(run_alone(context, "recipes.py", &[])?);
    // This seed has all faults of the fetch and the load, and kills the cut-over.
    outcome.absorb(move_in(context, Path::new("redis-server"), "--seed 25")?);
    if context.soak_seed().is_some() || env::var_os("QUEUE_JOBS").is_some() {
        outcome.absorb(run_queues(context, "queues_under_faults.py", "20000")?);
        outcome.absorb(run_queues(context, "failover.py", "10000")?);
    }
    Ok(outcome)
}

/// Drives the web console in a browser. The script starts its own demos.
pub(crate) fn console(context: &Context) -> Result<Outcome> {
    const NAME: &str = "console.js";
    let Some(chromium) = environment::chromium().filter(|_| environment::node_is_ready(context))
    else {
        let mut outcome = Outcome::default();
        outcome.skip(NAME, "Chromium or Node packages are missing, see step environment");
        return Ok(outcome);
    };
    let screenshots = context.target().join("console");
    fs::create_dir_all(&screenshots)
        .with_context(|| format!("cannot make {}", screenshots.display()))?;
    let mut command = script_command(context, Path::new("node"), NAME);
    command.env("CHROMIUM", chromium).env("SCREENSHOTS", screenshots);
    process::run_counted(&mut command, SCRIPT_LIMIT)
}

/// Libraries with data of production size. The script starts its own nodes.
pub(crate) fn sizes(context: &Context) -> Result<Outcome> {
    const NAME: &str = "sizes.py";
    if let Some(skipped) = skip_without_libraries(context, NAME) {
        return Ok(skipped);
    }
    let mut outcome = Outcome::default();
    for args in [&[][..], &["--five-nodes"], &["--five-nodes", "--database=100"]] {
        let mut command = script_command(context, &environment::python(context), NAME);
        outcome.absorb(process::run_counted(command.args(args), SIZES_LIMIT)?);
    }
    Ok(outcome)
}

/// Constant live data for an hour.
pub(crate) fn ageing(context: &Context) -> Result<Outcome> {
    run_on(context, Kind::Ageing)
}

/// Moves in from each server with a fresh seed, and looks for the planted bugs. These need the
/// test build.
pub(crate) fn moving(context: &Context) -> Result<Outcome> {
    let first = context.soak_seed().context("only a soak run has fresh seeds")?;
    let conda = |prefix, name| environment::conda_bin(context, prefix).join(name);
    let servers = [
        PathBuf::from("redis-server"),
        conda("redis-6", "redis-server"),
        conda("redis-server", "redis-server"),
        conda("valkey-server", "valkey-server"),
    ];
    let mut outcome = Outcome::default();
    for (seed, server) in (first..).zip(&servers) {
        let args = format!("--seed {seed} --seconds {MOVING_SECONDS}");
        outcome.absorb(move_in(context, server, &args)?);
    }
    // With a seed that has just run without a bug, so that a failure is due to the bug.
    for bug in MOVING_BUGS {
        let args = format!("--seed {first} --planted-bug {bug}");
        outcome.absorb(move_in(context, &servers[0], &args)?);
    }
    Ok(outcome)
}

fn move_in(context: &Context, server: &Path, args: &str) -> Result<Outcome> {
    let args = args.split(' ').chain(["--server"]).map(OsStr::new).chain([server.as_os_str()]);
    run_alone(context, MOVING_IN, &Vec::from_iter(args))
}

/// Runs a Python script that starts its own servers.
fn run_alone(context: &Context, name: &str, args: &[&OsStr]) -> Result<Outcome> {
    if let Some(skipped) = skip_without_libraries(context, name) {
        return Ok(skipped);
    }
    say(format_args!("-- {name}"));
    let mut command = script_command(context, &environment::python(context), name);
    process::run_counted(command.args(args), SCRIPT_LIMIT)
}

fn skip_without_libraries(context: &Context, name: &str) -> Option<Outcome> {
    if environment::python_is_ready(context) && environment::node_is_ready(context) {
        return None;
    }
    let mut outcome = Outcome::default();
    outcome.skip(name, "Python or Node packages are missing, see step environment");
    Some(outcome)
}

/// Runs a script that starts its own nodes, because it restarts them. Each library does
/// `soak_jobs`, unless `QUEUE_JOBS` is set.
fn run_queues(context: &Context, name: &str, soak_jobs: &str) -> Result<Outcome> {
    if let Some(skipped) = skip_without_libraries(context, name) {
        return Ok(skipped);
    }
    say(format_args!("-- {name}"));
    let mut command = script_command(context, &environment::python(context), name);
    let jobs = env::var_os("QUEUE_JOBS").unwrap_or_else(|| soak_jobs.into());
    process::run_counted(command.env("QUEUE_JOBS", jobs), SOAK_JOBS_LIMIT)
}

fn run_on(context: &Context, kind: Kind) -> Result<Outcome> {
    let cluster = Cluster::start(context, kind)?;
    say(format_args!(
        "plain ports {:?}, core ports {:?}",
        cluster.plain_ports(),
        cluster.core_ports()
    ));
    let dir = cluster.dir().to_owned();
    let mut outcome = Outcome::default();
    for script in scripts(context, kind) {
        match script.missing {
            Some(why) => outcome.skip(script.name, why),
            None => {
                say(format_args!("-- {}", script.name));
                let limit = if kind == Kind::Ageing { AGEING_LIMIT } else { SCRIPT_LIMIT };
                outcome.absorb(run_script(context, &cluster, &script, limit)?);
            }
        }
    }
    say("-- clean stop");
    match cluster.stop() {
        Ok(()) => outcome.tally += Tally::PASSED,
        Err(error) => outcome.failure = outcome.failure.or(Some(format!("{error:#}"))),
    }
    if outcome.failure.is_some() {
        say(format_args!("logs and data are kept in {}", dir.display()));
    } else {
        fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    Ok(outcome)
}

struct Script {
    name: &'static str,
    program: PathBuf,
    /// Why it cannot run here.
    missing: Option<&'static str>,
}

fn scripts(context: &Context, kind: Kind) -> Vec<Script> {
    let unless = |there: bool, why| if there { None } else { Some(why) };
    let tools = process::exists("redis-cli") && process::exists("redis-benchmark");
    let no_tools = unless(tools, "redis-tools is not installed, see step environment");
    let python = environment::python(context);
    let has_python = environment::python_is_ready(context);
    let no_python = unless(has_python, "Python packages are missing, see step environment");
    let has_node = environment::node_is_ready(context);
    let no_node = unless(has_node, "Node packages are missing, see step environment");
    if kind == Kind::Changing {
        return vec![Script { name: "changes.py", program: python, missing: no_python }];
    }
    if kind == Kind::Failing {
        return vec![Script { name: "exactly_once.py", program: python, missing: no_python }];
    }
    if kind == Kind::Ageing {
        return vec![Script { name: "ageing.py", program: python, missing: no_python }];
    }
    if kind == Kind::Secure {
        return vec![
            Script { name: "secure.py", program: python, missing: no_python },
            Script { name: "secure_ioredis.js", program: "node".into(), missing: no_node },
        ];
    }
    vec![
        Script { name: "redis_cli.sh", program: "bash".into(), missing: no_tools },
        Script { name: "redis_py.py", program: python.clone(), missing: no_python },
        Script { name: "redis_py_cluster.py", program: python.clone(), missing: no_python },
        Script { name: "ioredis_cluster.js", program: "node".into(), missing: no_node },
        Script { name: "redis_py_any_keys.py", program: python.clone(), missing: no_python },
        Script { name: "django_cache.py", program: python.clone(), missing: no_python },
        Script { name: "flask_extensions.py", program: python.clone(), missing: no_python },
        Script { name: "node_libraries.js", program: "node".into(), missing: no_node },
        Script { name: "python_queues.py", program: python, missing: no_python },
        Script { name: "bullmq.js", program: "node".into(), missing: no_node },
        // Last, because a `SCAN` in small steps needs a minute for the keys that it leaves.
        Script { name: "redis_benchmark.sh", program: "bash".into(), missing: no_tools },
    ]
}

fn run_script(
    context: &Context,
    cluster: &Cluster,
    script: &Script,
    limit: Duration,
) -> Result<Outcome> {
    let words = |ports: &[u16]| ports.iter().map(u16::to_string).collect::<Vec<_>>().join(" ");
    let mut command = script_command(context, &script.program, script.name);
    command
        .env("CORACLE_PLAIN_PORTS", words(&cluster.plain_ports()))
        .env("CORACLE_CORE_PORTS", words(cluster.core_ports()));
    if let Some(ca) = Some(cluster.dir().join("ca.crt")).filter(|ca| ca.exists()) {
        command.env("CORACLE_CACERT", ca).env("SHOP_PASSWORD", secure::SHOP_PASSWORD);
    }
    process::run_counted(&mut command, limit)
}

fn script_command(context: &Context, program: &Path, name: &str) -> Command {
    let mut command = context.command(program);
    command
        .arg(context.root().join("tests/clients").join(name))
        .env("CORACLE_BINARY", context.binary("coracle"))
        .env("LOADGEN_BINARY", context.binary("loadgen"))
        .env("NODE_PATH", environment::node_modules(context))
        .env("PYTHONDONTWRITEBYTECODE", "1");
    command
}
