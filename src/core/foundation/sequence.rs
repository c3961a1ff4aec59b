//! A persistent (copy-on-write) sequence, implemented as a B-tree. Each branch knows the number of items in
//! each subtree, and their total *weight*, which the user of the sequence defines.
//!
//! A clone shares all nodes, and a change copies only the shared nodes on its path. Items are addressed by
//! their *rank*, which is their position in the sequence. So in a sorted sequence, the items in any key range
//! can be counted in logarithmic time.
#![cfg_attr(not(feature = "sharding"), allow(dead_code, reason = "the keyspace uses a part"))]

use alloc::sync::Arc;
use alloc::vec::{self, Vec};
use core::ops::Range;
use core::{fmt, mem, slice};

/// The maximum number of items in a leaf, or of children in a branch. A node that reaches it is split.
const WIDTH: usize = 32;

/// Extracts the key by which an item is searched. Branches store copies of keys, so large or mutable data
/// should not be part of the key.
pub(crate) trait HasKey<K> {
    fn key(&self) -> &K;
}

impl<T> HasKey<T> for T {
    fn key(&self) -> &T {
        self
    }
}

impl<K, V> HasKey<K> for (K, V) {
    fn key(&self) -> &K {
        &self.0
    }
}

#[derive(Clone)]
pub(crate) struct Sequence<T, K = T> {
    root: Arc<Node<T, K>>,
    len: usize,
    weigh: fn(&T) -> u64,
}

#[derive(Clone, Debug)]
enum Node<T, K> {
    Leaf(Vec<T>),
    Branch(Vec<Child<T, K>>),
}

/// A non-empty subtree, with its first key, its number of items and their total weight.
#[derive(Clone, Debug)]
struct Child<T, K> {
    first: K,
    len: usize,
    weight: u64,
    node: Arc<Node<T, K>>,
}

/// How much an edit has changed the number of items in a subtree, and their total weight.
struct Growth {
    len: isize,
    weight: i64,
}

impl<T, K> Sequence<T, K> {
    /// An empty sequence that uses `weigh` to compute the weight of an item.
    pub(crate) fn weighing(weigh: fn(&T) -> u64) -> Self {
        Self { root: Arc::new(Node::Leaf(Vec::new())), len: 0, weigh }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, rank: usize) -> Option<&T> {
        self.rest_of_leaf(rank).first()
    }

    pub(crate) fn all(&self) -> Iter<'_, T, K> {
        self.iter(0..self.len)
    }

    pub(crate) fn iter(&self, ranks: Range<usize>) -> Iter<'_, T, K> {
        Iter { sequence: self, ranks, leaf: [].iter() }
    }

    fn rest_of_leaf(&self, mut rank: usize) -> &[T] {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(items) => return items.get(rank..).unwrap_or_default(),
                Node::Branch(children) => node = &children[locate(children, &mut rank)].node,
            }
        }
    }

    /// The weight of the items before `rank`.
    pub(crate) fn weight_before(&self, mut rank: usize) -> u64 {
        let mut node = &*self.root;
        let mut weight = 0;
        loop {
            match node {
                Node::Leaf(items) => return weight + items.iter().take(rank).map(self.weigh).sum::<u64>(),
                Node::Branch(children) => {
                    let at = locate(children, &mut rank);
                    weight += children[..at].iter().map(|child| child.weight).sum::<u64>();
                    node = &children[at].node;
                }
            }
        }
    }

    /// An iterator over the current items. Later changes to the sequence do not affect it.
    pub(crate) fn snapshot(&self) -> Snapshot<T, K> {
        Snapshot { leaf: vec::IntoIter::default(), stack: alloc::vec![Arc::clone(&self.root)] }
    }
}

impl<T: Clone + HasKey<K>, K: Clone> Sequence<T, K> {
    /// The rank of the first item whose key does not satisfy `is_before`. As with `partition_point`, all
    /// items that satisfy it must come first.
    pub(crate) fn rank(&self, is_before: impl Fn(&K) -> bool) -> usize {
        let (mut node, mut rank) = (&*self.root, 0);
        loop {
            match node {
                Node::Leaf(items) => return rank + count_before(items, |item| is_before(item.key())),
                Node::Branch(children) => {
                    let before = &children[..count_before(children, |child| is_before(&child.first))];
                    let Some((last, others)) = before.split_last() else { return rank };
                    rank += others.iter().map(|child| child.len).sum::<usize>();
                    node = &last.node;
                }
            }
        }
    }

