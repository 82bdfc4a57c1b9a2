//! Connects to a node of this machine at a fixed rate, each time with TLS and for one `PING`, and
//! prints how often. Clients on OpenSSL need more CPU for that than a small machine has.
//!
//! Usage: `handshakes CA_FILE PORT PER_SECOND SECONDS`

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use coracle_tls::{Authorities, Connector};

/// Connections that are under way at most.
const CLIENTS: u32 = 32;

fn main() -> Result<()> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [ca_file, port, rate, seconds] = &args[..] else {
        bail!("usage: handshakes CA_FILE PORT PER_SECOND SECONDS");
    };
    let connector = Connector::new(&Authorities::read(ca_file.as_ref())?, None);
    let (port, rate): (u16, u32) = (port.parse()?, rate.parse()?);
    ensure!(rate > 0, "the rate must be above 0");
    let (began, length) = (Instant::now(), Duration::from_secs(seconds.parse()?));
    let client = |number: u32| -> Result<u32> {
        let mut count = 0;
        loop {
            let due = Duration::from_secs(1) * (number + count * CLIENTS) / rate;
            thread::sleep(due.saturating_sub(began.elapsed()));
            if began.elapsed() >= length {
                return Ok(count);
            }
            ping(&connector, port)?;
            count += 1;
        }
    };
    let count = thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|it| scope.spawn(move || client(it))).collect();
        clients.into_iter().map(|it| it.join().expect("no client panics")).sum::<Result<u32>>()
    })?;
    Ok(writeln!(io::stdout(), "{count}")?)
}

fn ping(connector: &Connector, port: u16) -> Result<()> {
    let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    let (mut stream, mut reply) = (connector.connect(socket, "127.0.0.1")?, [0; 7]);
    stream.write_all(b"PING\r\n")?;
    stream.read_exact(&mut reply)?;
    ensure!(&reply == b"+PONG\r\n", "the reply begins with {}", reply.escape_ascii());
    Ok(())
}
