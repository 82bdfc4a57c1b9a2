//! A minimal NATS client for puts into a key-value bucket.
//!
//! A bucket is a stream that keeps the last message of each subject. A put is a publication with a
//! subject for the reply; it succeeded if the reply gives it a sequence number.

use std::collections::HashMap;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};

use crate::codec::{ANSWER_BYTES_MAX, Codec, Done, connect, exchange, split_line};

const STREAM: &str = "KV_compare";
const SUBJECT: &str = "$KV.compare";

#[derive(Default)]
struct Nats {
    inbox: String,
    value: Vec<u8>,
    is_ready: bool,
    next_id: u64,
    open: HashMap<u64, Instant>,
    /// The reply to a call of the management API, of which there is one at a time.
    api_reply: Option<Value>,
    input: Vec<u8>,
    output: Vec<u8>,
}

pub(crate) fn codec(_: SocketAddr, number: usize, value: &[u8]) -> Box<dyn Codec> {
    // Subjects are global: with a shared inbox every connection would get every reply.
    Box::new(Nats::new(format!("_INBOX.{}-{number}", std::process::id()), value.to_vec()))
}

/// Creates the bucket if it is missing, and returns the name of the server that leads it.
pub(crate) fn create_bucket(endpoint: SocketAddr) -> Result<String> {
    let mut nats = Nats::new(format!("_INBOX.{}", std::process::id()), Vec::new());
    let mut stream = connect(endpoint, &mut nats)?;
    // A cluster without a leader drops calls in silence, and the caller wants to try again soon.
    stream.set_read_timeout(Some(Duration::from_secs(2))).context("SO_RCVTIMEO")?;
    let config = json!({
        "name": STREAM, "subjects": [format!("{SUBJECT}.>")], "storage": "file",
        "num_replicas": 3, "max_msgs_per_subject": 1, "discard": "new",
    });
    nats.call(&mut stream, "CREATE", &config.to_string())?;
    leader(&nats.call(&mut stream, "INFO", "")?)
}

/// The bucket's leader, once both followers are current: an earlier load would measure fewer than
/// three members.
fn leader(info: &Value) -> Result<String> {
    let cluster = &info["cluster"];
    let followers = cluster["replicas"].as_array().into_iter().flatten();
    let current = followers.filter(|follower| follower["current"] == true).count();
    match cluster["leader"].as_str() {
        Some(name) if current == 2 => Ok(name.to_owned()),
        _ => bail!("the bucket lacks a leader or two current followers; try again: {cluster}"),
    }
}

fn publish(out: &mut Vec<u8>, subject: &str, reply_to: &str, body: &[u8]) {
    let head = format!("PUB {subject} {reply_to} {}\r\n", body.len());
    for part in [head.as_bytes(), body, b"\r\n"] {
        out.extend_from_slice(part);
    }
}

impl Nats {
    fn new(inbox: String, value: Vec<u8>) -> Self {
        // Without `no_responders`, a put that no stream takes would stay unanswered.
        let options = json!({ "verbose": false, "headers": true, "no_responders": true });
        let output = format!("CONNECT {options}\r\nSUB {inbox}.* 1\r\nPING\r\n").into_bytes();
        Self { inbox, value, output, ..Self::default() }
    }

    fn call(&mut self, stream: &mut TcpStream, verb: &str, body: &str) -> Result<Value> {
        let subject = format!("$JS.API.STREAM.{verb}.{STREAM}");
        publish(&mut self.output, &subject, &format!("{}.api", self.inbox), body.as_bytes());
        loop {
            exchange(stream, self).with_context(|| format!("{subject}; are three servers up?"))?;
            if let Some(reply) = self.api_reply.take() {
                ensure!(reply["config"].is_object(), "{subject} was refused: {reply}");
                return Ok(reply);
            }
        }
    }

