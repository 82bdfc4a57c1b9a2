//! `coracle cert`: makes a certificate authority (CA), and certificates for nodes and clients.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::{Args, Subcommand};
use coracle_setup::fatal::Fatal;
use coracle_tls::PEER_NAME;
use coracle_tls::issue::{Authority, Issued, Validity};

use crate::ctl::print;

/// The files of the CA begin with this.
const CA: &str = "ca";
const CA_DAYS: u16 = 3650;
/// The systems of Apple refuse the certificate of a server that is valid for longer than 825 days.
const DAYS: u16 = 730;

#[derive(Args, Debug)]
pub(crate) struct CertArgs {
    #[command(subcommand)]
    kind: Kind,
    /// Folder of the CA, and of the new files
    #[arg(long, global = true, value_name = "FOLDER", default_value = "certs")]
    dir: PathBuf,
    /// How long the certificate is valid [default: 3650 for a CA, otherwise 730]
    #[arg(long, global = true, value_parser = clap::value_parser!(u16).range(1..=36500))]
    days: Option<u16>,
}

#[derive(Subcommand, Debug)]
enum Kind {
    /// Make a certificate authority: ca.crt and ca.key
    Ca,
    /// Make the certificate of a node: NAME.crt and NAME.key
    Node {
        /// Every host name and IP address by which clients reach the node, also its `host`
        #[arg(required = true, value_name = "HOST", value_delimiter = ',')]
        hosts: Vec<String>,
        /// Name of the files [default: the first host]
        #[arg(long, value_parser = file_name)]
        name: Option<String>,
        /// The name by which nodes know each other, as in their setting tls.peer_name
        #[arg(long, value_name = "NAME", default_value = PEER_NAME)]
        peer_name: String,
    },
    /// Make the certificate of a client: NAME.crt and NAME.key
    Client {
        /// Name of the client and of the files
        #[arg(value_parser = file_name)]
        name: String,
    },
}

pub(crate) fn run(args: &CertArgs) -> Result<(), Fatal> {
    let dir = &args.dir;
    let (ca_file, _) = Issued::paths(dir, CA);
    let ca_file = ca_file.display();
    let text = match &args.kind {
        Kind::Ca => {
            let validity = Validity::days(args.days.unwrap_or(CA_DAYS));
            let created = DirBuilder::new().recursive(true).mode(0o755).create(dir);
            let fix = "name another folder with --dir";
            let what = format!("cannot create {}", dir.display());
            created.map_err(|error| Fatal::failed(what, error.to_string(), fix))?;
            let (_, key) = write(Authority::new(validity).own(), dir, CA, validity)?;
            format!(
                "Nodes and clients need only {ca_file}. Keep {key} away from them:\n\
                 whoever has it can make the certificate of a node.\n\
                 Next, for each node: coracle cert node HOST --dir {}\n",
                dir.display()
            )
        }
        Kind::Node { hosts, name, peer_name } => {
            let (ca, validity) = authority(args)?;
            let hosts: Vec<_> = hosts.iter().map(|host| host.trim()).collect();
            let issued = ca.node(&hosts, peer_name, validity);
            let issued = issued.map_err(|it| Fatal::usage("a name is wrong", it.cause, it.fix))?;
            let of_host = || hosts[0].replace('*', "any").replace(':', "-").replace(['[', ']'], "");
            let (cert, key) = write(&issued, dir, &name.clone().unwrap_or_else(of_host), validity)?;
            let peer_flag = match peer_name == PEER_NAME {
                true => String::new(),
                false => format!(" --tls-peer-name {peer_name}"),
            };
            format!(
                "Next, start the node with:\n  \
                 --tls-cert-file {cert} --tls-key-file {key} \\\n  \
                 --tls-ca-file {ca_file} --tls-clients required --tls-peers required{peer_flag}\n\
                 A cluster that already runs turns TLS on in steps: docs/operations/security.md\n"
            )
        }
        Kind::Client { name } => {
            let (ca, validity) = authority(args)?;
            let (cert, key) = write(&ca.client(name, validity), dir, name, validity)?;
            format!(
                "Next, connect with:\n  coracle cli --cacert {ca_file} --cert {cert} --key {key}\n"
            )
        }
    };
    print(&text);
    Ok(())
}

/// The CA in the folder, and the validity of a new certificate, which ends with the CA's at most.
fn authority(args: &CertArgs) -> Result<(Authority, Validity), Fatal> {
    const WHAT: &str = "cannot use the CA";
    let (cert, key) = Issued::paths(&args.dir, CA);
    if let Some(file) = [&cert, &key].into_iter().find(|it| matches!(it.try_exists(), Ok(false))) {
        let fix = "make one with `coracle cert ca`, or name its folder with --dir";
        return Err(Fatal::failed(WHAT, format!("there is no {}", file.display()), fix));
    }
    let ca = Authority::read(&cert, &key).map_err(|it| Fatal::failed(WHAT, it.cause, it.fix))?;
    if ca.expiry() <= SystemTime::now() {
        let cause = format!("{} has expired on {}", cert.display(), date(ca.expiry()));
        return Err(Fatal::failed(WHAT, cause, "make a new one with `coracle cert ca --dir NEW`"));
    }
    let wanted = Validity::days(args.days.unwrap_or(DAYS));
    let validity = Validity { until: wanted.until.min(ca.expiry()), ..wanted };
    Ok((ca, validity))
}

/// Writes a certificate and its key, and says so. Returns the names of the files.
fn write(
    issued: &Issued,
    dir: &Path,
    name: &str,
    validity: Validity,
) -> Result<(String, String), Fatal> {
    let (cert, key) = issued.write(dir, name).map_err(|error| {
        let fix = match error.kind() {
            io::ErrorKind::AlreadyExists => {
                "keys are never overwritten: move both files away, or choose another name or --dir"
            }
            _ => "name a folder that you may write with --dir",
        };
        Fatal::failed("nothing was written", error.to_string(), fix)
    })?;
    let (cert, key) = (cert.display().to_string(), key.display().to_string());
    print(&format!("wrote {cert} and {key}, valid until {}\n", date(validity.until)));
    Ok((cert, key))
}

fn date(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time.max(SystemTime::UNIX_EPOCH)).to_string()[..10].to_owned()
}

fn file_name(text: &str) -> Result<String, &'static str> {
    if text == "-" {
        return Err("a key is never written to standard output; write a name for the files");
    }
    let is_usable = !text.is_empty() && !text.contains(|it: char| it == '/' || it.is_control());
    is_usable.then(|| text.to_owned()).ok_or("write a name without slashes; --dir names the folder")
}
