//! What is checked: a spec with its properties, and the world in which its machines run.

pub mod coverage;
pub(crate) mod fairness;
pub(crate) mod ghost_state;
pub mod network;
pub mod node;
pub mod spec;
pub mod symmetry;
pub mod world;
