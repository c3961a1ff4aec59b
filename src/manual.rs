//! The same pages are in the folder `docs/` of the repository.

quorate_derive::manual!();
