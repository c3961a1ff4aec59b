//! Processes that are killed, by the test or by their own steps. The test binary runs itself as the child.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate::driver::sagas::{Failure, Saga, Setup, Status, Step};
use tempfile::tempdir;

use crate::{done, needs_operator, ok, undone};

mod guide {
    include!("guide.rs");

    #[test]
    #[ignore = "the child of another test"]
    fn child() {
        if super::is_child() {
            main().unwrap();
        }
    }
}

fn is_child() -> bool {
    std::env::var_os("QUORATE_CHILD").is_some()
}

fn spawn(test: &str, directory: &Path) -> Child {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([test, "--exact", "--ignored", "--nocapture", "--quiet"]).env("QUORATE_CHILD", "1");
    command.current_dir(directory).stdout(Stdio::piped()).spawn().unwrap()
}

#[test]
fn the_guide_shows_the_tested_program() {
    let program = include_str!("guide.rs");
    assert!(include_str!("../../../docs/guides/sagas.md").contains(program));
    assert!(program.lines().skip_while(|line| !line.starts_with("fn main")).count() < 30);
}

#[test]
fn the_program_of_the_guide_survives_random_kills() {
    let (directory, mut lines, mut kills) = (tempdir().unwrap(), Vec::<Vec<String>>::new(), 0);
    let random = |below: u64| std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), 0) % below;
    loop {
        let mut child = spawn("kills::guide::child", directory.path());
        // The second call of a run proves that the first has ended, so no step reaches the limit of restarts.
        let mut calls_left = 2 + random(3);
        for line in BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap) {
            if line.contains(" order-") {
                lines.push(line.split(' ').map(str::to_owned).collect());
                calls_left = calls_left.wrapping_sub(u64::from(!line.starts_with("end")));
            }
            if calls_left == 0 {
                std::thread::sleep(Duration::from_micros(random(1500)));
                child.kill().unwrap();
                (kills, calls_left) = (kills + 1, u64::MAX);
            }
        }
        if child.wait().unwrap().success() {
            break;
        }
        assert!(calls_left > 5 && kills < 500, "the program failed by itself, or makes no progress");
    }
    println!("{kills} kills");
    assert!(kills > 0);
    let mut keys = BTreeSet::new();
    for lamps in 1..=30 {
        let order: Vec<_> = lines.iter().filter(|words| words[1] == format!("order-{lamps}")).collect();
        let mut calls: Vec<&str> = order.iter().map(|words| &*words[0]).collect();
        calls.dedup();
        let (expected, status) = match lamps % 3 {
            0 => (&["reserve", "release", "end"][..], "Compensated"),
            _ => (&["reserve", "charge", "ship", "end"][..], "Completed"),
        };
        assert_eq!(calls, expected, "{order:?}");
        let reservation = &order.iter().rfind(|words| words[0] == "reserve").unwrap()[3];
        let mut key_of = BTreeMap::from([("end", status)]);
        for words in &order {
            assert_eq!(*key_of.entry(&*words[0]).or_insert(&words[2]), words[2], "{order:?}");
            assert!(
                words[0] == "reserve" || words.get(3).is_none_or(|used| used == reservation),
                "{order:?}"
            );
        }
        key_of.remove("end");
        assert!(key_of.into_values().all(|key| keys.insert(key.to_owned())), "{order:?}");
    }
}

/// Crashes its process, unless its saga is the bystander. That one is running during two crashes, and then returns.
fn poison(step: Step<()>) -> Result<(), Failure> {
    if step.key() == "bystander" {
        std::thread::sleep(if step.call_number() > 2 { Duration::ZERO } else { crate::PATIENCE });
        return Ok(());
    }
    println!("poison");
    std::process::exit(9)
}

#[test]
#[ignore = "the child of another test"]
fn poisoned_child() {
    if !is_child() {
        return;
    }
    let undo = |_, result: Option<()>| {
        println!("undo {result:?}");
        Ok(())
    };
    let early = Saga::new("early").blocking_step("a", poison, undo);
    let late = Saga::new("late").blocking_step("a", done, undone).blocking_pivot("b", poison);
    let mut setup = Setup::new().with(&early).with(&late);
    setup.config.max_restarts = 4;
    let sagas = setup.open("store").unwrap();
    let [bystander, compensated] = ["bystander", "early"].map(|key| sagas.run(&early, key, &()));
    assert_eq!([ok(bystander).status(), ok(compensated).status()], [Status::Completed, Status::Compensated]);
    assert_eq!(needs_operator(sagas.run(&late, "late", &())).effects(), ["a", "b"]);
}

#[test]
fn a_step_that_kills_its_process_ends_as_unknown() {
    let (directory, mut output) = (tempdir().unwrap(), String::new());
    for run in 0..=8 {
        let ended = spawn("kills::poisoned_child", directory.path()).wait_with_output().unwrap();
        output += &String::from_utf8_lossy(&ended.stdout);
        assert_eq!(ended.status.code(), Some(if run < 8 { 9 } else { 0 }), "{output}");
    }
    assert_eq!((output.matches("poison\n").count(), output.matches("undo None").count()), (8, 1), "{output}");
}