    fn reply(&mut self, subject: &str, body: &[u8], done: &mut Vec<Done>) -> Result<()> {
        // A status such as "no responders" is a header, and so no JSON.
        let reply: Value = serde_json::from_slice(body)
            .unwrap_or_else(|_| String::from_utf8_lossy(body).trim().into());
        let id = subject.rsplit('.').next().unwrap_or_default();
        if id == "api" {
            self.api_reply = Some(reply);
            return Ok(());
        }
        let tag = id.parse().ok().and_then(|id| self.open.remove(&id));
        let tag = tag.with_context(|| format!("{reply} on {subject} answers no write"))?;
        let is_stored = reply["error"].is_null() && reply["seq"].as_u64() > Some(0);
        done.push(Done { tag, failure: (!is_stored).then(|| reply.to_string()) });
        Ok(())
    }
}

impl Codec for Nats {
    fn in_flight(&self) -> usize {
        self.open.len()
    }

    fn may_send(&self) -> bool {
        self.is_ready
    }

    fn send(&mut self, key: &str, due: Instant) {
        let reply_to = format!("{}.{}", self.inbox, self.next_id);
        publish(&mut self.output, &format!("{SUBJECT}.{key}"), &reply_to, &self.value);
        self.open.insert(self.next_id, due);
        self.next_id += 1;
    }

    fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    fn receive(&mut self, bytes: &[u8], done: &mut Vec<Done>) -> Result<()> {
        self.input.extend_from_slice(bytes);
        let input = std::mem::take(&mut self.input);
        let mut rest = input.as_slice();
        while let Some((line, mut behind)) = split_line(rest)? {
            match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
                ["MSG" | "HMSG", subject, .., len] => {
                    let len = len.parse().ok().filter(|len| *len <= ANSWER_BYTES_MAX);
                    let len = len.with_context(|| format!("no length of a reply in {line:?}"))?;
                    let Some((body, next)) = behind.split_at_checked(len + 2) else { break };
                    self.reply(subject, &body[..len], done)?;
                    behind = next;
                }
                ["PING"] => self.output.extend_from_slice(b"PONG\r\n"),
                ["PONG"] => self.is_ready = true,
                ["INFO" | "+OK", ..] => {}
                _ => bail!("the server said {line:?}; see its log"),
            }
            rest = behind;
        }
        self.input = rest.to_vec();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::outcomes;

    fn nats() -> Nats {
        Nats::new("in".into(), b"vv".to_vec())
    }

    #[test]
    fn a_put_follows_the_handshake_and_asks_for_a_reply() {
        let mut nats = nats();
        assert!(nats.take_output().ends_with(b"}\r\nSUB in.* 1\r\nPING\r\n"));
        assert!(!nats.may_send());
        nats.receive(b"INFO {} \r\nPONG\r\n", &mut Vec::new()).unwrap();
        assert!(nats.may_send());
        nats.send("k", Instant::now());
        assert_eq!(nats.take_output(), b"PUB $KV.compare.k in.0 2\r\nvv\r\n");
    }

    #[test]
    fn only_a_sequence_number_acknowledges_in_any_order_and_any_pieces() {
        let answers = b"MSG in.2 1 9\r\n{\"seq\":7}\r\nPING\r\n\
            MSG in.0 1 20\r\n{\"error\":{},\"seq\":0}\r\n\
            HMSG in.1 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n";
        for size in [1, 2, 15, 1000] {
            let mut nats = nats();
            let done = outcomes(&mut nats, 3, answers, size).unwrap();
            assert_eq!(done, [(2, true), (0, false), (1, false)]);
            assert_eq!(nats.take_output(), b"PONG\r\n");
        }
    }

    #[test]
    fn complaints_huge_replies_and_stray_replies_are_errors() {
        for answer in ["-ERR 'why'\r\n", "MSG in.0 1 99999999\r\n", "MSG in.5 1 0\r\n\r\n"] {
            assert!(outcomes(&mut nats(), 1, answer.as_bytes(), 100).is_err(), "{answer}");
        }
    }

    #[test]
    fn a_bucket_is_ready_with_two_current_followers() {
        let info = |current: bool| {
            let replicas = json!([{ "current": true }, { "current": current }]);
            json!({ "cluster": { "leader": "m1", "replicas": replicas } })
        };
        assert_eq!(leader(&info(true)).unwrap(), "m1");
        assert!(leader(&info(false)).is_err());
    }
}
