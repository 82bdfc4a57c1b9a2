//! Merges the sources of the settings: flags, variables, the file, and the data directory.
//!
//! The first of these that has a value wins. The functions here are the exceptions to that rule.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::Ipv4Addr;
use std::path::Path;

use super::core_count::{CoreCount, Room, granted_cpus};
use super::memory::CORE_BYTES_MIN;
use super::table::{Given, Values, row};
use super::{ByteSize, Flags, Origin, Setting, defaults, patterns};
use crate::data_dir::{Identity, is_used};
use crate::fatal::Fatal;

/// The given values with their origins.
#[derive(Debug, Default)]
pub(super) struct Sources {
    pub(super) given: Given,
    /// By the name of the row.
    origins: BTreeMap<&'static str, Origin>,
    /// The identity in the data directory, if that has been used before.
    pub(super) stored: Option<Identity>,
    pub(super) warnings: Vec<String>,
    pub(super) has_auto_cores: bool,
}

impl Sources {
    /// Merges all sources, and checks what can be checked without the defaults.
    pub(super) fn merge(
        flags: Flags,
        mut file: Given,
        from_environment: &dyn Fn(&str) -> bool,
    ) -> Result<Self, Fatal> {
        let Flags { config, given: mut flags, is_implied, .. } = flags;
        let mut sources = Self::default();
        let has_table = flags.nodes.is_some() || file.nodes.is_some();
        // Earlier versions ignore the variable, and an upgrade must not change the number of cores.
        if has_table && from_environment("core_count") && flags.core_count.take().is_some() {
            let warning =
                "CORACLE_CORE_COUNT is ignored beside a table of `nodes`: use --core-count";
            sources.warnings.push(warning.to_owned());
        }
        sources.warn_of_shards(&flags, &file, from_environment("shards"));
        // Both names of a count have the origin of the name that was used.
        let buckets = if flags.bucket_count.is_some() { "bucket_count" } else { "shards" };
        let shards = if flags.shard_count.is_some() { "shard_count" } else { "groups" };
        let from_environment = |name: &str| match name {
            "bucket_count" | "shards" => from_environment(buckets),
            "shard_count" | "groups" => from_environment(shards),
            _ => from_environment(name),
        };
        for source in [&mut flags, &mut file] {
            equate(("bucket_count", &mut source.bucket_count), ("shards", &mut source.shards))?;
            equate(("shard_count", &mut source.shard_count), ("groups", &mut source.groups))?;
        }
        sources.add_flags(flags, &from_environment);
        sources.add(file, Origin::File);
        // In Redis 0 is the default too.
        if sources.given.maxmemory.take_if(|size| *size == ByteSize(0)).is_some() {
            sources.origins.remove("maxmemory");
        }
        if let Some(list) = &mut sources.given.redeliver {
            *list = patterns::parse(list);
            sources.warnings.extend(list.iter().filter_map(|it| patterns::warning(it)));
        }
        if let Some(list) = &mut sources.given.sentinel_names {
            *list = patterns::names(list);
        }
        sources.add_own_entry();
        sources.add_image_defaults(is_implied);

        let dir = sources.given.data_dir.clone().unwrap_or_else(|| defaults::DATA_DIR.into());
        // What is wrong with the directory is reported when it is opened.
        sources.stored = Identity::read(&dir).ok().flatten();
        sources.check_complete(&dir, config.is_some())?;
        if sources.is_set("cores") && sources.is_set("core_count") {
            return Err(Fatal::usage(
                "`cores` and `core_count` are both set",
                "`cores` names the CPUs, and `core_count` leaves their choice to the node",
                "set only one of them",
            ));
        }
        sources.has_auto_cores =
            sources.given.core_count.take_if(|it| *it == CoreCount::Auto).is_some();
        sources.given.check_ranges()?;
        if sources.has_auto_cores {
            sources.choose_cores();
        }
        sources.add_directory();
        Ok(sources)
    }

    /// Adds the flags, among which clap has put the variables.
    pub(super) fn add_flags(&mut self, flags: Given, from_environment: &dyn Fn(&str) -> bool) {
        for name in self.given.fill_from(flags) {
            let origin = if from_environment(name) { Origin::Environment } else { Origin::Flag };
            self.origins.insert(name, origin);
        }
    }

