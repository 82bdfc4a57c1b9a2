//! When the feature level may rise: all nodes have the new version, and all consent.
//!
//! A node withholds its consent until it has caught up, and for good if its operator wants to
//! finish the upgrade by hand. Nothing about that is stored, so the earlier version can come back.
//! While the level is not the newest, each core tells its peer cores in every interval.

use crate::core::context::Context;
use crate::core::control::message::{Control, send_control};
use crate::planted::{Bug, planted};
use crate::request::{TaskOutcome, limit, not_upgraded};
use crate::{CoreAddr, FeatureLevel, UpgradeConsent};

/// A consent lapses when so many repetitions are missing.
const REPORTS_MISSED_MAX: u64 = 2;

pub(super) fn tick_consent(ctx: &mut Context) {
    let is_due = ctx.ticks.is_multiple_of(ctx.config.leads_interval_ticks.into());
    if is_due && ctx.config.map.level() < FeatureLevel::NEWEST && ctx.config.map.number() > 0 {
        for to in ctx.peer_cores() {
            if ctx.peers.is_linked(to) {
                send_control(ctx, to, &Control::Consent(ctx.consent));
            }
        }
    }
}

/// The lowest feature level that the nodes have reported to this process.
pub(super) fn lowest_level(ctx: &Context) -> FeatureLevel {
    ctx.controller_cores()
        .into_iter()
        .map(|to| level_of(ctx, to))
        .fold(FeatureLevel::NEWEST, Ord::min)
}

/// The level that the controller is to record now, if any.
pub(super) fn next_level(ctx: &Context, is_interval: bool) -> Option<FeatureLevel> {
    let map = &ctx.config.map;
    if map.configuration().level < map.level() {
        // The nodes have started on older data, and already work at that level.
        return Some(map.level());
    }
    is_interval.then(|| agreed_level(ctx))?
}

fn agreed_level(ctx: &Context) -> Option<FeatureLevel> {
    let level = Some(lowest_level(ctx)).filter(|&level| level > ctx.config.map.level())?;
    let consents = |to| {
        consent_of(ctx, to) == Some(UpgradeConsent::Given) || planted(Bug::OnlyOwnConsentCounts)
    };
    let is_agreed = ctx.consent == UpgradeConsent::Given
        && obstacle(ctx, level).is_none()
        && ctx.controller_cores().into_iter().all(consents);
    is_agreed.then_some(level)
}

/// Why the cluster cannot have a higher level now, whoever asks for it.
pub(super) fn obstacle(ctx: &Context, level: FeatureLevel) -> Option<String> {
    ctx.peer_cores().into_iter().find_map(|to| {
        let node = to.node.get();
        if !ctx.peers.is_linked(to) && !planted(Bug::LevelRisesWithoutNode) {
            // It may come back with an earlier version than it has reported.
            Some(format!("this node does not reach node {node}"))
        } else {
            let its = level_of(ctx, to);
            (its < level).then(|| format!("node {node} has only feature level {its}"))
        }
    })
}

/// The refusal of a command that needs a higher level. While some node waits for its operator, a
/// retry would not help.
pub(super) fn lack_of_level(ctx: &Context, needed: FeatureLevel) -> TaskOutcome {
    let holds = |&to: &CoreAddr| consent_of(ctx, to) == Some(UpgradeConsent::Withheld);
    let is_held = ctx.consent == UpgradeConsent::Withheld || ctx.peer_cores().iter().any(holds);
    if !is_held || ctx.config.map.number() == 0 {
        return not_upgraded();
    }
    limit(format!(
        "ERR this command needs feature level {needed}, and the upgrade is held at level {}; \
         upgrade all nodes, and run 'coracle ctl upgrade finish'",
        ctx.config.map.level()
    ))
}

fn consent_of(ctx: &Context, at: CoreAddr) -> Option<UpgradeConsent> {
    let (consent, tick) = ctx.peers.link(at)?.consent?;
    let patience = REPORTS_MISSED_MAX * u64::from(ctx.config.leads_interval_ticks);
    (ctx.ticks - tick <= patience).then_some(consent)
}

fn level_of(ctx: &Context, at: CoreAddr) -> FeatureLevel {
    ctx.peers.level(at).unwrap_or(FeatureLevel::OLDEST)
}
