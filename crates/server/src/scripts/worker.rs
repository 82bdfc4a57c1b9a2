//! A worker thread: runs scripts and the engine's other slow jobs.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use coracle_acl::UserId;
use coracle_engine::command::{Script, lookup};
use coracle_engine::{Exchange, Job, JobDone, Reply, Workspace};
use coracle_script::{
    Call, Flags, Function, Host, Interpreter, Library, LogLevel, REPLY_BYTES_MAX, Sha, Stopped,
};
use coracle_setup::data_dir::StoredLibrary;
use coracle_setup::fatal::contain_panic;

use super::Scripts;
use super::cache::Origin;
use super::commands::no_script;
use super::function_calls::Named;
use super::library_changes::{LibraryChange, Sources};
use super::references::referenced;
use super::running::{RunningFunction, WorkerState};
use super::task_queue::{Done, Home, Order, Prepared, Task};
use super::waiters::Handoff;
use crate::access::{Identity, authorize};
use crate::clock::wall;
use crate::command_text::ScriptTrace;
use crate::denials::{Denials, Place};
use crate::mutex::lock;
use crate::users::CurrentUsers;
use crate::worker_thread::prepare_thread;

/// Stack of a worker or a core: twice what the interpreter asks for. Only used pages take memory.
pub(crate) const STACK_BYTES: usize = 16 << 20;
/// Of the memory of a large command, Lua's heap and the reply of a script may take these fractions.
/// The rest is for its keys, and for the replies to its calls.
const HEAP_PART: usize = 2;
const REPLY_PART: usize = 3;
/// A pass begins no further command after this time: its batch may hold locks.
const BATCH_TIME: Duration = Duration::from_millis(20);
/// A waiting script keeps a thread that others need for this multiple of the time up to its first
/// wait. That is what it has lost by giving way before, so such losses stay a fraction.
const KEEP_FACTOR: u32 = 4;

impl Scripts {
    /// Serves as worker `number` until the process ends. Nobody waits for that: a script that is
    /// cut off has written nothing.
    pub(crate) fn work(&self, number: usize, users: &CurrentUsers, denials: &Denials) {
        prepare_thread();
        let state = &self.workers[number];
        let interpreter = Interpreter::new(self.limits, Arc::clone(&state.kill));
        let mut worker = Worker { scripts: self, users, denials, state, interpreter, version: 0 };
        let is_large = number + 1 == self.workers.len();
        for Order { task, home } in if is_large { &self.large_queue.1 } else { &self.queue.1 } {
            self.idle_workers.fetch_sub(usize::from(!is_large), Ordering::Relaxed);
            worker.release_libraries();
            let done = match task {
                Task::Job(job) => {
                    Done::Job(worker.run(*job, self.exchange(state, &home, is_large)))
                }
                Task::Load(token, body) => Done::Reply(token, worker.load(&body)),
                Task::Compile(sha, body) => {
                    let bytecode = worker.interpret(|lua| lua.bytecode(&body));
                    Done::Prepared(Prepared::Script(sha, bytecode.ok()))
                }
                Task::LoadLibrary(library) => {
                    let sha = Sha::from_bytes(library.digest);
                    Done::Prepared(Prepared::Library(sha, worker.load_library(&library)))
                }
                Task::Free(libraries) => {
                    drop(libraries);
                    Done::Prepared(Prepared::Freed)
                }
                Task::Describe(token, sources) => Done::Described(token, worker.describe(sources)),
            };
            self.idle_workers.fetch_add(usize::from(!is_large), Ordering::Relaxed);
            home.deliver((done, None));
        }
    }

    /// Lets the scripts of a job that begins now wait for their core. A large command keeps its
    /// thread, since no other may begin.
    fn exchange(
        &self,
        state: &Arc<WorkerState>,
        home: &Arc<Home>,
        is_large: bool,
    ) -> Box<Exchange> {
        let (home, handoff) = (Arc::clone(home), Arc::new(Handoff::new(&self.kills)));
        let (queue, idle) = (self.queue.0.clone(), Arc::clone(&self.idle_workers));
        let (state, began, mut keep_time) = (Arc::clone(state), Instant::now(), None);
        Box::new(move |id, done| {
            let keep_time = *keep_time.get_or_insert_with(|| KEEP_FACTOR * began.elapsed());
            let is_needed = || !is_large && queue.len() > idle.load(Ordering::Relaxed);
            let must_leave = || is_needed() && began.elapsed() >= keep_time;
            // A core on the same CPU may answer each wait before this thread looks again.
            if must_leave() {
                handoff.put(None);
            }
            home.deliver((Done::Job(done), Some((id, state.kind(), Arc::clone(&handoff)))));
            handoff.take(must_leave).map(|job| *job)
        })
    }
}

