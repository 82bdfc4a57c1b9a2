//! Replies as text. A pipe gets one value on each line. A terminal gets numbered lists as in
//! `redis-cli`, sees what is missing or empty, and never gets a control character.

use coracle_engine::Reply;
use coracle_engine::command::{Scope, Spec, format_double, lookup};
use coracle_setup::output::printable;

/// Formats a reply for a program, with a line end; `Err` for an error reply.
pub(super) fn for_pipe(args: &[&[u8]], reply: Reply) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    show(&result(args, reply)?, 0, &mut text);
    Ok(with_line_end(text))
}

/// As [`for_pipe`], for a person. Scripts can put stored values into any type of reply, so the
/// whole is escaped.
pub(super) fn for_terminal(args: &[&[u8]], reply: Reply) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    draw(&result(args, reply)?, 0, &mut text);
    // Text about the node itself, such as `INFO`, gets the line ends of a terminal. In stored
    // values a carriage return is a character like others.
    let is_about_node = |spec: &Spec| spec.scope == Scope::Node && !spec.is_pubsub();
    if args.first().and_then(|name| lookup(name)).is_some_and(is_about_node) {
        let kept = (0..text.len()).filter(|&at| !text[at..].starts_with(b"\r\n"));
        text = kept.map(|at| text[at]).collect();
    }
    Ok(printable(&with_line_end(text)).into_owned().into_bytes())
}

fn result(args: &[&[u8]], reply: Reply) -> Result<Reply, String> {
    let is_append = args.first().is_some_and(|name| name.eq_ignore_ascii_case(b"append"));
    match reply {
        Reply::Error(error) => Err(error),
        // The length that an append returns is for programs; a user only wants to know that it
        // worked.
        Reply::Integer(_) if is_append => Ok(Reply::OK),
        other => Ok(other),
    }
}

fn with_line_end(mut text: Vec<u8>) -> Vec<u8> {
    if !text.ends_with(b"\n") {
        text.push(b'\n');
    }
    text
}

fn show(reply: &Reply, depth: usize, text: &mut Vec<u8>) {
    match reply {
        Reply::Status("OK") => text.extend_from_slice(b"ok"),
        Reply::Status(status) => text.extend_from_slice(status.as_bytes()),
        Reply::OwnedStatus(status) => text.extend_from_slice(status.as_bytes()),
        Reply::Error(error) => text.extend_from_slice(error.as_bytes()),
        Reply::Integer(value) => text.extend_from_slice(value.to_string().as_bytes()),
        Reply::Bulk(bytes) => text.extend_from_slice(bytes),
        Reply::Value(slice) => text.extend_from_slice(slice.bytes()),
        Reply::Null => {}
        Reply::Double(value) => text.extend_from_slice(format_double(*value).as_bytes()),
        Reply::Boolean(value) => text.extend_from_slice(value.to_string().as_bytes()),
        Reply::Verbatim(verbatim) => text.extend_from_slice(verbatim.as_bytes()),
        Reply::Array(items) | Reply::Set(items) => {
            for item in items {
                show_item(item, depth, text);
            }
        }
        Reply::Map(pairs) => {
            for (key, value) in pairs {
                show_item(key, depth, text);
                show_item(value, depth + 1, text);
            }
        }
    }
}

/// One element of a list on its own line, nested lists indented.
fn show_item(item: &Reply, depth: usize, text: &mut Vec<u8>) {
    if matches!(item, Reply::Array(_) | Reply::Set(_) | Reply::Map(_)) {
        show(item, depth + 1, text);
        return;
    }
    text.resize(text.len() + 2 * depth, b' ');
    show(item, depth, text);
    text.push(b'\n');
}

/// Appends a reply without a line end. All its lines but the first are indented to `column`.
fn draw(reply: &Reply, column: usize, text: &mut Vec<u8>) {
    match reply {
        Reply::Null => text.extend_from_slice(b"(nil)"),
        Reply::Array(items) if items.is_empty() => text.extend_from_slice(b"(empty array)"),
        Reply::Set(items) if items.is_empty() => text.extend_from_slice(b"(empty set)"),
        Reply::Map(pairs) if pairs.is_empty() => text.extend_from_slice(b"(empty hash)"),
        Reply::Array(items) => draw_numbered(items, ')', column, text, draw),
        Reply::Set(items) => draw_numbered(items, '~', column, text, draw),
        Reply::Map(pairs) => draw_numbered(pairs, '#', column, text, draw_pair),
        Reply::Error(error) => draw_lines(format!("(error) {error}").as_bytes(), column, text),
        value => {
            let mut bytes = Vec::new();
            show(value, 0, &mut bytes);
            let is_invisible = bytes.is_empty() && column > 0;
            draw_lines(if is_invisible { b"\"\"" } else { &bytes }, column, text);
        }
    }
}

fn draw_numbered<T>(
    items: &[T],
    mark: char,
    column: usize,
    text: &mut Vec<u8>,
    draw_item: fn(&T, usize, &mut Vec<u8>),
) {
    let width = items.len().to_string().len();
    for (number, item) in (1..).zip(items) {
        if number > 1 {
            new_line(column, text);
        }
        let label = format!("{number:width$}{mark} ");
        text.extend_from_slice(label.as_bytes());
        draw_item(item, column + label.len(), text);
    }
}

