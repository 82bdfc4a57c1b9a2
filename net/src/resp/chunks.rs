//! Encoding of a reply that is too large to be kept twice.

use std::mem;

use coracle_engine::Reply;
use coracle_engine::command::ReplyShape;

use super::number::push_head;
use super::{Protocol, encode_shaped};

/// Bytes from which a chunk is full, and from which a string is a chunk of its own.
const CHUNK_BYTES: usize = 252 << 10;
/// Room for the element that fills a chunk. Only a longer one makes the chunk move.
const SLACK_BYTES: usize = 4 << 10;

/// Gives the bytes of [`ReplyShape::flatten`] and [`encode_shaped`], in chunks that are not empty.
/// Each element is freed once it is encoded, and large values are not copied.
pub fn encode_in_chunks(reply: Reply, shape: &ReplyShape, protocol: Protocol) -> Vec<Vec<u8>> {
    let mut chunks = Chunks { protocol, full: Vec::new(), open: Vec::new() };
    chunks.encode(reply, shape);
    chunks.full.push(chunks.open);
    chunks.full
}

struct Chunks {
    protocol: Protocol,
    full: Vec<Vec<u8>>,
    open: Vec<u8>,
}

impl Chunks {
    fn encode(&mut self, reply: Reply, shape: &ReplyShape) {
        if self.open.len() >= CHUNK_BYTES {
            let next = Vec::with_capacity(CHUNK_BYTES + SLACK_BYTES);
            self.full.push(mem::replace(&mut self.open, next));
        }
        let is_resp2 = self.protocol == Protocol::Resp2;
        match reply {
            Reply::Array(items) if is_resp2 && *shape == ReplyShape::FlatPairs => {
                let count = |it: &Reply| if let Reply::Array(pair) = it { pair.len() } else { 1 };
                push_head(b'*', items.iter().map(count).sum(), &mut self.open);
                for item in items {
                    match item {
                        Reply::Array(pair) => self.encode_all(pair),
                        single => self.encode_all([single]),
                    }
                }
            }
            Reply::Array(items) => {
                let count = items.len();
                push_head(b'*', count, &mut self.open);
                for (position, item) in items.into_iter().enumerate() {
                    self.encode(item, shape.of_element(position, count));
                }
            }
            Reply::Set(items) => {
                push_head(if is_resp2 { b'*' } else { b'~' }, items.len(), &mut self.open);
                self.encode_all(items);
            }
            Reply::Map(_) if is_resp2 && *shape == ReplyShape::StreamList => {
                self.encode(shape.flatten(reply), shape);
            }
            Reply::Map(pairs) => {
                match is_resp2 {
                    true => push_head(b'*', 2 * pairs.len(), &mut self.open),
                    false => push_head(b'%', pairs.len(), &mut self.open),
                }
                self.encode_all(pairs.into_iter().flat_map(<[_; 2]>::from));
            }
            Reply::Bulk(bytes) if bytes.len() >= CHUNK_BYTES => {
                push_head(b'$', bytes.len(), &mut self.open);
                let mut head = mem::replace(&mut self.open, b"\r\n".to_vec());
                head.shrink_to_fit();
                self.full.extend([head, bytes]);
            }
            other => encode_shaped(&other, shape, self.protocol, &mut self.open),
        }
    }

    fn encode_all(&mut self, items: impl IntoIterator<Item = Reply>) {
        items.into_iter().for_each(|item| self.encode(item, &ReplyShape::Plain));
    }
}
