//! `coracle ctl init`: has waiting nodes found a cluster, and gives all of them their replicas.
//!
//! Each step follows from what the nodes answer, so the command can be interrupted, repeated, and
//! run twice at once. Whether a cluster may be founded is for its first node to say
//! (`coracle_setup::membership::Search`).

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use coracle_control::{Change, Configuration, NodeState};
use coracle_dial::error_kind::ErrorKind;
use coracle_dial::{Client, ClientError, Dialer, Info, Resend, Timeouts};
use coracle_engine::Reply;
use coracle_setup::fatal::{Exit, Fatal};
use coracle_setup::membership::{Candidate, is_unfinished};
use serde_json::json;

use super::change_args::from_one;
use super::cluster_report::Shard;
use super::remote::{PAUSE, failure};
use super::{Remote, founding, print, watch};
use crate::cli::style::say;
use crate::interrupt::Wait;
use crate::text::{counted, ranges};

/// How long the command waits before it says for what.
const QUIET_MAX: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub(super) struct InitArgs {
    /// Give up after so long, with status 1, or 3 if no node answers
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = from_one)]
    timeout: u64,
    /// Grow a single node that may still found alone, because its next start will have `join`
    #[arg(long, env = "CORACLE_ACCEPT_FOUNDING")]
    accept_founding: bool,
}

/// What is at an endpoint.
enum Seen {
    Waiting(Candidate),
    Member(Member),
    /// Why there is no useful answer.
    Silent(String),
}

struct Member {
    id: u32,
    /// The random id of its cluster.
    cluster_id: u32,
    join: Vec<String>,
}

/// The result of a step.
enum Step {
    Done(Box<Configuration>),
    /// Another one is needed. This is the error if the time is up.
    Pending(Fatal),
}

struct Init<'a> {
    remote: &'a mut Remote,
    dialer: Dialer,
    given: Vec<String>,
    json: bool,
    accepts_founding: bool,
    has_founded: bool,
    added: Vec<u32>,
}

pub(super) fn run(remote: &mut Remote, args: &InitArgs, json: bool) -> Result<ExitCode, Fatal> {
    let (dialer, given) = (remote.dialer()?, remote.endpoints());
    let mut init = Init {
        remote,
        dialer,
        given,
        json,
        accepts_founding: args.accept_founding,
        has_founded: false,
        added: Vec::new(),
    };
    let (start, wait, mut told) = (Instant::now(), Wait::begin(), String::new());
    let configuration = loop {
        let delay = match init.step()? {
            Step::Done(configuration) => break configuration,
            Step::Pending(delay) => delay,
        };
        if start.elapsed().as_secs() >= args.timeout || !wait.goes_on() {
            return Err(delay);
        }
        let reason = if delay.cause.is_empty() { delay.what } else { delay.cause };
        if start.elapsed() >= QUIET_MAX && reason != told {
            say(&format!("warning: still waiting; {reason}"));
            told = reason;
        }
        thread::sleep(PAUSE);
    };
    drop(wait);
    let Init { remote, has_founded, added, .. } = init;
    let is_changed = has_founded || !added.is_empty();
    if is_changed || is_growing(remote, &configuration)? {
        let left = args.timeout.saturating_sub(start.elapsed().as_secs());
        watch::wait(remote, Some(left), json)?;
    }
    let active = in_state(&configuration, NodeState::Active);
    let text = if json {
        let config = configuration.number;
        let all =
            json!({ "config": config, "founded": has_founded, "added": added, "nodes": active });
        format!("{all:#}\n")
    } else {
        let state = if is_changed { "is ready" } else { "exists already" };
        format!("the cluster {state}, with {}\n", counted(active.len(), "node"))
    };
    print(&text);
    Ok(ExitCode::SUCCESS)
}

