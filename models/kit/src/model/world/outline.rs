//! The fingerprint of a world.

use std::hash::{Hash, Hasher};

use quorate::id::NodeId;
use smallvec::SmallVec;

use super::{Spent, World};
use crate::hash::fingerprint;
use crate::spec::Spec;

/// All that the fingerprint of a world depends on. Each node, each message and the history are given by their own
/// fingerprints.
pub(crate) struct Outline<'a> {
    pub(super) nodes: &'a [u64],
    pub(super) messages: &'a [u64],
    pub(crate) spent: Spent,
    pub(super) history: u64,
    pub(super) violated_property: Option<&'static str>,
    pub(super) silent_node: Option<NodeId>,
}

impl Outline<'_> {
    pub(crate) fn fingerprint(&self) -> u64 {
        fingerprint(self)
    }

    /// Ignores the fault counters. The number of requests is still included.
    pub(crate) fn fingerprint_without_faults(&self) -> u64 {
        fingerprint(&WithoutFaults(self))
    }
}

impl Hash for Outline<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        WithoutFaults(self).hash(state);
        let Spent { duplicates, crashes, ticks, wrong_starts, requests: _ } = self.spent;
        (duplicates, crashes, ticks).hash(state);
        // Most worlds have no wrong starts. Skipping a zero keeps their fingerprints independent of this
        // field.
        if wrong_starts > 0 {
            wrong_starts.hash(state);
        }
    }
}

struct WithoutFaults<'a>(&'a Outline<'a>);

impl Hash for WithoutFaults<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Outline { nodes, messages, spent, history, violated_property, silent_node } = self.0;
        for parts in [nodes, messages] {
            state.write_usize(parts.len());
            parts.iter().for_each(|part| state.write_u64(*part));
        }
        spent.requests.hash(state);
        state.write_u64(*history);
        (violated_property, silent_node).hash(state);
    }
}

impl<S: Spec> World<S> {
    /// Calls `read` with the outline of this world.
    pub(super) fn with_outline<T>(&self, read: impl FnOnce(&Outline<'_>) -> T) -> T {
        let messages: SmallVec<u64, 16> =
            self.network.messages().iter().map(|flying| flying.fingerprint_with_origin()).collect();
        read(&Outline {
            nodes: &self.node_fingerprints(),
            messages: &messages,
            ..self.outline_without_parts()
        })
    }

    /// The outline without nodes and messages.
    pub(super) fn outline_without_parts(&self) -> Outline<'static> {
        let Self {
            nodes: _,
            network: _,
            spent,
            counted: _,
            ghost_state,
            violated_property,
            reason: _,
            silent_node,
        } = self;
        Outline {
            nodes: &[],
            messages: &[],
            spent: *spent,
            history: ghost_state.fingerprint(),
            violated_property: *violated_property,
            silent_node: *silent_node,
        }
    }

    pub(super) fn node_fingerprints(&self) -> SmallVec<u64, 8> {
        self.nodes.iter().map(|node| node.fingerprint()).collect()
    }
}
