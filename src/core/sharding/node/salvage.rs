//! Who owns each key if the map is lost. The surviving replicas are of different ages, so several may claim a key.
//!
//! Suppose that A has given a key to B, directly or not, and an old replica of A still claims it. The key left A in the last move
//! that this replica has seen, or in a later one. B has seen that move, or a later one. So the higher move wins. If both have seen the
//! same move last, the replica of A is still its source.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;

use crate::id::GroupId;
use crate::raft::Position;
use crate::sharding::member::Role;
use crate::sharding::ranges::Ranges;
use crate::sharding::{Group, KeyRange, Keyed, MoveId, Obstacle};

/// The newest replica of each group. `P` is the place where it was found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Claims<P>(BTreeMap<GroupId, Claim<P>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Claim<P> {
    place: P,
    last: Position,
    last_move: MoveId,
    is_source: bool,
    owned: Vec<KeyRange>,
    /// A whole copy whose move may have been undone. It counts only if no replica owns its keys.
    imported: Option<KeyRange>,
}

impl<P: Clone> Claims<P> {
    /// Adds a replica that has applied its log up to `last`. The error is why its shards could never be restored.
    pub fn add<S: Keyed>(
        &mut self,
        place: P,
        group: GroupId,
        last: Position,
        state: &Group<S>,
    ) -> Result<(), Obstacle> {
        let head = &state.member.head;
        if self.0.get(&group).is_none_or(|known| known.last < last) {
            let claim = Claim {
                place,
                last,
                last_move: head.last_move,
                is_source: matches!(head.role, Role::Source(_)),
                owned: state.owned().cloned().collect(),
                imported: state.member.whole_import().cloned(),
            };
            self.0.insert(group, claim);
        }
        head.obstacle.map_or(Ok(()), Err)
    }

    /// For each group that wins any keys: the place of its replica, and those keys.
    pub fn settle(&self) -> BTreeMap<GroupId, (P, Vec<KeyRange>)> {
        let mut claims: Vec<_> = self.0.iter().collect();
        claims.sort_by_key(|(_, claim)| (Reverse(claim.last_move), claim.is_source));
        let owned = claims.iter().flat_map(|it| it.1.owned.iter().map(move |range| (it, range)));
        let imported = claims.iter().filter_map(|it| Some((it, it.1.imported.as_ref()?)));
        let mut taken = Ranges::default();
        let mut won = BTreeMap::new();
        for ((group, claim), range) in owned.chain(imported) {
            for gap in taken.gaps_in(range) {
                taken.add(gap.clone());
                won.entry(**group).or_insert_with(|| (claim.place.clone(), Vec::new())).1.push(gap);
            }
        }
        won
    }
}
