//! Reference models of admission control. They use the library's types for settings and results, and call none of its logic.
//!
//! Each one stores plain lists and counts them anew for each decision, so it has no fast path. A time is the duration since the start.

pub(crate) mod breaker;
pub(crate) mod call;
pub(crate) mod load;
pub(crate) mod policy;
