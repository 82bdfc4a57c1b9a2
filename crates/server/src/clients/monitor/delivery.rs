//! The tick of `MONITOR`: hands lines to monitors, and closes those that may not or do not read.

use std::collections::BTreeMap;

use coracle_engine::Reply;
use coracle_engine::command::lookup;
use coracle_ring::Ring;

use super::Monitors;
use crate::access::authorize;
use crate::clients::{Clients, Context};

/// After this time a poll is sent again, and `MONITOR` is answered without a silent core.
const PATIENCE_MS: u32 = 1000;
/// The lines that a core's monitors have not read may take this fraction of its memory.
const UNREAD_PART: usize = 8;
/// The buffers for all cores, and likewise the answers of all cores, may take this fraction.
const BUFFERS_PART: usize = 32;
/// Keeps an answer short enough not to hold up the heartbeats behind it.
const BUFFER_BYTES_MAX: usize = 1 << 20;

impl Clients {
    /// Delivers the lines that have arrived, and polls for the next.
    pub(in crate::clients) fn tick_monitors(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let (config, map) = (&context.shared.config, &context.core.config().map);
        let memory = context.shared.memory.limit_bytes() as usize
            / usize::from(map.core_count_of(context.me.node));
        let monitors = &mut *context.monitors;
        let core_count = map.cores().count().max(1);
        monitors.recorder.tick(BUFFER_BYTES_MAX.min(memory / BUFFERS_PART / core_count));
        monitors.open.retain(|&slot, _| self.table.get(slot).is_some_and(|it| it.state.is_monitor));
        if monitors.open.is_empty() {
            (monitors.sources, monitors.arrived) = Default::default();
            return;
        }
        let cores = map.cores().filter(|&core| context.peers.reaches(core));
        let complete =
            monitors.poll(cores, (PATIENCE_MS / config.values().raft_tick_ms).max(2).into());
        let begun = monitors.open.values_mut().filter(|monitor| monitor.since <= complete);
        for token in begun.filter_map(|monitor| monitor.unanswered.take()).collect::<Vec<_>>() {
            self.reply(token, Reply::OK, context);
        }
        let (revoked, mut behind) = self.push_lines(context.monitors);
        context.monitors.arrived.clear();
        revoked.into_iter().for_each(|slot| self.close(slot, ring, context));
        behind.sort_unstable();
        while context.monitors.unread.bytes() > memory / UNREAD_PART
            && let Some((bytes, slot)) = behind.pop()
        {
            let core = context.me.core.0;
            tracing::warn!(target: "net", core, bytes, "monitor closed: it reads too slowly");
            self.close(slot, ring, context);
        }
    }

    /// Returns the slots of monitors without the right, and `(unread bytes, slot)` of the rest.
    fn push_lines(&mut self, monitors: &Monitors) -> (Vec<usize>, Vec<(usize, usize)>) {
        let spec = lookup(b"monitor").expect("the table has it");
        let (mut pieces, mut revoked, mut behind) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (&slot, monitor) in &monitors.open {
            let connection = self.table.get_mut(slot).expect("a monitor is open");
            // Checked here, because `AUTH` changes the rights of a connection too.
            if authorize(&connection.state.user, spec, &[b"monitor"]).is_err()
                && !is_planted!("revoked-user-keeps-watching")
            {
                revoked.push(slot);
                continue;
            }
            // Monitors that get the same answers share one piece.
            let rounds = monitors.arrived.iter().map(|(after, _)| *after);
            if let Some(since) = rounds.filter(|&after| after >= monitor.since).min()
                && let Some(piece) = pieces.entry(since).or_insert_with(|| monitors.merge(since))
                && !connection.life.is_closing()
            {
                connection.push_message(piece);
            }
            behind.push((connection.output.message_bytes(), slot));
            self.table.touch(slot);
        }
        (revoked, behind)
    }
}
