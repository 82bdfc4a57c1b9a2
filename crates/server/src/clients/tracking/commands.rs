//! `CLIENT TRACKING`, and the way of a tracker's commands to the engine.
//!
//! The order is: the feed of a shard begins, a key enters the table, it is read. So every change
//! that the read has not seen makes an event that finds the key.

use std::collections::HashSet;

use coracle_engine::command::{Access, Command, CommandId};
use coracle_engine::{Core, Database, Input, Reply, Request, SlotId, Token};
use coracle_raft::GroupId;

use super::options::{Mode, Options};
use super::table::Reader;
use super::tracker::{OwnWrite, Tracker};
use crate::call::Call;
use crate::clients::commands::waiting::{Begun, Preparation, Progress, Reason};
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::key_events::feeds::all_shards;
use crate::clients::key_events::preparation;
use crate::clients::lifecycle::StopsAt;
use crate::clients::state::ClientState;

/// The longest wait of a read for its feeds, and of a reply for its events.
pub(super) const PATIENCE_MS: u64 = 1000;

/// Sees every admitted command, because `CLIENT CACHING` applies to a whole transaction.
#[inline]
pub(in crate::clients) fn note(state: &mut ClientState, call: &Call<'_>) {
    use CommandId::{Client, Discard, Exec, KvOnce, Multi};
    if let Some(tracker) = state.tracker.as_mut().filter(|it| it.caching_for == state.commands) {
        let stays_open = state.transaction.is_open() && !matches!(call.id, Exec | Discard | KvOnce);
        tracker.caching_for += u64::from(stays_open || matches!(call.spec.id, Client | Multi));
    }
}

/// Executes `CLIENT TRACKING`.
pub(in crate::clients) fn execute(
    connection: &mut Connection,
    call: &Call<'_>,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Begun {
    match switch(connection, call.rest(), progress.preparation, context) {
        Ok(begun) => begun.map(|()| connection.answer(Reply::OK))?,
        Err(refusal) => connection.answer(refusal),
    }
    Ok(())
}

/// Ends the tracking of a connection.
pub(in crate::clients) fn end(connection: &mut Connection, context: &mut Context<'_>) {
    let Some(tracker) = connection.state.tracker.take() else { return };
    context.tracking.leave(connection.slot(), &tracker.options);
    if let Some((request, _)) = tracker.parked
        && !is_stopped(connection, &request)
    {
        context.core.handle(Input::Request(request));
    }
    connection.encode_replies();
}

/// Hands the last command of a tracker to the engine, or parks it until its feeds have begun.
pub(in crate::clients) fn submit(
    connection: &mut Connection,
    request: Request,
    context: &mut Context<'_>,
) {
    let (slot, state) = (connection.slot(), &mut connection.state);
    let tracker = state.tracker.as_mut().expect("it is a tracker");
    if tracker.tracks(state.commands) && connection.large.bytes() == 0 {
        let keys = request.command.read_keys().chain(request.command.script_keys());
        let mut wait =
            context.feeds.track(shards_of(keys, context.core), PATIENCE_MS, context.core);
        if !context.feeds.is_over(&mut wait, context.core) {
            tracker.parked = Some((request, wait));
            context.feeds.due.insert(slot);
            return;
        }
    }
    begin(connection, request, context);
}

/// Whether a command was parked behind one that has failed meanwhile, and must not pass it.
pub(super) fn is_stopped(connection: &Connection, parked: &Request) -> bool {
    let writes = parked.command.access() == Access::Write;
    connection.life.stop().is_some_and(|stop| writes || stop.from == StopsAt::NextCommand)
}

/// Tracks the last command of a connection, and hands it to the engine.
pub(super) fn begin(connection: &mut Connection, mut request: Request, context: &mut Context<'_>) {
    let (slot, until) = (connection.slot(), connection.replies.next_sequence());
    let (state, command) = (&mut connection.state, &mut request.command);
    let tracker = state.tracker.as_mut().expect("it is a tracker");
    // To go through all its keys would take too long.
    let is_large = connection.large.bytes() > 0;
    if tracker.tracks(state.commands) && !is_large {
        track_reads(tracker, command, (slot, until), context);
    } else if tracker.tracks(state.commands) && command.may_read() {
        tracker.until = until;
        tracker.invalidate(&[], context.feeds.now_ms());
    } else if tracker.options.mode == Mode::Broadcast && command.may_read() {
        tracker.until = until;
    }
    let is_tracked = |key: &&[u8]| {
        context.tracking.has(key, slot, tracker.id)
            || tracker.options.has_prefix_of(Database::split(key).1)
    };
    let shards = match command.access() {
        Access::Read => Vec::new(),
        Access::Write if is_large || command.is_keyspace_wide() => {
            context.feeds.tracked().collect()
        }
        Access::Write => shards_of(command.written_keys().filter(is_tracked), context.core),
    };
    if tracker.options.is_no_loop && !command.is_keyspace_wide() {
        // A script may write any key, and is coordinated anyway.
        if !shards.is_empty() || command.has_script() {
            command.set_writer(tracker.id);
        }
    } else if !shards.is_empty() {
        tracker.until = until;
        tracker.writes.push_back(OwnWrite { sequence: until - 1, shards, wait: None });
    }
    context.feeds.due.extend(tracker.is_waiting().then_some(slot));
    context.core.handle(Input::Request(request));
}

