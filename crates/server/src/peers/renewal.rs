//! What a reload of certificates and secrets does to open links. Outbound links are replaced one by
//! one, which shows at once whether the new settings work. Inbound links that they would not admit
//! are closed.

use std::time::{Duration, Instant};

use coracle_setup::security::{PeerTls, Security};

use super::in_link::InLink;
use super::{Context, Peers};

/// Pause before a link whose replacement has failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Time that peers get to replace their links before those are closed. Nodes that watch the same
/// files notice a change up to ten seconds apart.
const GRACE: Duration = Duration::from_secs(15);

/// The progress of a core since the last reload.
#[derive(Default)]
pub(super) struct Renewal {
    /// The generation of the settings, and when the core has noticed it.
    noticed: Option<(u64, Instant)>,
    /// The links whose replacement was begun since `round_began`.
    tried: Vec<usize>,
    round_began: Option<Instant>,
}

impl Peers {
    /// Takes a step towards the security settings in use. Called at each tick.
    pub(super) fn tick_renewal(&mut self, context: &mut Context<'_>) {
        let security = context.shared.config.security.current();
        let generation = security.generation;
        if generation == 1 {
            return;
        }
        let noticed = match self.renewal.noticed {
            Some((known, at)) if known == generation => at,
            _ => {
                let now = Instant::now();
                self.renewal = Renewal { noticed: Some((generation, now)), ..Renewal::default() };
                now
            }
        };
        let outdated = self.out_links.outdated(generation).count();
        context.shared.handshakes.stats().publish_outdated(self.me.core, generation, outdated);
        if outdated > 0 && !self.out_links.is_replacing() {
            self.replace_next(generation, context);
        }
        if noticed.elapsed() >= GRACE {
            self.check_next(&security, context);
        }
    }

    /// Each link gets its turn before one that has failed is tried again.
    fn replace_next(&mut self, generation: u64, context: &mut Context<'_>) {
        let Renewal { tried, round_began, .. } = &mut self.renewal;
        let next = self.out_links.outdated(generation).find(|index| !tried.contains(index));
        let began = *round_began.get_or_insert_with(Instant::now);
        let Some(index) = next else {
            if began.elapsed() >= RETRY_PAUSE {
                (*tried, *round_began) = (Vec::new(), None);
            }
            return;
        };
        tried.push(index);
        if let Some((successor, address)) = self.out_links.replace(index) {
            self.dial(successor, address, context);
        }
    }

    /// Checks one inbound link, because that may verify signatures.
    fn check_next(&mut self, security: &Security, context: &mut Context<'_>) {
        let mut links = self.in_links.iter_mut().enumerate();
        let due = links.find_map(|(index, link)| {
            let is_due = |link: &&mut InLink| {
                link.proof.is_some() && link.checked_generation < security.generation
            };
            Some((index, link.as_mut().filter(is_due)?))
        });
        let Some((index, link)) = due else { return };
        link.checked_generation = security.generation;
        if let Some(why) = objection(link, security) {
            self.refuse(index, &format!("since a reload, {why}"), context);
        }
    }
}

/// Why a link would not be admitted any more.
fn objection(link: &InLink, security: &Security) -> Option<&'static str> {
    let (challenge, proof) = link.proof.as_ref()?;
    match (&link.tls, &security.for_peers) {
        _ if !security.peer_secrets.accepts(proof, challenge) => {
            Some("the secret of the link is not in `peer_secret_file`")
        }
        (None, _) if security.peers == PeerTls::Required => {
            Some("nodes must use TLS here: set tls.peers to dial or required")
        }
        (Some(tls), Some(peers)) if !peers.still_accepts(tls.session()) => {
            Some("the certificate of the link is not trusted")
        }
        _ => None,
    }
}
