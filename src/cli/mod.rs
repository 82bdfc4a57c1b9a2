//! `coracle cli`: one command, a prompt, or commands from a pipe.
//!
//! Results go to stdout, errors to stderr. A value prints as it is, `OK` as `ok`, a missing key
//! as an empty line; on a terminal as `(nil)`, lists are numbered, and control characters are
//! escaped.

mod connection;
pub(crate) mod help;
mod hints;
mod prompt;
mod replies;
pub(crate) mod style;
pub(crate) mod words;

use std::cell::LazyCell;
use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::ffi::OsStringExt;
use std::process::ExitCode;

use clap::{ArgAction, Args};
use coracle_dial::{
    Access, Client, ClientError, Resend, endpoint, split_endpoint, without_passwords,
};
use coracle_engine::Reply;
use coracle_engine::command::{CommandId, SPECS, lookup};

use crate::interrupt::{Wait, catch_ctrl_c};
use coracle_dial::error_kind::ErrorKind;
use coracle_setup::fatal::{Exit, Fatal};
use coracle_setup::output::print;

pub(crate) use prompt::{Label, Mood, News, Shell, prompt};

/// Flags of `coracle cli`.
#[derive(Args, Debug)]
#[command(disable_help_flag = true)]
pub(crate) struct CliArgs {
    /// Host to connect to; wins over --endpoints
    #[arg(short = 'h', long, value_name = "HOST")]
    host: Option<String>,
    /// Port to connect to; wins over --endpoints
    #[arg(short, long, value_name = "PORT")]
    port: Option<u16>,
    /// Database to select, on a plain port [default: that of a URL, or 0]
    #[arg(short = 'n', long, value_name = "NUMBER")]
    database: Option<u32>,
    /// Accepted for the habit of redis-cli: redirects are always followed
    #[arg(short = 'c', long)]
    cluster: bool,
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    /// Command and arguments; without them a prompt
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    #[command(flatten)]
    access: Access,
    #[command(flatten)]
    connection: connection::ConnectionFlags,
}

impl CliArgs {
    fn endpoints(&self) -> Vec<String> {
        let endpoints = self.access.endpoints_or_default();
        if self.host.is_none() && self.port.is_none() {
            return endpoints;
        }
        // The login of a URL must not go to this machine just because another port is named.
        let of_url = split_endpoint(&endpoints[0]).filter(|_| self.access.is_url);
        let (host, port) = of_url.unwrap_or(("127.0.0.1", 6379));
        vec![endpoint(self.host.as_deref().unwrap_or(host), self.port.unwrap_or(port))]
    }
}

/// Runs `coracle cli`.
pub(crate) fn run(args: CliArgs) -> Result<ExitCode, Fatal> {
    if let Some(flag) =
        args.command.first().filter(|word| word.as_encoded_bytes()[..].starts_with(b"-"))
    {
        let flag = without_passwords(&flag.to_string_lossy(), &[flag]);
        return Err(Fatal::usage(
            format!("there is no flag {flag}"),
            "no command begins with a hyphen",
            connection::advice(&flag),
        ));
    }
    // As a command or a host it would be sent or shown, with its password.
    let first = args.command.first().map(|word| word.to_string_lossy());
    if first.as_deref().into_iter().chain(args.host.as_deref()).any(|word| word.contains("://")) {
        return Err(Fatal::usage("a URL is neither a command nor a host", "", "put -u before it"));
    }
    let mut client = args.connection.client(args.endpoints(), &args.access)?;
    client.set_database(args.database.or(args.access.database).unwrap_or(0));
    client.connect().map_err(|error| unreachable(&error))?;
    if !args.command.is_empty() {
        let words: Vec<_> = args.command.into_iter().map(OsString::into_vec).collect();
        return match execute(&mut client, &words) {
            Ok(Ok(text)) => {
                print(&text);
                Ok(ExitCode::SUCCESS)
            }
            Ok(Err(error)) => {
                Failure::of_reply(error).explain(&words, &client.names());
                Ok(Exit::Failed.into())
            }
            Err(error) => Err(unreachable(&error)),
        };
    }
    catch_ctrl_c()?;
    prompt(&mut client)
}

fn unreachable(error: &ClientError) -> Fatal {
    match error {
        ClientError::Unreachable(text) => Fatal::new(
            Exit::Unreachable,
            "cannot connect to any node",
            text.clone(),
            "start a node or `coracle demo`, or name one with -h and -p, or set CORACLE_ENDPOINTS",
        ),
        ClientError::Refused { text, fix } => {
            Fatal::failed("cannot connect", text.clone(), fix.clone())
        }
        lost => Fatal::failed("the command was sent, but not answered", lost.to_string(), ""),
    }
}

/// The failure of a command, with the text for the user.
pub(crate) enum Failure {
    /// A node has refused the command or the client.
    Refused(String),
    /// The command has reached no leader, and was not executed.
    Unavailable(String),
    /// The command may have been executed, or may be later.
    Uncertain(String),
}

impl Failure {
    fn of_reply(text: String) -> Self {
        match ErrorKind::of(&text) {
            kind if kind.is_retryable() => Self::Unavailable(text),
            ErrorKind::Uncertain => Self::Uncertain(text),
            _ => Self::Refused(text),
        }
    }

