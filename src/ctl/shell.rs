//! The commands of `coracle ctl` at a prompt.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};
use coracle_dial::Access;
use coracle_setup::fatal::Fatal;

use super::{CtlArgs, Remote, execute, with_lower_case};
use crate::cli::{Label, Shell, prompt, style};
use crate::interrupt::catch_ctrl_c;

/// The defaults that apply to each line of the prompt.
pub(crate) struct CtlShell {
    pub(crate) remote: Remote,
    pub(crate) json: bool,
}

impl CtlShell {
    pub(super) fn run(mut self) -> Result<ExitCode, Fatal> {
        catch_ctrl_c()?;
        prompt(&mut self)
    }

    fn parse_and_execute(&mut self, words: Vec<OsString>) -> Result<ExitCode, clap::Error> {
        let grammar = CtlArgs::command().no_binary_name(true).subcommand_required(true);
        let matches = grammar.about(None).try_get_matches_from(with_lower_case(words))?;
        let args = CtlArgs::from_arg_matches(&matches)?;
        let json = args.wants_json() || (self.json && args.output.is_none());
        let typed = Access::typed(&matches)?;
        let mut own = (typed != Access::default()).then(|| self.remote.with(typed));
        let command = args.command.expect("the grammar requires one");
        let result = execute(command, own.as_mut().unwrap_or(&mut self.remote), json);
        Ok(result.unwrap_or_else(|fatal| style::report(&fatal)))
    }
}

impl Shell for CtlShell {
    fn label(&self) -> Label {
        Label::from("ctl")
    }

    fn names(&self) -> Vec<String> {
        CtlArgs::command().get_subcommands().map(|command| command.get_name().to_owned()).collect()
    }

    fn execute(&mut self, words: &[Vec<u8>]) -> bool {
        let words: Vec<_> = words.iter().cloned().map(OsString::from_vec).collect();
        match self.parse_and_execute(words.clone()) {
            Ok(status) => status == ExitCode::SUCCESS,
            // Help comes as an error too.
            Err(error) => style::print_usage(&error, &words),
        }
    }
}
