//! Fuzz targets for machines, decoders and worlds. The input bytes determine the whole run, so `cargo test` can replay
//! a corpus without a fuzzer.
//!
//! # A machine of your own
//! If its configuration and its inputs implement [`Arbitrary`](arbitrary::Arbitrary), this is a complete target:
//!
//! ```
//! use quorate::durable::{RecoverError, Image, Record, Recover, DurableState};
//! use quorate::id::CellId;
//! use quorate::machine::{Context, Input, InputOf, Machine};
//! #[derive(Debug)]
//! struct Counter(u64);
//! impl Machine for Counter {
//!     type Config = ();
//!     type Message = ();
//!     type Timer = ();
//!     type Request = u64;
//!     type Cell = u64;
//!     type Entry = ();
//!     type Notice = u64;
//!     fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
//!         if let Input::Request(by) = input {
//!             self.0 = self.0.saturating_add(by);
//!             cx.persist(Record::Put { cell: CellId(0), value: self.0 });
//!             cx.notify(self.0);
//!         }
//!     }
//! }
//! impl Recover for Counter {
//!     fn recover(_: (), stored: &(impl DurableState<u64, ()> + ?Sized), _: u64) -> Result<Self, RecoverError> {
//!         Ok(Self(stored.cell(CellId(0))?.unwrap_or(0)))
//!     }
//!     fn check_durable_state(&self, image: &Image<u64, ()>) -> Result<(), &'static str> {
//!         if image.get(CellId(0)).copied().unwrap_or(0) == self.0 { Ok(()) } else { Err("the sums differ") }
//!     }
//! }
//! use quorate_check::fuzz::{assert_ok, steps, subject::AnyMachine};
//!
//! # let bytes = [7_u8; 400];
//! // quorate_check::fuzz_target!(steps::<AnyMachine<Counter>>);
//! assert_ok(steps::<AnyMachine<Counter>>(&bytes));
//! ```
//!
//! An own [`Subject`] provides more relevant inputs and more checks: invariants, limits, one answer for each request.
//! [`fuzz_targets!`](crate::fuzz_targets) then defines all targets of the machine. A machine with peers already has a
//! [`Spec`](crate::spec::Spec), so [`world`] can be another target.

// | file | concern |
// |---|---|
// | `subject.rs` | the trait `Subject`: what a machine provides to be fuzzed |
// | `steps.rs` | one machine with arbitrary inputs, a disk and crashes |
// | `circumstances.rs` | the time, the choices and the origin of an input |
// | `recovery.rs` | recovery from arbitrary disk contents |
// | `decode.rs` | decoders: they return a value or a typed error, and each value has one encoding |
// | `state.rs` | serialized machines |
// | `target.rs` | macros that define the targets of a protocol |
// | `choice.rs` | several targets in one, selected by the first byte |
// | `pick.rs` | draws values that are likely to be meaningful |
// | `image.rs` | the disk image, against a reference implementation |
// | `frame.rs` | the frame decoder, against a reference implementation |
// | `ledger.rs`, `ledger/` | the ledger, against a reference implementation |
// | `events.rs` | lists the events of a failed run of one machine |
// | `world.rs` | a world whose initial state and actions are chosen by the bytes |
// | `seeded.rs` | the same from seeds, without a fuzzer |
// | `trace_file.rs` | the violation in such a world as a trace file and a drawing |
// | `start.rs`, `vacuity.rs` | find a machine that never starts, and the gaps of a world |

mod choice;
mod circumstances;
mod decode;
mod events;
mod frame;
mod image;
mod ledger;
pub mod pick;
mod recovery;
pub(crate) mod seeded;
mod start;
mod state;
mod steps;
pub mod subject;
mod target;
mod trace_file;
mod vacuity;
mod world;

pub use choice::one_of;
pub use decode::{data, decode, decode_mutated, decode_mutated_with, json_round_trip, seal_round_trip};
pub use frame::frames;
pub use image::image;
pub use ledger::{ledger, ledger_state};
pub use recovery::recovery;
pub use state::{inputs, state};
pub use steps::{Tally, steps};
pub use subject::Subject;
pub use target::{Target, restart_with_default_options};
pub use world::{world, world_from_bytes};

/// The result of a run: the number of steps, actions or values, which shows whether a corpus reaches anything, or the
/// violated property.
pub type Outcome = Result<u64, String>;

/// Panics if a property was violated, so that the fuzzer notices.
///
/// # Panics
/// If a property was violated.
pub fn assert_ok<T>(outcome: Result<T, String>) {
    if let Err(broken) = outcome {
        panic!("{broken}");
    }
}
