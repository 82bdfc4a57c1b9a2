//! Polls the cluster while the console has visitors. All of them share the result, so ten cost no
//! more than one, and no request waits for a node that hangs.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use coracle_acl::User;
use coracle_control::{CoreReport, Node};
use coracle_dial::{Info, Pool, endpoint};
use coracle_engine::Reply;
use coracle_engine::command::lookup;
use coracle_server::{LocalNode, Resolution};
use coracle_text::one_line;
use serde::Serialize;

use super::events::now_ms;
use super::history::Series;
use super::logins::{Denials, Visitor, lock};
use crate::ctl::{self, Rates, Status};

/// Pause between two polls.
const PAUSE: Duration = Duration::from_secs(2);
/// A visitor has left after this time without a request.
const VISIT_MAX: Duration = Duration::from_secs(10);
/// How long the first visitor waits for the first poll.
const FIRST_MAX: Duration = Duration::from_millis(1500);
/// Slow commands that are shown, the newest of all nodes.
const SLOW_COUNT: usize = 10;
/// Arguments of one of them are shown until it has this many bytes.
const SLOW_BYTES_MAX: usize = 200;

pub(super) struct Poller {
    node: LocalNode,
    state: Mutex<State>,
    changed: Condvar,
    day: Mutex<Series>,
}

#[derive(Default)]
struct State {
    sponsor: Option<Sponsor>,
    latest: Option<Arc<Poll>>,
}

/// The visitor with whose login the nodes are polled: one of those with the most rights.
#[derive(Clone)]
struct Sponsor {
    visitor: Visitor,
    sight: Sight,
    seen: Instant,
}

/// What a visitor sees of slow commands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sight {
    Nothing,
    /// Their names, and the arguments of those whose keys its user may read.
    Names,
    Everything,
}

/// The result of a poll, as JSON.
pub(super) struct Poll {
    pub(super) cluster: String,
    /// As the user `reader` has got them.
    slow_commands: String,
    reader: Option<Arc<User>>,
    /// The same without arguments.
    slow_names: String,
}

impl Poll {
    /// The slow commands for a visitor who may read the slow log.
    pub(super) fn slow_commands(&self, visitor: &Visitor) -> &str {
        let is_reader =
            |user: &Arc<User>| self.reader.as_ref().is_some_and(|it| Arc::ptr_eq(it, user));
        match visitor.rights() {
            Some(user) if user.may_read_all() || is_reader(&user) => &self.slow_commands,
            _ => &self.slow_names,
        }
    }
}

/// What the console shows of a node beside its status.
#[derive(Default, Serialize)]
struct Details {
    host: String,
    zone: Option<String>,
    admin_port: Option<u64>,
    has_tls: bool,
    uptime_seconds: Option<u64>,
    clients: Option<u64>,
    memory_bytes: Option<u64>,
    maxmemory_bytes: Option<u64>,
    disk_bytes: Option<u64>,
    certificate_expiry: Option<u64>,
    cores: Vec<Core>,
    #[serde(skip)]
    slow_commands: Vec<SlowCommand>,
}

#[derive(Serialize)]
struct Core {
    replicas: usize,
    leads: usize,
    busy_percent: Option<u64>,
}

#[derive(Clone, Serialize)]
struct SlowCommand {
    node: u32,
    unix_seconds: i64,
    usec: i64,
    command: String,
    #[serde(skip)]
    name: &'static str,
    client: String,
}

impl Poller {
    pub(super) fn new(node: LocalNode) -> Self {
        let day = Mutex::new(Series::new(Resolution::Day));
        Self { node, state: Mutex::default(), changed: Condvar::new(), day }
    }

    /// The points of the last day from a time on, as the polls have brought them.
    pub(super) fn history(&self, from_ms: u64) -> String {
        lock(&self.day).json(from_ms)
    }

    /// The last result, for a visitor who may see the cluster.
    pub(super) fn latest(&self, visitor: &Visitor, denials: &Denials) -> Option<Arc<Poll>> {
        let sight = match visitor.rights().filter(|_| denials.slow.is_none()) {
            Some(user) if user.may_read_all() => Sight::Everything,
            Some(_) => Sight::Names,
            None => Sight::Nothing,
        };
        let mut state = lock(&self.state);
        let gives_way = |old: &Sponsor| {
            (old.visitor.is_same_login(visitor) && sight == old.sight)
                || old.seen.elapsed() > VISIT_MAX / 2
                || sight > old.sight
        };
        if state.sponsor.as_ref().is_none_or(gives_way) {
            let (visitor, seen) = (visitor.clone(), Instant::now());
            state.sponsor = Some(Sponsor { visitor, sight, seen });
            self.changed.notify_all();
        }
        let waited = self.changed.wait_timeout_while(state, FIRST_MAX, |it| it.latest.is_none());
        waited.unwrap_or_else(PoisonError::into_inner).0.latest.clone()
    }

    /// Polls on the calling thread, for ever.
    pub(super) fn run(&self) {
        let (mut load, mut rates) = (Series::new(Resolution::Recent), Rates::default());
        loop {
            let idle = self.changed.wait_while(lock(&self.state), |it| it.sponsor.is_none());
            drop(idle);
            let Some(first) = self.sponsor() else { continue };
            let generation = || self.node.config().security.current().generation;
            let (made_in, pool) = (generation(), Pool::new(first.visitor.dialer()));
            while let Some(sponsor) = self.sponsor()
                && sponsor.visitor.is_same_login(&first.visitor)
                && generation() == made_in
            {
                match self.poll(&pool, &sponsor, &mut load, &mut rates) {
                    Some(poll) => lock(&self.state).latest = Some(Arc::new(poll)),
                    // Its login may have ended. The next request brings one that works.
                    None => lock(&self.state).sponsor = None,
                }
                self.changed.notify_all();
                thread::sleep(PAUSE);
            }
        }
    }

