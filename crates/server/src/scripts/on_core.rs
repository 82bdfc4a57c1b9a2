//! Runs short scripts on the thread of a core, which saves two hand-offs for each pass.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use coracle_acl::{UserId, Users};
use coracle_engine::command::{Script, lookup};
use coracle_engine::{Declined, Reply, ShortRun, ShortScripts};
use coracle_script::{Bytecode, Call, Flags, Host, Interpreter, Library, Limits, LogLevel, Sha};
use coracle_setup::data_dir::StoredLibrary;
use coracle_setup::fatal::contain_panic;

use super::Scripts;
use super::function_calls::Named;
use super::libraries::Libraries;
use super::references::{REFERENCED_BYTES_MIN, referenced};
use super::task_queue::{Prepared, Task, TaskQueue};
use super::worker::Code;
use crate::access::{Identity, authorize};
use crate::clock::thread_cpu;
use crate::command_text::ScriptTrace;
use crate::mutex::lock;
use crate::users::CurrentUsers;

/// The limits of one command.
const LIMITS: Limits = Limits { time: Duration::from_millis(1), memory_bytes: 1 << 20 };
/// A drain begins no further command after this time.
const DRAIN_TIME: Duration = Duration::from_millis(4);
/// The longest script that runs on a core.
const TEXT_BYTES_MAX: usize = 256 << 10;
/// Bytecode that a core keeps. It begins again when it has more.
const BYTECODE_BYTES_MAX: usize = 1 << 20;
/// Scripts and libraries that the workers prepare for one core at a time.
const COMPILING_MAX: usize = 4;
/// Short scripts whose digests are remembered.
const RECENT_MAX: usize = 8;

/// The interpreter of one core.
pub(crate) struct CoreInterpreter {
    interpreter: Interpreter,
    /// The state for scripts is dropped with each run that is stopped, and gets them from here
    /// again.
    bytecode: HashMap<Sha, Bytecode>,
    bytecode_bytes: usize,
    compiling: Vec<Sha>,
    recent: VecDeque<(Box<[u8]>, Sha)>,
    libraries: Arc<Libraries>,
    /// Those of them for which the interpreter has no room.
    left_to_threads: HashSet<Sha>,
    users: Arc<Users>,
    users_generation: u64,
    /// The caller of the last script. To find out whether it has all rights takes long.
    caller: Option<(UserId, Identity)>,
    is_traced: bool,
}

impl CoreInterpreter {
    pub(crate) fn new(scripts: &Scripts, users: &CurrentUsers) -> Self {
        let memory_bytes = LIMITS.memory_bytes.min(scripts.limits.memory_bytes);
        let mut interpreter = Interpreter::short(LIMITS, thread_cpu);
        interpreter.set_sizes(memory_bytes, LIMITS.memory_bytes);
        let (users_generation, users) = (users.generation(), users.current());
        let (bytecode, compiling, recent) = Default::default();
        Self {
            interpreter,
            bytecode,
            bytecode_bytes: 0,
            is_traced: false,
            compiling,
            recent,
            libraries: scripts.libraries.current(),
            left_to_threads: HashSet::new(),
            users,
            users_generation,
            caller: None,
        }
    }

    /// Says whether this core records commands for monitors. The node's scripts then trace calls.
    pub(crate) fn set_traced(&mut self, is_traced: bool, scripts: &Scripts) {
        if std::mem::replace(&mut self.is_traced, is_traced) != is_traced {
            scripts.tracing_cores.fetch_add(if is_traced { 1 } else { -1 }, Ordering::Relaxed);
        }
    }

