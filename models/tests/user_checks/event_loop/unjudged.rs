//! What a check could have judged, but did not, fails it unless the spec waives it.

use std::sync::atomic::{AtomicU8, Ordering};

use quorate_check::actor::MachineActor;
use quorate_check::check::{Level, Progress, Protocol, Report, RunOptions};
use quorate_check::cli::Screen;
use quorate_check::liveness::LeadsTo;
use quorate_check::prelude::*;
use quorate_check::stateright::actor::ActorModel;
use quorate_check::stateright::{Checker, Expectation, Model};
use quorate_check::world::{Action, Rules};
use quorate_check::{assert_all_hold, assert_walks_hold, fuzz};

use super::assert_fails;
use super::scenario::{
    CLAIM, Letter, NOVEL, PEER, Puppet, SCENARIO, SOON, Scenario, Step, claim, count_at, limits,
};

const ENDLESS: Limits = Limits {
    in_flight: Some(4),
    duplicates: Some(0),
    requests: None,
    crashes: Some(0),
    ticks: None,
    drift: None,
    wrong_starts: None,
};

fn is_flushed() -> LeadsTo<Scenario> {
    let has_batch = |world: &World<Scenario>| count_at(world, 0) > 0;
    LeadsTo { name: CLAIM, from: has_batch, to: |world| count_at(world, 0) == 0, allowed_forever: |_| true }
}

/// Each request postpones the timer that flushes a batch.
const STARVES: Scenario = Scenario {
    step: |puppet, input, cx| match input {
        Input::Request(_) => {
            puppet.count = 1;
            cx.set_timer(0, SOON);
        }
        Input::Timer(_) => puppet.count = 0,
        _ => {}
    },
    leads_to: || vec![is_flushed()],
    ..SCENARIO
};

#[test]
fn a_limit_of_requests_does_not_hide_starvation() {
    assert_fails(
        || assert_all_hold(STARVES, limits(3, 0)),
        &["can go on for ever", "Waiver::EndingRequests"],
    );
    assert_all_hold(Scenario { waivers: &[Waiver::EndingRequests], ..STARVES }, limits(3, 0));
    let leads_to =
        || vec![LeadsTo { allowed_forever: |it| !matches!(it, Action::Request(..)), ..is_flushed() }];
    assert_all_hold(Scenario { leads_to, ..STARVES }, limits(3, 0));
}

#[test]
fn a_bound_of_the_spec_does_not_hide_starvation() {
    let step: Step = |puppet, input, cx| {
        let count = puppet.count;
        (STARVES.step)(puppet, input, cx);
        puppet.count *= count + 1;
    };
    assert_fails(
        || assert_all_hold(Scenario { step, count_max: 3, ..STARVES }, ENDLESS),
        &["Waiver::EndingRequests"],
    );
}

#[test]
fn a_bound_does_not_end_the_heartbeats_that_starve_a_timer() {
    let heartbeats = Scenario {
        step: |puppet, input, cx| match input {
            Input::Start | Input::Timer(1) if puppet.me != PEER => {
                puppet.count += 1;
                cx.set_timer(0, SOON);
                cx.set_timer(1, SOON);
            }
            Input::Timer(_) => {
                puppet.count = 0;
                cx.cancel_timer(1);
            }
            _ => {}
        },
        count_max: 3,
        ..STARVES
    };
    assert_fails(
        || assert_all_hold(heartbeats.clone(), ENDLESS),
        &["beyond: count", "Waiver::BoundedFairness"],
    );
    assert_all_hold(Scenario { waivers: &[Waiver::BoundedFairness], ..heartbeats }, ENDLESS);
}

/// A protocol with the one safety world `safe`.
fn protocol(scenario: Scenario) -> Protocol {
    Protocol::new("batch", "").world("safe", "", move |_| (scenario.clone(), ENDLESS))
}

fn status(protocol: Protocol, options: &[&str]) -> u8 {
    status_and_output(protocol, options).0
}

fn status_and_output(protocol: Protocol, options: &[&str]) -> (u8, String) {
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    let arguments = ["models", "check"].iter().chain(options).map(Into::into);
    let registry = Registry::new("models", vec![protocol]);
    let status = cli::run(&registry, arguments, &mut Screen::plain(&mut output, &mut errors));
    (status, String::from_utf8([output, errors].concat()).unwrap())
}

