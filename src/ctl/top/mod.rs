//! `coracle ctl top`: how busy each core is, the busiest shards, and the hottest keys.

mod frame;

use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use coracle_dial::Resend;
use coracle_engine::Reply;
use coracle_setup::fatal::Fatal;
use serde_json::json;

use self::frame::Frame;
use super::remote::PAUSE;
use super::view::View;
use super::{Remote, print};
use crate::hot_keys::HotKey;

#[derive(Args, Debug)]
pub(super) struct TopArgs {
    /// Show it once, as happens anyway with --json or without a terminal
    #[arg(long, conflicts_with = "watch")]
    once: bool,
    /// Go on until Ctrl-C, as happens anyway on a terminal; --json then gives one line each time
    #[arg(long)]
    watch: bool,
    /// Time over which the rates of cores and shards are measured
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = interval)]
    interval: Duration,
    /// Number of shards, and of keys
    #[arg(long, value_name = "N", default_value_t = 10)]
    limit: u16,
}

pub(super) fn run(remote: &mut Remote, args: &TopArgs, json: bool) -> Result<ExitCode, Fatal> {
    let mut view = View::open(json || args.once);
    let (goes_on, mut before) = (args.watch || view.is_live, remote.poll()?);
    while pause(&view, args.interval) {
        let frame = remote.poll().map_err(Fatal::from).map(|now| {
            let frame = Frame::of(&before, &now, hot_keys(remote, args.limit), args.limit.into());
            before = now;
            frame
        });
        let text = match (frame, json) {
            (Ok(frame), true) if goes_on => format!("{}\n", json!(frame)),
            (Ok(frame), true) => format!("{:#}\n", json!(frame)),
            (Ok(frame), false) => frame.text(view.rows()),
            (Err(error), _) if !goes_on => return Err(error),
            (Err(Fatal { what, cause, .. }), true) => {
                format!("{}\n", json!({ "error": what, "cause": cause }))
            }
            (Err(error), false) => format!("{error}\n"),
        };
        view.draw(&text);
        let gap = if goes_on && !json { "\n" } else { "" };
        if !(view.is_live || print(&(text + gap))) || !goes_on {
            break;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns false after Ctrl-C.
pub(super) fn pause(view: &View, time: Duration) -> bool {
    let end = Instant::now() + time;
    while let Some(rest) = end.checked_duration_since(Instant::now()).filter(|_| view.is_open()) {
        thread::sleep(rest.min(PAUSE));
    }
    view.is_open()
}

/// The error says why there are none. The cores and the shards are shown all the same.
fn hot_keys(remote: &Remote, count: u16) -> Result<Vec<HotKey>, String> {
    let (mut client, count) = (remote.client().map_err(|it| it.cause)?, count.to_string());
    match client.call(&[b"KV.HOTKEYS", b"COUNT", count.as_bytes()], Resend::IfNotExecuted) {
        Ok(Reply::Error(text)) if text.starts_with("NOPERM") => {
            Err(format!("{text}; the rules `+kv.hotkeys %R~*` allow it"))
        }
        Ok(Reply::Error(text)) => Err(text),
        Ok(reply) => Ok(HotKey::all(&reply)),
        Err(error) => Err(error.into_cause()),
    }
}

pub(super) fn interval(text: &str) -> Result<Duration, &'static str> {
    let with_unit = || humantime::parse_duration(text).ok().map(|it| it.as_secs_f64());
    let seconds = text.parse().ok().or_else(with_unit).filter(|it| (0.1..=3600.0).contains(it));
    seconds.map(Duration::from_secs_f64).ok_or("give 0.1 to 3600 seconds")
}
