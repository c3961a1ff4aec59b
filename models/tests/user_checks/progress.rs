//! A long search prints its progress, although the test harness captures the output of tests.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use quorate_check::prelude::*;

use super::counter::{CLAIM, Counters, TRUTHFUL, requests, total};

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

fn assert_prints_progress(search: fn(Counters, Limits)) {
    if env::var_os(IS_CHILD).is_some() {
        let spec = Counters { property: || Property::always(CLAIM, holds_slowly), ..TRUTHFUL };
        return search(spec, requests(QUICK_REQUESTS + 3000));
    }
    let test = thread::current().name().unwrap().to_owned();
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", &test]).env(IS_CHILD, "yes").stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let line = lines.find(|line| !line.contains(": 0 states"));
    child.kill().unwrap();
    child.wait().unwrap();
    let line = line.expect("the search has printed nothing");
    assert!(line.contains(": still searching after ") && line.contains(" states"), "{line}");
}

#[test]
fn the_builtin_search_prints_its_progress() {
    assert_prints_progress(quorate_check::assert_holds);
}

#[test]
fn stateright_prints_its_progress() {
    assert_prints_progress(quorate_check::assert_holds_with_stateright);
}