fn report(scenario: Scenario) -> Report {
    protocol(scenario).checks[0].run(Level::Quick, &RunOptions::default(), &Progress::default())
}

const ONLY_SAFE: &[&str] = &["--world", "safe"];

#[test]
fn a_lone_safety_world_does_not_pass_over_a_leads_to() {
    let waived = Scenario { waivers: &[Waiver::SkippedClaims], ..STARVES };
    assert_eq!([status(protocol(STARVES), &[]), status(protocol(waived.clone()), &[])], [2, 0]);
    let assert_world = |scenario| drop(protocol(scenario).checks[0].assert_holds(&RunOptions::default()));
    assert_fails(|| assert_world(STARVES), &["NOT JUDGED", CLAIM, "Waiver::SkippedClaims"]);
    assert_world(waived);
}

#[test]
fn a_report_does_not_hold_if_it_has_skipped_a_claim() {
    let skipping = report(STARVES);
    assert!(!skipping.holds() && skipping.holds_as_far_as_judged());
    assert!(report(Scenario { waivers: &[Waiver::SkippedClaims], ..STARVES }).holds());
}

#[test]
fn a_selected_world_leaves_only_the_claims_of_other_worlds() {
    let beside = |other: Scenario| protocol(STARVES).liveness("live", "", move |_| (other.clone(), ENDLESS));
    let another_claim =
        Scenario { leads_to: || vec![LeadsTo { name: "another", ..is_flushed() }], ..STARVES };
    assert_eq!(status(protocol(STARVES), ONLY_SAFE), 2);
    assert_eq!(status(beside(another_claim), ONLY_SAFE), 2);
    assert_eq!(status(beside(STARVES), ONLY_SAFE), 0);

    // The liveness world refutes the claim that the safety world has left to it, so that claim is judged.
    let (status, output) = status_and_output(beside(STARVES), &[]);
    assert!(status == 1 && output.contains("VIOLATED") && !output.contains("NOT JUDGED"), "{output}");
}

const VACUOUS: Scenario = Scenario {
    properties: || {
        vec![Property::always("vacuous", |_| true).with_premise(|seen, _| !seen.outputs.is_empty())]
    },
    ..TOGGLES
};

#[test]
fn a_report_does_not_hold_if_a_premise_is_not_met() {
    assert!(!report(VACUOUS).holds());
    assert_fails(|| report(VACUOUS).assert_holds(), &["vacuous", "Waiver::UnmetPremises"]);
    assert!(report(Scenario { waivers: &[Waiver::UnmetPremises], ..VACUOUS }).holds());
}

#[test]
fn a_selected_world_leaves_only_the_premises_of_other_worlds() {
    let beside = |other: Scenario| protocol(VACUOUS).world("other", "", move |_| (other.clone(), ENDLESS));
    assert_eq!([status(beside(TOGGLES), ONLY_SAFE), status(beside(VACUOUS), ONLY_SAFE)], [1, 0]);
}

fn announce(puppet: &Puppet, cx: &mut dyn Context<Puppet>) {
    if puppet.me != PEER {
        cx.send(PEER, Letter::Plain(1));
        cx.notify(1);
    }
}

/// On a real node, a crash between the two outputs makes the claim false.
const ANNOUNCES: Scenario = Scenario {
    step: |puppet, input, cx| match input {
        Input::Start => announce(puppet, cx),
        _ => puppet.count = 1,
    },
    properties: || claim(|world| count_at(world, 1) == 0 || !world.history().is_empty()),
    ..SCENARIO
};

#[test]
fn a_first_start_that_a_crash_could_split_is_a_gap() {
    let words = ["outputs of a first start", "Waiver::FirstStart", "Waiver::WholeStarts"];
    assert_fails(|| assert_all_hold(ANNOUNCES, limits(0, 1)), &words);
    assert_fails(|| drop(assert_walks_hold(ANNOUNCES, limits(0, 1), 0..2, 9)), &words);
    assert_all_hold(ANNOUNCES, limits(0, 0));
    assert_all_hold(Scenario { waivers: &[Waiver::WholeStarts], ..ANNOUNCES }, limits(0, 1));
}

