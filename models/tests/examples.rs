//! The examples hold, each planted bug violates its property, and the code in the guide matches the examples.

#![allow(clippy::disallowed_methods, reason = "folders for what the command line writes")]

use std::ffi::OsString;
use std::path::Path;

use quorate::id::{NodeId, RequestId};
use quorate::raft::{Notice, Request};
use quorate_check::check::{Progress, RunOptions};
use quorate_check::cli::{self, HOLDS, Registry, Screen, VIOLATED};
use quorate_check::explore;
use quorate_check::hash::fingerprint;
use quorate_check::world::{Limits, Rules, World};
use quorate_models::raft::properties::REPLICAS_AGREE;
use quorate_models::raft::{Application, RaftSpec};

#[path = "../examples/bank.rs"]
#[allow(dead_code, reason = "its `main` is for its own command line")]
mod bank;
#[path = "../examples/register.rs"]
#[allow(dead_code, reason = "its `main` is for its own command line")]
mod register;
#[path = "../examples/token_ring.rs"]
#[allow(dead_code, reason = "its `main` is for its own command line")]
mod token_ring;
#[path = "../examples/token_ring_extended.rs"]
#[allow(dead_code, reason = "its `main` is for its own command line")]
mod token_ring_extended;

use bank::{Bug, PAID_ONCE};
use register::{Chain, LINEARIZABLE};
use token_ring_extended::{COMES_ROUND, ONE_WORKS};

const BANK: &str = include_str!("../examples/bank.rs");
const REGISTER: &str = include_str!("../examples/register.rs");
const TOKEN_RING: &str = include_str!("../examples/token_ring.rs");
const TOKEN_RING_EXTENDED: &str = include_str!("../examples/token_ring_extended.rs");
const PLANS: &str = include_str!("../../examples/order_saga/tests/plans.rs");
const GUIDE: &str = include_str!("../../docs/check/checking.md");

/// Runs a command line. Returns the exit status and the output.
fn run(registry: &Registry, args: &[&str]) -> (u8, String) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let all = ["example"].iter().chain(args).map(OsString::from);
    let status = cli::run(registry, all, &mut Screen::plain(&mut out, &mut err));
    out.append(&mut err);
    (status, String::from_utf8(out).expect("text"))
}

