//! Generates states and deltas from arbitrary bytes, for fuzzing. Every generated value is one that can
//! really occur, because we produce it by simulating replicas step by step.

use alloc::vec::Vec;

use arbitrary::{Arbitrary, Result, Unstructured};

use super::sync::{Cell, Changes, Message, Snapshot};
use super::{Crdt, Delta, DotStore, ItemId, ListOp, Patch, Replacement, Replica};
use crate::clock::{Actor, Dot, Epoch};
use crate::id::NodeId;

/// The limit on the number of changes and joins in one simulation.
const MAX_STEPS: usize = 16;

/// Lets three replicas make changes, and exchange some of them. Returns the state of one, and all deltas.
fn replicate<'a, S: DotStore<Op: Arbitrary<'a>>>(
    u: &mut Unstructured<'a>,
) -> Result<(Crdt<S>, Vec<Delta<S>>)> {
    let mut replicas = [1, 2, 3].map(|node| (Replica::new(NodeId(node), Epoch(node)), Crdt::<S>::default()));
    let mut deltas = Vec::new();
    for _ in 0..u.int_in_range(0..=MAX_STEPS)? {
        let at = u.choose_index(replicas.len())?;
        let Some((replica, state)) = replicas.get_mut(at) else { continue };
        if !deltas.is_empty() && u.arbitrary()? {
            state.join(u.choose(&deltas)?);
        } else {
            replica.set_wall_time(u.arbitrary::<u16>()?.into());
            deltas.extend(state.apply(replica, u.arbitrary()?));
        }
    }
    let [(_, state), ..] = replicas;
    Ok((state, deltas))
}

impl<'a, S: DotStore<Op: Arbitrary<'a>>> Arbitrary<'a> for Crdt<S> {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        Ok(replicate(u)?.0)
    }
}

/// Names only the first items of the replicas in `replicate`, so that most operations have an effect.
impl<'a, T: Arbitrary<'a>> Arbitrary<'a> for ListOp<T> {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        let mut id = || {
            let node = u.int_in_range(1..=3)?;
            let actor = Actor { node: NodeId(node), epoch: Epoch(node) };
            Ok(ItemId(Dot { actor, seq: 2 * u.int_in_range(1..=3)? }))
        };
        let (item, neighbour) = (id()?, id()?);
        Ok(match u.int_in_range(0..=9)? {
            0..=2 => Self::Push(u.arbitrary()?),
            3 => Self::PushFront(u.arbitrary()?),
            4 => Self::InsertBefore(neighbour, u.arbitrary()?),
            5 => Self::InsertAfter(neighbour, u.arbitrary()?),
            6 => Self::RemoveItem(item),
            7 => Self::MoveBefore { item, neighbour },
            8 => Self::MoveAfter { item, neighbour },
            _ => {
                let removed = [item.0, neighbour.0].into_iter().collect();
                Self::Replace(Replacement { next: Some(item), removed, values: u.arbitrary()? })
            }
        })
    }
}

/// Generates a delta by joining a random subset of the simulated deltas.
impl<'a, S: DotStore<Op: Arbitrary<'a>>> Arbitrary<'a> for Delta<S> {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        let mut group = Self::default();
        for delta in replicate::<S>(u)?.1 {
            if u.arbitrary()? {
                group.join(&delta);
            }
        }
        Ok(group)
    }
}

/// Generates the patch from a simulated state to a replica that has a random subset of the deltas.
impl<'a, S: DotStore<Op: Arbitrary<'a>>> Arbitrary<'a> for Patch<S> {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        let (state, deltas) = replicate::<S>(u)?;
        let mut base = Crdt::<S>::default();
        for delta in &deltas {
            if u.arbitrary()? {
                base.join(delta);
            }
        }
        Ok(state.patch(base.seen()))
    }
}

impl<'a, S: DotStore<Op: Arbitrary<'a>>> Arbitrary<'a> for Snapshot<S> {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        Ok(Self { state: u.arbitrary()?, prunings: u.arbitrary()? })
    }
}

impl<'a, S: DotStore<Op: Arbitrary<'a>>> Arbitrary<'a> for Changes<S> {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        Ok(match u.int_in_range(0..=5)? {
            0 => Self::None,
            1 | 2 => Self::Delta(u.arbitrary()?),
            5 => Self::State(u.arbitrary()?),
            _ => Self::Patch(u.arbitrary()?),
        })
    }
}

impl<'a, S: DotStore<Op: Arbitrary<'a>>> Arbitrary<'a> for Message<S> {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        if u.ratio(1, 16)? {
            return Ok(match u.int_in_range(0..=8)? {
                0 => Self::Written { upto: u.arbitrary()? },
                1 => Self::Transfer(u.arbitrary()?),
                2 => Self::AskCollector,
                4 => Self::AskBridges,
                5 => Self::Bridges,
                6 => Self::Short(u.arbitrary()?),
                7 => Self::AskDigest,
                8 => Self::State {
                    digest: u.arbitrary()?,
                    purpose: u.arbitrary()?,
                    snapshot: u.arbitrary()?,
                    ends: u.arbitrary()?,
                },
                _ => Self::Collector { digest: u.arbitrary()? },
            });
        }
        Ok(Self::Exchange { digest: u.arbitrary()?, purpose: u.arbitrary()?, changes: u.arbitrary()? })
    }
}

impl<'a, S: DotStore<Op: Arbitrary<'a>>> Arbitrary<'a> for Cell<S> {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        Ok(if u.ratio(1, 4)? {
            Self::Identity { owner: u.arbitrary()?, epoch: u.arbitrary()? }
        } else if u.ratio(1, 8)? {
            match u.int_in_range(0..=3)? {
                3 => Self::Lost { number: u.arbitrary()?, state: u.arbitrary()? },
                0 => Self::Members(u.arbitrary()?),
                1 => Self::Deferred(u.arbitrary()?, u.arbitrary()?),
                _ => Self::Ends(u.arbitrary()?),
            }
        } else {
            Self::State(u.arbitrary()?)
        })
    }
}