/// How many starts of the first node have sent their message without emitting their notice.
fn split_starts(world: &World<Scenario>) -> usize {
    (world.network().len() + usize::from(count_at(world, 1))).saturating_sub(world.history().len())
}

const RESTARTS: Scenario = Scenario {
    step: |puppet, input, cx| match input {
        Input::Start => announce(puppet, cx),
        _ => puppet.count += 1,
    },
    properties: || claim(|world| split_starts(world) == 0),
    waivers: &[Waiver::FirstStart],
    ..SCENARIO
};

#[test]
fn a_crash_separates_the_outputs_of_a_restart() {
    // It takes one crash to reach a later start, and another one to interrupt it.
    assert_all_hold(RESTARTS, limits(0, 1));
    let words = ["VIOLATED", CLAIM, "n0 crashes during its next start, losing"];
    assert_fails(|| assert_all_hold(RESTARTS, limits(0, 2)), &words);
    assert_all_hold(Scenario { waivers: &[Waiver::WholeStarts], ..RESTARTS }, limits(0, 2));
}

#[test]
fn crashes_interrupt_two_restarts_in_a_row() {
    let twice = Scenario { properties: || claim(|world| split_starts(world) < 2), ..RESTARTS };
    let limits = |crashes| Limits { in_flight: Some(5), ..limits(0, crashes) };
    assert_all_hold(twice.clone(), limits(2));
    assert_fails(|| assert_all_hold(twice, limits(3)), &["VIOLATED", CLAIM]);
}

#[test]
fn a_crash_separates_the_outputs_that_a_start_has_deferred() {
    let step: Step = |puppet, input, cx| match input {
        Input::Start => cx.send(puppet.me, Letter::Plain(0)),
        Input::Message { message: Letter::Plain(0), .. } => announce(puppet, cx),
        _ => puppet.count = 1,
    };
    assert_fails(|| assert_all_hold(Scenario { step, ..ANNOUNCES }, limits(0, 1)), &["VIOLATED", CLAIM]);
}

const TOGGLES: Scenario =
    Scenario { step: |puppet, _, _| puppet.count ^= 1, properties: || claim(|_| true), ..SCENARIO };

#[test]
fn a_budget_of_wrong_starts_needs_a_wrong_disk() {
    let limits = Limits { wrong_starts: Some(1), ..limits(2, 0) };
    assert_fails(|| assert_all_hold(TOGGLES, limits), &["Spec::wrong_start"]);
    assert_fails(|| drop(assert_walks_hold(TOGGLES, limits, 0..2, 9)), &["Spec::wrong_start"]);
    assert!(fuzz::world(&Rules::new(TOGGLES, limits), &[0; 16]).unwrap_err().contains("Spec::wrong_start"));
}

#[test]
fn a_waiver_for_walks_does_not_apply_to_a_search() {
    let premise = || vec![Property::always(CLAIM, |_| true).with_premise(|seen, _| !seen.outputs.is_empty())];
    let goal = || vec![Property::sometimes(CLAIM, |world| count_at(world, 0) > 1)];
    for properties in [premise, goal] as [fn() -> _; 2] {
        let unmet = Scenario { properties, ..TOGGLES };
        assert_fails(
            || drop(assert_walks_hold(unmet.clone(), ENDLESS, 0..2, 9)),
            &[CLAIM, "Waiver::UnmetInWalks"],
        );
        let waived = Scenario { waivers: &[Waiver::UnmetInWalks], ..unmet };
        assert_walks_hold(waived.clone(), ENDLESS, 0..2, 9);
        assert_fails(|| assert_all_hold(waived, ENDLESS), &[CLAIM]);
    }
}

#[test]
fn a_fuzz_target_fails_if_its_clock_cannot_move() {
    let timed = Scenario { step: |puppet, _, cx| puppet.count ^= u8::from(cx.now().0 == 0), ..TOGGLES };
    let run = |scenario| fuzz::world(&Rules::new(scenario, ENDLESS), &[0; 16]);
    assert!(run(timed.clone()).unwrap_err().contains("Waiver::FrozenClock"));
    assert!(run(Scenario { waivers: &[Waiver::FrozenClock], ..timed }).is_ok());
}

