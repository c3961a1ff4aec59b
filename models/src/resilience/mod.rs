//! The circuit breaker, and the policy that combines it with a bulkhead, a rate limit and retries.

pub mod breaker;
#[cfg(feature = "generated")]
pub(crate) mod generated;
// `cargo run` compiles this folder without any feature, and so leaves the policy out.
#[cfg(feature = "resilience")]
pub mod policy;
