//! Soundness of the state-space reductions: a reduced search must give the same results as the full one.
//!
//! Cases with a million worlds are ignored by default. The nightly CI runs them with `cargo test-deep --tests -- --ignored`.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail loudly")]

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::claim::{Bug, Claims};
use quorate::commit::{Mode, Vote};
use quorate_check::check::{Progress, Report, RunOptions};
use quorate_check::explore::{StaterightModel, run};
use quorate_check::spec::Spec;
use quorate_check::world::{Action, Limits, Rules, Script, Withheld, World};
use quorate_models::commit::CommitSpec;
use quorate_models::commit_on_raft::CommitOnRaftSpec;
use quorate_models::paxos_commit::PaxosCommitSpec;
use quorate_models::raft::RaftSpec;
use stateright::{Checker, Model};

const fn limits(in_flight: u64, duplicates: u64, requests: u64, crashes: u64) -> Limits {
    Limits {
        in_flight: Some(in_flight),
        duplicates: Some(duplicates),
        requests: Some(requests),
        crashes: Some(crashes),
        ticks: Some(0),
        drift: None,
        wrong_starts: None,
    }
}

/// Visits every reachable world. Returns their number, and the fingerprints of the distinct worlds after removal of
/// messages in flight and spent faults.
fn reach<S: Spec>(rules: &Rules<S>, mut visit: impl FnMut(&World<S>)) -> (usize, BTreeSet<u64>) {
    let mut pending = rules.initial_worlds();
    let mut seen: BTreeSet<u64> = pending.iter().map(World::fingerprint).collect();
    let mut reached = BTreeSet::new();
    while let Some(world) = pending.pop() {
        visit(&world);
        reached.insert(rules.canonicalize(world.without_faults()).fingerprint());
        let mut successors = Vec::new();
        rules.successors(&world, &mut successors, &mut Withheld::new());
        pending.extend(
            successors
                .into_iter()
                .map(|successor| successor.next)
                .filter(|next| seen.insert(next.fingerprint())),
        );
    }
    (seen.len(), reached)
}

