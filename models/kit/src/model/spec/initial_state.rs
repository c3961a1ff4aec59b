//! The disks and the history with which a world begins.

use super::Spec;
use crate::node::ImageOf;

/// An initial state of a world.
#[derive(Debug)]
pub struct InitialState<S: Spec> {
    /// The disk of each node, and the index up to which its application has applied everything. Missing nodes
    /// begin with an empty disk.
    pub disks: Vec<(ImageOf<S>, u64)>,
    /// The ghost state of the past.
    pub history: S::History,
}

impl<S: Spec> Default for InitialState<S> {
    fn default() -> Self {
        Self { disks: Vec::new(), history: S::History::default() }
    }
}
