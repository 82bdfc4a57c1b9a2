//! A core as a *reader* of spanning reads: it executes its shares, and confirms them on request.
//!
//! A core that asks gets two answers. The first is an array of the replies to its first commands,
//! which ends with the group that cannot be read here, or null. The second is the number of the
//! commands that are confirmed.

use std::mem;

use coracle_raft::Payload;

use crate::command::share_request::ShareRequest;
use crate::core::Core;
use crate::core::reads::follower_reads::patience_ticks;
use crate::core::reads::open_shares::{Open, Owner, Reads, ShareId};
use crate::core::reads::share::{Load, Share};
use crate::core::reads::spanning_reads::PHASE_PATIENCES;
use crate::planted::{Bug, planted};
use crate::request::{APPLIED, DURABLE, Origin, Task, TaskOutcome};
use crate::{CoreAddr, Reply};

impl Core {
    /// Takes a share that has all commands of a read.
    pub(super) fn open_only_share(&mut self, share: Share, reads: Reads) {
        let id = (self.ctx.config.addr, self.forwards.new_id());
        self.open_share(id, share, Owner::Client(reads));
    }

    /// Takes a message for which [`ShareRequest::is_one`] holds. `link` is `None` for this core.
    pub(in crate::core) fn share_request(
        &mut self,
        from: CoreAddr,
        link: Option<u32>,
        bytes: &Payload,
    ) {
        let origin =
            |id| link.map_or(Origin::Spanning(id), |link| Origin::Forwarded { from, id, link });
        match ShareRequest::parse(bytes.bytes()) {
            Some(ShareRequest::Read { id, commands }) => {
                let mut share = Share::default();
                if self.shares.have_room() {
                    share.locate(&self.ctx, &commands);
                    share.read(&mut self.ctx, &commands, false);
                }
                let base = bytes.bytes().as_ptr().addr();
                let starts = commands.iter().map(|it| it.bytes().as_ptr().addr() - base).collect();
                self.open_share((from, id), share, Owner::Core(origin(id), bytes.clone(), starts));
            }
            Some(ShareRequest::Confirm { id, count }) => {
                let Some(mut open) = self.shares.unconfirmed.remove(&(from, id)) else {
                    let count = if planted(Bug::ConfirmedOnOtherReplica) { count } else { 0 };
                    return self.ctx.out.reply_showing(
                        DURABLE,
                        origin(id),
                        Reply::count(count).into(),
                    );
                };
                open.share.truncate(count);
                open.may_confirm = true;
                self.continue_share((from, id), open);
            }
            None => self.ctx.counters.ignored_messages += 1,
        }
    }

    fn open_share(&mut self, id: ShareId, mut share: Share, owner: Owner) {
        let (ctx, loading) = (&mut self.ctx, share.loads.len());
        // If the disk fails, the task becomes an ordinary read. That is between the two looks at
        // its keys, so it sees the same versions.
        for Load { position, element, command, partial } in mem::take(&mut share.loads) {
            let (position, element) = (position as u16, element.map(|it| it as u16));
            let origin = Origin::Load { of: id.0, id: id.1, position, element };
            let (group, at) = (ctx.config.map.group_of_slot(command.slot()), command.view().at);
            let task = Task { follows: DURABLE, ..Task::new(origin, command, at, ctx.deadline()) };
            ctx.reads.want_for(group, task, partial, ctx.groups[group].pipelined_reads());
        }
        self.shares.bytes += share.bytes;
        let may_confirm = matches!(owner, Owner::Client(_));
        let until = ctx.ticks + 2 * PHASE_PATIENCES * u64::from(patience_ticks(ctx));
        let mut open = Box::new(Open { share, owner, loading, may_confirm, until });
        open.send_replies_if_loaded(ctx);
        self.continue_share(id, open);
    }

    /// Takes the outcome of a [`Load`].
    pub(in crate::core) fn share_loaded(
        &mut self,
        id: ShareId,
        (position, element): (u16, Option<u16>),
        outcome: TaskOutcome,
    ) {
        let Some(mut open) = self.shares.unconfirmed.remove(&id) else { return };
        match (open.share.results.get_mut(usize::from(position)), element, outcome) {
            (Some((reply, _)), None, TaskOutcome::Done(loaded)) => *reply = loaded,
            (Some((Reply::Array(all), _)), Some(at), TaskOutcome::Done(Reply::Array(mut one)))
                if one.len() == 1 =>
            {
                all[usize::from(at)] = one.remove(0);
            }
            _ => open.share.truncate(position.into()),
        }
        open.loading -= 1;
        open.send_replies_if_loaded(&mut self.ctx);
        self.continue_share(id, open);
    }

    fn continue_share(&mut self, id: ShareId, mut open: Box<Open>) {
        let ctx = &mut self.ctx;
        if open.loading > 0 || !open.may_confirm {
            let is_kept = open.loading > 0 || !open.share.results.is_empty();
            let dropped =
                if is_kept { self.shares.unconfirmed.insert(id, open) } else { Some(open) };
            self.shares.bytes -= dropped.map_or(0, |it| it.share.bytes);
            return;
        }
        let reuses = planted(Bug::SiblingReusesRound) && id.0 != ctx.config.addr;
        open.share.confirm(ctx, ctx.read_rounds.next_round() - u64::from(reuses));
        if open.advance(ctx) {
            return self.end_share(*open);
        }
        open.until = ctx.ticks + u64::from(patience_ticks(ctx));
        self.shares.confirming.push_back(open);
    }

    /// Ends the shares that are confirmed, after answers have arrived or entries were applied.
    pub(in crate::core) fn advance_shares(&mut self) {
        let mut position = 0;
        while let Some(open) = self.shares.confirming.get_mut(position) {
            if open.advance(&self.ctx) {
                let open = self.shares.confirming.remove(position).expect("it is there");
                self.end_share(*open);
            } else {
                position += 1;
            }
        }
    }

    /// Gives up the shares that have waited for too long.
    pub(super) fn tick_shares(&mut self) {
        let now = self.ctx.ticks;
        while let Some(open) = self.shares.confirming.pop_front_if(|it| it.until <= now) {
            let slow = open.share.awaited_group().and_then(|id| self.ctx.groups.get_mut(id));
            slow.into_iter().for_each(|group| group.pause_follower_reads(now));
            self.end_share(*open);
        }
        let overdue = self.shares.unconfirmed.extract_if(.., |_, it| it.until <= now);
        for (_, open) in overdue.collect::<Vec<_>>() {
            match open.may_confirm {
                true => self.end_share(*open),
                false => self.shares.bytes -= open.share.bytes,
            }
        }
    }

    fn end_share(&mut self, Open { share, owner, .. }: Open) {
        self.shares.bytes -= share.bytes;
        let count = share.confirmed_count();
        share.results[..count].iter().for_each(|(_, it)| self.ctx.tally.lookups += *it);
        match owner {
            Owner::Client(reads) => {
                let replies = share.results.into_iter().map(|(reply, _)| reply);
                self.end_spanning(reads, count, replies, share.first_unsynced);
            }
            // No client sees the replies without this answer, so only this waits for the disk.
            Owner::Core(origin, ..) => {
                let is_unsynced = share.first_unsynced.is_some_and(|it| it < count);
                let shown = if is_unsynced { APPLIED } else { DURABLE };
                self.ctx.out.reply_showing(shown, origin, Reply::count(count).into());
            }
        }
    }
}
