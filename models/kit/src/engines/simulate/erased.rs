//! A type-erased `Simulated` protocol, so that the simulator is compiled once for all protocols.

use std::mem::discriminant;
use std::time::Duration;

use quorate::id::NodeId;
use quorate::ledger::Output;
use quorate::machine::Machine as _;
use quorate::time::Delay;
use smallvec::SmallVec;

use super::{FaultModel, Rng, Simulated, Timeline};
use crate::erased::{AnyAction, AnyEnvelope, AnyRules, AnyValue, AnyWorld};
use crate::network::{Envelope, InFlight};
use crate::spec::{MessageOf, RequestOf};
use crate::world::{Action, Mistake, Rules, Script, Transition};

/// The type-erased rules of a simulation. Undocumented methods forward to the [`Simulated`] method of the
/// same name.
pub(super) trait AnySimulated: AnyRules {
    fn rules(&self) -> &dyn AnyRules;
    /// The spec, for the header of a trace file.
    fn parameters(&self) -> serde_json::Result<serde_json::Value>;
    fn simpler(&self) -> Vec<Box<dyn AnySimulated>>;

    fn nodes(&self) -> usize;
    fn has_ordered_channels(&self) -> bool;
    /// Whether the machines read their clocks.
    fn reads_clocks(&self) -> bool;
    fn detection_time(&self) -> Duration;
    fn fault_model(&self) -> FaultModel;
    fn can_crash(&self, node: NodeId) -> bool;
    fn has_exact_clocks(&self) -> bool;
    fn slowest_read(&self) -> Option<Duration>;
    fn requests_max(&self) -> u64;
    fn longest_request_interval(&self) -> Duration;
    fn heals_within(&self) -> Duration;
    fn message_bytes(&self, message: &AnyValue) -> u64;
    fn timer_delay(&self, timer: &AnyValue) -> Delay;

