//! Reads a list of glob patterns or names. Any text is a valid one, so a list in the notation of
//! another source would silently match nothing. Entries of other lists are refused by their types.

use std::mem;

const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];

/// The patterns in the entries of the file, or in the pieces into which commas have cut a flag or a
/// variable.
pub(super) fn parse(entries: &[String]) -> Vec<String> {
    let joined = entries.join(",");
    let whole = unquoted(&joined);
    let mut patterns = Vec::new();
    if let Some(inner) = in_brackets(whole) {
        // Helm prints a list as `[a b]`.
        patterns = split(inner, !inner.contains(QUOTES));
    } else {
        for entry in entries.iter().map(|it| unquoted(it)) {
            let pieces = split(entry, false);
            // The separator may also belong to the name of a queue.
            if pieces.len() > 1 && !pieces[0].ends_with('*') {
                patterns.push(entry.to_owned());
            }
            patterns.extend(pieces);
        }
    }
    patterns
}

/// The same for names, which have no separators.
pub(super) fn names(entries: &[String]) -> Vec<String> {
    split(unquoted(&entries.join(",")).trim_matches(['[', ']']), true)
}

/// A warning if a pattern may be meant as a list.
pub(super) fn warning(pattern: &str) -> Option<String> {
    let is_bracketed = pattern.starts_with('[') && pattern.ends_with(']');
    let is_unbalanced = pattern.contains('{') != pattern.contains('}');
    (is_bracketed || is_unbalanced || pattern.contains([' ', '\t', '|'])).then(|| {
        format!(
            "`redeliver` takes {pattern:?} as one glob pattern; write several as \
             [\"celery*\", \"queue:*\"]"
        )
    })
}

fn unquoted(text: &str) -> &str {
    text.trim_matches(|it: char| it.is_whitespace() || QUOTES.contains(&it))
}

/// What brackets enclose, unless they are those of character classes, as in `[ab]*[cd]`.
fn in_brackets(text: &str) -> Option<&str> {
    let inner = text.strip_prefix('[')?.strip_suffix(']')?;
    let closes_early = inner.chars().find(|it| matches!(it, '[' | ']')) == Some(']');
    let is_list = inner.is_empty() || inner.contains(QUOTES) || inner.contains(['*', ',', ' ']);
    (is_list && !closes_early).then_some(inner)
}

/// Cuts at commas, semicolons and line ends, and at blanks behind a star or a quote, or
/// `at_all_blanks`. A backslash or a character class protects them.
fn split(text: &str, at_all_blanks: bool) -> Vec<String> {
    let (mut pieces, mut piece, mut is_in_class) = (Vec::new(), String::new(), false);
    for next in text.chars() {
        let is_escaped = piece.ends_with('\\');
        let may_end = at_all_blanks || piece.ends_with('*') || piece.ends_with(QUOTES);
        let separates = matches!(next, ',' | ';' | '\n') || (next.is_whitespace() && may_end);
        if separates && !is_in_class && !is_escaped {
            pieces.push(mem::take(&mut piece));
            continue;
        }
        if matches!(next, '[' | ']') && !is_escaped {
            is_in_class = next == '[';
        }
        piece.push(next);
    }
    pieces.push(piece);
    pieces.iter().map(|it| unquoted(it)).filter(|it| !it.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_notation_of_a_list_works_in_every_source() {
        for text in [
            "a*, b[12]",
            r#"["a*", "b[12]"]"#,
            "[\n 'a*',\n 'b[12]',\n]",
            r#"'["a*","b[12]"]'"#,
            "[a*, b[12]]",
            "[a* b[12]]",
            "\"a*,b[12]\"",
            "“a*”, “b[12]”",
            "a* b[12]",
            "a*;b[12]",
        ] {
            let as_flag: Vec<_> = text.split(',').map(str::to_owned).collect();
            assert_eq!(parse(&as_flag), ["a*", "b[12]"], "{text}");
            assert_eq!(parse(&[text.to_owned()]), ["a*", "b[12]"], "{text}");
        }
    }

    #[test]
    fn names_have_the_same_notations() {
        for text in ["a,b", "a b", r#"["a", "b"]"#, "[a b]"] {
            assert_eq!(names(&[text.to_owned()]), ["a", "b"], "{text}");
        }
    }

    #[test]
    fn a_single_pattern_keeps_its_meaning() {
        for (text, is_doubtful) in [
            ("[ab]*", false),
            ("q[a,b]", false),
            ("a\\,b", false),
            ("{app}:*", false),
            ("[ab]*[cd]", true),
            ("[celery]", true),
            ("my queue", true),
        ] {
            assert_eq!(parse(&[text.to_owned()]), [text]);
            assert_eq!(warning(text).is_some(), is_doubtful, "{text}");
        }
        assert_eq!(parse(&["a,b".to_owned()]), ["a,b", "a", "b"]);
        assert!(parse(&["[]".to_owned()]).is_empty());
    }
}
