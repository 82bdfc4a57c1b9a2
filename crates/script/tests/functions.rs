//! Libraries of functions (Redis, "Redis functions"). The texts of errors are those of Redis 8.

use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_engine::Reply;
use coracle_engine::testing::show;
use coracle_script::planted::{Bug, plant};
use coracle_script::{
    Call, Function, Host, Interpreter, LIBRARIES_MEMORY_BYTES_MAX, LIBRARY_BYTES_MAX, Limits,
    LogLevel, Registered, Sha, Stopped, library_name,
};

const LIMITS: Limits = Limits { time: Duration::from_secs(600), memory_bytes: 16 << 20 };
const CHANGED: &str = "-ERR the function has changed a variable";

#[derive(Default)]
struct Echo {
    lines: Vec<String>,
    is_refused: bool,
}

impl Host for Echo {
    fn call(&mut self, args: &[&[u8]]) -> Reply {
        self.is_refused = args[0] == b"refuse";
        Reply::Bulk(args.join(&b' '))
    }

    fn is_refused(&self) -> bool {
        self.is_refused
    }

    fn log(&mut self, _: LogLevel, line: &str) {
        self.lines.push(line.to_owned());
    }

    fn seed(&self) -> u64 {
        1
    }
}

fn interpreter() -> Interpreter {
    Interpreter::new(LIMITS, Arc::default())
}

/// A library whose one function `f` has this body, in its third line.
fn library(top: &str, body: &str) -> String {
    format!("#!lua name=l\n{top}\nredis.register_function('f', function(keys, args) {body} end)")
}

fn describe(code: &str) -> Result<Vec<Registered>, String> {
    let source = format!("#!lua name=l\n{code}").into_bytes();
    interpreter().describe(&source, &mut Echo::default()).map(|it| it.0).map_err(|it| show(&it))
}

fn try_call(lua: &mut Interpreter, source: &str, host: &mut Echo) -> Result<Reply, Stopped> {
    let body = source.as_bytes();
    let function = Function { library: Sha::of(body), position: 0, name: "f" };
    lua.call(function, Call { body, keys: &[b"k"], args: &[b"a"], started: Instant::now() }, host)
}

fn call(lua: &mut Interpreter, source: &str) -> String {
    show(&try_call(lua, source, &mut Echo::default()).unwrap_or_else(|why| why.reply()))
}

#[test]
fn the_first_line_names_the_library() {
    let long = format!("#!lua name=l\n{}", " ".repeat(LIBRARY_BYTES_MAX));
    for (source, want) in [
        ("#!lua name=a_1\n", "a_1"),
        ("#!LUA  NAME=\"B\" \r\n", "B"),
        ("return 1", "-ERR Missing library metadata"),
        ("#!lua name=a", "-ERR Invalid library metadata"),
        ("#!lua name='a\n", "-ERR Invalid library metadata"),
        ("#!lua name='a'b\n", "-ERR Invalid library metadata"),
        ("#!lua\n", "-ERR Library name was not given"),
        ("#!lua name=\n", "-ERR Library names can only"),
        ("#!js name=a-b\n", "-ERR Library names can only"),
        ("#!lua name=a name=a\n", "-ERR Invalid metadata value, name argument"),
        ("#!lua name=a flags=x\n", "-ERR Invalid metadata value given: flags=x"),
        ("#! name=a\n", "-ERR Engine '' not found"),
        (&long, "-ERR the library has 1048589 bytes, at most 1048576"),
    ] {
        let got = library_name(source.as_bytes()).unwrap_or_else(|it| show(&it));
        assert!(got.starts_with(want), "{source:.40}: {got}");
    }
}

#[test]
fn both_forms_register_a_function() {
    let all = describe(
        "local function f() end redis.register_function(12, f) redis.register_function{ \
         FUNCTION_NAME = 'B', callback = f, description = 'd', \
         flags = {'no-cluster', 'No-Writes', 'no-writes'}}",
    );
    let shown = |it: Registered| (it.name, it.flags.names().collect(), it.description);
    let want = [
        ("12".to_owned(), vec![], None),
        ("B".to_owned(), vec!["no-writes", "no-cluster"], Some(b"d".to_vec())),
    ];
    assert_eq!(all.unwrap().into_iter().map(shown).collect::<Vec<_>>(), want);
}