    /// Adds a source over which all earlier ones win.
    pub(super) fn add(&mut self, source: Given, origin: Origin) {
        self.origins.extend(self.given.fill_from(source).into_iter().map(|name| (name, origin)));
    }

    pub(super) fn origin(&self, name: &str) -> Origin {
        self.origins.get(name).copied().unwrap_or(Origin::Default)
    }

    /// Whether a flag, a variable or the file gives the setting.
    pub(super) fn is_set(&self, name: &str) -> bool {
        !matches!(self.origin(name), Origin::Default | Origin::Directory)
    }

    /// Every row with its value and its origin.
    pub(super) fn list(&self, values: &Values) -> Vec<Setting> {
        let shown = values.shown();
        shown
            .map(|(row, value)| Setting { key: &row.key, value, origin: self.origin(row.name) })
            .collect()
    }

    /// Makes a number of `auto`. A data directory keeps its own, whatever the machine has now.
    fn choose_cores(&mut self) {
        // The default for more cores may exceed the machine.
        let of_one = Values::new(&self.given);
        let (memory_bytes, disk_bytes) = (of_one.maxmemory.0, of_one.maxdisk.0);
        let room = Room {
            cpus: granted_cpus().unwrap_or(1),
            memory_bytes,
            shards: of_one.shard_count,
            segments: disk_bytes.checked_div(of_one.wal_segment_size.0).filter(|_| disk_bytes > 0),
        };
        let cores = self.stored.as_ref().map_or_else(|| room.cores(), |stored| stored.cores);
        self.given.core_count = Some(CoreCount::Number(cores));
        let maxmemory = Some(ByteSize(memory_bytes.max(u64::from(cores) * CORE_BYTES_MIN)));
        self.add(Given { maxmemory, ..Given::default() }, Origin::Default);
    }

    /// Takes the role and the zone from this node's entry in the table of nodes.
    fn add_own_entry(&mut self) {
        let mut nodes = self.given.nodes.iter().flatten();
        if let Some(own) = nodes.find(|node| Some(node.id) == self.given.id).cloned() {
            self.add(Given { role: own.role, zone: own.zone, ..Given::default() }, Origin::File);
        }
    }

    /// Adds the defaults of the image. As its variables, they would win over a user's file.
    fn add_image_defaults(&mut self, is_implied: bool) {
        let Some(volume) = self.given.volume.clone().filter(|_| !self.is_set("nodes")) else {
            return;
        };
        // Commands for earlier images have `node` and a directory, and must open no new address.
        let may_open =
            is_implied || !(self.is_set("data_dir") || is_used(defaults::DATA_DIR.as_ref()));
        if !may_open && !self.is_set("bind") {
            let warning = "the node listens on 127.0.0.1, which no published port of a container \
                           reaches; set CORACLE_BIND=0.0.0.0";
            self.warnings.push(warning.to_owned());
        }
        // A container's address and name change, so those who join others must be told a lasting
        // one.
        let needs_host =
            !self.is_set("join") && self.given.bind.as_deref().and_then(defaults::host).is_none();
        // Data that an earlier image has left must not give way to an empty directory.
        let places = [volume.join("node"), defaults::DATA_DIR.into(), volume.clone()];
        let used = places.into_iter().find(|it| is_used(it));
        let source = Given {
            // A folder of its own, because any user may make one and keep it private.
            data_dir: Some(used.unwrap_or_else(|| volume.join("node"))),
            bind: may_open.then(|| vec![Ipv4Addr::UNSPECIFIED.into()]),
            host: needs_host.then(|| Ipv4Addr::LOCALHOST.to_string()),
            ..Given::default()
        };
        self.add(source, Origin::Default);
    }

