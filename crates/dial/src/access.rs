//! The flags and variables by which all tools find a cluster, trust it and log in.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::FalseyValueParser;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};

use crate::password::{Password, Secret};
use crate::url::Url;

/// Where tools connect if nothing names a place.
pub const DEFAULT_ENDPOINT: &str = "127.0.0.1:6379";
/// The variable that holds the password itself. It has no flag, which other users could read.
pub const PASSWORD_VARIABLE: &str = "CORACLE_REQUIREPASS";

/// Where a cluster is, how to verify it, and who logs in. No file has been read yet.
///
/// The command line wins over the environment. Within either, the parts of a URL win.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// As `HOST:PORT`; empty if none is given.
    pub endpoints: Vec<String>,
    /// Whether the endpoints are those of a URL.
    pub is_url: bool,
    /// The database of a URL.
    pub database: Option<u32>,
    /// Without one, the password is that of the user `default`.
    pub user: Option<Vec<u8>>,
    /// The user's password.
    pub password: Option<Secret>,
    /// Asks for TLS. Each of the fields below does so too.
    pub tls: bool,
    /// The CAs to trust in place of the system's.
    pub cacert: Option<PathBuf>,
    /// The client's certificate.
    pub cert: Option<PathBuf>,
    /// Its key, unless that is in the same file.
    pub key: Option<PathBuf>,
    /// The name that every server must have, in place of its host.
    pub sni: Option<String>,
}

impl Access {
    /// What the command line says, without the environment.
    ///
    /// # Errors
    /// If a URL is malformed.
    pub fn typed(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Self::from_source(matches, ValueSource::CommandLine)
    }

    /// Takes from `other` what is not given here.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        // A database belongs to the place that its URL names.
        let (endpoints, is_url, database) = match self.endpoints.is_empty() {
            true => (other.endpoints, other.is_url, other.database),
            false => (self.endpoints, self.is_url, self.database),
        };
        Self {
            endpoints,
            is_url,
            database,
            user: self.user.or(other.user),
            password: self.password.or(other.password),
            tls: self.tls || other.tls,
            cacert: self.cacert.or(other.cacert),
            cert: self.cert.or(other.cert),
            key: self.key.or(other.key),
            sni: self.sni.or(other.sni),
        }
    }

    /// The endpoints, or else [`DEFAULT_ENDPOINT`].
    pub fn endpoints_or_default(&self) -> Vec<String> {
        match self.endpoints.is_empty() {
            true => vec![DEFAULT_ENDPOINT.to_owned()],
            false => self.endpoints.clone(),
        }
    }

    /// Whoever names a certificate expects TLS, and must not get plain text for a forgotten flag.
    pub(crate) const fn wants_tls(&self) -> bool {
        let has_files = self.cacert.is_some() || self.cert.is_some() || self.key.is_some();
        self.tls || has_files || self.sni.is_some()
    }

    fn from_source(matches: &ArgMatches, source: ValueSource) -> Result<Self, clap::Error> {
        let given = |id: &'static str| (matches.value_source(id) == Some(source)).then_some(id);
        let path = |id| matches.get_one::<PathBuf>(given(id)?).cloned();
        let flags = Self {
            user: given("login_user")
                .and_then(|id| matches.get_one::<OsString>(id))
                .map(|user| user.as_encoded_bytes().to_vec())
                .filter(|user| !user.is_empty()),
            password: path("requirepass_file").map(Secret::File),
            tls: given("tls").is_some_and(|id| matches.get_flag(id)),
            cacert: path("cacert"),
            cert: path("client_cert"),
            key: path("client_key"),
            sni: given("sni").and_then(|id| matches.get_one::<String>(id)).cloned(),
            ..Self::default()
        };
        let Some(places) = given("endpoints").and_then(|id| matches.get_many::<String>(id)) else {
            return Ok(flags);
        };
        let places = places.cloned().collect::<Vec<_>>().join(",");
        // A login without a scheme is no endpoint either, and errors would quote it.
        if !places.contains("://") && !places.contains('@') {
            return Ok(Self { endpoints: places.split(',').map(str::to_owned).collect(), ..flags });
        }
        let url = Url::parse(&places).map_err(|error| {
            let is_typed = source == ValueSource::CommandLine;
            let place = if is_typed { "--endpoints" } else { "CORACLE_ENDPOINTS" };
            let text = format!("{place} is not a usable URL: {error}\n");
            clap::Error::raw(ErrorKind::ValueValidation, text)
        })?;
        Ok(Self::from(url).or(flags))
    }
}

