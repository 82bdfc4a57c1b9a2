use coracle_acl::{Change, Users};
use coracle_engine::{Token, WallMillis};
use coracle_setup::config::test_config;

use super::*;
use crate::access::Identity;
use crate::clients::limits::SizeLimits;
use crate::clients::output::reply_queue::tests::push;
use crate::clients::packed::Packed;
use crate::clients::state::tests::state;

/// The words that describe the node, the connection and the progress of the call.
struct Scene(&'static str);

impl Scene {
    fn has(&self, word: &str) -> bool {
        self.0.split(' ').any(|it| it == word)
    }

    fn state(&self) -> ClientState {
        let config = test_config("--id 1 --cluster t --data-dir /d --node 1=h:1/2/3");
        let mut state = state(if self.has("core-port") { Via::Core } else { Via::Plain }, &config);
        if self.has("reader") {
            let rules = vec![b"~*".into(), b"+get".into()];
            let change = Change::SetUser { name: b"u".into(), rules };
            let users = Users::unstored(&[], [0; 32]).changed(&change).unwrap();
            (state.user, state.rights_generation) = (Identity::of(users.find(b"u").unwrap()), 1);
        }
        for (word, args) in [("multi", &[&b"MULTI"[..]][..]), ("written", &[b"DEL", b"k"])] {
            if self.has(word) {
                state
                    .transaction
                    .take(state.caller(), &Call::find(args).unwrap(), WallMillis(0))
                    .unwrap();
            }
        }
        state
    }

    fn admit(&self, line: &str) -> Verdict {
        let (mut life, mut progress) = (Lifecycle::default(), Progress::default());
        let mut replies = ReplyQueue::new(0, 0, SizeLimits::USUAL);
        for word in self.0.split(' ') {
            match word {
                "busy" => drop(push(&mut replies)),
                "publishing" => replies.note_publication(),
                "stopped" => life.stop_behind(Token(0), StopsAt::NextCommand),
                "limited" => life.stop_behind(Token(0), StopsAt::NextWrite),
                "waited" => (progress.authorized_at, progress.was_allowed) = (Some(0), true),
                "prepared" => progress.preparation = Preparation::Done,
                "large" => progress.body = Some(Box::new(Body::Arguments(Packed::default(), None))),
                "decoded" => progress.body = Some(Box::new(Body::Gone)),
                _ => {}
            }
        }
        let (state, script_messages) = (&self.state(), &ScriptMessages::default());
        let sender = Sender { state, life: &life, replies: &replies, script_messages };
        let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        admit(&Call::find(&args).unwrap(), &progress, sender, self)
    }
}

impl NodeState for Scene {
    fn freshness(&self) -> Freshness {
        use Freshness::*;
        let all = [("lapsed", Lapsed), ("stale", Stale), ("overdue", Overdue)];
        all.into_iter().find(|(word, _)| self.has(word)).map_or(Current, |it| it.1)
    }

    fn holds_logins(&self) -> bool {
        self.has("lapsed")
    }

    fn pause(&self) -> Option<bool> {
        self.has("paused").then(|| self.has("all"))
    }

    fn is_stopping(&self) -> bool {
        self.has("shutdown")
    }

    fn lacks_settings(&self) -> bool {
        self.has("starting")
    }

    fn loader(&self) -> Option<u64> {
        self.has("loading").then_some(1)
    }

    fn login_due(&self, _: IpAddr) -> Option<Instant> {
        self.has("guessing").then(Instant::now)
    }

    fn broadcast_takes(&self, _: Reach, _: &ScriptMessages) -> bool {
        !self.has("congested")
    }
}

#[track_caller]
fn check(cases: &[(&'static str, &str, &str)]) {
    for (scene, line, want) in cases {
        let got = format!("{:?}", Scene(scene).admit(line));
        assert!(got.contains(want), "{scene}: {line}: {got}");
    }
}

#[test]
fn the_first_check_that_fails_decides() {
    check(&[
        ("reader paused busy publishing shutdown stopped loading", "LPOP k", "Deny"),
        ("paused busy publishing shutdown stopped loading", "LPOP k", "Paused"),
        ("busy publishing shutdown stopped loading", "LPOP k", "EarlierReplies"),
        ("busy shutdown stopped loading", "LPOP k", "NodeStopping"),
        ("busy stopped loading", "LPOP k", "TRYAGAIN"),
        ("busy loading", "LPOP k", "LOADING"),
        ("busy", "LPOP k", "Run(Engine)"),
    ]);
}

#[test]
fn a_call_that_has_waited_is_authorized_again_if_its_user_has_changed() {
    check(&[
        ("reader waited", "GET k", "Run(Engine)"),
        ("reader waited paused", "DEL k", "Close"),
        ("reader waited large", "GET k", "Authorizing"),
        ("reader waited decoded", "GET k", "Close"),
        ("waited decoded", "DEL k", "Run(Engine)"),
        ("waited decoded paused", "DEL k", "Paused"),
    ]);
}

#[test]
fn without_a_lease_only_commands_for_diagnosis_pass() {
    let held = "GET k;FCALL f 0;EXEC;WATCH k;PUBLISH c m;SUBSCRIBE c;MONITOR;CONFIG GET x;ACL LIST;\
                SLOWLOG GET;CLUSTER GETKEYSINSLOT 1 1;KV.CONFIG SET x;CLIENT UNPAUSE";
    for line in held.split(';') {
        check(&[("stale", line, "Copies"), ("reader lapsed", line, "Copies")]);
        check(&[("overdue", line, "Stale")]);
    }
    for line in ["PING", "INFO", "KV.STATUS", "KV.CONFIG GET", "CLUSTER NODES", "MULTI"] {
        check(&[("lapsed", line, "Run"), ("overdue paused all", line, "Run")]);
    }
    check(&[("lapsed", "AUTH a", "Copies"), ("stale", "AUTH a", "Run")]);
}

#[test]
fn a_limit_stops_only_what_may_write() {
    for line in
        ["DEL k", "EVAL x 0", "PUBLISH c m", "BLPOP k 0", "FLUSHDB", "KV.ONCE k 1 1 0 DEL k"]
    {
        check(&[("limited", line, "TRYAGAIN"), ("limited large", line, "TRYAGAIN")]);
    }
    check(&[
        ("limited multi written", "EXEC", "TRYAGAIN"),
        ("limited multi", "EXEC", "Run"),
        ("limited multi", "DEL k", "Queue"),
        ("limited", "GET k", "Run"),
        ("limited", "INFO", "Run"),
    ]);
}

#[test]
fn each_command_waits_for_what_its_row_names() {
    check(&[
        ("busy", "TIME", "EarlierReplies"),
        ("busy core-port", "TIME", "Run(Node)"),
        ("busy core-port", "PUBLISH c m", "EarlierReplies"),
        ("busy publishing", "PUBLISH c m", "Run(PubSub)"),
        ("busy stopped", "CLIENT REPLY OFF", "Run(Node)"),
        ("starting", "CONFIG GET x", "Settings"),
        ("starting", "CLUSTER INFO", "Settings"),
        ("congested", "CLIENT LIST", "Broadcast"),
        ("congested core-port", "CLIENT LIST", "Run(Node)"),
        ("congested", "CLIENT KILL x", "Run(Node)"),
        ("guessing", "HELLO 3 AUTH a b", "LoginDelay"),
        ("guessing prepared", "AUTH a", "Run(Node)"),
        ("paused multi", "EXEC", "Run(Transaction)"),
        ("paused multi written", "EXEC", "Paused"),
        ("paused all", "CLIENT UNPAUSE", "Run(Node)"),
        ("multi busy shutdown stopped", "LPOP k", "Queue"),
    ]);
}
