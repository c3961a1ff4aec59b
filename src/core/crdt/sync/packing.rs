//! Changes are [packed](crate::crdt::Delta::packed) only as they leave the machine, for the disk or for a
//! peer. They are unpacked as they enter it, because the lists of a packed value have no index.

use super::{AntiEntropy, Changes, Snapshot};
use crate::crdt::DotStore;
use crate::crdt::kernel::Part;
use crate::crdt::packing::Form;

impl<S: DotStore> Changes<S> {
    /// The form in which these changes are sent to a peer.
    pub(super) fn outgoing(self) -> Self {
        self.packed().unwrap_or(self)
    }

    /// A packed copy, or `None` if packing is not worth it because the changes are small or have no list.
    pub(super) fn packed(&self) -> Option<Self> {
        match self {
            Self::None => None,
            Self::Delta(delta) => delta.history.is_worth_packing::<S>().then(|| Self::Delta(delta.packed())),
            Self::Patch(patch) => {
                patch.rest.history.is_worth_packing::<S>().then(|| Self::Patch(patch.packed()))
            }
            Self::State(snapshot) => snapshot.packed().map(Self::State),
        }
    }

    pub(super) fn unpacked(mut self) -> Self {
        match &mut self {
            Self::Delta(delta) if delta.history.is_packed() => *delta = delta.unpacked(),
            Self::Patch(patch) => patch.rest.unpack(),
            Self::State(snapshot) => snapshot.state.unpack(),
            Self::None | Self::Delta(_) => {}
        }
        self
    }
}

impl<S: DotStore> Snapshot<S> {
    fn packed(&self) -> Option<Self> {
        let is_worth = self.state.history.is_worth_packing::<S>() && self.state.has(Part::Place);
        is_worth.then(|| Self { state: self.state.in_form(Form::Packed), prunings: self.prunings.clone() })
    }

    pub(super) fn for_disk(&self) -> Self {
        self.packed().unwrap_or_else(|| self.clone())
    }
}

impl<S: DotStore> AntiEntropy<S> {
    /// The log entry for `changes`. It is packed only if the state has lists, because packing makes a
    /// copy.
    pub(super) fn entry_for_disk(&self, changes: &Changes<S>) -> Changes<S> {
        self.has_lists.then(|| changes.packed()).flatten().unwrap_or_else(|| changes.clone())
    }
}
