//! Checks a plain value, which has no messages, timers or disk.
//!
//! Its world has one node, which only receives the acts. The value is the history of that world.

use std::marker::PhantomData;

use quorate_check::prelude::*;
use quorate_check::spec::{Data, Event, Value};

use crate::support::waivers;

/// A value, the acts that change it, and its properties. An error is the name of a violated property.
pub(crate) trait PlainSpec: Clone + Send + Sync + 'static {
    type State: Value + Default;
    type Act: Value + Data + Copy;

    /// Prepares the default state for the first act.
    fn start(&self, _: &mut Self::State) -> Result<(), &'static str> {
        Ok(())
    }

    /// Adds the acts that are possible in `state`.
    fn acts(&self, state: &Self::State, acts: &mut Vec<Self::Act>);
    fn apply(&self, state: &mut Self::State, act: Self::Act) -> Result<(), &'static str>;
    fn properties(&self) -> Vec<Property<Plain<Self>>>;

    fn world(self) -> (Plain<Self>, Limits) {
        (Plain(self), Limits::faults(0, 0, 0))
    }
}

/// A [`PlainSpec`] as a [`Spec`].
#[derive(Clone, Debug)]
pub(crate) struct Plain<S>(S);

impl<S: PlainSpec> Spec for Plain<S> {
    type Machine = Sink<S::Act>;
    type History = S::State;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Self::Machine, RecoverError> {
        Ok(Sink(PhantomData))
    }

    fn check_durable_state(&self, _: &Self::Machine, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, world: &World<Self>, _: NodeId, acts: &mut Vec<S::Act>) {
        self.0.acts(world.history(), acts);
    }

    fn observe(&self, seen: &Observation<'_, Self>, state: &mut S::State) -> Result<(), &'static str> {
        match seen.event {
            Event::Started => self.0.start(state),
            Event::Requested(act) => self.0.apply(state, *act),
            _ => Ok(()),
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.0.properties()
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }
}

/// A machine that ignores its requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(crate) struct Sink<A>(#[permute(skip)] PhantomData<A>);

impl<A> Machine for Sink<A> {
    type Config = ();
    type Message = Never;
    type Timer = Never;
    type Request = A;
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, _: InputOf<Self>, _: &mut impl Context<Self>) {}
}
