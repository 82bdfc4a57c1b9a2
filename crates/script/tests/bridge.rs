//! What the bridge to Lua must keep up (`docs/internals/lua.md`): clean errors wherever memory ends
//! or a host panics, and runs that see nothing of each other.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_engine::Reply;
use coracle_engine::testing::show;
use coracle_script::planted::{Bug, plant};
use coracle_script::{Call, Host, Interpreter, Limits, LogLevel, Sha, Stopped};

const LIMITS: Limits = Limits { time: Duration::from_secs(600), memory_bytes: 16 << 20 };

#[derive(Default)]
struct Echo {
    calls: usize,
    is_refused: bool,
}

impl Host for Echo {
    fn call(&mut self, args: &[&[u8]]) -> Reply {
        self.calls += 1;
        self.is_refused |= args[0] == b"refuse";
        match args[0] {
            b"panic" => panic!("the host has a bug"),
            b"fail" => Reply::error("ERR failed"),
            b"calls" => Reply::Integer(self.calls as i64),
            b"nested" => (0..40).fold(Reply::OK, |inner, _| Reply::Array(vec![inner])),
            b"kinds" => Reply::Map(vec![
                (Reply::Integer(1), Reply::Set(vec![Reply::Bulk(b"member".to_vec())])),
                (Reply::Integer(2), Reply::Double(0.5)),
                (Reply::Integer(3), Reply::Verbatim("text".to_owned())),
                (Reply::Integer(4), Reply::OwnedStatus("FINE".to_owned())),
                (Reply::Boolean(true), Reply::Null),
            ]),
            _ => Reply::Array(args[1..].iter().map(|arg| Reply::Bulk(arg.to_vec())).collect()),
        }
    }

    fn is_refused(&self) -> bool {
        self.is_refused
    }

    fn log(&mut self, _: LogLevel, _: &str) {}

    fn seed(&self) -> u64 {
        1
    }
}

fn interpreter() -> Interpreter {
    Interpreter::new(LIMITS, Arc::default())
}

fn run_with(lua: &mut Interpreter, body: &str, args: &[&[u8]]) -> Result<String, Stopped> {
    let call = Call { body: body.as_bytes(), keys: args, args, started: Instant::now() };
    lua.run(Sha::of(call.body), call, &mut Echo::default()).map(|reply| show(&reply))
}

fn run(lua: &mut Interpreter, body: &str) -> Result<String, Stopped> {
    run_with(lua, body, &[b"first", b"second"])
}

fn on_large_stack(test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(test);
    thread.expect("a thread starts").join().expect("the test passes");
}

/// Calls `act` with its first allocation refused, then its second, and so on, until it succeeds.
/// Each failure drops a Lua state, which asserts that its heap is empty. Memcheck finds other
/// leaks.
fn fail_each_allocation<T>(
    name: &str,
    mut act: impl FnMut(&mut Interpreter) -> Result<T, Stopped>,
) -> T {
    let mut lua = interpreter();
    for count in 0.. {
        lua.fail_allocation(Some(count));
        let result = act(&mut lua);
        lua.fail_allocation(None);
        match result {
            Ok(_) if count == 0 => panic!("{name} allocates nothing"),
            Ok(result) => return result,
            Err(why) => assert_eq!(why, Stopped::Memory(LIMITS.memory_bytes), "{count}: {name}"),
        }
        assert_eq!(run(&mut lua, "return ARGV[2]").as_deref(), Ok("$second"), "{count}: {name}");
    }
    unreachable!("{name} makes few allocations")
}

