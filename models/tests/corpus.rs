//! Replays the fuzzing corpora: see `fuzz/README.md`.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail loudly")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_check::fuzz::Tally;
use quorate_models::targets::targets;
use quorate_models::{breaker, commit, raft, saga, tcc};

/// Targets outside this package, with the test that replays their corpus.
const EXTERNAL_TARGETS: [(&str, &str); 2] =
    [("kv_requests", "examples/kv/tests/kills/parsing.rs"), ("wal_recovery", "tests/driver/store/main.rs")];
/// The step and recovery corpora that the tests of their tallies replay, and that are not replayed a second time.
const TALLIED_STEPS: [(&str, Step); 7] = [
    ("raft_step", raft::fuzz::step),
    ("breaker_step", breaker::fuzz::step),
    ("commit_step", commit::fuzz::step),
    ("paxos_step", commit::fuzz::paxos::step),
    ("tcc_step", tcc::fuzz::step),
    ("saga_step", saga::fuzz::step),
    ("choreography_step", saga::fuzz::choreography::step),
];
const TALLIED_RECOVERIES: [(&str, Step); 6] = [
    ("raft_recovery", raft::fuzz::recovery),
    ("commit_recovery", commit::fuzz::recovery),
    ("tcc_recovery", tcc::fuzz::recovery),
    ("paxos_recovery", commit::fuzz::paxos::recovery),
    ("saga_recovery", saga::fuzz::recovery),
    ("choreography_recovery", saga::fuzz::choreography::recovery),
];
/// The minimum number of inputs in a corpus.
const INPUTS_MIN: usize = 5;
/// The minimum that the inputs of a corpus reach together: steps, or decoded values. A few inputs may be invalid.
const REACHED_MIN: u64 = 10;
/// The maximum size of all corpora together.
const BYTES_MAX: usize = 2 << 20;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The file names in a folder, without extension.
fn names(folder: &str) -> BTreeSet<String> {
    let listed = std::fs::read_dir(root().join(folder)).expect("a readable folder");
    let stem = |path: &Path| path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    listed.map(|entry| stem(&entry.expect("a readable folder").path())).collect()
}

/// The corpus of a target, by file name.
fn corpus(target: &str) -> BTreeMap<String, Vec<u8>> {
    let folder = Path::new("fuzz/corpus").join(target);
    let names = names(folder.to_str().unwrap_or_default()).into_iter();
    let inputs: BTreeMap<_, _> = names
        .map(|name| {
            let bytes = std::fs::read(root().join(&folder).join(&name)).expect("readable");
            (name, bytes)
        })
        .collect();
    assert!(inputs.len() >= INPUTS_MIN, "{target} has {} inputs, fewer than {INPUTS_MIN}", inputs.len());
    inputs
}

type Step = fn(&[u8]) -> Result<Tally, String>;

/// Runs all inputs of a corpus and adds up their tallies.
fn run_corpus(target: &str, run: Step) -> Tally {
    let mut sum = Tally::default();
    for (name, bytes) in corpus(target) {
        sum.add(&run(&bytes).unwrap_or_else(|broken| panic!("{target}/{name}: {broken}")));
    }
    assert!(sum.steps >= REACHED_MIN, "{target} reaches only {} steps", sum.steps);
    sum
}

/// Asserts that `found` has these labels of a machine. `..` stands for any further words of a label.
fn assert_reached(found: &BTreeMap<String, u64>, machine: &str, expected: &str) {
    for label in expected.split(", ") {
        let (start, open) = label.strip_suffix(" ..").map_or((label, false), |start| (start, true));
        let start = format!("{machine}::{start}");
        let reached = found.keys().any(|known| *known == start || open && known.starts_with(&start));
        assert!(reached, "no input of the corpus reaches `{machine}::{label}`: {found:?}");
    }
}

#[test]
fn fuzz_targets_binaries_and_corpora_match() {
    let ours = targets().into_iter().map(|(name, _)| name).chain(EXTERNAL_TARGETS.map(|(name, _)| name));
    let ours: BTreeSet<String> = ours.map(str::to_owned).collect();
    assert_eq!(names("fuzz/fuzz_targets"), ours, "the files");
    assert_eq!(names("fuzz/corpus"), ours, "the corpora");
    let manifest = std::fs::read_to_string(root().join("fuzz/Cargo.toml")).expect("readable");
    let manifest: toml::Table = manifest.parse().expect("valid TOML");
    let bins = manifest.get("bin").and_then(toml::Value::as_array).expect("a list of binaries");
    for bin in bins {
        // The scripts find a target by its families, and would skip it silently.
        assert!(bin.get("required-features").is_some(), "{bin:?} names no family in required-features");
    }
    let bins = bins.iter().filter_map(|bin| bin.get("name")?.as_str()).map(str::to_owned);
    assert_eq!(bins.collect::<BTreeSet<_>>(), ours, "the binaries");
    for (name, test) in EXTERNAL_TARGETS {
        let test = std::fs::read_to_string(root().join(test)).expect("readable");
        assert!(test.contains(name), "no test replays {name}");
    }
}

