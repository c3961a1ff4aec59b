//! A claim of symmetry never changes a verdict.

use quorate::durable::{Image, Recover};
use quorate::id::ClusterId;
use quorate::raft::{Config, Member, Raft, Term, Timer};
use quorate_check::check::{Check, Level, Progress, Reductions, Report, RunOptions};
use quorate_check::explore::{StaterightModel, WorldCheck};
use quorate_check::prelude::*;
use quorate_check::spec::InitialState;
use quorate_check::stateright::{Checker, Model};
use quorate_check::trace::Replayer;
use quorate_check::world::Rules;

use super::sketch::{CLAIM, Sketch, requests};

/// The reports of both engines, each on one thread and on three.
fn reports<S: Spec>(spec: S, limits: Limits, reductions: Reductions) -> Vec<Report> {
    let builtin = WorldCheck::new("sketch", "world", "", move |_| (spec.clone(), limits));
    let stateright = builtin.on_stateright().unwrap();
    let engines: [&dyn Check; 2] = [&builtin, &*stateright];
    let options = [1, 3].map(|threads| RunOptions { threads, reductions, ..RunOptions::default() });
    let runs = engines.iter().flat_map(|engine| options.iter().map(move |options| (engine, options)));
    runs.map(|(engine, options)| engine.run(Level::Quick, options, &Progress::default())).collect()
}

/// The number of states of a world that holds, on which all runs must agree.
fn states<S: Spec>(spec: S, limits: Limits, symmetry: bool) -> u64 {
    let reports = reports(spec, limits, Reductions { symmetry, ..Reductions::ALL });
    assert!(reports.iter().all(|it| it.holds() && it.unique == reports[0].unique), "{reports:?}");
    reports[0].unique
}

/// Each run must find a violation, whose trace file the usual rules replay.
fn assert_violated(spec: Sketch, limits: Limits) {
    for report in reports(spec, limits, Reductions::ALL) {
        let violation = report.violation.unwrap_or_else(|| panic!("{spec:?} holds"));
        let replayed = Rules::new(spec, limits).replay_file(&violation.file.unwrap()).unwrap();
        assert_eq!(
            replayed.violations.first().map(|it| &*it.property),
            Some(CLAIM),
            "{spec:?}: {replayed:?}"
        );
    }
    assert!(!holds_as_model(spec, limits), "{spec:?}");
}

fn holds_as_model(spec: Sketch, limits: Limits) -> bool {
    StaterightModel::new(Rules::new(spec, limits)).checker().spawn_bfs().join().discoveries().is_empty()
}

#[test]
fn a_true_claim_keeps_its_reduction() {
    // The ways to share up to three requests among equal nodes.
    for nodes in [3, 5] {
        assert_eq!(states(Sketch::Peers { nodes, frail: None }, requests(3), true), 7);
    }
    let model = StaterightModel::new(Rules::new(Sketch::Peers { nodes: 3, frail: None }, requests(3)));
    assert_eq!(model.checker().spawn_bfs().join().unique_state_count(), 7);
}

#[test]
fn a_bug_of_one_node_is_found_whichever_node_it_is() {
    for nodes in [3, 5] {
        for frail in 0..nodes {
            assert_violated(Sketch::Peers { nodes, frail: Some(frail.into()) }, requests(3));
        }
    }
}

#[test]
fn a_retransmission_is_compared_although_it_merges() {
    for sender in [0, 1] {
        assert_violated(Sketch::Resends { sender }, requests(1));
    }
}

#[test]
fn a_bug_of_one_link_is_found_whichever_link_it_is() {
    for from in 0..5 {
        for to in (0..5).filter(|to| *to != from) {
            assert!(!holds_as_model(Sketch::Link { from, to }, requests(1)), "{from} to {to}");
        }
    }
    assert_violated(Sketch::Link { from: 2, to: 3 }, requests(1));
}

#[test]
fn a_sometimes_that_names_a_node_is_reached() {
    for idle in 0..4 {
        for report in reports(Sketch::LastIdle { idle }, Limits::faults(1, 0, 0), Reductions::ALL) {
            assert!(report.holds(), "{idle}: {report:?}");
        }
    }
}

#[test]
fn a_property_that_names_a_node_is_checked_under_real_names() {
    for first in [0, 1] {
        assert_violated(Sketch::Token { first, excluded: first }, requests(1));
        let correct = Sketch::Token { first, excluded: 1 - first };
        assert_eq!(states(correct, requests(1), true), 3);
        assert!(holds_as_model(correct, requests(1)));
    }
}

#[test]
fn a_panic_under_other_names_does_not_fail_the_check() {
    for first in [0, 1] {
        assert_eq!(states(Sketch::FussyToken { first }, requests(1), true), 3);
    }
}

#[test]
fn raft_with_pre_vote_is_searched_without_the_reduction() {
    let states = |pre_vote, symmetry| states(Election { pre_vote }, Limits::faults(2, 0, 0), symmetry);
    assert!(states(false, true) < states(false, false));
    assert_eq!(states(true, true), states(true, false));
}

/// One term of two Raft nodes. With pre-vote the lower id wins a tie, so its claim of symmetry is then false.
#[derive(Clone)]
struct Election {
    pre_vote: bool,
}

const VOTERS: [NodeId; 2] = [NodeId(0), NodeId(1)];

impl Election {
    fn member(&self, me: NodeId) -> Member {
        let mut config = Config::new(ClusterId(1), VOTERS);
        config.pre_vote = self.pre_vote;
        config.check_quorum = false;
        Member { me, config: config.into() }
    }

    fn first_disk(&self, me: NodeId) -> ImageOf<Self> {
        let mut disk = Image::default();
        for record in self.member(me).registered_records() {
            disk.apply(record).unwrap();
        }
        disk
    }
}

impl Spec for Election {
    type Machine = Raft<u8>;
    type History = ();

    fn nodes(&self) -> usize {
        VOTERS.len()
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Raft<u8>, RecoverError> {
        Raft::recover(self.member(me), disk, applied)
    }

    fn check_durable_state(&self, raft: &Raft<u8>, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        raft.check_durable_state(disk)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::<Self>::always(CLAIM, |world| !world.machines().all(Raft::is_leader))]
    }

    fn waivers(&self) -> &[Waiver] {
        &[Waiver::FrozenClock, Waiver::Admission, Waiver::OversizedSteps, Waiver::Repetition]
    }

    fn initial_states(&self) -> Vec<InitialState<Self>> {
        vec![InitialState { disks: VOTERS.map(|me| (self.first_disk(me), 0)).into(), history: () }]
    }

    fn exceeded_bound(&self, raft: &Raft<u8>) -> Option<&'static str> {
        (raft.term() > Term(1)).then_some("terms")
    }

    fn can_expire(&self, _: NodeId, timer: &Timer) -> bool {
        *timer == Timer::Election
    }

    fn is_symmetric(&self) -> bool {
        true
    }
}
