//! Client traffic: sending, timeouts, reconnecting, and recording the history.

use std::collections::BTreeSet;

use coracle_engine::{Reply, SlotId, Via};
use coracle_net::resp::{self, encode_request};
use coracle_raft::GroupId;

use crate::arrival::{Arrival, Commands};
use crate::client::{self, Call, Expect, Open, Scan, Verdict};
use crate::event::Event;
use crate::history::{Outcome, Reply as Answer};
use crate::keyspace_ops::{Did, KeyspaceOp};
use crate::plan::MS;
use crate::queue::Micros;
use crate::report::Failure;
use crate::session::Attempt;
use crate::world::World;

/// Timeout of a probe. The next host is tried then, so that a host that cannot serve does not hide
/// that another can.
const PROBE_TIMEOUT: Micros = 500 * MS;

/// With more clock drift than this, times to live are not checked.
const DRIFT_PPM_MAX: u64 = 1000;

impl World {
    pub(crate) fn group_of(&self, key: &[u8]) -> GroupId {
        self.map.group_of_slot(SlotId::of_key(key))
    }

    /// Whether a client has commands under way.
    pub(crate) fn is_waiting(&self, client: usize) -> bool {
        !self.clients[client].open.is_empty()
            || self.sessions.is_waiting(client)
            || self.transactions.is_waiting(client)
            || self.listers.is_waiting(client)
    }

    /// Whether a time to live that a client sets now counts: before there is log time, it depends
    /// on the clocks of leaders.
    pub(crate) fn times_count(&self, group: GroupId) -> bool {
        let group = self.invariants.serving(group);
        let cores = self.hosts.iter().filter_map(|host| host.core.as_ref());
        let mut replicas = cores.filter(|core| core.group_status(group).is_some());
        let is_fair = self.plan.load.flush == 0.0 && self.plan.drift_ppm <= DRIFT_PPM_MAX;
        is_fair && replicas.any(|core| core.has_log_time(group))
    }

    /// Lets a client begin something new after a while.
    pub(crate) fn client_later(&mut self, client: usize) {
        let serial = self.clients[client].serial;
        let plan = self.plan.transactions.filter(|_| self.transactions.has(client));
        let listing = self.plan.waits.filter(|_| self.listers.has(client)).map(|plan| plan.think);
        let mean = plan.map(|plan| plan.think).or(listing).unwrap_or(self.plan.load.think);
        let think = self.rng.wait(mean);
        self.queue.push(self.now + think, Event::ClientNext { client, serial });
    }

    /// Connects a client to one of the hosts that are open to clients.
    pub(crate) fn reconnect(&mut self, client: usize, wanted: Option<usize>) {
        let host = match wanted.filter(|host| self.open_hosts.contains(host)) {
            Some(host) => host,
            None => *self.rng.pick(&self.open_hosts),
        };
        self.clients[client].connect(host, &mut self.rng);
    }

    pub(crate) fn client_next(&mut self, client: usize, serial: u64) {
        let state = &self.clients[client];
        if state.serial != serial || self.is_waiting(client) || !self.clients_run || state.probing {
            return;
        }
        if self.plan.is_lull(self.now) {
            return self.client_later(client);
        }
        let up = self.nodes[self.node_of(state.host)].up && self.open_hosts.contains(&state.host);
        if !up || self.rng.chance(0.02) {
            self.reconnect(client, None);
            self.client_later(client);
            return;
        }
        if self.transactions.has(client) {
            return self.transaction_next(client);
        }
        if self.listers.has(client) {
            return self.lister_next(client);
        }
        // Some write without a session beside the others.
        if self.plan.sessions.is_some() && client % 4 != 3 {
            return self.session_next(client);
        }
        let calls = self.clients[client].next(&self.plan.load, self.now, &mut self.rng);
        self.client_send(client, calls);
    }

    /// Sends commands, all at once.
    pub(crate) fn client_send(&mut self, client: usize, calls: Vec<client::Call>) {
        let mut bytes = Vec::new();
        for call in &calls {
            let args: Vec<&[u8]> = call.args.iter().map(Vec::as_slice).collect();
            encode_request(&args, &mut bytes);
        }
        let count = calls.len();
        let on_one_key = count > 1 && calls.iter().all(|call| call.key == calls[0].key);
        let as_one = on_one_key && self.clients[client].serial.is_multiple_of(3);
        self.clients[client].as_one = as_one;
        self.clients[client].open = self.open_calls(calls);
        self.transmit(client, bytes, Vec::new());
    }

    /// Commands that begin now, one behind the other.
    pub(crate) fn open_calls(&mut self, calls: Vec<Call>) -> Vec<Open> {
        (0..)
            .zip(calls)
            .map(|(step, call)| Open {
                times_count: matches!(call.expect, Expect::Lock(_))
                    && self.times_count(self.group_of(&call.key)),
                call,
                call_ns: self.moment(),
                pipelined: step > 0,
                verdict: None,
            })
            .collect()
    }

