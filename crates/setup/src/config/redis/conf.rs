//! Recognizes a `redis.conf`, and splits it into directives.

use coracle_net::resp::split_quoted;

use super::directives::{Group, normalized};
use crate::config::table::ROWS;

/// One line of the file.
pub(super) struct Directive {
    /// Counted from 1.
    pub(super) line: usize,
    /// In the spelling of the table.
    pub(super) name: String,
    /// `None` if the quotes are wrong, or an argument is not UTF-8.
    pub(super) arguments: Option<Vec<String>>,
}

/// The directives that no setting has taken yet, in the order of the file.
pub(super) struct Conf(pub(super) Vec<Directive>);

impl Directive {
    /// Its argument, if it has exactly one.
    pub(super) fn value(&self) -> Option<&str> {
        match self.arguments.as_deref()? {
            [value] => Some(value),
            _ => None,
        }
    }

    /// Its group in the table; `None` if it is unknown.
    pub(super) fn group(&self) -> Option<&'static Group> {
        let entry = self.value().map(|value| format!("{}={}", self.name, value.to_lowercase()));
        entry.and_then(|entry| Group::of(&entry)).or_else(|| Group::of(&self.name))
    }

    /// Whether it is a name with arguments.
    pub(super) fn has_form(&self) -> bool {
        self.name.chars().all(|it| it.is_ascii_alphanumeric() || "-.".contains(it))
            && self.arguments.as_ref().is_some_and(|it| !it.is_empty())
    }

    fn parse(line: usize, text: &str) -> Self {
        let (name, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        let words = split_quoted(rest.as_bytes()).ok();
        let arguments =
            words.and_then(|it| it.into_iter().map(|word| String::from_utf8(word).ok()).collect());
        Self { line, name: normalized(name.trim_matches(['"', '\''])), arguments }
    }
}

impl Conf {
    /// `None` if no line is a known directive, or one was meant as TOML, or most have another form.
    pub(super) fn recognize(text: &str) -> Option<Self> {
        let lines = (1..).zip(text.lines().map(str::trim));
        let mut lines = lines.filter(|(_, text)| !text.is_empty() && !text.starts_with('#'));
        if lines.clone().any(|(_, text)| is_toml(text)) {
            return None;
        }
        let all: Vec<_> = lines.clone().map(|(line, text)| Directive::parse(line, text)).collect();
        let conf = Self(all);
        let formed = conf.0.iter().filter(|it| it.group().is_some() || it.has_form()).count();
        let is_other = |(_, text): (_, &str)| text.ends_with([';', '{']);
        let has_form = !conf.is_foreign() || 2 * formed >= conf.0.len() && !lines.any(is_other);
        (has_form && conf.0.iter().any(|it| it.group().is_some())).then_some(conf)
    }

    /// Whether most lines are unknown, as in the file of another server, such as Kvrocks.
    pub(super) fn is_foreign(&self) -> bool {
        2 * self.0.iter().filter(|it| it.group().is_some()).count() < self.0.len()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|it| it.name == name)
    }

    /// Removes all directives with one of these names, and returns the last, which counts in Redis.
    pub(super) fn take(&mut self, names: &[&str]) -> Option<Directive> {
        self.0.extract_if(.., |it| names.contains(&it.name.as_str())).last()
    }
}

/// Whether a line is a header or an assignment, or begins with a setting that only a node has.
fn is_toml(line: &str) -> bool {
    let (word, rest) = line.split_at(line.find([' ', '\t', '=']).unwrap_or(line.len()));
    // A password may begin with an equals sign.
    let is_password = word.ends_with("pass") || word.ends_with("auth");
    let after = rest.trim_start().strip_prefix('=');
    let is_assignment = after.is_some_and(|it| !is_password || it.starts_with([' ', '"']));
    let is_own = ROWS.iter().any(|row| row.key == word) && Group::of(word).is_none();
    line.starts_with('[') || is_assignment || is_own
}
