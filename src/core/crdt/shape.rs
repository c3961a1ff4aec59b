//! The check that a program reads the values of a CRDT as they were written.
//!
//! Values are stored by position and without names. After a change from `GCounter` to `PnCounter`, or a new
//! variant in the middle of an enum, the old bytes still decode, but to other values. So saved states, and
//! the records and messages of anti-entropy, carry the *shape* of their values. A reader computes the shape of
//! what it has decoded, and compares the two.
//!
//! A shape is a tree. Each node has a hash of a part of the type that is the same in every value: the names
//! and the order of struct fields, the kinds of numbers, and so on. That part ends where values can differ.
//! There, the node has a child for the elements of a sequence, for the content of an `Option`, for each
//! variant of an enum, and for each field of a `Document`. A child exists only if some value reaches it.
//!
//! **Two shapes fit if the nodes that both have are equal.** A value that is misread takes the same path
//! through both trees, up to a node at which the types differ, so both have that node. An appended variant and
//! an added or deleted field only add or remove children. A checksum over the values, as `Encoding::Checked`
//! has, would not allow that, because a reader cannot compute it while some values are unknown to it. And a
//! shape does not grow with the number of values.

#[cfg(feature = "serde")]
mod walk;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::{Deref, DerefMut};

use super::DotStore;
use super::kernel::{History, Part};
#[cfg(feature = "derive")]
pub(super) use walk::{DOCUMENT, Misfit};
#[cfg(feature = "serde")]
pub(super) use walk::{is_walk, misfit};

/// Stands for any hash. A hand-written `Serialize` can give the values of one type different forms.
const VARIES: Hash = [0; 4];

/// Fits no hash. Two programs have written a field with different types, so each would misread some values.
const CONFLICT: Hash = [0xff; 4];

type Hash = [u8; 4];

/// Every state and every check contains a shape, which is nearly always empty. The tree is boxed, because each
/// message of anti-entropy is as large as a state, and is moved several times.
#[derive(Clone, Default)]
pub(super) struct Shape(Option<Box<ShapeTree>>);

#[derive(Clone, Default)]
pub(super) struct ShapeTree {
    /// Each node follows its parent.
    nodes: Vec<Node>,
    /// The index of each node in `nodes`, by its parent and its label.
    children: BTreeMap<(usize, u32), usize>,
}

#[derive(Clone, Copy)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Node {
    /// The index of the parent, plus 1. The root has 0.
    parent: usize,
    /// Distinguishes the children of one parent.
    label: u32,
    hash: Hash,
    /// The innermost field of a `Document` that leads here, for errors. Empty in a shape that was decoded.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only decoding compares shapes"))]
    field: Name,
}

