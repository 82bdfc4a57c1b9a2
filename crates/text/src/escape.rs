//! Escaping of untrusted text, against terminal control sequences and log injection.

use std::borrow::Cow;
use std::ffi::OsStr;

/// Escapes text for a terminal: control characters other than line feeds and tabs, and bytes that
/// are not UTF-8, are written like `\x1b`.
pub fn printable(bytes: &[u8]) -> Cow<'_, str> {
    escaped(bytes, &['\n', '\t'], hex)
}

/// Escapes a value within a line: as [`printable`], and line feeds and tabs too.
pub fn one_line(bytes: &[u8]) -> Cow<'_, str> {
    escaped(bytes, &[], hex)
}

/// As [`printable`], in the notation `\u009b`, with which JSON stays valid and keeps its meaning.
/// JSON encoders leave the controls above ASCII as they are.
pub fn printable_json(text: &str) -> Cow<'_, str> {
    escaped(text.as_bytes(), &['\n', '\t'], |c| format!("\\u{:04x}", u32::from(c)))
}

/// Whether [`printable`] would change a word of a command line, or a `CORACLE_` variable of this
/// process. Usage errors and help repeat both.
pub fn has_unprintable_input(words: &[impl AsRef<OsStr>]) -> bool {
    let is_changed = |text: &OsStr| matches!(printable(text.as_encoded_bytes()), Cow::Owned(_));
    let mut own = std::env::vars_os().filter(|it| it.0.as_encoded_bytes().starts_with(b"CORACLE_"));
    words.iter().any(|word| is_changed(word.as_ref())) || own.any(|(_, value)| is_changed(&value))
}

fn escaped<'a>(bytes: &'a [u8], kept: &[char], escape: fn(char) -> String) -> Cow<'a, str> {
    let is_escaped = |c: char| is_control(c) && !kept.contains(&c);
    if let Ok(text) = str::from_utf8(bytes)
        && !text.contains(is_escaped)
    {
        return Cow::Borrowed(text);
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if is_escaped(c) { text += &escape(c) } else { text.push(c) }
        }
        text.extend(chunk.invalid().iter().map(|&byte| escape(byte.into())));
    }
    Cow::Owned(text)
}

/// Whether `c` is a C0 or C1 control, a Unicode line separator, or a bidirectional control (Unicode
/// Standard Annex 9).
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn hex(c: char) -> String {
    u8::try_from(c).map_or_else(|_| c.escape_unicode().to_string(), |it| format!("\\x{it:02x}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_controls_are_escaped() {
        let cases: &[(&[u8], &str)] = &[
            ("wörter\t1\n2".as_bytes(), "wörter\t1\n2"),
            (b"\x1b]0;title\x07\r", "\\x1b]0;title\\x07\\x0d"),
            (b"a\xff\x00\xc2\x9b", "a\\xff\\x00\\x9b"),
            ("\u{2028}\u{202e}".as_bytes(), "\\u{2028}\\u{202e}"),
        ];
        for (bytes, want) in cases {
            assert_eq!(printable(bytes), *want);
        }
        assert_eq!(one_line(b"a\r\nb\t"), "a\\x0d\\x0ab\\x09");
        assert_eq!(printable_json("[\"\u{9b}\\n\"]\n"), "[\"\\u009b\\n\"]\n");
    }
}
