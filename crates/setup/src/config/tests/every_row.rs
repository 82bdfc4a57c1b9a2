//! What holds for every row of the table. A new row needs no change here, unless its type takes
//! fewer than two of the `SAMPLES`.

use std::process::Command;

use super::{flag_of, from};
use crate::config::row::Row;
use crate::config::sources::Sources;
use crate::config::table::{Given, ROWS, Values, ranges, row};
use crate::config::{ByteSize, Flags, Origin, file};
use crate::fatal::Exit;

/// Values as a flag and as the file write them.
const SAMPLES: [(&str, &str); 16] = [
    ("true", "true"),
    ("false", "false"),
    ("7", "7"),
    ("8", "8"),
    ("7", "[7]"),
    ("8", "[8]"),
    ("kv", "'kv'"),
    ("ctrl", "'ctrl'"),
    ("::7", "['::7']"),
    ("::8", "['::8']"),
    ("7=h:1/2/3", "[{ id = 7, host = 'h', port = 1, core_port = 2, peer_port = 3 }]"),
    ("8=h:1/2/3", "[{ id = 8, host = 'h', port = 1, core_port = 2, peer_port = 3 }]"),
    ("a", "['a']"),
    ("b", "['b']"),
    ("Ex", "'Ex'"),
    ("KA", "'KA'"),
];

/// Two different values that the row's flag and key both accept.
fn samples(row: &Row) -> [(String, String); 2] {
    let choices = flag_of(row).get_possible_values();
    let choices = choices.iter().map(|it| (it.get_name().into(), format!("'{}'", it.get_name())));
    let fixed = SAMPLES.iter().map(|&(flag, toml)| (flag.into(), toml.into()));
    let mut accepted = choices.chain(fixed).filter(|(flag, toml): &(String, String)| {
        let is_in_file = file::parse(&format!("{} = {toml}", row.key), "t").is_ok();
        is_in_file && parse(row, Some(flag)).is_ok()
    });
    [(); 2].map(|()| accepted.next().unwrap_or_else(|| panic!("{} takes no sample", row.key)))
}

/// The flags of a command line that sets at most this row, and whether its variable gave the value.
fn parse(row: &Row, value: Option<&str>) -> Result<(Flags, bool), clap::Error> {
    use clap::{Args, FromArgMatches};
    let word = value.map(|it| format!("--{}={it}", flag_of(row).get_long().expect("a long name")));
    let command = Flags::augment_args(clap::Command::new("t").no_binary_name(true));
    let matches = command.try_get_matches_from(word)?;
    let source = matches.value_source(row.name);
    Ok((Flags::from_arg_matches(&matches)?, source == Some(clap::parser::ValueSource::EnvVariable)))
}

/// The value and the origin of a row, before any rule between settings applies.
fn merged(row: &Row, flag: Option<&str>, toml: Option<&str>) -> (String, Origin) {
    let (flags, is_variable) = parse(row, flag).expect(&row.key);
    let text = toml.map(|value| format!("{} = {value}", row.key)).unwrap_or_default();
    let mut sources = Sources::default();
    sources.add_flags(flags.given, &|_| is_variable);
    sources.add(file::parse(&text, "t").expect(&text), Origin::File);
    let lines = sources.list(&Values::new(&sources.given));
    let line = lines.into_iter().find(|line| line.key == row.key).expect("every row is listed");
    (line.value, line.origin)
}

#[test]
fn the_flag_wins_over_the_file_and_that_over_the_default() {
    for row in ROWS.iter() {
        let [one, other] = samples(row);
        assert_eq!(merged(row, None, None).1, Origin::Default, "{}", row.key);
        let (in_file, origin) = merged(row, None, Some(&one.1));
        assert_eq!(origin, Origin::File, "{}", row.key);
        assert_ne!(merged(row, None, Some(&other.1)).0, in_file, "{}", row.key);
        let both = merged(row, Some(&one.0), Some(&other.1));
        assert_eq!(both, (in_file, Origin::Flag), "{}", row.key);
    }
}

/// clap reads the variables of the process, so the test runs again in one that has them all.
#[test]
fn the_variable_wins_over_the_file_but_not_over_the_flag() {
    const IS_CHILD: &str = "HAS_ALL_VARIABLES";
    if std::env::var_os(IS_CHILD).is_none() {
        let mut child = Command::new(std::env::current_exe().expect("the path of this program"));
        child.arg("the_variable_wins_over_the_file_but_not_over_the_flag").env(IS_CHILD, "1");
        for row in ROWS.iter() {
            child.env(format!("CORACLE_{}", row.name.to_uppercase()), &samples(row)[0].0);
        }
        let output = child.output().expect("it starts");
        let said = String::from_utf8_lossy(&output.stdout);
        return assert!(said.contains("ok. 1 passed"), "{said}");
    }
    for row in ROWS.iter() {
        let [one, other] = samples(row);
        let (value, origin) = merged(row, Some(&other.0), None);
        assert_eq!(origin, Origin::Flag, "{}", row.key);
        let (first, _) = merged(row, Some(&one.0), None);
        assert_ne!(value, first, "{}", row.key);
        assert_eq!(merged(row, None, Some(&other.1)), (first, Origin::Environment), "{}", row.key);
    }
}

/// A limit or a default as a number, also if it is a size.
fn number(text: &str) -> i128 {
    let size = || text.trim_matches('"').parse::<ByteSize>().expect(text).bytes().into();
    text.parse().unwrap_or_else(|_| size())
}

#[test]
fn a_range_takes_its_limits_and_its_default_but_nothing_beyond() {
    let defaults: Vec<_> = Values::new(&Given::default()).shown().collect();
    for (name, limits) in ranges() {
        let (row, [min, max]) = (row(name), limits.each_ref().map(|limit| number(limit)));
        let (_, default) = defaults.iter().find(|(it, _)| it.name == name).expect(name);
        assert!((min..=max).contains(&number(default)), "the default of {name} is {default}");
        for value in [min, max] {
            let given = file::parse(&format!("{} = {value}", row.key), "t").expect(name);
            given.check_ranges().expect(name);
        }
        // What does not even fit the type is refused when it is parsed.
        for value in [min - 1, max + 1].map(|value| value.to_string()) {
            let Ok((flags, _)) = parse(row, Some(&value)) else { continue };
            let in_file = format!("{} = {value}", row.key);
            for (text, flags) in [("", flags), (in_file.as_str(), Flags::default())] {
                let text = format!("data_dir = '/nowhere'\n{text}");
                let error = from(&text, flags, &[]).expect_err(name);
                assert_eq!(error.what, format!("{} is out of range", row.key));
                assert!(error.cause.ends_with(&limits.join(" to ")), "{error}");
                assert_eq!(error.exit, Exit::Usage);
            }
        }
    }
}