#[derive(Clone, Copy, Default)]
#[cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only decoding compares shapes"))]
struct Name(&'static str);

/// Accompanies the history of a store that is serialised with its shape.
#[derive(Clone)]
#[cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only decoding compares shapes"))]
pub(super) enum Check {
    /// The store is yet to be serialised. Its shape will be added to this one, which covers the parts of the
    /// store that we cannot read.
    Pending(Shape),
    /// The store was decoded, and came with the shape `written`.
    Read { written: Shape, fit: Fit },
    /// The store came with a shape, but this `field` of a `Document` did not decode. So the store and the
    /// history are left empty. `bytes` has both in postcard, because a decoder compares its input with the
    /// encoding of the result.
    #[cfg_attr(not(feature = "derive"), allow(dead_code, reason = "only a `Document` has fields"))]
    Undecodable { field: &'static str, bytes: Vec<u8> },
}

/// How the shape of a decoded store compares with the one that was written.
#[derive(Clone, Copy)]
#[cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only decoding compares shapes"))]
pub(super) enum Fit {
    Whole,
    /// The shapes fit, but the writer's has more nodes: we cannot read some fields or values.
    Partial,
    /// We have misread a value in this field of a `Document`, or outside any if the name is empty.
    Misread(&'static str),
}

impl Deref for Shape {
    type Target = ShapeTree;

    #[inline]
    fn deref(&self) -> &ShapeTree {
        const EMPTY: &ShapeTree = &ShapeTree { nodes: Vec::new(), children: BTreeMap::new() };
        self.0.as_deref().unwrap_or(EMPTY)
    }
}

impl DerefMut for Shape {
    #[inline]
    fn deref_mut(&mut self) -> &mut ShapeTree {
        self.0.get_or_insert_default()
    }
}

impl Shape {
    /// The index of a node, which is added as given if it is missing.
    fn index_of(&mut self, node: Node) -> usize {
        let ShapeTree { nodes, children } = &mut **self;
        *children.entry((node.parent, node.label)).or_insert_with(|| {
            nodes.push(node);
            nodes.len() - 1
        })
    }

    /// Adds the shape that another program has recorded for values that we cannot read. We keep its values beside
    /// those that we have, so neither hash may replace the other.
    pub(super) fn absorb(&mut self, other: &Self) {
        self.add_nodes(other, |ours, theirs| match (ours, theirs) {
            _ if ours == theirs => ours,
            (VARIES, _) | (_, VARIES) => VARIES,
            _ => CONFLICT,
        });
    }

    /// `resolve` gets our hash and that of `other`, and returns the one to keep.
    fn add_nodes(&mut self, other: &Self, resolve: impl Fn(Hash, Hash) -> Hash) {
        // For each `parent` in `other`, the same one here.
        let mut parents = Vec::new();
        for node in &other.nodes {
            let parent = node.parent.checked_sub(1).map_or(0, |index| parents[index]);
            let index = self.index_of(Node { parent, ..*node });
            self.nodes[index].hash = resolve(self.nodes[index].hash, node.hash);
            parents.push(index + 1);
        }
    }
}

#[cfg(feature = "serde")]
impl Shape {
    /// Compares the shape of a decoded store with the one that came with it.
    pub(super) fn fit(&self, written: &Self) -> Fit {
        // For each `parent` here, the same one in `written`, if it has that node.
        let mut parents: Vec<Option<usize>> = Vec::new();
        for node in &self.nodes {
            let parent = node.parent.checked_sub(1).map_or(Some(0), |index| parents[index]);
            let index = parent.and_then(|parent| written.children.get(&(parent, node.label)).copied());
            if index.is_some_and(|index| ![node.hash, VARIES].contains(&written.nodes[index].hash)) {
                return Fit::Misread(node.field.0);
            }
            parents.push(index.map(|index| index + 1));
        }
        if parents.iter().flatten().count() == written.nodes.len() { Fit::Whole } else { Fit::Partial }
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Shape {
    fn serialize<Sink: serde::Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        self.nodes.serialize(sink)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Shape {
    fn deserialize<Source: serde::Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        let mut shape = Self::default();
        for (index, node) in Vec::<Node>::deserialize(source)?.into_iter().enumerate() {
            if node.parent > index || shape.index_of(node) != index {
                return Err(serde::de::Error::custom("the shape of a state is not a tree"));
            }
        }
        Ok(shape)
    }
}

impl History {
    /// Makes binary formats serialise the shape of `store` with this history. `foreign` is the shape that
    /// other programs have recorded for what we cannot read.
    pub(super) fn add_check<S: DotStore>(&mut self, store: &S, foreign: &Shape) {
        self.check.0 = Some(Box::new(Check::Pending(self.needed(store, foreign))));
    }

    /// `foreign`, if `store` has fields or values that we cannot read. Without it, a later program could reuse
    /// the name of a deleted field, and misread the old values. Otherwise an empty shape, to save the bytes.
    pub(super) fn needed<S: DotStore>(&self, store: &S, foreign: &Shape) -> Shape {
        let is_needed = !foreign.nodes.is_empty() && self.finds(Part::Foreign, store);
        if is_needed { foreign.clone() } else { Shape::default() }
    }

    /// Removes the check, if there is one. Returns the shape to keep for what we cannot read, or the name of a
    /// field that we have misread.
    pub(super) fn take_check(&mut self) -> Result<Shape, &'static str> {
        self.check.0.take().map_or_else(|| Ok(Shape::default()), |check| check.into_foreign())
    }
}

impl Check {
    /// As [`History::take_check`].
    pub(super) fn into_foreign(self) -> Result<Shape, &'static str> {
        match self {
            Self::Pending(foreign) | Self::Read { written: foreign, fit: Fit::Partial } => Ok(foreign),
            Self::Read { fit: Fit::Whole, .. } => Ok(Shape::default()),
            Self::Read { fit: Fit::Misread(field), .. } | Self::Undecodable { field, .. } => Err(field),
        }
    }
}
