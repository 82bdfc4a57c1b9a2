//! One load client for etcd, NATS, `ZooKeeper` and Coracle, for `cargo xtask bench systems`.
//!
//! Not here: reads, routing and checks of Redis endpoints (`loadgen`).

#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "its output is its purpose")]

mod codec;
mod grpc;
mod load;
mod nats;
mod resp;
mod zookeeper;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use crate::codec::NewCodec;
use crate::load::Load;

const USAGE: &str = "\
compare SYSTEM ENDPOINT CONNECTIONS STREAMS SECONDS WARMUP VALUE_BYTES KEYS RATE FILE
    writes to the leader of etcd, nats, zookeeper or coracle at ENDPOINT (host:port) with
    CONNECTIONS x STREAMS in flight; with RATE above 0 at that many writes per second (open loop,
    latency from the intended time); result as JSON
compare nats-bucket ENDPOINT
    creates the bucket that `compare nats` writes to, and prints the name of its leader
compare zookeeper-keys ENDPOINT KEYS
    creates the nodes that `compare zookeeper` writes to";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &[String]) -> Result<()> {
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["nats-bucket", endpoint] => {
            println!("{}", nats::create_bucket(address(endpoint)?)?);
            Ok(())
        }
        ["zookeeper-keys", endpoint, keys] => {
            zookeeper::create_keys(address(endpoint)?, number(keys)?)
        }
        [system, endpoint, connections, streams, seconds, warmup, value, keys, rate, file] => {
            let load = Load {
                new_codec: codec_of(system)?,
                endpoint: address(endpoint)?,
                connections: number(connections)?,
                streams: number(streams)?,
                measured: Duration::from_secs(number(seconds)?),
                warmup: Duration::from_secs(number(warmup)?),
                value_bytes: number(value)?,
                keys: number(keys)?,
                rate: number(rate)?,
            };
            let json = load.run()?;
            std::fs::write(file, format!("{json:#}\n"))
                .with_context(|| format!("cannot write {file}"))
        }
        _ => bail!("usage:\n{USAGE}"),
    }
}

fn codec_of(system: &str) -> Result<NewCodec> {
    Ok(match system {
        "etcd" => grpc::codec,
        "nats" => nats::codec,
        "zookeeper" => zookeeper::codec,
        "coracle" => resp::codec,
        _ => bail!("no system is called {system:?}\nusage:\n{USAGE}"),
    })
}

fn address(text: &str) -> Result<SocketAddr> {
    text.parse().context("ENDPOINT is host:port")
}

fn number<T: std::str::FromStr>(text: &str) -> Result<T> {
    text.parse().ok().with_context(|| format!("{text:?} is not a number in range\nusage:\n{USAGE}"))
}
