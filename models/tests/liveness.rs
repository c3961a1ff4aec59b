//! Liveness under fairness: a caller that retries over a lossy network is answered in the end.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail loudly")]

use std::time::Duration;

use quorate::durable::{Image, RecoverError};
use quorate::id::{NodeId, Permute};
use quorate::machine::{Context, Input, InputOf, Machine, Never};
use quorate::time::Delay;
use quorate_check::check::{Kind, Progress, Report, RunOptions};
use quorate_check::liveness::{Fairness, LassoError, LeadsTo, run};
use quorate_check::spec::{Property, Spec};
use quorate_check::trace::{Cycle, RecordedTraceOf, Replayer, Trace, TraceErrorKind, read};
use quorate_check::world::{Action, ActionOf, CrashPoint, Limits, Rules, World};
use serde::{Deserialize, Serialize};

pub(crate) const ANSWERED: &str = "a caller that asks is answered";
const CALLER: NodeId = NodeId(0);
const CALLEE: NodeId = NodeId(1);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute)]
pub(crate) enum Message {
    Question,
    Answer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Timer {
    Retry,
}

/// One of two nodes. The first sends a question, the second answers it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(crate) struct Node {
    asks: bool,
    /// Whether it repeats the question until it is answered.
    retries: bool,
    answered: bool,
}

impl Machine for Node {
    type Config = ();
    type Message = Message;
    type Timer = Timer;
    type Request = Never;
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start | Input::Timer(Timer::Retry) if self.asks && !self.answered => {
                cx.send(CALLEE, Message::Question);
                if self.retries {
                    cx.set_timer(Timer::Retry, Delay::exactly(Duration::from_millis(1)));
                }
            }
            Input::Message { from, message: Message::Question } => cx.send(from, Message::Answer),
            Input::Message { message: Message::Answer, .. } => {
                self.answered = true;
                cx.cancel_timer(Timer::Retry);
            }
            _ => {}
        }
    }
}

/// Caller and callee, with the assumed fairness.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    retries: bool,
    timers: Fairness,
    deliveries: Fairness,
    /// Whether the premise of the claim is never met.
    vacuous: bool,
}

pub(crate) const FAIR: Call =
    Call { retries: true, timers: Fairness::Weak, deliveries: Fairness::Strong, vacuous: false };

impl Spec for Call {
    type Machine = Node;
    type History = ();

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, node: NodeId, _: &Image<Never, Never>, _: u64) -> Result<Node, RecoverError> {
        Ok(Node { asks: node == CALLER, retries: self.retries, answered: false })
    }

    fn check_durable_state(&self, _: &Node, _: &Image<Never, Never>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, _: &World<Self>, _: NodeId, _: &mut Vec<Never>) {}

    fn properties(&self) -> Vec<Property<Self>> {
        Vec::new()
    }

    fn is_symmetric(&self) -> bool {
        false
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        let asks = |world: &World<Self>| world.machines().any(|node| node.asks && !node.answered);
        let never = |_: &World<Self>| false;
        let from = if self.vacuous { never } else { asks };
        vec![LeadsTo {
            name: ANSWERED,
            from,
            to: |world| world.machines().any(|node| node.answered),
            allowed_forever: |action| !matches!(action, Action::Crash(..)),
        }]
    }

    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        match action {
            Action::Fire(..) => self.timers,
            Action::Deliver(..) | Action::Duplicate(..) => self.deliveries,
            other => Fairness::default_for(other),
        }
    }
}

fn rules(call: Call) -> Rules<Call> {
    let limits = Limits { in_flight: Some(2), crashes: Some(1), duplicates: Some(1), ..Limits::default() };
    Rules::new(call, limits)
}

fn checked(call: Call) -> Report {
    run(rules(call), &RunOptions::default(), &Progress::default())
}

/// The rules for replaying a lasso.
fn replays(call: Call) -> Rules<Call> {
    rules(call).without_symmetry().with_early_losses()
}

