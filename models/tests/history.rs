//! Consistency checks of histories, compared with other checkers and tried on planted faults.
#![allow(missing_docs, unreachable_pub, reason = "a test")]
#![allow(clippy::cast_possible_truncation, reason = "small numbers")]

mod brute_force;
mod by_hand;
mod faults;
mod files;
mod formats;
mod generated;
mod hints;
mod stateright_oracle;
