//! The key inspector: a page of keys with their types and lengths, and a page of one value.

use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use coracle_dial::{Client, Resend};
use coracle_engine::Reply;
use coracle_text::{one_line, printable};
use hyper::StatusCode;
use serde_json::{Value, json};

use super::http::{Query, Refusal};

/// Keys that are looked for, and elements of a page at most.
const PAGE_COUNT: usize = 50;
/// Keys that one `SCAN` examines. With a filter, few of them match.
const SCAN_COUNTS: [&str; 2] = ["50", "500"];
/// A page of elements has about this size, if they are all alike.
const PAGE_BYTES: u64 = 1 << 20;
/// Bytes of a string on one page.
const STRING_BYTES: u64 = 16 << 10;
/// Bytes that are shown of a key or an element.
const TEXT_BYTES_MAX: usize = 1024;
/// The id of a longer key would not fit into a request.
const KEY_BYTES_MAX: usize = 8 << 10;
/// Time for finding keys, and again for describing them.
const STEP_MAX: Duration = Duration::from_secs(1);

/// Each type, and the command for its length.
const LENGTHS: [(&str, &str); 6] = [
    ("string", "STRLEN"),
    ("list", "LLEN"),
    ("hash", "HLEN"),
    ("set", "SCARD"),
    ("zset", "ZCARD"),
    ("stream", "XLEN"),
];

/// A visitor's connection to one database.
pub(super) struct Inspector(Client);

/// What is known of a key without its value.
pub(super) struct Facts {
    pub(super) kind: String,
    pub(super) length: u64,
}

/// Rows of a value, and the parameter `from` for the following ones.
type Page = (Vec<Vec<String>>, Option<String>);

impl Inspector {
    pub(super) fn new(mut client: Client, query: &Query) -> Result<Self, Refusal> {
        client.set_database(query.number("db")?);
        // Looking at a key must not make it hot.
        let untouched = [&b"CLIENT"[..], b"NO-TOUCH", b"ON"];
        Ok(Self(client.on_connect(move |connection| Ok(connection.call(&untouched).map(drop)?))))
    }

    /// Goes on in another database.
    pub(super) const fn select(&mut self, database: u32) {
        self.0.set_database(database);
    }

    /// Keys from the cursor `from` on that fit `match` and `type`.
    pub(super) fn list(&mut self, query: &Query) -> Result<Value, Refusal> {
        let mut filters = Vec::new();
        for name in ["match", "type"].into_iter().filter(|name| !query.text(name).is_empty()) {
            filters.extend([name, query.text(name)]);
        }
        let count = SCAN_COUNTS[usize::from(!filters.is_empty())];
        let (mut cursor, mut keys) = (query.number::<u64>("from")?.to_string(), Vec::new());
        let began = Instant::now();
        loop {
            let words = [&["SCAN", &cursor, "COUNT", count], &filters[..]].concat();
            let found;
            (cursor, found) =
                scanned(self.call(&words.iter().map(|it| it.as_bytes()).collect::<Vec<_>>())?);
            keys.extend(found.iter().map(bytes));
            if cursor == "0" || keys.len() >= PAGE_COUNT || began.elapsed() > STEP_MAX {
                break;
            }
        }
        keys.sort();
        let (began, mut rows) = (Instant::now(), Vec::new());
        for key in keys {
            let id = (key.len() <= KEY_BYTES_MAX).then(|| URL_SAFE_NO_PAD.encode(&key));
            let mut row = json!({ "id": id, "name": cut(&key, false) });
            // A visitor may list keys that they may not read.
            if began.elapsed() < STEP_MAX
                && let Ok(Facts { kind, length }) = self.facts(&key)
            {
                (row["type"], row["length"]) = (kind.into(), length.into());
            }
            rows.push(row);
        }
        Ok(json!({ "keys": rows, "next": Some(cursor).filter(|cursor| cursor != "0") }))
    }

    /// The key `id`, with the part of its value that begins at `from`.
    pub(super) fn key(&mut self, query: &Query) -> Result<Value, Refusal> {
        let key = URL_SAFE_NO_PAD.decode(query.text("id")).map_err(|_| Query::malformed("id"))?;
        let facts = self.facts(&key)?;
        let ttl_ms = number(&self.call(&[b"PTTL", &key])?);
        let size = self.call(&[b"MEMORY", b"USAGE", &key]).ok().as_ref().and_then(number);
        let element_bytes = size.unwrap_or(0) / facts.length.max(1);
        let count = (PAGE_BYTES / element_bytes.max(1)).clamp(1, PAGE_COUNT as u64);
        let (rows, next) = self.page(&key, &facts, query, count)?;
        let groups = (facts.kind == "stream").then(|| self.call(&[b"XINFO", b"GROUPS", &key]).ok());
        let groups = groups.flatten().map(items).unwrap_or_default();
        Ok(json!({
            "name": cut(&key, false),
            "type": facts.kind,
            "length": facts.length,
            "ttl_ms": ttl_ms,
            "bytes": size,
            "rows": rows,
            "next": next,
            "groups": groups.into_iter().take(PAGE_COUNT).map(group).collect::<Vec<_>>(),
        }))
    }

    pub(super) fn facts(&mut self, key: &[u8]) -> Result<Facts, Refusal> {
        let kind = text(&self.call(&[b"TYPE", key])?);
        let Some((_, command)) = LENGTHS.iter().find(|(name, _)| *name == kind) else {
            return Err(Refusal::new(StatusCode::NOT_FOUND, "This key does not exist."));
        };
        let length = number(&self.call(&[command.as_bytes(), key])?).unwrap_or(0);
        Ok(Facts { kind, length })
    }

