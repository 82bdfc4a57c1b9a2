//! Clients that take a few keys across a limit together. Their units commute, so Redis comes to the
//! same keys in any order.

use fastrand::Rng;

use super::load::{Unit, transaction};
use crate::like_redis::wire::call;

const CLIENTS: usize = 4;
const UNITS: usize = 8;

/// Semicolons separate the commands of a transaction. `@` is the hash tag of the seed, and `%` the
/// same without braces. `$bit` is a low offset, and `$N` a value of N bytes.
struct Scene {
    setup: &'static [&'static str],
    /// What all clients send.
    usual: &'static [&'static str],
    /// Each is sent once, in between.
    leaps: &'static [&'static str],
    /// They show the result.
    reads: &'static [&'static str],
}

const SCENES: &[Scene] = &[
    // A bitmap becomes a long string.
    Scene {
        setup: &[],
        usual: &["SETBIT @a $bit 1;INCR @n", "INCR @n;SETBIT @b $bit 1", "SETBIT @a $bit 1"],
        leaps: &["SETBIT @a 132000 1", "SETBIT @b 132000 1;INCR %n"],
        reads: &["GET @a", "GET @b"],
    },
    // Two bitmaps become more than one transaction may load.
    Scene {
        setup: &[],
        usual: &["SETBIT @a $bit 1;INCR @n;SETBIT @b $bit 1"],
        leaps: &["SETRANGE @a 16000 x", "SETBIT @b 128000 1"],
        reads: &["GET @a", "GET @b"],
    },
    // A bitmap is split, and then edited by entries and by coordinators.
    Scene {
        setup: &["SET @a $9000"],
        usual: &["SETBIT @a $bit 1;INCR %n", "SETBIT @a $bit 1", "INCR @n;SETBIT @a $bit 1"],
        leaps: &["SETRANGE @a 16380 x", "SETRANGE @a 16390 x;INCR %n"],
        reads: &["GET @a"],
    },
    // A log becomes a long string.
    Scene {
        setup: &["SET @a $9000"],
        usual: &["APPEND @a $400", "INCR @n;APPEND @a $400", "INCR @n;SETRANGE @a $bit v"],
        leaps: &["APPEND @a $5000"],
        reads: &["GET @a"],
    },
    // A list gets more than one pop may return.
    Scene {
        setup: &["RPUSH @a $16000 $16000 $16000 $16000"],
        usual: &["LPOP @b 3", "INCR @n"],
        leaps: &["LMOVE @a @b LEFT LEFT"; 4],
        reads: &["LLEN @a"],
    },
];

pub(super) struct Crowd {
    pub(super) setup: Vec<Unit>,
    /// The units of each. Redis has an error for none of their commands.
    pub(super) clients: Vec<Vec<Unit>>,
    pub(super) reads: Vec<Unit>,
}

impl Crowd {
    /// One for each scene, on keys of their own.
    pub(super) fn all(seed: u64, rng: &mut Rng) -> Vec<Self> {
        let crowd = |(number, scene)| Self::new(scene, &format!("{seed}.{number}"), rng);
        SCENES.iter().enumerate().map(crowd).collect()
    }

    fn new(scene: &Scene, tag: &str, rng: &mut Rng) -> Self {
        let mut usual = || scene.usual[rng.usize(..scene.usual.len())];
        let mut forms = [(); CLIENTS].map(|()| Vec::from_iter((0..UNITS).map(|_| usual())));
        for leap in scene.leaps {
            forms[rng.usize(..CLIENTS)].insert(rng.usize(..UNITS / 2), leap);
        }
        let mut units = |forms: &[&str]| Vec::from_iter(forms.iter().map(|it| unit(it, tag, rng)));
        Self {
            setup: units(scene.setup),
            clients: forms.iter().map(|forms| units(forms)).collect(),
            reads: units(&[scene.reads, &["GET @n", "GET %n"]].concat()),
        }
    }
}

fn unit(form: &str, tag: &str, rng: &mut Rng) -> Unit {
    let mut expand = |word: &str| match word.strip_prefix('$') {
        Some("bit") => rng.usize(..4000).to_string(),
        Some(bytes) => "v".repeat(bytes.parse().expect("it is a length")),
        None => word.replace('@', "{%}").replace('%', tag),
    };
    let fill = |line: &str| call(&Vec::from_iter(line.split(' ').map(&mut expand)).join(" "));
    let calls = form.split(';').map(fill);
    if form.contains(';') { transaction(calls) } else { calls.collect() }
}