#[test]
fn a_message_with_an_older_form_is_a_gap() {
    let novel =
        Scenario { step: |puppet, _, cx| cx.send(NodeId(1 - puppet.me.0), Letter::Plain(NOVEL)), ..TOGGLES };
    assert_fails(|| assert_all_hold(novel.clone(), limits(1, 0)), &["Waiver::OlderPeers"]);
    assert_all_hold(Scenario { waivers: &[Waiver::OlderPeers], ..novel }, limits(1, 0));
}

#[test]
fn one_impure_step_is_noticed_far_from_the_start() {
    static CALLS: AtomicU8 = AtomicU8::new(0);
    let step: Step = |puppet, input, cx| match input {
        Input::Request(_) if puppet.count < 60 => {
            puppet.count += 1;
            cx.send(PEER, Letter::Plain(0));
        }
        Input::Message { .. } if puppet.count == 50 => {
            puppet.recovered = CALLS.fetch_add(1, Ordering::Relaxed) % 2;
        }
        Input::Message { .. } => puppet.count += 1,
        _ => {}
    };
    let words = ["are deterministic", "n1 gives different results for Message", "count: 50"];
    assert_fails(|| assert_all_hold(Scenario { step, ..TOGGLES }, ENDLESS), &words);
}

fn actor(step: Step) -> MachineActor<Puppet> {
    let scenario = Scenario { step, ..SCENARIO };
    MachineActor::new(move |me, disk| scenario.recover(me, disk, 0))
        .with_requests(|state| Vec::from_iter((state.machine().count < 2).then_some(0)))
        .with_notices(|_| true)
}

/// Whether stateright finds a state in which `actor` has emitted two notices.
fn emits_two_notices(actor: MachineActor<Puppet>) -> bool {
    let model = ActorModel::new((), ()).actor(actor);
    let model =
        model.property(Expectation::Always, CLAIM, |_, it| it.actor_states[0].storage().notices().len() < 2);
    model.checker().spawn_bfs().join().discovery(CLAIM).is_some()
}

#[test]
fn an_actor_shows_a_repeated_notice_and_a_partial_load() {
    assert!(emits_two_notices(actor(|puppet, _, cx| {
        puppet.count += 1;
        cx.notify(7);
    })));
    assert!(emits_two_notices(actor(|puppet, input, cx| match input {
        Input::Start => {
            puppet.count = 2;
            (1..=2).for_each(|index| cx.persist(Record::append(LogId(0), index, 0)));
            cx.load(LogId(0), 1, 2);
        }
        Input::Loaded { entries, .. } if entries.len() == 1 =>
            [1, 2].into_iter().for_each(|it| cx.notify(it)),
        _ => {}
    })));
}

#[test]
fn an_actor_reads_the_clock_only_if_it_may_be_frozen() {
    let timed = || actor(|puppet, _, cx| puppet.count = u8::from(cx.now().0 == 0));
    assert_fails(|| drop(ActorModel::new((), ()).actor(timed()).init_states()), &["with_frozen_clock"]);
    assert!(!emits_two_notices(timed().with_frozen_clock()));
}

#[test]
fn an_actor_receives_a_message_as_it_decodes() {
    let pair = |actor: MachineActor<Puppet>| ActorModel::new((), ()).actor(actor.clone()).actor(actor);
    let loses_field = |actor| {
        let model = pair(actor).property(Expectation::Always, CLAIM, |_, it| {
            it.network.iter_all().all(|envelope| *envelope.msg == Letter::Skipped(7))
        });
        model.checker().spawn_bfs().join().discovery(CLAIM).is_some()
    };
    let step: Step = |puppet, input, cx| {
        if input == Input::Start {
            puppet.count = 2;
            cx.send(PEER, Letter::Skipped(7));
        }
    };
    assert!(loses_field(actor(step)));
    let scenario = Scenario { step, ..SCENARIO };
    assert!(!loses_field(MachineActor::without_encoding(move |me, disk| scenario.recover(me, disk, 0))));

    let undecodable = actor(|_, _, cx| cx.send(PEER, Letter::Optional { value: None }));
    assert_fails(|| drop(pair(undecodable).init_states()), &["Optional", "without_encoding"]);
}
