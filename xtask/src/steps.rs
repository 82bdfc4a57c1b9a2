//! The steps of `cargo xtask test` and `cargo xtask soak`.
//!
//! The test command is bound by CPU time, so it compiles one build, which all tests, the simulator
//! and the client scripts share. Tests of real nodes mostly wait for timers; whatever only computes
//! runs beside them, in the CPU time that they leave.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;

use crate::context::{Context, WITHOUT_PRIVATE_CRATES};
use crate::output::say;
use crate::process::CARGO_LIMIT;
use crate::report::Outcome;
use crate::schedule::{Lane, Plan, Step};
use crate::{
    benchmarks, clients, deny, dist, environment, fuzz, lint, process, rust_tests, semver,
    simulator,
};

/// The test command. Its seeds are fixed, and it asserts no speed.
pub(crate) const TEST: Plan = Plan(&[
    &[
        Lane::Normal(&[
            ENVIRONMENT,
            step("lint", "Python, JavaScript and shell files", &["environment"], lint::run),
        ]),
        Lane::Normal(&[step("fmt", "formatting", &[], fmt), BUILD]),
    ],
    &[
        Lane::Normal(&[
            step("system", "tests on real clocks and sockets", TOOLS_AND_BUILD, rust_tests::system),
            step("clients", "Redis clients against real nodes", TOOLS_AND_BUILD, clients::run),
            step("console", "the web console in a browser", TOOLS_AND_BUILD, clients::console),
        ]),
        Lane::Idle(&[
            step("clippy", "lints, warnings denied", &[], clippy),
            step("doc", "API documentation, warnings denied", &[], doc),
            step("doctest", "examples in the documentation", &["build"], rust_tests::doctests),
            step("deny", "licences and advisories of dependencies", &[], deny::check_if_installed),
        ]),
        // A lane of its own, because the steps above often have work for only one CPU.
        Lane::Idle(&[
            step("sim", "simulated clusters, stored seeds", &["build"], simulator::stored_seeds),
            step("logic", "tests that only compute", &["build"], rust_tests::logic),
        ]),
        Lane::OnRequest(&[
            step("product", "lints without the features of tests; on request", &[], check_product),
            step("package", "every public crate can be packaged; on request", &[], package),
        ]),
    ],
]);

/// What is random, slow, or depends on speed. It has one lane, so that nothing disturbs a timed
/// test. `product` replaces the binaries of the test build, so all Rust tests come before it.
pub(crate) const SOAK: Plan = Plan(&[&[Lane::Normal(&[
    ENVIRONMENT,
    step("deny", "licences and sources of dependencies", &[], deny::install_and_check),
    step("package", "every public crate can be packaged", &[], package),
    step("semver", "client and replica against the newest release", &[], semver::check),
    BUILD,
    step("upgrade", "a rolling upgrade from each release", &[], rust_tests::upgrades),
    step("system", "tests with their wall-clock limits", TOOLS_AND_BUILD, rust_tests::system),
    step("moving", "moves from a running Redis, under faults", TOOLS_AND_BUILD, clients::moving),
    step("logic", "tests with long loops and fresh seeds", &["build"], rust_tests::logic),
    step("memcheck", "the bridge to Lua under valgrind", TOOLS_AND_BUILD, rust_tests::memcheck),
    step("sim", "simulated clusters, fresh seeds", &["build"], simulator::fresh_seeds),
    step("fuzz", "parsers, with inputs that coverage guides", &[], fuzz::run),
    step("bench", "every bench once, without measuring", &[], rust_tests::benches),
    step("product", "binaries without the features of tests", &[], build_product),
    step("dist", "the Debian package: install, upgrade, remove", &[], dist::check),
    step("clients", "Redis clients against them", TOOLS_AND_PRODUCT, clients::run),
    step("sizes", "libraries with data of production size", TOOLS_AND_PRODUCT, clients::sizes),
    step("ageing", "an hour without growth", TOOLS_AND_PRODUCT, clients::ageing),
    step("benchmarks", "each benchmark for a moment", TOOLS_AND_PRODUCT, benchmarks::run_each),
    step(
        "counts",
        "syncs and instructions have not risen",
        &["environment"],
        benchmarks::check_counts,
    ),
])]]);

