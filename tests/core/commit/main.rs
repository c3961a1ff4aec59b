//! Two-phase commit: each test is a scenario with a few nodes.
#![cfg(feature = "commit")]
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod bench;
#[cfg(feature = "wire")]
mod blame;
mod bounds;
#[cfg(feature = "wire")]
mod congestion;
mod corrupt;
mod deciding;
mod duplicates;
mod hostile;
mod in_doubt;
mod in_order;
mod leftovers;
mod new_disk;
mod operator;
mod overload;
mod presumed_commit;
mod presumed_nothing;
mod recovery;
#[path = "../../support/resource.rs"]
mod resource;
mod write_off;
