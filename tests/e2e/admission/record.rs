//! What a node does with each row and subcommand in each state of a connection. `record.txt` has
//! the results, and `UPDATE_GOLDEN=1` writes it again.

use std::collections::BTreeMap;
use std::{env, fs};

use coracle_engine::Reply;
use coracle_engine::command::{SPECS, Spec};

use super::send;
use crate::common::client::words;
use crate::common::{Cluster, Node, Options, wait_until};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/admission/record.txt");

/// Calls whose treatment depends on their arguments.
const FORMS: &str = "client reply off;client reply on;client tracking on;client tracking off;\
                     config set timeout 0;function load x;kv.once 1 1 1 0 exec;wait x 1;\
                     eval return(1) 0;script load return(1);hello 3;nosuch";

/// The names of the calls, by state and result.
#[derive(Default)]
struct Record(BTreeMap<(&'static str, String), Vec<String>>);

#[test]
fn every_command_is_treated_as_recorded() {
    let (mut record, cluster) = (Record::default(), Cluster::start(&Options::single()));
    let (node, admin) = (&cluster.nodes[0], &mut cluster.nodes[0].client());
    wait_until("pauses work", || admin.run("CLIENT UNPAUSE") == Reply::OK);
    for call in calls() {
        record.add("alone", node, "DEL 1", &call, "");
        record.add("in MULTI", node, "DEL 1;MULTI", &call, ";EXEC");
        record.add("subscribed", node, "SUBSCRIBE c", &call, "");
        for state in ["CLIENT PAUSE 600000 WRITE", "CLIENT PAUSE 600000 ALL"] {
            assert_eq!(admin.run(state), Reply::OK);
            record.add_paused(state, node, &call);
            assert_eq!(admin.run("CLIENT UNPAUSE"), Reply::OK);
        }
    }
    for call in rows().filter_map(with_wrong_arity) {
        record.add("wrong arity", node, "PING", &call, "");
        record.add("wrong arity in MULTI", node, "MULTI", &call, ";EXEC");
    }
    behind_a_failed_write(&mut record);

    let text = record.text();
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(PATH, &text).expect("write the record");
    }
    let stored = fs::read_to_string(PATH).expect("read the record");
    let difference = stored.lines().zip(text.lines()).find(|(old, new)| old != new);
    assert!(stored == text, "{difference:?}; if that is meant, run with UPDATE_GOLDEN=1");
}

fn behind_a_failed_write(record: &mut Record) {
    let mut cluster = Cluster::start(&Options::default());
    let admin = &mut cluster.nodes[0].client();
    wait_until("pub/sub works", || admin.run("PUBLISH c m") == Reply::Integer(0));
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    wait_until("writes fail at once", || words(&admin.run("SET a b")).starts_with("CLUSTERDOWN"));
    for call in calls() {
        // `TIME` waits for the failure, and so does the call.
        record.add("behind a failed write", &cluster.nodes[0], "SET a b;TIME", &call, "");
    }
}

/// A name for the record, and the command line.
type Call = (String, String);

fn rows() -> impl Iterator<Item = &'static Spec> {
    SPECS.iter().flat_map(|spec| [spec].into_iter().chain(spec.subcommands()))
}

fn calls() -> impl Iterator<Item = Call> {
    let shortest = rows().map(|spec| {
        let (name, mut line) = call_of(spec, spec.arity.unsigned_abs() as usize);
        match spec.name {
            "wait" => line = "wait 0 1".into(),
            "waitaof" => line = "waitaof 0 0 1".into(),
            _ if spec.has_flag("blocking") => line += "e-3",
            _ => {}
        }
        (name, line)
    });
    shortest.chain(FORMS.split(';').map(|line| (format!("'{line}'"), line.to_owned())))
}

fn with_wrong_arity(spec: &Spec) -> Option<Call> {
    let count = (spec.arity + 1).unsigned_abs() as usize;
    (count >= spec.name.split('|').count()).then(|| call_of(spec, count))
}

fn call_of(spec: &Spec, count: usize) -> Call {
    let mut words: Vec<_> = spec.name.split('|').collect();
    words.resize(count, "1");
    (spec.name.to_owned(), words.join(" "))
}

impl Record {
    /// Records the replies to a call and to what follows it.
    fn add(&mut self, state: &'static str, node: &Node, before: &str, call: &Call, after: &str) {
        let (client, (name, line)) = (&mut node.client(), call);
        // The last command ends the wait for a reply that is muted.
        send(client, &format!("{before};{line}{after};QUIT"));
        before.split(';').for_each(|_| drop(client.reply().expect(line)));
        let result = |_| client.reply().map_or("closed".into(), |it| summary(&it, name));
        let results: Vec<_> = after.split(';').map(result).collect();
        self.0.entry((state, results.join(", then "))).or_default().push(name.clone());
    }

    /// A node drops a paused command if its client leaves, and answers any other.
    fn add_paused(&mut self, state: &'static str, node: &Node, (name, line): &Call) {
        let client = &mut node.client();
        send(client, line);
        client.finish().expect("close the sending side");
        let result = if client.reply().is_ok() { "answered" } else { "no reply" };
        self.0.entry((state, result.into())).or_default().push(name.clone());
    }

    fn text(&self) -> String {
        let mut lines = Vec::new();
        for ((state, result), names) in &self.0 {
            lines.push(format!("{state}: {result}"));
            lines.extend(names.chunks(8).map(|names| format!("    {}", names.join(" "))));
        }
        lines.join("\n") + "\n"
    }
}

/// The start of an error without the name of its command, or the kind of any other reply.
fn summary(reply: &Reply, name: &str) -> String {
    match reply {
        Reply::Error(text) => {
            let text = text.replace(&format!("'{name}'"), "NAME");
            text.split(' ').take(7).collect::<Vec<_>>().join(" ")
        }
        Reply::Array(all) if matches!(all[..], [Reply::Error(_)]) => "[error]".into(),
        _ if words(reply) == "QUEUED" => "queued".into(),
        _ => "done".into(),
    }
}
