//! A long search prints its progress, although the test harness captures the output of tests, and a job in CI has no terminal. A
//! search that makes no progress ends after its timeout.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use quorate_check::check::Protocol;
use quorate_check::cli::{Screen, UNDECIDED, VIOLATED};
use quorate_check::prelude::*;

use super::counter::{CLAIM, Counters, TRUTHFUL, requests, total};
use super::peers::{Habit, Peers, calm, peers};

/// Marks a copy of this test binary that a test has started.
const IS_CHILD: &str = "QUORATE_TEST_CHILD";
/// The steps that a check repeats before its search are among these.
const QUICK_REQUESTS: u64 = 600;

/// Makes the search last for a minute or more, without work.
fn holds_slowly(world: &World<Counters>) -> bool {
    if total(world) > QUICK_REQUESTS {
        thread::sleep(Duration::from_millis(10));
    }
    true
}

/// A command that runs the present test alone, in a process of its own.
fn this_test(value: &str) -> Command {
    let test = thread::current().name().unwrap().to_owned();
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", &test, "--include-ignored"]).env(IS_CHILD, value);
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Runs a command line on the streams of this process.
fn run_command(registry: &Registry, args: &[&str]) {
    let (mut out, mut err) = (io::stdout(), io::stderr());
    let args = ["child"].iter().chain(args).map(Into::into);
    cli::run(registry, args, &mut Screen::terminal(&mut out, &mut err));
}

fn assert_prints_progress(search: fn(Counters, Limits)) {
    if env::var_os(IS_CHILD).is_some() {
        let spec = Counters { property: || Property::always(CLAIM, holds_slowly), ..TRUTHFUL };
        return search(spec, requests(QUICK_REQUESTS + 3000));
    }
    let mut child = this_test("yes").spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let line = lines.find(|line| !line.contains(": 0 states"));
    child.kill().unwrap();
    child.wait().unwrap();
    let line = line.expect("the search has printed nothing");
    assert!(line.contains(": still searching after ") && line.contains(" states"), "{line}");
}

#[test]
fn the_builtin_search_prints_its_progress() {
    assert_prints_progress(quorate_check::assert_all_hold);
}

#[test]
fn stateright_prints_its_progress() {
    assert_prints_progress(quorate_check::assert_all_hold_with_stateright);
}

#[test]
fn the_command_line_prints_its_progress_without_a_terminal() {
    assert_prints_progress(|spec, limits| {
        run_command(&Registry::of_world("counters", spec, limits), &["check"]);
    });
}

/// Checks the world of `first`, and then `hanging`. The command must end with `status`, and write its report.
fn assert_abandoned(first: Habit, hanging: Peers, status: u8) {
    if let Ok(json) = env::var(IS_CHILD) {
        let protocol = Protocol::new("peers", "")
            .world("first", "", move |_| (peers(first), calm(2, 1)))
            .world("hanging", "", move |_| (hanging.clone(), calm(0, 2)));
        return run_command(
            &Registry::new("child", vec![protocol]),
            &["check", "--timeout", "1", "--json", &json],
        );
    }
    let folder = tempfile::tempdir().unwrap();
    let json = folder.path().join("report.json");
    let mut child = this_test(json.to_str().unwrap()).spawn().unwrap();
    let began = Instant::now();
    while child.try_wait().unwrap().is_none() && began.elapsed() < Duration::from_secs(120) {
        thread::sleep(Duration::from_millis(100));
    }
    child.kill().unwrap();
    let output = child.wait_with_output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(status.into()), "{said}");
    assert!(said.contains("peers/hanging was stopped") && said.contains("never returns"), "{said}");
    let report: serde_json::Value = serde_json::from_slice(&std::fs::read(json).unwrap()).unwrap();
    assert_eq!(report["checks"][1]["verdict"], "incomplete", "{report}");
}

#[test]
fn a_step_that_never_returns_cannot_defeat_the_timeout() {
    assert_abandoned(Habit::Counts, peers(Habit::Hangs), UNDECIDED);
}

/// With the waiver, a worker of the search meets the step.
#[test]
fn an_earlier_violation_outweighs_a_step_that_never_returns() {
    let hanging = Peers { waivers: &[Waiver::Repetition], ..peers(Habit::Hangs) };
    assert_abandoned(Habit::Broadcasts, hanging, VIOLATED);
}
