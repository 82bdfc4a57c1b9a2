//! Follows the node's view of the cluster for all connections of the port.

use std::cell::{Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_setup::config::SentinelMode;
use tokio::sync::{Notify, broadcast};
use tokio::time::timeout;

use super::events::{self, Event};
use super::switches::{self, Switches};
use super::view::View;
use crate::shared::Shared;

/// Time between two looks at a node that has no news.
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// A connection that is behind by more notices is closed.
const NOTICES_MAX: usize = 32;
/// How long a command waits for a master, beyond a few ticks.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// What all connections act on.
#[derive(Clone, Default)]
pub(super) struct Notice {
    pub(super) events: Rc<[Event]>,
    pub(super) stays_open: bool,
}

pub(super) struct Monitor {
    pub(super) shared: Arc<Shared>,
    view: RefCell<View>,
    new_view: Notify,
    notices: broadcast::Sender<Notice>,
}

impl Monitor {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let (view, notices) = (View::of(&shared).into(), broadcast::Sender::new(NOTICES_MAX));
        Self { shared, view, new_view: Notify::new(), notices }
    }

    pub(super) fn view(&self) -> Ref<'_, View> {
        self.view.borrow()
    }

    /// The notices for a new connection; `None` if it is to be closed.
    pub(super) fn subscribe(&self) -> Option<broadcast::Receiver<Notice>> {
        self.view().is_open.then(|| self.notices.subscribe())
    }

    /// The time in which the nodes act on something.
    pub(super) fn two_ticks(&self) -> Duration {
        2 * Duration::from_millis(self.shared.config.values().raft_tick_ms.into())
    }

    /// Returns whether the view meets a condition soon.
    pub(super) async fn wait_until(&self, condition: impl Fn(&View) -> bool) -> bool {
        let met = async {
            while !condition(&self.view()) {
                self.new_view.notified().await;
            }
        };
        timeout(WAIT_MAX + self.two_ticks(), met).await.is_ok()
    }

    /// Returns when the node has withdrawn, and subscribers have been sent to another one.
    pub(super) async fn run(&self) {
        let (failover, mode) = (&self.shared.failover, self.shared.config.sentinel_mode());
        let (mut switches, mut announced) = (Switches::default(), None);
        loop {
            let (is_withdrawn, mut view) = (failover.is_withdrawn(), View::of(&self.shared));
            // After a pause, the clients have long switched, and some would reconnect again.
            view.is_open &= !self.view().is_outdated();
            let is_done = is_withdrawn && !view.me.is_fit && (view.is_confirmed() || !view.is_open);
            let events = match mode {
                SentinelMode::Local if is_done => switches::at_stop(&view),
                SentinelMode::Local => switches.next(&view, Instant::now()),
                _ => news(&mut announced, &view),
            };
            view.is_open |= view.is_cut_off && is_planted!("cut-off-node-publishes");
            view.is_open &= !is_done;
            self.tell(view, events);
            if is_done {
                return;
            }
            _ = timeout(LOOK_PAUSE, failover.news.notified()).await;
        }
    }

    fn tell(&self, view: View, events: Vec<Event>) {
        let (is_open, was_open) = (view.is_open, self.view.replace(view).is_open);
        self.new_view.notify_waiters();
        for (channel, text) in &events {
            tracing::info!(target: "net", "Sentinel: {channel} {text}");
        }
        if is_open != was_open {
            let verb = if is_open { "takes" } else { "closes" };
            tracing::info!(target: "net", "the Sentinel port {verb} connections");
        }
        if is_open != was_open || !events.is_empty() {
            // It fails only if there is no connection.
            _ = self.notices.send(Notice { events: events.into(), stays_open: is_open });
        }
    }
}

/// The events since the view that subscribers know.
fn news(announced: &mut Option<View>, view: &View) -> Vec<Event> {
    if !view.is_open {
        *announced = None;
    } else if view.is_confirmed()
        && let Some(old) = announced.replace(view.clone())
    {
        return events::between(&old, view);
    }
    Vec::new()
}
