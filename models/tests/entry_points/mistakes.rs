//! Unusual and mistaken specs, whose check must not begin elsewhere in silence, hang, or print a trace that misleads.

use std::env;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_check::check::{Level, Progress, RunOptions};
use quorate_check::liveness::LeadsTo;
use quorate_check::prelude::*;
use quorate_check::trace::check_regression;
use quorate_check::world::{Action, ActionOf, Rules};
use quorate_check::{assert_all_hold, assert_walks_hold};

use super::failure;
use super::matrix::{IS_CHILD, output_of_child};

#[test]
fn a_start_or_a_prologue_that_is_cut_short_is_named() {
    let cases = [
        (Oddity::StartsBeyondItsBound, "a first start of n0, which exceeds the bound \"count\""),
        (Oddity::PrologueBeyondItsBound, "prologue, because its next action exceeds the bound \"count\""),
        (Oddity::ImpossiblePrologue, "prologue, because its next action is impossible"),
        (Oddity::EndlessPrologue, "prologue, because it has over 256 actions"),
    ];
    if env::var_os(IS_CHILD).is_some() {
        // Some of these worlds are vacuous. The message of their failure then has the line.
        for (oddity, _) in cases {
            failure(|| quorate_check::assert_holds(oddity, Limits::faults(2, 0, 0)));
        }
        return;
    }
    let output = output_of_child();
    for (_, words) in cases {
        assert_eq!(output.matches(words).count(), 1, "{words:?} in {output}");
    }
}

#[test]
fn a_world_begins_although_its_loopbacks_never_end() {
    assert!(!initial_worlds(Oddity::EndlessLoopbacks).is_empty());
}

#[test]
fn a_walk_counts_the_requests_of_its_prologue() {
    assert_walks_hold(Oddity::RequestInPrologue, Limits::faults(2, 0, 0), 0..4, 20);
}

#[test]
fn a_step_may_draw_until_a_result_suits_it() {
    assert_walks_hold(Oddity::RedrawsZero, limits(), 0..4, 20);
    let text = failure(|| assert_all_hold(Oddity::RedrawsZero, limits())).expect("a search refuses it");
    assert!(text.contains("at most 65,536 results"), "{text}");
    assert!(!DRAWS_NEVER_END.load(Ordering::Relaxed));
}

#[test]
fn descending_kinds_retain_their_names() {
    assert_all_hold(Oddity::DescendingKinds, limits());
}

#[test]
fn false_symmetry_causes_no_violation() {
    // The canonical form renames the node that counts in one of the two cases.
    for id in [0, 1] {
        assert_all_hold(Oddity::OnlyOneCounts(id), limits());
    }
}

#[test]
fn a_trace_with_a_long_message_replays() {
    let (registry, file) = first_trace(Oddity::SendsLongMessage);
    let replay = check_regression(&registry.protocols[0], &file).unwrap_err();
    assert!(replay.contains(&format!("\"{NO_FAULT}\" is violated")), "{replay}");
}

#[test]
fn a_printed_cycle_delivers_a_message_that_is_ignored() {
    let (_, file) = first_trace(Oddity::RepeatsInVain);
    assert!(file.contains("cycle_from") && file.contains("\"deliver\""), "{file}");
}

fn limits() -> Limits {
    Limits { requests: Some(4), ..Limits::faults(2, 0, 0) }
}

fn initial_worlds(oddity: Oddity) -> Vec<World<Oddity>> {
    Rules::new(oddity, Limits::faults(2, 0, 0)).initial_worlds()
}

