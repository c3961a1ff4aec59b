//! The configuration and the addresses of a replica.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;

use super::Address;
use crate::config::{ConfigError, require};
use crate::driver::Options;
use crate::durable::Identity;
use crate::id::{ClusterId, NodeId};
use crate::raft;
use crate::replicated::Config;

/// An upper bound for the encoding of an entry without its command, and for that of a message without its entries.
const ENTRY_OVERHEAD_BYTES: usize = 64;
const MESSAGE_OVERHEAD_BYTES: usize = 1024;

/// Everything that a replica needs to start. See the [module](super).
#[derive(Debug)]
pub struct Setup {
    /// The timeouts and limits of the replica and of Raft.
    pub config: Config,
    /// The runtime and the limits of the driver. Without a listener, the node binds its own address.
    pub options: Options,
    nodes: BTreeMap<NodeId, Address>,
}

impl Setup {
    /// The defaults for node `me`. `nodes` are the voters that the cluster is created with, including `me`. Once the members
    /// have changed, the log overrides this list.
    ///
    /// Each address must be one that the other nodes can reach. To listen on `0.0.0.0`, set [`Options::listener`].
    #[must_use]
    pub fn new(
        cluster: ClusterId,
        me: NodeId,
        nodes: impl IntoIterator<Item = (NodeId, impl Into<Address>)>,
    ) -> Self {
        let nodes: BTreeMap<NodeId, Address> =
            nodes.into_iter().map(|(node, address)| (node, address.into())).collect();
        let mut options = Options::new(Identity { cluster, node: me });
        options.peers = nodes.iter().map(|(node, address)| (*node, address.socket)).collect();
        options.introduction = options.peers.remove(&me);
        Self { config: Config::new(raft::Config::new(cluster, nodes.keys().copied())), options, nodes }
    }

    /// For a node that joins a running cluster: it waits until it is [added](super::Service::change_members) there. It needs no
    /// address but its own.
    #[must_use]
    pub fn joining(mut self) -> Self {
        self.config.raft.voters.clear();
        self
    }

    /// Runs the node on the current tokio runtime.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[cfg(feature = "tokio")]
    #[must_use]
    pub fn on_tokio(mut self) -> Self {
        self.options.runtime = crate::driver::Runtime::Tokio(tokio::runtime::Handle::current());
        self
    }

    /// Binds the node's address, unless there is a listener.
    pub(super) fn listen(self) -> io::Result<(Config, Options, BTreeMap<NodeId, Address>)> {
        let Self { config, mut options, nodes } = self;
        if let (None, Some(own)) = (&options.listener, options.introduction) {
            let explain = |error: io::Error| {
                io::Error::new(error.kind(), format!("cannot listen for other nodes on {own}: {error}"))
            };
            options.listener = Some(TcpListener::bind(own).map_err(explain)?);
        }
        Ok((config, options, nodes))
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let (me, raft) = (self.options.identity.node, &self.config.raft);
        require!(self.nodes.contains_key(&me), "nodes", "lacks {me}, this node itself: add its address");
        self.config.validate(me)?;
        // Raft would repeat a message for ever that the driver drops as too long.
        let payload = raft.max_command_bytes.max(raft.max_append_bytes).max(raft.max_chunk_bytes);
        let overhead = raft
            .max_append_entries
            .saturating_mul(ENTRY_OVERHEAD_BYTES)
            .saturating_add(MESSAGE_OVERHEAD_BYTES);
        let (limit, needed) = (self.options.limits.message_bytes as usize, payload.saturating_add(overhead));
        require!(
            limit >= needed,
            "limits.message_bytes",
            "is {limit}, but the limits of Raft need at least {needed}"
        );
        Ok(())
    }
}
