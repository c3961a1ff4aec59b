//! The option `--election-timeout`, and the other timeouts that are scaled along with it.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use quorate::driver::service::Setup;
use quorate::time::Delay;

use crate::time_option::ELECTION_TIMEOUT;

/// The allowed values of the option. The upper limit keeps the derived `request_timeout` below
/// `SILENCE_TIMEOUT`, so that a command gets the node's error before it gives up waiting.
const PERMITTED: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(10);
const HELP: &str = "The shortest election timeout, such as 500ms or 2s. Raise it on all nodes if they are far apart, or \
                    their disks are slow. The longest timeout and the heartbeat grow in proportion";

/// The option `--election-timeout`, for `#[command(flatten)]`. [`NodeArgs`](crate::NodeArgs) contains it.
///
/// If the program has an option of that name in the same command, the name refers to the program's option.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionTimeout(Option<Duration>);

impl ElectionTimeout {
    /// Applies the option, if it was given. Set your own defaults first.
    ///
    /// | setting | becomes |
    /// |---|---|
    /// | the shortest `election_timeout` | the value |
    /// | the longest one, and `heartbeat_interval` | scaled by the same factor |
    /// | `disk_timeout` | at least twice the longest election timeout |
    /// | `request_timeout` | at least that time plus the value |
    /// | `limits.connect_timeout` | at least the value |
    ///
    /// Sagas never use less than their own default of 1 s.
    pub fn apply(self, setup: &mut Setup) {
        let Some(shortest) = self.0 else { return };
        let raft = &mut setup.config.raft;
        let default = raft.election_timeout;
        let scale = |time: Duration| {
            let nanos = time.as_nanos().saturating_mul(shortest.as_nanos()) / default.min.as_nanos().max(1);
            Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
        };
        let longest = scale(default.max).max(shortest);
        raft.election_timeout = Delay::between(shortest, longest);
        raft.heartbeat_interval = scale(raft.heartbeat_interval);

        // A request should survive a failover, which may take one election timeout to notice that the leader
        // is gone and another for the election.
        let failover = longest.saturating_mul(2);
        raft.disk_timeout = raft.disk_timeout.max(failover);
        // `request_timeout` must also exceed `disk_timeout`. A request to remove a member learns only after
        // `disk_timeout` which voter has failed to store its entry.
        setup.config.request_timeout = setup.config.request_timeout.max(failover.saturating_add(shortest));

        // Connecting takes one round trip, and a sensible election timeout is longer than that. So allow at
        // least as long, in case the nodes are far apart.
        let limits = &mut setup.options.limits;
        limits.connect_timeout = limits.connect_timeout.max(shortest);
    }
}

impl Args for ElectionTimeout {
    fn augment_args(command: Command) -> Command {
        ELECTION_TIMEOUT.add_to(command, PERMITTED, HELP)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ElectionTimeout {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(ELECTION_TIMEOUT.value(matches)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0 = ELECTION_TIMEOUT.value(matches).or(self.0);
        Ok(())
    }
}
