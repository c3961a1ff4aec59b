//! A fixture: nodes that count their requests, with the claims that a test chooses.

use quorate::durable::{DurableState, Image, Recover};
use quorate_check::prelude::*;
use quorate_check::spec::ensure;

pub(super) const CLAIM: &str = "the claim";
const COUNT: CellId = CellId(0);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(super) struct Counter(pub(super) u64);

impl Machine for Counter {
    type Config = ();
    type Message = Never;
    type Timer = Never;
    type Request = ();
    type Cell = u64;
    type Entry = Never;
    type Notice = ();

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if let Input::Request(()) = input {
            self.0 = self.0.saturating_add(1);
            cx.persist(Record::Put { cell: COUNT, value: self.0 });
            cx.notify(());
        }
    }
}

impl Recover for Counter {
    fn recover(
        (): (),
        disk: &(impl DurableState<u64, Never> + ?Sized),
        _: u64,
    ) -> Result<Self, RecoverError> {
        Ok(Self(disk.cell(COUNT)?.unwrap_or(0)))
    }

    fn check_durable_state(&self, disk: &Image<u64, Never>) -> Result<(), &'static str> {
        ensure(disk.get(COUNT).copied().unwrap_or(0) == self.0, "the count")
    }
}

/// Only the first node receives requests, one at a time.
#[derive(Clone)]
pub(super) struct Counters {
    pub(super) property: fn() -> Property<Self>,
    pub(super) of_events: fn(&Observation<'_, Self>) -> bool,
    pub(super) of_disks: fn(&ImageOf<Self>) -> bool,
    pub(super) claims_symmetry: bool,
}

pub(super) const TRUTHFUL: Counters = Counters {
    property: || Property::observed(CLAIM),
    of_events: |_| true,
    of_disks: |_| true,
    claims_symmetry: false,
};

pub(super) fn total(world: &World<Counters>) -> u64 {
    world.machines().map(|counter| counter.0).sum()
}

pub(super) fn requests(count: u64) -> Limits {
    Limits { requests: Some(count), ..Limits::faults(0, 0, 0) }
}

impl Spec for Counters {
    type Machine = Counter;
    type History = ();

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, _: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Counter, RecoverError> {
        Counter::recover((), disk, applied)
    }

    fn check_durable_state(&self, _: &Counter, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        ensure((self.of_disks)(disk), CLAIM)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<()>) {
        let is_idle = world.nodes().iter().all(|node| !node.ledger.has_pending());
        requests.extend((is_idle && node == NodeId(0)).then_some(()));
    }

    fn observe(&self, seen: &Observation<'_, Self>, (): &mut ()) -> Result<(), &'static str> {
        ensure((self.of_events)(seen), CLAIM)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![(self.property)()]
    }

    fn is_symmetric(&self) -> bool {
        self.claims_symmetry
    }
}
