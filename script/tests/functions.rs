//! Libraries of functions (Redis, "Redis functions"). The texts of errors are those of Redis 8.

use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_engine::Reply;
use coracle_engine::testing::show;
use coracle_script::planted::{Bug, plant};
use coracle_script::{
    Call, Function, Host, Interpreter, LIBRARY_BYTES_MAX, Limits, LogLevel, Registered, Sha,
    Stopped, library_name,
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
    interpreter().describe(Sha::of(&source), &source, &mut Echo::default()).map_err(|it| show(&it))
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
    interpreter().describe(Sha::of(bytes), bytes, host).unwrap();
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
    "rawset(top, 'x', 1)",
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
fn scripts_and_libraries_share_a_state_but_no_globals() {
    let (lua, source) = (&mut interpreter(), library("local n = 7", "return n"));
    let sha = Sha::of(source.as_bytes());
    lua.load(&interpreter().library_bytecode(sha, source.as_bytes()).unwrap()).unwrap();
    assert!(lua.has_library(sha) && !lua.is_compiled(sha));
    let script =
        Call { body: b"return KEYS[1]", keys: &[b"k"], args: &[], started: Instant::now() };
    for _ in 0..2 {
        assert_eq!(show(&lua.run(script, &mut Echo::default()).unwrap()), "$k");
        assert_eq!(call(lua, &source), ":7");
        let broken = b"#!lua name=l\nx()";
        assert!(lua.describe(Sha::of(broken), broken, &mut Echo::default()).is_err());
        assert_eq!(call(lua, &library("", "return type(keys)")), "$table");
    }
}

#[test]
fn a_call_ends_cleanly_at_whichever_allocation_fails() {
    let (lua, source) = (&mut interpreter(), library(STATE, "rawset(_G, 1, 1) return text .. n"));
    for count in 0.. {
        lua.fail_allocation(count);
        match try_call(lua, &source, &mut Echo::default()) {
            Ok(reply) => return assert_eq!((show(&reply).as_str(), count > 100), ("$a10", true)),
            Err(why) => assert_eq!(why, Stopped::Memory(LIMITS.memory_bytes), "{count}"),
        }
    }
}
