//! The commands that a user may execute: the rules by name, and the bits that follow from them.

use coracle_engine::command::{SPECS, Spec, is_of_redis, lookup};

use crate::categories;
use crate::error::RuleError;
use crate::user::Unknown;

/// Rules for commands and categories of one user.
const RULES_MAX: usize = 1024;

/// The bit of a command without a subcommand. Bit `n` is that of its `n`th subcommand.
const ITSELF: u32 = 1 << 31;
const ALL: u32 = u32::MAX;

/// The subcommands of Redis 7.2 that Coracle does not have.
const LACKING: &[(&str, &str)] = &[
    ("client", "caching trackinginfo"),
    (
        "cluster",
        "addslots addslotsrange bumpepoch delslots delslotsrange failover flushslots forget links \
         meet replicate reset saveconfig set-config-epoch setslot",
    ),
    ("command", "getkeysandflags"),
    ("config", "rewrite"),
    ("latency", "graph"),
    ("memory", "doctor malloc-stats purge stats"),
];

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Commands {
    /// The rules begin with `+@all` instead of `-@all`.
    begin_with_all: bool,
    /// Whether each rule allows, and its subject: `get`, `config|get`, `select|1` or `@read`.
    rules: Vec<(bool, String)>,
    /// By [`Spec::index`].
    bits: Box<[u32]>,
    /// Forbidden commands that are allowed with one first argument, as by `+select|1`, by
    /// their index: different commands can have the same id.
    first_arguments: Vec<(usize, String)>,
}

impl Commands {
    /// `+@all` or `-@all`.
    pub(crate) fn all(allows: bool) -> Self {
        let bits = vec![if allows { ALL } else { 0 }; SPECS.len()].into();
        Self { begin_with_all: allows, rules: Vec::new(), bits, first_arguments: Vec::new() }
    }

    /// Applies `+subject` or `-subject`. A subject that does not exist here has no effect, but it
    /// is kept for versions that have it.
    pub(crate) fn apply(
        &mut self,
        allows: bool,
        subject: &str,
        unknown: Unknown,
    ) -> Result<(), RuleError> {
        let subject = subject.to_ascii_lowercase();
        if subject == "@all" {
            *self = Self::all(allows);
            return Ok(());
        }
        if subject.split('|').any(str::is_empty) || subject.matches('|').count() > 1 {
            return Err(RuleError::Syntax);
        }
        match subject.strip_prefix('@') {
            Some(category) => self.apply_category(allows, category),
            None => self.apply_command(allows, &subject, unknown)?,
        }
        // This rule overrides all of these, so dropping them changes nothing.
        self.rules.retain(|(_, old)| *old != subject && split(old).0 != subject);
        self.rules.push((allows, subject));
        if self.rules.len() > RULES_MAX {
            return Err(RuleError::Limit { what: "rules for commands", max: RULES_MAX });
        }
        Ok(())
    }

    fn apply_category(&mut self, allows: bool, category: &str) {
        for spec in SPECS {
            let rows = spec.subcommands().iter().zip(0..).map(|(sub, n)| (sub, 1 << n));
            // The bits that no subcommand has go with the command.
            for (row, bit) in rows.chain([(spec, ALL << spec.subcommands().len())]) {
                if categories::has(category, row) {
                    self.set(spec, bit, allows);
                }
            }
        }
    }

    fn apply_command(
        &mut self,
        allows: bool,
        subject: &str,
        unknown: Unknown,
    ) -> Result<(), RuleError> {
        let (name, second) = split(subject);
        let Some(spec) = lookup(name.as_bytes()) else { return Ok(()) };
        match second {
            None => self.set(spec, ALL, allows),
            // A version that lacked the command has stored this. To refuse it would end the node.
            Some(_) if !allows && unknown == Unknown::Keep && spec.subcommands().is_empty() => {
                self.set(spec, ALL, false);
            }
            Some(argument) if spec.subcommands().is_empty() => {
                if !allows {
                    return Err(RuleError::UnknownName);
                }
                let entry = (spec.index(), argument.to_owned());
                self.first_arguments.retain(|old| *old != entry);
                self.first_arguments.push(entry);
            }
            Some(sub) => {
                if let Some((_, bit)) = subcommand(spec, sub.as_bytes()) {
                    self.set(spec, bit, allows);
                }
            }
        }
        Ok(())
    }

    fn set(&mut self, spec: &Spec, bits: u32, allows: bool) {
        let old = &mut self.bits[spec.index()];
        *old = if allows { *old | bits } else { *old & !bits };
        self.first_arguments.retain(|(index, _)| *index != spec.index());
    }

    /// Whether every form of every command is allowed.
    pub(crate) fn has_all(&self) -> bool {
        self.bits.iter().all(|&bits| bits == ALL)
    }

    /// Whether every form of a command is allowed.
    #[inline]
    pub(crate) fn has_whole(&self, spec: &Spec) -> bool {
        self.bits[spec.index()] == ALL
    }

    /// The row that a call belongs to, and whether it is allowed. `None` for an unknown subcommand.
    pub(crate) fn find(
        &self,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> Option<(&'static Spec, bool)> {
        let (row, bit) = match args.get(1) {
            Some(name) if !spec.subcommands().is_empty() => subcommand(spec, name)?,
            _ => (spec, ITSELF),
        };
        let is_excepted = |(index, first): &(usize, String)| {
            *index == spec.index()
                && args.get(1).is_some_and(|it| it.eq_ignore_ascii_case(first.as_bytes()))
        };
        let has_bit = self.bits[spec.index()] & bit != 0;
        Some((row, has_bit || self.first_arguments.iter().any(is_excepted)))
    }

    /// The rules that make these rights.
    pub(crate) fn rules(&self) -> String {
        let sign = |allows| if allows { '+' } else { '-' };
        let rest =
            self.rules.iter().map(|(allows, subject)| format!(" {}{subject}", sign(*allows)));
        format!("{}@all{}", sign(self.begin_with_all), rest.collect::<String>())
    }

    /// The subjects of rules that neither Coracle nor Redis 7.2 has.
    pub(crate) fn unknown(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().map(|(_, subject)| subject.as_str()).filter(|it| !is_known(it))
    }
}

/// Whether Coracle or Redis 7.2 has the subject of a rule.
pub(crate) fn is_known(subject: &str) -> bool {
    let subject = subject.to_ascii_lowercase();
    if let Some(category) = subject.strip_prefix('@') {
        return category == "all" || categories::categories().any(|name| name == category);
    }
    let (name, second) = split(&subject);
    match (lookup(name.as_bytes()), second) {
        (None, _) => is_of_redis(name.as_bytes()),
        (Some(spec), Some(sub)) if !spec.subcommands().is_empty() => {
            let lacking = LACKING.iter().filter(|it| it.0 == name).flat_map(|it| it.1.split(' '));
            spec.subcommand(sub.as_bytes()).is_some() || lacking.into_iter().any(|it| it == sub)
        }
        (Some(_), _) => true,
    }
}

fn split(subject: &str) -> (&str, Option<&str>) {
    subject.split_once('|').map_or((subject, None), |(name, second)| (name, Some(second)))
}

fn subcommand(spec: &Spec, name: &[u8]) -> Option<(&'static Spec, u32)> {
    let sub = spec.subcommand(name)?;
    Some((sub, 1 << spec.subcommands().iter().position(|it| it.name == sub.name)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subcommand_has_a_bit() {
        for spec in SPECS {
            assert!(spec.subcommands().len() <= ITSELF.ilog2() as usize, "{}", spec.name);
        }
    }
}
