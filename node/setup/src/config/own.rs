//! The settings that say which node this is: id, cluster, directory, CPUs and address.
//!
//! With a table of nodes they are all given. Without one each has a default, and a node that joins
//! takes those that are not set from its cluster.

use std::net::IpAddr;
use std::path::PathBuf;

use coracle_raft::NodeId;

use super::file::{File, FileNode};
use super::memory::default_maxmemory_bytes;
use super::sources::{Resolver, missing};
use super::{ByteSize, Config, Flags, Origin, addresses, in_range};
use crate::data_dir::Identity;
use crate::fatal::Fatal;

const CLUSTER_DEFAULT: &str = "coracle";
const DATA_DIR_DEFAULT: &str = "coracle-data";

/// The settings that a data directory fixes, and that directory.
pub(super) struct Own {
    pub(super) id: u32,
    pub(super) cluster: String,
    pub(super) data_dir: PathBuf,
    pub(super) cpus: Vec<u16>,
    pub(super) stored: Option<Identity>,
    pub(super) has_table: bool,
}

impl Own {
    pub(super) fn resolve(r: &mut Resolver<'_>, flags: &Flags, file: &File) -> Result<Self, Fatal> {
        let has_table = flags.nodes.is_some() || file.nodes.is_some();
        let dir = flags.data_dir.as_ref().or(file.data_dir.as_ref());
        let dir = dir.cloned().unwrap_or_else(|| DATA_DIR_DEFAULT.into());
        // What is wrong with the directory is reported when it is opened.
        let stored = Identity::read(&dir).ok().flatten();
        check_complete(flags, file, stored.as_ref().filter(|it| !it.has_no_table).map(|_| &dir))?;
        let kept = stored.as_ref().filter(|_| !has_table);

        let default = kept.map_or(1, |it| it.node);
        let id = r.pick("id", "id", flags.id, file.id, Some(default), u32::to_string)?;
        r.credit_directory(kept.is_some());
        let default = kept.map_or(CLUSTER_DEFAULT, |it| &it.cluster).to_owned();
        let (flag, in_file) = (flags.cluster.clone(), file.cluster.clone());
        let cluster = r.pick("cluster", "cluster", flag, in_file, Some(default), quoted)?;
        r.credit_directory(kept.is_some());
        let (flag, in_file) = (flags.data_dir.clone(), file.data_dir.clone());
        let show = |dir: &PathBuf| quoted(&dir.display().to_string());
        let data_dir = r.pick("data_dir", "data_dir", flag, in_file, Some(dir), show)?;
        let cpus = cpus(r, flags, file, has_table, kept.map(|it| it.cores))?;
        Ok(Self { id, cluster, data_dir, cpus, stored, has_table })
    }
}

/// Settings that were written for a table of nodes must not start a cluster of one with defaults.
/// `listed_dir` is the data directory if it was made with a table.
fn check_complete(flags: &Flags, file: &File, listed_dir: Option<&PathBuf>) -> Result<(), Fatal> {
    let given = [
        ("id", flags.id.is_some() || file.id.is_some()),
        ("cluster", flags.cluster.is_some() || file.cluster.is_some()),
        ("data_dir", flags.data_dir.is_some() || file.data_dir.is_some()),
        ("nodes", flags.nodes.is_some() || file.nodes.is_some()),
    ];
    let [(_, has_id), (_, has_name), (_, has_dir), (_, has_table)] = given;
    let has_port = flags.port.is_some() || file.port.is_some();
    let joins = flags.join.as_ref().or(file.join.as_ref()).is_some_and(|it| !it.is_empty());
    let cause = match listed_dir {
        _ if has_table => "a node with a table of `nodes` has no default for this".to_owned(),
        Some(dir) => format!("{} was made by a node with a table of `nodes`", dir.display()),
        None if (has_id || has_name) && !joins && !has_port => {
            "`id` and `cluster` go with a table of `nodes`, with `join`, or on a single node with \
             `port`"
                .to_owned()
        }
        // A file that was emptied or cut short must not lead to a new, empty directory.
        None if flags.config.is_some() && !has_dir => {
            return Err(missing(&["data_dir"], "it has no default with `--config`".to_owned()));
        }
        None => return Ok(()),
    };
    let keys: Vec<_> = given.iter().filter(|(_, is_set)| !is_set).map(|&(key, _)| key).collect();
    if keys.is_empty() { Ok(()) } else { Err(missing(&keys, cause)) }
}