    /// Forgets the result when all visitors have left: the next one must not take it for current.
    fn sponsor(&self) -> Option<Sponsor> {
        let mut state = lock(&self.state);
        if state.sponsor.as_ref().is_none_or(|it| it.seen.elapsed() > VISIT_MAX) {
            *state = State::default();
        }
        state.sponsor.clone()
    }

    /// `None` if the sponsor is refused, or there is no configuration yet.
    fn poll(
        &self,
        pool: &Pool,
        sponsor: &Sponsor,
        load: &mut Series,
        rates: &mut Rates,
    ) -> Option<Poll> {
        let configuration = self.node.configuration();
        let report = ctl::poll(pool, &configuration).ok().filter(|_| configuration.number > 0)?;
        // To a user who was deleted, all nodes look down.
        if !report.is_up(self.node.config().id.get()) {
            sponsor.visitor.denials().ok()?;
        }
        let (mut details, now_ms, reader) = (BTreeMap::new(), now_ms(), sponsor.visitor.rights());
        for (&id, node) in &configuration.nodes {
            let (cores, at) = (report.cores(id), endpoint(&node.host, node.core_port));
            let call = |line: &str| {
                let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
                (!cores.is_empty()).then(|| pool.call(&at, &args).ok()).flatten()
            };
            let questions = [load.question(id), lock(&self.day).question(id)];
            if let [Some(Reply::Bulk(recent)), Some(Reply::Bulk(day))] =
                questions.map(|it| call(&it))
            {
                load.add(id, &recent, now_ms);
                lock(&self.day).add(id, &day, now_ms);
            }
            let loads = load.core_loads(id);
            let core = |it: &CoreReport| Core {
                replicas: it.replicas.len(),
                leads: it.led.len(),
                busy_percent: loads.get(usize::from(it.core)).copied(),
            };
            let cores = cores.iter().map(core).collect();
            details.insert(id, Details::of(&call, id, node, cores, sponsor.sight > Sight::Nothing));
        }
        let mut slow: Vec<_> = details.values().flat_map(|it| &it.slow_commands).collect();
        slow.sort_by_key(|command| Reverse((command.unix_seconds, command.usec)));
        slow.truncate(SLOW_COUNT);
        let names: Vec<_> = slow.iter().map(|it| it.without_arguments()).collect();
        let (status, load) = (json(&Status::of(&report, rates)), load.json(0));
        let details = json(&details);
        let cluster =
            format!(r#"{{"time_ms":{now_ms},"status":{status},"nodes":{details},"load":{load}}}"#);
        Some(Poll { cluster, slow_commands: json(&slow), reader, slow_names: json(&names) })
    }
}

impl Details {
    fn of(
        call: &dyn Fn(&str) -> Option<Reply>,
        id: u32,
        node: &Node,
        cores: Vec<Core>,
        with_slow: bool,
    ) -> Self {
        let info = call("INFO server clients memory persistence security");
        let info = info.as_ref().map(Info::of).unwrap_or_default();
        let info: BTreeMap<_, _> = info.fields().collect();
        let number = |name| info.get(name).and_then(|value| value.parse().ok());
        let slow = with_slow.then(|| call(&format!("SLOWLOG GET {SLOW_COUNT}"))).flatten();
        let slow = if let Some(Reply::Array(entries)) = slow { entries } else { Vec::new() };
        Self {
            host: node.host.clone(),
            zone: node.zone.as_ref().map(|zone| one_line(zone.as_bytes()).into_owned()),
            admin_port: number("coracle_admin_port").filter(|&port| port > 0),
            has_tls: info.get("tls_clients").is_some_and(|&mode| mode != "off"),
            uptime_seconds: number("uptime_in_seconds"),
            clients: number("connected_clients"),
            memory_bytes: number("used_memory"),
            maxmemory_bytes: number("maxmemory"),
            disk_bytes: number("coracle_disk_used_bytes"),
            certificate_expiry: number("tls_certificate_expiry").filter(|&time| time > 0),
            cores,
            slow_commands: slow.iter().filter_map(|entry| SlowCommand::of(id, entry)).collect(),
        }
    }
}

impl SlowCommand {
    fn of(node: u32, entry: &Reply) -> Option<Self> {
        use Reply::{Array, Bulk, Integer};
        let Array(fields) = entry else { return None };
        let &[_, Integer(unix_seconds), Integer(usec), Array(ref args), Bulk(ref client), ..] =
            &fields[..]
        else {
            return None;
        };
        // Escaping is slow, so only what is shown passes it.
        let words =
            args.iter().filter_map(|it| if let Bulk(word) = it { Some(word) } else { None });
        let name = words.clone().next().and_then(|name| lookup(name)).map_or("?", |it| it.name);
        let mut line: Vec<u8> = Vec::new();
        // The arguments of `EXEC` are the commands of its transaction.
        let gaps = if name == "exec" { ["", ": ", "; "] } else { ["", " ", " "] };
        for (at, word) in words.enumerate() {
            if line.len() <= SLOW_BYTES_MAX {
                line.extend(gaps[at.min(2)].bytes());
                line.extend_from_slice(word);
            }
        }
        let command = one_line(line.trim_ascii_end()).into_owned();
        Some(Self {
            node,
            unix_seconds,
            usec,
            command,
            name,
            client: one_line(client).into_owned(),
        })
    }

    fn without_arguments(&self) -> Self {
        Self { command: self.name.to_ascii_uppercase(), ..self.clone() }
    }
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("text and numbers become JSON")
}