fn draw_pair((key, value): &(Reply, Reply), column: usize, text: &mut Vec<u8>) {
    draw(key, column, text);
    text.extend_from_slice(b" =>");
    let is_list = match value {
        Reply::Array(items) | Reply::Set(items) => !items.is_empty(),
        Reply::Map(pairs) => !pairs.is_empty(),
        _ => false,
    };
    if is_list {
        new_line(column, text);
    } else {
        text.push(b' ');
    }
    draw(value, column, text);
}

/// The indentation keeps a value with a line feed from looking like the next element.
fn draw_lines(bytes: &[u8], column: usize, text: &mut Vec<u8>) {
    for &byte in bytes {
        if byte == b'\n' { new_line(column, text) } else { text.push(byte) }
    }
}

fn new_line(column: usize, text: &mut Vec<u8>) {
    text.push(b'\n');
    text.resize(text.len() + column, b' ');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bulk(text: &str) -> Reply {
        Reply::Bulk(text.as_bytes().to_vec())
    }

    /// What users see: values, `ok`, an empty line for a missing key.
    #[test]
    fn replies_become_lines() {
        let cases: &[(&str, Reply, &str)] = &[
            ("SET", Reply::OK, "ok\n"),
            ("GET", bulk("value"), "value\n"),
            ("GET", bulk("line\n"), "line\n"),
            ("GET", Reply::Null, "\n"),
            ("GET", bulk(""), "\n"),
            ("aPPend", Reply::Integer(7), "ok\n"),
            ("DEL", Reply::Integer(1), "1\n"),
            ("MGET", Reply::Array(vec![bulk("a"), Reply::Null, bulk("b")]), "a\n\nb\n"),
            (
                "CLUSTER",
                Reply::Array(vec![Reply::Array(vec![Reply::Integer(0), bulk("h")])]),
                "  0\n  h\n",
            ),
            ("HELLO", Reply::Map(vec![(bulk("proto"), Reply::Integer(3))]), "proto\n  3\n"),
        ];
        for (name, reply, want) in cases {
            let text = for_pipe(&[name.as_bytes()], reply.clone()).expect(name);
            assert_eq!(String::from_utf8(text).expect("UTF-8"), *want, "{name} {reply:?}");
        }
        assert_eq!(for_pipe(&[b"GET"], Reply::error("ERR x")), Err("ERR x".to_owned()));
    }

    /// Stored values never reach the terminal as control sequences.
    #[test]
    fn a_terminal_shows_what_is_there() {
        let title = || "\x1b]0;t\x07".to_owned();
        let shown = "\\x1b]0;t\\x07\n";
        let cases = [
            ("GET", bulk(&title()), shown),
            ("EVAL", Reply::OwnedStatus(title()), shown),
            ("EVAL", Reply::Verbatim(title()), shown),
            ("EXEC", Reply::Array(vec![Reply::Error(title())]), &format!("1) (error) {shown}")),
            ("MGET", Reply::Array(vec![Reply::Null, bulk("\r")]), "1) (nil)\n2) \\x0d\n"),
            ("SUBSCRIBE", bulk("a\r\nb"), "a\\x0d\nb\n"),
            ("INFO", Reply::Verbatim("a\r\nb\r\n".to_owned()), "a\nb\n"),
        ];
        for (name, reply, want) in cases {
            assert_eq!(for_terminal(&[name.as_bytes()], reply), Ok(want.into()), "{name}");
        }
    }

    #[test]
    fn a_terminal_shows_the_structure() {
        let list = |items: &[Reply]| Reply::Array(items.to_vec());
        let entry = list(&[bulk("1-0"), list(&[bulk("f"), bulk("")])]);
        let members = Reply::Set(vec![bulk("a"), bulk("b")]);
        let cases = [
            (list(&[]), "(empty array)\n"),
            (list(&[Reply::Set(vec![]), Reply::Map(vec![])]), "1) (empty set)\n2) (empty hash)\n"),
            (list(&[entry]), "1) 1) 1-0\n   2) 1) f\n      2) \"\"\n"),
            (list(&[bulk("a\n2) b")]), "1) a\n   2) b\n"),
            (
                Reply::Map(vec![(bulk("x"), Reply::Double(1.5)), (bulk("y"), members)]),
                "1# x => 1.5\n2# y =>\n   1~ a\n   2~ b\n",
            ),
            (Reply::Double(f64::NEG_INFINITY), "-inf\n"),
        ];
        for (reply, want) in cases {
            let text = for_terminal(&[b"EVAL"], reply).expect(want);
            assert_eq!(String::from_utf8_lossy(&text), want);
        }
        let ten = for_terminal(&[b"MGET"], Reply::Array(vec![Reply::Null; 10])).expect("a list");
        assert!(ten.ends_with(b"\n 9) (nil)\n10) (nil)\n"), "numbers are aligned");
    }
}
