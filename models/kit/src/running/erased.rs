//! Type erasure: the rules, worlds and actions of any protocol behind one set of types.
//!
//! Generic code is compiled again for each spec, in the user's package, which makes builds slow. So only the
//! code that steps a machine or calls the spec is generic, and it sits behind [`AnyRules`] and the related
//! traits. Search, liveness, simulation, replay, minimising and drawing use these trait objects, and are
//! compiled once, in this package. Public generic methods such as
//! [`Rules::minimise`](crate::world::Rules::minimise) erase the types of their arguments and call that code.
//!
//! A world or an action is only ever passed to rules of the spec that made it, so no downcast can fail.

mod rules;
mod value;
mod world;

use std::any::Any;

use crate::cache::wrong_type;

pub(crate) use rules::{AnyClaim, AnyRules, Move, Step};
pub(crate) use value::{AnyAction, AnyEnvelope, AnyTrace, AnyValue};
pub(crate) use world::AnyWorld;

fn downcast<T: Any>(value: &dyn Any) -> &T {
    value.downcast_ref().unwrap_or_else(|| wrong_type())
}