#[test]
fn a_wrong_top_level_gets_the_error_of_redis() {
    for (code, want) in [
        ("foo bar", "-ERR Error compiling function: user_function:2: '=' expected"),
        ("return 1", "-ERR No functions registered"),
        ("while true do end", "registering functions: ERR FUNCTION LOAD timeout"),
        ("x = 1", "functions: ERR user_function:2: Attempt to modify a readonly table"),
        ("redis.log = 1", "Attempt to modify a readonly table"),
        ("return math.pi", "user_function:2: Script attempted to access nonexistent global"),
        ("redis.call('ping')", "nonexistent global variable 'call'"),
        ("r()", "functions: ERR wrong number of arguments to redis.register_function"),
        ("r('a')", "with a single argument is only applicable to Lua table"),
        ("r({}, r)", "first argument to redis.register_function must be a string"),
        ("r('a', 'b')", "second argument to redis.register_function must be a function"),
        ("r('a b', r)", "Library names can only contain"),
        ("r('a', r) r('A', r)", "Function already exists in the library"),
        ("r{callback = r}", "must get a function name argument"),
        ("r{function_name = 'a'}", "must get a callback argument"),
        ("r{other = 1}", "unknown argument given to redis.register_function"),
        ("r{[true] = 1}", "named argument key given to redis.register_function is not a string"),
        ("r{flags = 'a'}", "must be a table representing function flags"),
        ("r{flags = {{}}}", "unknown flag given"),
        (
            "local d = ('x'):rep(2^20) for i = 1, 99 do r{function_name = i, callback = r, \
          description = d} end",
            "bytes of memory",
        ),
    ] {
        let got = describe(&format!("local r = redis.register_function {code}")).unwrap_err();
        assert!(got.contains(want), "{code}: {got}");
    }
}

#[test]
fn a_function_has_its_arguments_and_the_globals_of_scripts() {
    let lua = &mut interpreter();
    for (body, want) in [
        ("return redis.call(keys[1], args[1], cjson.encode({1}))", "$k a [1]"),
        ("return top.LOG_WARNING", ":3"),
        ("error('x')", "-ERR user_function:3: x script: f, on @user_function:3."),
        ("return KEYS", "-ERR user_function:3: Script attempted to access nonexistent global"),
        ("return top.call", "-ERR user_function:3: Script attempted to access nonexistent global"),
        ("x = 1", "-ERR user_function:3: Attempt to modify a readonly table"),
        ("redis.register_function()", "-ERR user_function:3: attempt to call field"),
        ("top.register_function()", "-ERR redis.register_function can only be called on"),
    ] {
        let got = call(lua, &library("local top = redis", body));
        assert!(got.starts_with(want), "{body}: {got}");
    }
}

#[test]
fn only_loading_logs_the_lines_of_a_top_level() {
    let source = library("redis.log(redis.LOG_NOTICE, 'top')", "redis.log(2, 'call')");
    let (bytes, host) = (source.as_bytes(), &mut Echo::default());
    interpreter().describe(bytes, host).unwrap();
    try_call(&mut interpreter(), &source, host).unwrap();
    assert_eq!(host.lines, ["top", "call"]);
}

const STATE: &str = "local n, yes, text, unset, list = 0, true, 'a' .. 1, nil, {3, 1, 2} \
    local map, top, words = {a = {b = 1}, [list] = 1}, redis, ('a b'):gmatch('%a') \
    local function bump(by) n = n + by end local module = {bump = bump}";

/// Redis would keep each of these changes for the next call.
const CHANGES: &[&str] = &[
    "n = n + 1",
    "n = n + 1 error('x')",
    "module.bump(1)",
    "yes = false",
    "text = nil collectgarbage() text = 'a' .. 2",
    "unset = false",
    "bump = function() end",
    "list[1] = 4",
    "list[4] = 4",
    "table.remove(list)",
    "table.sort(list)",
    "map.a.b = 2",
    "map.a.b, map.a.c = nil, 1",
    "map.a = {b = 1}",
    "for key in pairs(map) do if type(key) == 'table' then key.x = 1 end end",
    "setmetatable(map.a, {})",
    "rawset(map, 'x', 1)",
    "table.insert(list, 1)",
    "table.insert(list, -99, 1)",
    "table.sort(list, function(a, b) return a > b end)",
    "setmetatable({}, {__newindex = setmetatable({}, {__newindex = map})}).x = 1",
    "local own = setmetatable({}, {}) getmetatable(own).__newindex = map own.x = 1",
    "setmetatable({}, {__newindex = function(_, key) map[key] = 1 end}).x = 1",
    "(keys and map or {}).x = 1",
    "(not keys and {} or map).x = 1",
    "local own = {} own = map own.x = 1",
    "local own = {} for _ = 1, 2 do own.x = 1 own = map end",
    "local own = {} local function swap() own = map end swap() own.x = 1",
    "local _ = {a = 1, b = (function() map.x = 1 end)(), c = 1}",
    "coroutine.wrap(function() n = 1 coroutine.yield() end)()",
    "pcall(function() local own = {} own.a, map.a.b = 1, 2 error('x') end)",
    "words()",
];