/// What an interpreter is to run.
#[derive(Clone, Copy)]
pub(super) enum Code<'a> {
    Script(Sha),
    Function(Function<'a>),
}

impl Code<'_> {
    #[inline(always)]
    pub(super) fn run(
        self,
        lua: &mut Interpreter,
        call: Call<'_>,
        host: &mut dyn Host,
    ) -> Result<Reply, Stopped> {
        match self {
            Self::Script(sha) => lua.run(sha, call, host),
            Self::Function(function) => lua.call(function, call, host),
        }
    }
}

struct Worker<'a> {
    scripts: &'a Scripts,
    users: &'a CurrentUsers,
    denials: &'a Denials,
    state: &'a WorkerState,
    interpreter: Interpreter,
    /// That of the libraries when the interpreter last gave up those that are gone.
    version: u64,
}

impl Worker<'_> {
    fn run(&mut self, job: Job, exchange: Box<Exchange>) -> JobDone {
        // The scripts of one command share their time limit.
        let (began, started) = (Instant::now(), Cell::new(None));
        let state = self.state;
        let mut run = |script: Script<'_>, workspace: &mut Workspace| {
            if started.get().is_none() {
                state.set_running(true);
                started.set(Some(Instant::now()));
            }
            let started = started.get().unwrap_or(began);
            match Named::parse(script.body) {
                Some(named) => self.run_function(named, &script, started, workspace),
                None => self.run_script(&script, started, workspace),
            }
        };
        let mut is_late = || {
            started.set(None);
            began.elapsed() >= BATCH_TIME
        };
        let done = job.run(&mut run, &mut is_late, exchange);
        state.set_running(false);
        done
    }

    fn run_script(
        &mut self,
        script: &Script<'_>,
        started: Instant,
        workspace: &mut Workspace,
    ) -> Result<Reply, Reply> {
        let (sha, source) = match referenced(script.body) {
            // It is missing only if the client has left, or has made the reference up.
            Some(sha) => {
                (sha, Some(lock(&self.scripts.cache).referenced(sha).ok_or_else(no_script)?))
            }
            None => (Sha::of(script.body), None),
        };
        let body = source.as_deref().unwrap_or(script.body);
        if let Some(is_allowed) = Flags::allows_oom(body) {
            workspace.declare_allow_oom(is_allowed);
        }
        let call = Call { body, keys: &script.keys, args: &script.args, started };
        self.run_code(Code::Script(sha), call, workspace)
    }

    fn run_function(
        &mut self,
        named: Named<'_>,
        script: &Script<'_>,
        started: Instant,
        workspace: &mut Workspace,
    ) -> Result<Reply, Reply> {
        let libraries = self.scripts.libraries.current();
        let found = match named.find(&libraries, script.is_read_only) {
            Ok(found) => found,
            Err(result) => return result,
        };
        workspace.declare_allow_oom(found.flags().allows_oom());
        let (function, body) = (found.function(), &found.library.source);
        self.state.set_function(Some(RunningFunction::new(function.name, script, started)));
        let call = Call { body, keys: &script.keys, args: &script.args, started };
        let result = self.run_code(Code::Function(function), call, workspace);
        self.state.set_function(None);
        result
    }

    fn run_code(
        &mut self,
        code: Code<'_>,
        call: Call<'_>,
        workspace: &mut Workspace,
    ) -> Result<Reply, Reply> {
        let user = Identity::of_id(&self.users.current(), UserId(workspace.caller()));
        let Scripts { limits, lends_memory, .. } = *self.scripts;
        let (is_large, room) =
            (workspace.room_bytes().is_some(), workspace.room_bytes().unwrap_or(0));
        let heap_bytes = limits.memory_bytes.max(if lends_memory { room / HEAP_PART } else { 0 });
        let reply_bytes = REPLY_BYTES_MAX.max(room / REPLY_PART);
        self.interpreter.set_sizes(heap_bytes, reply_bytes);
        let mut host = Keys { workspace, user, denials: self.denials, trace: self.scripts.trace() };
        let result = self.interpret(|lua| code.run(lua, call, &mut host));
        host.trace.into_iter().for_each(|trace| workspace.trace(trace.finish()));
        match result {
            // As in Redis, the other commands of a transaction are executed all the same.
            Err(why @ Stopped::Syntax(_)) => {
                if let Code::Script(sha) = code {
                    lock(&self.scripts.cache).remove(sha);
                }
                Ok(why.reply())
            }
            Err(why @ Stopped::Killed) => {
                workspace.cancel();
                Err(why.reply())
            }
            Err(Stopped::Memory(_)) if is_large && lends_memory => {
                Err(out_of_memory("the script", heap_bytes))
            }
            Err(Stopped::ReplySize) if is_large => {
                Err(out_of_memory("the reply of the script", reply_bytes))
            }
            Err(why @ (Stopped::Memory(_) | Stopped::ReplySize)) => {
                if lends_memory || why == Stopped::ReplySize {
                    workspace.exceed_step();
                }
                Err(why.reply())
            }
            result => result.map_err(|why| why.reply()),
        }
    }

    fn load(&mut self, body: &[u8]) -> Reply {
        if let Err(why) = self.interpret(|lua| lua.compile(body)) {
            return why.reply();
        }
        let sha = Sha::of(body);
        lock(&self.scripts.cache).insert(sha, body, Origin::Load);
        sha.reply()
    }

    fn describe(&mut self, sources: Sources) -> Result<LibraryChange, Reply> {
        self.interpreter.set_sizes(self.scripts.limits.memory_bytes, REPLY_BYTES_MAX);
        let (sizes, current) = (&self.scripts.library_sizes, self.scripts.libraries.current());
        let mut bytes = 0;
        let mut change = sources.run(|source| {
            let described = self.interpret(|lua| Ok(lua.describe(source, &mut TopLevel)));
            let functions;
            (functions, bytes) = described.map_err(|why| why.reply())??;
            Ok(functions)
        })?;
        // To measure the others can take seconds, so all other reasons for a refusal come first.
        if change.apply(current.stored(), true).is_ok()
            && let LibraryChange::Load(_, loaded, _) = &mut change
            && let Ok(library) = loaded
            && let Err(refusal) = sizes
                .check(library, bytes, &current, |it| self.load_library(it).map(|it| it.bytes()))
        {
            *loaded = Err(refusal);
        }
        Ok(change)
    }

    fn load_library(&mut self, library: &StoredLibrary) -> Option<Library> {
        self.interpreter.set_sizes(self.scripts.limits.memory_bytes, REPLY_BYTES_MAX);
        self.interpret(|lua| lua.load_library(&library.source)).ok()
    }

    /// Frees the libraries that were deleted or replaced.
    fn release_libraries(&mut self) {
        if self.version != self.scripts.libraries.version() {
            let libraries = self.scripts.libraries.current();
            self.version = libraries.stored().version;
            self.interpreter.release_libraries(|sha| libraries.has(sha));
        }
    }

    /// Contains a panic of the interpreter: no script may end the node, and all that it can damage
    /// is thrown away.
    fn interpret<T>(
        &mut self,
        act: impl FnOnce(&mut Interpreter) -> Result<T, Stopped>,
    ) -> Result<T, Stopped> {
        let why = "the Lua interpreter failed: see the log of the node";
        contain_panic(|| act(&mut self.interpreter))
            .unwrap_or_else(|| Err(Stopped::Failed(why.to_owned())))
    }
}

