//! The pollable node in a user's own event loop, with the driver's stores and with driver nodes as its peers.
#![allow(missing_docs, unreachable_pub, reason = "a test")]

#[allow(dead_code, reason = "the tests of the core use the other parts")]
#[path = "../../core/foundation/node/fixture.rs"]
mod fixture;
#[path = "../../core/foundation/node/lines.rs"]
mod lines;
mod with_driver;
mod with_store;
