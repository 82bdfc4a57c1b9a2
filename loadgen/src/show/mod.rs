//! Presentation of one run or two, in the terminal or as a web page.
//!
//! In: a [`Run`], made from a report or read from a file of `--json`. Out: text of at most 80
//! columns, or HTML that needs nothing else. Both start with the same conclusion.
//!
//! Not here: measuring (`meter`), and what programs read (`report`, `hgrm`).

mod chart;
mod comparison;
mod conclusion;
mod page;
mod plot;
mod run;
mod saved;
mod terminal;

pub(crate) use comparison::Comparison;
pub(crate) use page::{comparison_page, run_page};
pub(crate) use run::Run;
pub(crate) use saved::read;