/// Between them, these use every library that is written in Rust, and every way to allocate.
const ALLOCATING: &[&str] = &[
    "return redis.call('echo', KEYS[1], 12, 0.5, ARGV[2] .. 'x'), redis.call('nested')",
    "local a = redis.call('kinds') redis.setresp(3) return {a, redis.call('kinds')}",
    "return {redis.pcall('fail'), redis.pcall({}), pcall(redis.call, 'fail')}",
    "redis.log(0, 1.5, 'x') redis.acl_check_cmd('get', 1) redis.call('fail')",
    "error({err = redis.sha1hex(1.5)})",
    "return coroutine.wrap(function() coroutine.yield(redis.call('nested')) end)()",
    "local a, b = cmsgpack.unpack(cmsgpack.pack({1, 'ab', {k = true}}, 2.5)) \
     return {a, cmsgpack.unpack_one('\\161a\\1'), cmsgpack.unpack_limit(('\\1'):rep(50), 45)}",
    "return {select(2, pcall(cmsgpack.unpack, '\\129\\192\\1')), pcall(cmsgpack.unpack, '\\145')}",
    "local j = cjson.new() j.decode_array_with_array_mt(true) j.encode_max_depth('9') \
     return j.encode(j.decode('{\"a\": [[], 0x10, null, \"x\\\\n\"]}'))",
    "return {('a=1'):gsub('%w', function(c) return redis.call('echo', c .. c)[1] end), \
     ('ab'):gsub('.', setmetatable({}, {__index = function(_, c) return c:byte() end}))}",
    "for a in ('a b'):gmatch('%w') do string.find(123, '(2)') end return ('ab'):match('(.)()')",
    "return {struct.unpack('Bc0', struct.pack('Bc0', 2, 12)), struct.size('i'), \
     bit.tohex(bit.bor('1', 2)), math.randomseed('1'), math.random('9')}",
    "local t = {} for i = 99, 1, -1 do t[-i] = i end table.insert(t, -99, 1) \
     return {table.concat({1, 2}), ('%d'):format(1), pcall(unpack, t, 1, 9000)}",
    "local t = {2, 1} table.sort(t) table.insert(math, 1) rawset(_G, 'x', t) \
     for i = 1, 100 do t[1] = i end collectgarbage() return xpcall(bit.bor, tostring)",
];

#[test]
fn a_run_ends_cleanly_at_whichever_allocation_fails() {
    for body in ALLOCATING {
        let want = run(&mut interpreter(), body).unwrap();
        assert!(!want.starts_with("-ERR user_script"), "{want}");
        assert_eq!(fail_each_allocation(body, |lua| run(lua, body)), want);
    }
}

/// Lua makes an error of its own of these refusals, or a script catches them.
#[test]
fn a_refusal_ends_the_run_whatever_becomes_of_its_error() {
    let growing = [
        "return select('#', unpack({}, 1, 500))",
        "return select('#', ('a'):rep(500):byte(1, -1))",
        "return coroutine.wrap(function(...) return 1 end)(unpack({}, 1, 500))",
        "return select('#', coroutine.wrap(function() return unpack({}, 1, 500) end)())",
        "return select('#', struct.unpack(('b'):rep(99), ('a'):rep(99)))",
    ];
    let catchers = [
        "return f()",
        "return {pcall(f)}",
        "return {xpcall(f, function() return 'handled' end)}",
        "return {xpcall(error, f)}",
        "return {coroutine.resume(coroutine.create(f))}",
        "return {pcall(string.gsub, 'a', 'a', f)}",
    ];
    for (grow, catcher) in growing.iter().flat_map(|it| catchers.map(|catcher| (it, catcher))) {
        let body = format!("local function f() {grow} end {catcher}");
        let want = run(&mut interpreter(), &body).unwrap();
        assert_eq!(fail_each_allocation(&body, |lua| run(lua, &body)), want, "{body}");
    }
}

/// The heap is full when the jobs have been taken, and before they are put back.
#[test]
fn no_command_follows_a_refusal() {
    let body = b"local jobs = redis.call('echo', unpack(ARGV)) redis.call('calls') \
                 redis.call('echo', select(2, pcall(unpack, jobs, 1, 5000)))";
    let (mut stops, args) = (0, vec![&b"job"[..]; 100]);
    for memory_bytes in (1..16).map(|it| it << 13) {
        let mut lua = Interpreter::new(Limits { memory_bytes, ..LIMITS }, Arc::default());
        let (mut host, started) = (Echo::default(), Instant::now());
        let result =
            lua.run(Sha::of(body), Call { body, keys: &[], args: &args, started }, &mut host);
        stops += usize::from(result.is_err() && host.calls == 2);
        assert!(result.is_ok() || host.calls < 3, "{memory_bytes}: {result:?}");
        assert!(
            memory_bytes > 80_000 || result == Err(Stopped::Memory(memory_bytes)),
            "{result:?}"
        );
    }
    assert!(stops > 0);
}

