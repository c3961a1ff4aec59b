//! The option `--request-timeout`, and the retry interval that is derived from it.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use quorate::driver::service::Setup;

use crate::time_option::REQUEST_TIMEOUT;

/// The allowed values of the option. The upper limit is below `SILENCE_TIMEOUT`, so that a command gets the
/// node's error before it gives up waiting.
const PERMITTED: RangeInclusive<Duration> = Duration::from_millis(200)..=Duration::from_secs(50);
/// A node measures its load in retry intervals, so many of them must fit into the timeout. The defaults have
/// the same ratio.
const INTERVALS_PER_TIMEOUT: u32 = 20;
const HELP: &str = "How long a request may take before it fails, such as 500ms or 2s. Lower it if your clients wait for less \
                    than 2s, or an overloaded cluster works only on requests that they have given up";

/// The option `--request-timeout`, for `#[command(flatten)]`. [`NodeArgs`](crate::NodeArgs) contains it.
///
/// If the program has an option of that name in the same command, the name refers to the program's option.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestTimeout(Option<Duration>);

impl RequestTimeout {
    /// Applies the option, if it was given. Call this after [`ElectionTimeout::apply`](crate::ElectionTimeout::apply), which may
    /// raise `request_timeout`.
    ///
    /// `request_timeout` becomes the value, and `retry_interval` at most a twentieth of it. `disk_timeout` is not changed. If the
    /// value is shorter than that, writes time out before a leader with a hung disk steps down. A removal beside a hung voter then
    /// also times out, instead of being refused with the voter's name.
    pub fn apply(self, setup: &mut Setup) {
        let Some(timeout) = self.0 else { return };
        setup.config.request_timeout = timeout;
        setup.config.retry_interval = setup.config.retry_interval.min(timeout / INTERVALS_PER_TIMEOUT);
    }

    /// As [`apply`](Self::apply), for a node with shards. It also sets the node's own
    /// [`request_timeout`](quorate::driver::sharding::Timing::request_timeout), which limits the retries of a request, and each
    /// call of a backup or a recovery.
    #[cfg(feature = "sharding")]
    pub fn apply_to_shards(self, setup: &mut quorate::driver::sharding::Setup) {
        self.apply(&mut setup.service);
        setup.timing.request_timeout = self.0.unwrap_or(setup.timing.request_timeout);
    }
}

impl Args for RequestTimeout {
    fn augment_args(command: Command) -> Command {
        REQUEST_TIMEOUT.add_to(command, PERMITTED, HELP)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for RequestTimeout {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(REQUEST_TIMEOUT.value(matches)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0 = REQUEST_TIMEOUT.value(matches).or(self.0);
        Ok(())
    }
}
