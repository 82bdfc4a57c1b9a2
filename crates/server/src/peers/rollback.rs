//! Rollback detection on the peer links: positions go out and come in, evidence is judged, and a
//! starting node withholds its proofs until its inquiry has ended.
//!
//! Not here: the decisions (`net::rollback`).

use coracle_engine::CoreAddr;
use coracle_net::frame::{Greeting, Hello};
use coracle_net::rollback::{Evidence, Finding, Inquiry, Position, Standing};
use coracle_setup::data_dir::old_copy_advice;
use coracle_setup::fatal::Fatal;

use super::{Context, Peers};

impl Peers {
    /// Sets how far the log is durable. This must precede every message that relies on it.
    pub(crate) const fn set_position(&mut self, lsn: u64) {
        self.out_links.set_position(lsn);
    }

    /// The trailer for the log, if there is news, and whether it is worth a write.
    pub(crate) fn take_trailer(&mut self) -> Option<(&[u8], bool)> {
        self.known_starts.take_trailer()
    }

    /// The standing of the node, as this core has last seen it.
    pub(crate) const fn standing(&self) -> Standing {
        self.standing
    }

    /// What this core knows against the sender of a hello.
    pub(super) fn evidence_for(&self, hello: &Hello) -> Evidence {
        let (from, starts) = (hello.from, &hello.incarnations);
        let refusal = self.known_starts.refusal(self.map.configuration(), from.node, starts);
        self.known_starts.witness.evidence(from, starts, refusal)
    }

    /// Judges the evidence that has come with a greeting. Returns whether the link may be made.
    pub(super) fn judge(
        &mut self,
        index: usize,
        greeting: Greeting,
        context: &mut Context<'_>,
    ) -> Result<bool, Fatal> {
        let evidence = self.out_links.decoder(index).take_evidence().unwrap_or_default();
        let (peer, disk) = (greeting.from, greeting.start.disk);
        let finding = self.known_starts.witness.judge(self.me, peer, disk, &evidence);
        match finding {
            Finding::RolledBack { heard, end } => {
                // The other cores run on until the process has ended.
                context.shared.standings.publish(self.me.core, Standing::Refused);
                return Err(self.rolled_back(peer, heard, end));
            }
            Finding::NewFork(copied) => self.found_fork(peer.node, copied, context)?,
            Finding::Fork => self.report_fork(peer.node),
            Finding::Nothing | Finding::OtherStart => {}
        }
        self.answered(peer, finding == Finding::OtherStart);
        Ok(matches!(finding, Finding::Nothing | Finding::OtherStart))
    }

    fn rolled_back(&self, peer: CoreAddr, heard: Position, end: u64) -> Fatal {
        let (me, core, peer) = (self.me.node.get(), self.me.core.0, peer.node.get());
        let (start, lsn) = (heard.start.count, heard.lsn);
        let mut cause = format!(
            "node {me}'s disk is an old copy of the one that this cluster knows, or has lost the \
             end of a log: node {peer} has heard that core {core} got to byte {lsn} in start \
             {start}, which ends at byte {end} here; it may have forgotten votes and acknowledged \
             writes, and must not take part"
        );
        if self.inquiry.is_none() {
            cause += "; it has done so while that node was away, so expect a conflict: the cluster \
                      may have forked, and no data directory must be emptied yet";
        }
        self.known_starts.timelines_file().mark_old_copy(self.start_history.last(), cause)
    }

    /// Counts the answer of a peer to the inquiry, if that has not ended.
    pub(super) fn answered(&mut self, peer: CoreAddr, objects: bool) {
        if self.inquiry.as_mut().is_some_and(|inquiry| inquiry.answered(peer, objects)) {
            self.map.cores().for_each(|core| self.out_links.dial_soon(core));
        }
    }

    /// Whether the proof for a peer has to wait. One that objects gets it, and sends its refusal.
    pub(super) fn withholds_proof(&self, peer: CoreAddr) -> bool {
        self.inquiry.as_ref().is_some_and(|inquiry| !inquiry.is_refused_by(peer))
    }

    /// Explains a refusal that keeps this node from starting, although it does not end it.
    pub(super) fn explain_refusal(&self, peer: CoreAddr, text: &str) -> Option<String> {
        self.inquiry.as_ref().filter(|inquiry| inquiry.is_refused_by(peer))?;
        let (peer, advice) = (peer.node.get(), old_copy_advice(self.start_history.disk()));
        let cause = text.split(';').next().unwrap_or(text);
        Some(format!(
            "node {peer} would not admit this node: {cause}. So this node neither votes nor \
             serves. If node {peer} is left over from before a restore, stop it and restart this \
             one. Otherwise: {advice}"
        ))
    }

    /// Publishes how far the inquiry has got, and makes the links once all cores are cleared.
    pub(super) fn follow_inquiry(&mut self, context: &mut Context<'_>) -> Result<(), Fatal> {
        let Some(inquiry) = &self.inquiry else { return Ok(()) };
        // A node that is alone may stay so for good, and must not pay for that in every turn.
        if self.standing == Standing::Alone && self.out_links.len() == 0 {
            return Ok(());
        }
        let own =
            inquiry.standing(self.map.cores().filter(|&it| self.map.can_share_groups(self.me, it)));
        self.standing = context.shared.standings.publish(self.me.core, own);
        if self.standing != Standing::Cleared {
            return Ok(());
        }
        self.inquiry = None;
        for index in 0..self.out_links.len() {
            if let Some(challenge) = self.out_links.take_challenge(index) {
                self.prove(index, &challenge, context);
            }
        }
        self.retry_waiting(|_| true, context)
    }

    pub(super) fn tick_inquiry(&mut self) {
        self.inquiry.iter_mut().for_each(Inquiry::tick);
    }
}
