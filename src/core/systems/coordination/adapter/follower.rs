//! The logic of observers and settings. A [`Mirror`] keeps a local copy of some keys, and a `Follower`
//! decides which of its changes to report to the application.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::config::ConfigError;
use crate::coordination::keyspace::{EventPage, Found, KeyValue, KeyspaceError};
use crate::coordination::registry::Mirror;
use crate::coordination::{CoordinationError, RecipeError};
use crate::wire::{DecodeError, Encoding};

/// Tracks a value that is derived from keys in the keyspace. The driver lists or watches as the
/// [`mirror`](Self::mirror) asks, and passes the results back.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Follower {
    mirror: Mirror,
    /// Whether we follow only the leader of an election, so that changes to other contenders' keys are not
    /// reported.
    is_of_leader: bool,
    /// The entries behind the value that the application last received, to detect whether it has changed.
    returned: Option<Vec<KeyValue>>,
}

impl Follower {
    /// Follows all entries of `mirror`.
    #[must_use]
    pub const fn of_entries(mirror: Mirror) -> Self {
        Self { mirror, is_of_leader: false, returned: None }
    }

    /// Follows the leader of an election.
    #[must_use]
    pub fn of_leader(name: &[u8]) -> Self {
        Self { mirror: Mirror::of_election(name), is_of_leader: true, returned: None }
    }

    /// The local copy of the followed keys.
    #[must_use]
    pub const fn mirror(&self) -> &Mirror {
        &self.mirror
    }

    /// Applies the result of a read of all followed keys. Returns whether the application should get a new
    /// value.
    pub fn on_listed(&mut self, found: &Found) -> bool {
        self.mirror.listed(found);
        self.take_news()
    }

    /// Applies the result of a watch. Returns whether the application should get a new value.
    pub fn on_page(&mut self, page: Result<EventPage, CoordinationError>) -> Result<bool, RecipeError> {
        match page {
            Ok(page) => self.mirror.apply(&page),
            Err(CoordinationError::Refused(KeyspaceError::Compacted { .. })) => self.mirror.compacted(),
            Err(error) => return Err(error.into()),
        }
        Ok(self.take_news())
    }

    fn take_news(&mut self) -> bool {
        let selected: Vec<_> = if self.is_of_leader {
            self.mirror.leader().into_iter().cloned().collect()
        } else {
            self.mirror.entries().cloned().collect()
        };
        let is_new = self.returned.as_ref() != Some(&selected);
        self.returned = Some(selected);
        is_new
    }
}

/// Encodes the value of a setting. Fails if the bytes would not decode to the same value.
pub fn encode_setting<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, ConfigError> {
    let invalid = |error| ConfigError { field: "value", problem: format!("cannot be stored: {error}") };
    Encoding::SelfDescribing.encode(value).map_err(invalid)
}

/// Decodes a setting from a mirror of its key. `None` if the key does not exist.
pub fn decode_setting<T: Serialize + DeserializeOwned>(mirror: &Mirror) -> Result<Option<T>, RecipeError> {
    let Some(entry) = mirror.entries().next() else { return Ok(None) };
    Encoding::decode(entry.value()).map(Some).map_err(|error| RecipeError::Unreadable {
        key: entry.key().to_vec(),
        problem: match error {
            DecodeError::UnknownVersion { .. } => "it was not written by `Setting::set`".into(),
            DecodeError::Lossy => {
                "it has a field that the reader's type lacks, perhaps of a newer release".into()
            }
            DecodeError::Malformed => format!("it is no `{}`", core::any::type_name::<T>()),
            error => error.to_string(),
        },
    })
}
