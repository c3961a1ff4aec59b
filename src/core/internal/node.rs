//! Exposes the individual stages of [`TypedNode::poll`]. The driver's event loop runs many nodes, and calls
//! the stages itself to divide its time among them.

use crate::machine::Machine;
pub use crate::node::duties::Departure;
#[cfg(feature = "wire")]
pub use crate::node::provenance::Provenance;
use crate::node::{LoadJob, TypedNode, WriteJob};
use crate::time::Time;

pub fn start<Mc: Machine>(node: &mut TypedNode<Mc>, now: Time) {
    node.start(now);
}

#[inline]
pub fn next_departure<Mc: Machine>(
    node: &mut TypedNode<Mc>,
    clock: impl Fn() -> Time,
) -> Option<Departure<Mc::Message, Mc::Notice>> {
    node.next_departure(clock)
}

#[inline]
pub fn next_load<Mc: Machine>(node: &mut TypedNode<Mc>) -> Option<LoadJob> {
    node.next_load()
}

pub fn next_write<Mc: Machine<Cell: Clone, Entry: Clone>>(
    node: &mut TypedNode<Mc>,
) -> Option<WriteJob<Mc::Cell, Mc::Entry>> {
    node.next_write()
}

pub fn next_timer<Mc: Machine>(node: &TypedNode<Mc>, wanted: impl Fn(Mc::Timer) -> bool) -> Option<Time> {
    node.next_timer(wanted).map(|(due, _)| due)
}

pub fn expire<Mc: Machine>(
    node: &mut TypedNode<Mc>,
    limit: Time,
    wanted: impl Fn(Mc::Timer) -> bool,
    clock: impl FnOnce() -> Time,
) -> bool {
    node.expire(limit, wanted, clock)
}

pub fn take_steps<Mc: Machine>(node: &mut TypedNode<Mc>) -> usize {
    node.take_steps()
}