#[test]
fn a_call_that_changes_its_library_is_refused() {
    let lua = &mut interpreter();
    for body in CHANGES.iter().flat_map(|it| [it, it]) {
        let got = call(lua, &library(STATE, body));
        assert!(got.starts_with(CHANGED), "{body}: {got}");
    }
    plant(Some(Bug::LibraryKeepsState));
    let counter = library(STATE, "n = n + 1 return n");
    assert_eq!([call(lua, &counter), call(lua, &counter)], [":1", ":2"]);
    plant(None);
}

#[test]
fn a_call_may_read_its_library_and_undo_its_changes() {
    let lua = &mut interpreter();
    for body in [
        "collectgarbage() return map.a.b + #list + n - 3",
        "bump(1) local seen = n bump(-1) return seen",
        "for i = 4, 99 do list[i] = i end for i = 4, 99 do list[i] = nil end return list[2]",
        "map.a.c = 1 map.a.c = nil collectgarbage() return map.a.b",
        "rawset(top, 'x', (rawget(top, 'x') or 0) + 1) return top.x",
        "setmetatable(map, {__mode = 'kv'}) setmetatable(map, nil) collectgarbage() return map.a.b",
        "local own = 0 local function add() own = own + 1 end add() return own",
    ] {
        let source = library(STATE, body);
        assert_eq!([call(lua, &source), call(lua, &source)], [":1", ":1"], "{body}");
    }
}

/// A pass may end anywhere, and its state is used again.
#[test]
fn a_run_that_its_host_ends_leaves_nothing_behind() {
    let lua = &mut interpreter();
    let source = library(STATE, "if n > 0 then return 'seen' end bump(1) redis.call('refuse')");
    for _ in 0..2 {
        assert!(call(lua, &source).contains("a command of the script was refused"));
    }
    assert_eq!(
        call(lua, &library("", "rawset(_G, 'x', 1) rawset(math, 'x', 1) return math.x")),
        ":1"
    );
    let reader = library("", "return {rawget(math, 'x') or 0, rawget(_G, 'x') or 0}");
    assert_eq!(call(lua, &reader), show(&Reply::Array(vec![Reply::Integer(0); 2])));
}

#[test]
fn scripts_and_libraries_share_an_interpreter_but_no_globals() {
    let (lua, source) = (&mut interpreter(), library("local n = 7", "return n"));
    let sha = Sha::of(source.as_bytes());
    let sent = source.clone();
    let loaded = std::thread::spawn(move || interpreter().load_library(sent.as_bytes()).unwrap());
    assert!(lua.keep_library(sha, loaded.join().unwrap()).is_none());
    assert!(lua.has_library(sha) && !lua.is_compiled(sha));
    let script =
        Call { body: b"return KEYS[1]", keys: &[b"k"], args: &[], started: Instant::now() };
    for _ in 0..2 {
        assert_eq!(
            show(&lua.run(Sha::of(script.body), script, &mut Echo::default()).unwrap()),
            "$k"
        );
        assert_eq!(call(lua, &source), ":7");
        let broken = b"#!lua name=l\nx()";
        assert!(lua.describe(broken, &mut Echo::default()).is_err());
        assert_eq!(call(lua, &library("", "return type(keys)")), "$table");
    }
}

#[test]
fn a_call_ends_cleanly_at_whichever_allocation_fails() {
    let body = "rawset(_G, 1, 1) bump(1) list[4] = text .. n local seen = list[4] \
                list[4] = nil bump(-1) return seen";
    let source = library(STATE, body);
    for is_loaded in [false, true] {
        let lua = &mut interpreter();
        for count in 0.. {
            if is_loaded {
                assert_eq!(call(lua, &source), "$a11", "{count}");
            } else {
                lua.release_libraries(|_| false);
            }
            lua.fail_allocation(Some(count));
            let result = try_call(lua, &source, &mut Echo::default());
            lua.fail_allocation(None);
            let Err(why) = result else {
                assert_eq!((result, count > 5), (Ok(Reply::Bulk(b"a11".to_vec())), true));
                break;
            };
            assert_eq!(why, Stopped::Memory(LIMITS.memory_bytes), "{count}");
        }
    }
}

