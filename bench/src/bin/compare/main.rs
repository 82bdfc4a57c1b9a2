//! The helper program of the scripts in `bench/compare`: free ports, one load client for every
//! system, and tables of results.
//!
//! Not here: reads, routing and checks of Redis endpoints (`loadgen`).

#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "its output is its purpose")]

mod codec;
mod grpc;
mod load;
mod nats;
mod resp;
mod table;
mod zookeeper;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use crate::codec::NewCodec;
use crate::load::Load;

const USAGE: &str = "\
compare ports COUNT
    prints COUNT free TCP ports of this machine
compare SYSTEM ENDPOINT CONNECTIONS STREAMS SECONDS WARMUP VALUE_BYTES KEYS RATE FILE
    writes to the leader of etcd, nats, zookeeper or coracle at ENDPOINT (host:port) with
    CONNECTIONS x STREAMS in flight; with RATE above 0 at that many writes per second (open loop,
    latency from the intended time); result as JSON
compare nats-bucket ENDPOINT
    creates the bucket that `compare nats` writes to, and prints the name of its leader
compare zookeeper-keys ENDPOINT KEYS
    creates the nodes that `compare zookeeper` writes to
compare table NAME FILE CPU NAME FILE CPU
    prints two results of `compare SYSTEM` or `loadgen --json`, and their ratio; CPU is the CPU
    time that all servers together took per second
compare summary LOAD NAME FILE CPU [LOAD NAME FILE CPU]...
    prints a row for each LOAD and NAME, with medians where there are several results; the ratio
    is the rate of the load's last NAME over that of the row";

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
        ["ports", count] => free_ports(number(count)?),
        ["nats-bucket", endpoint] => {
            println!("{}", nats::create_bucket(address(endpoint)?)?);
            Ok(())
        }
        ["zookeeper-keys", endpoint, keys] => {
            zookeeper::create_keys(address(endpoint)?, number(keys)?)
        }
        ["summary", results @ ..] if !results.is_empty() && results.len() % 4 == 0 => {
            let mut runs = Vec::new();
            for &[load, name, file, cpu] in results.as_chunks().0 {
                runs.push((load, table::Run::read(name, file, cpu)?));
            }
            print!("{}", table::summary(&runs));
            Ok(())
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
        ["table", first @ .., name, file, cpu] if first.len() == 3 => {
            let one = table::Run::read(first[0], first[1], first[2])?;
            let two = table::Run::read(name, file, cpu)?;
            println!("{}", table::compare(&one, &two));
            Ok(())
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

/// Prints ports that were free a moment ago, all distinct, and none that Linux gives to outgoing
/// connections.
fn free_ports(count: usize) -> Result<()> {
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let free: Vec<u16> = (10_000..18_000).filter(is_free).take(count).collect();
    anyhow::ensure!(free.len() == count, "fewer than {count} free ports from 10000 to 17999");
    free.iter().for_each(|port| println!("{port}"));
    Ok(())
}
