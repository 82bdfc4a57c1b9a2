//! Scripts against a host with a few commands.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use coracle_engine::Reply;
use coracle_engine::testing::show;
use coracle_script::{
    Call, Flags, Host, Interpreter, LOG_LINES_MAX, Limits, LogLevel, SCRIPT_BYTES_MAX, Sha, Stopped,
};

const AMPLE: Limits = Limits { time: Duration::from_secs(60), memory_bytes: 64 << 20 };

#[derive(Default)]
struct Store {
    values: HashMap<Vec<u8>, Vec<u8>>,
    lines: Vec<(LogLevel, String)>,
    kill: Arc<AtomicBool>,
}

/// A host that repeats a run.
struct Seeded(u64);

impl Host for Seeded {
    fn call(&mut self, _: &[&[u8]]) -> Reply {
        Reply::OK
    }

    fn log(&mut self, _: LogLevel, _: &str) {}

    fn seed(&self) -> u64 {
        self.0
    }
}

impl Host for Store {
    fn call(&mut self, args: &[&[u8]]) -> Reply {
        let get = |key: &&[u8]| self.values.get(*key).cloned().map_or(Reply::Null, Reply::Bulk);
        match args {
            [b"get", key] => get(key),
            [b"mget", keys @ ..] => Reply::Array(keys.iter().map(get).collect()),
            [b"exists", key] => Reply::Integer(i64::from(self.values.contains_key(*key))),
            [b"set", key, value] => {
                self.values.insert(key.to_vec(), value.to_vec());
                Reply::OK
            }
            [b"statuses", count] => {
                Reply::Array(vec![
                    Reply::OK;
                    String::from_utf8_lossy(count).parse().expect("a count")
                ])
            }
            [b"kill"] => {
                self.kill.store(true, Ordering::Relaxed);
                Reply::OK
            }
            [b"slow"] => {
                let began = Instant::now();
                while began.elapsed() < Duration::from_millis(40) {}
                Reply::OK
            }
            [b"resp3"] => Reply::Map(vec![
                (Reply::Integer(1), Reply::Set(vec![Reply::Integer(7)])),
                (Reply::Integer(2), Reply::Double(0.5)),
                (Reply::Integer(3), Reply::Boolean(true)),
                (Reply::Integer(4), Reply::Verbatim("text".to_owned())),
            ]),
            _ => Reply::error("ERR value is not an integer or out of range"),
        }
    }

    fn log(&mut self, level: LogLevel, line: &str) {
        self.lines.push((level, line.to_owned()));
    }
}

struct Fixture {
    interpreter: Interpreter,
    store: Store,
}

impl Fixture {
    fn run(&mut self, body: &str) -> Result<Reply, Stopped> {
        self.store.values = HashMap::from([(b"k1".to_vec(), b"v".to_vec())]);
        self.store.kill.store(false, Ordering::Relaxed);
        let (body, started) = (body.as_bytes(), Instant::now());
        let call = Call { body, keys: &[b"k1", b"k2"], args: &[b"a", b"7"], started };
        self.interpreter.run(Sha::of(call.body), call, &mut self.store)
    }

    fn show(&mut self, body: &str) -> String {
        show(&self.run(body).unwrap_or_else(|why| why.reply()))
    }
}

/// Runs a test with the stack that an interpreter asks for.
fn with(limits: Limits, test: impl FnOnce(&mut Fixture) + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(move || {
        let store = Store::default();
        test(&mut Fixture {
            interpreter: Interpreter::new(limits, Arc::clone(&store.kill)),
            store,
        });
    });
    thread.expect("a thread starts").join().expect("the test passes");
}

