//! The notifications and invalidations that the same commands cause on both servers.

use std::collections::{BTreeMap, BTreeSet};

use coracle_engine::Reply;

use super::forms::DATABASE_NUMBERS;
use super::wire::{Call, Words, call, show};
use crate::common::client::{Client, words};

/// On Coracle a subscription is confirmed behind all events that are committed.
const BARRIER: [&str; 2] = ["SUBSCRIBE", "__keyevent@0__:barrier"];
/// Stands for the invalidation of all keys.
const ALL: &[u8] = b"(all keys)";
/// Coracle invalidates whenever these store something. Redis does not for consumer groups, nor if
/// no bit changes; and it does for the count that `PFCOUNT` caches.
const INVALIDATE_OTHERWISE: &str =
    "XGROUP XREADGROUP XACK XACKDEL XDELEX XCLAIM XAUTOCLAIM XSETID SETBIT BITFIELD PFADD PFCOUNT";

type Keys = BTreeSet<Vec<u8>>;

/// The clients that listen at one server.
struct Listeners {
    /// It has subscribed to all keys, and tracks all prefixes.
    of_all: Client,
    /// It reads each key that has ever changed, in each database.
    reader: Client,
}

#[derive(Default)]
struct Heard {
    /// The names of events by channel.
    events: BTreeMap<String, Vec<String>>,
    invalidated: Keys,
}

pub(crate) struct Observer {
    /// Those of Coracle and of Redis.
    servers: [Listeners; 2],
    keys: Keys,
}

impl Observer {
    pub(crate) fn new(ports: [u16; 2]) -> Self {
        let connect = |port, line| {
            let mut client = Client::connect(port).expect("it serves");
            client.run("HELLO 3");
            assert_eq!(client.run("CONFIG SET notify-keyspace-events KAn"), Reply::OK);
            assert_eq!(client.run(line), Reply::OK);
            client
        };
        let listeners = |port| {
            let mut of_all = connect(port, "CLIENT TRACKING ON BCAST");
            of_all.run("PSUBSCRIBE __keyspace@*");
            Listeners { of_all, reader: connect(port, "CLIENT TRACKING ON") }
        };
        let mut observer = Self { servers: ports.map(listeners), keys: [b"none".to_vec()].into() };
        observer.read_keys();
        observer
    }

    /// Compares what has come since the last call, while `calls` were executed.
    pub(crate) fn compare(&mut self, calls: &[Call]) -> Result<(), String> {
        // Redis removes a key whose expiry was in the past only when something looks at it.
        let scans = in_each_database(&call("SCAN 0 COUNT 1000000"));
        let [ours, theirs] = &mut self.servers;
        let of_all = [hear(&mut ours.of_all, &[]), hear(&mut theirs.of_all, &scans)];
        let of_readers = [ours, theirs].map(|it| hear(&mut it.reader, &[]));
        self.keys.extend(of_all[1].invalidated.clone());
        self.read_keys();
        let differs = |what: String| {
            Err(format!(
                "{what}, by {:#?}",
                Vec::from_iter(calls.iter().map(|it| format!("{:.200}", show(it))))
            ))
        };
        for channel in of_all.iter().flat_map(|it| it.events.keys()) {
            let [ours, theirs] = of_all.each_ref().map(|it| it.events.get(channel));
            if ours != theirs && !is_expiry_overtaken(calls, [ours, theirs]) {
                return differs(format!("{channel}: Coracle {ours:?}, Redis {theirs:?}"));
            }
        }
        let is_excused = |key: &Vec<u8>| {
            let mut on_key = calls.iter().filter(|call| call.contains(key));
            let calls =
                |call: &Call, name| call.has(name) || call.word(1).contains(&format!("'{name}'"));
            on_key.any(|call| INVALIDATE_OTHERWISE.split(' ').any(|name| calls(call, name)))
        };
        for [ours, theirs] in [of_all, of_readers].map(|both| both.map(|it| it.invalidated)) {
            let other = ours.symmetric_difference(&theirs).find(|key| !is_excused(key));
            if let Some(key) = other.filter(|_| !(ours.contains(ALL) && theirs.contains(ALL))) {
                let server = if ours.contains(key) { "Coracle" } else { "Redis" };
                return differs(format!("only {server} invalidates {}", key.escape_ascii()));
            }
        }
        Ok(())
    }

    fn read_keys(&mut self) {
        let reads =
            in_each_database(&call("EXISTS").into_iter().chain(self.keys.clone()).collect());
        self.servers.iter_mut().for_each(|it| drop(hear(&mut it.reader, &reads)));
    }
}

/// `RESTORE` with `REPLACE` does not look at the old key. So Redis 7 reports the expiry of one that
/// was set with a time in the past only if its timer comes between the two (seed 9200128).
fn is_expiry_overtaken(calls: &[Call], events: [Option<&Vec<String>>; 2]) -> bool {
    let [ours, theirs] = events.map(|names| {
        names.map(|it| it.join(" ").replace("expire expired new restore", "expire new restore"))
    });
    ours == theirs && calls.iter().any(|call| call.has("RESTORE") && call.has("REPLACE"))
}

fn in_each_database(command: &Call) -> Vec<Call> {
    DATABASE_NUMBERS
        .iter()
        .flat_map(|it| [call(&format!("SELECT {it}")), command.clone()])
        .collect()
}

/// Sends commands, and collects the messages up to a barrier behind them.
fn hear(client: &mut Client, calls: &[Call]) -> Heard {
    calls.iter().for_each(|call| client.send(call).expect("sent"));
    client.send(&BARRIER).expect("sent");
    let mut heard = Heard::default();
    loop {
        let parts = match client.reply().expect("a message") {
            Reply::Array(parts) => parts,
            Reply::Error(text) => panic!("{text}"),
            reply if words(&reply) == "PONG" => break,
            _ => continue,
        };
        match (words(&parts[0]).as_str(), &parts[1..]) {
            // Redis sends the invalidations for prefixes at the end of its turn.
            ("subscribe", _) => client.send(&["PING"]).expect("sent"),
            ("invalidate", [Reply::Array(keys)]) => {
                heard.invalidated.extend(keys.iter().map(bytes));
            }
            ("invalidate", _) => drop(heard.invalidated.insert(ALL.to_vec())),
            ("pmessage", [_, Reply::Bulk(channel), name]) => {
                let names = heard.events.entry(channel.escape_ascii().to_string()).or_default();
                // For `SPOP`, Redis gets an `SREM` of each member, see `mirror`.
                names.push(words(name).replace("spop", "srem"));
                names.dedup_by(|a, b| a == "srem" && b == "srem");
            }
            _ => {}
        }
    }
    heard.events.retain(|channel, _| !channel.ends_with(":scratch"));
    heard.invalidated.remove(&b"scratch"[..]);
    heard
}

fn bytes(key: &Reply) -> Vec<u8> {
    let Reply::Bulk(key) = key else { panic!("{key:?} is no key") };
    key.clone()
}
