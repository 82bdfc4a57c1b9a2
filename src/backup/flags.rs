//! The flags that all commands on backups and dumps have.

use std::path::PathBuf;

use clap::Args;
use coracle_backup::Cluster;
use coracle_setup::fatal::Fatal;

use crate::ctl::Format;

/// Where the cluster is, and the form of the output.
#[derive(Args, Debug)]
pub(super) struct Common {
    /// Nodes of the cluster; with several, the command outlives the failure of one
    #[arg(long, global = true, visible_alias = "addr", env = "CORACLE_ENDPOINTS")]
    #[arg(value_delimiter = ',', value_name = "HOST:PORT", default_value = "127.0.0.1:6379")]
    endpoints: Vec<String>,
    /// File that holds the password (or set CORACLE_REQUIREPASS)
    #[arg(long, global = true, env = "CORACLE_REQUIREPASS_FILE", value_name = "FILE")]
    requirepass_file: Option<PathBuf>,
    /// Form of the output [default: text]
    #[arg(short, long, global = true, ignore_case = true, value_name = "FORMAT")]
    output: Option<Format>,
}

impl Common {
    pub(super) fn cluster(&self) -> Result<Cluster, Fatal> {
        let password = crate::client::password(self.requirepass_file.as_deref())?;
        Ok(Cluster::new(self.endpoints.clone(), password))
    }

    /// Prints a result on stdout, in the chosen form.
    pub(super) fn print(&self, text: &str, json: &serde_json::Value) {
        match self.output {
            Some(Format::Json) => crate::ctl::print(&format!("{json}\n")),
            _ => crate::ctl::print(text),
        };
    }
}
