//! A TCP relay that holds back one request, so that a test decides who wins a race.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::wait_until;

/// Relays connections to a local port, until the process ends.
pub struct Relay {
    /// The address that it listens on.
    pub endpoint: String,
    port: u16,
    word: &'static [u8],
    has_held: AtomicBool,
    is_released: AtomicBool,
}

impl Relay {
    /// Starts a relay to `port` that holds the requests with `word`, until it is released.
    pub fn start(port: u16, word: &'static str) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let endpoint = listener.local_addr().expect("it is bound").to_string();
        let (has_held, is_released) = Default::default();
        let relay = Arc::new(Self { endpoint, port, word: word.as_bytes(), has_held, is_released });
        let shared = Arc::clone(&relay);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let relay = Arc::clone(&shared);
                thread::spawn(move || relay.serve(client));
            }
        });
        relay
    }

    /// Waits for such a request, and passes it on after `action`.
    pub fn release_after(&self, action: impl FnOnce()) {
        wait_until("the request arrives", || self.has_held.load(Ordering::SeqCst));
        action();
        self.is_released.store(true, Ordering::SeqCst);
    }

    fn serve(&self, mut client: TcpStream) -> io::Result<()> {
        let mut server = TcpStream::connect(("127.0.0.1", self.port))?;
        let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
        thread::spawn(move || io::copy(&mut from, &mut to));
        let mut buffer = vec![0; 64 << 10];
        while let length @ 1.. = client.read(&mut buffer)? {
            if buffer[..length].windows(self.word.len()).any(|part| part == self.word) {
                self.has_held.store(true, Ordering::SeqCst);
                wait_until("the request is released", || self.is_released.load(Ordering::SeqCst));
            }
            server.write_all(&buffer[..length])?;
        }
        server.shutdown(Shutdown::Write)
    }
}
