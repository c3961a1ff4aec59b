//! The option `--election-timeout`.

use std::time::Duration;

use clap::{CommandFactory, Parser};
use quorate::driver::service::Setup;
use quorate::id::NodeId;
use quorate::time::Delay;
use quorate_operator::{NodeArgs, NodeOptions};

use crate::cluster::assert_contains;

const NODE: &str = "app --dir data --id 1 --address 127.0.0.1:7100";

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    node: NodeArgs,
}

fn setup(time: &str) -> Result<Setup, String> {
    let options = Options::try_parse_from(format!("{NODE} --election-timeout={time}").split(' '));
    Ok(options.map_err(|error| error.to_string())?.node.setup().unwrap())
}

#[test]
fn other_timeouts_follow_the_election_timeout() {
    // In milliseconds: the shortest and the longest timeout, the heartbeat, and the timeouts of disk, request and connection.
    for (time, expected) in [
        ("150ms", [150, 300, 50, 3000, 5000, 1000]),
        ("600ms", [600, 1200, 200, 3000, 5000, 1000]),
        ("1.5s", [1500, 3000, 500, 6000, 7500, 1500]),
        ("10s", [10_000, 20_000, 3333, 40_000, 50_000, 10_000]),
    ] {
        let Setup { config, options, .. } = setup(time).unwrap();
        let found = [
            config.raft.election_timeout.min,
            config.raft.election_timeout.max,
            config.raft.heartbeat_interval,
            config.raft.disk_timeout,
            config.request_timeout,
            options.limits.connect_timeout,
        ];
        assert_eq!(found.map(|time| time.as_millis()), expected, "{time}");
        config.validate(NodeId(1)).unwrap();
    }
}

#[test]
fn an_unusable_election_timeout_is_refused() {
    for time in ["0", "600", "49ms", "11s", "1m", "-1s", "NaNs", "1e30s", "99999999999999999999999", "s", ""]
    {
        assert_contains(&setup(time).unwrap_err(), "give a time from 50ms to 10s");
    }
}

#[test]
fn a_program_keeps_its_own_election_timeout() {
    #[derive(Parser)]
    struct Own {
        #[command(flatten)]
        node: NodeArgs,
        #[arg(long)]
        election_timeout: u64,
    }

    Own::command().debug_assert();
    let help = Own::command().render_help().to_string();
    assert!(!help.contains("election-timeout <TIME>"), "{help}");
    assert_contains(&Options::command().render_help().to_string(), "--election-timeout <TIME>");

    let own = Own::try_parse_from(format!("{NODE} --election-timeout 7").split(' ')).unwrap();
    assert_eq!(own.election_timeout, 7);
    let default = Delay::between(Duration::from_millis(150), Duration::from_millis(300));
    assert_eq!(own.node.setup().unwrap().config.raft.election_timeout, default);
}

#[cfg(feature = "saga")]
#[test]
fn sagas_never_get_a_shorter_timeout_than_their_default() {
    let times = ["50ms", "149ms", "150ms", "151ms", "600ms", "1s", "1001ms", "2s"];
    let found = times.map(|time| {
        let raft = quorate::driver::sagas::Setup::new().replicated_as(setup(time).unwrap()).raft.unwrap();
        raft.validate(NodeId(1)).unwrap();
        assert_eq!(raft.election_timeout.max, raft.election_timeout.min * 2, "{time}");
        raft.election_timeout.min.as_millis()
    });
    assert_eq!(found, [1000, 1000, 1000, 1000, 1000, 1000, 1001, 2000]);

    let mut hasty = setup("100ms").unwrap();
    hasty.config.raft.disk_timeout = Duration::from_millis(400);
    quorate::driver::sagas::Setup::new().replicated_as(hasty).raft.unwrap().validate(NodeId(1)).unwrap();
}
