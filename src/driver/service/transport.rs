//! Prepares the transport of a node that runs Raft: its addresses and its limit of messages.

use core::fmt;
use std::collections::BTreeMap;

use super::Location;
use crate::config::ConfigError;
use crate::driver::network::options::Options;
use crate::driver::runtime::limits::Limits;
use crate::id::NodeId;
use crate::internal::require;
use crate::raft;

/// The valid addresses, and the error of the first invalid one.
pub(in crate::driver) fn parse_nodes(
    nodes: impl IntoIterator<Item = (NodeId, impl TryInto<Location, Error: fmt::Display>)>,
) -> (BTreeMap<NodeId, Location>, Option<ConfigError>) {
    let (mut locations, mut invalid) = (BTreeMap::new(), None);
    for (node, address) in nodes {
        match address.try_into() {
            Ok(location) => {
                if let Some(other) = locations.insert(node, location.clone()).filter(|it| *it != location) {
                    let (first, second) = (other.endpoint, location.endpoint);
                    let problem =
                        format!("has {node} twice, at {first} and {second}: give each node its own id");
                    invalid.get_or_insert(ConfigError { field: "nodes", problem });
                }
            }
            Err(error) => {
                let problem = format!("has an invalid address for {node}: {error}");
                invalid.get_or_insert(ConfigError { field: "nodes", problem });
            }
        }
    }
    (locations, invalid)
}

/// Raft would repeat a message for ever that the driver drops as too long.
pub(in crate::driver) fn check_message_limit(
    raft: &raft::Config,
    options: &Options,
) -> Result<(), ConfigError> {
    check_limits(raft, &options.limits)
}

/// Tells Raft the longest message, so that a leader refuses a list of members that would not fit. Call [`check_message_limit`] first:
/// this then lowers no size. It also [fits the window](fit_window).
#[cfg(any(feature = "commit", feature = "saga"))]
pub(in crate::driver) fn fit_to_transport(
    member: &mut raft::Member,
    options: &Options,
) -> Result<(), ConfigError> {
    use crate::machine::Machine;

    fit_window(std::sync::Arc::make_mut(&mut member.config), options.limits.messages_out);
    // The type of the commands does not matter.
    raft::Raft::<u64>::fit_to_messages(member, options.limits.message_bytes as usize)
}

/// Lets Raft's appends take at most half of the queue to a peer. A full queue drops its oldest message, and so wastes each append behind it.
pub(in crate::driver) fn fit_window(raft: &mut raft::Config, messages_out: usize) {
    raft.max_inflight_messages = raft.max_inflight_messages.min(messages_out.div_ceil(2));
}

pub(super) fn check_limits(raft: &raft::Config, limits: &Limits) -> Result<(), ConfigError> {
    let limit = limits.message_bytes as usize;
    let needed = crate::internal::raft::message_bytes(raft);
    require!(
        limit >= needed,
        "limits.message_bytes",
        "is {limit}, but the limits of Raft need at least {needed}"
    );
    Ok(())
}
