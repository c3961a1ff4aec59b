//! Deterministic simulation: runs are reproducible from a seed, find violations, and minimise their traces.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail loudly")]

use std::ffi::OsString;
use std::sync::atomic::{AtomicBool, AtomicU64};

use quorate::time::Time;
use quorate_check::check::Protocol;
use quorate_check::cli::{self, HOLDS, Registry, Screen, UNDECIDED, VIOLATED};
use quorate_check::simulate::{
    ANSWERED_ONCE, CANARY, Campaign, ExplainedFailure, HEALS, NOTHING_WITHHELD, Options, Reached, Report,
    Rng, Seeds, Simulated, Simulation, TraceHash, UNREACHED_EVENTS_MIN, UNREACHED_SEEDS_MIN, campaign, rules,
};
use quorate_check::trace::{
    Header, RecordedTrace, RecordedTraceOf, SeenBy, SimulatedViolation, TraceErrorKind, WorldRef, load_rules,
    read,
};
use quorate_models::breaker::{self, BreakerSpec};
use quorate_models::commit::{self, CommitSpec};
use quorate_models::raft::{self, RaftSpec};
use quorate_models::tcc::{self, TccSpec};

mod tasks;
use tasks::{
    AIMS_TOO_HIGH, BOUNDED, CLAIMS_IDLENESS, CLAIMS_SILENCE, CORRECT, IDLE, IS_IDLE, IS_SILENT,
    NEVER_RETRIES, NEVER_SETTLES, NOTIFIES_TWICE, STARTS_BADLY, STARTS_WELL, TaskSpec,
};

fn simulation(protocol: Protocol) -> Box<dyn Simulation> {
    protocol.simulation.expect("a simulation")
}

fn run(simulation: &dyn Simulation, plan: &Campaign) -> Report {
    campaign(simulation, plan, &AtomicU64::new(0), &AtomicBool::new(false))
}