    /// Puts a client's open commands, or the attempts of its session, on their way.
    pub(crate) fn transmit(&mut self, client: usize, bytes: Vec<u8>, attempts: Vec<Attempt>) {
        let way = self.client_way();
        let state = &self.clients[client];
        let (count, as_one) = (state.open.len(), state.as_one);
        let (host, serial) = (state.host, state.serial);
        let (via, read_mode, protocol) = (state.via, state.read_mode, state.protocol);
        let commands =
            Commands { client, serial, via, read_mode, protocol, bytes, count, as_one, attempts };
        let (generation, arrival) = (self.hosts[host].generation, Arrival::Commands(commands));
        self.queue.push(self.now + way, Event::Arrive { host, generation, arrival });
        let probing = self.clients[client].probing;
        let patience = if probing { PROBE_TIMEOUT } else { self.plan.load.timeout };
        self.queue.push(self.now + patience, Event::ClientTimeout { client, serial });
        self.counters.calls += 1;
    }

    pub(crate) fn client_reply(
        &mut self,
        client: usize,
        serial: u64,
        step: usize,
        bytes: &[u8],
    ) -> Result<(), Failure> {
        let mut reply = self.parse(bytes)?;
        for byte in bytes.iter().take(64) {
            self.trace.mix(u64::from(*byte));
        }
        let state = &self.clients[client];
        if state.serial != serial || !self.is_waiting(client) {
            return Ok(());
        }
        if self.sessions.is_waiting(client) {
            return self.session_reply(client, step, &reply);
        }
        if self.transactions.backs_up(client) {
            return self.backup_reply(client, step, reply);
        }
        if self.transactions.has(client) {
            return self.transaction_reply(client, step, &reply);
        }
        if self.listers.has(client) {
            return self.lister_reply(client, &reply);
        }
        let Open { call, call_ns, .. } = &state.open[step];
        let group = self.group_of(&call.key);
        if self.is_excused(&reply, group, call_ns / 1000) {
            reply = Reply::error("UNCERTAIN");
        }
        let state = &mut self.clients[client];
        if state.as_one {
            let verdicts = client::judge_all(&state.open, &reply);
            for (open, verdict) in state.open.iter_mut().zip(verdicts) {
                open.verdict = Some(verdict);
            }
        } else {
            let open = &mut state.open[step];
            open.verdict = Some(client::judge(&open.call, &reply));
        }
        if state.open.iter().all(|open| open.verdict.is_some()) {
            return self.client_answered(client);
        }
        Ok(())
    }

    /// Records the results of a client whose whole pipeline is answered.
    fn client_answered(&mut self, client: usize) -> Result<(), Failure> {
        let open = std::mem::take(&mut self.clients[client].open);
        let id = self.clients[client].id;
        // The answers to what follows a step that was not done are for the history alone.
        let whole = open
            .iter()
            .all(|open| !matches!(open.verdict, Some(Verdict::Refused(_) | Verdict::Unknown)));
        if self.clients[client].probing {
            self.probed = whole;
        }
        let mut target = None;
        for mut open in open {
            let outcome = match open.verdict.take() {
                Some(Verdict::Astray(outcome, _)) if !whole => {
                    self.counters.count_answer(open.call.writes);
                    outcome
                }
                Some(Verdict::Wrong(text) | Verdict::Astray(_, text)) => {
                    let key = String::from_utf8_lossy(&open.call.key).into_owned();
                    return Err(self.failure("answers", format!("client {id}, key {key}: {text}")));
                }
                Some(Verdict::Named(names)) => {
                    self.counters.count_answer(false);
                    self.saw(id, open.call_ns, Did::Keys(names));
                    continue;
                }
                Some(Verdict::Stepped(cursor, names)) => {
                    self.counters.count_answer(false);
                    self.stepped(client, open.call_ns, cursor, names);
                    continue;
                }
                Some(Verdict::Done(outcome)) => {
                    self.counters.count_answer(open.call.writes);
                    self.take_lock(&open, &outcome)?;
                    outcome
                }
                Some(Verdict::Refused(to)) => {
                    self.counters.refused += 1;
                    target = to.or(target);
                    Outcome::Refused
                }
                Some(Verdict::Unknown) | None => {
                    self.counters.unknown += 1;
                    Outcome::Unknown
                }
            };
            self.write_down(id, &open, outcome);
        }
        if let Some((host, port)) = target {
            let wanted = self.host_named(&host, port);
            self.reconnect(client, wanted);
        }
        self.client_later(client);
        Ok(())
    }

