//! Everything that a machine and its [`Spec`] need, in one import: `use quorate_check::prelude::*;`.

pub use quorate::durable::{Record, RecoverError};
pub use quorate::id::{CellId, LogId, NodeId, Permutation, Permute};
pub use quorate::machine::{Context, Effect, Input, InputOf, Machine, Never, Release};
pub use quorate::time::Delay;

pub use crate::check::Bounds;
pub use crate::cli::{self, Registry};
pub use crate::node::ImageOf;
pub use crate::spec::{Observation, Property, Spec, Waiver};
pub use crate::world::{Limits, World};