fn out_of_memory(what: &str, room_bytes: usize) -> Reply {
    Reply::Error(format!(
        "OOM {what} needs more than {room_bytes} bytes of memory, which is all that this node has \
         free for it; split the work, or raise 'maxmemory'; nothing was written"
    ))
}

/// The host of a script: authorizes its calls, executes them, and takes its log lines.
struct Keys<'a> {
    workspace: &'a mut Workspace,
    /// The sender of the script, with the rights that it had when this run began.
    user: Identity,
    trace: Option<ScriptTrace>,
    denials: &'a Denials,
}

impl Host for Keys<'_> {
    fn begin(&mut self, uses_receiver_counts: bool) {
        self.workspace.allow_node_queries(uses_receiver_counts);
    }

    fn call(&mut self, args: &[&[u8]]) -> Reply {
        // The workspace refuses unknown commands.
        let spec = args.first().and_then(|name| lookup(name));
        match spec.map(|spec| authorize(&self.user, spec, args)) {
            Some(Err(refusal)) => refusal.report(self.denials, Place::Script, String::new, wall()),
            _ => {
                self.trace.iter_mut().for_each(|trace| trace.add(self.workspace, args));
                self.workspace.call(args)
            }
        }
    }

    fn allows(&self, args: &[&[u8]]) -> bool {
        let spec = args.first().and_then(|name| lookup(name));
        spec.is_some_and(|spec| authorize(&self.user, spec, args).is_ok())
    }

    fn is_refused(&self) -> bool {
        self.workspace.is_refused()
    }

    fn patience(&self) -> Option<usize> {
        self.workspace.patience()
    }

    fn interrupt(&mut self) {
        self.workspace.interrupt();
    }

    fn seed(&self) -> u64 {
        self.workspace.seed()
    }

    fn log(&mut self, level: LogLevel, line: &str) {
        log(level, line);
    }
}

