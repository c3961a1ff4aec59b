//! Specs whose search would begin elsewhere than their author thinks, or would skip states.

use std::env;

use quorate_check::assert_all_hold;
use quorate_check::prelude::*;
use quorate_check::world::{Action, ActionOf, Rules};

use super::matrix::{IS_CHILD, output_of_child};

#[test]
fn a_start_or_a_prologue_that_is_cut_short_is_named() {
    let cases = [
        (Mistake::StartsBeyondItsBound, "a first start of n0, which exceeds the bound \"count\""),
        (Mistake::PrologueBeyondItsBound, "prologue, because its next action exceeds the bound \"count\""),
        (Mistake::ImpossiblePrologue, "prologue, because its next action is impossible"),
        (Mistake::EndlessPrologue, "prologue, because it has over 256 actions"),
    ];
    if env::var_os(IS_CHILD).is_some() {
        cases.iter().for_each(|(mistake, _)| drop(initial_worlds(*mistake)));
        return;
    }
    let output = output_of_child();
    for (_, words) in cases {
        assert_eq!(output.matches(words).count(), 1, "{words:?} in {output}");
    }
}

#[test]
fn a_world_begins_although_its_loopbacks_never_end() {
    assert!(!initial_worlds(Mistake::EndlessLoopbacks).is_empty());
}

#[test]
fn a_property_that_names_a_node_fails_despite_symmetry() {
    assert_all_hold(Mistake::None, limits());
    // The search sees only one of the two states.
    for counts in [[0, 1], [1, 0]] {
        let checked = std::panic::catch_unwind(|| assert_all_hold(Mistake::Forbids(counts), limits()));
        assert!(checked.is_err(), "{counts:?} is reachable");
    }
}

fn limits() -> Limits {
    Limits::faults(2, 0, 0)
}

fn initial_worlds(mistake: Mistake) -> Vec<World<Mistake>> {
    Rules::new(mistake, limits()).initial_worlds()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Mistake {
    None,
    StartsBeyondItsBound,
    PrologueBeyondItsBound,
    ImpossiblePrologue,
    EndlessPrologue,
    EndlessLoopbacks,
    Forbids([u8; 2]),
}

const COUNT_MAX: u8 = 2;

/// Counts requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Counter {
    me: NodeId,
    count: u8,
    #[permute(skip)]
    mistake: Mistake,
}

impl Machine for Counter {
    type Config = ();
    type Message = ();
    type Timer = Never;
    type Request = ();
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match (self.mistake, input) {
            (Mistake::StartsBeyondItsBound, Input::Start) => self.count = COUNT_MAX + 1,
            (Mistake::EndlessLoopbacks, _) => cx.send(self.me, ()),
            (Mistake::EndlessPrologue, _) => {}
            (_, Input::Request(())) => self.count += 1,
            _ => {}
        }
    }
}

impl Spec for Mistake {
    type Machine = Counter;
    type History = ();

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, me: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Counter, RecoverError> {
        Ok(Counter { me, count: 0, mistake: *self })
    }

    fn check_durable_state(&self, _: &Counter, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, _: &World<Self>, _: NodeId, requests: &mut Vec<()>) {
        requests.push(());
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::<Self>::always("the counts are allowed", |world| {
            let [first, second] = [0, 1].map(|place| &world.nodes()[place].machine);
            first.mistake != Self::Forbids([first.count, second.count])
        })]
    }

    fn extensions(&self) -> Extensions<'_, Self> {
        Extensions { environment: self, reductions: self, ..Extensions::default() }
    }
}

impl Environment<Self> for Mistake {
    fn exceeded_bound(&self, counter: &Counter) -> Option<&'static str> {
        (counter.count > COUNT_MAX).then_some("count")
    }

    fn prologue(&self, _: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        match self {
            Self::PrologueBeyondItsBound | Self::EndlessPrologue => offered.first().cloned(),
            Self::ImpossiblePrologue => Some(Action::Flush(NodeId(0))),
            _ => None,
        }
    }
}

impl ReductionClaims<Self> for Mistake {
    fn is_symmetric(&self) -> bool {
        true
    }
}