impl Init<'_> {
    fn step(&mut self) -> Result<Step, Fatal> {
        let seen = self.look_at(&self.given)?;
        let member = self.given.iter().zip(&seen).find_map(|(at, seen)| match seen {
            Seen::Member(member) => Some((at, member)),
            _ => None,
        });
        let Some((at, member)) = member else { return self.found(&seen).map(Step::Pending) };
        // The other endpoints may still wait, and would answer with errors.
        *self.remote = self.remote.at(at);
        let mut configuration = self.remote.known()?;
        if !is_unfinished(&configuration) {
            return Ok(Step::Done(Box::new(configuration)));
        }
        let listed: BTreeSet<_> = self.given.iter().chain(&member.join).cloned().collect();
        let listed: Vec<_> = listed.into_iter().collect();
        let mut ids = BTreeSet::new();
        for (at, seen) in listed.iter().zip(self.look_at(&listed)?) {
            match seen {
                Seen::Member(other) if other.cluster_id == configuration.cluster_id => {
                    ids.insert(other.id);
                }
                Seen::Member(_) => {
                    let cause =
                        format!("{at} is not in the cluster of {}", self.remote.endpoints()[0]);
                    let fix = "name only nodes of one cluster with --endpoints and in `join`";
                    return Err(Fatal::failed("nodes of two clusters answer", cause, fix));
                }
                Seen::Waiting(_) => return Ok(incomplete(format!("{at} has not joined yet"))),
                Seen::Silent(cause) => return Ok(incomplete(cause)),
            }
        }
        if let Err(error) = self.remote.update(&mut configuration) {
            return Ok(Step::Pending(error));
        }
        self.add(configuration, &ids)
    }

    /// Adds those of `ids` that are spares, in one change.
    fn add(&mut self, before: Configuration, ids: &BTreeSet<u32>) -> Result<Step, Fatal> {
        let mut spares = in_state(&before, NodeState::Spare);
        spares.retain(|id| ids.contains(id));
        if spares.is_empty() || !is_unfinished(&before) {
            return Ok(Step::Done(Box::new(before)));
        }
        let change = Change::Add(spares.clone());
        if !self.accepts_founding {
            founding::check(&self.remote.poll_nodes(&before)?, &change)?;
        }
        let next = before.changed(&change);
        let next = next.map_err(|error| Fatal::failed(error.to_string(), "", ""))?;
        if !self.remote.store(&next)? {
            return Ok(incomplete("the configuration has just changed".to_owned()));
        }
        let noun = if spares.len() == 1 { "node" } else { "nodes" };
        self.report(&format!("adding {noun} {}", ranges(&spares)));
        self.added = spares;
        Ok(Step::Done(Box::new(next)))
    }

    /// Asks for a new cluster if all given nodes wait. Returns what is still missing.
    fn found(&mut self, seen: &[Seen]) -> Result<Fatal, Fatal> {
        let (mut causes, mut candidates) = (Vec::new(), Vec::new());
        for (at, seen) in self.given.iter().zip(seen) {
            match seen {
                Seen::Waiting(candidate) => candidates.push((at, candidate)),
                Seen::Silent(cause) => causes.push(cause.as_str()),
                Seen::Member(_) => {}
            }
        }
        // If all wait again, the first node has restarted before it stored anything.
        if self.has_founded && !causes.is_empty() {
            return Ok(Fatal::failed("the first node has not started", causes.join("; "), AGAIN));
        }
        let Some((_, any)) = candidates.first() else {
            return Ok(failure(Err(ClientError::Unreachable(causes.join("; ")))));
        };
        if !causes.is_empty() {
            return Ok(not_all_wait(causes.join("; ")));
        }
        // This machine may reach the first node by another address than the nodes do.
        let first = candidates.iter().find(|(_, it)| it.position == Some(0)).map(|&(at, _)| at);
        let first = first.or(any.join.first()).cloned().unwrap_or_default();
        match self.client(&first).call(&[b"KV.INIT"], Resend::IfNotExecuted) {
            Ok(Reply::Error(text)) => {
                let cause = text.split_once(' ').map_or(&*text, |(_, it)| it).to_owned();
                // The node may just have got its cluster.
                let kind = ErrorKind::of(&text);
                if kind.is_retryable() || kind == ErrorKind::UnknownCommand {
                    return Ok(not_all_wait(cause));
                }
                let fix = "correct the settings of these nodes, and start them again";
                Err(Fatal::failed("no cluster was founded", cause, fix))
            }
            Ok(_) => {
                if !std::mem::replace(&mut self.has_founded, true) {
                    self.report(&format!("{first} founds the cluster"));
                }
                Ok(Fatal::failed("the first node has not started", "", AGAIN))
            }
            Err(error) => Ok(not_all_wait(error.to_string())),
        }
    }

    /// Asks in parallel, so that nodes that hang cause one delay and not one each.
    fn look_at(&self, endpoints: &[String]) -> Result<Vec<Seen>, Fatal> {
        thread::scope(|scope| {
            let ask = |at: &String| {
                let client = self.client(at);
                scope.spawn(move || look(client))
            };
            let asked: Vec<_> = endpoints.iter().map(ask).collect();
            asked.into_iter().map(|it| it.join().expect("it only asks")).collect()
        })
    }

    fn client(&self, endpoint: &str) -> Client {
        let timeouts = Timeouts { retry: Duration::ZERO, ..Timeouts::default() };
        Client::new(vec![endpoint.to_owned()], self.dialer.clone()).with_timeouts(timeouts)
    }

    fn report(&self, line: &str) {
        if !self.json {
            print(&format!("{line}\n"));
        }
    }
}

