//! How several machines share one store. It holds the main machine's records, the catalog, the receipts, and
//! cells and a journal for each local resource.
//!
//! The main machine's records are encoded exactly as if it ran alone. So the store of a plain coordinator or
//! participant can be opened without a migration.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::marker::PhantomData;

use serde::de::value::{EnumAccessDeserializer, U32Deserializer};
use serde::de::{DeserializeSeed, EnumAccess, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::shape::Shape;
use crate::commit::participant;
use crate::config::ConfigError;
use crate::durable::{DurableState, Record, RecoverError};
use crate::id::{CellId, LogId, NodeId, no_nodes_inside};

/// The cell of the [`Catalog`].
pub(super) const CATALOG: CellId = CellId(15);
/// The cell of the [`Shape`] of a served resource.
const MAIN_SHAPE: CellId = CellId(14);
/// The journal of the [receipts](super::Receipt).
pub(super) const RECEIPTS: LogId = LogId(15);
/// The most local resources that a store can ever have. Slots are never reused.
pub(super) const SLOTS_MAX: u8 = 60;
/// The serde variant index that marks [`Stored::Adapter`]. It must not collide with a variant of the main
/// machine's own enums, which stay far below it.
const ADAPTER_VARIANT: u32 = 127;

/// Identifies a machine within a store, and determines which cells and log it uses. The main machine has slot
/// 0, and local resources have the slots from 1 to `SLOTS_MAX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Slot(pub u8);

no_nodes_inside!(Slot, Catalog, Shape);

impl Slot {
    pub const MAIN: Self = Self(0);

    /// The node id of a local resource's participant, counted down from `u64::MAX`. It has a meaning only
    /// inside this host.
    pub fn node(self) -> NodeId {
        NodeId(u64::MAX - u64::from(self.0))
    }

    /// The slot of `node`, if that is the id of a local resource.
    pub fn of(node: NodeId) -> Option<Self> {
        u8::try_from(u64::MAX - node.0).ok().filter(|slot| (1..=SLOTS_MAX).contains(slot)).map(Self)
    }

    /// Maps a cell id of this slot's machine to the id in the shared store. The main machine keeps its ids,
    /// and each local resource gets a block of four, starting at 16.
    fn cell(self, cell: CellId) -> CellId {
        if self == Self::MAIN { cell } else { CellId(12 + 4 * self.0 + cell.0) }
    }

    /// The cell with the [`Shape`] of this slot's work. For a local resource that is the third cell of its
    /// block, which is free because a participant uses only two.
    pub(super) fn shape_cell(self) -> CellId {
        if self == Self::MAIN { MAIN_SHAPE } else { self.cell(CellId(2)) }
    }

    /// Maps a log id of this slot's machine to the id in the shared store. The main machine keeps its ids,
    /// and each local resource gets one log, starting at 16.
    pub(super) fn log(self, log: LogId) -> LogId {
        if self == Self::MAIN { log } else { LogId(15 + self.0) }
    }

    /// Translates a record of this slot's machine for the shared store: remaps its cell or log id, and wraps
    /// its values.
    pub(super) fn place<V, E: Clone, X, F>(
        self,
        record: Record<V, E>,
        wrap_cell: fn(V) -> X,
        wrap_entry: fn(E) -> F,
    ) -> Record<X, F> {
        match record {
            Record::Put { cell, value } => Record::Put { cell: self.cell(cell), value: wrap_cell(value) },
            Record::Remove { cell } => Record::Remove { cell: self.cell(cell) },
            Record::Append { log, index, entries } => {
                Record::Append { log: self.log(log), index, entries: entries.map(wrap_entry) }
            }
            Record::Truncate { log, from } => Record::Truncate { log: self.log(log), from },
            Record::Discard { log, upto } => Record::Discard { log: self.log(log), upto },
        }
    }
}

/// The durable data that keeps branch ids unique between stores and stable across restarts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Catalog {
    /// A random number that identifies this store. It is part of every branch id.
    pub store: u64,
    /// The names of all local resources that the store ever had, by slot from 1 on.
    pub names: Vec<String>,
}

impl Catalog {
    /// Loads the catalog from `store`. If there is none yet, creates an empty one with `random` as the
    /// store's number.
    pub fn load<V, E>(
        store: &dyn DurableState<Stored<V, AdapterCell>, E>,
        random: u64,
    ) -> Result<Self, RecoverError> {
        match store.cell(CATALOG)? {
            Some(Stored::Adapter(AdapterCell::Catalog(catalog))) => Ok(catalog),
            Some(_) => Err(MISPLACED),
            None => Ok(Self { store: random, names: Vec::new() }),
        }
    }