#[test]
fn scripts_answer_as_in_redis() {
    with(AMPLE, |lua| {
        let lines = include_str!("cases.txt").lines();
        let mut wrong = Vec::new();
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (body, want) = line.split_once(" => ").expect(line);
            let got = lua.show(body);
            if got != want && !want.strip_suffix('*').is_some_and(|start| got.starts_with(start)) {
                wrong.push(format!("{line}\n    got {got}"));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    });
}

#[test]
fn replies_of_resp3_reach_a_script_in_its_protocol() {
    with(AMPLE, |lua| {
        assert_eq!(lua.show("return redis.call('resp3')"), "[:1 [:7] :2 $0.5 :3 :1 :4 $text]");
        let fields = "redis.setresp(3) local m = redis.call('resp3').map \
                      return {m[1].set[7], m[2].double * 4, m[3], m[4].verbatim_string.string}";
        assert_eq!(lua.show(fields), "[Boolean(true) :2 Boolean(true) $text]");
    });
}

/// More arguments than `mlua` can hold at once, and more scripts than stay compiled.
#[test]
fn long_commands_and_many_scripts_work() {
    with(AMPLE, |lua| {
        let long = "local t = {} for i = 1, 7990 do t[i] = 'k' .. i end \
                    return #redis.call('mget', unpack(t))";
        assert_eq!(lua.show(long), ":7990");
        for number in 0..9000 {
            assert_eq!(lua.run(&format!("return {number}")), Ok(Reply::Integer(number)));
        }
    });
}

#[test]
fn nothing_outside_the_sandbox_has_a_name() {
    let names = "os io debug package require module dofile loadfile load loadstring getfenv \
                 setfenv newproxy print native host";
    with(AMPLE, move |lua| {
        for name in names.split(' ') {
            assert!(lua.show(&format!("return {name}")).contains("nonexistent global"), "{name}");
        }
        let bytecode = mlua::Lua::new().load("return 1").into_function().unwrap().dump(true);
        assert!(matches!(lua.interpreter.compile(&bytecode), Err(Stopped::Syntax(_))));
    });
}

#[test]
fn a_run_leaves_nothing_for_the_next() {
    let body = "local seen = {rawget(_G, 'x') or 0, math.x or 0, string[1] or 0, #KEYS, \
                    tostring(redis.call('get', 'k2')), cjson.encode(1/3), \
                    getmetatable(_G).x or 0} \
                cjson.encode_number_precision(1) rawset(getmetatable(_G), 'x', 1) \
                rawset(_G, 'x', 1) rawset(math, 'x', 1) table.insert(string, 1) KEYS[3] = 1 \
                rawset(redis, 'call', 1) redis.setresp(3) \
                return seen";
    with(AMPLE, |lua| {
        for _ in 0..3 {
            assert_eq!(lua.show(body), "[:0 :0 :0 :2 $false $0.33333333333333 :0]");
        }
    });
}

/// As in Redis 7, a script that samples does not draw the same number every time. That holds also
/// after another script has chosen a seed, and for the first run of each interpreter.
#[test]
fn every_run_draws_other_random_numbers() {
    with(AMPLE, |lua| {
        let mut drawn = HashSet::new();
        for round in 0..20 {
            lua.show("math.randomseed(9)");
            if round % 2 == 0 {
                lua.interpreter = Interpreter::new(AMPLE, Arc::default());
            }
            assert!(drawn.insert(lua.show("return {math.random(1e9), math.random(1e9)}")));
        }
    });
}

/// The passes of a script must ask for the same keys, on whichever thread they run.
#[test]
fn a_run_with_the_same_seed_does_the_same() {
    let body = b"local t, order = {}, {} for i = 1, 50 do t['k' .. math.random(1e9)] = i end \
                 for key in pairs(t) do order[#order + 1] = key end \
                 return {order, cjson.encode(t), cmsgpack.pack(t)}";
    with(AMPLE, move |lua| {
        let call = Call { body, keys: &[], args: &[], started: Instant::now() };
        let first = lua.interpreter.run(Sha::of(call.body), call, &mut Seeded(1));
        assert!(matches!(first, Ok(Reply::Array(_))));
        assert_ne!(lua.interpreter.run(Sha::of(call.body), call, &mut Seeded(2)), first);
        assert_eq!(lua.interpreter.run(Sha::of(body), call, &mut Seeded(1)), first);
        assert_eq!(
            Interpreter::new(AMPLE, Arc::default()).run(Sha::of(call.body), call, &mut Seeded(1)),
            first
        );
    });
}

/// Lua hashes every seventh byte of these strings, from the last one, and the digits lie between.
/// Interning all of them would take minutes.
#[test]
fn the_time_limit_covers_keys_and_arguments() {
    let time = Duration::from_millis(30);
    with(Limits { time, memory_bytes: 1 << 30 }, move |lua| {
        let similar = |n| format!("{}{n:06}x", "x".repeat(193)).into_bytes();
        let strings: Vec<_> = (0..200_000).map(similar).collect();
        let strings: Vec<_> = strings.iter().map(Vec::as_slice).collect();
        for (keys, args) in [(&strings[..], &[][..]), (&[], &strings)] {
            let call = Call { body: b"return 1", keys, args, started: Instant::now() };
            assert_eq!(
                lua.interpreter.run(Sha::of(call.body), call, &mut lua.store),
                Err(Stopped::Time(time))
            );
            assert!(call.started.elapsed() < Duration::from_secs(10));
        }
    });
}

/// The time runs out in a step that cannot be interrupted, and few instructions follow it.
#[test]
fn a_script_that_ends_late_is_stopped() {
    let time = Duration::from_millis(30);
    with(Limits { time, ..AMPLE }, move |lua| {
        for end in ["return 1", "error('late')"] {
            assert_eq!(lua.run(&format!("redis.call('slow') {end}")), Err(Stopped::Time(time)));
        }
    });
}

/// Ways to run for ever, or nearly.
const ENDLESS: &[&str] = &[
    "while true do end",
    "local function f() return f() end f()",
    "while true do pcall(function() while true do end end) end",
    "local function f() while true do end end while true do xpcall(f, f) end",
    "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
    "local function f() for i = 1, 3 do pcall(coroutine.wrap(f)) end end f()",
    "pcall(string.find, ('a'):rep(40), ('a?'):rep(40) .. ('a'):rep(40)) return 1",
    "pcall(string.match, ('a'):rep(1e6), '.-.-b') return 1",
    "for _ in ('('):rep(1e6):gmatch('%b()') do end",
    "('a'):gsub('a', function() while true do end end)",
    "while true do string.rep('', 2^31 - 1) end",
    "local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)",
    "cjson.encode_sparse_array(false, 0) cjson.encode({[2^31 - 1] = 1})",
    "table.sort({1, 2}, function() while true do end end)",
    "local t = {} for n = 29, 0, -1 do t[2^n] = 1 end table.remove(t, 1)",
    "local t = {} for n = 29, 0, -1 do t[2^n] = 1 end table.foreachi(t, coroutine.running)",
    "local t = {} for n = 29, 0, -1 do t[2^n] = 1 end table.sort(t, coroutine.running)",
    "table.insert({}, -2^31, 1)",
    "local s, t = ('\\0'):rep(2^16), {} for i = 1, 2^16 do t[i] = s end table.sort(t)",
];

#[test]
fn no_script_outlasts_its_time_or_a_kill() {
    let time = Duration::from_millis(30);
    with(Limits { time, memory_bytes: 1 << 30 }, move |lua| {
        for body in ENDLESS {
            assert_eq!(lua.run(body), Err(Stopped::Time(time)), "{body}");
        }
    });
    with(AMPLE, |lua| {
        for body in ENDLESS {
            assert_eq!(lua.run(&format!("redis.call('kill'); {body}")), Err(Stopped::Killed));
            assert_eq!(lua.show("return 1"), ":1");
        }
    });
}

#[test]
fn no_script_outgrows_its_memory() {
    let greedy = [
        "local s = 'x' while true do s = s .. s end",
        "local t = {} for i = 1, 1e9 do t[i] = {} end",
        "local s = ('x'):rep(2^40)",
        "local s = ('x'):rep(2^20) local t = {s:rep(3), ('y'):rep(2^20):rep(3)}",
        "local s = ('x'):rep(2^16) s:gsub('.', s)",
        "local s = ('x'):rep(2^20) .. '!' local function f() s:gsub('!', f) end f()",
        "local t = {('x'):rep(2^16)} for i = 1, 40 do t = {t, t} end cjson.encode(t)",
        "local t = {('x'):rep(2^16)} for i = 1, 12 do t = {t, t} end cmsgpack.pack(t)",
        "cmsgpack.unpack('\\221\\0\\2\\0\\0' .. ('\\144'):rep(2^17))",
        "local t = {} for i = 1, 1e9 do t[i] = cjson.new() end",
        "local s, t = '[' .. ('{},'):rep(999) .. '1]' while true do t = {t, cjson.decode(s)} end",
        "cjson.decode('[' .. ('{},'):rep(2^17) .. '1]')",
        "local s = ('x'):rep(2^20) struct.pack('sssss', s, s, s, s, s)",
        "local t while true do t = {t, redis.call('statuses', 9000)} end",
        "redis.call('statuses', 2^17)",
    ];
    let memory_bytes = 4 << 20;
    with(Limits { memory_bytes, ..AMPLE }, move |lua| {
        for body in greedy {
            for catch in ["(function(f) f() end)", "pcall", "(function(f) coroutine.wrap(f)() end)"]
            {
                let body = format!("{catch}(function() {body} end) return 1");
                assert_eq!(lua.run(&body), Err(Stopped::Memory(memory_bytes)), "{body}");
            }
        }
        for _ in 0..5 {
            assert_eq!(lua.show("return #('x'):rep(3 * 2^20)"), ":3145728", "garbage is collected");
        }
    });
}

#[test]
fn replies_and_log_lines_are_bounded() {
    with(AMPLE, |lua| {
        let nested = |depth| format!("local t = 1 for i = 1, {depth} do t = {{t}} end return t");
        assert!(lua.run(&nested(64)).is_ok());
        assert_eq!(lua.run(&nested(65)), Err(Stopped::ReplyDepth));
        assert_eq!(lua.run("local t = {} t.map = {t} return t"), Err(Stopped::ReplyDepth));
        let wide = "local t = ('x'):rep(2^16) for i = 1, 40 do t = {t, t} end return t";
        assert_eq!(lua.run(wide), Err(Stopped::ReplySize));
        assert!(lua.show("error(('x'):rep(2^20))").len() < 2000);
        lua.show(
            "redis.log(redis.LOG_WARNING, 'a', 0.1 + 0.2) \
                  for i = 1, 100 do redis.log(0, ('x'):rep(5000)) end",
        );
        assert_eq!(lua.store.lines[0], (LogLevel::Warning, "a 0.3".to_owned()));
        assert_eq!((lua.store.lines.len(), lua.store.lines[1].1.len()), (LOG_LINES_MAX, 1024));
    });
}

/// Random patterns, valid or not, give what Lua's own functions give.
#[test]
fn patterns_match_as_in_lua() {
    let body = r#"
        local seed, out = 1, {}
        local function pick(list) seed = seed * 16807 % 2147483647 return list[seed % #list + 1] end
        local function join(list, counts)
          local text = ''
          for _ = 1, pick(counts) do text = text .. pick(list) end
          return text
        end
        local parts = {'a', 'b', 'a', '.', '.', '%a', '%D', '%s', '%p', '[ab]', '[^a]', '[a-c1]',
          '[]a]', '[%d-]', '*', '*', '+', '-', '?', '(', ')', '(.)', '(a*)', '()', '^', '$', '%1',
          '%b()', '%f[%w]', '%', '[', ']', '%.'}
        local letters = {'a', 'a', 'b', 'c', '1', ' ', '(', ')', '.', ']', '-', '^'}
        local function note(ok, ...)
          out[#out + 1] = ok and select('#', ...) .. ':' .. table.concat({...}, ',') or 'error'
        end
        for _ = 1, 4000 do
          local text, pattern = join(letters, {0, 2, 5, 9}), join(parts, {0, 1, 2, 2, 3, 4, 6})
          local start = pick({1, 1, 1, 0, 3, -2, -20, 20})
          out[#out + 1] = '\n' .. text .. ' ~ ' .. pattern .. ' @' .. start
          note(pcall(string.find, text, pattern, start, pick({false, false, false, true})))
          note(pcall(string.match, text, pattern, start))
          local with = pick({'x', '<%0>', '%1%%', '%2', {a = 'A', b = false}, string.upper, 7})
          note(pcall(string.gsub, text, pattern, with, pick({99, 99, 1, 0})))
          note(pcall(function()
            local all = {}
            for a, b in text:gmatch(pattern) do all[#all + 1] = a .. '/' .. tostring(b) end
            return unpack(all)
          end))
        end
        return table.concat(out, ' | ')"#;
    with(AMPLE, |lua| {
        let want: String = mlua::Lua::new().load(&*body).eval().unwrap();
        let got = lua.show(body);
        assert_eq!(got.lines().count(), 4001, "{got}");
        got[1..].lines().zip(want.lines()).for_each(|(got, want)| assert_eq!(got, want));
    });
}

/// Lists of numbers and of strings are sorted in Rust, and others by Lua.
#[test]
fn sorting_gives_the_order_of_lua() {
    let body = r#"
        local seed, out, zero = 1, {}, tonumber('0')
        local function pick(list) seed = seed * 16807 % 2147483647 return list[seed % #list + 1] end
        local kinds = {{1, 2, -1, 0.5, 1/0, -1/0, 0}, {1, 0, -zero, 2}, {1, 2, 3, 'a'},
          {'', 'a', 'B', 'a\0', 'a\0b', 'ab', '\200', '10', '9'}}
        for _ = 1, 200 do
          local list, values = {}, pick(kinds)
          for i = 1, pick({0, 1, 2, 5, 40}) do list[i] = pick(values) end
          out[#out + 1] = tostring((pcall(table.sort, list)))
          for _, it in ipairs(list) do
            out[#out + 1] = table.concat({tostring(it):byte(1, -1)}, '.')
          end
        end
        return table.concat(out, ' ')"#;
    let want: String = mlua::Lua::new().load(body).eval().unwrap();
    with(AMPLE, move |lua| assert_eq!(lua.show(body), format!("${want}")));
}

#[test]
fn the_first_line_declares_flags() {
    let flags = |body: &str| Flags::of(body.as_bytes()).map_err(|refusal| show(&refusal));
    assert_eq!(flags("return 1"), Ok(Flags::default()));
    let declared = Flags { is_declared: true, ..Flags::default() };
    assert_eq!(flags("#!lua flags=\n"), Ok(declared));
    assert_eq!(
        flags("#!lua flags=allow-oom,no-writes\n"),
        Ok(Flags { no_writes: true, allow_oom: true, ..declared })
    );
    let refused = [
        ("#!lua", "-ERR Invalid script shebang"),
        ("#!js\n", "-ERR Unexpected engine in script shebang: #!js"),
        ("#!lua name=x\n", "-ERR Unknown lua shebang option: name=x"),
        ("#!lua flags=x\n", "-ERR Unexpected flag in script shebang: x"),
    ];
    for (body, want) in refused {
        assert_eq!(flags(body), Err(want.to_owned()));
    }
    assert!(flags(&" ".repeat(SCRIPT_BYTES_MAX + 1)).is_err());
    with(AMPLE, |lua| assert!(lua.show("#!lua\nerror('x')").ends_with("on @user_script:2.")));
}

#[test]
fn digests_are_read_in_either_case() {
    let sha = Sha::of(b"return 1");
    assert_eq!(sha.to_string(), "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
    assert_eq!(Sha::parse(sha.to_string().to_uppercase().as_bytes()), Some(sha));
    assert_eq!((Sha::parse(b"e0e1"), Sha::parse(&[b'g'; 40])), (None, None));
}

#[test]
fn a_short_script_is_stopped_by_its_cpu_time_and_not_for_waiting() {
    with(AMPLE, |lua| {
        let limits = Limits { time: Duration::from_millis(1), ..AMPLE };
        lua.interpreter = Interpreter::short(limits, || Duration::ZERO);
        assert_eq!(lua.show("redis.call('slow') return 1"), ":1");
        let sort = "local t = {} for i = 1, 5000 do t[i] = i end pcall(table.sort, t)";
        assert_eq!(lua.run(sort), Err(Stopped::Time(limits.time)));
        lua.interpreter = Interpreter::short(limits, || UNIX_EPOCH.elapsed().unwrap());
        assert_eq!(lua.run("while true do end"), Err(Stopped::Time(limits.time)));
    });
}

#[test]
fn bytecode_runs_without_its_text_and_keeps_its_lines() {
    with(AMPLE, |lua| {
        let body = "local key = 'k1'\nerror(redis.call('get', key))";
        let (want, mut other) = (lua.run(body), Interpreter::new(AMPLE, Arc::default()));
        other.load(&lua.interpreter.bytecode(body.as_bytes()).unwrap()).unwrap();
        let call = Call { body: b"", keys: &[], args: &[], started: Instant::now() };
        assert_eq!(other.run(Sha::of(body.as_bytes()), call, &mut lua.store), want);
        assert!(show(&want.unwrap()).contains("user_script:2: v"));
    });
}
