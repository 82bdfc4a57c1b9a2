use std::cell::Cell;
use std::sync::Arc;

use coracle_engine::{ReadMode, Reply, Via, WallClocks, WallMillis, command};
use coracle_net::resp::Protocol;
use coracle_raft::{GroupId, NodeId};
use coracle_setup::config::{Config, test_config};

use super::core_queries::ClientType;
use super::core_queries::Filter;
use super::node_view::REDIS_VERSION;
use super::replies::bulk;
use super::*;
use crate::access::authorize;
use crate::call::Call;
use crate::clients::state::ClientState;
use crate::clients::state::tests::state;
use crate::denials::{Denials, Place};
use crate::memory::NodeMemory;
use crate::users::CurrentUsers;

/// A node with its configuration; views of it are made per call.
pub(super) struct Fixture {
    pub(super) config: Config,
    stats_asked: Cell<u32>,
    login_delays: LoginDelays,
    denials: Denials,
    timings: Arc<Timings>,
    settings: Settings,
}

impl Fixture {
    /// Node 1 of three, changed by `flags`.
    pub(super) fn new(flags: &str) -> Self {
        let nodes = "--node 1=127.0.0.1:7001/7102/7202 --node 2=127.0.0.1:7011/7112/7212 \
                     --node 3=127.0.0.1:7021/7122/7222";
        let config = test_config(&format!("--id 1 --cluster t --data-dir /d {nodes} {flags}"));
        let timings = Arc::new(Timings::new(&config));
        let settings = Settings::new(&config, Arc::clone(&timings));
        let (login_delays, denials) = Default::default();
        Self { config, timings, settings, stats_asked: Cell::new(0), login_delays, denials }
    }

    fn with_password(password: &[u8]) -> Self {
        let mut fixture = Self::new("");
        fixture.config.password = Some(coracle_setup::password::Password::new(password));
        fixture
    }

    pub(super) fn with_leaders<T>(
        &self,
        leader_of: &dyn Fn(GroupId) -> Option<NodeId>,
        run: impl FnOnce(&NodeView<'_>) -> T,
    ) -> T {
        let stats = || {
            self.stats_asked.set(self.stats_asked.get() + 1);
            let hosted = self.config.map.groups_on(self.config.core_addr(0)).collect();
            NodeStats { hosted, ..NodeStats::sample(self.config.map.core_count()) }
        };
        run(&NodeView {
            maxclients: 10_000,
            config: &self.config,
            map: &self.config.map,
            me: self.config.core_addr(0),
            users: &CurrentUsers::new(self.config.password.as_ref()),
            is_peer_secret: &|text| text == b"peer-secret",
            master_for: &|_, _| None,
            login_delays: &self.login_delays,
            denials: &self.denials,
            timings: &self.timings,
            settings: &self.settings,
            memory: &NodeMemory::new(&self.config),
            now: WallMillis(1_700_000_012_345),
            started: WallMillis(1_700_000_000_000),
            leader_of,
            voters: &|group| self.config.map.replicas(group).collect(),
            report: &Default::default,
            voter_reports: &Default::default,
            store_configuration: &|_| Err(Reply::error("TRYAGAIN")),
            dry_run: &|_| Reply::OK,
            is_reachable: &|addr| addr.node != NodeId::new(3),
            wall_clocks: &|| WallClocks::Agree(vec![(NodeId::new(1), 2), (NodeId::new(2), -3000)]),
            load: &Default::default,
            backend: coracle_ring::Backend::IoUring,
            keys_in_slot: &|slot| u64::from(slot.get()),
            keys_of_slot: &|slot, max| {
                (0..max.min(2000)).map(|n| format!("{}:{n}", slot.get()).into_bytes()).collect()
            },
            stats: &stats,
        })
    }

    fn outcome(&self, state: &mut ClientState, line: &str) -> Outcome {
        let args: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
        let call = Call::find(&args).expect(line);
        if let Err(refusal) = authorize(&state.user, call.spec, &args) {
            let reply =
                refusal.report(&self.denials, Place::Connection, String::new, WallMillis(0));
            return Outcome::Reply(reply);
        }
        if let Err(refusal) = call.check_arity() {
            return refusal.into();
        }
        self.with_leaders(&|_| Some(NodeId::new(1)), |view| execute(&call, state, view))
    }

    fn run(&self, state: &mut ClientState, line: &str) -> Reply {
        match self.outcome(state, line) {
            Outcome::Reply(reply) => reply,
            other => panic!("{line}: {other:?}"),
        }
    }

    fn fresh(&self, line: &str) -> Reply {
        self.run(&mut state(Via::Plain, &self.config), line)
    }
}

/// The text in a reply that has one.
pub(super) fn text(reply: Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8(bytes).expect("UTF-8"),
        Reply::Verbatim(text) | Reply::Error(text) => text,
        Reply::Status(text) => text.to_owned(),
        other => panic!("no text: {other:?}"),
    }
}