/// Reduction by late losses: must reach the same nodes, histories and violations as with early losses.
fn check_late_losses<S: Spec>(rules: impl Fn() -> Rules<S>) {
    let (mut violated_early, mut violated_late) = (BTreeSet::new(), BTreeSet::new());
    let rules = || rules().without_atomic_flushes();
    let (with_early, with_late) = (rules().with_early_losses(), rules());
    let early = reach(&with_early, |world| violated_early.extend(with_early.violated(world)));
    let late = reach(&with_late, |world| violated_late.extend(with_late.violated(world)));
    println!("{} worlds, reduced to {}; {} without faults", early.0, late.0, late.1.len());
    assert!(early.1 == late.1, "{} and {} worlds without faults", early.1.len(), late.1.len());
    assert_eq!(violated_early, violated_late);
    assert!(late.0 <= early.0);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn late_losses_preserve_the_results_of_the_claim_model() {
    for bug in [
        Bug::None,
        Bug::VoteBeforePersist,
        Bug::VoteNotPersisted,
        Bug::VoteNotPersistedNorChecked,
        Bug::Panic,
    ] {
        for (nodes, limits) in [(2, limits(1, 1, 2, 1)), (2, limits(3, 2, 2, 2)), (3, limits(2, 1, 2, 0))] {
            check_late_losses(|| Rules::new(Claims { nodes, bug, signed: true }, limits));
        }
    }
    let claims = Claims { nodes: 3, bug: Bug::None, signed: true };
    check_late_losses(|| Rules::new(claims.clone(), limits(3, 0, 2, 1)).without_symmetry());
}

/// Allows one start by operator error, besides the other faults.
const fn limits_with_wrong_start(in_flight: u64, duplicates: u64, crashes: u64) -> Limits {
    Limits { wrong_starts: Some(1), ..limits(in_flight, duplicates, 2, crashes) }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn reductions_stay_sound_with_wrong_starts() {
    for bug in [Bug::None, Bug::TrustsEmptyDisk, Bug::VoteBeforePersist] {
        for (nodes, limits) in [
            (2, limits_with_wrong_start(1, 1, 1)),
            (2, limits_with_wrong_start(3, 1, 1)),
            (3, limits_with_wrong_start(2, 0, 0)),
        ] {
            let rules = || Rules::new(Claims { nodes, bug, signed: true }, limits);
            check_late_losses(rules);
            check_layers(rules);
        }
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn late_losses_preserve_the_results_of_raft() {
    check_late_losses(|| Rules::new(RaftSpec::new(2, 2), limits(1, 1, 1, 1)));
    check_late_losses(|| Rules::new(RaftSpec::new(2, 2), limits(2, 1, 1, 0)).without_symmetry());
    check_late_losses(|| {
        Rules::new(RaftSpec::new(2, 2).without_heartbeats(), limits(3, 0, 1, 0))
            .keeping_messages_without_effect()
    });
}

#[test]
#[ignore = "takes a minute"]
fn late_losses_preserve_the_results_of_three_raft_nodes() {
    check_late_losses(|| Rules::new(RaftSpec::new(3, 1).without_heartbeats(), limits(2, 1, 1, 1)));
    let diverged = || {
        RaftSpec::new(3, 3).without_heartbeats().with_initial_disks(&[(2, &[1, 2]), (2, &[1]), (2, &[1, 1])])
    };
    check_late_losses(|| Rules::new(diverged(), limits(2, 0, 0, 0)));
    let asking = || RaftSpec::new(3, 1).without_heartbeats().configured(|config| config.pre_vote = true);
    check_late_losses(|| Rules::new(asking(), limits(3, 0, 0, 0)));
}

/// The larger cases above, with heartbeats.
#[test]
#[ignore = "takes many minutes"]
fn late_losses_preserve_the_results_of_raft_with_heartbeats() {
    check_late_losses(|| {
        Rules::new(RaftSpec::new(2, 2), limits(3, 0, 1, 0)).keeping_messages_without_effect()
    });
    check_late_losses(|| Rules::new(RaftSpec::new(3, 1), limits(2, 1, 1, 1)));
    let diverged = || RaftSpec::new(3, 3).with_initial_disks(&[(2, &[1, 2]), (2, &[1]), (2, &[1, 1])]);
    check_late_losses(|| Rules::new(diverged(), limits(2, 0, 0, 0)));
    let asking = || RaftSpec::new(3, 1).configured(|config| config.pre_vote = true);
    check_late_losses(|| Rules::new(asking(), limits(3, 0, 0, 0)));
}

/// A message without effect must not change its receiver, now or later, and removing it must not lose any result.
fn check_messages_without_effect<S: Spec>(spec: &S, limits: Limits) {
    let rules = || Rules::new(spec.clone(), limits);
    let unreduced = rules().with_early_losses().keeping_messages_without_effect();
    let mut found = 0;
    let whole = reach(&unreduced, |world| {
        let has_no_effect = |world: &World<S>, envelope: &_| {
            let quorate_check::network::Envelope { from, to, message } = envelope;
            world.node(*to).is_some_and(|receiver| spec.is_without_effect(receiver, *from, message))
        };
        let without_effect: Vec<_> =
            world.network().iter().filter(|envelope| has_no_effect(world, envelope)).collect();
        if without_effect.is_empty() {
            return;
        }
        found += without_effect.len();
        for envelope in &without_effect {
            let arrived =
                unreduced.apply_keeping_names(world, &Action::Deliver((*envelope).clone(), Script::new()));
            let lost = unreduced.apply_keeping_names(world, &Action::Drop((*envelope).clone()));
            assert_eq!(arrived.unwrap(), lost.unwrap(), "{envelope:?} has an effect");
        }
        let mut actions = Vec::new();
        unreduced.actions(world, &mut actions, &mut Withheld::new());
        for next in actions.iter().filter_map(|action| unreduced.apply_keeping_names(world, action).ok()) {
            for envelope in without_effect.iter().filter(|envelope| next.network().contains(envelope)) {
                assert!(has_no_effect(&next, envelope), "{envelope:?} has an effect after all in {next:?}");
            }
        }
    });
    let reduced = reach(&rules().with_early_losses(), |_| ());
    println!("{found} messages without effect in {} worlds, reduced to {}", whole.0, reduced.0);
    assert!(found > 0 && reduced.0 < whole.0);
    // Each message counts against the bound on messages in flight. So the reduced search can reach more.
    assert!(whole.1.is_subset(&reduced.1));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn messages_without_effect_never_change_raft() {
    check_messages_without_effect(&RaftSpec::new(2, 2), limits(2, 1, 1, 0));
    check_messages_without_effect(
        &RaftSpec::new(2, 3).configured(|config| config.pre_vote = true),
        limits(2, 0, 0, 0),
    );
    check_messages_without_effect(&RaftSpec::new(3, 1), limits(2, 0, 1, 0));
    let diverged = RaftSpec::new(3, 3).with_initial_disks(&[(2, &[1, 2]), (2, &[1]), (2, &[1, 1])]);
    check_messages_without_effect(&diverged, limits(2, 0, 0, 0));
}

/// Searching in layers of spent faults must give the same verdicts and coverage, and visit no more worlds.
fn check_layers<S: Spec>(rules: impl Fn() -> Rules<S>) -> (u64, u64) {
    let explored = |rules: Rules<S>| {
        let report = run(rules, &RunOptions { threads: 2, ..RunOptions::default() }, &Progress::default());
        assert!(report.complete || report.violation.is_some());
        report
    };
    let (whole, layered) = (explored(rules().without_layers()), explored(rules()));
    let violated = |report: &Report| report.violation.as_ref().map(|violation| violation.property);
    assert_eq!(violated(&layered), violated(&whole));
    if whole.violation.is_none() {
        assert_eq!(layered.properties, whole.properties);
        let met = |report: &Report| report.coverage.phase_transitions.keys().copied().collect::<Vec<_>>();
        assert_eq!(met(&layered), met(&whole));
        assert!(layered.unique <= whole.unique && layered.states <= whole.states);
    }
    (whole.unique, layered.unique)
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn layers_preserve_the_results_of_the_claim_model() {
    for bug in [
        Bug::None,
        Bug::VoteBeforePersist,
        Bug::VoteNotPersisted,
        Bug::VoteNotPersistedNorChecked,
        Bug::Panic,
    ] {
        for (nodes, limits) in [(2, limits(1, 1, 2, 1)), (2, limits(3, 2, 2, 2)), (3, limits(2, 1, 2, 1))] {
            check_layers(|| Rules::new(Claims { nodes, bug, signed: true }, limits));
        }
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn layers_preserve_the_results_of_raft() {
    check_layers_reduce(&[
        (RaftSpec::new(2, 2), limits(1, 1, 1, 2)),
        (
            RaftSpec::new(3, 3).with_initial_disks(&[(2, &[1, 2]), (2, &[1]), (2, &[1, 1])]),
            limits(2, 0, 0, 1),
        ),
    ]);
}

#[test]
#[ignore = "takes a minute"]
fn layers_preserve_the_results_of_raft_in_large_worlds() {
    check_layers_reduce(&[
        (RaftSpec::new(2, 2), limits(2, 1, 1, 2)),
        (RaftSpec::new(3, 1), limits(2, 1, 1, 2)),
        (RaftSpec::new(2, 2).configured(|config| config.pre_vote = true), limits(2, 0, 1, 2)),
    ]);
}

fn check_layers_reduce(cases: &[(RaftSpec, Limits)]) {
    let mut sums = (0, 0);
    for (spec, limits) in cases {
        let (whole, layered) = check_layers(|| Rules::new(spec.clone(), *limits));
        println!("{whole} worlds, reduced to {layered}");
        sums = (sums.0 + whole, sums.1 + layered);
    }
    assert!(sums.1 < sums.0);
}

/// Without layers, the search visits exactly the worlds that stateright's own search visits.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_search_visits_the_same_worlds_as_stateright() {
    let claims =
        || Rules::new(Claims { nodes: 3, bug: Bug::None, signed: true }, limits(2, 1, 2, 1)).without_layers();
    agrees_with_stateright(claims);
}

#[test]
#[ignore = "takes half a minute; `cargo verify` compares the engines in a smaller world of Raft"]
fn the_search_visits_the_same_worlds_of_raft_as_stateright() {
    agrees_with_stateright(|| Rules::new(RaftSpec::new(2, 2), limits(2, 1, 1, 1)).without_layers());
}

fn agrees_with_stateright<S: Spec>(rules: impl Fn() -> Rules<S>) {
    let theirs = StaterightModel::new(rules()).checker().spawn_dfs().join();
    for threads in [1, 2] {
        let ours = run(rules(), &RunOptions { threads, ..RunOptions::default() }, &Progress::default());
        assert!(ours.complete && ours.holds_as_far_as_judged());
        let counts = (theirs.unique_state_count() as u64, theirs.state_count() as u64);
        assert_eq!((ours.unique, ours.states), counts);
    }
}

fn commit(mode: Mode) -> CommitSpec {
    CommitSpec::new(2).with_transaction(mode)
}

/// Applications that only give these votes.
fn voting(votes: &[Vote], spec: CommitSpec) -> CommitSpec {
    CommitSpec { minimal_applications: true, votes: votes.to_vec(), ..spec }
}

const YES_OR_NO: [Vote; 2] = [Vote::Yes, Vote::No];

/// Limits on faults only: a specification has a finite number of requests.
const fn faults(in_flight: u64, duplicates: u64, crashes: u64) -> Limits {
    Limits { requests: None, ..limits(in_flight, duplicates, 0, crashes) }
}

const MODES: [Mode; 2] = [Mode::PresumedAbort, Mode::PresumedCommit];

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn late_losses_preserve_the_results_of_two_phase_commit() {
    for mode in MODES {
        check_late_losses(|| Rules::new(voting(&YES_OR_NO, commit(mode)), faults(2, 0, 0)));
        check_late_losses(|| Rules::new(voting(&[Vote::Yes], commit(mode)), faults(2, 1, 1)));
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn messages_without_effect_never_change_two_phase_commit() {
    for mode in MODES {
        let votes = [Vote::Yes, Vote::ReadOnly];
        check_messages_without_effect(&voting(&votes, commit(mode)), faults(2, 0, 0));
        check_messages_without_effect(&voting(&[Vote::Yes], commit(mode)), faults(2, 0, 1));
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn layers_preserve_the_results_of_two_phase_commit() {
    for mode in MODES {
        check_layers(|| Rules::new(voting(&YES_OR_NO, commit(mode)), faults(2, 1, 1)));
    }
}

/// Worlds that differ only by a permutation of the participants are equivalent.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn symmetry_covers_participants_but_not_the_coordinator() {
    for mode in MODES {
        check_symmetry_reduction(&voting(&YES_OR_NO, commit(mode)), faults(2, 0, 1));
    }
}

#[test]
#[ignore = "takes a minute"]
fn three_participants_are_interchangeable() {
    for mode in MODES {
        let three = voting(&[Vote::Yes], CommitSpec::new(3).with_transaction(mode));
        check_symmetry_reduction(&three, faults(3, 0, 0));
    }
}

/// Symmetry reduction: must visit one world of each set of worlds that differ only by names.
fn check_symmetry_reduction<S: Spec>(spec: &S, limits: Limits) {
    let rules = || Rules::new(spec.clone(), limits);
    let (one, whole) = (rules(), rules().without_symmetry());
    let mut looked_at = 0;
    let reduced = reach(&one, |world| {
        looked_at += 1;
        if looked_at % 16 == 1 {
            one.check_symmetry(world).unwrap();
        }
    });
    let mut orbits = BTreeSet::new();
    let all = reach(&whole, |world| {
        orbits.insert(one.canonicalize(world.clone()).fingerprint());
    });
    println!("{} worlds, reduced to {}", all.0, reduced.0);
    assert_eq!(orbits.len(), reduced.0, "each orbit has one representative");
    assert!(reduced.0 * 3 < all.0 * 2);
}

/// No bound on messages in flight or on duplicates.
const fn unbounded_messages(crashes: u64) -> Limits {
    Limits {
        in_flight: None,
        duplicates: None,
        requests: None,
        crashes: Some(crashes),
        ticks: Some(0),
        drift: None,
        wrong_starts: None,
    }
}

/// Reduction by atomic flushes, and by keeping messages in flight that may be duplicated without bound: must reach the
/// same values of `what`, each with as few crashes, and the same violations. Returns the numbers of worlds without and
/// with the reduction, and of violated properties.
fn check_atomic_flushes<S: Spec>(
    spec: &S,
    limits: Limits,
    what: fn(&World<S>) -> Option<u64>,
) -> (usize, usize, usize) {
    let reached = |rules: &Rules<S>| {
        let (mut all, mut violated) = (BTreeMap::new(), BTreeSet::new());
        let (worlds, _) = reach(rules, |world| {
            violated.extend(rules.violated(world));
            if let Some(what) = what(world) {
                let crashes = world.spent().crashes;
                let least = all.entry(what).or_insert(crashes);
                *least = crashes.min(*least);
            }
        });
        (worlds, all, violated)
    };
    let rules = || Rules::new(spec.clone(), limits).without_symmetry();
    let whole = reached(&rules().with_early_losses().without_atomic_flushes());
    let reduced = reached(&rules());
    println!("{} worlds, reduced to {}; {} compared", whole.0, reduced.0, whole.1.len());
    let missing = whole.1.iter().filter(|(world, crashes)| reduced.1.get(world) != Some(crashes)).count();
    let of = (whole.1.len(), reduced.1.len());
    assert_eq!(whole.2, reduced.2);
    // Successors of a violation are not explored, so the sets may differ then.
    let is_same = whole.1 == reduced.1 || !whole.2.is_empty();
    assert!(is_same, "{missing} missing, or at more crashes, of {} in {}", of.0, of.1);
    (whole.0, reduced.0, whole.2.len())
}

/// A hash of machines and history, if no write is pending.
fn at_rest<S: Spec>(world: &World<S>) -> Option<u64> {
    let is_at_rest = world.nodes().iter().all(|node| !node.ledger.has_pending());
    is_at_rest.then(|| {
        let mut hasher = DefaultHasher::new();
        (world.machines().collect::<Vec<_>>(), world.history()).hash(&mut hasher);
        hasher.finish()
    })
}

/// A hash of all machines, whether or not their writes are durable, and of the number of requests.
#[allow(clippy::unnecessary_wraps, reason = "one of two ways to compare")]
fn machines<S: Spec>(world: &World<S>) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    (world.machines().collect::<Vec<_>>(), world.spent().requests).hash(&mut hasher);
    Some(hasher.finish())
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn atomic_flushes_preserve_the_results_of_the_claim_model() {
    let mut violated = 0;
    for bug in [
        Bug::None,
        Bug::VoteBeforePersist,
        Bug::VoteNotPersisted,
        Bug::VoteNotPersistedNorChecked,
        Bug::Panic,
    ] {
        for (nodes, limits) in [(2, limits(1, 1, 2, 1)), (2, limits(3, 2, 2, 2)), (3, limits(2, 1, 2, 1))] {
            violated += check_atomic_flushes(&Claims { nodes, bug, signed: true }, limits, machines).2;
            check_atomic_flushes(&Claims { nodes, bug, signed: true }, limits, at_rest);
        }
    }
    assert!(violated > 0);
}

/// Raft sends messages while its disk writes, so a node's state may be ahead of its durable state.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn atomic_flushes_preserve_the_results_of_commit_on_raft() {
    let mut sums = (0, 0);
    let new_nodes = |replicas, participants, bounds| CommitOnRaftSpec {
        starts_with_leader: false,
        ..CommitOnRaftSpec::new(replicas, participants, bounds, Mode::PresumedAbort)
    };
    for (spec, limits) in [
        (new_nodes(2, 1, (2, 2)), faults(2, 0, 1)),
        (new_nodes(2, 1, (2, 1)), faults(3, 0, 2)),
        (new_nodes(3, 0, (2, 1)), faults(2, 0, 0)),
        (CommitOnRaftSpec::new(1, 1, (2, 5), Mode::PresumedCommit), faults(1, 0, 1)),
    ] {
        let (whole, reduced, _) = check_atomic_flushes(&spec, limits, machines);
        sums = (sums.0 + whole, sums.1 + reduced);
    }
    assert!(sums.1 < sums.0);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn atomic_flushes_preserve_the_results_of_paxos_commit() {
    let one = || PaxosCommitSpec::new(1, 1, 1);
    let yes = |leaders, managers, ballots: &[u64]| PaxosCommitSpec {
        votes: vec![Vote::Yes],
        ballots: Some(ballots.to_vec()),
        ..PaxosCommitSpec::new(leaders, 1, managers)
    };
    for (spec, crashes) in [
        (one(), 2),
        (PaxosCommitSpec { forgets: true, ..one() }, 1),
        (PaxosCommitSpec { hurries: true, doubts: true, forgets: true, ..yes(1, 1, &[0]) }, 1),
        (PaxosCommitSpec { resends: true, ..yes(1, 1, &[0]) }, 1),
        (PaxosCommitSpec { carries_out: true, ..yes(1, 1, &[0]) }, 2),
        (yes(1, 1, &[1]), 1),
        (yes(2, 1, &[0, 1]), 1),
        (yes(1, 2, &[0]), 1),
    ] {
        let (whole, reduced, _) = check_atomic_flushes(&spec, unbounded_messages(crashes), at_rest);
        assert!(reduced * 2 < whole);
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn atomic_flushes_preserve_the_results_of_two_phase_commit() {
    for mode in MODES {
        let one = || CommitSpec::new(1).with_transaction(mode);
        let short = |spec: CommitSpec| {
            spec.configured(|config| {
                config.max_tombstones = 1;
                config.set_journal_slack(1);
            })
        };
        let yes = || voting(&[Vote::Yes], commit(mode));
        let twice = || short(one().with_transaction(mode));
        for (spec, limits) in [
            (voting(&YES_OR_NO, commit(mode)), faults(2, 0, 1)),
            (yes(), faults(2, 1, 1)),
            (CommitSpec { minimal_applications: false, ..yes() }, faults(2, 0, 0)),
            (CommitSpec { resolutions: 1, ..yes() }, faults(2, 0, 1)),
            (CommitSpec { cancels: true, ..voting(&YES_OR_NO, commit(mode)) }, faults(2, 0, 0)),
            (one(), faults(2, 1, 2)),
            (CommitSpec { resolutions: 1, ..one() }, faults(2, 0, 2)),
            (CommitSpec { positions: true, resolutions: 1, ..one() }, faults(2, 0, 1)),
            (twice(), faults(2, 0, 1)),
        ] {
            let (whole, reduced, _) = check_atomic_flushes(&spec, limits, at_rest);
            assert!(reduced < whole);
        }
        // The second prepare can arrive while the participant waits for an fsync. With the reduction, it must
        // have been sent before, and is then in flight together with the participant's answer.
        let overlapping = CommitSpec { overlaps: true, votes: vec![Vote::Yes], ..twice() };
        let rules = |in_flight| Rules::new(overlapping.clone(), faults(in_flight, 0, 1)).without_symmetry();
        let reached = |rules: Rules<CommitSpec>| {
            let mut all = BTreeSet::new();
            reach(&rules, |world| {
                assert_eq!(Vec::from_iter(rules.violated(world)), [""; 0]);
                all.extend(at_rest(world));
            });
            all
        };
        let whole = reached(rules(1).with_early_losses().without_atomic_flushes());
        assert!(reached(rules(1)).is_subset(&whole) && whole.is_subset(&reached(rules(2))));
    }
}

#[test]
fn messages_without_effect_never_change_paxos_commit() {
    let one = || PaxosCommitSpec::new(1, 1, 1);
    let balloting = PaxosCommitSpec { ballots: Some(vec![1]), forgets: true, ..one() };
    check_messages_without_effect(&balloting, faults(2, 0, 0));
    let (ballots, doubts) = (Some(vec![0, 1]), true);
    let two_leaders = PaxosCommitSpec { ballots, doubts, ..PaxosCommitSpec::new(2, 1, 1) };
    check_messages_without_effect(&two_leaders, faults(2, 0, 0));
    check_messages_without_effect(&PaxosCommitSpec { resends: true, ..one() }, faults(2, 1, 1));
}

/// Worlds that differ only by a permutation of the acceptors, or of the resource managers, are equivalent.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn acceptors_are_interchangeable_and_so_are_resource_managers() {
    let (votes, ballots) = (vec![Vote::Yes], Some(vec![1]));
    let acceptors = PaxosCommitSpec { votes, ballots, ..PaxosCommitSpec::new(1, 3, 1) };
    check_symmetry_reduction(&acceptors, unbounded_messages(0));
    let managers = PaxosCommitSpec { forgets: true, ..PaxosCommitSpec::new(1, 1, 2) };
    check_symmetry_reduction(&managers, unbounded_messages(0));
}
