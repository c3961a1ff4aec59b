//! The option `--request-timeout`.

use clap::{CommandFactory, Parser};
use quorate::id::NodeId;
use quorate_operator::{ElectionTimeout, NodeArgs, NodeOptions};

use crate::cluster::assert_contains;

const NODE: &str = "app --dir data --id 1 --address 127.0.0.1:7100";

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    node: NodeArgs,
}

fn parse(options: &str) -> Result<NodeArgs, String> {
    let parsed = Options::try_parse_from(format!("{NODE} {options}").split_whitespace());
    parsed.map(|options| options.node).map_err(|error| error.to_string())
}

#[test]
fn the_retry_interval_follows_the_request_timeout() {
    // In milliseconds: the timeout of a request, the retry interval, and the timeout of the disk.
    for (options, expected) in [
        ("", [5000, 250, 3000]),
        ("--request-timeout 2s", [2000, 100, 3000]),
        ("--request-timeout 200ms", [200, 10, 3000]),
        ("--request-timeout 50s", [50_000, 250, 3000]),
        ("--request-timeout 4s --election-timeout 1.5s", [4000, 200, 6000]),
    ] {
        let config = parse(options).unwrap().setup().unwrap().config;
        let found = [config.request_timeout, config.retry_interval, config.raft.disk_timeout];
        assert_eq!(found.map(|time| time.as_millis()), expected, "{options}");
        config.validate(NodeId(1)).unwrap();
    }
}

#[test]
fn an_unusable_request_timeout_is_refused() {
    for time in ["200", "199ms", "51s", "1m"] {
        assert_contains(&parse(&format!("--request-timeout {time}")).unwrap_err(), "from 200ms to 50s");
    }
}

#[cfg(feature = "sharding")]
#[test]
fn shards_take_the_request_timeout_only_if_it_is_given() {
    for (options, seconds) in [("", 10), ("--request-timeout 2s", 2), ("--request-timeout 20s", 20)] {
        let node = parse(options).unwrap();
        let mut setup = node.setup().unwrap().into();
        node.request_timeout().apply_to_shards(&mut setup);
        assert_eq!(setup.timing.request_timeout.as_secs(), seconds, "{options}");
    }
}

#[test]
fn a_program_keeps_its_own_request_timeout() {
    #[derive(Parser)]
    struct Own {
        #[command(flatten)]
        node: NodeArgs,
        #[arg(long)]
        request_timeout: u64,
        #[arg(long)]
        election_timeout: u64,
    }

    #[derive(Parser)]
    struct WithoutOurs {
        #[command(flatten)]
        election_timeout: ElectionTimeout,
        #[arg(long)]
        request_timeout: u64,
    }

    Own::command().debug_assert();
    let arguments = format!("{NODE} --request-timeout 7 --election-timeout 8");
    let own = Own::try_parse_from(arguments.split(' ')).unwrap();
    assert_eq!([own.request_timeout, own.election_timeout], [7, 8]);
    assert_eq!(own.node, parse("").unwrap());
    assert_eq!(WithoutOurs::try_parse_from(["app", "--request-timeout", "7"]).unwrap().request_timeout, 7);
}

/// Without a leader, a request fails after its timeout. By default that takes 5 s.
#[cfg(feature = "saga")]
#[test]
fn a_lower_request_timeout_reaches_sagas() {
    use std::time::{Duration, Instant};

    use crate::cluster::{Cluster, exchange};

    let mut cluster = Cluster::empty();
    cluster.program = "shop";
    cluster.found(2, |_| "--request-timeout 200ms".to_owned());
    cluster.processes.kill([2]);
    example_support::wait("a prompt failure", || {
        let began = Instant::now();
        let reply = exchange(cluster.client_port(1), "order\n")?;
        (reply.contains("NotLeader") && began.elapsed() < Duration::from_secs(4)).then_some(())
    });
}
