//! The rules that a command passes on its way into a node hold for every command.

mod record;
mod sizes;

use crate::common::client::Client;

/// Sends commands, which `;` separates, in one write. Unlike inline ones, they can be large.
fn send(client: &mut Client, commands: &str) {
    let mut bytes = Vec::new();
    for line in commands.split(';') {
        let args: Vec<_> = line.split_whitespace().map(str::as_bytes).collect();
        coracle_net::resp::encode_request(&args, &mut bytes);
    }
    client.send_raw(&bytes).expect("sent");
}
