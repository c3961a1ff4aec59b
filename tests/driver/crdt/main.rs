//! CRDT replicas on the driver. `tests/core/crdt` tests the data types and their anti-entropy.
#![allow(missing_docs, unreachable_pub, reason = "a test")]

#[cfg(feature = "derive")]
mod adapter;
#[cfg(feature = "derive")]
mod changed_types;
mod driver;
#[cfg(feature = "derive")]
#[path = "../../../models/src/crdt/indexed.rs"]
mod indexed;
#[allow(dead_code, reason = "the tests of the core use the other parts")]
#[path = "../../../models/src/crdt/generated/network.rs"]
mod network;
