//! The prompt of a demo: its own commands, those of `ctl`, and Redis commands.

use coracle_setup::fatal::Fatal;
use coracle_setup::output::print;

use super::cluster::Cluster;
use crate::cli::Shell;
use crate::client::Client;
use crate::ctl::{Console, Remote};

const OWN: [&str; 5] = ["nodes", "kill", "start", "add", "remove"];
/// Commands of `ctl` that move nothing.
const AT_ONCE: [&str; 5] = ["query", "status", "unpin", "policy", "digest"];
/// Commands of `ctl` whose moves are shown until they are over.
const WATCHED: [&str; 4] = ["move", "join", "leave", "node"];

const HELP: &str = "
nodes           list the nodes and their processes
kill N          end node N at once, as a crash does
start N         start it again
add             start another node, and give it its share of the shards
add spare       only start it
remove N        move the shards of node N away, and remove it for good
query [N]       show the set of each shard, and the nodes of each set
move SHARD SET  move a shard, and pin it there
status          show leaders, and unhealthy and moving shards
join, leave, unpin, node, policy and digest work as in `coracle ctl`.
Ctrl-C leaves the view of a move; the move goes on.
";

pub(super) struct DemoShell<'a> {
    cluster: &'a Cluster,
    client: Client,
}

impl<'a> DemoShell<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> Self {
        Self { cluster, client: Client::new(cluster.plain_endpoints(), None) }
    }

    /// Whether it succeeded. Errors of `ctl` are printed already.
    fn own(&self, words: &[&str]) -> Result<bool, Fatal> {
        let usage = || {
            let forms = "write nodes, kill N, start N, add, add spare or remove N";
            Fatal::usage(format!("'{}' is not understood", words.join(" ")), "", forms)
        };
        let text = match words {
            ["nodes"] => self.cluster.table(),
            ["kill", id] => {
                self.cluster.kill(id.parse().map_err(|_| usage())?)?;
                format!("node {id} is killed")
            }
            ["start", id] => {
                self.cluster.restart(id.parse().map_err(|_| usage())?)?;
                format!("node {id} runs again")
            }
            ["add"] | ["add", "spare"] => {
                let known = self.remote().known()?;
                let highest = known.nodes.keys().chain(&known.removed).max();
                let id = self.cluster.add(highest.copied().unwrap_or(0))?.to_string();
                print(format!("node {id} has joined as a spare\n").as_bytes());
                return Ok(words.len() > 1 || self.ctl(&["node", "add", &id]));
            }
            ["remove", _, ..] => return Ok(self.ctl(&[&["node"], words].concat())),
            _ => return Err(usage()),
        };
        print((text + "\n").as_bytes());
        Ok(true)
    }

    fn ctl(&self, words: &[&str]) -> bool {
        let wait = WATCHED.contains(&words[0]).then_some(&"--wait");
        let words: Vec<_> = words.iter().chain(wait).map(|word| word.as_bytes().to_vec()).collect();
        let succeeded = Console { remote: self.remote(), json: false }.execute(&words);
        if wait.is_some()
            && let Ok(known) = self.remote().known()
        {
            self.cluster.forget(&known.removed);
        }
        succeeded
    }

    fn remote(&self) -> Remote {
        Remote::without_password(self.cluster.plain_endpoints())
    }
}

impl Shell for DemoShell<'_> {
    fn label(&self) -> String {
        self.client.label()
    }

    fn names(&self) -> Vec<String> {
        let own = OWN.into_iter().chain(AT_ONCE).chain(WATCHED);
        own.map(str::to_owned).chain(self.client.names()).collect()
    }

    fn execute(&mut self, words: &[Vec<u8>]) -> bool {
        let lower: Vec<_> =
            words.iter().map(|word| String::from_utf8_lossy(word).to_ascii_lowercase()).collect();
        let lower: Vec<&str> = lower.iter().map(String::as_str).collect();
        let is_ctl = |name| AT_ONCE.contains(&name) || WATCHED.contains(&name);
        let succeeded = match lower[..] {
            ["help"] => return self.client.execute(words) && print(HELP.as_bytes()),
            ["help", name] if OWN.contains(&name) => print(HELP.trim_start().as_bytes()),
            ["help", name, ..] | [name, ..] if is_ctl(name) => self.ctl(&lower),
            [name, ..] if OWN.contains(&name) => {
                self.own(&lower).map_err(|error| error.report()).unwrap_or(false)
            }
            _ => return self.client.execute(words),
        };
        // A write on the connection to a node that has gone would have an unknown outcome.
        if !self.cluster.serves_at(self.client.endpoint()) {
            *self = Self::new(self.cluster);
        }
        succeeded
    }
}
