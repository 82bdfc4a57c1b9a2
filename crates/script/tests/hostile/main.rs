//! No function that a script can reach ends the process, or runs on without a check of the limits
//! (`docs/internals/lua.md`). Time is counted in checks here, so nothing depends on the machine.

mod calls;

use std::panic::catch_unwind;
use std::time::Duration;

use coracle_engine::testing::show;
use coracle_script::planted::{Bug, plant};
use coracle_script::{Interpreter, Limits, Sha, Stopped};

use self::calls::{LIMITS, SHAPES};

fn run(body: &str) -> Result<String, Stopped> {
    calls::run(&mut calls::interpreter(), body, false).map(|reply| show(&reply))
}

#[test]
fn every_function_withstands_hostile_arguments_and_a_failing_allocator() {
    let seed = std::env::var("SOAK_SEED").map_or(1, |it| it.parse().unwrap());
    let functions = calls::functions();
    for name in ["unpack", "table.remove", "string.byte", "cjson.decode", "redis.call"] {
        assert!(functions.iter().any(|it| it == name), "{name}: {functions:?}");
    }
    let test = move || {
        let (mut rng, mut lua) = (fastrand::Rng::with_seed(seed), calls::interpreter());
        for (function, shape) in functions.iter().flat_map(|it| SHAPES.map(|shape| (it, shape))) {
            let body = calls::script(function, shape, &mut |count| rng.usize(..count));
            calls::check(&mut lua, &body, rng.u8(..8) == 0, rng.usize(..40));
        }
    };
    std::thread::Builder::new().stack_size(8 << 20).spawn(test).unwrap().join().unwrap();
}

#[test]
fn unpack_counts_its_results_whatever_the_length_of_its_table() {
    assert_eq!(run("return {#sparse(2^29), #longest()}").unwrap(), "[:536870912 :2137006080]");
    for call in [
        "unpack(longest(), -16000000)",
        "unpack(longest(), -2^31, nil)",
        "unpack(sparse(2^29), -2^31)",
        "unpack(sparse(2^29))",
        "unpack({}, -2^31, 2^31 - 1)",
        "unpack({}, 0, 2^32 + 2^31 - 1)",
        "unpack({}, '-1', '2147483647')",
    ] {
        let got = run(&format!("return {{{call}}}")).unwrap();
        assert!(got.contains(": too many results to unpack script"), "{call}: {got}");
    }
    let ends = "local t = {[2^31 - 1] = 'a', [-2^31] = 'b'} \
                return {unpack(t, 2^31 - 1, 2^31 - 1), unpack(t, -2^31, -2^31)}";
    assert_eq!(run(ends).unwrap(), "[$a $b]");
}

/// Lua would finish each of these at once, but only because the tables are rather short.
#[test]
fn a_loop_over_the_length_of_a_table_is_checked() {
    for call in [
        "table.remove(sparse(2^18), 1)",
        "table.insert(sparse(2^18), 1, 1)",
        "table.insert({}, -2^18, 1)",
        "table.insert({}, 2^32 - 2^18, 1)",
        "table.foreachi(sparse(2^18), function() end)",
        "table.foreachi(sparse(2^18), math.randomseed)",
        "table.foreachi(sparse(2^18), coroutine.running)",
        "table.sort(sparse(2^16), coroutine.running)",
    ] {
        assert_eq!(run(call), Err(Stopped::Time(LIMITS.time)), "{call}");
    }
}

/// The loops in Rust take over where the elements are not in the array of a table.
#[test]
fn long_moves_give_the_results_of_lua() {
    let body = "
        local out = {}
        for _, position in ipairs({-40, 0, 1, 2, 30, 64, 65, 99}) do
          for _, name in ipairs({'insert', 'remove'}) do
            local t = {}
            for i = 64, 0, -1 do t[2^10 + i] = 0 end
            for i = 60, 1, -1 do t[i] = i end
            out[#out + 1] = table.concat({select('#', table[name](t, position, 'new')), #t}, ' ')
            out[#out + 1] = tostring((table.remove(t, 3)))
            for i = -41, 100 do out[#out + 1] = t[i] or '.' end
          end
        end
        return table.concat(out, ' ')";
    let want: String = mlua::Lua::new().load(body).eval().unwrap();
    let ample = Limits { time: Duration::from_secs(600), ..LIMITS };
    let got = calls::run(&mut Interpreter::new(ample, Default::default()), body, false);
    assert_eq!(show(&got.unwrap()), format!("${want}"));
}

/// Each makes few instructions, which go through many bytes.
#[test]
fn checks_come_closer_with_the_largest_string_or_table() {
    for (make, step) in [
        ("local s = ('\\0'):rep(2^18)", "local _ = s < s"),
        ("local s = ('x'):rep(2^10) for _ = 1, 8 do s = s .. s end", "tonumber(s)"),
        ("local s = {many(7000)}", "table.insert(s, 1, table.remove(s, 1))"),
    ] {
        let plain = format!("{make} for _ = 1, 3000 do {step} end");
        let inside = format!("coroutine.wrap(function() {plain} end)()");
        for body in [plain, inside] {
            assert_eq!(run(&body), Err(Stopped::Time(LIMITS.time)), "{body}");
        }
    }
    assert_eq!(run("for _ = 1, 3000 do local _ = 'a' < 'a' end").as_deref(), Ok("_"));

    // These come with the code. Its compilation must not be what uses up the checks.
    let constant =
        format!("local s = '{}' for _ = 1, 9000 do local _ = s < s end", "x".repeat(1 << 16));
    for is_function in [false, true] {
        let mut lua = calls::interpreter();
        let got = calls::run(&mut lua, &constant, is_function);
        assert_eq!(got, Err(Stopped::Time(LIMITS.time)), "{is_function}");
    }
}

#[test]
fn one_string_is_not_read_as_many_arguments() {
    for function in ["math.max", "math.min", "string.char", "string.format"] {
        let got = run(&format!("{function}(copies(99, '1' .. (' '):rep(2^14)))"));
        assert_eq!(got, Err(Stopped::Memory(LIMITS.memory_bytes)), "{function}");
    }
}

/// The compiler takes quadratic time for this.
#[test]
fn the_compiler_is_checked_and_keeps_no_part_of_a_script() {
    let mut lua = calls::interpreter();
    let body = format!("local a return a{}", "         or a".repeat(50_000));
    assert_eq!(lua.compile(body.as_bytes()), Err(Stopped::Time(LIMITS.time)));
    assert!(!lua.is_compiled(Sha::of(body.as_bytes())));
}

#[test]
fn each_planted_bug_fails_its_test() {
    let cases: [(Bug, fn()); 2] = [
        (Bug::UnpackTrustsLength, unpack_counts_its_results_whatever_the_length_of_its_table),
        (Bug::TableLoopUnchecked, a_loop_over_the_length_of_a_table_is_checked),
    ];
    for (bug, test) in cases {
        plant(Some(bug));
        let result = catch_unwind(test);
        plant(None);
        assert!(result.is_err(), "{bug:?}");
    }
}