/// The CPU of each core. `stored` is the number of cores of the data directory, if that applies.
fn cpus(
    r: &mut Resolver<'_>,
    flags: &Flags,
    file: &File,
    has_table: bool,
    stored: Option<u16>,
) -> Result<Vec<u16>, Fatal> {
    let (flag, in_file) = (flags.cores.clone().map(|list| list.0), file.cores.clone());
    let mut flag_count = flags.core_count;
    // Earlier versions ignore the variable, and the number of cores must not change by an upgrade.
    if has_table && (r.from_environment)("core_count") && flag_count.take().is_some() {
        let warning = "CORACLE_CORE_COUNT is ignored beside a table of `nodes`: use --core-count";
        r.warnings.push(warning.to_owned());
    }
    let count = flag_count.or(file.core_count);
    let default = match (flag.as_ref().or(in_file.as_ref()), count) {
        (Some(_), Some(_)) => {
            return Err(Fatal::usage(
                "`cores` and `core_count` are both set",
                "`cores` names the CPUs, and `core_count` leaves their choice to the node",
                "set only one of them",
            ));
        }
        (None, Some(count)) => {
            in_range("core_count", count, 1, 256)?;
            first_cpus(count)
        }
        (None, None) if !has_table => first_cpus(stored.unwrap_or(1)),
        _ => vec![0],
    };
    let is_stored = stored.is_some() && flag.is_none() && in_file.is_none();
    let cpus = r.pick("cores", "cores", flag, in_file, Some(default), |it| format!("{it:?}"))?;
    let (key, default) = ("core_count", u16::try_from(cpus.len()).unwrap_or(u16::MAX));
    r.pick(key, key, flag_count, file.core_count, Some(default), u16::to_string)?;
    r.credit_directory(is_stored);
    Ok(cpus)
}

/// The first `count` CPUs that this process may use. If there are fewer, cores share them: the
/// number of cores cannot follow the machine.
fn first_cpus(count: u16) -> Vec<u16> {
    // If the CPUs are unknown, the checks before the start say so.
    let usable = usable_cpus().ok().filter(|it| !it.is_empty()).unwrap_or_else(|| vec![0]);
    usable.into_iter().cycle().take(count.into()).collect()
}

/// The CPUs that this process may use, in ascending order.
pub(crate) fn usable_cpus() -> std::io::Result<Vec<u16>> {
    let allowed = rustix::thread::sched_getaffinity(None)?;
    let cpus = (0..rustix::thread::CpuSet::MAX_CPU).filter(|&cpu| allowed.is_set(cpu));
    Ok(cpus.filter_map(|cpu| u16::try_from(cpu).ok()).collect())
}

/// The address settings of one source. Ports are text, because only a node without a table reads
/// them.
#[derive(Clone, Debug)]
pub(super) struct Address {
    pub(super) host: Option<String>,
    pub(super) port: Option<String>,
    pub(super) core_port: Option<String>,
    pub(super) peer_port: Option<String>,
}

impl Address {
    /// The entry of a node that has no table of nodes.
    pub(super) fn resolve(
        r: &mut Resolver<'_>,
        [flags, file]: [Self; 2],
        id: u32,
        bind: &[IpAddr],
    ) -> Result<FileNode, Fatal> {
        let specific = bind.iter().filter(|ip| !ip.is_unspecified());
        let default = specific.min_by_key(|ip| ip.is_loopback()).map(IpAddr::to_string);
        if default.is_none() && flags.host.is_none() && file.host.is_none() {
            let cause =
                "`bind` does not say at which address clients and other nodes find this one";
            return Err(missing(&["host"], cause.to_owned()));
        }
        let host = r.pick("host", "host", flags.host, file.host, default, quoted)?;
        let mut pick = |key, flag, file, default: u16| {
            let text = r.pick(key, key, flag, file, Some(default.to_string()), String::clone)?;
            text.parse().map_err(|_| {
                let what = format!("`{key}` is {text:?}");
                Fatal::usage(what, "ports are 1 to 65535", "set it to the number of a port")
            })
        };
        let port = pick("port", flags.port, file.port, addresses::PORT_DEFAULT)?;
        let (cores, peers) = first_ports(port);
        let core_port = pick("core_port", flags.core_port, file.core_port, cores)?;
        let peer_port = pick("peer_port", flags.peer_port, file.peer_port, peers)?;
        Ok(FileNode { id, host, port, core_port, peer_port, role: None, zone: None })
    }