fn field<'a>(map: &'a Reply, name: &str) -> &'a Reply {
    let Reply::Map(pairs) = map else { panic!("not a map: {map:?}") };
    &pairs.iter().find(|(key, _)| *key == bulk(name)).expect(name).1
}

#[test]
fn the_plain_port_shows_the_cluster_by_its_mode_and_the_name_of_the_client() {
    let cases = [
        ("auto", Via::Plain, "SETNAME web", "standalone", true, true),
        ("auto", Via::Plain, "SETNAME web(SE.Redis-v2.8)", "standalone", false, true),
        ("auto", Via::Plain, "SETINFO lib-name SE.Redis", "standalone", false, true),
        ("auto", Via::Plain, "SETNAME RedisInsight-common", "standalone", false, true),
        ("auto", Via::Core, "SETNAME redis-commander", "cluster", true, true),
        ("standalone", Via::Plain, "SETNAME web", "standalone", false, false),
        ("standalone", Via::Core, "SETNAME web", "cluster", true, true),
        ("cluster", Via::Plain, "SETNAME SE.Redis", "cluster", true, true),
    ];
    for case @ (setting, via, naming, mode, has_nodes, has_slots) in cases {
        let fixture = Fixture::new(&format!("--plain-port-mode {setting}"));
        let state = &mut state(via, &fixture.config);
        assert_eq!(fixture.run(state, &format!("CLIENT {naming}")), Reply::OK);
        assert_eq!(*field(&fixture.run(state, "HELLO"), "mode"), bulk(mode), "{case:?}");
        let info = text(fixture.run(state, "INFO"));
        assert!(info.contains(&format!("redis_mode:{mode}")), "{case:?}");
        assert_eq!(info.contains("cluster_enabled:1"), has_nodes, "{case:?}");
        let refusal = Reply::error("ERR This instance has cluster support disabled");
        let answers = ["INFO", "NODES", "SLOTS", "SHARDS"]
            .map(|name| fixture.run(state, &format!("CLUSTER {name}")) != refusal);
        assert_eq!(answers, [has_nodes, has_nodes, has_slots, has_slots], "{case:?}");
    }
}