    /// The name of the feature with this index, and whether it is in use; `None` after the last one.
    fn feature(&self, index: usize, world: &AnyWorld) -> Option<(&'static str, bool)>;
    /// The name of the entry of `Simulated::must_reach` with this index; `None` after the last one.
    fn required_state(&self, index: usize) -> Option<&'static str>;
    fn is_in_required_state(&self, index: usize, world: &AnyWorld) -> bool;
    fn fault_target(&self, world: &AnyWorld) -> Option<(NodeId, u64)>;
    fn is_settled_without(&self, world: &AnyWorld, lost: &[NodeId]) -> bool;

    fn next_request(&self, world: &AnyWorld, serial: u64, rng: &mut Rng) -> Option<(NodeId, AnyValue)>;
    fn probe(&self, world: &AnyWorld, serial: u64) -> Option<(NodeId, AnyValue)>;
    fn request_like(&self, world: &AnyWorld, request: &AnyValue) -> AnyValue;
    fn is_still_valid(&self, world: &AnyWorld, node: NodeId, request: &AnyValue) -> bool;

    /// The messages in flight, in the order of the network.
    fn in_flight(&self, world: &AnyWorld) -> Vec<Sent>;
    /// For shrinking: returns `wanted` if it is in flight. Otherwise returns a message in flight with the
    /// same sender, receiver and enum variant. Of several, it takes the greatest by `Ord`.
    fn similar_envelope(&self, world: &AnyWorld, wanted: &AnyEnvelope) -> Option<AnyEnvelope>;
    /// The mistakes with which an operator may start a node.
    fn possible_mistakes(&self, world: &AnyWorld, id: NodeId) -> Vec<Mistake>;
    /// Fills in the results of the calls to `cx.choose` in the step that `action` causes. `draw` receives the
    /// number of alternatives and picks one.
    fn fill_in_choices(&self, world: &AnyWorld, action: &mut AnyAction, draw: &mut dyn FnMut(u32) -> u32);
    /// Applies `action` in place. With a `timeline`, it also calls [`Simulated::observe_time`]. `None` if the action is
    /// refused: `world` must be dropped then.
    fn apply(
        &self,
        world: &mut AnyWorld,
        action: &AnyAction,
        timeline: Option<&mut Timeline>,
    ) -> Option<Effects>;
}

/// A message that was sent.
#[derive(Clone, PartialEq)]
pub(super) struct Sent {
    /// Declared first, so that the derived `PartialEq` compares it first and can usually skip the envelope.
    fingerprint: u64,
    pub(super) envelope: AnyEnvelope,
    pub(super) is_urgent: bool,
}

impl Sent {
    fn of<S: Simulated>(flying: &InFlight<MessageOf<S>>) -> Self {
        let is_urgent = S::Machine::is_urgent(&flying.envelope().message);
        Self { fingerprint: flying.fingerprint(), envelope: AnyEnvelope::of(flying.envelope()), is_urgent }
    }
}

/// What an action caused.
#[derive(Default)]
pub(super) struct Effects {
    /// The node that made a transition; `None` for the loss of a message and for a tick.
    pub(super) node: Option<NodeId>,
    /// The [number](Simulated::request_number) of the action's request, and its node.
    pub(super) asked: Option<(NodeId, u64)>,
    /// The numbers of the requests that were answered.
    pub(super) answered: Vec<u64>,
    /// Whether the application received a notice.
    pub(super) notified: bool,
    /// Whether recovery refused a wrong start.
    pub(super) refused_start: bool,
    /// The timers that were set, with the range of each delay, in order.
    pub(super) timers_set: Vec<(AnyValue, Delay)>,
    pub(super) sends: Vec<Sent>,
    /// The property that [`Simulated::observe_time`] reported.
    pub(super) violated_in_time: Option<&'static str>,
}

impl Effects {
    fn add_transition<S: Simulated>(&mut self, spec: &S, transition: &Transition<S>) {
        self.refused_start = transition.is_refused_start();
        for output in transition.outputs() {
            if let Output::Notify(notice) = output {
                self.notified = true;
                self.answered.extend(spec.answered_number(notice));
            }
        }
        for (timer, delay) in transition.timers_set() {
            self.timers_set.push((AnyValue::new(*timer), *delay));
        }
        for flying in transition.sends() {
            self.sends.push(Sent::of::<S>(flying));
        }
    }
}

fn erased_request<S: Simulated>((node, request): (NodeId, RequestOf<S>)) -> (NodeId, AnyValue) {
    (node, AnyValue::new(request))
}

impl<S: Simulated> AnySimulated for Rules<S> {
    fn rules(&self) -> &dyn AnyRules {
        self
    }

    fn parameters(&self) -> serde_json::Result<serde_json::Value> {
        serde_json::to_value(self.spec())
    }

    fn simpler(&self) -> Vec<Box<dyn AnySimulated>> {
        let mut simpler: Vec<Box<dyn AnySimulated>> = Vec::new();
        for spec in self.spec().simpler() {
            simpler.push(Box::new(super::rules(spec)));
        }
        simpler
    }

    fn has_ordered_channels(&self) -> bool {
        self.spec().has_ordered_channels()
    }

    fn nodes(&self) -> usize {
        self.spec().nodes()
    }

    fn reads_clocks(&self) -> bool {
        !self.spec().ticks().is_empty()
    }

    fn detection_time(&self) -> Duration {
        self.spec().detection_time()
    }

    fn fault_model(&self) -> FaultModel {
        self.spec().fault_model()
    }

    fn can_crash(&self, node: NodeId) -> bool {
        self.spec().can_crash(node)
    }

    fn has_exact_clocks(&self) -> bool {
        self.spec().has_exact_clocks()
    }

    fn slowest_read(&self) -> Option<Duration> {
        self.spec().slowest_read()
    }

    fn requests_max(&self) -> u64 {
        self.spec().requests_max()
    }

    fn longest_request_interval(&self) -> Duration {
        self.spec().longest_request_interval()
    }

    fn heals_within(&self) -> Duration {
        self.spec().heals_within()
    }

    fn message_bytes(&self, message: &AnyValue) -> u64 {
        self.spec().message_bytes(message.typed())
    }

    fn timer_delay(&self, timer: &AnyValue) -> Delay {
        self.spec().timer_delay(*timer.typed())
    }

