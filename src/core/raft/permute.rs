//! Renaming of nodes, for symmetry reduction in the model checker: see [`Permute`].

use alloc::sync::Arc;

use super::membership::Memberships;
use super::{
    BatchId, Fate, Handover, Index, Membership, MembershipError, Outcome, Payload, Position, Raft, Rejection,
    Role, SnapshotInfo, Status, StoreId, Stores, Term, Timer,
};
use crate::id::{Permutation, Permute, no_nodes_inside};
use crate::quorum::SlotSet;

no_nodes_inside!(
    BatchId,
    Fate,
    Index,
    MembershipError,
    Outcome,
    Position,
    Rejection,
    SnapshotInfo,
    StoreId,
    Term,
    Timer
);

/// The permutation must only swap founding voters with each other, because the lists of all founding voters
/// are left unchanged.
///
/// With [`pre_vote`](super::Config::pre_vote), the node with the lower id wins a tie, so node ids affect
/// behaviour. A search by `quorate-check` notices that, and then runs without symmetry reduction.
impl<C: Payload + Permute> Permute for Raft<C> {
    fn permute(&mut self, by: &Permutation<'_>) {
        let before = Arc::clone(self.membership());
        self.log.permute(by);
        let after = Arc::clone(self.membership());
        let renamed = |slot: usize| {
            let node = before.members().get(slot).map(|member| by.apply(member.node));
            node.and_then(|node| after.slot_of(node)).unwrap_or(slot)
        };
        let rename_all = |set: &mut SlotSet| {
            let mut to = SlotSet::EMPTY;
            set.iter().for_each(|slot| to.insert(renamed(slot)));
            *set = to;
        };
        self.gathered.commands.permute(by);
        if let Some(waiting) = &mut self.barrier.waiting {
            waiting.changes.permute(by);
        }
        self.reads.permute(by);
        if let Handover::Active { to, .. } = &mut self.handover {
            to.permute(by);
        }
        self.me.permute(by);
        self.vote.permute(by);
        self.lineage.permute(by);
        if let Some(stores) = &mut self.stores
            && !stores.is_symmetric()
        {
            let mut renamed = Stores::clone(stores);
            renamed.permute(by);
            *stores = Arc::new(renamed.into());
        }
        match &mut self.role {
            Role::Registering { recorded_by, refused_by } => {
                rename_all(recorded_by);
                rename_all(refused_by);
            }
            Role::Follower { leader } => leader.permute(by),
            Role::PreCandidate { votes } | Role::Candidate { votes } => rename_all(votes),
            Role::Leader(leader) => leader.permute(renamed),
        }
    }
}

impl Permute for Memberships {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.all_mut().for_each(|members| members.permute(by));
    }
}

impl Permute for Arc<Membership> {
    fn permute(&mut self, by: &Permutation<'_>) {
        let mut members = self.members().to_vec();
        for member in &mut members {
            member.node.permute(by);
            if let Status::Promoting { replaces } = &mut member.status {
                replaces.permute(by);
            }
        }
        members.sort_unstable();
        if *members != *self.members()
            && let Ok(renamed) = Membership::try_from(members)
        {
            *self = Self::new(renamed);
        }
    }
}

impl Permute for Stores {
    fn permute(&mut self, by: &Permutation<'_>) {
        if !self.is_symmetric() {
            self.ids = self.ids.iter().map(|(node, store)| (by.apply(*node), *store)).collect();
        }
    }
}

impl Stores {
    /// Whether renaming nodes would leave this value unchanged. That is so in test clusters, where every
    /// voter is registered with the default store id.
    fn is_symmetric(&self) -> bool {
        self.registered && self.ids.values().all(|id| *id == StoreId::default())
    }
}