/// What clients' start-up code depends on.
#[test]
fn hello_switches_the_protocol_and_describes_the_server() {
    let fixture = Fixture::new("");
    let mut state = state(Via::Core, &fixture.config);
    for (version, protocol) in [(3, Protocol::Resp3), (2, Protocol::Resp2)] {
        let map = fixture.run(&mut state, &format!("HELLO {version} SETNAME web"));
        assert_eq!(state.protocol, protocol);
        assert_eq!(*field(&map, "version"), bulk(REDIS_VERSION), "a string, redis-cli asserts");
        assert_eq!(*field(&map, "proto"), Reply::Integer(version));
        assert_eq!(*field(&map, "mode"), bulk("cluster"));
        assert_eq!(*field(&map, "modules"), Reply::Array(vec![]));
    }
    assert_eq!(state.name, "web");
    let cases = [
        ("HELLO 4", "NOPROTO unsupported protocol version"),
        ("HELLO x", "ERR Protocol version is not an integer or out of range"),
        ("HELLO 3 FOO", "ERR Syntax error in HELLO option 'FOO'"),
        ("HELLO 3 AUTH default", "ERR Syntax error in HELLO option 'AUTH'"),
    ];
    for (line, error) in cases {
        assert_eq!(fixture.run(&mut state, line), Reply::error(error), "{line}");
        assert_eq!(state.protocol, Protocol::Resp2, "{line} changes nothing");
    }
}

/// Without the password nothing but the handshake works.
#[test]
fn a_password_closes_everything_but_the_handshake() {
    let fixture = Fixture::with_password(b"sesame");
    let mut state = state(Via::Plain, &fixture.config);
    let refused = |reply: Reply| text(reply).starts_with("NOAUTH ");
    for line in ["CLUSTER SLOTS", "INFO", "COMMAND", "CLIENT LIST", "CONFIG GET *", "HELLO 3"] {
        assert!(refused(fixture.run(&mut state, line)), "{line}");
    }
    assert!(refused(fixture.run(&mut state, "PING")));
    let wrong = ["AUTH open", "AUTH default open", "AUTH root sesame", "HELLO 3 AUTH root sesame"];
    for line in wrong {
        let reply = text(fixture.run(&mut state, line));
        assert_eq!(
            reply, "WRONGPASS invalid username-password pair or user is disabled.",
            "{line}"
        );
        assert!(!state.user.is_authenticated(), "{line}");
    }
    for line in ["AUTH sesame", "AUTH default sesame", "HELLO 3 AUTH default sesame"] {
        fixture.run(&mut state, line);
        assert!(state.user.is_authenticated(), "{line}");
        assert_eq!(fixture.run(&mut state, "RESET"), Reply::Status("RESET"));
        assert!(!state.user.is_authenticated(), "RESET logs out");
    }
    let open = Fixture::new("");
    assert!(text(open.fresh("AUTH x")).starts_with("ERR AUTH <password> called without any"));
    assert_eq!(open.fresh("AUTH default x"), Reply::OK);
}

#[test]
fn only_a_peer_secret_admits_the_user_node() {
    let fixture = Fixture::with_password(b"sesame");
    let mut state = state(Via::Plain, &fixture.config);
    for line in ["AUTH node sesame", "AUTH peer-secret", "AUTH default peer-secret"] {
        assert!(text(fixture.run(&mut state, line)).starts_with("WRONGPASS "), "{line}");
    }
    assert_eq!(fixture.run(&mut state, "AUTH node peer-secret"), Reply::OK);
    assert_eq!(fixture.run(&mut state, "ACL WHOAMI"), bulk("node"));
    assert!(state.user.has_all_rights());
}

