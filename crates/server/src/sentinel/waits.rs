//! The commands that wait: questions for a master while it is replaced, and `SENTINEL FAILOVER`.

use std::net::SocketAddr;
use std::time::Instant;

use coracle_engine::{Reply, command};
use coracle_setup::config::SentinelMode;
use tokio::time::sleep;

use super::commands::Conversation;
use super::monitor::Monitor;
use super::view::View;
use crate::access::{Identity, authorize};
use crate::admin::Logins;
use crate::clock::{boot_ms, wall};
use crate::denials::Place;
use crate::shared::Shared;

/// Whoever may execute this command may also replace a master.
const ADMINISTRATION: [&[u8]; 3] = [b"kv.config", b"set", b""];

/// The encoded reply to a command. `None` if no master is known: the connection is then closed,
/// because after an error some clients try no other Sentinel.
pub(super) async fn answer(
    monitor: &Monitor,
    conversation: &mut Conversation,
    words: &[&[u8]],
    client: SocketAddr,
) -> Option<Vec<u8>> {
    let shared = &monitor.shared;
    if let [command, sub, args @ ..] = words
        && command.eq_ignore_ascii_case(b"sentinel")
    {
        let (sub, failover) = (sub.to_ascii_lowercase(), &shared.failover);
        match &sub[..] {
            _ if shared.config.sentinel_mode() == SentinelMode::Local => {}
            // node-redis 5 asks this the moment its master has died, and tries the address that it
            // gets for ever. So the node gets time to notice too.
            b"master" => {
                let asked_at = Instant::now();
                sleep(monitor.two_ticks()).await;
                failover.news.notify_one();
                monitor.wait_until(|it| it.ticked_at > Some(asked_at)).await.then_some(())?;
            }
            // The replicas must know the client before it checks their role.
            b"replicas" | b"slaves" if failover.note_replica_client(client.ip()) => {
                sleep(2 * monitor.two_ticks()).await;
            }
            _ => {}
        }
        monitor.wait_until(View::is_confirmed).await.then_some(())?;
        if let (b"failover", [name]) = (&sub[..], args) {
            let result = match check_right(shared, conversation.login.as_ref(), client).await {
                Ok(()) => fail_over(monitor, name, client).await,
                refusal => refusal,
            };
            return Some(conversation.encode(&result.err().unwrap_or(Reply::OK)));
        }
    }
    Some(conversation.answer(words, &monitor.view()))
}

/// Checks the login only now, so that a change of the users applies.
async fn check_right(
    shared: &Shared,
    login: Option<&[Vec<u8>; 2]>,
    client: SocketAddr,
) -> Result<(), Reply> {
    let is_stale = boot_ms() >= shared.copies.current_until_ms();
    if (is_stale || shared.copies.holds_logins()) && shared.may_have_users() {
        return Err(Reply::error("TRYAGAIN this node does not know the newest users yet"));
    }
    let (users, delays, denials) = (&shared.users, &shared.login_delays, &shared.denials);
    let line = || format!("addr={client} cmd=sentinel|failover");
    let identity = match login {
        None => Identity::first(&users.current()),
        Some([name, password]) => {
            sleep(delays.delay(client.ip(), wall()).unwrap_or_default()).await;
            let logins = Logins { users, delays, denials, is_peer_secret: &|_| false, now: wall() };
            logins.check(name, password, client.ip(), line)?
        }
    };
    let spec = command::lookup(ADMINISTRATION[0]).expect("the table has the command");
    authorize(&identity, spec, &ADMINISTRATION)
        .map_err(|refusal| refusal.report(denials, Place::Connection, line, wall()))
}

async fn fail_over(monitor: &Monitor, name: &[u8], client: SocketAddr) -> Result<(), Reply> {
    if monitor.shared.config.sentinel_mode() == SentinelMode::Local {
        return Err(Reply::error("ERR each node names itself, because sentinel_mode is local"));
    }
    let view = monitor.view().clone();
    let at =
        view.position(name).ok_or_else(|| Reply::error("ERR No such master with that name"))?;
    let old = &view.masters[at];
    tracing::info!(target: "net", %client, "SENTINEL FAILOVER {}", old.name);
    monitor.shared.failover.replace_master(at, old.epoch);
    let is_replaced = |view: &View| view.masters.get(at).is_some_and(|it| it.epoch > old.epoch);
    monitor.wait_until(is_replaced).await.then_some(()).ok_or_else(|| {
        Reply::error("NOGOODSLAVE this node reaches no other fit node; see `coracle ctl status`")
    })?;
    monitor.shared.failover.dismiss(old.node.id);
    Ok(())
}