    pub(crate) fn take_lock(&mut self, open: &Open, outcome: &Outcome) -> Result<(), Failure> {
        let Expect::Lock(ms) = open.call.expect else { return Ok(()) };
        if !open.times_count || *outcome != Outcome::Reply(Answer::Ok) {
            return Ok(());
        }
        let times = (open.call_ns, self.moment());
        let taken = self.locks.given(&open.call.key, times, ms, self.plan.drift_ppm);
        taken.map_err(|text| {
            let key = String::from_utf8_lossy(&open.call.key).into_owned();
            self.failure("times to live", format!("key {key}: {text}"))
        })
    }

    /// Records the key names that a client has seen.
    fn saw(&mut self, client: u64, call_ns: u64, did: Did) {
        let return_ns = Some(self.moment());
        self.keyspace_ops.push(KeyspaceOp { client, call_ns, return_ns, did });
    }

    /// A client has done a step of a scan, or a part of one on a core's port.
    fn stepped(&mut self, client: usize, call_ns: u64, cursor: Vec<u8>, names: BTreeSet<Vec<u8>>) {
        let state = &mut self.clients[client];
        let (id, all) = (state.id, state.via == Via::Plain);
        let begun = Scan { call_ns, cursor: Vec::new(), names: BTreeSet::new() };
        let mut scan = state.scan.take().unwrap_or(begun);
        scan.names.extend(names.iter().cloned());
        if cursor != b"0" {
            scan.cursor = cursor;
            state.scan = all.then_some(scan);
        } else if all {
            self.saw(id, scan.call_ns, Did::List(scan.names));
        }
        self.saw(id, call_ns, Did::See(names));
    }

    pub(crate) fn write_down(&mut self, id: u64, open: &Open, outcome: Outcome) {
        if outcome == Outcome::Refused
            || matches!(open.call.expect, Expect::Anything | Expect::Lock(_))
        {
            return;
        }
        let now = self.moment();
        if matches!(open.call.expect, Expect::Flushed) {
            let return_ns = (outcome != Outcome::Unknown).then_some(now);
            let (call_ns, did) = (open.call_ns, Did::Clear);
            self.keyspace_ops.push(KeyspaceOp { client: id, call_ns, return_ns, did });
            return;
        }
        self.history.extend(client::history(id, open, outcome, now));
    }

    /// The host that listens on an address of the layout.
    pub(crate) fn host_named(&self, name: &str, port: u16) -> Option<usize> {
        let node = name.strip_prefix('h')?.parse::<usize>().ok()?.checked_sub(1)?;
        let core = port.saturating_sub(self.map.nodes()[0].core_port);
        self.hosts_of(node).nth(usize::from(core))
    }

    pub(crate) fn client_timeout(&mut self, client: usize, serial: u64) {
        if self.clients[client].serial == serial && self.is_waiting(client) {
            self.counters.timeouts += 1;
            self.client_lost(client, true);
        }
    }

    pub(crate) fn client_disconnected(&mut self, client: usize, serial: u64) {
        if self.clients[client].serial == serial {
            self.client_lost(client, false);
        }
    }

    /// Handles a lost connection: unanswered commands have an unknown outcome.
    fn client_lost(&mut self, client: usize, by_client: bool) {
        let open = std::mem::take(&mut self.clients[client].open);
        let (id, host) = (self.clients[client].id, self.clients[client].host);
        for open in &open {
            let outcome = match &open.verdict {
                Some(Verdict::Done(outcome) | Verdict::Astray(outcome, _)) => outcome.clone(),
                Some(Verdict::Refused(_)) => Outcome::Refused,
                _ => Outcome::Unknown,
            };
            self.counters.unknown += u64::from(outcome == Outcome::Unknown);
            self.write_down(id, open, outcome);
        }
        self.session_lost(client);
        self.transactions_lost(client);
        self.backup_lost(client);
        self.listers.give_up(client);
        if by_client {
            let serial = self.clients[client].serial;
            let at = self.now + MS;
            let (generation, arrival) =
                (self.hosts[host].generation, Arrival::ClientGone { client, serial });
            self.queue.push(at, Event::Arrive { host, generation, arrival });
        }
        self.reconnect(client, None);
        self.client_later(client);
    }

    /// Whether this is the error of a group's only voter, whose disk has failed a read since the
    /// command was sent.
    pub(crate) fn is_excused(&self, reply: &Reply, group: GroupId, sent: Micros) -> bool {
        matches!(reply, Reply::Error(text) if text.starts_with("UNREADABLE"))
            && self.lone_read_errors.get(&group).is_some_and(|&at| at >= sent)
    }

    /// Decodes an answer as a client does.
    pub(crate) fn parse(&self, bytes: &[u8]) -> Result<Reply, Failure> {
        match resp::parse_reply(bytes) {
            Ok(Some((reply, used))) if used == bytes.len() => Ok(reply),
            other => Err(self.failure("codec", format!("an answer is parsed as {other:?}"))),
        }
    }

    /// The next timestamp for a history: later than all before it.
    pub(crate) fn moment(&mut self) -> u64 {
        self.ns = (self.ns + 1).max(self.now * 1000);
        self.ns
    }
}