/// Small commands and their refusals, with Redis' texts.
#[test]
fn small_commands_answer_like_redis() {
    let fixture = Fixture::new("");
    let error = |text: &str| Reply::error(text);
    let array = |items: &[&str]| Reply::Array(items.iter().map(|item| bulk(item)).collect());
    let cases = [
        ("PING", Reply::Status("PONG")),
        ("PING hi", bulk("hi")),
        ("PING a b", error("ERR wrong number of arguments for 'ping' command")),
        ("ECHO hi", bulk("hi")),
        ("SELECT 0", Reply::OK),
        ("SELECT 1", Reply::OK),
        ("SELECT 16", error("ERR DB index is out of range")),
        ("SELECT x", error("ERR value is not an integer or out of range")),
        ("ASKING", Reply::OK),
        ("TIME", array(&["1700000012", "345000"])),
        ("WAIT 1 x", error("ERR timeout is not an integer or out of range")),
        ("WAIT x 0", error("ERR value is not an integer or out of range")),
        ("WAIT 1 -1", error("ERR timeout is negative")),
        ("CLIENT ID", Reply::Integer(7)),
        ("CLIENT GETNAME", Reply::Null),
        ("CLIENT NO-EVICT on", Reply::OK),
        ("CLIENT NO-TOUCH maybe", error("ERR syntax error")),
        ("CLIENT SETINFO LIB-NAME x", Reply::OK),
        ("CLIENT SETINFO LIB-COLOR x", error("ERR Unrecognized option 'LIB-COLOR'")),
        ("CLIENT SETNAME", error("ERR wrong number of arguments for 'client|setname' command")),
        (
            "CLIENT MAINT_NOTIFICATIONS ON",
            error("ERR unknown subcommand 'MAINT_NOTIFICATIONS'. Try CLIENT HELP."),
        ),
        ("CLUSTER KEYSLOT foo", Reply::Integer(12182)),
        ("CLUSTER COUNTKEYSINSLOT 12", Reply::Integer(12)),
        ("CLUSTER COUNTKEYSINSLOT 16384", error("ERR Invalid or out of range slot")),
        ("CLUSTER COUNTKEYSINSLOT -1", error("ERR Invalid or out of range slot")),
        ("CLUSTER GETKEYSINSLOT 5 0", array(&[])),
        ("CLUSTER GETKEYSINSLOT 5 2", array(&["5:0", "5:1"])),
        ("CLUSTER GETKEYSINSLOT 16384 1", error("ERR Invalid or out of range slot")),
        ("CLUSTER GETKEYSINSLOT 5 -1", error("ERR Invalid slot or number of keys")),
        ("CLUSTER GETKEYSINSLOT 5 x", error("ERR Invalid slot or number of keys")),
        (
            "CLUSTER GETKEYSINSLOT 5",
            error("ERR wrong number of arguments for 'cluster|getkeysinslot' command"),
        ),
        ("CLUSTER REPLICAS abc", error("ERR Unknown node abc")),
        ("CLUSTER MEET", error("ERR unknown subcommand 'MEET'. Try CLUSTER HELP.")),
        ("CLUSTER SLOTS x", error("ERR wrong number of arguments for 'cluster|slots' command")),
        ("CONFIG GET", error("ERR wrong number of arguments for 'config|get' command")),
        ("CONFIG REWRITE", error("ERR unknown subcommand 'REWRITE'. Try CONFIG HELP.")),
    ];
    for (line, want) in cases {
        assert_eq!(fixture.fresh(line), want, "{line}");
    }
    for (count, want) in [(999, 999), (1000, 1000), (1001, 1000)] {
        let reply = fixture.fresh(&format!("CLUSTER GETKEYSINSLOT 5 {count}"));
        assert!(matches!(&reply, Reply::Array(keys) if keys.len() == want), "{count}");
    }
    let id = text(fixture.fresh("CLUSTER MYID"));
    assert_eq!(id.len(), 40);
    assert_eq!(fixture.fresh(&format!("CLUSTER REPLICAS {id}")), Reply::Array(vec![]));
    assert_eq!(fixture.fresh(&format!("CLUSTER COUNT-FAILURE-REPORTS {id}")), Reply::Integer(0));
    assert_eq!(text(fixture.fresh("CLUSTER MYSHARDID")).len(), 40);
    assert_eq!(fixture.stats_asked.get(), 0, "numbers are gathered only when shown");
}