    fn page(&mut self, key: &[u8], of: &Facts, at: &Query, count: u64) -> Result<Page, Refusal> {
        let mut call = |command: &str, args: &[&str]| {
            let args = args.iter().map(|it| it.as_bytes());
            self.call(&[command.as_bytes(), key].into_iter().chain(args).collect::<Vec<_>>())
        };
        let (kind, limit) = (of.kind.as_str(), count.to_string());
        if kind == "stream" {
            let from = Some(at.text("from")).filter(|id| !id.is_empty());
            let start = from.map_or("-".to_owned(), |id| format!("({id}"));
            let entries = items(call("XRANGE", &[&start, "+", "COUNT", &limit])?);
            let rows: Vec<_> = entries.into_iter().map(entry).collect();
            let last = rows.last().filter(|_| rows.len() as u64 == count);
            let next = last.and_then(|row| row.first().cloned());
            return Ok((rows, next));
        }
        let first: u64 = at.number("from")?;
        let end = first.saturating_add(if kind == "string" { STRING_BYTES } else { count });
        let (from, last) = (first.to_string(), (end - 1).to_string());
        let next = (end < of.length).then(|| end.to_string());
        let rows = |items: &[Reply], width| -> Vec<Vec<String>> {
            items.chunks(width).map(|row| row.iter().map(text).collect()).collect()
        };
        Ok(match kind {
            "string" => {
                let part = bytes(&call("GETRANGE", &[&from, &last])?);
                // A character that the end of the page cuts begins the next one.
                let cut = part.utf8_chunks().last().filter(|_| next.is_some());
                let length = part.len() - cut.map_or(0, |chunk| chunk.invalid().len());
                let next = next.map(|_| (first + length as u64).to_string());
                (vec![vec![printable(&part[..length]).into_owned()]], next)
            }
            "list" => {
                let elements = (first..).zip(items(call("LRANGE", &[&from, &last])?));
                (elements.map(|(index, it)| vec![index.to_string(), text(&it)]).collect(), next)
            }
            "zset" => (rows(&items(call("ZRANGE", &[&from, &last, "WITHSCORES"])?), 2), next),
            _ => {
                let (command, width) = if kind == "hash" { ("HSCAN", 2) } else { ("SSCAN", 1) };
                let (cursor, found) = scanned(call(command, &[&from, "COUNT", &limit])?);
                (rows(&found, width), Some(cursor).filter(|cursor| cursor != "0"))
            }
        })
    }

    pub(super) fn call(&mut self, args: &[&[u8]]) -> Result<Reply, Refusal> {
        match self.0.call(args, Resend::of_command(args))? {
            Reply::Error(text) => Err(Refusal::of_reply(&text)),
            reply => Ok(reply),
        }
    }
}

/// The cursor and the items in a reply to `SCAN` and its like.
fn scanned(reply: Reply) -> (String, Vec<Reply>) {
    let mut parts = items(reply).into_iter();
    let cursor = parts.next().as_ref().map_or("0".to_owned(), text);
    (cursor, parts.next().map(items).unwrap_or_default())
}

/// The id of a stream's entry, and its fields with one on each line.
fn entry(reply: Reply) -> Vec<String> {
    let (id, fields) = scanned(reply);
    let pairs = fields.chunks(2).map(|pair| pair.iter().map(text).collect::<Vec<_>>().join(": "));
    let mut lines: Vec<_> = pairs.take(PAGE_COUNT).collect();
    if fields.len() / 2 > lines.len() {
        lines.push(format!("… ({} fields in all)", fields.len() / 2));
    }
    vec![id, lines.join("\n")]
}

/// A consumer group of `XINFO GROUPS`, as a row.
fn group(reply: Reply) -> [String; 4] {
    let fields = items(reply);
    ["name", "consumers", "pending", "lag"].map(|name| {
        let mut pairs = fields.chunks_exact(2);
        pairs.find(|pair| text(&pair[0]) == name).map(|pair| text(&pair[1])).unwrap_or_default()
    })
}

fn items(reply: Reply) -> Vec<Reply> {
    if let Reply::Array(items) = reply { items } else { Vec::new() }
}

/// `None` also for the negative numbers by which Redis says "none".
fn number(reply: &Reply) -> Option<u64> {
    if let Reply::Integer(number) = reply { u64::try_from(*number).ok() } else { None }
}

fn bytes(reply: &Reply) -> Vec<u8> {
    if let Reply::Bulk(bytes) = reply { bytes.clone() } else { Vec::new() }
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => cut(bytes, true),
        Reply::Status(text) => (*text).to_owned(),
        Reply::OwnedStatus(text) => cut(text.as_bytes(), false),
        Reply::Integer(number) => number.to_string(),
        _ => String::new(),
    }
}

/// The beginning of any bytes as text, with control characters and invalid bytes escaped.
pub(super) fn cut(bytes: &[u8], has_lines: bool) -> String {
    let escape = if has_lines { printable } else { one_line };
    match bytes.get(..TEXT_BYTES_MAX).filter(|start| start.len() < bytes.len()) {
        None => escape(bytes).into_owned(),
        Some(start) => {
            let torn = start.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
            format!("{}… ({} bytes in all)", escape(&start[..start.len() - torn]), bytes.len())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_cut_between_characters() {
        assert_eq!(cut(b"a\n\xff\x1b", false), r"a\x0a\xff\x1b");
        let long = "界".repeat(400);
        assert_eq!(cut(long.as_bytes(), true), "界".repeat(341) + "… (1200 bytes in all)");
    }
}
