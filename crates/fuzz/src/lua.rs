//! Scripts and functions: any text, or calls of the sandbox's functions with hostile arguments.

#[path = "../../script/tests/hostile/calls.rs"]
mod calls;

use std::cell::RefCell;
use std::sync::LazyLock;

use coracle_script::{Interpreter, Stopped};

static FUNCTIONS: LazyLock<Vec<String>> = LazyLock::new(calls::functions);

thread_local! {
    /// It is kept, so that an input also meets what earlier ones have left.
    static LUA: RefCell<Interpreter> = RefCell::new(calls::interpreter());
}

/// The bits of an input's first byte.
const IS_TEXT: u8 = 1;
const IS_FUNCTION: u8 = 2;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let cases = include_str!("../../script/tests/cases.txt").lines();
    let texts = cases.filter_map(|line| Some(line.split_once(" => ")?.0.as_bytes()));
    let texts = texts.zip([0, IS_FUNCTION].into_iter().cycle());
    let calls = (0..FUNCTIONS.len() as u8).map(|it| vec![it & IS_FUNCTION, 9, it, it, it, it, it]);
    texts.map(|(text, kind)| [&[IS_TEXT | kind, 9], text].concat()).chain(calls).collect()
}

/// The second byte says which allocation fails.
pub(crate) fn check(input: &[u8]) {
    let [kind, allocations, rest @ ..] = input else { return };
    let (is_function, allocations) = (kind & IS_FUNCTION != 0, usize::from(*allocations));
    LUA.with_borrow_mut(|lua| {
        if kind & IS_TEXT != 0 {
            return check_text(lua, &String::from_utf8_lossy(rest), is_function, allocations);
        }
        let mut bytes = rest.iter();
        let pick = &mut |count| bytes.next().map_or(0, |&byte| usize::from(byte) % count);
        let function = &FUNCTIONS[pick(FUNCTIONS.len())];
        let shape = calls::SHAPES[pick(calls::SHAPES.len())];
        calls::check(lua, &calls::script(function, shape, pick), is_function, allocations);
    });
}

/// A text may look at addresses, so its results are not compared.
fn check_text(lua: &mut Interpreter, text: &str, is_function: bool, allocations: usize) {
    for failing in [None, Some(allocations), None] {
        lua.fail_allocation(failing);
        let result = calls::run(lua, text, is_function);
        lua.fail_allocation(None);
        assert!(!result.as_ref().is_err_and(calls::is_internal), "{result:?}");
        if matches!(result, Err(Stopped::Syntax(_))) {
            return;
        }
    }
}