impl From<Url> for Access {
    fn from(url: Url) -> Self {
        let Url { endpoints, is_tls, user, password, database } = url;
        let password = password.map(Secret::Given);
        Self { endpoints, is_url: true, database, user, password, tls: is_tls, ..Self::default() }
    }
}

impl FromArgMatches for Access {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let password = std::env::var_os(PASSWORD_VARIABLE).map(Password::new).map(Secret::Given);
        let environment = Self::from_source(matches, ValueSource::EnvVariable)?;
        Ok(Self::typed(matches)?.or(environment).or(Self { password, ..Self::default() }))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::typed(matches)?.or(self.clone());
        Ok(())
    }
}

impl Args for Access {
    fn augment_args(command: Command) -> Command {
        let flag = |id, long, variable, help: &'static str| {
            let flag = Arg::new(id).long(long).env(variable).help(help);
            flag.global(true).help_heading("Connection")
        };
        let file = |id, long, variable, help| {
            flag(id, long, variable, help).value_name("FILE").value_parser(value_parser!(PathBuf))
        };
        let endpoints = "Nodes, as HOST:PORT,HOST:PORT or as one URL: \
            redis[s]://[USER:PASSWORD@]HOST:PORT[,HOST:PORT] [default: 127.0.0.1:6379]";
        let password = "File that holds the password (or set CORACLE_REQUIREPASS)";
        let tls = "Use TLS; rediss:// and each of the flags below do so too";
        let cacert = "Trust the CAs in this file, and not those of the system";
        let sni = "Expect this name in the certificates of all nodes, and not their hosts";
        command.args([
            flag("endpoints", "endpoints", "CORACLE_ENDPOINTS", endpoints)
                .short('u')
                .visible_aliases(["url", "addr"])
                .value_name("NODES")
                .action(ArgAction::Append)
                .hide_env_values(true),
            flag("login_user", "user", "CORACLE_USER", "Log in as this user [default: default]")
                .value_name("NAME")
                .value_parser(value_parser!(OsString)),
            file("requirepass_file", "requirepass-file", "CORACLE_REQUIREPASS_FILE", password)
                .visible_alias("password-file"),
            flag("tls", "tls", "CORACLE_TLS", tls)
                .action(ArgAction::SetTrue)
                .value_parser(FalseyValueParser::new()),
            file("cacert", "cacert", "CORACLE_CACERT", cacert),
            file("client_cert", "cert", "CORACLE_CERT", "Show this client certificate"),
            file("client_key", "key", "CORACLE_KEY", "Its key, unless that is in the same file"),
            flag("sni", "sni", "CORACLE_SNI", sni).value_name("NAME"),
        ])
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(line: &str) -> Result<Access, clap::Error> {
        let command = Access::augment_args(Command::new("t").no_binary_name(true));
        Access::typed(&command.try_get_matches_from(line.split_whitespace())?)
    }

    #[test]
    fn endpoints_are_a_list_or_one_url() {
        assert_eq!(typed("").unwrap(), Access::default());
        let list = typed("--endpoints a:1,b:2 --addr c:3").unwrap();
        assert_eq!(list.endpoints, ["a:1", "b:2", "c:3"]);
        assert!(!list.wants_tls());
        // An unset variable in a script must not lead to the default.
        assert_eq!(typed("--endpoints=").unwrap().endpoints_or_default(), [""]);

        let url = typed("-u rediss://ada:a,b@a:1,b/2 --user bob --password-file f").unwrap();
        assert_eq!(url.endpoints, ["a:1", "b:6379"]);
        assert_eq!((url.user.as_deref(), url.database), (Some(&b"ada"[..]), Some(2)));
        assert_eq!(url.password, Some(Secret::Given(Password(b"a,b".to_vec()))));
        assert!(url.wants_tls());

        let rest = typed("--url redis://a --user bob --requirepass-file f").unwrap();
        assert_eq!(rest.user.as_deref(), Some(&b"bob"[..]));
        assert_eq!(rest.password, Some(Secret::File("f".into())));
    }

    #[test]
    fn any_flag_of_tls_turns_it_on() {
        for line in ["--tls", "--cacert f", "--cert f", "--key f", "-u redis://a --sni a"] {
            assert!(typed(line).unwrap().wants_tls(), "{line}");
        }
    }

    #[test]
    fn a_malformed_url_is_not_quoted() {
        for line in ["-u redis://ada:secret", "-u ada:secret@db:1", "-u a:1 -u redis://secret@b"] {
            let text = typed(line).unwrap_err().to_string();
            assert!(text.contains("not a usable URL") && !text.contains("secret"), "{text}");
        }
    }
}