/// Specifications that violate the claim: they deadlock, or run in a cycle without an answer.
pub(crate) const STUCK: [Call; 3] = [
    Call { retries: false, ..FAIR },
    Call { timers: Fairness::Unfair, ..FAIR },
    Call { deliveries: Fairness::Weak, ..FAIR },
];

/// The trace file of the lasso.
fn file(call: Call) -> String {
    checked(call).violation.expect("a violation").file.expect("a trace file")
}

fn lasso(call: Call) -> Vec<String> {
    let report = checked(call);
    let violation = report.violation.expect("a violation");
    assert_eq!(violation.property, ANSWERED);
    violation.steps
}

#[test]
fn a_caller_that_retries_is_answered_despite_losses() {
    let report = checked(FAIR);
    assert!(report.holds() && report.complete, "{report:?}");
    assert_eq!(report.properties[0].kind, Kind::Eventually);
}

#[test]
fn a_caller_that_asks_once_can_end_in_a_deadlock() {
    let steps = lasso(Call { retries: false, ..FAIR });
    assert!(steps.last().unwrap().contains("nothing that must happen is left"), "{steps:#?}");
}

#[test]
fn without_timer_fairness_the_world_can_stop() {
    assert!(!lasso(Call { timers: Fairness::Unfair, ..FAIR }).is_empty());
}

#[test]
fn a_network_that_keeps_losing_needs_strong_fairness() {
    let steps = lasso(Call { deliveries: Fairness::Weak, ..FAIR });
    let turn = steps.iter().position(|step| step.contains("again and again")).expect("a cycle");
    assert!(steps[turn..].iter().any(|step| step.contains("lost")), "{steps:#?}");
}

#[test]
fn a_claim_whose_premise_is_never_met_does_not_hold() {
    let report = checked(Call { vacuous: true, ..FAIR });
    assert!(report.violation.is_none() && report.complete && !report.holds());
}

#[test]
fn a_search_that_was_cut_short_is_not_complete() {
    let options = RunOptions { max_states: Some(3), ..RunOptions::default() };
    let limits = Limits { in_flight: Some(2), ..Limits::default() };
    let report = run(Rules::new(FAIR, limits), &options, &Progress::default());
    assert!(!report.complete && report.violation.is_none());
}

#[test]
fn a_lasso_is_kept_as_a_trace_that_a_replay_verifies() {
    let mut moving = 0;
    for call in STUCK {
        let text = file(call);
        let recorded: RecordedTraceOf<Call> = read(&text).expect("readable");
        let from = recorded.header.cycle_from.expect("where the cycle begins");
        let replayed = replays(call).replay_file(&text).expect("a valid trace");
        assert_eq!(replayed.cycle, Some(Cycle { from, rejection: None }), "{text}");
        assert!(
            matches!(&replayed.violations[..], [violation] if violation.property == ANSWERED),
            "{:?}",
            replayed.violations
        );
        let drawing = replays(call).drawing(&text).expect("a drawing");
        assert_eq!(drawing.violated.as_deref(), Some(ANSWERED));
        assert!(drawing.cycle.is_some() && drawing.svg().contains("q-cycle"));
        moving += usize::from(from < recorded.trace.actions.len());
    }
    assert!(moving > 0, "no lasso has a cycle with actions");
}

#[test]
fn a_lasso_is_refuted_under_stronger_fairness() {
    for call in STUCK.into_iter().skip(1) {
        let replayed = replays(FAIR).replay_file(&file(call)).expect("a valid trace");
        let refuted = replayed.cycle.and_then(|cycle| cycle.rejection);
        assert!(matches!(refuted, Some(LassoError::Unfair { .. })), "{refuted:?}");
        assert!(replayed.violations.is_empty());
        let bad = replays(FAIR).minimise_file(&file(call)).expect_err("the lasso is refuted");
        assert!(matches!(bad.kind, TraceErrorKind::NoLasso(LassoError::Unfair { .. })), "{bad}");
    }
}

