//! The rights of users, on every way that a command can take.

mod changes;
mod like_redis;
mod refusals;
mod roles;
mod secrets;
mod sessions;

use coracle_engine::Reply;

use crate::common::client::{Client, words};
use crate::common::{Node, Options};
use crate::users::secured::{Secured, admin, login};

/// The password of all users that these tests make.
const PASSWORD: &str = "canary-user";

/// One node with two cores, and a connection with all rights.
struct Scene {
    secured: Secured,
    admin: Client,
}

impl Scene {
    fn new() -> Self {
        let secured = Secured::start(Options { cores: 2, ..Options::single() });
        Self { admin: admin(&secured.cluster.nodes[0]), secured }
    }

    fn node(&self) -> &Node {
        &self.secured.cluster.nodes[0]
    }

    fn set(&mut self, name: &str, rules: &str) {
        assert_eq!(self.admin.run(&format!("ACL SETUSER {name} {rules}")), Reply::OK, "{rules}");
    }

    /// Makes a user with only these rights, and logs in.
    fn user(&mut self, name: &str, rules: &str) -> Client {
        self.set(name, &format!("reset on >{PASSWORD} {rules}"));
        self.login(name)
    }

    fn login(&self, name: &str) -> Client {
        login(self.node(), name, PASSWORD).expect("the password admits")
    }
}

/// Sends the commands of each case, which `; ` separates, and compares the start of the last reply.
#[track_caller]
fn check(client: &mut Client, cases: &[(&str, &str)]) {
    for (lines, want) in cases {
        let replies: Vec<_> = lines.split("; ").map(|line| words(&client.run(line))).collect();
        assert!(replies[replies.len() - 1].starts_with(want), "{lines}: {replies:?}");
    }
}