    /// The caller must change neither the key nor the weight of the item.
    pub(crate) fn get_mut(&mut self, mut rank: usize) -> Option<&mut T> {
        let mut node = &mut self.root;
        loop {
            match Arc::make_mut(node) {
                Node::Leaf(items) => return items.get_mut(rank),
                Node::Branch(children) => {
                    let at = locate(children, &mut rank);
                    node = &mut children[at].node;
                }
            }
        }
    }

    /// `rank` must be at most the length.
    pub(crate) fn insert(&mut self, rank: usize, item: T) {
        let growth = Growth { len: 1, weight: (self.weigh)(&item).cast_signed() };
        self.edit(rank, |items, at| (items.insert(at, item), growth));
    }

    /// `rank` must be less than the length.
    pub(crate) fn replace(&mut self, rank: usize, item: T) -> T {
        let weigh = self.weigh;
        self.edit(rank, |items, at| {
            let weight = weigh(&item).cast_signed() - weigh(&items[at]).cast_signed();
            (mem::replace(&mut items[at], item), Growth { len: 0, weight })
        })
    }

    /// `rank` must be less than the length.
    pub(crate) fn remove(&mut self, rank: usize) -> T {
        let weigh = self.weigh;
        self.edit(rank, |items, at| {
            let growth = Growth { len: -1, weight: -weigh(&items[at]).cast_signed() };
            (items.remove(at), growth)
        })
    }

    fn edit<R>(&mut self, rank: usize, edit: impl FnOnce(&mut Vec<T>, usize) -> (R, Growth)) -> R {
        let root = Arc::make_mut(&mut self.root);
        let (result, growth) = root.edit(rank, self.weigh, edit);
        self.len = self.len.wrapping_add_signed(growth.len);
        if let Some(right) = root.split(self.weigh) {
            let left = Child::new(mem::replace(root, Node::Leaf(Vec::new())), self.weigh);
            *root = Node::Branch(alloc::vec![left, right]);
        }
        while let Node::Branch(children) = &*self.root
            && let [only] = &children[..]
        {
            self.root = Arc::clone(&only.node);
        }
        result
    }
}

/// Like `partition_point`, but uses a jump search: it scans every fourth item, and then the items within one
/// block.
///
/// Each key is a separate allocation, so a comparison often misses the CPU cache. A binary search has to wait
/// for each miss before it knows which key to load next. A scan knows the addresses in advance, so the
/// processor can load several keys in parallel.
fn count_before<T>(items: &[T], is_before: impl Fn(&T) -> bool) -> usize {
    const JUMP: usize = 4;
    let jumps = items.as_chunks::<JUMP>().0.iter().take_while(|block| is_before(&block[JUMP - 1])).count();
    let skipped = jumps * JUMP;
    skipped + items[skipped..].iter().take(JUMP - 1).take_while(|item| is_before(item)).count()
}

/// The position of the child that contains `rank`, or of the last child if `rank` is past the end. Makes
/// `rank` relative to that child.
fn locate<T, K>(children: &[Child<T, K>], rank: &mut usize) -> usize {
    let mut at = 0;
    while at + 1 < children.len() && *rank >= children[at].len {
        *rank -= children[at].len;
        at += 1;
    }
    at
}

impl<T: Clone + HasKey<K>, K: Clone> Node<T, K> {
    /// Applies `edit` to the leaf that contains `rank`. On the way back up, updates the counts, and splits or
    /// merges nodes as needed.
    fn edit<R>(
        &mut self,
        mut rank: usize,
        weigh: fn(&T) -> u64,
        edit: impl FnOnce(&mut Vec<T>, usize) -> (R, Growth),
    ) -> (R, Growth) {
        let children = match self {
            Self::Branch(children) => children,
            Self::Leaf(items) => return edit(items, rank),
        };
        let at = locate(children, &mut rank);
        let child = &mut children[at];
        let node = Arc::make_mut(&mut child.node);
        let (result, growth) = node.edit(rank, weigh, edit);
        child.len = child.len.wrapping_add_signed(growth.len);
        child.weight = child.weight.wrapping_add_signed(growth.weight);
        if child.len == 0 {
            children.remove(at);
            return (result, growth);
        }
        if rank == 0 {
            child.first = node.first().clone();
        }
        if let Some(right) = node.split(weigh) {
            child.len -= right.len;
            child.weight -= right.weight;
            children.insert(at + 1, right);
        } else if growth.len < 0 {
            merge_if_small(children, at);
            merge_if_small(children, at.saturating_sub(1));
        }
        (result, growth)
    }

