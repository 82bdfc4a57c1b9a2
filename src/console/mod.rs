//! The web console on the admin port (docs/operations/console.md).
//!
//! In: HTTP requests. Out: the files of the page, and JSON for it. The console is a client of the
//! cluster with the login of its visitor, so the nodes check its rights as for any client. It sends
//! only commands that read.
//!
//! Not here: connections and their limits (`crates/server`), and the state of shards (`ctl`).

mod clients;
mod events;
mod history;
mod http;
mod keys;
mod logins;
mod poller;
mod workload;

use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use coracle_server::{Console, LocalNode, Visit};
use hyper::header::SET_COOKIE;
use hyper::{Method, Response, StatusCode};
use serde_json::{Value, json};

use self::events::Events;
use self::http::{Query, Refusal};
use self::keys::Inspector;
use self::logins::Logins;
use self::poller::Poller;

/// Interval at which the node's own state is compared with the last one.
const TICK: Duration = Duration::from_secs(1);
/// Requests for keys under way. Without a majority they wait, and must leave room for overviews.
const INSPECTIONS_MAX: usize = 4;

struct WebConsole {
    node: LocalNode,
    logins: Arc<Logins>,
    events: Arc<Events>,
    poller: Arc<Poller>,
    /// Each request for keys holds a reference.
    inspections: Arc<()>,
}

/// Starts the console's threads. Without visitors they send nothing.
pub(crate) fn start(node: LocalNode) -> io::Result<Option<Arc<dyn Console>>> {
    if !node.config().values().console {
        return Ok(None);
    }
    let logins = Arc::new(Logins::new(node.clone()));
    let (events, poller) = (Arc::<Events>::default(), Arc::new(Poller::new(node.clone())));
    let (observed, recorded, swept) = (node.clone(), Arc::clone(&events), Arc::clone(&logins));
    thread::Builder::new().name("console-events".to_owned()).spawn(move || {
        loop {
            recorded.record(observed.config().id.get(), observed.observe());
            swept.sweep();
            thread::sleep(TICK);
        }
    })?;
    let running = Arc::clone(&poller);
    thread::Builder::new().name("console-poller".to_owned()).spawn(move || running.run())?;
    Ok(Some(Arc::new(WebConsole { node, logins, events, poller, inspections: Arc::default() })))
}

impl Console for WebConsole {
    fn file(&self, path: &str) -> Option<Response<String>> {
        http::file(path)
    }

    fn answer(&self, visit: &Visit) -> Response<String> {
        self.route(visit).unwrap_or_else(|refusal| {
            // The login has ended, unless this was an attempt at another one.
            if refusal.status == StatusCode::UNAUTHORIZED && visit.request.method() == Method::GET {
                self.logins.log_out(visit);
            }
            refusal.into()
        })
    }
}

impl WebConsole {
    fn route(&self, visit: &Visit) -> Result<Response<String>, Refusal> {
        http::check_site(visit)?;
        let with_cookie = |cookie| {
            let mut response = http::json("{}".to_owned());
            response.headers_mut().insert(SET_COOKIE, cookie);
            response
        };
        match (visit.request.method(), visit.request.uri().path()) {
            (&Method::POST, "/api/login") => self.logins.log_in(visit).map(with_cookie),
            (&Method::POST, "/api/logout") => Ok(with_cookie(self.logins.log_out(visit))),
            (&Method::GET, "/api/overview") => self.overview(visit).map(http::json),
            (&Method::GET, "/api/history") => self.history(visit).map(http::json),
            (&Method::GET, "/api/workload") => self.inspect(visit, workload::read),
            (&Method::GET, "/api/clients") => self.inspect(visit, clients::read),
            (&Method::GET, "/api/keys") => self.inspect(visit, Inspector::list),
            (&Method::GET, "/api/key") => self.inspect(visit, Inspector::key),
            _ => Err(Refusal::new(StatusCode::NOT_FOUND, "The console has no such request.")),
        }
    }

    fn inspect(
        &self,
        visit: &Visit,
        read: fn(&mut Inspector, &Query) -> Result<Value, Refusal>,
    ) -> Result<Response<String>, Refusal> {
        let (client, query) = (self.logins.visitor(visit)?.for_keys()?, Query::of(visit));
        let inspection = Arc::clone(&self.inspections);
        if Arc::strong_count(&inspection) > 1 + INSPECTIONS_MAX {
            let text = "Too many requests for keys are under way; try again.";
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, text));
        }
        Ok(http::json(read(&mut Inspector::new(client, &query)?, &query)?.to_string()))
    }

    fn history(&self, visit: &Visit) -> Result<String, Refusal> {
        let visitor = self.logins.visitor(visit)?;
        let denials = visitor.denials()?;
        if let Some(why) = &denials.cluster {
            return Err(Refusal::new(StatusCode::FORBIDDEN, why));
        }
        self.poller.latest(&visitor, &denials);
        Ok(self.poller.history(Query::of(visit).number("from")?))
    }

    /// Everything on the first page. A visitor with few rights gets the reasons in place of parts.
    fn overview(&self, visit: &Visit) -> Result<String, Refusal> {
        let visitor = self.logins.visitor(visit)?;
        let denials = visitor.denials()?;
        let poll = denials.cluster.is_none().then(|| self.poller.latest(&visitor, &denials));
        let poll = poll.flatten();
        let config = self.node.config();
        let own = json!({
            "name": coracle_text::one_line(config.cluster.as_bytes()),
            "node": config.id.get(),
            "user": visitor.user(),
            "flags": visitor.flags(),
            "now_ms": events::now_ms(),
            "denials": denials,
        });
        // These parts are encoded once for all visitors.
        let cluster = poll.as_ref().map_or("null", |it| &it.cluster);
        let slow = poll.as_ref().filter(|_| denials.slow.is_none());
        let slow = slow.map_or("[]", |it| it.slow_commands(&visitor));
        let events = if denials.cluster.is_none() { self.events.json() } else { "[]".to_owned() };
        Ok(format!(r#"{{"visit":{own},"cluster":{cluster},"slow":{slow},"events":{events}}}"#))
    }
}
