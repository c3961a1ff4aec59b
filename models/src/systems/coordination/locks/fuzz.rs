//! Fuzz targets of locks and the registry.

use quorate::coordination::Instance;
use quorate_check::fuzz::{Outcome, Target};
use quorate_check::state_machine;

use super::model::Recipes;

/// The targets.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[("locks_world", world), ("registry_instance", instance)]
}

/// Contenders, a watcher and an operator on one keyspace.
///
/// # Errors
/// The violated property.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    state_machine::fuzz::<Recipes>(bytes)
}

/// Any client of the keyspace can write the text of an instance. An accepted text must read back as the same instance.
///
/// # Errors
/// It does not.
pub fn instance(bytes: &[u8]) -> Outcome {
    let Ok(instance) = String::from_utf8_lossy(bytes).parse::<Instance>() else { return Ok(0) };
    let read = instance.to_text().and_then(|text| text.parse());
    if read.as_ref() == Ok(&instance) {
        Ok(1 + instance.metadata.len() as u64)
    } else {
        Err(format!("{instance:?} reads back as {read:?}"))
    }
}
