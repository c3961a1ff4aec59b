//! The form that changes have outside the machine, on the disk and in messages: [packed](crate::crdt::Delta::packed),
//! and with the check of their type (see `crdt/shape.rs`).
//!
//! Both are undone as changes enter the machine, because the lists of a packed value have no index, and
//! because an application may pass the changes in a notice on to a program that cannot read checks.

use super::short::{Body, ShortMessage};
use super::{AntiEntropy, Changes, Message, Snapshot};
use crate::crdt::kernel::{History, Part};
use crate::crdt::packing::Form;
use crate::crdt::shape::Shape;
use crate::crdt::{DotStore, Patch};
use crate::machine::Capabilities;
use crate::versions::EPOCH_ENDS;

impl<S: DotStore> Message<S> {
    /// Adapts the message to a peer that has not announced [`SHAPES`](crate::versions::SHAPES).
    pub(super) fn for_older(mut self, peer: Capabilities) -> Option<Self> {
        // Every supported release announces `EPOCH_ENDS`. Without it, the driver has not heard from the peer
        // yet. That peer may well have another type, so we must not send it changes without their check. It
        // gets our digest, and its request for the changes then tells the driver its capabilities.
        let is_unknown = !peer.contains(EPOCH_ENDS);
        match &mut self {
            Self::State { .. } if is_unknown => return self.split_ends().0.for_older(peer),
            Self::Exchange { changes, .. }
            | Self::Short(ShortMessage { body: Body::Exchange(_, changes), .. })
                if is_unknown =>
            {
                *changes = Changes::None;
            }
            Self::Transfer(part) | Self::Short(ShortMessage { body: Body::Offer(part), .. }) => {
                if part.offers_changes() && (is_unknown || !part.offer_unchecked()) {
                    return None;
                }
            }
            _ => self.remove_check(),
        }
        Some(self)
    }

    pub(super) fn remove_check(&mut self) {
        let history = match self {
            Self::Exchange { changes, .. }
            | Self::Short(ShortMessage { body: Body::Exchange(_, changes), .. }) => {
                changes.parts().map(|(_, history)| history)
            }
            Self::State { snapshot, .. } => Some(&mut snapshot.state.history),
            _ => None,
        };
        if let Some(history) = history {
            history.check.0 = None;
        }
    }
}

impl<S: DotStore> Changes<S> {
    fn parts(&mut self) -> Option<(&S, &mut History)> {
        match self {
            Self::None => None,
            Self::Delta(delta) => Some((&delta.store, &mut delta.history)),
            Self::Patch(Patch { rest: state, .. }) | Self::State(Snapshot { state, .. }) => {
                Some((&state.store, &mut state.history))
            }
        }
    }

    pub(super) fn lacks_check(&mut self) -> bool {
        self.parts().is_some_and(|(_, history)| history.check.0.is_none())
    }

    fn add_check(&mut self, foreign: &Shape) {
        if let Self::State(snapshot) = self {
            snapshot.add_check(foreign);
        } else if let Some((store, history)) = self.parts() {
            history.add_check(store, foreign);
        }
    }

    /// A packed copy, or `None` if packing is not worth it because the changes are small or have no list.
    fn packed(&self) -> Option<Self> {
        match self {
            Self::None => None,
            Self::Delta(delta) => delta.history.is_worth_packing::<S>().then(|| Self::Delta(delta.packed())),
            Self::Patch(patch) => {
                patch.rest.history.is_worth_packing::<S>().then(|| Self::Patch(patch.packed()))
            }
            Self::State(snapshot) => snapshot.packed().map(Self::State),
        }
    }

    pub(super) fn unpack(&mut self) {
        match self {
            Self::Delta(delta) if delta.history.is_packed() => *delta = delta.unpacked(),
            Self::Patch(patch) => patch.rest.unpack(),
            Self::State(snapshot) => snapshot.state.unpack(),
            Self::None | Self::Delta(_) => {}
        }
    }
}

impl<S: DotStore> Snapshot<S> {
    fn packed(&self) -> Option<Self> {
        let is_worth = self.state.history.is_worth_packing::<S>() && self.state.has(Part::Place);
        is_worth.then(|| Self { state: self.state.in_form(Form::Packed), prunings: self.prunings.clone() })
    }

    pub(super) fn for_disk(&self) -> Self {
        let mut snapshot = self.packed().unwrap_or_else(|| self.clone());
        snapshot.add_check(&self.state.foreign.0);
        snapshot
    }

    fn add_check(&mut self, foreign: &Shape) {
        self.state.history.add_check(&self.state.store, foreign);
        // A lineage is serialised as an event, which a replica of 0.1.4 would add to its digest. The receiver
        // can compute the lineage from `prunings`.
        self.state.lineage.0 = 0;
    }
}

impl<S: DotStore> AntiEntropy<S> {
    /// The log entry for `changes`. It is packed only if the state has lists, because packing makes a
    /// copy.
    pub(super) fn entry_for_disk(&self, changes: &Changes<S>) -> Changes<S> {
        let mut entry = if self.has_lists
            && let Some(packed) = changes.packed()
        {
            packed
        } else {
            changes.clone()
        };
        entry.add_check(&self.state().foreign.0);
        entry
    }

    /// The form in which `changes` are sent to a peer.
    pub(super) fn outgoing(&self, mut changes: Changes<S>) -> Changes<S> {
        if let Some(packed) = changes.packed() {
            changes = packed;
        }
        changes.add_check(&self.state().foreign.0);
        changes
    }

    /// Removes the check from changes that were received or recovered. If our type would misread them,
    /// returns the name of the field.
    pub(super) fn take_check(&mut self, changes: &mut Changes<S>) -> Result<(), &'static str> {
        if let Some((_, history)) = changes.parts() {
            self.data.state.foreign.0.absorb(&history.take_check()?);
        }
        Ok(())
    }
}