    /// Lends it to one drain of the engine.
    pub(crate) fn for_drain<'a>(
        &'a mut self,
        scripts: &'a Scripts,
        users: &CurrentUsers,
        tasks: &'a mut TaskQueue,
    ) -> Drain<'a> {
        if users.generation() != self.users_generation {
            (self.users_generation, self.users) = (users.generation(), users.current());
            self.caller = None;
        }
        self.follow_libraries(scripts, tasks);
        Drain {
            core: self,
            scripts,
            tasks,
            began: None,
            command_began: None,
            spent: Duration::ZERO,
        }
    }

    /// Short scripts come with their text, which is faster to compare than to hash.
    fn digest(&mut self, text: &[u8]) -> Sha {
        if let Some((_, sha)) = self.recent.iter().find(|(other, _)| **other == *text) {
            return *sha;
        }
        let sha = Sha::of(text);
        if text.len() < REFERENCED_BYTES_MIN {
            self.recent.truncate(RECENT_MAX - 1);
            self.recent.push_front((text.into(), sha));
        }
        sha
    }

    /// Takes the newest libraries, and gives up those that are no longer among them.
    #[inline]
    fn follow_libraries(&mut self, scripts: &Scripts, tasks: &mut TaskQueue) {
        if self.libraries.stored().version != scripts.libraries.version() {
            self.libraries = scripts.libraries.current();
            self.left_to_threads.clear();
            free(self.interpreter.release_libraries(|sha| self.libraries.has(sha)), tasks);
        }
    }

    /// Takes the result of a task that it has asked for.
    pub(crate) fn take(&mut self, prepared: Prepared, tasks: &mut TaskQueue) {
        let (Prepared::Script(sha, _) | Prepared::Library(sha, _)) = prepared else { return };
        self.compiling.retain(|&other| other != sha);
        match prepared {
            Prepared::Script(_, Some(bytecode)) => self.keep_bytecode(sha, bytecode),
            Prepared::Library(_, Some(library)) if !self.libraries.has(sha) => {
                free(vec![library], tasks);
            }
            Prepared::Library(_, Some(library)) => {
                if let Some(library) = self.interpreter.keep_library(sha, library) {
                    self.left_to_threads.insert(sha);
                    free(vec![library], tasks);
                }
            }
            _ => {}
        }
    }

    fn keep_bytecode(&mut self, sha: Sha, bytecode: Bytecode) {
        if self.bytecode_bytes + bytecode.bytes() > BYTECODE_BYTES_MAX {
            (self.bytecode, self.bytecode_bytes) = Default::default();
        }
        self.bytecode_bytes += bytecode.bytes();
        self.bytecode.insert(sha, bytecode);
    }
}

fn free(libraries: Vec<Library>, tasks: &mut TaskQueue) {
    if !libraries.is_empty() {
        tasks.push(Task::Free(libraries));
    }
}

/// The scripts of one drain.
pub(crate) struct Drain<'a> {
    core: &'a mut CoreInterpreter,
    scripts: &'a Scripts,
    tasks: &'a mut TaskQueue,
    began: Option<Instant>,
    /// The scripts of one command share their time limit.
    command_began: Option<Instant>,
    /// The time from `began` to the last look at the clock.
    spent: Duration,
}

impl Drain<'_> {
    /// Makes a script ready to run, or has a worker compile it for later calls.
    fn prepare(&mut self, body: &[u8]) -> Result<Sha, Declined> {
        let reference = referenced(body);
        if body.len() > TEXT_BYTES_MAX {
            return Err(Declined::NeedsThread);
        }
        let sha = reference.unwrap_or_else(|| self.core.digest(body));
        let CoreInterpreter { interpreter, bytecode, .. } = self.core;
        let loaded = match bytecode.get(&sha) {
            _ if interpreter.is_compiled(sha) => return Ok(sha),
            Some(bytecode) => contain_panic(|| interpreter.load(bytecode)),
            None if reference.is_none() && body.len() < REFERENCED_BYTES_MIN => {
                contain_panic(|| interpreter.compile(body))
            }
            None => {
                let text = reference.map_or_else(|| Some(body.into()), |_| self.text(body));
                text.inspect(|text| self.compile_script(sha, text));
                return Err(Declined::NotCompiled);
            }
        };
        match loaded {
            Some(Ok(())) if interpreter.is_compiled(sha) => Ok(sha),
            _ => Err(Declined::NeedsThread),
        }
    }

    /// The same for a library, which comes with its top level run.
    fn prepare_library(&mut self, library: &Arc<StoredLibrary>) -> Result<(), Declined> {
        let sha = Sha::from_bytes(library.digest);
        if self.core.interpreter.has_library(sha) {
            return Ok(());
        }
        if self.core.left_to_threads.contains(&sha) {
            return Err(Declined::NeedsThread);
        }
        self.compile(sha, || Task::LoadLibrary(Arc::clone(library)));
        Err(Declined::NotCompiled)
    }

    fn compile_script(&mut self, sha: Sha, text: &[u8]) {
        self.compile(sha, || Task::Compile(sha, text.into()));
    }

    fn compile(&mut self, sha: Sha, task: impl FnOnce() -> Task) {
        let CoreInterpreter { compiling, bytecode, .. } = self.core;
        if compiling.len() < COMPILING_MAX
            && !compiling.contains(&sha)
            && !bytecode.contains_key(&sha)
        {
            compiling.push(sha);
            self.tasks.push(task());
        }
    }

    #[inline(never)]
    fn run_function(
        &mut self,
        named: Named<'_>,
        script: &Script<'_>,
        began: Instant,
        keys: &mut ShortRun<'_>,
    ) -> Result<Reply, Declined> {
        self.core.follow_libraries(self.scripts, self.tasks);
        let libraries = Arc::clone(&self.core.libraries);
        // A leader must run no version that the node of the client knows to be replaced.
        if libraries.stored().version < named.version {
            return Err(Declined::NotCompiled);
        }
        let found =
            named.find(&libraries, script.is_read_only).map_err(|_| Declined::NeedsThread)?;
        self.prepare_library(found.library)?;
        keys.declare_allow_oom(found.flags().allows_oom());
        self.run_code(Code::Function(found.function()), &found.library.source, script, began, keys)
    }

    /// `body` is the source of the code, or a reference to it. The drain `began` then.
    #[inline(always)]
    fn run_code(
        &mut self,
        code: Code<'_>,
        body: &[u8],
        script: &Script<'_>,
        began: Instant,
        keys: &mut ShortRun<'_>,
    ) -> Result<Reply, Declined> {
        if keys.workspace().is_first_script() {
            self.command_began = Some(Instant::now());
        }
        let started = self.command_began.unwrap_or(began);
        let call = Call { body, keys: &script.keys, args: &script.args, started };
        let (CoreInterpreter { interpreter, users, caller, .. }, id) =
            (&mut *self.core, UserId(keys.workspace().caller()));
        caller.take_if(|(last, _)| *last != id);
        let (_, user) = caller.get_or_insert_with(|| (id, Identity::of_id(users, id)));
        let mut host = Keys { keys, user, is_unusual: false, trace: self.scripts.trace() };
        match contain_panic(|| code.run(interpreter, call, &mut host)) {
            Some(Ok(reply)) if !host.is_unusual => {
                host.trace.into_iter().for_each(|trace| host.keys.trace(trace.finish()));
                Ok(reply)
            }
            _ => Err(Declined::NeedsThread),
        }
    }
}