#[test]
fn an_invalid_lasso_is_refuted_with_the_reason() {
    let call = Call { deliveries: Fairness::Weak, ..FAIR };
    let (rules, recorded): (_, RecordedTraceOf<Call>) = (replays(call), read(&file(call)).expect("read"));
    let (trace, from) = (recorded.trace, recorded.header.cycle_from.expect("a cycle"));
    assert_eq!(rules.verify_lasso(&trace, from, ANSWERED), Ok(()));
    let beyond = trace.actions.len() + 1;
    assert!(matches!(rules.verify_lasso(&trace, beyond, ANSWERED), Err(LassoError::CycleOutOfRange { .. })));
    assert!(matches!(rules.verify_lasso(&trace, from, "another"), Err(LassoError::UnknownClaim(_))));
    // A path that does not return to its first state.
    let mut open = trace.clone();
    open.actions.pop();
    assert!(rules.verify_lasso(&open, from, ANSWERED).is_err());
    let open = Trace { origin: 0, actions: trace.actions[..=from].to_vec() };
    assert_eq!(rules.verify_lasso(&open, from, ANSWERED), Err(LassoError::NotACycle));
    // A path on which the caller is answered.
    let happy: Trace<ActionOf<Call>> = {
        let mut world = rules.initial_worlds().remove(0);
        let mut actions = Vec::new();
        while !world.machines().any(|node| node.answered) {
            let mut offered = Vec::new();
            rules.actions(&world, &mut offered, &mut Default::default());
            let next = offered.into_iter().find(|action| matches!(action, Action::Deliver(..))).unwrap();
            world = rules.apply_keeping_names(&world, &next).unwrap();
            actions.push(next);
        }
        Trace { origin: 0, actions }
    };
    let end = happy.actions.len();
    assert_eq!(rules.verify_lasso(&happy, end, ANSWERED), Err(LassoError::ClaimFulfilled(end)));
    // A cycle of crashes, which the claim does not allow for ever.
    let crash = Action::Crash(CALLEE, CrashPoint::after(0), Default::default());
    let crashing = Trace { origin: 0, actions: vec![crash] };
    assert_eq!(rules.verify_lasso(&crashing, 0, ANSWERED), Err(LassoError::NotAllowedForever(0)));
    // A claim whose premise is never met.
    let vacuous = replays(Call { vacuous: true, ..call });
    assert_eq!(vacuous.verify_lasso(&trace, from, ANSWERED), Err(LassoError::PremiseNeverHolds));
}

#[test]
fn a_minimised_lasso_has_no_unnecessary_action() {
    let call = Call { deliveries: Fairness::Weak, ..FAIR };
    let rules = replays(call);
    let mut long: RecordedTraceOf<Call> = read(&file(call)).expect("read");
    let from = long.header.cycle_from.expect("a cycle");
    let short = rules.minimise_file(&rules.write(&long).unwrap()).expect("a violation");
    // Adds a crash without effect at the start, and repeats the cycle.
    let crash = Action::Crash(CALLEE, CrashPoint::after(0), Default::default());
    let cycle = long.trace.actions[from..].to_vec();
    long.trace.actions.extend(cycle);
    long.trace.actions.insert(0, crash);
    long.header.cycle_from = Some(from + 1);
    long.times.clear();
    assert_eq!(rules.verify_lasso(&long.trace, from + 1, ANSWERED), Ok(()), "a repeated cycle is a cycle");
    let again = rules.minimise_file(&rules.write(&long).unwrap()).expect("a violation");
    assert!(again.is_minimal && again.lengths.1 <= short.lengths.0, "{} steps", again.lengths.1);
    let replayed = rules.replay_file(&again.text).expect("a valid trace");
    assert!(matches!(replayed.cycle, Some(Cycle { rejection: None, .. })));
}
