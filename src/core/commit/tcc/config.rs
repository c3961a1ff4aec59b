//! The configuration of a coordinator or a service.

use alloc::sync::Arc;
use core::time::Duration;

use crate::commit::config as inner;
pub use crate::config::ConfigError;
use crate::config::require;
use crate::id::{ClusterId, NodeId};
use crate::time::Delay;

/// A node and its configuration.
pub type Member = crate::config::Member<Config>;

impl Member {
    /// The configuration for the two-phase commit machine that a TCC node wraps.
    pub(super) fn to_commit_member(&self) -> inner::Member {
        inner::Member { me: self.me, config: Arc::new(self.config.commit.clone()) }
    }
}

/// The members of the cluster, and the limits of a node. See [`Config::new`] for the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Config {
    /// The members, and the limits of every table. `vote_timeout` is how long a coordinator waits for all services to
    /// try; `prepare_timeout` is how long a service's application may take to reserve.
    pub commit: inner::Config,
    /// The delay before a service retries a failed confirmation or cancellation: one to two of these.
    pub retry_interval: Delay,
    /// How often confirming or cancelling may fail, between two restarts of the service, before it is stuck.
    pub max_attempts: u16,
    /// A service cancels by itself what is neither confirmed nor cancelled after one to two of these. With a timeout a
    /// confirmation may arrive too late and cause [damage](super::coordinator::Notice::HeuristicDamage). By default reservations
    /// do not expire.
    pub reservation_timeout: Option<Delay>,
}

impl Config {
    /// A configuration for `members` with the default timing and limits: those of
    /// [`commit::Config`](crate::commit::Config), a retry every two to three seconds, stuck after 2,000 attempts (more than an
    /// hour), and reservations that do not expire.
    #[must_use]
    pub fn new(cluster: ClusterId, members: impl IntoIterator<Item = NodeId>) -> Self {
        Self {
            commit: inner::Config::new(cluster, members),
            retry_interval: Delay::between(Duration::from_secs(1), Duration::from_millis(1_500)),
            max_attempts: 2_000,
            reservation_timeout: None,
        }
    }

    /// Checks the configuration for node `me`.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn validate(&self, me: NodeId) -> Result<(), ConfigError> {
        self.commit.validate(me)?;
        require!(self.max_attempts > 0, "max_attempts", "is 0: nothing could ever be confirmed");
        let trying = self.commit.vote_timeout.max.max(self.commit.vote_timeout.min).saturating_mul(2);
        require!(
            self.reservation_timeout.is_none_or(|lapse| lapse.min > trying),
            "reservation_timeout",
            "must be more than twice vote_timeout: other services may still try until then"
        );
        Ok(())
    }
}