fn plan(seeds: std::ops::Range<u64>, events: u64) -> Campaign {
    Campaign { seeds, options: Options { events, canary: false }, threads: 1, ..Campaign::default() }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_trace_hash_depends_on_the_seeds_not_on_threads() {
    for simulation in [simulation(raft::protocol()), simulation(breaker::protocol())] {
        let hash = |threads, seeds| run(&*simulation, &Campaign { threads, ..plan(seeds, 500) }).hash;
        let once = hash(1, 0..12);
        assert_eq!(once, hash(1, 0..12));
        assert_eq!(once, hash(2, 0..12));
        assert_ne!(once, hash(1, 12..24));
        assert_ne!(once, hash(1, 0..11));
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_hashes_of_all_shares_add_up_in_any_order() {
    let simulation = simulation(raft::protocol());
    let share = |at| run(&*simulation, &Campaign { shard: (at, 3), ..plan(0..10, 300) });
    let shares: Vec<Report> = [2, 0, 1].map(share).into();
    assert_eq!(shares.iter().map(|report| report.seeds).sum::<u64>(), 10);
    let sum: TraceHash = shares.iter().map(|report| report.hash).sum();
    assert_eq!(sum, run(&*simulation, &plan(0..10, 300)).hash);
}

/// The hashes are the same on every platform. They change only with the simulator or with a protocol's behaviour.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_hashes_of_a_few_seeds_are_pinned() {
    let simulations = [
        simulation(raft::protocol()),
        simulation(breaker::protocol()),
        simulation(commit::protocol()),
        simulation(tcc::protocol()),
    ];
    let hashes = simulations.map(|simulation| run(&*simulation, &plan(0..8, 1_000)).hash.to_string());
    let pinned = [
        "8c89a8aaae03e81c8bd160d811adb349",
        "edc8f2c4520a601b4791cb79c0fd8e1c",
        "14d9e76306090ea78fab5acb78af3061",
        "0bf2c9654e6029eaedca8e400d8f424a",
    ];
    assert_eq!(hashes, pinned);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn all_properties_hold_and_all_coverage_goals_are_reached() {
    let simulations =
        [simulation(raft::protocol()), simulation(breaker::protocol()), simulation(commit::protocol())];
    for simulation in simulations {
        let seeds = 0..60;
        let report = run(&*simulation, &plan(seeds, 3_000));
        assert!(report.complete && report.failures.is_empty(), "{:?}", report.failures);
        for (name, reached) in &report.reached {
            assert!(reached.seeds > 0, "never: {name}");
        }
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn every_fault_occurs_in_some_seeds_and_not_in_others() {
    let simulation = simulation(raft::protocol());
    let of = |seed| run(&*simulation, &plan(seed..seed + 1, 1_000)).tally;
    let tallies: Vec<_> = (0..60).map(of).collect();
    type Fault = (&'static str, fn(&quorate_check::simulate::Tally) -> u64);
    let faults: [Fault; 6] = [
        ("loss", |tally| tally.lost),
        ("duplicates", |tally| tally.duplicated),
        ("crashes", |tally| tally.crashes),
        ("torn writes", |tally| tally.lossy_crashes),
        ("pauses", |tally| tally.pauses),
        ("partitions", |tally| tally.partitions),
    ];
    for (name, much) in faults {
        let with = tallies.iter().filter(|tally| much(tally) > 0).count();
        assert!((6..=57).contains(&with), "{name} in {with} of 60 seeds");
    }
    assert!(tallies.iter().all(|tally| tally.requests == 0 || tally.answered > 0));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_canary_violation_is_minimised_and_replays_from_its_file() {
    let simulation = simulation(raft::protocol());
    let options = Options { events: 300, canary: true };
    let report = run(&*simulation, &Campaign { options, ..plan(0..1000, 300) });
    let failures = report.failures.len();
    assert!((5..=15).contains(&failures), "{failures} of 1,000 seeds");
    assert!(report.failures.iter().all(|failure| failure.property == CANARY && failure.event <= 300));
    assert_eq!(report.explained.len(), failures);
    for explained in &report.explained {
        let length = explained.steps.len() as u64;
        assert!(
            length > 0 && length <= explained.failure.event,
            "{length} steps for a violation at event {}",
            explained.failure.event
        );
        let recorded: RecordedTrace<_> = read(explained.file.as_ref().unwrap()).unwrap();
        let WorldRef::Simulation { seed, parameters, .. } = recorded.header.world else {
            panic!("not a simulated world")
        };
        assert_eq!(seed, explained.failure.seed);
        let rules = rules(serde_json::from_value::<RaftSpec>(parameters).unwrap());
        assert!(rules.replay(&recorded.trace, |_, _, _| {}).is_ok());
        let (_, rules) = load_rules([&raft::protocol()], explained.file.as_ref().unwrap()).unwrap();
        let replayed = rules.replay_file(explained.file.as_ref().unwrap()).unwrap();
        assert_eq!((&replayed.steps, replayed.refused), (&explained.steps, None));
    }
    // The trace uses the simplest parameters that show the violation.
    let voters = |explained: &&ExplainedFailure| {
        let recorded: RecordedTraceOf<RaftSpec> = read(explained.file.as_ref().unwrap()).unwrap();
        let WorldRef::Simulation { parameters, .. } = recorded.header.world else {
            panic!("not a simulated world")
        };
        parameters["config"]["voters"].as_array().unwrap().len()
    };
    let small = report.explained.iter().filter(|explained| voters(explained) <= 3).count();
    assert!(small * 10 >= failures * 7, "{small} of {failures} traces have three nodes or fewer");
    let short = report.explained.iter().filter(|explained| explained.steps.len() <= 20).count();
    assert!(short * 10 >= failures * 7, "{short} of {failures} traces have 20 steps or fewer");
}

/// The simulation of tasks, with one of the bugs of [`TaskSpec`] or without one.
fn tasks<const BUG: u8>() -> Seeds<TaskSpec> {
    Seeds::new("tasks", |_| TaskSpec { bug: BUG })
}

fn tasks_protocol<const BUG: u8>() -> Protocol {
    Protocol::new("tasks", "made up").simulated(|_| TaskSpec { bug: BUG })
}

#[test]
fn a_node_that_retries_heals() {
    let report = run(&tasks::<CORRECT>(), &plan(0..30, 300));
    assert!(report.complete && report.failures.is_empty(), "{:?}", report.failures);
    assert!(report.tally.lost > 0 && report.tally.answered > 0);
}

/// The shortest trace of a violation in 30 seeds.
fn shortest(simulation: &dyn Simulation, property: &str) -> ExplainedFailure {
    let report = run(simulation, &plan(0..30, 300));
    assert!(report.failures.iter().all(|failure| failure.property == property), "{:?}", report.failures);
    report.explained.into_iter().min_by_key(|explained| explained.steps.len()).expect("a violation")
}

#[test]
fn a_node_that_does_not_retry_never_heals_after_a_loss() {
    let short = shortest(&tasks::<NEVER_RETRIES>(), HEALS);
    assert!(short.failure.healing && (2..=3).contains(&short.steps.len()), "{:#?}", short.steps);
    assert!(short.state.contains("unanswered requests: ["), "{}", short.state);
}

#[test]
fn a_duplicate_answer_is_detected() {
    let short = shortest(&tasks::<NOTIFIES_TWICE>(), ANSWERED_ONCE);
    assert!((4..=6).contains(&short.steps.len()), "{:#?}", short.steps);
}

#[test]
fn a_state_above_the_protocols_own_bound_is_reported() {
    let short = shortest(&tasks::<BOUNDED>(), NOTHING_WITHHELD);
    assert!(short.steps.len() <= 3, "{:#?}", short.steps);
}

#[test]
fn a_false_claim_about_states_time_or_healing_fails() {
    let cases = [
        (tasks::<CLAIMS_IDLENESS>(), IS_IDLE),
        (tasks::<CLAIMS_SILENCE>(), IS_SILENT),
        (tasks::<NEVER_SETTLES>(), HEALS),
    ];
    for (simulation, property) in cases {
        let report = run(&simulation, &Campaign { explained_max: 0, ..plan(0..3, 300) });
        assert_eq!(report.failures.first().map(|failure| failure.property), Some(property));
    }
}

#[test]
fn a_violation_in_the_first_start_has_its_own_name() {
    let report = run(&tasks::<STARTS_BADLY>(), &plan(0..1, 300));
    assert_eq!(report.failures.first().map(|failure| failure.property), Some(STARTS_WELL));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_replay_names_the_violations_that_it_cannot_check() {
    type Made = (Protocol, &'static str, SeenBy, &'static str, u8);
    let made: [Made; 3] = [
        (tasks_protocol::<NEVER_RETRIES>(), HEALS, SeenBy::Healing, "not the healing phase", HOLDS),
        (tasks_protocol::<NOTIFIES_TWICE>(), ANSWERED_ONCE, SeenBy::Answers, "does not compare", HOLDS),
        (tasks_protocol::<BOUNDED>(), NOTHING_WITHHELD, SeenBy::Refusal, "refused", VIOLATED),
    ];
    let folder = tempfile::tempdir().unwrap();
    for (protocol, property, seen_by, says, expected) in made {
        let found = shortest(&**protocol.simulation.as_ref().unwrap(), property);
        let text = found.file.unwrap();
        let header = Header::read(&text).unwrap();
        assert_eq!(header.property, None);
        assert_eq!(
            header.simulated,
            Some(SimulatedViolation { property: property.to_owned(), seen_by, events: 300 })
        );
        let file = folder.path().join("t.jsonl");
        std::fs::write(&file, &text).unwrap();
        let registry = Registry::new("cargo verify", vec![protocol]);
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let args = ["verify", "replay", file.to_str().unwrap()].map(OsString::from);
        let status = cli::run(&registry, args, &mut Screen::plain(&mut out, &mut err));
        let out = String::from_utf8(out).unwrap();
        assert_eq!(status, expected, "{out}");
        // The output is wrapped.
        let words = out.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains(&format!("violated in the simulation: {property}")), "{out}");
        let again = format!(
            "simulate tasks --seeds {0}..{1} --events 300",
            found.failure.seed,
            found.failure.seed + 1
        );
        assert!(words.contains(says) && words.contains(&again), "{out}");
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn traces_replays_and_drawings_contain_times() {
    let simulation = simulation(raft::protocol());
    let options = Options { events: 300, canary: true };
    let report = run(&*simulation, &Campaign { options, explained_max: 4, ..plan(0..400, 300) });
    assert!(!report.explained.is_empty());
    for explained in &report.explained {
        let text = explained.file.as_ref().unwrap();
        let (_, rules) = load_rules([&raft::protocol()], text).unwrap();
        let times = rules.replay_file(text).unwrap().times;
        assert!(times.len() == explained.steps.len() && times.is_sorted());
        assert!(times.iter().all(Option::is_some) && times.last() > Some(&Some(Time::ZERO)));
        assert!(rules.drawing(text).unwrap().rows.iter().all(|row| row.at_ns.is_some()));
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn faults_target_new_leaders() {
    let tally = |simulation: &dyn Simulation, seed| run(simulation, &plan(seed..seed + 1, 1_000)).tally;
    let raft: Vec<_> = (0..60).map(|seed| tally(&*simulation(raft::protocol()), seed)).collect();
    let struck = raft.iter().filter(|tally| tally.targeted_faults > 0).count();
    assert!((20..=50).contains(&struck), "in {struck} of 60 seeds");
    assert!(raft.iter().filter(|tally| tally.target_changes > 0).count() > 50);
    assert!(raft.iter().all(|tally| tally.targeted_faults == 0 || tally.target_changes > 0));
    let breaker = simulation(breaker::protocol());
    assert!(
        (0..20)
            .all(|seed| (tally(&*breaker, seed).target_changes, tally(&*breaker, seed).targeted_faults)
                == (0, 0))
    );
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn missing_coverage_fails_only_large_runs() {
    let seeds = |of, seeds| {
        let reached = [("it is seen", Reached { seeds, of })].into();
        Report { reached, ..Report::default() }
    };
    let few = UNREACHED_SEEDS_MIN - 1;
    assert_eq!(seeds(UNREACHED_SEEDS_MIN, 0).unreached(UNREACHED_EVENTS_MIN), ["it is seen"]);
    assert!(seeds(UNREACHED_SEEDS_MIN, 1).unreached(UNREACHED_EVENTS_MIN).is_empty());
    assert!(seeds(few, 0).unreached(UNREACHED_EVENTS_MIN).is_empty());
    assert!(seeds(UNREACHED_SEEDS_MIN, 0).unreached(UNREACHED_EVENTS_MIN - 1).is_empty());
    // A node without requests cannot reach the goal.
    let tasks = tasks_protocol::<IDLE>();
    let registry = Registry::new("cargo verify", vec![tasks]);
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let args = ["verify", "simulate", "--seeds", "0..1000", "--events", "1000"].map(OsString::from);
    let status = cli::run(&registry, args, &mut Screen::plain(&mut out, &mut err));
    let out = String::from_utf8(out).unwrap();
    assert_eq!(status, UNDECIDED, "{out}");
    assert!(out.contains("NEVER REACHED") && out.contains("a task is pending"), "{out}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_campaign_that_misses_a_required_state_fails() {
    let registry = Registry::new("cargo verify", vec![tasks_protocol::<AIMS_TOO_HIGH>()]);
    let simulate = |seeds, events| {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let args = ["verify", "simulate", "--seeds", seeds, "--events", events].map(OsString::from);
        let status = cli::run(&registry, args, &mut Screen::plain(&mut out, &mut err));
        (status, String::from_utf8(out).unwrap())
    };
    let (status, out) = simulate("0..100", "5000");
    assert_eq!(status, UNDECIDED, "{out}");
    assert!(out.contains("NEVER REACHED, so nothing was tested about it: a task is open twice\n"), "{out}");
    assert!(out.contains("must reach \"both nodes wait\""), "{out}");
    // In few or short runs, a miss may be chance. They only count.
    for (seeds, events, count) in [("0..2", "5000", "0 of 2"), ("0..100", "50", "0 of 100")] {
        let (status, out) = simulate(seeds, events);
        assert_eq!(status, HOLDS, "{out}");
        assert!(out.contains(&format!("must reach \"a task is open twice\": {count} seeds did")), "{out}");
    }
}

/// Writes the spec of a seed and reads it: the text must stay the same.
fn assert_restored<S: Simulated>(seed: u64, sample: fn(&mut Rng) -> S) {
    let written = serde_json::to_value(sample(&mut Rng::new(seed, "protocol"))).unwrap();
    let read: S = serde_json::from_value(written.clone()).unwrap();
    assert_eq!(serde_json::to_value(read).unwrap(), written);
}

#[test]
fn a_spec_is_restored_from_a_trace_file() {
    for seed in 0..40 {
        assert_restored(seed, RaftSpec::sampled);
        assert_restored(seed, BreakerSpec::sampled);
        assert_restored(seed, CommitSpec::sampled);
        assert_restored(seed, TccSpec::sampled);
    }
}

#[test]
fn a_trace_with_the_parameters_of_another_release_names_the_remedy() {
    let parameters = serde_json::json!({"voters": [0, 1, 2]});
    let world = WorldRef::Simulation { name: "faults".to_owned(), seed: 7, parameters };
    let text = serde_json::to_string(&Header::new("raft", world)).unwrap();
    let error = load_rules([&raft::protocol()], &text).err().unwrap();
    assert!(matches!(error.kind, TraceErrorKind::UnreadableParameters { seed: 7, .. }), "{error}");
    assert!(error.to_string().contains("`simulate raft --seeds 7..8 --trace DIR`"), "{error}");
}

#[test]
fn a_stopped_campaign_is_reported_as_incomplete() {
    let stopped = campaign(
        &*simulation(raft::protocol()),
        &plan(0..4, 100),
        &AtomicU64::new(0),
        &AtomicBool::new(true),
    );
    assert!(!stopped.complete && stopped.seeds == 0);
}

/// Runs a command line over Raft and the circuit breaker. Returns the exit status, standard output and standard error.
fn command(args: &[&str]) -> (u8, String, String) {
    let registry = Registry::new("cargo verify", vec![raft::protocol(), breaker::protocol()]);
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let all = ["verify", "simulate"].iter().chain(args).map(OsString::from);
    let status = cli::run(&registry, all, &mut Screen::plain(&mut out, &mut err));
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (status, text(out), text(err))
}

#[test]
fn the_command_ends_with_the_trace_hash_of_all_its_seeds() {
    let (status, out, _) = command(&["raft", "--seeds", "3..6", "--events", "200", "--threads", "1"]);
    assert_eq!(status, HOLDS, "{out}");
    let hash = run(&*simulation(raft::protocol()), &plan(3..6, 200)).hash;
    assert_eq!(out.lines().last(), Some(format!("trace hash: {hash}").as_str()));
    let (_, one, _) = command(&["raft", "--seeds", "0..5", "--events", "100", "--shard", "2/2"]);
    assert_eq!(
        one.lines().find(|line| line.starts_with("raft")).unwrap().split_whitespace().nth(1),
        Some("2")
    );
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_command_reports_a_violation_with_seed_and_trace() {
    let folder = tempfile::tempdir().unwrap();
    let traces = folder.path().to_str().unwrap();
    let canary = run(
        &*simulation(raft::protocol()),
        &Campaign { options: Options { events: 100, canary: true }, ..plan(0..400, 100) },
    );
    let seed = canary.failures.first().unwrap().seed;
    let seeds = format!("{seed}..{}", seed + 1);
    let json = folder.path().join("results.json");
    let args = ["raft", "--seeds", &seeds, "--events", "100", "--canary", "--trace", traces];
    let (status, out, _) = command(&[&args[..], &["--json", json.to_str().unwrap()]].concat());
    assert_eq!(status, VIOLATED);
    assert!(
        out.contains(&format!("cargo verify simulate raft --seeds {seeds} --events 100 --canary")),
        "{out}"
    );
    assert!(out.contains(CANARY) && out.contains("   1. n"), "{out}");
    assert!(folder.path().join(format!("raft-seed-{seed}.jsonl")).exists());
    let document: serde_json::Value = serde_json::from_slice(&std::fs::read(json).unwrap()).unwrap();
    assert_eq!(document["simulations"][0]["violations"][0]["property"], CANARY);

    let (status, out, _) =
        command(&["raft", "--seeds", &seeds, "--events", "100", "--canary", "--no-traces"]);
    assert_eq!(status, VIOLATED);
    assert!(
        out.contains("1 seed failed:") && out.contains(CANARY) && !out.contains("a short trace"),
        "{out}"
    );
}

#[test]
fn invalid_arguments_are_refused_with_a_reason() {
    for (args, reason) in [
        (vec!["--seeds", "9..3"], "A below B"),
        (vec!["--shard", "3/2"], "from 1 to N"),
        (vec!["--events", "0"], "events"),
        (vec!["paxos"], "there is no protocol `paxos`"),
    ] {
        let (status, _, err) = command(&args);
        assert_eq!(status, UNDECIDED);
        assert!(err.contains(reason), "{err}");
    }
}

#[test]
fn the_registry_simulates_up_to_the_first_violation() {
    let registry = Registry::new("cargo verify", vec![raft::protocol()]);
    let report = registry.simulate("raft", 0..3, 100).unwrap();
    assert!(report.complete && report.failures.is_empty());
    assert!(registry.simulate("paxos", 0..3, 100).is_none());
}