/// Corrects the table by the keys that the scripts of an unanswered command have really read.
pub(super) fn take_script_reads(
    connection: &mut Connection,
    (token, read): (Token, &[Box<[u8]>]),
    context: &mut Context<'_>,
) {
    let slot = connection.slot();
    let sequence = connection.replies.first_sequence()
        + connection.replies.position(token).expect("it is pending") as u64;
    let Some(tracker) = &mut connection.state.tracker else { return };
    let Some((_, command)) = tracker.scripts.iter().find(|it| it.0 == sequence) else { return };
    let mut undeclared: HashSet<_> = read.iter().map(|key| &**key).collect();
    for key in command.script_keys() {
        let is_read = undeclared.remove(key);
        context.tracking.retain_one(key, slot, |reader| {
            let is_own = reader.tracker == tracker.id;
            reader.is_tentative &= !(is_own && is_read);
            !(is_own && reader.is_tentative && reader.until == sequence + 1)
        });
    }
    // They were not in the table when they were read, so they must not be cached.
    for key in undeclared {
        tracker.invalidate(&[Database::split(key).1], context.feeds.now_ms());
    }
}

fn track_reads(
    tracker: &mut Tracker,
    command: &mut Command,
    (slot, until): (usize, u64),
    context: &mut Context<'_>,
) {
    if command.has_script() {
        command.report_script_reads();
        tracker.scripts.push_back((until - 1, command.clone()));
        tracker.until = until;
    }
    let declared = command.script_keys().map(|key| (key, true));
    for (key, is_tentative) in declared.chain(command.read_keys().map(|key| (key, false))) {
        tracker.until = until;
        let shard = shard_of(key, context.core);
        if context.feeds.covers(shard, context.core) {
            let reader =
                Reader { slot, tracker: tracker.id, until, is_invalidated: false, is_tentative };
            context.tracking.add(key, reader);
            context.tracking.shards.insert(shard);
        } else {
            tracker.invalidate(&[Database::split(key).1], context.feeds.now_ms());
        }
    }
}

/// Executes `CLIENT TRACKING`, or returns what it needs first. The error is the reply.
fn switch(
    connection: &mut Connection,
    args: &[&[u8]],
    prepared: Preparation,
    context: &mut Context<'_>,
) -> Result<Begun, Reply> {
    let (slot, old) = (connection.slot(), connection.state.tracker.as_ref().map(|it| &it.options));
    let Some(options) = Options::parse(args, old)? else {
        end(connection, context);
        return Ok(Ok(()));
    };
    if !context.tracking.has_room(old, &options) {
        return Err(Reply::error(
            "OOM the prefixes of this core would take too much memory, so none was added; track \
             fewer, or raise maxmemory",
        ));
    }
    let needs_feeds = options.mode == Mode::Broadcast;
    let shards = if needs_feeds { all_shards(context.core) } else { Vec::new() };
    match (prepared, options.redirect) {
        (Preparation::None, target) if needs_feeds || target.is_some() => {
            let none = context.feeds.track(shards, 0, context.core);
            let wait = if needs_feeds { preparation::wait_for_all(context) } else { none };
            let Some(target) = target else { return Ok(Err(Reason::Feeds(wait))) };
            context.pubsub.find_target(target, (slot, connection.state.id));
            return Ok(Err(Reason::TargetSearch(wait)));
        }
        (Preparation::NoTarget, _) => {
            return Err(Reply::error("ERR The client ID you want redirect to does not exist"));
        }
        _ if shards.iter().all(|&it| context.feeds.covers(it, context.core)) => {}
        _ => return Err(preparation::refusal()),
    }
    old.into_iter().for_each(|old| context.tracking.leave(slot, old));
    context.tracking.join(slot, &options);
    let tracker = connection.state.tracker.get_or_insert_with(|| Box::new(Tracker::new()));
    (tracker.options, tracker.is_redirect_broken) = (options, false);
    Ok(Ok(()))
}

fn shard_of(key: &[u8], core: &Core) -> GroupId {
    core.config().map.group_of_slot(SlotId::of_key(key))
}

fn shards_of<'a>(keys: impl Iterator<Item = &'a [u8]>, core: &Core) -> Vec<GroupId> {
    let mut shards: Vec<_> = keys.map(|key| shard_of(key, core)).collect();
    shards.sort_unstable();
    shards.dedup();
    shards
}