/// Which clients `CLIENT LIST` and `CLIENT KILL` ask for (Redis, "CLIENT KILL": the asking
/// connection is left out unless SKIPME says otherwise, and never in the old form).
#[test]
fn client_list_and_kill_ask_all_cores() {
    let fixture = Fixture::new("");
    let all = Filter::default;
    let list = |filter| Outcome::CoreQuery(CoreQuery::List(filter));
    let of_type = |kind| list(Filter { kind: Some(kind), ..all() });
    let kill = |action, filter| Outcome::Kill(super::Kill { action, filter });
    let close = |filter| kill(super::KillAction::Close, filter);
    let some = |text: &str| Some(text.to_owned());
    let cases = [
        ("CLIENT LIST", list(all())),
        ("client list type NORMAL", of_type(ClientType::Normal)),
        ("CLIENT LIST TYPE pubsub", of_type(ClientType::Subscriber)),
        ("CLIENT LIST ID 4 5", list(Filter { ids: Some(vec![4, 5]), ..all() })),
        (
            "CLIENT KILL a:1",
            kill(super::KillAction::CloseOne, Filter { addr: some("a:1"), ..all() }),
        ),
        ("CLIENT KILL ID 3", close(Filter { ids: Some(vec![3]), skip: Some(7), ..all() })),
        ("CLIENT KILL MAXAGE 3", close(Filter { age_ms_min: 3000, skip: Some(7), ..all() })),
        (
            "CLIENT KILL ADDR a:1 LADDR b:2 SKIPME no USER default",
            close(Filter { addr: some("a:1"), laddr: some("b:2"), user: some("default"), ..all() }),
        ),
    ];
    for (line, want) in cases {
        let outcome = fixture.outcome(&mut state(Via::Plain, &fixture.config), line);
        assert_eq!(outcome, want, "{line}");
    }
    let refusals = [
        ("CLIENT LIST ID", "ERR syntax error"),
        ("CLIENT LIST ID x", "ERR client-id should be greater than 0"),
        ("CLIENT LIST TYPE x", "ERR Unknown client type 'x'"),
        ("CLIENT KILL", "ERR wrong number of arguments for 'client|kill' command"),
        ("CLIENT KILL ID 0", "ERR client-id should be greater than 0"),
        ("CLIENT KILL ID 1 ADDR", "ERR syntax error"),
        ("CLIENT KILL MAXAGE 0", "ERR maxage should be greater than 0"),
        ("CLIENT KILL MAXAGE x", "ERR maxage is not an integer or out of range"),
        ("CLIENT KILL USER root", "ERR No such user 'root'"),
    ];
    for (line, want) in refusals {
        assert_eq!(fixture.fresh(line), Reply::error(want), "{line}");
    }
}

/// `QUIT` answers and closes.
#[test]
fn quit_closes_after_its_reply() {
    let fixture = Fixture::with_password(b"x");
    let mut state = state(Via::Plain, &fixture.config);
    assert_eq!(fixture.outcome(&mut state, "QUIT"), Outcome::ReplyThenClose(Reply::OK));
}

/// `CONFIG GET` of what redis-benchmark asks; the password never shows; it cannot be set.
#[test]
fn config_shows_names_of_redis_and_changes_nothing() {
    let fixture = Fixture::with_password(b"canary-9");
    let mut state = state(Via::Plain, &fixture.config);
    fixture.run(&mut state, "AUTH canary-9");
    let get = |state: &mut ClientState, line: &str| match fixture.run(state, line) {
        Reply::Map(pairs) => pairs.into_iter().map(|(k, v)| (text(k), text(v))).collect::<Vec<_>>(),
        other => panic!("{other:?}"),
    };
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert_eq!(get(&mut state, "CONFIG GET save"), [pair("save", "")]);
    assert_eq!(get(&mut state, "CONFIG GET appendonly"), [pair("appendonly", "yes")]);
    let two = get(&mut state, "CONFIG GET databases timeout");
    assert_eq!(two, [pair("databases", "16"), pair("timeout", "0")]);
    assert_eq!(get(&mut state, "CONFIG GET nothing"), []);
    let all = get(&mut state, "CONFIG GET *");
    assert!(all.is_sorted() && all.len() > 8, "{all:?}");
    assert!(!format!("{all:?}").contains("canary"), "{all:?}");
    let set = text(fixture.run(&mut state, "CONFIG SET maxclients 1"));
    assert!(set.contains("immutable") && set.contains("'maxclients'"), "{set}");
    for line in ["CONFIG SET maxmemory-policy NoEviction databases 16", "CONFIG RESETSTAT"] {
        assert_eq!(fixture.run(&mut state, line), Reply::OK, "{line}");
    }
    let unknown = text(fixture.run(&mut state, "CONFIG SET foo 1"));
    assert_eq!(unknown, "ERR Unknown option or number of arguments for CONFIG SET - 'foo'");
}

