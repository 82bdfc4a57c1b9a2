//! On a single node, `TIME`, stream ids and times of expiry all follow one clock.

use coracle_engine::{FeatureLevel, Reply};
use coracle_net::resp::encode_request;

use crate::common::client::{Client, words};
use crate::common::clock::Clock;
use crate::common::{Cluster, Options, wait_until};

const TIME_TO_LIVE_MS: u64 = 1_000_000;

/// Pipelines that begin and end with `TIME`. `#` is a key, and `@` the time to live.
const FORMS: [&str; 8] = [
    "TIME; XADD s# * f v; TIME",
    "TIME; XADD s# * f v; XADD t# * f v; TIME; XADD u# * f v; TIME",
    "TIME; MULTI; TIME; XADD s# * f v; TIME; XADD {s#}b * f v; TIME; EXEC; TIME",
    "TIME; MULTI; TIME; XADD s# * f v; TIME; XADD t# * f v; TIME; EXEC; TIME",
    "TIME; EVAL return{redis.call('TIME'),redis.call('XADD',KEYS[1],'*','f','v')} 1 s#; TIME",
    "TIME; EVAL return(redis.call('TIME')) 0; TIME",
    "TIME; MULTI; SET k# v PX @; PEXPIRETIME k#; EXEC; TIME",
    "TIME; HSETEX h# PX @ FIELDS 1 f v; HPEXPIRETIME h# FIELDS 1 f; TIME",
];

/// The moments that a reply shows, in milliseconds, each with whether it is that of a `TIME`.
fn moments(reply: &Reply, all: &mut Vec<(u64, bool)>) {
    let number = |text: &str| text.parse::<u64>().expect("a number");
    match reply {
        Reply::Array(items) => match &items[..] {
            [seconds @ Reply::Bulk(_), micros] => {
                all.push((number(&words(seconds)) * 1000 + number(&words(micros)) / 1000, true));
            }
            _ => items.iter().for_each(|item| moments(item, all)),
        },
        Reply::Bulk(_) => {
            all.push((number(words(reply).split_once('-').expect("an id").0), false));
        }
        Reply::Integer(end @ 2..) => all.push((end.cast_unsigned() - TIME_TO_LIVE_MS, false)),
        Reply::Error(text) => panic!("{text}"),
        _ => {}
    }
}

fn run(client: &mut Client, lines: &str, is_pipelined: bool) -> Vec<Reply> {
    if !is_pipelined {
        return lines.split("; ").map(|line| client.run(line)).collect();
    }
    let mut bytes = Vec::new();
    for line in lines.split("; ") {
        encode_request(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &mut bytes);
    }
    client.send_raw(&bytes).expect("sent");
    lines.split("; ").map(|_| client.reply().expect("a reply")).collect()
}

/// Starts a node twice, since a restart has each shard measure its log time anew.
fn check(cores: u16, gain_ppm: i64) {
    let mut cluster = Cluster::prepare(&Options { cores, ..Options::single() });
    let (clock, gain) = (Clock::new(cluster.dir(), 0), gain_ppm.to_string());
    let environment = [&clock.environment()[..], &[("WALL_CLOCK_GAIN", &gain)]].concat();
    for _ in 0..2 {
        cluster.nodes[0].start_with(&environment);
        cluster.wait_until_ready();
        let node = &mut cluster.nodes[0];
        wait_until("the level is raised", || node.configuration().level == FeatureLevel::NEWEST);
        let mut client = node.client();
        for (round, form) in (0..30).flat_map(|round| FORMS.map(|form| (round, form))) {
            let lines = form.replace('#', &round.to_string());
            let lines = lines.replace('@', &TIME_TO_LIVE_MS.to_string());
            let mut all = Vec::new();
            run(&mut client, &lines, round % 2 == 0).iter().for_each(|it| moments(it, &mut all));
            assert!(all.len() >= 3, "{lines}: {all:?}");
            for pair in all.windows(2) {
                let (earlier, is_time) = pair[0];
                // While a core that has no pause lets log time stand still, it is a little ahead.
                let excess_max = u64::from(gain_ppm > 0 && !(is_time && pair[0] == all[0]));
                assert!(earlier <= pair[1].0 + excess_max, "{lines}: {all:?}");
            }
        }
        node.kill();
    }
}

#[test]
fn no_id_or_expiry_is_before_an_earlier_time_or_after_a_later_one() {
    check(1, 0);
    check(2, 0);
}

/// A time service changes the pace of the wall clock, but not that of log time.
#[test]
fn the_same_holds_while_the_wall_clock_gains_or_loses() {
    check(2, 10_000);
    check(2, -10_000);
}
