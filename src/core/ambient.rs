//! Constructors that read the wall clock or generate a random number. Applications call them, and machines
//! never do.
//!
//! They would belong in the driver, but Rust requires an inherent method to be in the same crate as its type.
//! This is the only module of the core that asks the operating system for anything, and it does so only in
//! `wall_clock` and `entropy`.
//!
//! In WebAssembly the standard library has no process id, and in a browser it has no clock or random seed
//! either. On such targets, using one of these constructors gives a compiler warning, and calling it panics.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the clock and the seed are read here"
)]

use std::time::SystemTime;

#[cfg(feature = "crdt")]
use crate::clock::Epoch;
#[cfg(feature = "coordination")]
use crate::coordination::UnixMillis;
use crate::durable::Identity;
#[cfg(feature = "events")]
use crate::events::{EventId, NewEvent};
use crate::node::WireOptions;

/// The clock and the random number generator that a simulation provides instead of the operating system's.
#[cfg(feature = "testing")]
#[derive(Clone, Copy)]
struct Replacement {
    wall_clock: fn() -> SystemTime,
    entropy: fn() -> u64,
}

#[cfg(feature = "testing")]
std::thread_local!(static REPLACEMENT: core::cell::Cell<Option<Replacement>> = const { core::cell::Cell::new(None) });

/// Replaces the clock and the random numbers on this thread.
#[cfg(feature = "testing")]
pub fn replace_ambient(wall_clock: fn() -> SystemTime, entropy: fn() -> u64) {
    REPLACEMENT.set(Some(Replacement { wall_clock, entropy }));
}

fn wall_clock() -> SystemTime {
    #[cfg(feature = "testing")]
    if let Some(replacement) = REPLACEMENT.get() {
        return (replacement.wall_clock)();
    }
    SystemTime::now()
}

/// A random 64-bit number, seeded by the operating system. It is not suitable for secrets.
fn entropy() -> u64 {
    use std::hash::{BuildHasher, RandomState};

    #[cfg(feature = "testing")]
    if let Some(replacement) = REPLACEMENT.get() {
        return (replacement.entropy)();
    }
    // A forked process or a resumed virtual machine image inherits the seed of `RandomState`, so mix in the
    // process id and the time. In a browser the seed is a constant, and these two calls panic. That is
    // intended: a CRDT replica that got the same `Epoch` twice would lose changes.
    RandomState::new().hash_one((std::process::id(), wall_clock()))
}

impl WireOptions {
    /// The default options for one start of a node, with a seed from the operating system.
    #[must_use]
    #[cfg_attr(
        all(target_family = "wasm", not(target_os = "emscripten")),
        deprecated = "panics in WebAssembly: let the host draw the number, and use `with_seed`"
    )]
    pub fn new(identity: Identity, max_packet_bytes: usize) -> Self {
        Self::with_seed(identity, max_packet_bytes, entropy())
    }
}

#[cfg(feature = "crdt")]
impl Epoch {
    /// An epoch that is drawn from all 64-bit numbers, with a seed from the operating system.
    #[must_use]
    #[cfg_attr(
        all(target_family = "wasm", not(target_os = "emscripten")),
        deprecated = "panics in WebAssembly: let the host draw the number"
    )]
    pub fn random() -> Self {
        Self(entropy())
    }
}

#[cfg(feature = "crdt")]
impl crate::clock::Timestamp {
    /// The system's clock, in milliseconds since 1970.
    pub(crate) fn system_wall_ms() -> u64 {
        let elapsed = wall_clock().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        elapsed.as_millis().try_into().unwrap_or(u64::MAX)
    }
}

#[cfg(feature = "events")]
impl EventId {
    /// A new id: a random 128-bit number of this process, plus a counter. It is unique, but not secret.
    #[must_use]
    #[cfg_attr(
        all(target_family = "wasm", not(target_os = "emscripten")),
        deprecated = "panics in WebAssembly: let the host draw the number"
    )]
    pub fn random() -> Self {
        use core::sync::atomic::{AtomicU64, Ordering};
        use std::sync::LazyLock;

        static BASE: LazyLock<u128> = LazyLock::new(|| u128::from(entropy()) << 64 | u128::from(entropy()));
        static DRAWN: AtomicU64 = AtomicU64::new(0);
        // `BASE` and `DRAWN` are shared by the whole process. A simulation bypasses them, because its ids
        // must depend only on its seed, and not on the simulations that ran before it.
        #[cfg(feature = "testing")]
        if REPLACEMENT.get().is_some() {
            return Self(u128::from(entropy()) << 64 | u128::from(entropy()));
        }
        Self(BASE.wrapping_add(DRAWN.fetch_add(1, Ordering::Relaxed).into()))
    }
}

#[cfg(feature = "events")]
impl NewEvent {
    /// An event with a [new id](EventId::random).
    #[must_use]
    #[cfg_attr(
        all(target_family = "wasm", not(target_os = "emscripten")),
        deprecated = "panics in WebAssembly: use `NewEvent::with_id`"
    )]
    #[allow(deprecated, reason = "this function has the same warning")]
    pub fn new(kind: impl Into<String>, data: impl Into<Vec<u8>>) -> Self {
        Self::with_id(EventId::random(), kind, data)
    }
}

#[cfg(feature = "coordination")]
impl UnixMillis {
    /// The system's wall clock.
    #[must_use]
    #[cfg_attr(
        all(target_family = "wasm", target_os = "unknown"),
        deprecated = "panics in WebAssembly: pass the host's time"
    )]
    pub fn now() -> Self {
        wall_clock().into()
    }
}

/// A time before 1970 becomes 0.
#[cfg(feature = "coordination")]
impl From<SystemTime> for UnixMillis {
    fn from(time: SystemTime) -> Self {
        Self(0).after(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
    }
}
