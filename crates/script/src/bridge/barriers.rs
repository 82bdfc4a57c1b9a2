//! Puts a write barrier before each assignment in the functions of a library.
//!
//! Lua 5.1 has no hook for a write to an entry or upvalue that exists. So the bytecode gets one
//! more instruction, which assigns to a global whose name no source can spell. That calls
//! `__newindex` of the library's globals, needs no register, and leaves the write and its errors to
//! Lua.
//!
//! The formats are those of `ldump.c` and `lopcodes.h` in Lua 5.1.5.

use std::ops::Range;

use mlua::ffi;

use super::Dump;
use crate::error::{Error, Result};

const HEADER_BYTES: usize = 12;
/// The first and last line, and four sizes.
const SIGNATURE_BYTES: usize = 12;
/// The most that the operand `Bx` holds, and what a jump of no distance has there.
const WIDE_MAX: usize = (1 << 18) - 1;
const NO_DISTANCE: usize = WIDE_MAX / 2;
/// `LUAI_MAXUPVALUES`. No name in a source begins with so low a byte.
const UPVALUES_MAX: u8 = 60;

const SETGLOBAL: u32 = 7;
const SETUPVAL: u32 = 8;
const SETTABLE: u32 = 9;
const NEWTABLE: u32 = 10;
const JMP: u32 = 22;
const EQ: u32 = 23;
const TEST: u32 = 26;
const FORLOOP: u32 = 31;
const FORPREP: u32 = 32;
const SETLIST: u32 = 34;

/// What the instruction behind a barrier writes to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// The value that is assigned to the global.
    Table,
    /// An upvalue of the running function, counted from 1.
    Upvalue(u8),
}

impl Target {
    /// `None` for the name of a real global.
    pub(super) const fn of_name(name: &[u8]) -> Option<Self> {
        match *name {
            [0] => Some(Self::Table),
            [number @ 1..=UPVALUES_MAX] => Some(Self::Upvalue(number)),
            _ => None,
        }
    }

    const fn name(self) -> u8 {
        if let Self::Upvalue(number) = self { number } else { 0 }
    }
}

impl Dump {
    /// The same chunk with barriers, and the length of its longest string. Its top level gets none:
    /// that runs once, before anything is protected.
    pub(crate) fn with_barriers(&self) -> Result<(Self, usize)> {
        let mut copier = Copier { rest: &self.0, out: Vec::new(), longest_bytes: 0 };
        copier.copy(HEADER_BYTES);
        copier.function(true)?;
        assert!(copier.rest.is_empty(), "a dump is one function");
        Ok((Self(copier.out.into()), copier.longest_bytes))
    }
}

struct Copier<'a> {
    rest: &'a [u8],
    out: Vec<u8>,
    longest_bytes: usize,
}

/// A local variable, with the instructions at which it is active.
type Local<'a> = (&'a [u8], Range<usize>);

impl<'a> Copier<'a> {
    /// Lua's parser bounds the recursion, at 200 levels.
    fn function(&mut self, is_top_level: bool) -> Result<()> {
        let source = self.string();
        self.out.extend(source);
        self.copy(SIGNATURE_BYTES);
        let (code, (constant_count, constants)) = (self.words(), self.constants());
        // The inner functions come before the variables, which are needed for the code before them.
        let before = std::mem::take(&mut self.out);
        let inner_count = self.count();
        (0..inner_count).try_for_each(|_| self.function(false))?;
        let inner = std::mem::replace(&mut self.out, before);
        let lines = self.words();
        let locals: Vec<Local<'_>> =
            (0..self.count()).map(|_| (self.string(), self.count()..self.count())).collect();

        let targets = if is_top_level { vec![None; code.len()] } else { targets(&code, &locals) };
        let places = places(&targets);
        let (code, names) = rewritten(&code, &targets, &places, constant_count)?;
        self.put_words(&code);
        self.put_count(constant_count + names.len());
        self.out.extend(constants);
        for target in names {
            self.out.push(ffi::LUA_TSTRING as u8);
            self.out.extend(2_usize.to_ne_bytes().into_iter().chain([target.name(), 0]));
        }
        self.put_count(inner_count);
        self.out.extend(inner);
        let repeated = |at: usize| std::iter::repeat_n(lines[at], places[at + 1] - places[at]);
        self.put_words(&(0..lines.len()).flat_map(repeated).collect::<Vec<_>>());
        self.put_count(locals.len());
        for (name, active) in locals {
            self.out.extend(name);
            self.put_count(places[active.start]);
            self.put_count(places[active.end]);
        }
        let upvalue_count = self.count();
        self.put_count(upvalue_count);
        for _ in 0..upvalue_count {
            let name = self.string();
            self.out.extend(name);
        }
        Ok(())
    }

    /// Their number, and their bytes.
    fn constants(&mut self) -> (usize, &'a [u8]) {
        let (count, all) = (self.count(), self.rest);
        for _ in 0..count {
            match self.take(1)[0].into() {
                ffi::LUA_TBOOLEAN => self.take(1),
                ffi::LUA_TNUMBER => self.take(size_of::<f64>()),
                ffi::LUA_TSTRING => self.string(),
                _ => self.take(0),
            };
        }
        (count, &all[..all.len() - self.rest.len()])
    }

