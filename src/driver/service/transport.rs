//! Prepares the transport of a node that runs Raft: parses its addresses, and checks that Raft's messages
//! fit.

use core::fmt;
use std::collections::BTreeMap;

use super::Location;
use crate::config::ConfigError;
use crate::driver::network::options::Options;
use crate::driver::runtime::limits::Limits;
use crate::id::NodeId;
use crate::internal::require;
use crate::raft;

/// Parses the list of nodes. Returns the valid addresses, and the error for the first invalid or conflicting
/// one.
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

/// Checks that Raft's largest message fits into the transport's limit. Otherwise the driver would drop it as
/// too long, and Raft would retransmit it for ever.
pub(in crate::driver) fn check_message_limit(
    raft: &raft::Config,
    options: &Options,
) -> Result<(), ConfigError> {
    check_limits(raft, &options.limits)
}

/// Tells Raft the transport's maximum message size, so that a leader rejects a membership that would not fit,
/// and calls [`fit_window`]. Call [`check_message_limit`] first, or this may silently lower Raft's size
/// limits.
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

/// Limits Raft's appends in flight to half of the send queue for a peer. A full queue drops its oldest
/// message, after which the follower would reject every append behind it.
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
