//! TCP relays that show a test the requests of a client, and let it decide who wins a race.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::wait_until;

/// Holds back requests with a word, until it is released.
pub struct Relay {
    /// The address that it listens on.
    pub endpoint: String,
    /// Whether one is held, and whether they are released.
    flags: Arc<[AtomicBool; 2]>,
}

impl Relay {
    /// Starts a relay to `port` that holds the requests with `word`.
    pub fn start(port: u16, word: &'static str) -> Self {
        let flags = Arc::<[AtomicBool; 2]>::default();
        let shared = Arc::clone(&flags);
        let endpoint = tap(port, move |requests| {
            let [has_held, is_released] = &*shared;
            if has_word(requests, word) {
                has_held.store(true, Ordering::SeqCst);
                wait_until("the request is released", || is_released.load(Ordering::SeqCst));
            }
            true
        });
        Self { endpoint, flags }
    }

    /// Waits for such a request, and passes it on after `action`.
    pub fn release_after(&self, action: impl FnOnce()) {
        wait_until("the request arrives", || self.flags[0].load(Ordering::SeqCst));
        action();
        self.flags[1].store(true, Ordering::SeqCst);
    }
}

/// Whether these bytes have the word anywhere.
pub fn has_word(requests: &[u8], word: &str) -> bool {
    memchr::memmem::find(requests, word.as_bytes()).is_some()
}

/// Relays connections to a local port until the process ends, and returns its own address. `see`
/// gets what a client sends before the server does. If it returns false, the server still gets it,
/// but the connection breaks in place of the reply.
pub fn tap(port: u16, see: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let (endpoint, see) = (listener.local_addr().expect("it is bound").to_string(), Arc::new(see));
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let see = Arc::clone(&see);
            thread::spawn(move || serve(client, port, &*see));
        }
    });
    endpoint
}

fn serve(mut client: TcpStream, port: u16, see: &dyn Fn(&[u8]) -> bool) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    server.set_nodelay(true).and(client.set_nodelay(true))?;
    let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
    let loses_replies = Arc::new(AtomicBool::new(false));
    let is_lost = Arc::clone(&loses_replies);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && !is_lost.load(Ordering::SeqCst)
            && to.write_all(&buffer[..length]).is_ok()
        {}
        to.shutdown(Shutdown::Both)
    });
    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = client.read(&mut buffer)? {
        loses_replies.fetch_or(!see(&buffer[..length]), Ordering::SeqCst);
        server.write_all(&buffer[..length])?;
    }
    server.shutdown(Shutdown::Write)
}