const AGAIN: &str = "look at the log of that node, and run this command again";

fn not_all_wait(cause: String) -> Fatal {
    Fatal::failed(
        "no cluster was founded, because not all nodes wait for one",
        cause,
        "start every node of the `join` list; one that does not answer may hold a cluster's data",
    )
}

fn incomplete(cause: String) -> Step {
    Step::Pending(Fatal::failed("the cluster is founded, but lacks nodes", cause, AGAIN))
}

fn look(mut client: Client) -> Result<Seen, Fatal> {
    let at = client.endpoint().to_owned();
    let mut ask = |words: &[&[u8]]| match client.call(words, Resend::IfNotExecuted) {
        Ok(Reply::Bulk(text)) => Ok(Ok(text.to_vec())),
        Ok(Reply::Error(text)) if ErrorKind::of(&text) == ErrorKind::NoCluster => Ok(Err(None)),
        Ok(Reply::Null) => Ok(Err(Some(format!("{at} is starting")))),
        other => match failure(other) {
            error if error.exit == Exit::Unreachable => Ok(Err(Some(error.cause))),
            error => Err(error),
        },
    };
    let unreadable = || Fatal::failed("cannot read the answer", format!("of {at}"), "");
    let info = match ask(&[b"INFO", b"server"])? {
        Ok(info) => Info::new(&info),
        Err(Some(cause)) => return Ok(Seen::Silent(cause)),
        Err(None) => {
            return match ask(&[b"KV.INIT", b"STATE"]) {
                Ok(Ok(json)) => {
                    serde_json::from_slice(&json).map(Seen::Waiting).map_err(|_| unreadable())
                }
                _ => Ok(Seen::Silent(format!("{at} is starting"))),
            };
        }
    };
    let id = info.get("coracle_node");
    let id = id.ok_or_else(|| Fatal::failed(format!("{at} is no node of coracle"), "", ""))?;
    let join = info.text("coracle_join").into_iter().flat_map(|list| list.split(','));
    let join = join.map(str::to_owned).collect();
    let known = match ask(&[b"KV.CONFIG", b"GET"])? {
        Ok(json) => Configuration::decode(&json).map_err(|_| unreadable())?,
        Err(_) => Configuration::default(),
    };
    Ok(match known.number {
        0 => Seen::Silent(format!("{at} has no configuration yet")),
        _ => Seen::Member(Member { id, cluster_id: known.cluster_id, join }),
    })
}

/// Whether the nodes that another run has added are still getting their replicas.
fn is_growing(remote: &mut Remote, configuration: &Configuration) -> Result<bool, Fatal> {
    let cluster = remote.poll_nodes(configuration)?;
    let groups: Vec<_> = cluster.groups().map(|shard| cluster.shard(shard)).collect();
    let is_short = |it: &Shard| it.leader.is_some() && it.voters.len() < it.target.len().min(3);
    let was_new = || {
        remote.read(configuration.number - 1).is_ok_and(|it| it.as_ref().is_some_and(is_unfinished))
    };
    Ok(groups.iter().any(is_short) || (groups.iter().any(|it| it.phase.is_some()) && was_new()))
}

fn in_state(configuration: &Configuration, state: NodeState) -> Vec<u32> {
    configuration.nodes.iter().filter(|(_, node)| node.state == state).map(|(&id, _)| id).collect()
}