    /// With its length in front.
    fn string(&mut self) -> &'a [u8] {
        let length = usize::from_ne_bytes(*self.rest.first_chunk().expect("a dump is complete"));
        self.longest_bytes = self.longest_bytes.max(length);
        self.take(size_of::<usize>() + length)
    }

    fn words(&mut self) -> Vec<u32> {
        let count = self.count();
        self.take(4 * count).as_chunks().0.iter().copied().map(u32::from_ne_bytes).collect()
    }

    fn count(&mut self) -> usize {
        u32::from_ne_bytes(self.take(4).as_chunks().0[0]) as usize
    }

    fn take(&mut self, count: usize) -> &'a [u8] {
        self.rest.split_off(..count).expect("a dump is complete")
    }

    fn copy(&mut self, count: usize) {
        let bytes = self.take(count);
        self.out.extend(bytes);
    }

    fn put_words(&mut self, words: &[u32]) {
        self.put_count(words.len());
        self.out.extend(words.iter().flat_map(|word| word.to_ne_bytes()));
    }

    fn put_count(&mut self, count: usize) {
        self.out.extend((count as u32).to_ne_bytes());
    }
}

/// The instructions with their positions. The word after a long `SETLIST` is none.
fn instructions(code: &[u32]) -> impl Iterator<Item = (usize, Instruction)> {
    let mut is_operand = false;
    code.iter().copied().map(Instruction).enumerate().filter(move |(_, it)| {
        let was_operand = is_operand;
        is_operand = !was_operand && it.operation() == SETLIST && it.c() == 0;
        !was_operand
    })
}

/// For each word of the code, what it needs a barrier for. The fields of a constructor need none:
/// their table is new, and has neither a name nor a metatable yet.
fn targets(code: &[u32], locals: &[Local<'_>]) -> Vec<Option<Target>> {
    let mut first_jump_to = vec![usize::MAX; code.len()];
    for (at, to) in instructions(code).filter_map(|(at, it)| Some((at, it.destination(at)?))) {
        first_jump_to[to] = first_jump_to[to].min(at);
    }
    let mut new_locals = vec![0_isize; code.len() + 1];
    for (_, active) in locals {
        new_locals[active.start] += 1;
        new_locals[active.end] -= 1;
    }
    // The registers that hold the result of a `NEWTABLE` on every path, each with its position.
    let mut fresh = Vec::<(usize, usize)>::new();
    let (mut targets, mut local_count, mut counted) = (vec![None; code.len()], 0, 0);
    for (at, it) in instructions(code) {
        local_count += new_locals[counted..=at].iter().sum::<isize>();
        counted = at + 1;
        // Locals have the lowest registers.
        fresh.retain(|&(held, made)| held as isize >= local_count && made < first_jump_to[at]);
        match it.operation() {
            SETTABLE if fresh.iter().any(|&(held, _)| held == it.a()) => {}
            SETTABLE => targets[at] = Some(Target::Table),
            SETUPVAL => targets[at] = Some(Target::Upvalue(it.b() as u8 + 1)),
            SETLIST | JMP | EQ..=TEST => {}
            // No instruction writes a register below `A`.
            operation => {
                fresh.retain(|&(held, _)| held < it.a());
                fresh.extend((operation == NEWTABLE).then_some((it.a(), at)));
            }
        }
    }
    targets
}

/// The new position of each word, or of its barrier, and then that of the end.
fn places(targets: &[Option<Target>]) -> Vec<usize> {
    let mut places = vec![0];
    for (at, target) in targets.iter().enumerate() {
        places.push(places[at] + 1 + usize::from(target.is_some()));
    }
    places
}

/// The code with its barriers, and the names that they need behind the other constants.
fn rewritten(
    code: &[u32],
    targets: &[Option<Target>],
    places: &[usize],
    constant_count: usize,
) -> Result<(Vec<u32>, Vec<Target>)> {
    let (mut out, mut names) = (Vec::new(), Vec::new());
    for (&word, &target) in code.iter().zip(targets) {
        if let Some(target) = target {
            let name = names.iter().position(|&it| it == target).unwrap_or(names.len());
            names.extend((name == names.len()).then_some(target));
            let barrier = Instruction(SETGLOBAL | (Instruction(word).a() as u32) << 6);
            out.push(barrier.with_wide(Some(constant_count + name))?);
        }
        out.push(word);
    }
    for (at, it) in instructions(code) {
        if let Some(to) = it.destination(at) {
            out[places[at]] =
                it.with_wide((places[to] + NO_DISTANCE).checked_sub(places[at] + 1))?;
        }
    }
    Ok((out, names))
}

#[derive(Clone, Copy)]
struct Instruction(u32);

impl Instruction {
    const fn operation(self) -> u32 {
        self.0 & 0x3F
    }

    const fn a(self) -> usize {
        (self.0 >> 6 & 0xFF) as usize
    }

    const fn b(self) -> usize {
        (self.0 >> 23) as usize
    }

    const fn c(self) -> usize {
        (self.0 >> 14 & 0x1FF) as usize
    }

    /// Where it leads, if it is a jump and stands `at` this position.
    fn destination(self, at: usize) -> Option<usize> {
        matches!(self.operation(), JMP | FORLOOP | FORPREP)
            .then(|| at + 1 + (self.0 >> 14) as usize - NO_DISTANCE)
    }

    fn with_wide(self, operand: Option<usize>) -> Result<u32> {
        match operand {
            Some(operand @ ..=WIDE_MAX) => Ok(self.0 & 0x3FFF | (operand as u32) << 14),
            _ => Err(Error::syntax("a function has too many assignments in one block; split it")),
        }
    }
}
