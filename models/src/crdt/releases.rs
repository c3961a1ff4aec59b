//! Worlds for a rolling upgrade, in which one member runs 0.1.4, which cannot read the shape of values.

use quorate::crdt::DotStore;
use quorate::crdt::sync::{AntiEntropy, Cell, Changes, Incarnation, Notice, Request};
use quorate::durable::{DurableState, Image, Recover, RecoverError};
use quorate::id::{NodeId, Permute};
use quorate::internal::hidden::sync::{Message, Timer};
use quorate::machine::{Capabilities, Codec, Context, Effect, EffectOf, InputOf, Machine, Origin};
use quorate::time::Time;
use quorate::wire;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::node::ImageOf;
use quorate_check::spec::{InitialState, Property, Spec, Waiver};
use quorate_check::world::{Action, ActionOf, World};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::properties::{CONVERGES, DIGESTS_DECIDE};
use super::spec::numbered;
use super::{CrdtSpec, Op, Store};

/// Converts a message to the form that 0.1.4 sends and receives. Returns `None` if
/// that release has no such message.
pub(super) fn in_older_form<S: DotStore>(message: Message<S>) -> Option<Message<S>> {
    let older = [16, 17, 18, 19, 22, 27]
        .map(Capabilities::bit)
        .into_iter()
        .fold(Capabilities::NONE, Capabilities::union);
    AntiEntropy::for_peer(message, older)
}

pub(super) fn encoded(value: &impl Serialize) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    wire::encode(value, usize::MAX, &mut bytes).ok().map(|()| bytes)
}

/// Encodes `value` and decodes the bytes as `T`, as a replica of another release would. Returns `None` unless
/// the result encodes to the same bytes again.
pub(super) fn transcode<T: Serialize + DeserializeOwned>(value: &impl Serialize) -> Option<T> {
    wire::decode(&encoded(value)?).ok()
}

/// Wraps a replica, and converts every message that is sent by or to the node `older` to the older release's
/// form.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(super) struct MixedReplica<S> {
    pub(super) replica: AntiEntropy<S>,
    older: Option<NodeId>,
}

impl<S: DotStore> Machine for MixedReplica<S> {
    type Config = (Incarnation, Option<NodeId>);
    type Message = Message<S>;
    type Timer = Timer;
    type Request = Request<S::Op>;
    type Cell = Cell<S>;
    type Entry = Changes<S>;
    type Notice = Notice<S>;

    const CAPABILITIES: Capabilities = AntiEntropy::<S>::CAPABILITIES;

    fn for_peer(message: Message<S>, peer: Capabilities) -> Option<Message<S>> {
        AntiEntropy::for_peer(message, peer)
    }

    fn origin(&self) -> Option<Origin> {
        self.replica.origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Message<S>) -> bool {
        self.replica.admit_message(from, origin, message)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let me = self.replica.actor().node;
        self.replica.step(input, &mut Adapting { cx, me, older: self.older });
    }
}

impl<S: DotStore> Recover for MixedReplica<S> {
    fn recover(
        (incarnation, older): Self::Config,
        stored: &(impl DurableState<Cell<S>, Changes<S>> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        Ok(Self { replica: AntiEntropy::recover(incarnation, stored, applied)?, older })
    }

    fn check_durable_state(&self, image: &Image<Cell<S>, Changes<S>>) -> Result<(), &'static str> {
        self.replica.check_durable_state(image)
    }
}

struct Adapting<'a, Cx> {
    cx: &'a mut Cx,
    me: NodeId,
    older: Option<NodeId>,
}

impl<S: DotStore, Cx: Context<MixedReplica<S>>> Context<AntiEntropy<S>> for Adapting<'_, Cx> {
    fn now(&self) -> Time {
        self.cx.now()
    }

    fn choose(&mut self, upto: u32) -> u32 {
        self.cx.choose(upto)
    }

    fn emit(&mut self, effect: EffectOf<AntiEntropy<S>>) {
        match effect {
            Effect::Send { to, message, release } if [Some(self.me), Some(to)].contains(&self.older) => {
                if let Some(message) = in_older_form(message) {
                    self.cx.emit(Effect::Send { to, message, release });
                }
            }
            other => self.cx.emit(other),
        }
    }

    fn can_encode(&self, message: &dyn Fn() -> Message<S>) -> bool {
        self.cx.can_encode(message)
    }

    fn codec(&self) -> Option<Codec<Message<S>>> {
        self.cx.codec()
    }
}

/// A group in which the last replica runs the older release, and only the first one makes changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct MixedSpec(pub(super) CrdtSpec);

impl Spec for MixedSpec {
    type Machine = MixedReplica<Store>;
    type History = ();

    fn nodes(&self) -> usize {
        self.0.nodes()
    }

    fn recover(
        &self,
        node: NodeId,
        disk: &ImageOf<Self>,
        applied: u64,
    ) -> Result<Self::Machine, RecoverError> {
        let older = self.0.config.replicas.last().copied();
        Ok(MixedReplica { replica: self.0.recover(node, disk, applied)?, older })
    }

    fn check_durable_state(&self, machine: &Self::Machine, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Request<Op>>) {
        requests.extend((node == NodeId(0)).then(|| numbered(world.spent().requests, Op::Write(0, 0))));
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(DIGESTS_DECIDE, |world| {
            all_pairs(world, |a, b| a.digest() != b.digest() || a.state() == b.state())
        })]
    }

    fn waivers(&self) -> &[Waiver] {
        self.0.waivers()
    }

    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let states = self.0.initial_states().into_iter();
        states.map(|initial| InitialState { disks: initial.disks, history: () }).collect()
    }

    /// Before the search starts, delivers messages and fires timers until the group is idle. That skips the
    /// many interleavings of the startup.
    fn prologue(&self, world: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        let delivery = offered.iter().find(|action| matches!(action, Action::Deliver(..)));
        let expiry = offered.iter().find(|action| matches!(action, Action::Fire(..)));
        delivery.or(expiry.filter(|_| world.in_flight() == 0)).cloned()
    }

    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        match action {
            Action::Fire(..) | Action::Inbox(..) => Fairness::Strong,
            other => Fairness::default_for(other),
        }
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        let allowed_forever =
            |action: &ActionOf<Self>| !matches!(action, Action::Crash(..) | Action::Request(..));
        vec![LeadsTo { name: CONVERGES, from: |world| !is_silent(world), to: is_silent, allowed_forever }]
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }
}

fn is_silent(world: &World<MixedSpec>) -> bool {
    all_pairs(world, |a, b| a.is_in_sync() && a.state() == b.state())
}

fn all_pairs(world: &World<MixedSpec>, holds: fn(&AntiEntropy<Store>, &AntiEntropy<Store>) -> bool) -> bool {
    world.machines().all(|a| world.machines().all(|b| holds(&a.replica, &b.replica)))
}