#[test]
fn a_script_may_raise_the_text_of_a_refusal() {
    let body = "return select(2, pcall(error, 'not enough memory', 0))";
    assert_eq!(run(&mut interpreter(), body).as_deref(), Ok("$not enough memory"));
}

/// Lua would stop collecting for all later runs.
#[test]
fn no_spelling_changes_a_setting_of_the_collector() {
    let lua = &mut interpreter();
    run(lua, "collectgarbage('setpause\\0x', 1e6) collectgarbage()").unwrap();
    let body = "for _ = 1, 2^11 do local _ = {('x'):rep(2^8):byte(1, -1)} end return gcinfo()";
    assert!(run(lua, body).unwrap()[1..].parse::<usize>().unwrap() < 4096);
}

#[test]
fn bytecode_fails_cleanly_at_whichever_allocation_fails() {
    let body = b"local function f(a) return a .. 'x' end return f(1)";
    let bytecode = fail_each_allocation("a dump", |lua| lua.bytecode(body));
    assert!(fail_each_allocation("a load", |lua| {
        lua.load(&bytecode).map(|()| lua.is_compiled(Sha::of(body)))
    }));
}

/// There, tables are filled in protected calls.
#[test]
fn a_large_heap_fails_cleanly_at_whichever_allocation_fails() {
    let large = vec![b'x'; 3 << 20];
    let body = "return cjson.decode('[1, 2, {\"a\": 3}]')[3].a";
    assert_eq!(fail_each_allocation(body, |lua| run_with(lua, body, &[&large])), ":3");
}

/// Lua raises errors of its own at 200 nested C calls, also while it handles another error.
#[test]
fn functions_work_or_fail_cleanly_at_any_depth_of_calls() {
    let body = "local function f() \
                  cjson.decode('[[1]]') pcall(cmsgpack.unpack, '\\129\\192\\1') \
                  redis.pcall('echo', 1); ('a'):gsub('a', f) \
                end \
                return select(2, pcall(f))";
    on_large_stack(move || {
        assert_eq!(run(&mut interpreter(), body).as_deref(), Ok("$C stack overflow"));
    });
}

#[test]
fn a_full_frame_has_room_for_a_nested_reply() {
    let body = "local t = {} for i = 1, 7999 do t[i] = i end \
                return #redis.call('nested', 1, 2, 3, unpack(t))";
    assert_eq!(run(&mut interpreter(), body).as_deref(), Ok(":1"));
}

#[test]
fn a_panic_of_the_host_reaches_the_caller_past_any_handler() {
    let catchers = [
        "f()",
        "pcall(f)",
        "xpcall(f, f)",
        "coroutine.resume(coroutine.create(f))",
        "pcall(string.gsub, 'a', 'a', f)",
        "pcall(table.sort, {1, 2}, f)",
    ];
    let mut lua = interpreter();
    for catcher in catchers {
        let body = format!("local function f() redis.pcall('panic') end {catcher} redis.call('x')");
        let call = Call { body: body.as_bytes(), keys: &[], args: &[], started: Instant::now() };
        let mut host = Echo::default();
        let panic = catch_unwind(AssertUnwindSafe(|| lua.run(Sha::of(call.body), call, &mut host)))
            .unwrap_err();
        assert_eq!((panic.downcast_ref(), host.calls), (Some(&"the host has a bug"), 1));
        assert!(!lua.is_compiled(Sha::of(call.body)), "the state is dropped");
        assert_eq!(run(&mut lua, "return 1").as_deref(), Ok(":1"));
    }
}

/// Ways in which a run ends after which its Lua state is used again.
const ENDINGS: [&str; 3] = ["", "error('x')", "redis.call('refuse')"];

