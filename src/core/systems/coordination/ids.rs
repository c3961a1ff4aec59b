//! Snowflake ids: 63-bit numbers that sort by time and never repeat, whatever the clocks do.
//!
//! Applications use `driver::coordination::IdGenerator`, which reserves the ranges below on a local store or in a keyspace.
//!
//! An id consists of a millisecond, a worker and a sequence number ([`IdLayout`]). A [`Minter`] uses only an [`IdRange`]: "worker 7
//! may use the milliseconds from a to b". The end of the range is stored durably *before* use, as the worker's **mark**, and the
//! next range of that worker begins there or later. So uniqueness depends on no clock and no lease.
//!
//! ```
//! use quorate::coordination::{UnixMillis, ids::{IdConfig, Minter}};
//!
//! let (mut minter, now) = (Minter::new(IdConfig::default())?, UnixMillis(1_800_000_000_000));
//! assert_eq!(minter.mint(now), None);
//! let range = minter.next_range(7, None, now)?;
//! // Store `range.end` as the mark of worker 7. Only then:
//! minter.install(range);
//! let first = minter.mint(now).unwrap();
//! let second = minter.mint(UnixMillis(now.0 - 60_000)).unwrap(); // the clock was set back
//! assert!(first < second);
//! assert_eq!(IdConfig::default().layout.parts(second).sequence, 1);
//! # Ok::<(), quorate::coordination::ids::IdError>(())
//! ```
//!
//! # Clocks
//! The ids of one minter ascend. Their time may run ahead of its clock after a restart, a burst or a step back, but a range never
//! ends more than [`max_ahead`](IdConfig::max_ahead) after the clock. Beyond that the minter waits, or reports
//! [`IdError::ClockBehind`]. A clock in the future moves the mark for good, and so blocks that worker until real time arrives
//! there. [`max_idle`](IdConfig::max_idle) limits such a jump, and a keyspace hands out the other workers meanwhile.
//!
//! # Restored backups
//! A backup lacks the latest marks. After a restore, all ranges begin at a [floor](IdConfig::floor_after_restore) that the lost
//! ranges cannot have reached. **Only this depends on clocks**: no earlier generator's clock may have been more than
//! [`max_clock_error`](IdConfig::max_clock_error) ahead of the clock that sets the floor. A keyspace notices its restore. A local
//! store cannot: open it with `IdGenerator::open_restored`.
//!
//! Generators that share an id space must share one keyspace and name, or else differ in their datacenter or local worker.

mod error;
mod layout;
mod minter;
mod reserve;

pub use error::IdError;
pub use layout::{IdLayout, IdParts, Snowflake};
pub use minter::{IdConfig, IdRange, Minter};
pub use reserve::Reservation;
