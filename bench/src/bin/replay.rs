//! Sends prepared requests of several commands in a closed loop, and prints their rate per second.
//! `redis-benchmark` cannot send a transaction, a mixed pipeline, or `WAIT` behind a write.
//!
//! Usage: `replay ENDPOINT CONNECTIONS SECONDS FILE`. For each request, the file has a line with
//! its numbers of commands and of bytes, and then those bytes.

#![forbid(unsafe_code)]

use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

struct Request {
    commands: u64,
    bytes: Vec<u8>,
}

fn main() -> Result<()> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [endpoint, connections, seconds, file] = &args[..] else {
        bail!("usage: replay ENDPOINT CONNECTIONS SECONDS FILE");
    };
    let requests = read_requests(&std::fs::read(file)?)?;
    let length = Duration::try_from_secs_f64(seconds.parse()?)?;
    let connect = |_| -> Result<_> {
        let socket = TcpStream::connect(endpoint)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(Duration::from_secs(30)))?;
        Ok((BufReader::new(socket), 0))
    };
    let mut links = (0..connections.parse::<u32>()?).map(connect).collect::<Result<Vec<_>>>()?;
    let (mut next, mut line, mut count) = (requests.iter().cycle(), Vec::new(), 0_u32);
    let began = Instant::now();
    // Replies come in about the order of their requests, so one thread can wait for each in turn.
    while began.elapsed() < length {
        for (link, awaited) in &mut links {
            skip_replies(link, *awaited, &mut line)?;
            let request = next.next().context("the file has no request")?;
            link.get_mut().write_all(&request.bytes)?;
            (*awaited, count) = (request.commands, count + 1);
        }
    }
    links.iter_mut().try_for_each(|(link, awaited)| skip_replies(link, *awaited, &mut line))?;
    Ok(writeln!(io::stdout(), "{}", f64::from(count) / began.elapsed().as_secs_f64())?)
}

fn read_requests(mut file: &[u8]) -> Result<Vec<Request>> {
    let (mut requests, mut line) = (Vec::new(), String::new());
    while file.read_line(&mut line)? > 0 {
        let (commands, length) = line.trim().split_once(' ').context("a line lacks a number")?;
        let mut bytes = vec![0; length.parse()?];
        file.read_exact(&mut bytes)?;
        requests.push(Request { commands: commands.parse()?, bytes });
        line.clear();
    }
    Ok(requests)
}

/// Reads so many replies of RESP2, of which none may be an error or contain one.
fn skip_replies(input: &mut impl BufRead, mut count: u64, line: &mut Vec<u8>) -> Result<()> {
    while count > 0 {
        line.clear();
        ensure!(input.read_until(b'\n', line)? > 0, "the server has closed the connection");
        let size = || line[1..].trim_ascii().escape_ascii().to_string().parse::<u64>().ok();
        match line[0] {
            b'-' => bail!("the server has answered {}", line.escape_ascii()),
            b'*' => count += size().unwrap_or(0),
            b'$' => {
                let length = size().map_or(0, |it| it + 2);
                io::copy(&mut input.take(length), &mut io::sink())?;
            }
            _ => {}
        }
        count -= 1;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_replies_are_skipped_and_errors_are_not() {
        let mut input = &b"+OK\r\n*3\r\n$-1\r\n$2\r\n-\n\r\n*-1\r\n*1\r\n-ERR no\r\n"[..];
        skip_replies(&mut input, 2, &mut Vec::new()).unwrap();
        assert_eq!(input, b"*1\r\n-ERR no\r\n");
        assert!(skip_replies(&mut input, 1, &mut Vec::new()).is_err());
    }
}
