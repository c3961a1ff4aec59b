//! Generated runs.

use super::generator::Generator;

pub(super) const GENERATORS: &[Generator] = &[];