    fn width(&self) -> usize {
        match self {
            Self::Leaf(items) => items.len(),
            Self::Branch(children) => children.len(),
        }
    }

    fn first(&self) -> &K {
        match self {
            Self::Leaf(items) => items[0].key(),
            Self::Branch(children) => &children[0].first,
        }
    }

    /// Splits a full node, and returns its right half.
    fn split(&mut self, weigh: fn(&T) -> u64) -> Option<Child<T, K>> {
        fn right_half<T>(items: &mut Vec<T>) -> Vec<T> {
            let right = items.split_off(WIDTH / 2);
            // Free the spare capacity. If keys are inserted in ascending order, the left half never uses it
            // again.
            items.shrink_to_fit();
            right
        }
        (self.width() >= WIDTH).then(|| match self {
            Self::Leaf(items) => Child::new(Self::Leaf(right_half(items)), weigh),
            Self::Branch(children) => Child::new(Self::Branch(right_half(children)), weigh),
        })
    }
}

/// Merges the child `at` with the next one, if they fill at most half of a node.
fn merge_if_small<T: Clone + HasKey<K>, K: Clone>(children: &mut Vec<Child<T, K>>, at: usize) {
    let [left, right, ..] = &children[at..] else { return };
    if left.node.width() + right.node.width() > WIDTH / 2 {
        return;
    }
    let right = children.remove(at + 1);
    children[at].len += right.len;
    children[at].weight += right.weight;
    match (Arc::make_mut(&mut children[at].node), Arc::unwrap_or_clone(right.node)) {
        (Node::Leaf(items), Node::Leaf(more)) => items.extend(more),
        (Node::Branch(children), Node::Branch(more)) => children.extend(more),
        // Unreachable: all leaves are at the same depth, so siblings are both leaves or both branches.
        _ => {}
    }
}

impl<T: Clone + HasKey<K>, K: Clone> Child<T, K> {
    fn new(node: Node<T, K>, weigh: fn(&T) -> u64) -> Self {
        let len = match &node {
            Node::Leaf(items) => items.len(),
            Node::Branch(children) => children.iter().map(|child| child.len).sum(),
        };
        let weight = match &node {
            Node::Leaf(items) => items.iter().map(weigh).sum(),
            Node::Branch(children) => children.iter().map(|child| child.weight).sum(),
        };
        Self { first: node.first().clone(), len, weight, node: Arc::new(node) }
    }
}

pub(crate) struct Iter<'a, T, K> {
    sequence: &'a Sequence<T, K>,
    ranks: Range<usize>,
    leaf: slice::Iter<'a, T>,
}

impl<'a, T, K> Iterator for Iter<'a, T, K> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        let rank = self.ranks.next()?;
        if self.leaf.len() == 0 {
            self.leaf = self.sequence.rest_of_leaf(rank).iter();
        }
        self.leaf.next()
    }
}

/// Iterates over the items that a sequence had when `snapshot` was called. It drops its reference to each
/// node that it has finished.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot<T, K> {
    leaf: vec::IntoIter<T>,
    /// The subtrees that are still to be visited. The next one is at the end.
    stack: Vec<Arc<Node<T, K>>>,
}

impl<T: Clone, K: Clone> Iterator for Snapshot<T, K> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        loop {
            if let Some(item) = self.leaf.next() {
                return Some(item);
            }
            match Arc::unwrap_or_clone(self.stack.pop()?) {
                Node::Leaf(items) => self.leaf = items.into_iter(),
                Node::Branch(children) => {
                    self.stack.extend(children.into_iter().rev().map(|child| child.node));
                }
            }
        }
    }
}

impl<T, K> Default for Sequence<T, K> {
    fn default() -> Self {
        Self::weighing(|_| 0)
    }
}

impl<T: fmt::Debug, K> fmt::Debug for Sequence<T, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all()).finish()
    }
}