    /// Takes what the data directory was made with. A node with a table takes only the counts of
    /// buckets and shards.
    fn add_directory(&mut self) {
        let Some(stored) = &self.stored else { return };
        let mut source = Given {
            bucket_count: Some(stored.shards),
            shards: Some(stored.shards),
            shard_count: Some(stored.groups),
            groups: Some(stored.groups),
            ..Given::default()
        };
        if !self.is_set("nodes") {
            source.id = Some(stored.node);
            source.cluster = Some(stored.cluster.clone());
            source.core_count = (!self.is_set("cores")).then_some(CoreCount::Number(stored.cores));
            if !stored.has_spread_ports {
                let plain = self.given.port.as_ref().and_then(|it| it.number());
                let first = |base| defaults::port_block(base, plain.unwrap_or(defaults::PORT));
                source.core_port = Some(first(defaults::CORE_PORTS).into());
                source.peer_port = Some(first(defaults::PEER_PORTS).into());
            }
        }
        self.add(source, Origin::Directory);
    }

    /// Settings that were written for a table of nodes must not start a cluster of one with
    /// defaults.
    fn check_complete(&self, dir: &Path, has_file: bool) -> Result<(), Fatal> {
        let joins = self.given.join.as_ref().is_some_and(|nodes| !nodes.is_empty());
        let is_named = self.is_set("id") || self.is_set("cluster");
        let cause = if self.is_set("nodes") {
            "a node with a table of `nodes` has no default for this".to_owned()
        } else if self.stored.as_ref().is_some_and(|stored| !stored.has_no_table) {
            format!("{} was made by a node with a table of `nodes`", dir.display())
        } else if is_named && !joins && !self.is_set("port") {
            "`id` and `cluster` go with a table of `nodes`, with `join`, or on a single node with \
             `port`"
                .to_owned()
        } else if has_file && !self.is_set("data_dir") {
            // A file that was emptied or cut short must not lead to a new, empty directory.
            return Err(missing(&["data_dir"], "it has no default with `--config`"));
        } else {
            return Ok(());
        };
        let mut names = vec!["id", "cluster", "data_dir", "nodes"];
        names.retain(|name| !self.is_set(name));
        if names.is_empty() { Ok(()) } else { Err(missing(&names, &cause)) }
    }

    /// Warns that `shards` does not mean what it says, once for each source that has it.
    fn warn_of_shards(&mut self, flags: &Given, file: &Given, is_variable: bool) {
        let as_flag = match is_variable {
            true => ["CORACLE_SHARDS", "CORACLE_BUCKET_COUNT", "CORACLE_SHARD_COUNT"],
            false => ["--shards", "--bucket-count", "--shard-count"],
        };
        let in_file = ["`shards`", "`bucket_count`", "`shard_count`"];
        let spellings = [flags.shards.map(|_| as_flag), file.shards.map(|_| in_file)];
        for [old, buckets, shards] in spellings.into_iter().flatten() {
            self.warnings.push(format!(
                "{old} sets the number of buckets, not of shards; write {buckets} for buckets, or \
                 {shards} for shards"
            ));
        }
    }
}

/// Gives the new and the old name of a setting the same value, or refuses two different ones.
fn equate<T: Copy + PartialEq + Display>(
    (new_name, new): (&str, &mut Option<T>),
    (old_name, old): (&str, &mut Option<T>),
) -> Result<(), Fatal> {
    if let Some((one, other)) = new.zip(*old).filter(|(one, other)| one != other) {
        return Err(Fatal::usage(
            format!("`{new_name}` is {one}, but `{old_name}` is {other}"),
            "they are two names of the same setting",
            format!("set only `{new_name}`"),
        ));
    }
    *new = new.or(*old);
    *old = *new;
    Ok(())
}

/// The error for settings that are needed and not set.
pub(super) fn missing(names: &[&str], cause: &str) -> Fatal {
    let list = |spell: fn(&str) -> String| {
        let mut words: Vec<_> = names.iter().map(|name| spell(name)).collect();
        let last = words.pop().unwrap_or_default();
        if words.is_empty() { last } else { format!("{} and {last}", words.join(", ")) }
    };
    let keys = list(|name| format!("`{}`", row(name).key));
    let flags = list(|name| format!("--{}", name.replace("nodes", "node").replace('_', "-")));
    let variables = list(|name| row(name).variable.clone());
    Fatal::usage(
        format!("{keys} {} not set", if names.len() == 1 { "is" } else { "are" }),
        cause,
        format!("set {keys} in the configuration file, or {flags}, or {variables}"),
    )
}
