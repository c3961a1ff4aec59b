//! Reference models of admission control. They use the library's types for settings and results, and call none of its logic.
//!
//! Each one stores plain lists and counts them anew for each decision, so it has no fast path. A time is the duration since the start.

pub(super) mod breaker;
pub(super) mod policy;
pub(super) mod retry;