/// Checks one world, in which a property must be violated, and draws the trace. Returns the property.
fn violated_property(registry: &Registry, world: &str, folder: &Path) -> String {
    let (json, svg) = (folder.join("out.json"), folder.join("out.svg"));
    let args = ["check", "--world", world, "--json", json.to_str().unwrap(), "--draw", svg.to_str().unwrap()];
    let (status, said) = run(registry, &args);
    assert_eq!(status, VIOLATED, "{said}");
    assert!(std::fs::read_to_string(&svg).expect("a drawing").contains("<svg"), "{said}");
    let document: serde_json::Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    document["checks"][0]["violation"]["property"].as_str().expect("a property").to_owned()
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_short_token_ring_holds() {
    let limits = Limits { requests: Some(7), ..Limits::faults(3, 2, 1) };
    let (status, said) =
        run(&Registry::of_world("token-ring", token_ring::Ring, limits), &["check", "--verbose"]);
    assert_eq!(status, HOLDS, "{said}");
    assert!(said.contains("at most one token"), "{said}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_ring_that_waits_for_its_disks_has_one_token() {
    let (status, said) = run(&token_ring_extended::registry::<false>(), &["check", "--verbose"]);
    assert_eq!(status, HOLDS, "{said}");
    assert!(said.contains(ONE_WORKS) && said.contains(COMES_ROUND), "{said}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_ring_that_does_not_wait_for_its_disks_has_two_tokens() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(violated_property(&token_ring_extended::registry::<true>(), "ring", folder.path()), ONE_WORKS);
}

#[test]
fn long_runs_of_the_ring_find_the_second_token_too() {
    let simulate = ["simulate", "--seeds", "0..20", "--events", "1000", "--fail-fast", "--threads", "1"];
    let (status, said) = run(&token_ring_extended::registry::<false>(), &simulate);
    assert_eq!(status, HOLDS, "{said}");
    let (status, said) = run(&token_ring_extended::registry::<true>(), &simulate);
    assert_eq!(status, VIOLATED, "{said}");
    assert!(said.contains(ONE_WORKS), "{said}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn each_payment_is_paid_once_however_often_it_is_committed() {
    let (status, said) = run(&bank::registry(Bug::None), &["check", "--verbose"]);
    assert_eq!(status, HOLDS, "{said}");
    assert!(said.contains(PAID_ONCE) && said.contains(REPLICAS_AGREE), "{said}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_bank_without_deduplication_pays_twice() {
    let folder = tempfile::tempdir().unwrap();
    for world in ["alone", "led"] {
        assert_eq!(
            violated_property(&bank::registry(Bug::Retries), world, folder.path()),
            PAID_ONCE,
            "{world}"
        );
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_bank_that_pays_before_the_commit_violates_paid_once() {
    let folder = tempfile::tempdir().unwrap();
    for world in ["alone", "led"] {
        assert_eq!(
            violated_property(&bank::registry(Bug::Early), world, folder.path()),
            PAID_ONCE,
            "{world}"
        );
    }
}

/// The register with two calls. Its own command line has three.
fn chain(is_hasty: bool, crashes: u64) -> Registry {
    let limits = Limits { requests: Some(2), ..Limits::faults(2, crashes, 0) };
    Registry::of_world("register", Chain { is_hasty }, limits)
}

#[test]
fn the_history_of_the_register_is_linearizable() {
    let (status, said) = run(&chain(false, 1), &["check", "--verbose"]);
    assert!(status == HOLDS && said.contains(LINEARIZABLE), "{said}");
}

#[test]
fn a_head_that_answers_writes_violates_linearizability() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(violated_property(&chain(true, 0), "world", folder.path()), LINEARIZABLE);
}

/// A shortened trace in which a busy client calls again would fail on the right register too.
#[test]
fn a_fuzzed_trace_of_the_register_passes_once_the_bug_is_fixed() {
    let limits = Limits::faults(16, 8, 0);
    let first_failure = |is_hasty| {
        (0..20_u64).find_map(|seed| {
            let bytes: Vec<u8> = (0..20).flat_map(|at| fingerprint(&(seed, at)).to_le_bytes()).collect();
            quorate_check::fuzz::world(&Rules::new(Chain { is_hasty }, limits), &bytes).err()
        })
    };
    assert_eq!(first_failure(false), None);
    let text = first_failure(true).expect("the bug is found");
    let (text, file) = text.rsplit_once("\nits trace file: ").unwrap();
    let (_, drawing) = text.rsplit_once("its drawing: ").unwrap();
    let [with_bug, fixed] = [true, false].map(|is_hasty| run(&chain(is_hasty, 0), &["replay", file]));
    [file, drawing].into_iter().for_each(|path| std::fs::remove_file(path).unwrap());
    assert_eq!(with_bug.0, VIOLATED, "{}", with_bug.1);
    assert_ne!(fixed.0, VIOLATED, "{}", fixed.1);
}

#[test]
fn the_job_in_the_guide_fails_and_retains_the_trace() {
    let (_, job) = GUIDE.split_once("cargo run --release --bin models --\n").expect("the guide has the job");
    let (command, _) = job.split_once("\n      - ").expect("another step follows");
    let folder = tempfile::tempdir().unwrap();
    let args: Vec<_> = command
        .split_whitespace()
        .map(|word| word.replace("results", folder.path().to_str().unwrap()))
        .collect();
    let (status, said) = run(&chain(true, 0), &Vec::from_iter(args.iter().map(String::as_str)));
    assert_eq!(status, VIOLATED, "{said}");
    let stem = "register-world-the-history-of-the-clients-is-linearizable";
    for file in [&format!("{stem}.jsonl"), &format!("{stem}.svg"), "junit.xml", "summary.md"] {
        assert!(folder.path().join(file).is_file(), "{file} is missing: {said}");
    }
}

/// An application without properties of its own. Each replica counts committed entries.
#[derive(Clone, Debug)]
struct Counting {
    /// Whether a replica counts nothing else. Otherwise it also counts other notices.
    committed: bool,
}

impl Application for Counting {
    type Command = u8;
    type Replica = u64;

    fn requests(&self, _: &World<RaftSpec<Self>>, _: NodeId, requests: &mut Vec<Request<u8>>) {
        requests.push(Request::Propose { id: RequestId(0), commands: [7].into_iter().collect() });
    }

    fn on_notice(&self, count: &mut u64, notice: &Notice<u8>) -> Result<(), &'static str> {
        *count += match notice {
            Notice::Committed { entries, .. } => entries.len() as u64,
            _ => u64::from(!self.committed),
        };
        Ok(())
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn replicas_that_apply_entries_differently_are_detected() {
    let report = |committed| {
        let spec = RaftSpec::with_application(2, 1, Counting { committed });
        let limits = Limits {
            in_flight: Some(2),
            duplicates: Some(0),
            requests: Some(1),
            crashes: Some(1),
            ..Limits::default()
        };
        explore::run(Rules::new(spec, limits), &RunOptions::default(), &Progress::default())
    };
    let (same, other) = (report(true), report(false));
    assert!(same.complete && same.violation.is_none(), "{same:?}");
    assert_eq!(other.violation.map(|violation| violation.property), Some(REPLICAS_AGREE));
}

#[test]
fn a_checked_machine_takes_fewer_than_80_lines() {
    let lines = TOKEN_RING.lines().count();
    assert!(lines < 80, "{lines} lines");
}

#[test]
fn code_quoted_in_the_guide_is_in_the_examples() {
    let mut quoted = 0;
    for block in GUIDE.split("```rust,ignore\n").skip(1) {
        let (code, _) = block.split_once("```").expect("the code block is closed");
        assert!(
            [TOKEN_RING, TOKEN_RING_EXTENDED, BANK, REGISTER, PLANS]
                .iter()
                .any(|example| unindented(example).contains(unindented(code).trim())),
            "no example contains this code:\n{code}"
        );
        quoted += 1;
    }
    assert!(quoted > 0, "the guide quotes no code");
}

/// `code` without indentation.
fn unindented(code: &str) -> String {
    code.lines().map(|line| format!("{}\n", line.trim_start())).collect()
}
