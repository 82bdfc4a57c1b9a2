//! Tells from the text of a script whether it may look at the reply of `PUBLISH`.
//!
//! To count subscribers takes a round through the cluster and another run. Job queues and locks
//! publish in most of their scripts, and nearly always discard the reply. In doubt it counts.

use std::collections::HashSet;

/// The words after which a call is an expression. So it is after all signs but `)`, `]` and `}`.
const BEFORE_EXPRESSION: [&str; 9] =
    ["and", "elseif", "if", "in", "not", "or", "return", "until", "while"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token<'a> {
    /// A name, a keyword or digits.
    Word(&'a [u8]),
    /// The content of a string, with its escapes.
    Text(&'a [u8]),
    Sign(u8),
}

/// False only if each call of a command is a statement, or names another command by a literal.
pub(crate) fn uses_receiver_counts(mut code: &[u8]) -> bool {
    use Token::{Sign, Word};
    let tokens: Vec<_> = std::iter::from_fn(|| next_token(&mut code)).collect();
    let (mut aliases, mut open_tables) = (HashSet::new(), 0);
    for at in 0..tokens.len() {
        let (before, rest) = tokens.split_at(at);
        open_tables += i32::from(rest[0] == Sign(b'{')) - i32::from(rest[0] == Sign(b'}'));
        let arguments = match rest {
            [Word(b"redis"), Sign(b'.'), Word(b"call" | b"pcall"), after @ ..] => after,
            [Word(b"redis"), Sign(b'.'), ..] => continue,
            [Word(b"redis" | b"_G"), ..] => return true,
            [Word(name), after @ ..] if aliases.contains(name) => after,
            _ => continue,
        };
        match (before, arguments) {
            (_, [Sign(b'('), arguments @ ..]) => {
                if may_publish(arguments) && (open_tables > 0 || expects_expression(before)) {
                    return true;
                }
            }
            ([.., Word(b"local"), Word(alias), Sign(b'=')], _) => drop(aliases.insert(*alias)),
            ([.., Word(b"local")], _) => {}
            // The function itself is passed on.
            _ => return true,
        }
    }
    false
}

fn may_publish(arguments: &[Token<'_>]) -> bool {
    let [Token::Text(name), Token::Sign(b',' | b')'), ..] = arguments else { return true };
    name.contains(&b'\\') || name.to_ascii_lowercase().ends_with(b"publish")
}

/// Outside of table constructors, where `;` separates expressions.
fn expects_expression(before: &[Token<'_>]) -> bool {
    match before.last() {
        Some(Token::Word(word)) => BEFORE_EXPRESSION.iter().any(|it| it.as_bytes() == *word),
        Some(Token::Sign(sign)) => !b")]};".contains(sign),
        Some(Token::Text(_)) | None => false,
    }
}

/// Takes a token off the front (Lua 5.1 manual, §2.1). `None` at the end.
fn next_token<'a>(code: &mut &'a [u8]) -> Option<Token<'a>> {
    let is_in_word = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'_';
    while let Some(comment) = code.trim_ascii_start().strip_prefix(b"--") {
        let line_bytes = || comment.iter().take_while(|byte| !b"\r\n".contains(byte)).count();
        *code = long_bracket(comment).map_or_else(|| &comment[line_bytes()..], |it| it.1);
    }
    let all = code.trim_ascii_start();
    let (first, rest) = all.split_first()?;
    let (token, rest) = if let Some((text, rest)) = long_bracket(all) {
        (Token::Text(text), rest)
    } else if b"'\"".contains(first) {
        let mut end = 0;
        while rest.get(end)? != first {
            end += if rest[end] == b'\\' { 2 } else { 1 };
        }
        (Token::Text(&rest[..end]), &rest[end + 1..])
    } else if is_in_word(&first) {
        let (word, rest) = all.split_at(all.iter().take_while(is_in_word).count());
        (Token::Word(word), rest)
    } else {
        (Token::Sign(*first), rest)
    };
    *code = rest;
    Some(token)
}

/// The content of a leading `[[…]]` or `[=[…]=]`, and what follows it.
fn long_bracket(code: &[u8]) -> Option<(&[u8], &[u8])> {
    let level = code.strip_prefix(b"[")?.iter().take_while(|&&byte| byte == b'=').count();
    let rest = code[1 + level..].strip_prefix(b"[")?;
    let close = [b"]", &code[1..=level], b"]"].concat();
    let end = rest.windows(close.len()).position(|it| it == close);
    Some(end.map_or((rest, &[]), |end| (&rest[..end], &rest[end + close.len()..])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_discarded_reply_needs_no_count() {
        for (code, want) in [
            ("redis.call('PUBLISH', 'c', 'm') return redis.call('GET', 'k')", false),
            ("if x then redis.pcall(ARGV[1], 'c', 'm'); redis.call(y, 1, 2) end", false),
            ("local r = redis.call -- or\n r('publish', 1, 2) return r('TIME')", false),
            ("--[=[ ]] redis ]=] local s = 'it\\'s redis' redis.log(1, [[redis]])", false),
            ("return redis.call('sPublish', 'c', 'm')", true),
            ("local n = -- count\n redis.call(ARGV[1], 'c', 'm')", true),
            ("local s = '--' return redis.call('PUB' .. 'LISH', 1, 2)", true),
            ("return redis.call('PUBLIS\\72', 1, 2)", true),
            ("return {1; redis.call('PUBLISH', 1, 2)}", true),
            ("local r = redis.call local s = r if s('PUBLISH', 1, 2) > 0 then end", true),
            ("return pcall(redis.call, 'PUBLISH', 1, 2)", true),
            ("local r = redis return r.call('PUBLISH', 1, 2)", true),
            ("return _G['redis'].call('PUBLISH', 1, 2)", true),
        ] {
            assert_eq!(uses_receiver_counts(code.as_bytes()), want, "{code}");
        }
    }
}
