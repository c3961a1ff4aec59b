//! Fuzz targets of locks and the registry.

use quorate::coordination::Instance;
use quorate_check::fuzz::{Outcome, Target};
use quorate_check::state_machine;

use super::model::Recipes;

/// The targets.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[("locks_world", state_machine::fuzz::<Recipes>), ("registry_instance", instance)]
}

/// Any client of the keyspace can write the text of an instance. An accepted text must read back as the same instance.
fn instance(bytes: &[u8]) -> Outcome {
    let Ok(instance) = String::from_utf8_lossy(bytes).parse::<Instance>() else { return Ok(0) };
    assert_eq!(instance.to_text().and_then(|text| text.parse()), Ok(instance));
    Ok(1)
}