#[test]
fn before_the_first_configuration_config_set_changes_one_node() {
    let fixture = Fixture::new("");
    assert_eq!(fixture.fresh("CONFIG SET slowlog-log-slower-than 5 timeout 0"), Reply::OK);
    let refusal = text(fixture.fresh("CONFIG SET slowlog-log-slower-than 6 timeout 1"));
    assert!(refusal.contains("once all nodes have started"), "{refusal}");
    assert_eq!(fixture.timings.slowlog.slower_than_us(), 5);
}

/// Connection state that other commands depend on, and `RESET`.
#[test]
fn connection_state_changes_and_resets() {
    let fixture = Fixture::new("");
    let mut state = state(Via::Core, &fixture.config);
    fixture.run(&mut state, "READONLY");
    assert_eq!(state.read_mode, ReadMode::AnyReplica);
    fixture.run(&mut state, "READWRITE");
    assert_eq!(state.read_mode, ReadMode::Leader);
    fixture.run(&mut state, "READONLY");
    fixture.run(&mut state, "HELLO 3 SETNAME a");
    state.note("client", WallMillis(0));
    let line = text(fixture.run(&mut state, "CLIENT INFO"));
    for part in ["id=7 ", "addr=127.0.0.1:5 ", "name=a ", "flags=r ", "resp=3", "cmd=client"] {
        assert!(line.contains(part), "{part} in {line}");
    }
    fixture.run(&mut state, "RESET");
    assert_eq!(state.read_mode, ReadMode::Leader);
    assert_eq!((state.protocol, state.name.as_str()), (Protocol::Resp2, ""));
}

/// `COMMAND` answers with rows of ten and knows every command of the table.
#[test]
fn command_lists_the_whole_table() {
    let fixture = Fixture::new("");
    let count = i64::try_from(command::SPECS.len()).expect("short");
    assert_eq!(fixture.fresh("COMMAND COUNT"), Reply::Integer(count));
    let Reply::Array(rows) = fixture.fresh("COMMAND") else { panic!("an array") };
    assert_eq!(rows.len(), command::SPECS.len());
    for row in rows {
        let Reply::Array(row) = row else { panic!("an array") };
        assert_eq!(row.len(), 10, "{row:?}");
    }
}

/// Every command of node scope is answered with its least arguments, whatever they are. Pub/sub
/// and `FUNCTION` have handlers of their own.
#[test]
fn every_node_command_has_an_answer() {
    let fixture = Fixture::new("");
    for spec in command::SPECS.iter().filter(|it| it.scope == command::Scope::Node) {
        if spec.is_pubsub()
            || spec.name == "function"
            || spec.id.treatment().reach == command::Reach::AllCores
        {
            continue;
        }
        let line = format!("{}{}", spec.name, " 0".repeat(spec.arity.unsigned_abs() as usize - 1));
        let outcome = fixture.outcome(&mut state(Via::Plain, &fixture.config), &line);
        let (Outcome::Reply(reply) | Outcome::ReplyThenClose(reply)) = outcome else { continue };
        let missing = matches!(&reply, Reply::Error(e) if e.contains("is not answered"));
        assert!(!missing, "{line}: {reply:?}");
    }
}
