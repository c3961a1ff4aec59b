//! The configuration of the service, from the options of a node.

use std::path::Path;
use std::time::Duration;

use quorate::driver::service::Setup;
use quorate::id::ClusterId;
use quorate::time::Delay;
use quorate_operator::NodeOptions;

use crate::args::NodeArgs;
use crate::command::COMMAND_BYTES_MAX;
use crate::members;

/// The cluster of a node that is created without `--cluster`.
const CLUSTER: ClusterId = ClusterId(1);

pub(crate) fn setup(args: &NodeArgs, cluster: Option<ClusterId>) -> Result<Setup, String> {
    let nodes = args.peers.iter().cloned().chain([(args.id, args.advertised())]);
    let nodes = nodes.map(|(node, addresses)| (node, members::location(addresses)));
    let mut setup = Setup::new(cluster.unwrap_or(CLUSTER), args.id, nodes);
    args.network.apply(&mut setup.options).map_err(|error| error.to_string())?;
    setup.config.max_disk_bytes = args.max_disk_bytes.unwrap_or(setup.config.max_disk_bytes);
    setup.config.enforce_quota = !args.no_quota;
    setup.config.max_level = args.stay_at_level.unwrap_or(setup.config.max_level);
    setup.config.max_version = args.stay_at_version.unwrap_or(setup.config.max_version);
    setup.config.compact_after_bytes = args.compact_after;
    let raft = &mut setup.config.raft;
    // Long timeouts: several nodes may share a busy machine, and a slow leader must not cause elections.
    raft.election_timeout = Delay::between(Duration::from_millis(300), Duration::from_millis(600));
    // Below `request_timeout`, so that a removal beside a hung voter is refused before its request ends.
    raft.disk_timeout = Duration::from_secs(4);
    raft.heartbeat_interval = Duration::from_millis(60);
    raft.max_command_bytes = COMMAND_BYTES_MAX;
    // Each client has at most one entry in progress. A follower that lags further behind is served from the disk.
    raft.max_cached_entries = 4096;
    // What stays in the log behind a snapshot is less than what a snapshot replaces, for commands of 100 bytes and more.
    raft.trailing_entries = raft.trailing_entries.min(args.compact_after / 100);
    args.election_timeout.apply(&mut setup);
    args.request_timeout.apply(&mut setup);
    Ok(setup)
}

/// `kv restore` and `kv recover` take the options of `kv node`.
impl NodeOptions for NodeArgs {
    fn directory(&self) -> &Path {
        &self.dir
    }

    fn setup(&self) -> Result<Setup, quorate_operator::Error> {
        Ok(setup(self, self.cluster)?)
    }
}