    /// Warns of these settings beside a table. They are no error: earlier versions ignore variables
    /// such as `CORACLE_PORT`, so scripts may have their own use for them.
    pub(super) fn warn_if_set(r: &mut Resolver<'_>, [flags, file]: [Self; 2]) {
        let given = [
            ("host", flags.host.or(file.host).is_some()),
            ("port", flags.port.or(file.port).is_some()),
            ("core_port", flags.core_port.or(file.core_port).is_some()),
            ("peer_port", flags.peer_port.or(file.peer_port).is_some()),
        ];
        for (key, _) in given.into_iter().filter(|&(_, is_set)| is_set) {
            r.warnings.push(format!("`{key}` is ignored: this node's entry in `nodes` applies"));
        }
    }
}

/// The first core port and the first peer port that follow from the plain port.
///
/// Its last two digits choose a range of 100 ports for each, below the ephemeral ports of Linux.
/// The ranges begin at 50, so that they leave round numbers to other programs.
const fn first_ports(port: u16) -> (u16, u16) {
    let offset = port % 100 * 100 + 50;
    (10_000 + offset, 20_000 + offset)
}

/// The admin port that follows from the plain port.
pub(super) fn admin_port_of(port: u16) -> u16 {
    port.checked_add(1000).unwrap_or_else(|| port - 1000)
}

/// The default of `script_threads`.
pub(super) fn script_threads_of(cores: usize) -> u32 {
    cores.clamp(2, 256) as u32
}

fn quoted(text: &String) -> String {
    format!("{text:?}")
}

impl Config {
    /// Whether the settings have a table of nodes.
    pub const fn has_table(&self) -> bool {
        self.listed.has_table
    }

    /// Whether a flag, a variable or the file gives this setting.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.origin(key).is_some_and(|it| !matches!(it, Origin::Default | Origin::Directory))
    }

    /// Whether the number of cores is given in either way.
    pub(crate) fn has_set_cores(&self) -> bool {
        self.is_set("cores") || self.is_set("core_count")
    }

    /// Gives a node without a table another id.
    pub(crate) fn renumber(&mut self, id: u32) -> Result<(), Fatal> {
        self.id = NodeId::new(id);
        self.listed.nodes.iter_mut().for_each(|own| own.id = self.id);
        self.listed.roles.iter_mut().for_each(|own| own.0 = self.id);
        self.map = self.listed.first_map(self.map.bucket_count(), self.map.group_count())?;
        Ok(())
    }

    /// Takes the name and the number of cores of a cluster where they are not set, and the defaults
    /// that follow from them.
    pub(crate) fn adopt(&mut self, cluster: String, cores: u16) -> Result<(), Fatal> {
        if !self.is_set("cluster") {
            self.cluster = cluster;
        }
        if self.has_set_cores() {
            return Ok(());
        }
        (self.cores, self.listed.cores) = (first_cpus(cores), cores);
        self.map = self.listed.first_map(self.map.bucket_count(), self.map.group_count())?;
        if !self.is_set("script_threads") {
            self.scripts.threads = script_threads_of(cores.into());
        }
        let cache = self.is_set("value_cache").then_some(ByteSize(self.value_cache_bytes));
        if !self.is_set("maxmemory") {
            let prefault = Some(ByteSize(self.prefault_bytes));
            self.maxmemory_bytes = maxmemory_of(cores.into(), cache, prefault).0;
        }
        self.value_cache_bytes = cache.map_or(self.maxmemory_bytes / 4, |it| it.0);
        self.validate()
    }

    fn origin(&self, key: &str) -> Option<Origin> {
        self.settings.iter().find(|setting| setting.key == key).map(|setting| setting.origin)
    }
}

/// The default of `maxmemory`, with the settings that it must have room for.
pub(super) fn maxmemory_of(
    cores: usize,
    value_cache: Option<ByteSize>,
    prefault: Option<ByteSize>,
) -> ByteSize {
    let cache = value_cache.map_or(0, |it| it.0.saturating_mul(2));
    let needed = cache.max(prefault.map_or(0, |it| it.0));
    ByteSize(default_maxmemory_bytes(1, cores as u64, needed))
}
