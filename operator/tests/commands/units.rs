//! Times, sizes and lists as people type them.

use std::time::Duration;

use clap::Parser;
use quorate::id::NodeId;
use quorate_operator::{NodeArgs, NodeOptions, parse_duration, parse_seconds, parse_size};

#[test]
fn a_node_takes_lists_sizes_and_compound_times() {
    #[derive(Parser)]
    struct Options {
        #[command(flatten)]
        node: NodeArgs,
    }

    let node =
        "app --dir data --id 1 --address db1:7100 --max-disk-bytes 10G --election-timeout 1s500ms".split(' ');
    let more = ["--peer", "2=db2:7100,3=[::1]:7100, 4=db4:7100", "--request-timeout", "2 s"];
    let config = Options::try_parse_from(node.chain(more)).unwrap().node.setup().unwrap().config;
    assert_eq!(Vec::from_iter(config.raft.voters), [1, 2, 3, 4].map(NodeId));
    assert_eq!(config.max_disk_bytes, 10_000_000_000);
    assert_eq!(
        [config.raft.election_timeout.min, config.request_timeout].map(|it| it.as_millis()),
        [1500, 2000]
    );
}

#[test]
fn a_bare_number_keeps_its_unit() {
    assert_eq!(
        [parse_seconds("90"), parse_seconds("1m 30s")],
        [90, 90].map(|it| Ok(Duration::from_secs(it)))
    );
    assert!(parse_duration("90").unwrap_err().contains("with a unit"));
    assert_eq!(["4096", "4 KiB", "4Ki"].map(parse_size::<u64>), [Ok(4096), Ok(4096), Ok(4096)]);
}

#[test]
fn an_unusable_size_is_refused() {
    for text in ["", "-1", "ten", "10 X", "1,5G"] {
        assert!(parse_size::<u64>(text).unwrap_err().contains("such as"), "{text}");
    }
    assert!(parse_size::<u32>("5G").unwrap_err().contains("too large"));
    assert!(parse_size::<u64>("99999999999G").unwrap_err().contains("too large"));
}
