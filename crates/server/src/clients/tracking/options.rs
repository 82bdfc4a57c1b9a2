//! The options of `CLIENT TRACKING`, with the checks and the errors of Redis.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use coracle_engine::Reply;
use coracle_engine::command::parse_integer;

/// Which keys are tracked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    /// All that the connection reads.
    #[default]
    Reads,
    /// Those that it reads behind `CLIENT CACHING YES`.
    OptIn,
    /// Those that it reads, unless behind `CLIENT CACHING NO`.
    OptOut,
    /// All with one of its prefixes.
    Broadcast,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub(crate) mode: Mode,
    /// The connection's own writes cause no invalidation.
    pub(super) is_no_loop: bool,
    /// The id of the connection that gets the invalidations.
    pub(crate) redirect: Option<u64>,
    pub(super) prefixes: BTreeSet<Box<[u8]>>,
}

impl Options {
    /// Parses the arguments behind `TRACKING`, for a connection with the options `old`. `None` is
    /// `OFF`, and the error is the reply.
    pub(super) fn parse(args: &[&[u8]], old: Option<&Self>) -> Result<Option<Self>, Reply> {
        let error = |text: &str| Reply::Error(format!("ERR {text}"));
        let (mut new, mut modes, mut prefixes) = (Self::default(), Vec::new(), Vec::new());
        let mut words = args[1..].iter().copied();
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or_else(|| error("syntax error"));
            match &word.to_ascii_lowercase()[..] {
                b"bcast" => modes.push(Mode::Broadcast),
                b"optin" => modes.push(Mode::OptIn),
                b"optout" => modes.push(Mode::OptOut),
                b"noloop" => new.is_no_loop = true,
                b"prefix" => prefixes.push(value()?),
                b"redirect" => {
                    let id = parse_integer(value()?)
                        .ok_or_else(|| error("value is not an integer or out of range"))?;
                    if new.redirect.replace(id.cast_unsigned()).is_some() {
                        return Err(error("A client can only redirect to a single other client"));
                    }
                }
                _ => return Err(error("syntax error")),
            }
        }
        match &args[0].to_ascii_lowercase()[..] {
            b"on" => {}
            b"off" => return Ok(None),
            _ => return Err(error("syntax error")),
        }
        if !prefixes.is_empty() && !modes.contains(&Mode::Broadcast) {
            return Err(error("PREFIX option requires BCAST mode to be enabled"));
        }
        new.mode = choose_mode(&modes, old.map(|it| it.mode)).map_err(|text| error(&text))?;
        new.prefixes = old.map(|it| it.prefixes.clone()).unwrap_or_default();
        let mut given = BTreeSet::new();
        for &prefix in &prefixes {
            let existing = overlap(&new.prefixes, prefix).map(|it| (prefix, "an existing", it));
            let provided = overlap(&given, prefix).map(|it| (it, "another provided", prefix));
            if let Some((one, which, other)) = existing.or(provided) {
                let [one, other] = [one, other].map(|it| it[..it.len().min(128)].escape_ascii());
                return Err(error(&format!(
                    "Prefix '{one}' overlaps with {which} prefix '{other}'. Prefixes for a single \
                     client must not overlap."
                )));
            }
            given.insert(prefix.into());
        }
        given.extend((new.mode == Mode::Broadcast && given.is_empty()).then(Box::default));
        new.prefixes.append(&mut given);
        Ok(Some(new))
    }

    pub(super) fn has_prefix_of(&self, name: &[u8]) -> bool {
        overlap(&self.prefixes, name).is_some_and(|prefix| name.starts_with(prefix))
    }
}

fn choose_mode(given: &[Mode], old: Option<Mode>) -> Result<Mode, String> {
    use Mode::{Broadcast, OptIn, OptOut};
    let (mode, is_broadcast) =
        (given.first().copied().unwrap_or_default(), given.contains(&Broadcast));
    let is_mixed = given.iter().any(|&other| other != mode);
    let switched = match (old, mode) {
        (Some(old), _) if (old == Broadcast) != is_broadcast => "BCAST mode on/off",
        _ if is_mixed && is_broadcast => Err("OPTIN and OPTOUT are not compatible with BCAST")?,
        _ if is_mixed => Err("You can't specify both OPTIN mode and OPTOUT mode")?,
        (Some(OptIn), OptOut) | (Some(OptOut), OptIn) => "OPTIN/OPTOUT mode",
        _ => return Ok(mode),
    };
    Err(format!(
        "You can't switch {switched} before disabling tracking for this client, and then \
         re-enabling it with a different mode."
    ))
}

/// One of `prefixes` that begins `name`, or begins with it. Only the empty one overlaps others.
fn overlap<'a>(prefixes: &'a BTreeSet<Box<[u8]>>, name: &[u8]) -> Option<&'a [u8]> {
    let before = prefixes.range::<[u8], _>((Unbounded, Included(name))).next_back();
    let after = prefixes.range::<[u8], _>((Included(name), Unbounded)).next();
    let mut near = [prefixes.first(), before, after].into_iter().flatten().map(|it| &**it);
    near.find(|it| it.starts_with(name) || name.starts_with(it))
}