    /// Prints the error, and advice if there is any. `names` are the commands that could have been
    /// meant.
    pub(crate) fn explain(&self, words: &[Vec<u8>], names: &[String]) {
        let (Self::Refused(text) | Self::Unavailable(text) | Self::Uncertain(text)) = self;
        // At a terminal the user sees the arguments, which an unknown command's error repeats.
        let repeats = ErrorKind::of(text) == ErrorKind::UnknownCommand;
        let short = text.split_once(", with args beginning");
        let short = short.filter(|_| repeats && io::stderr().is_terminal());
        style::complain(short.map_or(text, |(short, _)| short));
        if let Some(hint) = hints::hint(text, words, names) {
            style::say(&format!("hint: {hint}"));
        }
    }
}

/// Executes a command, and prints its result.
pub(crate) fn send(client: &mut Client, words: &[Vec<u8>]) -> Result<(), Failure> {
    let answer = execute(client, words).map_err(|error| match error {
        ClientError::Lost(_) => Failure::Uncertain(error.to_string()),
        ClientError::Unreachable(_) => Failure::Unavailable(error.to_string()),
        _ => Failure::Refused(error.to_string()),
    })?;
    print(&answer.map_err(Failure::of_reply)?);
    Ok(())
}

/// What a command prints: text for stdout, or an error for stderr.
type Answer = Result<Vec<u8>, String>;

fn execute(client: &mut Client, words: &[Vec<u8>]) -> Result<Answer, ClientError> {
    let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    // Only a blocking command begins a wait. During any other, Ctrl-C ends the process.
    let wait = LazyCell::new(Wait::begin);
    let reply = client.call_while(&args, Resend::of_command(&args), &|| wait.goes_on())?;
    drop(wait);
    Ok(match further_replies(&args, &reply) {
        0 => format(&args, reply),
        count => listen(client, &args, reply, count).map(|()| Vec::new()),
    })
}

fn format(args: &[&[u8]], reply: Reply) -> Result<Vec<u8>, String> {
    match io::stdout().is_terminal() {
        true => replies::for_terminal(args, reply),
        false => replies::for_pipe(args, reply),
    }
}

/// How many replies follow the first one of a command: no end of them after a subscription, or
/// after `MONITOR`.
fn further_replies(args: &[&[u8]], first: &Reply) -> usize {
    use CommandId::{PSubscribe, PUnsubscribe, SSubscribe, SUnsubscribe, Subscribe, Unsubscribe};
    match (lookup(args[0]).map(|spec| spec.id), first) {
        (Some(Subscribe | PSubscribe | SSubscribe), Reply::Array(_)) => usize::MAX,
        (_, Reply::Status("OK")) if args[0].eq_ignore_ascii_case(b"monitor") => usize::MAX,
        (Some(Unsubscribe | PUnsubscribe | SUnsubscribe), Reply::Array(_)) => {
            args.len().saturating_sub(2)
        }
        _ => 0,
    }
}

/// Prints `first` and `count` more replies as they come, until Ctrl-C or the end of stdout.
fn listen(client: &mut Client, args: &[&[u8]], first: Reply, count: usize) -> Result<(), String> {
    let wait = Wait::begin();
    let show = |reply| format(args, reply).is_ok_and(|text| print(&text));
    show(first);
    if count == usize::MAX && io::stderr().is_terminal() {
        style::say("Waiting for messages; Ctrl-C ends the subscription.");
    }
    client.listen(&|| wait.goes_on(), count, show).map_err(|error| {
        let why = error.into_cause();
        format!("the subscription at {why} has ended, and messages may be missed; subscribe again")
    })
}

/// What a prompt shows of the selected database: `[1]`, and nothing for database 0.
pub(crate) fn database_mark(client: &Client) -> String {
    match client.database() {
        0 => String::new(),
        database => format!("[{database}]"),
    }
}

impl Shell for Client {
    fn label(&self) -> Label {
        Label::from(&*format!("{}{}", self.endpoint(), database_mark(self)))
    }

    fn names(&self) -> Vec<String> {
        SPECS.iter().map(|spec| spec.name.to_owned()).collect()
    }

    fn execute(&mut self, words: &[Vec<u8>]) -> bool {
        if !words[0].eq_ignore_ascii_case(b"help") {
            return send(self, words).map_err(|it| it.explain(words, &self.names())).is_ok();
        }
        let text = match words.get(1) {
            None => help::first(&help::FIRST),
            Some(word) if word.eq_ignore_ascii_case(b"all") => help::all(),
            Some(name) => help::one(name, &self.names()),
        };
        print(text.as_bytes());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Host and port win over the list; the defaults are those of redis-cli.
    #[test]
    fn endpoints_are_chosen_like_redis_cli() {
        use clap::FromArgMatches;
        let endpoints = |line: &str| {
            let command = CliArgs::augment_args(clap::Command::new("t").no_binary_name(true));
            let matches = command.try_get_matches_from(line.split_whitespace()).expect(line);
            let args = CliArgs::from_arg_matches(&matches).expect(line);
            (args.endpoints(), args.command.len())
        };
        let one = |text: &str| vec![text.to_owned()];
        assert_eq!(endpoints("-p 7001"), (one("127.0.0.1:7001"), 0));
        assert_eq!(endpoints("-h db -c set k -v"), (one("db:6379"), 3));
        assert_eq!(endpoints("-h ::1"), (one("[::1]:6379"), 0));
        assert_eq!(endpoints("-u redis://db:1 -p 2"), (one("db:2"), 0));
        assert_eq!(endpoints("--endpoints db:1 -p 2"), (one("127.0.0.1:2"), 0));
        assert_eq!(endpoints("--endpoints a:1,b:2 get -p").0, ["a:1", "b:2"]);
    }
}
