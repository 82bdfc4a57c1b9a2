//! What people see of a load: the report, the comparison of two, and their pages.

use std::fs;
use std::path::Path;
use std::process::Command as Process;
use std::sync::Arc;

use coracle_engine::Reply;
use coracle_loadgen::{LoadReport, Options, Report, Second, run};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::Server;

/// A result of the first release: it has neither `distribution` nor `sessions`.
const RELEASED: &str = include_str!("../../testdata/released.json");

/// Exit code, stdout and stderr of the binary in `dir`.
fn loadgen(dir: &Path, line: &str) -> (i32, String, String) {
    let mut command = Process::new(env!("CARGO_BIN_EXE_loadgen"));
    let output = command.args(line.split(' ')).current_dir(dir).output().expect("started");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    (output.status.code().expect("no signal"), text(output.stdout), text(output.stderr))
}

fn read(dir: &TempDir, name: &str) -> String {
    fs::read_to_string(dir.path().join(name)).expect(name)
}

/// A directory with `a.json` and `b.json`.
fn results(a: impl AsRef<[u8]>, b: impl AsRef<[u8]>) -> TempDir {
    let dir = tempfile::tempdir().expect("temporary directory");
    fs::write(dir.path().join("a.json"), a).expect("written");
    fs::write(dir.path().join("b.json"), b).expect("written");
    dir
}

