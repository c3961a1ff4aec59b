//! Renaming of nodes, for symmetry reduction: a model checker treats states that differ only by the names of
//! interchangeable nodes as one.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::convert::Infallible;
use core::mem::take;
use core::time::Duration;

use smallvec::SmallVec;

use super::{CellId, ClusterId, GroupId, LogId, NodeId, RequestId, no_nodes_inside};
use crate::machine::{Never, Release};
use crate::time::Time;

/// Implements [`Permute`](trait@Permute) by renaming the nodes in every field of a struct or an enum.
///
/// - `#[permute(skip)]` leaves a field as it is. Its type needs no `Permute`.
/// - Every type parameter that a visited field mentions gets the bounds `Permute` and `Clone`: values that others share
///   are copied before they are renamed.
///
/// ```
/// use quorate::id::{NodeId, Permutation, Permute};
///
/// #[derive(Debug, PartialEq, Permute)]
/// struct Candidate {
///     me: NodeId,
///     votes: Vec<(NodeId, bool)>,
///     #[permute(skip)]
///     motto: &'static str,
/// }
///
/// let mut candidate = Candidate { me: NodeId(0), votes: vec![(NodeId(1), true)], motto: "onwards" };
/// candidate.permute(&Permutation::new(&[1, 0]));
/// assert_eq!(candidate, Candidate { me: NodeId(1), votes: vec![(NodeId(0), true)], motto: "onwards" });
/// ```
///
/// A field `Box<Yours>` uses your implementation for that box if you have one, and otherwise that of `Yours`. A box inside another type,
/// such as `Option<Box<Yours>>`, or one with generic parameters always needs this:
///
/// ```
/// # use quorate::id::{NodeId, Permutation, Permute};
/// # #[derive(Permute)]
/// # struct Yours(NodeId);
/// impl Permute for Box<Yours> {
///     fn permute(&mut self, by: &Permutation<'_>) {
///         Yours::permute(self, by);
///     }
/// }
/// ```
///
/// For a box of a type parameter, add `where Box<T>: Permute` to your type.
///
/// Implement the trait by hand if renaming must do more. For example, a `Vec` that is sorted by node must be sorted
/// again, and the items of an array that is indexed by node must change their places.
pub use quorate_derive::Permute;

/// A permutation of the nodes `0..len`; all other ids stay unchanged.
///
/// Symmetry reduction: a model checker treats states that differ only by the names of interchangeable nodes as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permutation<'a> {
    to: &'a [u8],
}

impl<'a> Permutation<'a> {
    /// Creates the permutation that renames node `i` to `to[i]`.
    ///
    /// `to` must contain each of `0..to.len()` once. With anything else nothing panics, but the renamed states are
    /// meaningless.
    #[must_use]
    pub const fn new(to: &'a [u8]) -> Self {
        Self { to }
    }

    /// The new name of `node`.
    #[inline]
    #[must_use]
    pub fn apply(&self, node: NodeId) -> NodeId {
        let slot = usize::try_from(node.0).ok();
        match slot.and_then(|slot| self.to.get(slot)) {
            Some(&to) => NodeId(u64::from(to)),
            None => node,
        }
    }
}

/// State, messages or records whose node ids can be renamed. Usually [derived](derive@Permute).
///
/// `a.permute(p)` must give exactly the value that would exist if the nodes had had their new names from the start.
/// Symmetry reduction relies on it.
pub trait Permute {
    /// Renames every node id in `self`.
    fn permute(&mut self, by: &Permutation<'_>);
}

impl Permute for NodeId {
    #[inline]
    fn permute(&mut self, by: &Permutation<'_>) {
        *self = by.apply(*self);
    }
}

no_nodes_inside!((), bool, char, u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);
no_nodes_inside!(str, Arc<str>, Box<str>, String, Duration, Infallible);
no_nodes_inside!(CellId, ClusterId, GroupId, LogId, RequestId, Time, Never, Release);

impl<T: Permute> Permute for Option<T> {
    fn permute(&mut self, by: &Permutation<'_>) {
        if let Some(inner) = self {
            inner.permute(by);
        }
    }
}

impl<T: Permute, E: Permute> Permute for Result<T, E> {
    fn permute(&mut self, by: &Permutation<'_>) {
        match self {
            Ok(value) => value.permute(by),
            Err(error) => error.permute(by),
        }
    }
}

impl<A: Permute, B: Permute> Permute for (A, B) {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.0.permute(by);
        self.1.permute(by);
    }
}

impl<A: Permute, B: Permute, C: Permute> Permute for (A, B, C) {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.0.permute(by);
        self.1.permute(by);
        self.2.permute(by);
    }
}

impl<T: Permute> Permute for [T] {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.iter_mut().for_each(|item| item.permute(by));
    }
}

impl<T: Permute, const N: usize> Permute for [T; N] {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.as_mut_slice().permute(by);
    }
}

// Other crates may implement `Permute` for a `Box` of their own type. A blanket implementation for `Box<T>`
// would conflict with theirs, so we only cover specific boxes.
impl<T: Permute> Permute for Box<[T]> {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.as_mut().permute(by);
    }
}

impl Permute for Box<NodeId> {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.as_mut().permute(by);
    }
}

/// A shared value is copied first, so its other owners retain the old names.
impl<T: Permute + Clone> Permute for Arc<T> {
    fn permute(&mut self, by: &Permutation<'_>) {
        Self::make_mut(self).permute(by);
    }
}

impl<T: Permute + Clone> Permute for Arc<[T]> {
    fn permute(&mut self, by: &Permutation<'_>) {
        Self::make_mut(self).permute(by);
    }
}

impl<T: Permute> Permute for Vec<T> {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.iter_mut().for_each(|item| item.permute(by));
    }
}

impl<T: Permute> Permute for VecDeque<T> {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.iter_mut().for_each(|item| item.permute(by));
    }
}

impl<T: Permute, const N: usize> Permute for SmallVec<T, N> {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.iter_mut().for_each(|item| item.permute(by));
    }
}

impl<T: Permute + Ord> Permute for BTreeSet<T> {
    fn permute(&mut self, by: &Permutation<'_>) {
        let renamed = take(self).into_iter().map(|mut item| {
            item.permute(by);
            item
        });
        self.extend(renamed);
    }
}

impl<K: Permute + Ord, V: Permute> Permute for BTreeMap<K, V> {
    fn permute(&mut self, by: &Permutation<'_>) {
        let renamed = take(self).into_iter().map(|mut entry| {
            entry.permute(by);
            entry
        });
        self.extend(renamed);
    }
}
