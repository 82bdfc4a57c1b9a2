//! Clients that never retry: each error, lost connection or wrong value fails the test. They
//! connect anew now and then, as the members of a pool do, with the login of that moment.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use coracle_engine::Reply;

use super::Login;
use crate::common::client::{Client, bulk, words};
use crate::common::wait_until;

const ROUNDS_PER_CONNECTION: u64 = 2;

pub(super) struct Load {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

struct Shared {
    login: Mutex<Login>,
    /// By client.
    rounds: Vec<AtomicU64>,
    is_over: AtomicBool,
}

impl Load {
    /// Starts a client at each address, whose subscriber listens at the next.
    pub(super) fn start(addresses: &[SocketAddr], login: Login) -> Self {
        let rounds = addresses.iter().map(|_| AtomicU64::new(0)).collect();
        let shared = Arc::new(Shared { login: login.into(), rounds, is_over: false.into() });
        let start = |number: usize| {
            let (shared, next) = (Arc::clone(&shared), (number + 1) % addresses.len());
            let addresses = [addresses[number], addresses[next]];
            thread::spawn(move || work(&shared, number, addresses))
        };
        Self { clients: (0..addresses.len()).map(start).collect(), shared }
    }

    /// Gives all clients another login, and waits until they have connected with it.
    pub(super) fn switch_to(&self, login: Login) {
        *self.shared.login.lock().expect("lock") = login;
        self.wait_for_new_connections();
    }

    pub(super) fn wait_for_new_connections(&self) {
        for (rounds, client) in self.shared.rounds.iter().zip(&self.clients) {
            let wanted = rounds.load(Ordering::SeqCst) + ROUNDS_PER_CONNECTION + 1;
            wait_until("the client has connected anew", || {
                assert!(!client.is_finished(), "a client has failed");
                rounds.load(Ordering::SeqCst) >= wanted
            });
        }
    }

    pub(super) fn stop(mut self) {
        self.shared.is_over.store(true, Ordering::SeqCst);
        self.clients.drain(..).for_each(|client| client.join().expect("no command fails"));
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::SeqCst);
    }
}

fn work(shared: &Shared, number: usize, addresses: [SocketAddr; 2]) {
    let (name, mut round) = (format!("canary:{number}"), 0);
    while !shared.is_over.load(Ordering::SeqCst) {
        let login = shared.login.lock().expect("lock").clone();
        let [mut client, mut subscriber] = addresses.map(|it| login.connect_to(it).expect("login"));
        assert_eq!(
            words(&subscriber.run(&format!("SUBSCRIBE {name}"))),
            format!("subscribe {name} 1")
        );
        for _ in 0..ROUNDS_PER_CONNECTION {
            round += 1;
            take_round(&mut client, &mut subscriber, &name, round);
            shared.rounds[number].fetch_add(1, Ordering::SeqCst);
        }
    }
}

/// Forwarded writes and reads, a transaction over shards, and a message to another node.
fn take_round(client: &mut Client, subscriber: &mut Client, name: &str, round: i64) {
    let value = format!("canary-{round}").repeat(300);
    let mut expected = vec![
        (format!("SET {name}:value {value}"), Reply::OK),
        (format!("GET {name}:value"), bulk(&value)),
    ];
    expected.extend((0..8).map(|key| (format!("INCR {name}:{key}"), Reply::Integer(round))));
    expected.push(("MULTI".to_owned(), Reply::OK));
    expected.extend((0..3).map(|key| (format!("INCR {name}:sum{key}"), Reply::Status("QUEUED"))));
    expected.push(("EXEC".to_owned(), Reply::Array(vec![Reply::Integer(round); 3])));
    for (line, _) in &expected {
        client.send(&line.split(' ').collect::<Vec<_>>()).expect("send");
    }
    for (line, reply) in &expected {
        assert_eq!(&client.reply().expect(line), reply, "{line}");
    }
    let published = client.run(&format!("PUBLISH {name} {round}"));
    assert!(matches!(published, Reply::Integer(_)), "{published:?}");
    assert_eq!(words(&subscriber.reply().expect("a message")), format!("message {name} {round}"));
}