    fn feature(&self, index: usize, world: &AnyWorld) -> Option<(&'static str, bool)> {
        let (name, is_used) = self.spec().features().get(index)?;
        Some((name, is_used(world.typed())))
    }

    fn required_state(&self, index: usize) -> Option<&'static str> {
        self.spec().must_reach().get(index).map(|(name, _)| *name)
    }

    fn is_in_required_state(&self, index: usize, world: &AnyWorld) -> bool {
        self.spec().must_reach().get(index).is_some_and(|(_, holds)| holds(world.typed()))
    }

    fn fault_target(&self, world: &AnyWorld) -> Option<(NodeId, u64)> {
        self.spec().fault_target(world.typed())
    }

    fn is_settled_without(&self, world: &AnyWorld, lost: &[NodeId]) -> bool {
        self.spec().is_settled_without(world.typed(), lost)
    }

    fn next_request(&self, world: &AnyWorld, serial: u64, rng: &mut Rng) -> Option<(NodeId, AnyValue)> {
        self.spec().next_request(world.typed(), serial, rng).map(erased_request::<S>)
    }

    fn probe(&self, world: &AnyWorld, serial: u64) -> Option<(NodeId, AnyValue)> {
        self.spec().probe(world.typed(), serial).map(erased_request::<S>)
    }

    fn request_like(&self, world: &AnyWorld, request: &AnyValue) -> AnyValue {
        AnyValue::new(self.spec().request_like(world.typed(), request.typed()))
    }

    fn is_still_valid(&self, world: &AnyWorld, node: NodeId, request: &AnyValue) -> bool {
        self.spec().is_still_valid(world.typed(), node, request.typed())
    }

    fn in_flight(&self, world: &AnyWorld) -> Vec<Sent> {
        let mut messages = Vec::new();
        for flying in world.typed::<S>().network().messages() {
            messages.push(Sent::of::<S>(flying));
        }
        messages
    }

    fn similar_envelope(&self, world: &AnyWorld, wanted: &AnyEnvelope) -> Option<AnyEnvelope> {
        let message: &MessageOf<S> = wanted.message.typed();
        let mut best: Option<&Envelope<MessageOf<S>>> = None;
        for other in world.typed::<S>().network().iter() {
            if other.from != wanted.from || other.to != wanted.to {
                continue;
            }
            if other.message == *message {
                return Some(wanted.clone());
            }
            if discriminant(&other.message) == discriminant(message) {
                best = best.max(Some(other));
            }
        }
        best.map(AnyEnvelope::of)
    }

    fn possible_mistakes(&self, world: &AnyWorld, id: NodeId) -> Vec<Mistake> {
        self.possible_mistakes(world.typed(), id)
    }

    fn fill_in_choices(&self, world: &AnyWorld, action: &mut AnyAction, draw: &mut dyn FnMut(u32) -> u32) {
        if !self.spec().makes_choices() {
            return;
        }
        let mut typed = action.typed::<S>();
        self.fill_in_choices(world.typed(), &mut typed, draw);
        if let Some(script) = action.script_mut() {
            *script = Script::from(typed.choices());
        }
    }

    fn apply(
        &self,
        world: &mut AnyWorld,
        action: &AnyAction,
        timeline: Option<&mut Timeline>,
    ) -> Option<Effects> {
        let world = world.typed_mut::<S>();
        let action = action.typed::<S>();
        let transition = self.apply_in_place(world, &action).ok()?;
        let mut effects = Effects::default();
        if let Action::Request(node, request, _) = &action {
            effects.asked = self.spec().request_number(request).map(|number| (*node, number));
        }
        let mut outputs = SmallVec::<_, 4>::new();
        if let Some(transition) = &transition {
            effects.node = action.node();
            effects.add_transition(self.spec(), transition);
            transition.outputs().for_each(|output| outputs.push(output));
        }
        if let Some(timeline) = timeline {
            effects.violated_in_time = self.spec().observe_time(timeline, &action, &outputs, world).err();
        }
        Some(effects)
    }
}
