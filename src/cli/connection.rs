//! The connection flags of `redis-cli` that only `coracle cli` has.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::TypedValueParser as _;
use coracle_dial::{Access, Client, Dialer, FileError, Password, Secret, Timeouts};
use coracle_setup::fatal::Fatal;
use coracle_tls::Authorities;

use super::style::say;

/// What a timeout of 0 stands for, and the longest one.
const TIMEOUT_MAX: Duration = Duration::from_hours(24);

#[derive(Args, Debug)]
#[command(next_help_heading = "Connection")]
pub(super) struct ConnectionFlags {
    /// The password, which `ps` shows for a moment (or set REDISCLI_AUTH)
    #[arg(short = 'a', long, value_name = "PASSWORD", allow_hyphen_values = true)]
    #[arg(value_parser = clap::builder::OsStringValueParser::new().map(Password::new))]
    pass: Option<Password>,
    /// Do not warn of a password on the command line
    #[arg(long)]
    no_auth_warning: bool,
    /// Read the password from the terminal, or from the first line of stdin
    #[arg(long)]
    askpass: bool,
    /// Seconds in which a node must accept the connection; 0: no limit [default: 3]
    #[arg(short = 't', value_name = "SECONDS", value_parser = seconds)]
    connect_timeout: Option<Duration>,
    /// Use TLS, and trust the CAs in this folder in place of all others
    #[arg(long, value_name = "DIR")]
    cacertdir: Option<PathBuf>,
    /// Accepted like -4, -6 and -e: it always speaks RESP2, tries all addresses, and fails on
    /// errors
    #[arg(short = '2', short_aliases = ['4', '6', 'e'], action = clap::ArgAction::Count)]
    habits: u8,
}

impl ConnectionFlags {
    pub(super) fn client(&self, endpoints: Vec<String>, access: &Access) -> Result<Client, Fatal> {
        if self.pass.is_some() && !self.no_auth_warning && io::stderr().is_terminal() {
            say("warning: other users of this machine can briefly see a password in a flag");
        }
        let typed = if self.askpass { Some(ask()?) } else { self.pass.clone() };
        let of_redis = std::env::var_os("REDISCLI_AUTH").filter(|it| !it.is_empty());
        let of_redis = of_redis.map(Password::new).map(Secret::Given);
        let password = typed.map(Secret::Given).or(access.password.clone()).or(of_redis);
        let access = Access { password, ..access.clone() };
        let mut dialer = Dialer::new(&access)?.for_prompt().for_operator();
        if let Some(folder) = &self.cacertdir {
            let authorities = Authorities::read_folder(folder).map_err(FileError::from)?;
            dialer = dialer.trusting(&authorities, &access)?;
        }
        let usual = Timeouts::default();
        let connect = self.connect_timeout.unwrap_or(usual.connect);
        Ok(Client::new(endpoints, dialer).with_timeouts(Timeouts { connect, ..usual }))
    }
}

/// What to write in place of a flag that does not exist.
pub(super) fn advice(flag: &str) -> &'static str {
    match flag {
        "-s" => "nodes have no Unix socket for clients; connect with -h and -p",
        "--insecure" => {
            "certificates are always verified; name the CA with --cacert, and see --sni"
        }
        "-3" => "leave it out: `coracle cli` speaks RESP2",
        _ => "`coracle cli --help` lists the flags; a password comes from -a or --requirepass-file",
    }
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let time = text.parse().ok().and_then(|it| Duration::try_from_secs_f64(it).ok());
    let time = time.ok_or("write a number of seconds, such as 0.5")?;
    Ok(if time.is_zero() { TIMEOUT_MAX } else { time.min(TIMEOUT_MAX) })
}

fn ask() -> Result<Password, Fatal> {
    let terminal = console::Term::stderr();
    let line = match io::stdin().is_terminal() && terminal.is_term() {
        true => terminal.write_str("Password: ").and_then(|()| terminal.read_secure_line()),
        false => io::stdin().lines().next().unwrap_or(Err(io::ErrorKind::UnexpectedEof.into())),
    };
    line.map(|line| Password::new(OsString::from(line)))
        .map_err(|error| Fatal::usage("cannot read the password", error.to_string(), ""))
}
