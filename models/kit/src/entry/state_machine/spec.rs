//! The single [`Spec`] that all models share. For an exhaustive search it has one node, the `System`. For a
//! simulation it has the Raft replicas and the client node.

use std::sync::Arc;

use quorate::durable::{Image, Recover, RecoverError};
use quorate::id::{NodeId, Permutation, Permute};
use quorate::machine::{Context, Input, InputOf, Machine, Never};
use quorate::raft;
use quorate::replicated::{Config, Member, Operation, Replica};
use quorate::time::Time;

use super::cluster::{self, CLIENTS, Clients, Message, REPLICAS, Timer};
use super::erased::Ignored;
use super::hosted::{Hosted, Observer};
use super::system::{Move, System};
use super::typed::{Definition, Moment};
use super::{DETERMINISTIC, REPLICAS_AGREE, SNAPSHOTS_PRESERVE_BEHAVIOUR, simulation};
use crate::check::{Bounds, Kind};
use crate::node::ImageOf;
use crate::spec::{Claim, InitialState, Observation, Property, Shown, Spec, Waiver, ensure};
use crate::world::{Limits, World};

/// The world's own crashes and duplicates are off. The `System` node models faults itself, as `Move`s that
/// the `Scope` bounds.
pub(super) const LIMITS: Limits = Limits {
    in_flight: None,
    duplicates: Some(0),
    requests: None,
    crashes: Some(0),
    ticks: None,
    drift: None,
    wrong_starts: None,
};

#[derive(Clone)]
pub(super) struct ModelSpec {
    pub(super) definition: Ignored<Definition>,
    /// In a simulation: the seed of the parameters, and the configuration of the replicas.
    pub(super) cluster: Option<(u64, Arc<Config>)>,
}

impl ModelSpec {
    pub(super) fn world(mut definition: Definition) -> Self {
        let Definition { scope, claims, .. } = &mut definition;
        if let Some(goals) = &scope.goals {
            for goal in goals {
                let is_known =
                    claims.iter().any(|claim| claim.kind == Kind::Sometimes && claim.name == *goal);
                assert!(is_known, "the goal \"{goal}\" is not a `sometimes` property of the model");
            }
            claims.retain(|claim| claim.kind != Kind::Sometimes || goals.contains(&claim.name));
        }
        let (count, most) = (claims.len(), CLAIMS.len());
        assert!(
            count <= most,
            "the model has {count} `always` and `sometimes` properties: use at most {most}"
        );
        Self { definition: Ignored(Arc::new(definition)), cluster: None }
    }

