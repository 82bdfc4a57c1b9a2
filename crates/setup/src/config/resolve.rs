//! Builds a [`Config`] from the values of the table.

use std::ffi::OsString;

use coracle_control::FeatureLevel;
use coracle_engine::NodeInfo;
use coracle_raft::NodeId;

use super::core_count::CoreCount;
use super::listed::Listed;
use super::sources::{Sources, missing};
use super::table::{Given, Values};
use super::types::{NodeEntry, PortText, SettingType};
use super::{Config, Flags, Setting, addresses, defaults, security};
use crate::fatal::Fatal;
use crate::password::Password;
use crate::security::{LiveSecurity, PasswordFile};

/// The settings that a node's own entry in a table of nodes replaces.
const ADDRESS: [&str; 4] = ["host", "port", "core_port", "peer_port"];

pub(super) fn resolve(
    mut flags: Flags,
    file: Given,
    from_environment: &dyn Fn(&str) -> bool,
    environment: &dyn Fn(&str) -> Option<OsString>,
) -> Result<Config, Fatal> {
    let mut sources = Sources::merge(flags.clone(), file, from_environment)?;
    let values = Values::new(&sources.given);
    let listed = listed(&mut sources, &values)?;
    let join = values.join.iter().map(|text| addresses::endpoint(text, listed.has_table));
    let (login, password_path, password_line) = security::login(
        &mut sources,
        flags.requirepass.take(),
        environment("CORACLE_REQUIREPASS"),
    )?;
    let password = login.as_ref().map(|login| Password::new(&login.0));
    let password_file = PasswordFile::new(password.clone(), password_path);
    let (tls, warnings) = (security::settings(&values)?, &mut sources.warnings);
    let mut config = Config {
        security: LiveSecurity::load(Box::new(flags), tls, password_file, warnings)?,
        password,
        login,
        join: join.collect::<Result<_, _>>()?,
        map: listed.first_map(values.bucket_count, values.shard_count)?,
        listed,
        id: NodeId::new(values.id),
        cluster: values.cluster.clone(),
        data_dir: values.data_dir.clone(),
        cores: values.cores.0.clone(),
        bind: values.bind.clone(),
        admin_port: (values.admin_port != 0).then_some(values.admin_port),
        role: values.role,
        zone: zone_name(&values.zone),
        maxclients: values.maxclients,
        has_auto_cores: sources.has_auto_cores,
        maxmemory_bytes: values.maxmemory.0,
        value_cache_bytes: values.value_cache.0,
        prefault_bytes: values.prefault.0,
        replaces_disk: values.replaces_disk.iter().map(|disk| disk.0).collect(),
        maxdisk_bytes: values.maxdisk.0,
        settings: in_effect(&sources, &values, password_line),
        warnings: sources.warnings,
        given: sources.given,
        values,
    };
    config.validate()?;
    config.warnings.extend(addresses::warnings(&config));
    config.warnings.extend(config.zone.as_deref().and_then(zone_warning));
    Ok(config)
}

impl Config {
    /// Gives a node without a table another id.
    pub(crate) fn renumber(&mut self, id: u32) -> Result<(), Fatal> {
        self.id = NodeId::new(id);
        self.listed.nodes.iter_mut().for_each(|own| own.id = self.id);
        self.listed.roles.iter_mut().for_each(|own| own.0 = self.id);
        self.map = self.listed.first_map(self.map.bucket_count(), self.map.shard_count())?;
        Ok(())
    }

    /// Takes a number of cores from the cluster, and the defaults that follow from it.
    pub(crate) fn adopt_cores(&mut self, cores: u16) -> Result<(), Fatal> {
        (self.given.core_count, self.listed.cores) = (Some(CoreCount::Number(cores)), cores);
        self.map = self.listed.first_map(self.map.bucket_count(), self.map.shard_count())?;
        self.values = Values::new(&self.given);
        self.cores = self.values.cores.0.clone();
        self.maxmemory_bytes = self.values.maxmemory.0;
        self.value_cache_bytes = self.values.value_cache.0;
        self.validate()
    }
}

/// The lines of `check-config`: the rows that apply to this node, with the password in place of its
/// file.
fn in_effect(sources: &Sources, values: &Values, password: Setting) -> Vec<Setting> {
    let unused: &[&str] = if sources.is_set("nodes") { &ADDRESS } else { &["nodes"] };
    let lines = sources.list(values).into_iter().filter(|line| !unused.contains(&line.key));
    lines.map(|line| if line.key == "requirepass_file" { password.clone() } else { line }).collect()
}

