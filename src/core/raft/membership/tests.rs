//! Tests quorums and membership changes exhaustively, for clusters of four nodes.

use alloc::vec::Vec;

use super::*;

const MEMBERS: u64 = 4;
const STATUSES: [Status; 5] =
    [Status::Voter, Status::Learner, Status::Joining, Status::Demoting, Status::Leaving];

fn member(node: u64, status: Status) -> MemberInfo {
    MemberInfo { node: NodeId(node), store: StoreId(node), address: Run::EMPTY, status }
}

/// All valid memberships of four nodes.
fn all() -> impl Iterator<Item = Membership> {
    (0..STATUSES.len().pow(4)).filter_map(|code| {
        let status =
            |node: u64| STATUSES[code / STATUSES.len().pow(u32::try_from(node).unwrap()) % STATUSES.len()];
        Membership::try_from((0..MEMBERS).map(|node| member(node, status(node))).collect::<Vec<_>>()).ok()
    })
}

/// All sets of the four slots.
fn sets() -> impl Iterator<Item = SlotSet> {
    (0..1 << MEMBERS).map(|bits: usize| {
        let mut set = SlotSet::EMPTY;
        (0..4).filter(|slot| bits & (1 << slot) != 0).for_each(|slot| set.insert(slot));
        set
    })
}

#[test]
fn the_highest_index_of_a_quorum_is_that_of_a_search() {
    for membership in all() {
        for code in 0..3_u64.pow(4) {
            let reached = |slot: usize| Index(code / 3_u64.pow(u32::try_from(slot).unwrap()) % 3);
            let holds = |index: &u64| {
                let mut set = SlotSet::EMPTY;
                (0..4).filter(|slot| reached(*slot).0 >= *index).for_each(|slot| set.insert(slot));
                membership.is_quorum(set)
            };
            let expected = (0..3).rev().find(holds).map_or(Index(0), Index);
            for floor in (0..3).map(Index) {
                let found = membership.reached_by_quorum(floor, reached);
                assert_eq!(found, expected.max(floor), "{membership:?} {code}");
            }
        }
    }
}

/// Consecutive memberships must not have disjoint quorums. Otherwise two leaders could be elected in one
/// term, or a committed entry could be lost.
#[test]
fn quorums_of_successive_memberships_share_a_member() {
    let settled = |membership: &Membership| !membership.is_joint();
    let meet = |before: &Membership, after: &Membership| {
        let slots_after = |set: SlotSet| {
            let mut nodes: Vec<NodeId> = set.iter().map(|slot| after.members()[slot].node).collect();
            nodes.sort_unstable();
            nodes
        };
        for a in sets().filter(|set| before.is_quorum(*set)) {
            for b in sets().filter(|set| after.is_quorum(*set)) {
                let b = slots_after(b);
                assert!(
                    a.iter().any(|slot| b.contains(&before.members()[slot].node)),
                    "{before:?} then {after:?}"
                );
            }
        }
    };
    for before in all().filter(settled) {
        for code in 0..3_usize.pow(4) {
            let change = |node: u64| match code / 3_usize.pow(u32::try_from(node).unwrap()) % 3 {
                0 => None,
                1 => Some(MemberChange::Remove { node: NodeId(node) }),
                _ => Some(MemberChange::Demote { node: NodeId(node) }),
            };
            let changes: Vec<_> = (0..MEMBERS).filter_map(change).collect();
            let Ok(joint) = before.changed(&changes, SlotSet::EMPTY) else { continue };
            meet(&before, &joint);
            meet(&joint, &joint.after_joint());
        }
        let promote =
            |node: u64| MemberChange::Promote { node: NodeId(node), replaces: Some(NodeId((node + 1) % 4)) };
        for node in 0..MEMBERS {
            let Ok(waiting) = before.changed(&[promote(node)], SlotSet::EMPTY) else { continue };
            let joint = waiting.promoted(SlotSet::of(usize::try_from(node).unwrap())).unwrap();
            assert!(joint.is_joint());
            meet(&waiting, &joint);
            meet(&joint, &joint.after_joint());
        }
    }
}