#[test]
fn no_write_to_a_view_reaches_the_next_run() {
    let writes = [
        "rawset(_G, 1, 1) rawset(_G, 'KEYS', {}) rawset(_G, 'type', 1)",
        "_G.rawset(redis, 'call', 1)",
        "pcall(rawset, math, 1, 1)",
        "coroutine.wrap(function() rawset(cjson, 1, 1) coroutine.yield() end)()",
        "table.insert(_G, 1)",
        "table.insert(string, 1, 1)",
        "pcall(table.insert, table, 1)",
        "table.foreach({1}, function() table.insert(getmetatable(bit), 1) end)",
        "table.remove(struct) table.remove(struct, 0) table.sort(struct) pcall(table.setn, bit, 1)",
        "pcall(setmetatable, cmsgpack, {}) pcall(function() ('').x = 1 end)",
        "pcall(function() getmetatable('').__index.x = 1 end)",
        "cjson.encode_number_precision(1) cjson.new().encode_max_depth(1) redis.setresp(3)",
    ];
    let look = "local entries = 0 \
                for _, view in ipairs({_G, bit, cjson, cmsgpack, coroutine, math, redis, string, \
                                       struct, table, getmetatable(bit)}) do \
                  for _ in pairs(view) do entries = entries + 1 end \
                end \
                return {entries, type(string.x), KEYS[1], redis.call('kinds')[4], \
                        cjson.encode(0.25), cjson.new().encode({{}})}";
    let mut lua = interpreter();
    for (write, ending) in writes.iter().flat_map(|write| ENDINGS.map(|end| (write, end))) {
        let wrote = run(&mut lua, &format!("{write} {ending}"));
        assert!(!matches!(wrote, Err(Stopped::Syntax(_))), "{wrote:?}");
        let seen = run(&mut lua, look);
        assert_eq!(seen.as_deref(), Ok("[:0 $nil $first $0.5 $0.25 $[{}]]"), "{write} {ending}");
    }
}

#[test]
fn keys_and_arguments_end_with_their_run() {
    let mut lua = interpreter();
    for ending in ENDINGS {
        let body = format!("ARGV.x, KEYS.x = 1, 1 setmetatable(ARGV, {{}}) {ending}");
        assert!(!matches!(run(&mut lua, &body), Err(Stopped::Syntax(_))));
        let look = "return {next(KEYS) or 0, next(ARGV) or 0, getmetatable(ARGV) or 0}";
        assert_eq!(run_with(&mut lua, look, &[]).as_deref(), Ok("[:0 :0 :0]"), "{ending}");
    }
}

#[test]
fn each_run_calls_its_own_host() {
    let mut lua = interpreter();
    for ending in ENDINGS {
        let body = format!("coroutine.wrap(function() redis.call('x') end)() {ending}");
        assert!(!matches!(run(&mut lua, &body), Err(Stopped::Syntax(_))));
        assert_eq!(run(&mut lua, "return redis.call('calls')").as_deref(), Ok(":1"), "{ending}");
    }
}

/// What stayed in the heap would count for nobody's limit. `KEYS` and `ARGV` go with the next run.
#[test]
fn a_run_leaves_only_garbage() {
    let kilobytes = |lua: &mut Interpreter| -> usize {
        run(lua, "collectgarbage() return gcinfo()").unwrap()[1..].parse().unwrap()
    };
    let mut lua = interpreter();
    let before = kilobytes(&mut lua);
    for keep in ["KEYS[1] = s", "ARGV[1] = s", "rawset(_G, 1, s)", "table.insert(math, s)"] {
        run(&mut lua, &format!("local s = ('x'):rep(2^19) {keep}")).unwrap();
        assert!(kilobytes(&mut lua) < before + 100, "{keep}");
    }
}

#[test]
fn each_planted_bug_fails_its_test() {
    let cases: [(Bug, fn()); 4] = [
        (Bug::RefusalSwallowed, a_refusal_ends_the_run_whatever_becomes_of_its_error),
        (Bug::ViewSurvivesRawset, no_write_to_a_view_reaches_the_next_run),
        (Bug::ArgvSurvivesRun, keys_and_arguments_end_with_their_run),
        (Bug::HostOutlivesRun, each_run_calls_its_own_host),
    ];
    for (bug, test) in cases {
        plant(Some(bug));
        let result = catch_unwind(test);
        plant(None);
        assert!(result.is_err(), "{bug:?}");
    }
}
