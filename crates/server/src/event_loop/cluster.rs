//! A core's consent to an upgrade of its cluster.

use coracle_engine::{Core, FeatureLevel, UpgradeConsent};

use crate::shared::{Phase, Shared};

/// Called before each tick of the engine.
pub(super) fn tick(core: &mut Core, shared: &Shared) {
    if core.config().map.level() < FeatureLevel::NEWEST {
        let is_ready = || {
            shared.stop.phase() == Phase::Serving
                && shared.services().all(|it| it.is_some_and(|it| it.has_caught_up))
        };
        core.set_upgrade_consent(match shared.config.holds_upgrades() {
            true => UpgradeConsent::Withheld,
            false if is_ready() => UpgradeConsent::Given,
            false => UpgradeConsent::Pending,
        });
    }
}