/// The cluster as the settings list it: the table of nodes, or else this node alone.
fn listed(sources: &mut Sources, values: &Values) -> Result<Listed, Fatal> {
    let has_table = sources.is_set("nodes");
    // Not an error: earlier versions ignore variables such as `CORACLE_PORT`.
    for key in ADDRESS {
        if has_table && sources.is_set(key) {
            let warning = format!("`{key}` is ignored: this node's entry in `nodes` applies");
            sources.warnings.push(warning);
        }
    }
    let nodes = if has_table { values.nodes.clone() } else { vec![own_entry(sources, values)?] };
    let has_configuration = sources.stored.as_ref().is_some_and(|it| it.has_configuration);
    let is_partial = !values.join.is_empty() || has_configuration;
    let own_role = nodes.iter().find(|node| node.id == values.id).and_then(|node| node.role);
    if !is_partial && values.role != own_role.unwrap_or_default() {
        let role = values.role.show();
        return Err(Fatal::usage(
            format!("`role` is {role}, but not in this node's entry of the list of nodes"),
            "the nodes of a first start must all know each other's roles",
            "set `role` in the [[nodes]] tables (--node ID=HOST:PORTS/ROLE) on every node, or set \
             `join` if the cluster runs already",
        ));
    }
    let role_of = |node: &NodeEntry| {
        let zone = node.zone.as_deref().and_then(zone_name);
        (NodeId::new(node.id), node.role.unwrap_or_default(), zone)
    };
    Ok(Listed {
        roles: nodes.iter().map(role_of).collect(),
        nodes: nodes.into_iter().map(node_info).collect::<Result<_, _>>()?,
        leaders: values.raft_leaders.iter().copied().map(NodeId::new).collect(),
        is_partial,
        has_table,
        has_spread_ports: !has_table
            && sources.stored.as_ref().is_none_or(|it| it.has_spread_ports),
        first_level: sources
            .stored
            .as_ref()
            .map_or(Some(FeatureLevel::NEWEST), |it| it.first_level),
        is_whole: sources.stored.as_ref().map_or(!sources.is_set("shard_count"), |it| it.was_whole),
        cores: values.core_count.get(),
        buckets: sources.is_set("bucket_count").then_some(values.bucket_count),
        shards: sources.is_set("shard_count").then_some(values.shard_count),
    })
}

/// The entry of a node that has no table of nodes.
fn own_entry(sources: &Sources, values: &Values) -> Result<NodeEntry, Fatal> {
    if sources.given.host.is_none() && defaults::host(&values.bind).is_none() {
        let cause = "`bind` does not say at which address clients and other nodes find this one";
        return Err(missing(&["host"], cause));
    }
    let number = |key: &str, port: &PortText| {
        port.number().ok_or_else(|| {
            let what = format!("`{key}` is {:?}", port.0);
            Fatal::usage(what, "ports are 1 to 65535", "set it to the number of a port")
        })
    };
    Ok(NodeEntry {
        id: values.id,
        host: values.host.clone(),
        port: number("port", &values.port)?,
        core_port: number("core_port", &values.core_port)?,
        peer_port: number("peer_port", &values.peer_port)?,
        role: None,
        zone: zone_name(&values.zone),
    })
}

fn node_info(node: NodeEntry) -> Result<NodeInfo, Fatal> {
    if node.id == 0 {
        return Err(Fatal::usage(
            "a node has the number 0",
            "0 means \"no node\"",
            "count nodes from 1",
        ));
    }
    let host = addresses::host(&node)?;
    let NodeEntry { id, port: plain_port, core_port, peer_port, .. } = node;
    Ok(NodeInfo { id: NodeId::new(id), host, plain_port, core_port, peer_port })
}

fn zone_name(text: &str) -> Option<String> {
    Some(text.trim().to_owned()).filter(|name| !name.is_empty())
}

/// Zones are compared byte by byte, so two spellings of an accent count as two failure domains.
fn zone_warning(zone: &str) -> Option<String> {
    zone.contains(|c| matches!(c, '\u{300}'..='\u{36f}')).then(|| {
        format!(
            "`zone` has an accent as a separate character ({zone:?}), so it differs from the same \
             name typed with an accented letter; spell it the same way on every node"
        )
    })
}
