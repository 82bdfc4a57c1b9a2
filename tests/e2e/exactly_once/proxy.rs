//! A proxy for one node that loses, delays or refuses chosen requests.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use coracle_engine::Reply;
use coracle_net::resp::{Protocol, ReplyReader, encode_reply};

use crate::common::client::{Client, bulk, text};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// The node executes it, then the connection ends.
    LoseReply,
    /// The node executes it, then the connection is silent.
    Silence,
    /// The connection ends. The node gets the request only from [`Proxy::deliver`].
    Delay,
    /// The node executes it, and its reply is held back until the next one on that connection.
    Late,
    /// The node executes it, and these bytes come before its reply.
    Garble(&'static str),
    /// The node never gets it, and the client gets this error.
    Refuse(&'static str),
}

#[derive(Default)]
struct State {
    /// Each fault waits for the next request with that command name.
    plan: VecDeque<(&'static str, Fault)>,
    seen: Vec<Vec<String>>,
    delayed: Option<(Client, Vec<String>)>,
}

pub(crate) struct Proxy {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Proxy {
    pub(crate) fn start(node_port: u16) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let proxy = Self { address: listener.local_addr().expect("bound"), state: Arc::default() };
        let state = Arc::downgrade(&proxy.state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let Some(state) = state.upgrade() else { return };
                thread::spawn(move || relay(stream, node_port, &state));
            }
        });
        proxy
    }

    pub(crate) fn endpoint(&self) -> String {
        self.address.to_string()
    }

    /// Replaces the plan, and forgets what was seen.
    pub(crate) fn plan(&self, name: &'static str, faults: &[Fault]) {
        let mut state = self.state();
        state.plan = faults.iter().map(|&fault| (name, fault)).collect();
        state.seen.clear();
    }

    /// The requests with this command name.
    pub(crate) fn seen(&self, name: &str) -> Vec<Vec<String>> {
        self.state().seen.iter().filter(|request| request[0] == name).cloned().collect()
    }

    /// Client, number and acknowledged number of each `KV.ONCE`.
    pub(crate) fn numbers(&self) -> Vec<[u64; 3]> {
        let numbers = |words: &Vec<String>| [2, 3, 4].map(|at| words[at].parse().expect("number"));
        self.seen("KV.ONCE").iter().map(numbers).collect()
    }

    /// Sends the delayed request on its original connection.
    pub(crate) fn deliver(&self) -> Reply {
        let (mut node, request) = self.state().delayed.take().expect("one was delayed");
        node.call(&request).expect("a reply")
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }
}

/// Puts the proxy's port in the place of the node's, so that discovery does not lead around it.
fn disguised(reply: Reply, name: &str, node_port: u16, port: u16) -> Reply {
    match name {
        "KV.CONFIG" => {
            let [old, new] = [node_port, port].map(|port| format!("\"plain_port\":{port}"));
            let cores = [node_port + 1, port].map(|port| format!("\"core_port\":{port}"));
            bulk(&text(&reply).replace(&old, &new).replace(&cores[0], &cores[1]))
        }
        "CLUSTER" => {
            let leader = Reply::Array(vec![bulk("127.0.0.1"), Reply::Integer(port.into())]);
            Reply::Array(vec![Reply::Array(vec![Reply::Integer(0), Reply::Integer(16383), leader])])
        }
        _ => reply,
    }
}

fn relay(mut stream: TcpStream, node_port: u16, state: &Mutex<State>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut node = Client::connect(node_port)?;
    // A request has the form of a reply with a list.
    let mut requests = ReplyReader::new(1 << 20);
    let mut bytes = Vec::new();
    while let Reply::Array(words) = requests.read(&mut stream)? {
        let request: Vec<String> = words.iter().map(text).collect();
        let fault = {
            let mut state = state.lock().expect("no panic");
            state.seen.push(request.clone());
            state.plan.pop_front_if(|(name, _)| *name == request[0]).map(|(_, fault)| fault)
        };
        let reply = match fault {
            Some(Fault::Garble(garbage)) => {
                bytes.extend(garbage.as_bytes());
                node.call(&request)?
            }
            None | Some(Fault::Late) => {
                disguised(node.call(&request)?, &request[0], node_port, stream.local_addr()?.port())
            }
            Some(Fault::LoseReply) => return node.call(&request).map(drop),
            Some(Fault::Silence) => {
                node.call(&request)?;
                return io::copy(&mut stream, &mut io::sink()).map(drop);
            }
            Some(Fault::Delay) => {
                state.lock().expect("no panic").delayed = Some((node, request));
                break;
            }
            Some(Fault::Refuse(line)) => {
                // A node's own refusal would have ended the transaction too.
                node.call(&["DISCARD"])?;
                Reply::error(line)
            }
        };
        encode_reply(&reply, Protocol::Resp2, &mut bytes);
        if !matches!(fault, Some(Fault::Late)) {
            stream.write_all(&std::mem::take(&mut bytes))?;
        }
    }
    Ok(())
}