/// Values in a result, by their JSON pointers.
type Changes<'a> = &'a [(&'a str, Value)];

/// The released result with 1,000 answers/s, a 99th percentile of 10 ms, and these changes.
fn changed(changes: Changes<'_>) -> String {
    let mut result: Value = serde_json::from_str(RELEASED).expect("JSON");
    let round = [("/load/answers_per_second", json!(1000)), ("/load/latency/p99_ms", json!(10))];
    for (pointer, value) in round.iter().chain(changes) {
        *result.pointer_mut(pointer).expect(pointer) = value.clone();
    }
    result.to_string()
}

/// The first paragraph, in one line. Also checks that the whole text fits the terminal.
fn conclusion(text: &str) -> String {
    assert!(text.lines().all(|line| line.chars().count() <= 80), "too wide:\n{text}");
    text.split("\n\n").next().expect("one part").replace('\n', " ")
}

/// The headline. Also checks that the page refers to nothing outside itself.
fn headline(page: &str) -> String {
    let own = page.replace("xmlns=\"http://www.w3.org/2000/svg\"", "").replace("href=\"data:,", "");
    for outside in ["://", "href=", "src=", "url(", "@import", "<script"] {
        assert!(!own.contains(outside), "{outside} is in\n{page}");
    }
    let (_, rest) = page.split_once("<h1>").expect("a headline");
    rest.split_once("</h1>").expect("its end").0.replace('\u{a0}', " ")
}

/// How many lines the first chart under this heading has.
fn lines_under(page: &str, heading: &str) -> usize {
    let (_, rest) = page.split_once(&format!("<h2>{heading}</h2>")).expect(heading);
    let section = rest.split("<h2>").next().expect("one part");
    let chart = section.split("</svg>").next().expect("one part");
    chart.lines().filter(|l| l.starts_with("<polyline") && l.contains("width=\"2\"")).count()
}

/// A real report, with the figures of ten even seconds at 1,000 requests/s put in.
fn steady_report() -> Report {
    let server = Server::start(|_, _| Reply::OK.into());
    let options = Options {
        endpoints: vec![server.addr.to_string()],
        rate: Some(1000.0),
        seconds: 0.02,
        warmup: 0.0,
        quiet: true,
        ..Options::default()
    };
    let mut report = run(options, Arc::default()).expect("a report");
    let load = report.load.as_mut().expect("a load");
    (load.seconds, load.answers_per_second, load.latency.p99_ms) = (10.0, 1000.0, 2.4);
    let second = |t| Second { t: f64::from(t), ops: 1000, p99_ms: 2.4, ..Second::default() };
    load.series = (1..=10).map(second).collect();
    report
}

#[test]
fn a_report_starts_with_its_worst_news() {
    type Change = fn(&mut LoadReport);
    let cases: [(Change, &str); 9] = [
        (
            |_| {},
            "The load of 1,000 requests/s was sustained for 10 s: 99 % of the answers came within \
             2.4 ms, and no request failed.",
        ),
        (|load| load.answers_per_second = 900.0, "was not sustained, only 900/s:"),
        (|load| load.series[4].ops = 0, "was met on average but fell to 0/s:"),
        // No load is offered while the last answers are awaited.
        (|load| load.series.push(Second { t: 11.0, ..Second::default() }), "was sustained"),
        (|load| (load.error_count, load.dropped, load.failures) = (2, 1, 3), "3 requests failed."),
        (|load| load.failures = 1, "1 request failed before the measurement."),
        (|load| load.reads_stale = 2, "The server is not linearizable: 2 reads"),
        (|load| (load.latency.count, load.dropped, load.failures) = (0, 7, 7), "No request succ"),
        (|load| load.latency.count = 0, "Nothing was measured"),
    ];
    for (change, want) in cases {
        let mut report = steady_report();
        change(report.load.as_mut().expect("a load"));
        let got = conclusion(&report.to_string());
        assert!(got.contains(want) && !got.contains(". "), "{want}: {got}");
    }
}

/// A day has more seconds than a plot has columns.
#[test]
fn a_stall_of_one_second_shows_in_the_plot_of_a_day() {
    let mut report = steady_report();
    let load = report.load.as_mut().expect("a load");
    let second = |t| Second { t: f64::from(t), ops: 1000, p99_ms: 2.4, ..Second::default() };
    (load.seconds, load.series) = (86_400.0, (1..=86_400).map(second).collect());
    load.series[44_000].ops = 0;
    let text = report.to_string();
    assert!(conclusion(&text).contains("fell to 0/s"), "{text}");
    assert!(text.contains(&format!("1,000┤{} {}", "█".repeat(15), "█".repeat(14))), "{text}");
}

#[test]
fn a_load_writes_a_page_and_a_result_that_can_be_compared() {
    let server = Server::start(|_, args| match args[1] {
        [.., b'7'] => Reply::error(format!("OOM <b>full</b> {}", "very ".repeat(30))).into(),
        _ => Reply::OK.into(),
    });
    let dir = results(RELEASED, "");
    let load = "--rate 500 --seconds 2 --warmup 0 --progress --json b.json --html b.html";
    let (code, text, progress) =
        loadgen(dir.path(), &format!("--endpoints {} {load}", server.addr));
    assert_eq!(code, 0, "{progress}");
    assert!(conclusion(&progress).contains("ops/s"), "{progress}");
    assert!(text.contains('█') && text.contains("99 % latency (ms)"), "{text}");
    let page = read(&dir, "b.html");
    assert_eq!(headline(&page), conclusion(&text));
    for heading in ["Latency distribution", "Answers per second", "Failed requests per second"] {
        assert_eq!(lines_under(&page, heading), 1, "{heading}");
    }
    assert!(page.contains("&lt;b&gt;full") && !page.contains("<b>"), "{page}");

    let saved = read(&dir, "b.json");
    let load = &serde_json::from_str::<Value>(&saved).expect("JSON")["load"];
    let slowest = load["distribution"].as_array().and_then(|points| points.last());
    assert_eq!(slowest, Some(&json!({ "percent": 100.0, "ms": load["latency"]["max_ms"] })));
    // Scripts take the first line that has a key, so no new key may come before an old one.
    let released: Value = serde_json::from_str(RELEASED).expect("JSON");
    for key in ["html", "distribution", "percent", "ms"] {
        assert!(saved.contains(&format!("\"{key}\":")), "{key}");
        assert!(!released.to_string().contains(&format!("\"{key}\":")), "{key}");
    }

    let (code, text, error) = loadgen(dir.path(), "compare a.json b.json --html both.html");
    assert_eq!(code, 0, "{error}");
    assert!(text.contains("--rate differs: closed loop in A; 500 in B"), "{text}");
    assert!(!text.contains("--sessions"), "what did not exist was off: {text}");
    let page = read(&dir, "both.html");
    assert_eq!(headline(&page), conclusion(&text));
    for heading in ["Latency distribution", "Answers per second"] {
        assert_eq!(lines_under(&page, heading), 2, "{heading}");
    }
}

#[test]
fn a_comparison_says_how_b_differs_from_a() {
    let (rate, p99) = ("/load/answers_per_second", "/load/latency/p99_ms");
    let cases: &[(Changes<'_>, &str)] = &[
        (
            &[(rate, json!(1120)), (p99, json!(7))],
            "B answered 12 % more requests/s than A (1,120 against 1,000), its 99th percentile was \
             30 % lower (7 ms against 10 ms), and no request failed.",
        ),
        (&[(rate, json!(1010))], "about as many requests/s as A"),
        (
            &[("/options/rate", json!(2000)), (rate, json!(2000))],
            "The loads differ: A answered 1,000 requests/s at full speed, and B sustained 2,000 \
             requests/s. The 99th percentile of B was about the same",
        ),
        (&[("/options/rate", json!(2000))], "B answered only 1,000 of 2,000 requests/s"),
        (&[(p99, json!(10.4))], "was about the same"),
        (&[(rate, json!(500))], "50 % fewer"),
        (&[(rate, json!(1e12)), (p99, json!(1e12))], "1,000,000,000 times as many"),
        (&[(p99, json!(35))], "3.5 times as high"),
        (&[("/load/dropped", json!(4))], "4 requests failed (A: 0)."),
        (&[("/load/latency/count", json!(0))], "no request succeeded in B."),
        (&[("/load/reads_stale", json!(1))], "not linearizable in B"),
        (&[("/load/series", json!([])), ("/started_unix_ms", json!(u64::MAX))], "about as many"),
    ];
    for (changes, want) in cases {
        let dir = results(changed(&[]), changed(changes));
        let (code, text, error) = loadgen(dir.path(), "compare a.json b.json --html both.html");
        assert_eq!(code, 0, "{want}: {error}");
        assert!(conclusion(&text).contains(want), "{want}: {text}");
        assert_eq!(headline(&read(&dir, "both.html")), conclusion(&text));
    }
}

/// Such a second has no latency. Drawn as 0 ms, an outage would look like the best second.
#[test]
fn a_second_without_answers_interrupts_the_latency_line() {
    let dir = results(changed(&[]), changed(&[("/load/series/2/ops", json!(0))]));
    assert_eq!(loadgen(dir.path(), "compare a.json b.json --html both.html").0, 0);
    assert_eq!(lines_under(&read(&dir, "both.html"), "99 % latency over time"), 3);
}

#[test]
fn results_may_be_saved_as_windows_does() {
    let compare = |b: Vec<u8>| loadgen(results(RELEASED, b).path(), "compare a.json b.json");
    let want = compare(RELEASED.into());
    assert_eq!(want.0, 0, "{}", want.2);
    let marked = format!("\u{feff}{}", RELEASED.replace('\n', "\r\n"));
    let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
    for bytes in [marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        assert_eq!(compare(bytes), want);
    }
}

#[test]
fn a_file_that_is_no_result_is_explained() {
    let cases = [
        (String::new(), "it is empty"),
        ("open loop at 500 requests/s".to_owned(), "does not start with `{`"),
        (RELEASED[..RELEASED.len() / 2].to_owned(), "cut off in line"),
        (RELEASED.replacen('"', "“", 1), "it is not valid JSON"),
        (RELEASED.chars().flat_map(|c| [c, '\0']).collect(), "byte 0x00 in line 1"),
        ("{\"a\": 1}".to_owned(), "no key \"load\""),
        (changed(&[("/load", Value::Null), ("/check", json!({}))]), "result of --check-acked"),
        (RELEASED.replace("\"latency\"", "\"other\""), "missing field `latency`"),
        (changed(&[("/load/latency/max_ms", json!(-1))]), "\"latency\" has -1.0"),
        (changed(&[("/load/series/1/t", json!(1e300))]), "\"series\" has 1e300"),
        (changed(&[("/options/rate", json!("500"))]), "\"rate\" is \"500\""),
    ];
    for (file, want) in cases {
        let dir = results(RELEASED, file);
        let (code, text, error) = loadgen(dir.path(), "compare a.json b.json --html both.html");
        assert_eq!((code, text.as_str()), (2, ""), "{want}: {error}");
        assert!(error.contains("cannot compare b.json: ") && error.contains(want), "{error}");
        assert!(!dir.path().join("both.html").exists());
    }
    let (code, _, error) = loadgen(results("", "").path(), "compare c.json .");
    assert!(code == 2 && error.contains("c.json: No such file"), "{error}");
}

#[test]
fn a_page_replaces_no_result() {
    let server = Server::start(|_, _| Reply::OK.into());
    let dir = results(RELEASED, RELEASED);
    let load = format!("--endpoints {} --json b.json", server.addr);
    for line in ["compare a.json b.json", &load] {
        let (code, _, error) = loadgen(dir.path(), &format!("{line} --html ./b.json"));
        assert!(code == 2 && error.contains("overwrite the result in b.json"), "{error}");
        assert_eq!(read(&dir, "b.json"), RELEASED);
    }
}