/// The file of the first violation that the command line finds.
fn first_trace(oddity: Oddity) -> (Registry, String) {
    let registry = Registry::of_world("counter", oddity, limits());
    let options = RunOptions { threads: 1, ..RunOptions::default() };
    let mut checks = registry.protocols[0].checks.iter();
    let violation =
        checks.find_map(|check| check.run(Level::Quick, &options, &Progress::default()).violation);
    let file = violation.expect("a violation").file.expect("a trace");
    (registry, file)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Oddity {
    StartsBeyondItsBound,
    PrologueBeyondItsBound,
    ImpossiblePrologue,
    EndlessPrologue,
    EndlessLoopbacks,
    RequestInPrologue,
    RedrawsZero,
    /// Only the first node has requests, and its kind is the higher one.
    DescendingKinds,
    /// Only this node has requests, although the spec claims symmetry.
    OnlyOneCounts(u64),
    SendsLongMessage,
    RepeatsInVain,
}

impl Oddity {
    fn has_requests(self, node: NodeId) -> bool {
        match self {
            Self::OnlyOneCounts(id) => node == NodeId(id),
            Self::RepeatsInVain => false,
            _ => node == NodeId(0),
        }
    }
}

const COUNT_MAX: u64 = 2;
const NO_FAULT: &str = "no node has seen a fault";
/// Two copies of it exceed the longest line of a trace.
const LONG_MESSAGE_BYTES: usize = 600_000;
/// A check that gets so far would never end.
const DRAWS_MAX: usize = 100_000;
/// No state can record that, because a check discards the steps by which it looks for choices.
static DRAWS_NEVER_END: AtomicBool = AtomicBool::new(false);

/// Counts numbered requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Counter {
    me: NodeId,
    count: u64,
    has_seen_fault: bool,
    #[permute(skip)]
    oddity: Oddity,
}

impl Machine for Counter {
    type Config = ();
    type Message = String;
    type Timer = ();
    type Request = u64;
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match (self.oddity, input) {
            (Oddity::StartsBeyondItsBound, Input::Start) => self.count = COUNT_MAX + 1,
            (Oddity::EndlessLoopbacks, _) => cx.send(self.me, String::new()),
            (Oddity::EndlessPrologue, _) => {}
            (Oddity::RedrawsZero, Input::Request(_)) => {
                DRAWS_NEVER_END.fetch_or((0..DRAWS_MAX).all(|_| cx.choose(3) == 0), Ordering::Relaxed);
                self.count += 1;
            }
            (Oddity::SendsLongMessage, Input::Request(0)) => {
                cx.send(NodeId(1), "x".repeat(LONG_MESSAGE_BYTES));
            }
            (Oddity::SendsLongMessage, Input::Message { .. }) => self.has_seen_fault = true,
            (Oddity::RepeatsInVain, Input::Start | Input::Timer(())) if self.me == NodeId(0) => {
                cx.send(NodeId(1), String::new());
                cx.set_timer((), Delay::exactly(Duration::from_millis(50)));
            }
            (_, Input::Request(number)) => {
                let is_repeated = self.oddity == Oddity::RequestInPrologue && number < self.count;
                self.has_seen_fault |= is_repeated || !self.oddity.has_requests(self.me);
                self.count += 1;
            }
            _ => {}
        }
    }
}

impl Spec for Oddity {
    type Machine = Counter;
    type History = ();

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, me: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Counter, RecoverError> {
        Ok(Counter { me, count: 0, has_seen_fault: false, oddity: *self })
    }

    fn check_durable_state(&self, _: &Counter, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<u64>) {
        requests.extend(self.has_requests(node).then_some(world.spent().requests));
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(NO_FAULT, |world| world.machines().all(|it| !it.has_seen_fault)),
            Property::<Self>::always("only nodes with requests count", |world| {
                world.machines().all(|it| it.count == 0 || it.oddity.has_requests(it.me))
            }),
        ]
    }

    fn makes_choices(&self) -> bool {
        *self == Self::RedrawsZero
    }

    fn exceeded_bound(&self, counter: &Counter) -> Option<&'static str> {
        (counter.count > COUNT_MAX).then_some("count")
    }

    fn prologue(&self, world: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        match self {
            Self::PrologueBeyondItsBound | Self::EndlessPrologue => offered.first().cloned(),
            Self::RequestInPrologue if world.nodes()[0].machine.count == 0 => offered.first().cloned(),
            Self::ImpossiblePrologue => Some(Action::Flush(NodeId(0))),
            _ => None,
        }
    }

    fn is_symmetric(&self) -> bool {
        matches!(self, Self::DescendingKinds | Self::OnlyOneCounts(_))
    }

    fn kind(&self, node: NodeId) -> u8 {
        u8::from(*self == Self::DescendingKinds && node == NodeId(0))
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        let claim = LeadsTo {
            name: "the receiver counts",
            from: |_| true,
            to: |world: &World<Self>| world.nodes()[1].machine.count > 0,
            allowed_forever: |_| true,
        };
        Vec::from_iter((*self == Self::RepeatsInVain).then_some(claim))
    }
}