#[test]
fn no_input_of_any_corpus_violates_a_property() {
    let mut bytes_in_all = 0;
    for (target, run) in targets() {
        let mut reached = 0;
        let inputs = corpus(target);
        bytes_in_all += inputs.values().map(Vec::len).sum::<usize>();
        if TALLIED_STEPS.iter().chain(&TALLIED_RECOVERIES).any(|(tallied, _)| *tallied == target) {
            continue;
        }
        for (name, bytes) in &inputs {
            reached += run(bytes).unwrap_or_else(|broken| panic!("{target}/{name}: {broken}"));
        }
        println!("{target}: {} inputs reach {reached}", inputs.len());
        assert!(reached >= REACHED_MIN, "{target} reaches only {reached}, with {} inputs", inputs.len());
    }
    assert!(bytes_in_all <= BYTES_MAX, "the corpora have {bytes_in_all} bytes: minimise them");
}

#[test]
fn the_raft_cluster_corpus_commits_entries() {
    let walks = corpus("raft_cluster").into_values().map(|bytes| raft::cluster(&bytes));
    let committed: usize = walks.flatten().map(|walk| walk.world.history().committed.len()).sum();
    assert!(committed > 10, "only {committed} entries commit in the whole corpus");
}

#[test]
fn every_step_corpus_reaches_all_notices_and_roles() {
    let [raft, breaker, commit, paxos, tcc, saga, choreography] =
        TALLIED_STEPS.map(|(target, run)| run_corpus(target, run));
    assert_reached(&raft.notices, "Raft", "Accepted, Refused .., Committed, LeaderChanged .., Rejected ..");
    assert_reached(&raft.roles, "Raft", "registering, follower, pre-candidate, candidate, leader");
    assert!(raft.loads > 0, "{raft:?}");

    let notices = "Admitted, Refused .., Finished .., FinishRefused .., LeaseExpired, Changed ..";
    assert_reached(&breaker.notices, "Breaker", notices);
    assert_reached(&breaker.roles, "Breaker", "Closed, Open, HalfOpen");

    let notices =
        "Begun, Refused .., Accepted, Decided .., OutcomeUnknown, Forgotten, Overdue, HeuristicDamage ..";
    assert_reached(&commit.notices, "Coordinator", notices);
    assert_reached(&commit.notices, "Coordinator", "WrittenOff, Status");
    assert_reached(&commit.notices, "Participant", "WrittenOff");
    assert_reached(&commit.roles, "Coordinator", "OnePhase, Collecting, Decided ..");
    let notices =
        "Prepare, Commit, Commit heuristic, Abort, Abort heuristic, Undecided, InDoubt, HeuristicDamage ..";
    assert_reached(&commit.notices, "Participant", notices);
    assert_reached(&commit.notices, "Participant", "Refused .., Rejected .., Rejected Contradiction");
    assert_reached(&commit.roles, "Participant", "Preparing, InDoubt, InDoubt heuristic, Decided ..");

    let notices =
        "Begun, Refused .., Accepted, Decided .., OutcomeUnknown, Forgotten, TookOver, GaveUp, Overdue";
    assert_reached(&paxos.notices, "Leader", notices);
    assert_reached(&paxos.notices, "Leader", "Overloaded, HeuristicDamage .., Rejected ..");
    assert_reached(&paxos.roles, "Leader", "Voting, Promising .., Proposing .., Preempted .., Decided ..");
    assert_reached(&paxos.notices, "Acceptor", "Overloaded, Overdue");
    assert_reached(&paxos.roles, "Acceptor", "in ballot 0, in a ballot");
    assert_reached(&paxos.notices, "ResourceManager", "Prepare, Commit, Abort, InDoubt");
    let contradicted = |label: &String| label.ends_with("Rejected Contradiction");
    assert!(paxos.notices.keys().any(contradicted), "{paxos:?}");

    let notices = "Begun, Refused .., Accepted, Decided .., Forgotten, Stuck, HeuristicDamage ..";
    assert_reached(&tcc.notices, "Coordinator", notices);
    assert_reached(&tcc.roles, "Coordinator", "Collecting, Decided ..");
    assert_reached(&tcc.notices, "Service", "Try, Confirm, Cancel, Cancel heuristic, Undecided, Stuck");
    assert_reached(&tcc.notices, "Service", "HeuristicDamage .., Refused .., Rejected ..");
    assert_reached(&tcc.roles, "Service", "InDoubt, InDoubt heuristic, Decided .., Stuck");

    let notices = "Accepted, Refused .., Call, CompensationStarted .., Stuck .., Ended .., Rejected ..";
    assert_reached(&saga.notices, "Orchestrator", notices);
    assert_reached(&saga.notices, "Orchestrator", "DefinitionMissing, Superseded");
    assert_reached(&saga.roles, "Orchestrator", "going forward, going back, superseded");
    assert_reached(&saga.notices, "Service", "Do, Undo, Accepted, Refused .., Rejected ..");
    assert_reached(&saga.roles, "Service", "Doing, Done, Refused, Undoing, Undone");

    assert_reached(&choreography.notices, "Participant", notices);
    assert_reached(&choreography.notices, "Participant", "Forgotten");
    assert_reached(&choreography.roles, "Participant", "going forward, going back, ended");

    for tally in [raft, commit, paxos, tcc, saga, choreography] {
        assert!(tally.crashes > 0 && tally.durable > 0, "{tally:?}");
    }
}

#[test]
fn every_recovery_corpus_has_disks_that_recover() {
    for (target, run) in TALLIED_RECOVERIES {
        let tally = run_corpus(target, run);
        assert!(tally.steps > 10 && tally.durable > 0, "{target}: {tally:?}");
    }
}
