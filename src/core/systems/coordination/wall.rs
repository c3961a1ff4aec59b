//! Wall-clock time, and the encoding of the records that id generators and jobs store.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::config::{ConfigError, require};

/// A reading of a wall clock: milliseconds since 1970 in UTC. Unlike [`Time`](crate::time::Time), it may jump in both
/// directions. With the feature `std`, `UnixMillis::now()` reads the system's clock.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, serde::Deserialize,
)]
#[allow(clippy::exhaustive_structs, reason = "a number with a unit")]
pub struct UnixMillis(pub u64);

impl UnixMillis {
    /// The time that is `by` later, saturating.
    #[must_use]
    pub fn after(self, by: Duration) -> Self {
        Self(self.0.saturating_add(millis(by)))
    }

    /// The time since `earlier`; zero if that is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// Whole milliseconds, saturating.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The format version, which is the first byte of each record. The rest is postcard.
const FORMAT: u8 = 1;

/// Encodes `record`, preceded by the `FORMAT` byte.
pub(super) fn encode(record: &impl Serialize) -> Vec<u8> {
    // This cannot fail, because our records contain only numbers and strings.
    postcard::to_vec(&(FORMAT, record)).unwrap_or_default()
}

/// The record in `bytes`. `None` if they have another format or type.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (record, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[FORMAT])?).ok()?;
    rest.is_empty().then_some(record)
}

/// The key for `name` under `prefix`. We reject a slash, because the name could then collide with the keys
/// that are stored below another name.
pub(super) fn key_of(prefix: &str, name: &str) -> Result<String, ConfigError> {
    require!(
        !name.is_empty() && !name.contains('/'),
        "name",
        "is {name:?}: use at least one character, and no '/'"
    );
    Ok([prefix, name].concat())
}
