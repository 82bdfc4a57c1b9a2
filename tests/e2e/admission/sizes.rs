//! The size of a command decides where it is decoded, and never which rules apply.

use coracle_engine::Reply;

use super::send;
use crate::common::client::{Client, words};
use crate::common::{Cluster, Options, wait_until};

/// Three nodes with the tiny limits, where a command with more than 32 arguments is large.
struct Scene<'a> {
    cluster: &'a Cluster,
    admin: Client,
    /// What `#` stands for in commands.
    filler: String,
}

fn small_and_large(case: fn(&mut Scene<'_>)) {
    let (options, _secret) = Options::default().with_peer_secret();
    let mut cluster = Cluster::prepare(&options);
    cluster.nodes.iter_mut().for_each(|node| node.start_with(&[("TINY_LIMITS", "1")]));
    cluster.wait_until_ready();
    cluster.wait_until_balanced();
    for mut admin in cluster.nodes.iter().map(|node| node.client()) {
        wait_until("pauses work", || admin.run("CLIENT UNPAUSE") == Reply::OK);
    }
    for count in [2, 40] {
        let (admin, filler) = (cluster.nodes[0].client(), "x ".repeat(count));
        let scene = &mut Scene { cluster: &cluster, admin, filler };
        scene.set("FLUSHALL");
        case(scene);
    }
}

impl Scene<'_> {
    fn set(&mut self, line: &str) {
        assert_eq!(self.admin.run(line), Reply::OK, "{line}");
    }

    /// A connection of a user with the keys `own` and `x`.
    fn user(&mut self) -> Client {
        self.set("ACL SETUSER u reset on >secret +@all &* ~own ~x");
        let mut user = self.cluster.nodes[0].client();
        assert_eq!(user.run("AUTH u secret"), Reply::OK);
        user
    }

    /// Compares the starts of the next replies.
    #[track_caller]
    fn check(&self, client: &mut Client, commands: &str, want: &[&str]) {
        let commands = commands.replace('#', &self.filler);
        send(client, &commands);
        for want in want {
            let got = words(&client.reply().expect(&commands));
            assert!(got.starts_with(want), "{commands}: {got}");
        }
    }

    /// Changes the rules of the user while a pause holds its command.
    fn change_in_pause(&mut self, command: &str, rules: &str) -> Client {
        let mut user = self.user();
        wait_until("no command is held", || self.admin.info::<u32>("blocked_clients") == 0);
        self.set("CLIENT PAUSE 600000 WRITE");
        self.check(&mut user, command, &[]);
        wait_until("it is held", || self.admin.info::<u32>("blocked_clients") == 1);
        self.set(&format!("ACL SETUSER u {rules}"));
        self.set("CLIENT UNPAUSE");
        user
    }
}

#[test]
fn monitors_see_a_command_once_unless_it_is_denied() {
    small_and_large(|scene| {
        let (user, monitor) = (&mut scene.user(), &mut scene.cluster.nodes[0].client());
        assert_eq!(monitor.run("MONITOR"), Reply::OK);
        scene.check(user, "SADD other #; SADD own #; ECHO end", &["NOPERM", "1", "end"]);
        let lines = std::iter::repeat_with(|| words(&monitor.reply().expect("a line")));
        let lines: Vec<_> = lines.take_while(|line| !line.contains("ECHO")).collect();
        let count = |key| lines.iter().filter(|line| line.contains(key)).count();
        assert_eq!((count("other"), count("own")), (0, 1), "{lines:?}");
    });
}

#[test]
fn a_script_is_fetched_from_another_node() {
    small_and_large(|scene| {
        let user = &mut scene.user();
        // The digest of `return 1`.
        let call = "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0 #";
        let queued = format!("MULTI; {call}; EXEC");
        for (commands, want) in [(call, &["1"][..]), (&queued, &["OK", "QUEUED", "1"])] {
            scene.set("SCRIPT FLUSH");
            scene.check(user, call, &["NOSCRIPT"]);
            scene.cluster.nodes[1].client().call(&["EVAL", "return 1", "0"]).expect("a reply");
            scene.check(user, commands, want);
        }
    });
}

#[test]
fn a_paused_command_that_loses_its_right_is_not_executed() {
    small_and_large(|scene| {
        for (command, rules) in [("SADD own #", "-sadd"), ("MSET # own 1", "resetkeys ~x")] {
            let reply = scene.change_in_pause(command, rules).reply();
            assert!(reply.is_err(), "{command}: {reply:?}");
            assert_eq!(scene.admin.run("EXISTS own"), Reply::Integer(0));
        }
        let kept = scene.change_in_pause("SADD own #", "-get").reply();
        assert_eq!(kept.expect("it still has the right"), Reply::Integer(1));
    });
}

#[test]
fn the_state_of_a_connection_applies() {
    small_and_large(|scene| {
        let user = &mut scene.user();
        scene.check(user, "MULTI; SADD other #; EXEC", &["OK", "NOPERM", "EXECABORT"]);
        scene.check(user, "MULTI; GET own #; EXEC", &["OK", "ERR wrong number", "EXECABORT"]);
        scene.check(user, "MULTI; ZADD own #; EXEC", &["OK", "QUEUED", "ERR value is not"]);
        scene.check(user, "CLIENT REPLY SKIP; SADD own #; SMEMBERS own", &["x"]);
        scene.check(user, "SUBSCRIBE c; SADD own #", &["subscribe", "ERR Can't execute 'sadd'"]);
    });
}
