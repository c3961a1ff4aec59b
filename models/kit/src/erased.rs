//! Type erasure: the rules, worlds and actions of any protocol behind one set of types.
//!
//! Generic code is compiled again for each spec, in the user's package. So only what steps a machine or calls the spec is
//! generic: [`AnyRules`] and the traits beside it list that. Search, liveness, simulation, replay, minimising and drawing use these
//! traits, and are compiled once, in this package. Public generic methods such as
//! [`Rules::minimise`](crate::world::Rules::minimise) convert their arguments and call that code.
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