impl ShortScripts for Drain<'_> {
    fn run(&mut self, script: Script<'_>, keys: &mut ShortRun<'_>) -> Result<Reply, Declined> {
        let began = *self.began.get_or_insert_with(Instant::now);
        if let Some(named) = Named::parse(script.body) {
            return self.run_function(named, &script, began, keys);
        }
        let sha = self.prepare(script.body)?;
        // A reference has the first line of its script.
        if let Some(is_allowed) = Flags::allows_oom(script.body) {
            keys.declare_allow_oom(is_allowed);
        }
        self.run_code(Code::Script(sha), script.body, &script, began, keys)
    }

    fn is_late(&mut self) -> bool {
        self.spent = self.began.map_or(Duration::ZERO, |began| began.elapsed());
        self.spent >= DRAIN_TIME
    }

    fn spent_us(&self) -> u64 {
        self.spent.as_micros() as u64
    }

    fn users_version(&self) -> u64 {
        self.core.users.version()
    }

    fn text(&self, body: &[u8]) -> Option<Arc<[u8]>> {
        let text = match referenced(body) {
            Some(sha) => lock(&self.scripts.cache).referenced(sha)?,
            None => body.into(),
        };
        (text.len() <= TEXT_BYTES_MAX).then_some(text)
    }

    fn learn(&mut self, text: &[u8]) {
        if text.len() <= TEXT_BYTES_MAX && Flags::of(text).is_ok() {
            self.compile_script(Sha::of(text), text);
        }
    }
}

/// The host of a script on a core.
struct Keys<'a, 'b> {
    keys: &'a mut ShortRun<'b>,
    user: &'a Identity,
    /// It has done what belongs into the logs of its client's node, where a worker repeats it.
    is_unusual: bool,
    trace: Option<ScriptTrace>,
}

impl Host for Keys<'_, '_> {
    fn begin(&mut self, uses_receiver_counts: bool) {
        self.keys.allow_node_queries(uses_receiver_counts);
    }

    fn call(&mut self, args: &[&[u8]]) -> Reply {
        // The workspace refuses unknown commands.
        let is_denied = !self.user.has_all_rights()
            && args.first().and_then(|name| lookup(name)).is_some()
            && !self.allows(args);
        self.is_unusual |= is_denied;
        self.trace.iter_mut().for_each(|trace| trace.add(self.keys.workspace(), args));
        if is_denied { Reply::Null } else { self.keys.call(args) }
    }

    fn allows(&self, args: &[&[u8]]) -> bool {
        let spec = args.first().and_then(|name| lookup(name));
        spec.is_some_and(|spec| authorize(self.user, spec, args).is_ok())
    }

    fn is_refused(&self) -> bool {
        self.is_unusual || self.keys.workspace().is_refused()
    }

    fn seed(&self) -> u64 {
        self.keys.workspace().seed()
    }

    fn log(&mut self, level: LogLevel, _: &str) {
        self.is_unusual |=
            level != LogLevel::Debug || tracing::enabled!(target: "node", tracing::Level::DEBUG);
    }
}