/// Also the order of `pairs`, and the length of a list with holes, are as before. The collector
/// takes its steps at other moments in each round.
#[test]
fn a_refused_call_leaves_no_trace_in_its_library() {
    let look = "local seen = {n, tostring(yes), text, tostring(unset), #list, map.a.b, type(bump)} \
                for key in pairs(map.a) do seen[#seen + 1] = key end \
                for key, it in pairs(list) do seen[#seen + 1] = key .. it end \
                return table.concat(seen, ' ') .. tostring(getmetatable(map.a))";
    let more = [
        "for i = 1, 99 do map.a[i .. 'x'] = {} list[i] = {} end",
        "setmetatable(map, {__mode = 'kv'}) collectgarbage()",
        "map.a, text, bump, module, list[2] = nil collectgarbage()",
    ];
    for change in CHANGES.iter().chain(&more) {
        let body = format!(
            "if #args == 0 then {look} end \
             local function churn() for _ = 1, #args[1] do local _ = {{}} end end \
             churn() do {change} end churn()"
        );
        let (lua, source) = (&mut interpreter(), library(STATE, &body));
        let mut run = |args: &[&[u8]]| {
            let body = source.as_bytes();
            let function = Function { library: Sha::of(body), position: 0, name: "f" };
            let call = Call { body, keys: &[], args, started: Instant::now() };
            show(&lua.call(function, call, &mut Echo::default()).unwrap_or_else(|it| it.reply()))
        };
        let before = run(&[]);
        assert!(before.starts_with("$0 true a1 nil 3 1 function b 13"), "{before}");
        for round in 0..40 {
            assert!(run(&[&vec![0; round * 13]]).starts_with(CHANGED), "{change}");
            assert_eq!(run(&[]), before, "{change}");
        }
    }
}

/// Barriers move jumps, lines and the ranges of variables, which errors name.
#[test]
fn a_function_answers_as_the_same_script_does() {
    let long_list = format!("local t = {{{}}} t.n = #t return t.n", "1,".repeat(26_000));
    let others = [
        "local t, n = {}, 0 for i = 1, 9 do if i % 2 == 0 then t[i] = i else t.x = i end end \
         while n < 3 do n = n + 1 t[n] = n if n == 2 then break end end \
         repeat t.y = n n = n - 1 until n == 0 for k, v in pairs({a = 1}) do t[k] = v end \
         return {t[1], t[2], t[8], t.x, t.y, t.a}",
        "local n = 0 local function f() n = n + 1 return n < 3 and f() or {a = n, n} end \
         return f()",
        "local a = {} a.b = 1 local c a.d = 2\n c.e = 3",
        "local a = {} a.b = {}\n a.b.c.d = 1",
        "local a = {} a[nil] = 1",
        "setmetatable({}, {__newindex = function() error('mine', 2) end}).x = 1",
        "local t = {} setmetatable(t, {__newindex = t}).x = 1",
        &long_list,
    ];
    let cases = include_str!("cases.txt").lines().filter(|it| !it.starts_with('#'));
    let cases = cases.filter_map(|line| Some(line.split_once(" => ")?.0));
    let is_portable =
        |it: &&str| !["KEYS", "ARGV", "replicate"].iter().any(|word| it.contains(word));
    let bodies: Vec<_> = cases.filter(is_portable).chain(others).map(str::to_owned).collect();
    let compare = move || {
        let lua = &mut interpreter();
        for body in bodies {
            let (script, started) = (format!("\n\n{body}").into_bytes(), Instant::now());
            let script = Call { body: &script, keys: &[], args: &[], started };
            let want = match lua.run(Sha::of(script.body), script, &mut Echo::default()) {
                Err(Stopped::Syntax(_)) => continue,
                want => show(&want.unwrap_or_else(|why| why.reply())),
            };
            let got = call(lua, &library("", &body)).replace("user_function", "user_script");
            let start = |text: &str| text.split(" script: ").next().map(str::to_owned);
            assert_eq!(start(&got), start(&want), "{body:.200}");
        }
    };
    std::thread::Builder::new().stack_size(8 << 20).spawn(compare).unwrap().join().unwrap();
}

/// A library of `rows` small tables, whose function runs `body`.
fn with_rows(number: usize, rows: usize, body: &str) -> String {
    library(&format!("local rows = {{}} for i = 1, {rows} do rows[i] = {{i, {number}}} end"), body)
}

