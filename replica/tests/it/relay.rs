//! Stands before each member's port, to watch, change or drop the messages of Raft.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use coracle_engine::PeerMessage;
use coracle_net::frame::{self, Decoder, FrameBuf, Incoming};
use coracle_raft::Message;

type Filter = Mutex<Option<Box<dyn FnMut(&mut Message) -> bool + Send>>>;

#[derive(Default)]
pub(crate) struct Relay(Arc<Filter>);

impl Relay {
    /// Returns an address that leads to `target`.
    pub(crate) fn open(&self, target: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, filter) = (listener.local_addr().unwrap(), Arc::clone(&self.0));
        thread::spawn(move || {
            for from in listener.incoming().flatten() {
                let Ok(to) = TcpStream::connect(target) else { continue };
                let (from, to, filter) = (Arc::new(from), Arc::new(to), Arc::clone(&filter));
                let (back, forth) = (Arc::clone(&from), Arc::clone(&to));
                thread::spawn(move || (forward(&from, &to, &filter), to.shutdown(Shutdown::Both)));
                thread::spawn(move || {
                    (io::copy(&mut &*forth, &mut &*back), back.shutdown(Shutdown::Both))
                });
            }
        });
        address
    }

    pub(crate) fn pass(&self, filter: impl FnMut(&mut Message) -> bool + Send + 'static) {
        *self.0.lock().unwrap() = Some(Box::new(filter));
    }

    pub(crate) fn isolate(&self, id: u32) {
        self.pass(move |message| message.from.get() != id && message.to.get() != id);
    }

    pub(crate) fn heal(&self) {
        self.pass(|_| true);
    }
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, filter: &Filter) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (mut decoder, mut out, mut bytes) = (Decoder::new(), FrameBuf::new(), vec![0; 1 << 16]);
    while let count @ 1.. = from.read(&mut bytes)? {
        decoder.push(&bytes[..count]);
        while let Some(frame) = decoder.next().unwrap() {
            match frame {
                Incoming::Messages(mut messages) => {
                    messages.retain_mut(|message| match (message, &mut *filter.lock().unwrap()) {
                        (PeerMessage::Raft { message, .. }, Some(filter)) => filter(message),
                        _ => true,
                    });
                    frame::encode(&messages, &mut out).unwrap();
                }
                Incoming::Challenge(challenge) => frame::encode_challenge(&challenge, &mut out),
                _ => frame::encode_admission(&mut out),
            }
        }
        out.take_parts().try_for_each(|part| to.write_all(part.bytes()))?;
    }
    Ok(())
}
