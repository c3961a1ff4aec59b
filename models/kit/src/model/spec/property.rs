//! The safety properties of a spec.

use super::{Observation, Spec};
use crate::basics::Kind;
use crate::world::World;

/// How a property is checked.
pub enum Claim<S: Spec> {
    /// A predicate over a world.
    State(fn(&World<S>) -> bool),
    /// [`Spec::observe`] or [`Spec::check_transition`] reports the property's name when it is violated.
    Observed,
}

/// A named property.
pub struct Property<S: Spec> {
    /// Its name.
    pub name: &'static str,
    /// `Always` or `Sometimes`.
    pub kind: Kind,
    /// How it is checked.
    pub claim: Claim<S>,
    /// For an `Always` property, the events that it is about, if named.
    pub premise: Option<Premise<S>>,
}

/// Whether an event is one that a property is about. The history is the one before the event.
pub type Premise<S> = fn(&Observation<'_, S>, &<S as Spec>::History) -> bool;

impl<S: Spec> Property<S> {
    /// A property that must hold in every world.
    ///
    /// A predicate of `always` that panics counts as violated, and so does an observer. The failure then shows the message of the
    /// panic, and the trace.
    #[must_use]
    pub const fn always(name: &'static str, holds: fn(&World<S>) -> bool) -> Self {
        Self { name, kind: Kind::Always, claim: Claim::State(holds), premise: None }
    }

    /// A property that must hold in at least one world, to show that the check is not vacuous.
    #[must_use]
    pub const fn sometimes(name: &'static str, holds: fn(&World<S>) -> bool) -> Self {
        Self { name, kind: Kind::Sometimes, claim: Claim::State(holds), premise: None }
    }

    /// A property that [`Spec::observe`] must never report as violated.
    #[must_use]
    pub const fn observed(name: &'static str) -> Self {
        Self { name, kind: Kind::Always, claim: Claim::Observed, premise: None }
    }

    /// Adds the premise of this property. Reports say whether any event met it. If none did in any world, the
    /// property is vacuous, and the check fails.
    #[must_use]
    pub const fn with_premise(self, premise: Premise<S>) -> Self {
        Self { premise: Some(premise), ..self }
    }
}

/// For [`Spec::observe`]: the name of `property` as an error unless it `holds`.
///
/// # Errors
/// It does not hold.
pub const fn ensure(holds: bool, property: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(property) }
}
