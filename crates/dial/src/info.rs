//! The fields of `INFO` and `CLUSTER INFO`.

use std::str::FromStr;

use coracle_engine::Reply;

/// Lines of the form `name:value`. Other lines are ignored.
#[derive(Clone, Debug, Default)]
pub struct Info(String);

impl Info {
    /// Takes the text of a reply.
    pub fn new(text: &[u8]) -> Self {
        Self(String::from_utf8_lossy(text).into_owned())
    }

    /// A reply that is no text, such as an error, has no fields.
    pub fn of(reply: &Reply) -> Self {
        match reply {
            Reply::Bulk(text) => Self::new(text),
            Reply::Verbatim(text) => Self(text.clone()),
            _ => Self::default(),
        }
    }

    /// All names and values, in their order.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once(':'))
    }

    /// The settings that `CONFIG SET` has stored, from `INFO cluster`.
    pub fn stored_settings(&self) -> impl Iterator<Item = (&str, &str)> {
        self.fields()
            .filter_map(|(name, value)| Some((name.strip_prefix("coracle_stored_")?, value)))
    }

    /// The value of a field.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.fields().find_map(|(found, value)| (found == name).then_some(value))
    }

    /// The value of a field; `None` also if it is not of this type.
    pub fn get<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_found_by_its_whole_name() {
        let info = Info::new(b"# Memory\r\nmaxmemory_policy:none\r\nmaxmemory:7\r\nat:db:1\r\n");
        assert_eq!((info.get("maxmemory"), info.text("at")), (Some(7), Some("db:1")));
        assert_eq!((info.get::<u8>("maxmemory_policy"), info.text("max")), (None, None));
        assert_eq!(Info::of(&Reply::error("ERR at:1")).text("ERR at"), None);
    }
}