const ENVIRONMENT: Step = step("environment", "tools of other steps", &[], environment::prepare);
const BUILD: Step = step("build", "all tests and binaries", &[], rust_tests::build);
const TOOLS_AND_BUILD: &[&str] = &["environment", "build"];
const TOOLS_AND_PRODUCT: &[&str] = &["environment", "product"];

/// The published binaries. Selected alone, they have no failpoints and no planted bugs.
const PRODUCT: [&str; 4] = ["--package", "coracle", "--package", "coracle-loadgen"];

/// Every crate with every feature.
const EVERYTHING: [&str; 4] = ["--workspace", "--locked", "--features", "coracle-client/tls"];

const fn step(
    name: &'static str,
    what: &'static str,
    needs: &'static [&'static str],
    run: fn(&Context) -> Result<Outcome>,
) -> Step {
    Step { name, what, needs, run }
}

/// Runs cargo as one check.
fn cargo_check(context: &Context, args: &[&[&str]]) -> Result<Outcome> {
    process::run(&mut context.cargo(&args.concat()), CARGO_LIMIT)?;
    Ok(Outcome::passed())
}

fn fmt(context: &Context) -> Result<Outcome> {
    cargo_check(context, &[&["fmt", "--all", "--check"]])
}

/// Runs clippy and rustdoc together, for whichever of the two steps comes first.
fn lint_test_build(context: &Context) -> Result<Outcome> {
    static HAS_RUN: AtomicBool = AtomicBool::new(false);
    if HAS_RUN.swap(true, Ordering::Relaxed) {
        say("rustdoc ran in one step with clippy");
        return Ok(Outcome::default());
    }
    // `.ci/rustc-wrapper` lints the tests as it compiles them, which usually has happened already.
    process::run(&mut rust_tests::in_test_build(context, &["test", "--no-run"]), CARGO_LIMIT)?;
    let others = ["build", "--lib", "--bins", "--examples", "--bench=*"];
    let mut command = rust_tests::in_test_build(context, &others);
    command.args(["--config", "build.rustc-workspace-wrapper='.ci/lint-wrapper'"]);
    process::run(&mut command, CARGO_LIMIT)?;
    Ok(Outcome::passed())
}

fn clippy(context: &Context) -> Result<Outcome> {
    if rust_tests::is_built_once() {
        return lint_test_build(context);
    }
    cargo_check(context, &[&["clippy", "--all-targets"], &EVERYTHING, &["--", "-D", "warnings"]])
}

fn check_product(context: &Context) -> Result<Outcome> {
    cargo_check(context, &[&["clippy", "--locked"], &PRODUCT, &["--", "-D", "warnings"]])
}

fn build_product(context: &Context) -> Result<Outcome> {
    check_product(context)?;
    cargo_check(context, &[&["build", "--locked"], &PRODUCT])
}

fn doc(context: &Context) -> Result<Outcome> {
    if rust_tests::is_built_once() {
        return lint_test_build(context);
    }
    let mut command = context.cargo(&["doc", "--no-deps", "--lib"]);
    // With an example, dependencies have the features that they have under clippy, and cargo does
    // not check them again.
    command.args(EVERYTHING).args(["--example", "counter"]);
    // Not `--bins`: the pages of the binary `coracle` would overwrite those of its library.
    command.args(["compare", "loadgen", "sim", "xtask"].map(|name| format!("--bin={name}")));
    process::run(command.env("RUSTDOCFLAGS", "-D warnings"), CARGO_LIMIT)?;
    Ok(Outcome::passed())
}

/// Compiles nothing: it finds missing versions and dependencies on crates that are not public.
pub(crate) fn package(context: &Context) -> Result<Outcome> {
    let package = ["package", "--workspace", "--locked", "--no-verify", "--allow-dirty"];
    cargo_check(context, &[&package, &WITHOUT_PRIVATE_CRATES])
}
