//! Histories of operations on three nodes. Each operation saw some of the earlier ones. Because the state of a replica depends
//! only on the events that it has, all subsets of a history cover all ways to deliver it.

use std::fmt::Debug;

use quorate::clock::{Actor, Epoch};
use quorate::crdt::{Crdt, Delta, DotStore, Replica};
use quorate::id::NodeId;

pub const NODES: usize = 3;

/// A set of events: bit `i` is event `i`.
pub type Events = u32;

pub struct Event<S: DotStore> {
    pub actor: Actor,
    pub op: S::Op,
    /// What its replica had seen, with all that this depended on.
    pub past: Events,
    pub delta: Delta<S>,
}

pub struct History<S: DotStore> {
    pub events: Vec<Event<S>>,
    replicas: [(Replica, Events); NODES],
}

impl<S: DotStore<Op: Clone> + Debug> History<S> {
    /// Executes operations, each by a node that has seen some of the earlier ones. A node that lacks an own earlier operation
    /// was restored from a backup, and has a new epoch.
    pub fn new(steps: impl IntoIterator<Item = (usize, Events, S::Op)>) -> Self {
        let replicas = [1, 2, 3].map(|node| (Replica::new(NodeId(node), Epoch(0)), 0));
        let mut history = Self { events: Vec::new(), replicas };
        steps.into_iter().for_each(|(node, seen, op)| history.push(node % NODES, seen, op));
        history
    }

    fn push(&mut self, node: usize, seen: Events, op: S::Op) {
        let at = self.events.len();
        let past = self.closure(seen & ((1 << at) - 1));
        let mut joined = self.state(past);
        let mut state = joined.clone();
        let (replica, own) = &mut self.replicas[node];
        if *own & !past != 0 {
            let actor = replica.actor();
            *replica = Replica::new(actor.node, Epoch(actor.epoch.0 + 1));
            *own = 0;
        }
        replica.set_wall_time(at as u64 * 1000);
        // An operation that is refused or has no effect is no event.
        if let Ok(delta) = state.apply(replica, op.clone())
            && !delta.is_empty()
        {
            joined.join(&delta);
            assert_eq!(joined, state, "the delta differs from the local change");
            *own |= 1 << at;
            self.events.push(Event { actor: replica.actor(), op, past, delta });
        }
    }

    /// `events` with all that they had seen.
    fn closure(&self, events: Events) -> Events {
        self.within(events).fold(events, |all, (_, event)| all | event.past)
    }

    pub fn is_closed(&self, events: Events) -> bool {
        self.closure(events) == events
    }

    pub fn all(&self) -> Events {
        (1 << self.events.len()) - 1
    }

    /// The events of a set, with their numbers.
    pub fn within(&self, events: Events) -> impl DoubleEndedIterator<Item = (usize, &Event<S>)> {
        self.events.iter().enumerate().filter(move |(at, _)| events & (1 << at) != 0)
    }

    /// The events of a set that `select` selects and that no other one of these had seen.
    pub fn latest(&self, events: Events, select: impl Fn(&S::Op) -> bool) -> Vec<&Event<S>> {
        let selected = || self.within(events).filter(|(_, event)| select(&event.op));
        let seen = selected().fold(0, |seen, (_, event)| seen | event.past);
        selected().filter(|(at, _)| seen & (1 << at) == 0).map(|(_, event)| event).collect()
    }

    /// The state of a replica that has these events.
    pub fn state(&self, events: Events) -> Crdt<S> {
        let mut state = Crdt::<S>::default();
        self.within(events).for_each(|(_, event)| {
            state.join(&event.delta);
        });
        state
    }

    /// Checks that states depend only on their events: in any order and number of deliveries, as single deltas, as groups of
    /// deltas, and as complete states.
    pub fn assert_convergence(&self) {
        let states: Vec<_> = (0..=self.all()).map(|events| self.state(events)).collect();
        for (events, state) in (0..).zip(&states) {
            for (at, event) in self.within(self.all()) {
                let mut next = state.clone();
                let is_new = next.join(&event.delta);
                assert_eq!(is_new, events & (1 << at) == 0);
                assert_eq!(next, states[(events | 1 << at) as usize], "{events:b} and event {at}");
            }
            for (others, other) in (0..).zip(&states) {
                let mut merged = state.clone();
                merged.merge(other).unwrap();
                assert_eq!(merged, states[(events | others) as usize], "{events:b} and {others:b}");
            }
            let mut group = Delta::default();
            self.within(events).rev().for_each(|(_, event)| group.join(&event.delta));
            for (others, other) in (0..).zip(&states) {
                let mut joined = other.clone();
                joined.join(&group);
                assert_eq!(joined, states[(events | others) as usize], "a group {events:b} into {others:b}");
            }
        }
    }

    /// Checks what replicas show against `oracle`, for every set of events that contains all causes.
    pub fn assert_views<V: PartialEq + Debug>(
        &self,
        view: impl Fn(&S) -> V,
        oracle: impl Fn(&Self, Events) -> V,
    ) {
        for events in (0..=self.all()).filter(|events| self.is_closed(*events)) {
            let state = self.state(events);
            assert_eq!(view(&state), oracle(self, events), "{events:b}: {state:#?}");
        }
    }
}

/// A function that draws numbers below its argument.
pub fn dice(mut state: u64) -> impl FnMut(usize) -> usize {
    move |below| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(state >> 33).unwrap() % below
    }
}
