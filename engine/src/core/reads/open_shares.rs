//! The shares that a core has read: they wait for values on disk, for the other cores of their
//! read, and for their confirmation.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use coracle_raft::Payload;

use crate::core::context::Context;
use crate::core::reads::share::Share;
use crate::request::{DURABLE, Origin, Task};
use crate::{CoreAddr, Reply};

/// Shares that wait, and their bytes. Each turn looks at all that are being confirmed.
const OPEN_MAX: usize = 4096;
const OPEN_BYTES_MAX: usize = 16 << 20;

/// The core of a spanning read's client, and its id for that read.
pub(super) type ShareId = (CoreAddr, u64);

#[derive(Debug, Default)]
pub(in crate::core) struct OpenShares {
    pub(super) unconfirmed: BTreeMap<ShareId, Box<Open>>,
    /// Oldest first.
    pub(super) confirming: VecDeque<Box<Open>>,
    pub(super) bytes: usize,
}

#[derive(Debug)]
pub(super) struct Open {
    pub(super) share: Share,
    pub(super) owner: Owner,
    /// The loads that are not answered.
    pub(super) loading: usize,
    /// All other shares are read.
    pub(super) may_confirm: bool,
    /// The tick in which it is given up.
    pub(super) until: u64,
}

#[derive(Debug)]
pub(super) enum Owner {
    /// The share is their whole read.
    Client(Reads),
    /// With its request, and where each command begins in that.
    Core(Origin, Payload, Vec<usize>),
}

/// The commands of a spanning read.
#[derive(Debug)]
pub(super) struct Reads {
    pub(super) tasks: Vec<Task>,
    /// They can go back to their pipeline.
    pub(super) is_run: bool,
}

impl OpenShares {
    pub(in crate::core) fn is_idle(&self) -> bool {
        self.unconfirmed.is_empty() && self.confirming.is_empty()
    }

    pub(super) fn have_room(&self) -> bool {
        self.unconfirmed.len() + self.confirming.len() < OPEN_MAX && self.bytes < OPEN_BYTES_MAX
    }
}

impl Open {
    pub(super) fn send_replies_if_loaded(&mut self, ctx: &mut Context) {
        if let (0, Owner::Core(origin, ..)) = (self.loading, &self.owner) {
            let Share { results, unserved, .. } = &mut self.share;
            let replies = results.iter_mut().map(|(reply, _)| mem::replace(reply, Reply::Null));
            let end = unserved.map_or(Reply::Null, |group| Reply::Integer(group.get().into()));
            let answer = Reply::Array(replies.chain([end]).collect());
            ctx.out.reply_showing(DURABLE, *origin, answer.into());
        }
    }

    pub(super) fn advance(&mut self, ctx: &Context) -> bool {
        self.share.advance(ctx, |position| match &self.owner {
            Owner::Client(reads) => reads.tasks[position].command.payload().bytes(),
            Owner::Core(_, request, starts) => &request.bytes()[starts[position]..],
        })
    }
}