    pub(super) fn cluster(sample: fn(u64) -> Definition, seed: u64) -> Self {
        let mut definition = sample(seed);
        definition.scope.lift_bounds();
        let config = simulation::config(seed, definition.scope.tick);
        Self { cluster: Some((seed, Arc::new(config))), ..Self::world(definition) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Node {
    System(System),
    Replica(Box<Replica<Hosted>>, Ignored<Definition>),
    Clients(Clients),
}

impl Machine for Node {
    type Config = ();
    type Message = Message;
    type Timer = Timer;
    type Request = Move;
    type Cell = raft::Cell;
    type Entry = raft::Entry<Operation>;
    type Notice = Never;

    fn is_urgent(message: &Message) -> bool {
        matches!(message, Message::Replica(message) if Replica::<Hosted>::is_urgent(message))
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let effects = match (self, input) {
            (Self::System(system), Input::Request(next)) => return system.step(&next),
            (Self::System(_), _) => return,
            (Self::Replica(replica, definition), input) => {
                cluster::step_replica(replica, definition, input, cx.now())
            }
            (Self::Clients(clients), input) => clients.step(input, cx.now()),
        };
        for effect in effects {
            cx.emit(effect);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History(pub(super) Option<Observer>);

/// Implements `Permute` as a no-op. That is safe because this spec claims no symmetry, so nodes are never
/// renamed.
macro_rules! never_renamed {
    ($($name:ty),+) => {$(
        impl Permute for $name {
            fn permute(&mut self, _by: &Permutation<'_>) {}
        }
    )+};
}
never_renamed!(Node, Message, Move, History);

/// The current time in a simulation. A node's clock is only updated just before it steps, so we take the most
/// advanced one.
pub(super) fn now(world: &World<ModelSpec>) -> Time {
    world.nodes().iter().map(|node| node.true_time()).max().unwrap_or_default()
}

/// Evaluates a predicate of the model in `world`.
pub(super) fn satisfies(world: &World<ModelSpec>, holds: &dyn Fn(&Definition, &Moment<'_>) -> bool) -> bool {
    match (world.machines().last(), &world.history().0) {
        (Some(Node::System(system)), _) => system.satisfies(&|moment| holds(&system.definition, moment)),
        (Some(Node::Clients(clients)), Some(Observer { state, ghost, .. })) => {
            let clock = &|client| clients.clock(client, now(world));
            holds(
                &clients.definition,
                &Moment { model: &clients.model, state, ghost, is_quiet: false, clock },
            )
        }
        _ => false,
    }
}

fn claim<const AT: usize>(world: &World<ModelSpec>) -> bool {
    satisfies(world, &|definition, moment| (definition.claims[AT].holds)(moment))
}

macro_rules! claims {
    ($($at:literal)+) => { [$(claim::<$at>),+] };
}

/// A [`Claim`] holds a plain function pointer, which cannot capture an index. So we instantiate `claim` once
/// for each position in a model's list of properties.
const CLAIMS: [fn(&World<ModelSpec>) -> bool; 32] =
    claims!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31);

impl Spec for ModelSpec {
    type Machine = Node;
    type History = History;

    fn nodes(&self) -> usize {
        self.cluster.as_ref().map_or(1, |(_, config)| config.raft.voters.len() + 1)
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, _applied: u64) -> Result<Node, RecoverError> {
        let definition = self.definition.clone();
        Ok(match &self.cluster {
            None => Node::System(System::new(definition)),
            Some(_) if me == CLIENTS => Node::Clients(Clients::new(definition)),
            Some((_, config)) => {
                let member = Member { me, config: Arc::clone(config) };
                Node::Replica(
                    Box::new(Replica::recover_with(member, disk, &Hosted::new(&definition))?),
                    definition,
                )
            }
        })
    }

    fn check_durable_state(&self, machine: &Node, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        match machine {
            Node::Replica(replica, _) => replica.check_durable_state(disk),
            Node::System(_) | Node::Clients(_) => Ok(()),
        }
    }

    fn requests(&self, world: &World<Self>, _node: NodeId, requests: &mut Vec<Move>) {
        if let Some(Node::System(system)) = world.machines().next() {
            system.moves(requests);
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        match seen.after {
            Node::System(System { violated, .. }) | Node::Clients(Clients { violated, .. }) => {
                violated.map_or(Ok(()), Err)
            }
            Node::Replica(replica, _) => {
                ensure(replica.halt().is_none(), REPLICAS_AGREE)?;
                let (observer, content) =
                    history.0.as_mut().zip(replica.state().0.as_ref()).ok_or(REPLICAS_AGREE)?;
                observer.follow(content)
            }
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let own: &[_] = if self.cluster.is_some() {
            &[REPLICAS_AGREE]
        } else {
            &[SNAPSHOTS_PRESERVE_BEHAVIOUR, DETERMINISTIC]
        };
        let observed = own.iter().chain(&self.definition.observed).map(|name| Property::observed(name));
        let claims = self.definition.claims.iter().zip(CLAIMS).map(|(claim, holds)| Property {
            name: claim.name,
            kind: claim.kind,
            claim: Claim::State(holds),
            premise: None,
        });
        observed.chain(claims).collect()
    }

    /// Waives the generic determinism check, because `determinism.rs` does its own.
    ///
    /// Also waives the generic encoding of messages. A `Message::Call` holds an `Erased` value, which decodes
    /// to its `Debug` text only, so the receiver could not downcast it. Instead, `cluster.rs` itself encodes
    /// the commands, the responses and the messages between replicas.
    fn waivers(&self) -> &[Waiver] {
        &[Waiver::Repetition, Waiver::Encoding]
    }

    /// The replicas start with disks on which they have already registered with each other, so the simulation
    /// skips that bootstrap.
    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let Some((_, config)) = &self.cluster else { return vec![InitialState::default()] };
        let disk = |node| {
            let mut disk = Image::default();
            for record in config.raft_member(NodeId(node)).registered_records() {
                // We can ignore an error here. It would leave an incomplete disk, which recovery then
                // rejects.
                let _ = disk.apply(record);
            }
            (disk, 0)
        };
        let history = History(Some(Observer::new(&self.definition)));
        vec![InitialState { disks: (0..REPLICAS).map(disk).collect(), history }]
    }

    fn exceeded_bound(&self, machine: &Node) -> Option<&'static str> {
        matches!(machine, Node::System(system) if system.is_overfull()).then_some("in_flight")
    }

    fn bounds(&self) -> Bounds {
        self.definition.scope.bounds()
    }

    fn ticks(&self) -> &[i64] {
        if self.cluster.is_some() { &[1_000_000] } else { &[] }
    }

    /// A trace prints the summary whenever it changes, so we keep it short, and add the full state only if a
    /// property is violated.
    fn summary(&self, machine: &Node) -> String {
        match machine {
            Node::System(system) => {
                let mut always = self.definition.claims.iter().filter(|claim| claim.kind == Kind::Always);
                let holds = system.violated.is_none() && always.all(|claim| system.satisfies(&claim.holds));
                if holds { system.summary() } else { system.summary() + &system.details() }
            }
            Node::Replica(replica, _) => {
                let role = if replica.raft().is_leader() { "leader" } else { "replica" };
                format!("{role}, {}, applied {}", replica.raft().term(), replica.status().applied.index)
            }
            Node::Clients(clients) => format!("{:?}", clients.model),
        }
    }

    fn show(&self, shown: &Shown<'_, Self>) -> String {
        match shown {
            Shown::Request(next) => next.describe(),
            _ => shown.debug(),
        }
    }
}