    /// The slot of the local resource `name`. A new name gets the next one.
    pub fn assign(&mut self, name: &str) -> Result<Slot, ConfigError> {
        if !self.names.iter().any(|known| known == name) {
            self.names.push(name.into());
        }
        self.slots().find(|(known, _)| *known == name).map(|(_, slot)| slot).ok_or_else(|| ConfigError {
            field: "resource",
            problem: alloc::format!(
                "{name:?} exceeds the {SLOTS_MAX} names of a store: serve it as a remote one"
            ),
        })
    }

    /// All local resources that the store ever had.
    pub fn slots(&self) -> impl Iterator<Item = (&str, Slot)> {
        self.names.iter().map(String::as_str).zip((1..=SLOTS_MAX).map(Slot))
    }
}

/// A cell that the host adds to the store, as opposed to a cell of the main machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub enum AdapterCell {
    Catalog(Catalog),
    Local(participant::Cell),
    Shape(Shape),
    /// The rolling-upgrade level that a replicated coordinator has activated (see `on_raft/level.rs`).
    Level(u8),
}

/// A value of the main machine, or one that the adapter adds. `Main` is encoded exactly like a bare `M`, and
/// `Adapter` like an extra variant of `M`, so `M` must be an enum.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub enum Stored<M, A> {
    Main(M),
    Adapter(A),
}

impl<M, A> Stored<M, A> {
    pub(super) fn into_main(self) -> Option<M> {
        if let Self::Main(value) = self { Some(value) } else { None }
    }

    pub(super) fn into_adapter(self) -> Option<A> {
        if let Self::Adapter(value) = self { Some(value) } else { None }
    }
}

impl<M: Serialize, A: Serialize> Serialize for Stored<M, A> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Main(value) => value.serialize(out),
            Self::Adapter(value) => {
                out.serialize_newtype_variant("Stored", ADAPTER_VARIANT, "Adapter", value)
            }
        }
    }
}

impl<'de, M: Deserialize<'de>, A: Deserialize<'de>> Deserialize<'de> for Stored<M, A> {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        source.deserialize_enum("Stored", &[], ByVariant(PhantomData))
    }
}

struct ByVariant<M, A>(PhantomData<(M, A)>);

impl<'de, M: Deserialize<'de>, A: Deserialize<'de>> Visitor<'de> for ByVariant<M, A> {
    type Value = Stored<M, A>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a record of atomic commit")
    }

    fn visit_enum<E: EnumAccess<'de>>(self, data: E) -> Result<Self::Value, E::Error> {
        match data.variant()? {
            (ADAPTER_VARIANT, content) => content.newtype_variant().map(Stored::Adapter),
            (number, content) => {
                M::deserialize(EnumAccessDeserializer::new(Variant { number, content })).map(Stored::Main)
            }
        }
    }
}

/// Replays an enum variant whose index we have already consumed, so that `M` can deserialize it as usual.
struct Variant<C> {
    number: u32,
    content: C,
}

impl<'de, C: VariantAccess<'de>> EnumAccess<'de> for Variant<C> {
    type Error = C::Error;
    type Variant = C;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, C), C::Error> {
        Ok((seed.deserialize(U32Deserializer::<C::Error>::new(self.number))?, self.content))
    }
}

/// A view of the shared store that shows only the records of the machine in `slot`, under that machine's own
/// ids.
pub(super) struct Part<'a, V, E, X, F> {
    pub(super) store: &'a dyn DurableState<V, E>,
    pub(super) slot: Slot,
    pub(super) cell: fn(V) -> Option<X>,
    pub(super) entry: fn(E) -> Option<F>,
}

pub(super) const MISPLACED: RecoverError =
    RecoverError::Inconsistent("a record is in the place of another machine");

impl<V, E, X, F> DurableState<X, F> for Part<'_, V, E, X, F> {
    fn cell(&self, cell: CellId) -> Result<Option<X>, RecoverError> {
        let found = self.store.cell(self.slot.cell(cell))?;
        found.map(|value| (self.cell)(value).ok_or(MISPLACED)).transpose()
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, F) -> bool,
    ) -> Result<(), RecoverError> {
        let mut result = Ok(());
        self.store.entries(self.slot.log(log), from, &mut |index, entry| {
            let entry = (self.entry)(entry).ok_or_else(|| result = Err(MISPLACED));
            entry.is_ok_and(|entry| visit(index, entry))
        })?;
        result
    }
}
