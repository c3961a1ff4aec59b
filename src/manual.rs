//! The same pages are in the folder `docs/` of the repository.

quorate_derive::manual!();

/// The figures are in `benches/README.md` of the repository, beside their methods.
pub mod benchmarks {}

/// The index of the promises and their checks is `models/promises.md` of the repository.
pub mod promises {}