/// The host of a library's top level, which can only log.
struct TopLevel;

impl Host for TopLevel {
    fn call(&mut self, _: &[&[u8]]) -> Reply {
        unreachable!("a top level has no `redis.call`")
    }

    fn log(&mut self, level: LogLevel, line: &str) {
        log(level, line);
    }
}

fn log(level: LogLevel, line: &str) {
    // As a field it is quoted, so a script cannot make up log lines of the node.
    match level {
        LogLevel::Debug => tracing::debug!(target: "node", line, "script says"),
        LogLevel::Notice => tracing::info!(target: "node", line, "script says"),
        LogLevel::Warning => tracing::warn!(target: "node", line, "script says"),
    }
}

#[cfg(test)]
mod tests {
    use coracle_control::{Configuration, Node};
    use coracle_engine::command::Selection;
    use coracle_engine::testing::{Nowhere, addr};
    use coracle_engine::{
        ClientId, ClusterMap, Core, CoreConfig, Drain, Effects, Input, ReadMode, Recovery, Request,
        Token, Via, WallMillis,
    };

    use coracle_setup::config::test_config;

    use super::*;
    use crate::access::Caller;
    use crate::scripts::decode;

    /// Takes a script without keys through a core and a worker, and returns its reply.
    fn eval(user: UserId, body: &str) -> Reply {
        let configuration = Configuration::first([(1, Node::default())].into(), 1, 8, 2);
        let (map, me) = (ClusterMap::of(configuration.into()), addr(1, 0));
        let mut core = Core::new(CoreConfig::new(me, map.clone()), Recovery::new(map, me));
        let config = test_config("--id 1 --cluster t --data-dir /d --node 1=h:1/2/3");
        let scripts = Scripts::new(&config);
        let state = &scripts.workers[0];
        let interpreter = Interpreter::new(scripts.limits, Arc::clone(&state.kill));
        let (users, denials) = (&CurrentUsers::new(None), &Denials::default());
        let mut worker =
            Worker { scripts: &scripts, users, denials, state, interpreter, version: 0 };

        let spec = lookup(b"EVAL").expect("it exists");
        let caller = Caller { user, selection: Selection::CLUSTER };
        let command = decode(caller, spec, &[b"EVAL", body.as_bytes(), b"0"]).expect("it is valid");
        let (client, token, at) = (ClientId(0), Token(0), WallMillis(1));
        let (via, read_mode) = (Via::Plain, ReadMode::Leader);
        core.handle(Input::Request(Request { client, token, via, read_mode, at, command }));
        let mut effects = Effects::default();
        core.drain(Drain::All, &mut Nowhere, &mut Nowhere, &mut effects);
        effects.batch.take().into_iter().for_each(|it| core.handle(Input::Persisted(it)));
        let job = effects.jobs.pop().expect("a job");
        core.handle(Input::JobDone(worker.run(job, Box::new(|_, _| unreachable!("no keys")))));
        core.drain(Drain::All, &mut Nowhere, &mut Nowhere, &mut effects);
        effects.batch.take().into_iter().for_each(|it| core.handle(Input::Persisted(it)));
        core.drain(Drain::All, &mut Nowhere, &mut Nowhere, &mut effects);
        effects.replies.pop().expect("a reply").1
    }

    #[test]
    fn the_calls_of_a_script_are_authorized_for_its_sender() {
        let deleted = UserId(9);
        let cases = [
            (deleted, "GET", "NOAUTH "),
            // It is allowed, and fails only because its argument is no number.
            (UserId::DEFAULT, "SELECT", "ERR "),
            (deleted, "NOSUCH", "ERR Unknown Redis command"),
        ];
        for (user, name, want) in cases {
            let reply = eval(user, &format!("return redis.pcall('{name}', 'k')"));
            assert!(matches!(&reply, Reply::Error(text) if text.starts_with(want)), "{reply:?}");
        }
    }
}