/// It fails if the library is not loaded, since it has no source.
fn call_loaded(lua: &mut Interpreter, library: Sha, action: &str) -> Result<Reply, Stopped> {
    assert!(lua.has_library(library), "{action}");
    let call = Call { body: b"", keys: &[], args: &[action.as_bytes()], started: Instant::now() };
    lua.call(Function { library, position: 0, name: "f" }, call, &mut Echo::default())
}

#[test]
fn twelve_large_libraries_stay_loaded_whatever_runs_beside_them() {
    let body = "if args[1] == 'change' then rows[8][2] = -1 end \
                if args[1] == 'grow' then local s = 'x' while true do s = s .. s end end \
                if args[1] == 'refuse' then rows[8] = nil redis.call('refuse') end \
                return rows[8][2]";
    let lua = &mut interpreter();
    let sources: Vec<_> = (0..12).map(|number| with_rows(number, 20_000, body)).collect();
    sources.iter().for_each(|source| assert!(call(lua, source).starts_with(':')));
    let greedy =
        Call { body: b"return ('x'):rep(2^30)", keys: &[], args: &[], started: Instant::now() };
    assert!(lua.run(Sha::of(greedy.body), greedy, &mut Echo::default()).is_err());
    for (number, source) in (0..).zip(&sources) {
        let library = Sha::of(source.as_bytes());
        for action in ["change", "grow", "refuse"] {
            assert!(call_loaded(lua, library, action).is_err(), "{action}");
            assert_eq!(call_loaded(lua, library, "read"), Ok(Reply::Integer(number)));
        }
    }
}

#[test]
fn a_reloaded_library_is_noticed() {
    plant(Some(Bug::LibraryReloaded));
    let result =
        std::panic::catch_unwind(twelve_large_libraries_stay_loaded_whatever_runs_beside_them);
    plant(None);
    assert!(result.is_err());
}

/// The memory of a run stands for its work here: the journal has a copy of all that is compared.
#[test]
fn a_call_pays_only_for_the_tables_that_it_writes_to() {
    let body = "rows[8][1] = 0 rows[8][1] = 8 return #rows";
    let lua = &mut Interpreter::new(Limits { memory_bytes: 2048, ..LIMITS }, Arc::default());
    let source = with_rows(0, 50_000, body);
    let library = Sha::of(source.as_bytes());
    lua.keep_library(library, interpreter().load_library(source.as_bytes()).unwrap());
    assert_eq!(call_loaded(lua, library, ""), Ok(Reply::Integer(50_000)));
}

#[test]
fn the_garbage_of_calls_stays_near_the_size_of_their_library() {
    for (rows, bytes) in [(1, 200_000), (1, 4_000_000), (5000, 100_000), (5000, 4_000_000)] {
        let body = format!(
            "local before = gcinfo() local _ = ('x'):rep({bytes}) .. args[1] return before"
        );
        let (lua, source) = (&mut interpreter(), with_rows(0, rows, &body));
        let (sha, library) = (Sha::of(source.as_bytes()), lua.load_library(source.as_bytes()));
        let resident = library.as_ref().unwrap().bytes();
        lua.keep_library(sha, library.unwrap());
        for round in 0..40 {
            let Ok(Reply::Integer(used)) = call_loaded(lua, sha, &round.to_string()) else {
                panic!()
            };
            assert!(
                used as usize * 1024 < 4 * resident + (1 << 20),
                "{rows}, {bytes}: {used} KiB of {resident}"
            );
        }
    }
}

/// An earlier release, or a dump of Redis, may have brought more than `FUNCTION LOAD` takes.
#[test]
fn libraries_beyond_the_limit_still_run_in_bounded_memory() {
    let lua = &mut Interpreter::new(Limits { memory_bytes: 64 << 20, ..LIMITS }, Arc::default());
    let top = |number| format!("local text = ('{number}'):rep(2^25)");
    let sources: Vec<_> = (0..6).map(|it| library(&top(it), "return text:byte() - 48")).collect();
    for (number, source) in sources.iter().enumerate() {
        assert_eq!(call(lua, source), format!(":{number}"));
    }
    let another = lua.load_library(sources[0].as_bytes()).unwrap();
    assert!(lua.keep_library(Sha::of(b""), another).is_some());
    assert_eq!(lua.release_libraries(|_| false).len(), LIBRARIES_MEMORY_BYTES_MAX >> 25);
}
