//! Clients that leave without reading their replies.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use socket2::SockRef;

use super::{check, pipeline, repeat, replies, start, subscriber};
use crate::common::{Node, Options, wait_until};

#[derive(Clone, Copy, Debug)]
enum Exit {
    HalfClose,
    /// The node's first reply is answered with a reset, and its next send fails.
    Close,
    Reset,
}

/// Sends commands and leaves before the node has read any. Returns when the node has closed its
/// side. They must fit into the receive window of a new socket.
fn send_and_leave(node: &Node, commands: &str, exit: Exit) {
    let mut socket = TcpStream::connect(node.endpoint()).expect("connected");
    let listed = format!(" addr={} ", socket.local_addr().expect("an address"));
    let is_listed = || pipeline(&mut node.client(), "CLIENT LIST")[0].contains(&listed);
    wait_until("the client is accepted", is_listed);
    socket.set_nodelay(true).expect("an option");
    node.pause();
    socket.write_all((commands.replace(';', "\n") + "\n").as_bytes()).expect("sent");
    match exit {
        Exit::HalfClose => socket.shutdown(Shutdown::Write).expect("closed"),
        Exit::Close => drop(socket),
        Exit::Reset => {
            SockRef::from(&socket).set_linger(Some(Duration::ZERO)).expect("an option");
            drop(socket);
        }
    }
    node.resume();
    wait_until("the client is closed", || !is_listed());
}

#[test]
fn writes_that_have_arrived_are_executed_up_to_a_blocking_command() {
    let cluster = start(&Options { cores: 2, ..Options::single() });
    let node = &cluster.nodes[0];
    let (client, news) = (&mut node.client(), &mut subscriber(node));
    // Far more than a connection may have unanswered.
    let deep = repeat(1500, |n| format!("INCR {};GET 0", n % 3));
    let script = format!(r#"EVAL "redis.call('INCR', 'total') {:600}" 0"#, "");
    let rest = "PUBLISH news a; WAIT 1 0; WATCH 0; MULTI; INCR total; PUBLISH news b; EXEC";
    for exit in [Exit::HalfClose, Exit::Close, Exit::Reset] {
        let commands = format!("{deep}; RENAME 2 total; {script}; {rest}; BLPOP none 0; DEL 0");
        send_and_leave(node, &commands, exit);
        assert_eq!(pipeline(client, "MGET 0 1 2 total"), ["500 500 _ 502"], "{exit:?}");
        assert_eq!(replies(news, 2), ["message news a", "message news b"]);
        send_and_leave(node, "DEL 0; BLPOP none 100; DEL 1", exit);
        send_and_leave(node, "DEL total; MULTI; DEL 1", exit);
        check(client, "MGET 0 1 total; DEL 1", "_ 500 _; 1");
    }
}
