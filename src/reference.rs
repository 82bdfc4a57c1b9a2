//! `coracle completions` and `coracle man`, which are generated from the command line's definition.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use coracle_setup::fatal::Fatal;
use coracle_setup::output;

#[derive(Args, Debug)]
pub(crate) struct CompletionsArgs {
    /// The shell that is to read the script
    shell: Shell,
}

#[derive(Args, Debug)]
pub(crate) struct ManArgs {
    /// The command whose page is printed, such as `ctl node add` [default: coracle itself]
    #[arg(value_name = "COMMAND")]
    words: Vec<String>,
    /// Write the pages of all commands into this folder instead
    #[arg(long, value_name = "FOLDER", conflicts_with = "words")]
    dir: Option<PathBuf>,
}

pub(crate) fn print_completions(args: &CompletionsArgs, mut root: Command) {
    let (name, mut script) = (root.get_name().to_owned(), Vec::new());
    // The generator panics if a write fails, as on a closed pipe.
    clap_complete::generate(args.shell, &mut root, name, &mut script);
    output::print(&script);
}

pub(crate) fn man(args: &ManArgs, root: Command) -> Result<(), Fatal> {
    let mut root = root.disable_help_subcommand(true);
    // Gives each command its full name, and the global flags of those above it.
    root.build();
    let Some(dir) = &args.dir else {
        output::print(&render(&page(find(&root, &args.words)?)));
        return Ok(());
    };
    fs::create_dir_all(dir).map_err(|error| unwritable(dir, &error))?;
    let count = write_pages(&root, dir)?;
    crate::ctl::print(&format!("wrote {count} pages to {}\n", dir.display()));
    Ok(())
}

fn find<'a>(root: &'a Command, words: &[String]) -> Result<&'a Command, Fatal> {
    words.iter().try_fold(root, |above, word| {
        above.find_subcommand(word).ok_or_else(|| {
            let name = above.get_bin_name().unwrap_or(above.get_name());
            let cause = format!("`{name}` has no command `{word}`");
            Fatal::usage("there is no such page", cause, format!("see `{name} --help`"))
        })
    })
}

/// Writes the page of `command`, and those of all commands below it. Returns their number.
fn write_pages(command: &Command, dir: &Path) -> Result<usize, Fatal> {
    let page = page(command);
    let path = dir.join(page.get_filename());
    fs::write(&path, render(&page)).map_err(|error| unwritable(&path, &error))?;
    let mut below = command.get_subcommands().filter(|it| !it.is_hide_set());
    below.try_fold(1, |count, it| Ok(count + write_pages(it, dir)?))
}

fn page(command: &Command) -> Man {
    Man::new(command.clone()).source(concat!("Coracle ", env!("CARGO_PKG_VERSION")))
}

fn render(page: &Man) -> Vec<u8> {
    let mut text = Vec::new();
    page.render(&mut text).expect("a vector takes all bytes");
    text
}

fn unwritable(path: &Path, error: &std::io::Error) -> Fatal {
    let what = format!("cannot write {}", path.display());
    Fatal::failed(what, error.to_string(), "name a folder that you may write to with --dir")
}
