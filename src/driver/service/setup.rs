//! The configuration and the addresses of a replica.

use core::any::{Any, type_name};
use core::fmt;
use std::collections::BTreeMap;
use std::sync::Mutex;

use super::transport::{check_message_limit, parse_nodes};
use super::{Location, Served};
use crate::config::ConfigError;
use crate::driver::adapter::own_address::{OwnAddress, network_methods};
use crate::driver::event_loop::error::StartError;
use crate::driver::network::options::Options;
use crate::driver::runtime::lock;
use crate::durable::Identity;
use crate::id::{ClusterId, NodeId};
use crate::internal::require;
use crate::raft;
use crate::replicated::Config;

/// Everything that a replica needs to start. See the [module](super).
///
/// # Settings
///
/// | field | default | note |
/// |---|---|---|
/// | `config.raft.election_timeout` | 150 to 300 ms | at least twice the round trip: [`docs/operate/network.md`] has a table |
/// | `config.raft.heartbeat_interval` | 50 ms | |
/// | `config.raft.disk_timeout` | 3 s | a node with a hung disk is not ready, and steps down |
/// | `config.raft.max_command_bytes` | 1 MiB | |
/// | `config.raft.lease` | off | reads without a round trip; stale if clocks exceed `max_clock_error` |
/// | `config.request_timeout` | 5 s | |
/// | `config.compact_after_bytes` | 64 MiB | growth of the log between snapshots |
/// | `config.max_disk_bytes` | the volume | a lower limit for the quota |
/// | `config.enforce_quota` | on | off admits all writes, until the disk is full |
/// | `config.sessions` | 4,096; expiry after 60 s | |
/// | `config.max_session_bytes`, `max_response_bytes` | 16 MiB, 64 MiB | retained responses of one session, and of all |
/// | `options.limits.message_bytes` | 8 MiB | equal on all nodes |
/// | `options.limits.scrub_interval` | 1 h | the pause between two scrubs. The first begins within a minute of the start |
/// | `options.limits.scrub_bytes_per_second` | 4 MiB | at this rate, 100 GiB take over 7 h. 0 switches the scrub off |
/// | `options.limits.stop_timeout` | 5 s | how long a clean stop waits for accepted work |
/// | `listen_on(socket)` | the node's own address | set it to listen on `0.0.0.0` |
///
#[cfg_attr(feature = "manual", doc = "[`docs/operate/network.md`]: crate::manual::network")]
#[derive(Debug)]
pub struct Setup {
    /// The timeouts and limits of the replica and of Raft.
    pub config: Config,
    /// The runtime and the limits of the driver. Without a listener, the node binds its own address.
    pub options: Options,
    nodes: BTreeMap<NodeId, Location>,
    /// Where this node listens. `listen` takes the listed address from `options` only at startup, because the
    /// caller may still change it there.
    pub(in crate::driver) own: OwnAddress,
    pub(super) prototype: Option<Mutex<Box<dyn Any + Send>>>,
}

impl Setup {
    /// The defaults for node `me`. `nodes` are the voters that the cluster is created with, including `me`. Once the members
    /// have changed, the log overrides this list. Its addresses still serve for members that do not answer at those in the log.
    ///
    /// An address is a text such as `"db1:7100"`, a [`SocketAddr`](std::net::SocketAddr), or a [`Location`]. Invalid text is an error of
    /// [`create`](Self::create) and [`start`](Self::start). Each address must be one that the other nodes can reach: see
    /// [`listen_on`](Self::listen_on).
    #[must_use]
    pub fn new(
        cluster: ClusterId,
        me: NodeId,
        nodes: impl IntoIterator<Item = (NodeId, impl TryInto<Location, Error: fmt::Display>)>,
    ) -> Self {
        let mut options = Options::new(Identity { cluster, node: me });
        let (locations, invalid) = parse_nodes(nodes);
        for (node, Location { endpoint, .. }) in &locations {
            if *node == me {
                options.introduce_as(endpoint.clone());
            } else {
                options.add_peer(*node, endpoint.clone());
            }
        }
        let config = Config::new(raft::Config::new(cluster, locations.keys().copied()));
        let own = OwnAddress { listed: invalid.map_or(Ok(None), Err), listen_on: None };
        Self { config, options, nodes: locations, own, prototype: None }
    }

    network_methods!();

    /// For a node that joins a running cluster: it waits until it is [added](super::Service::change_members) there. It needs no
    /// address but its own.
    #[must_use]
    pub fn joining(mut self) -> Self {
        self.config.raft.voters.clear();
        self
    }

    /// For a state machine with arguments: each start, snapshot, [restore](Self::restore) and [recovery](Self::recover) begins
    /// with the [empty](crate::replicated::StateMachine::empty) state of `prototype`, and not with the default one.
    ///
    /// With `quorate-operator`, call it in your `NodeOptions::setup`.
    #[must_use]
    pub fn with_state<S: Served>(mut self, prototype: S) -> Self {
        crate::driver::runtime::note_prototype(|| prototype.empty());
        self.prototype = Some(Mutex::new(Box::new(prototype)));
        self
    }

    pub(in crate::driver) fn empty_state<S: Served>(&self) -> Result<S, ConfigError> {
        let Some(prototype) = &self.prototype else { return Ok(S::default()) };
        lock(prototype).downcast_ref().map(S::empty).ok_or_else(|| ConfigError {
            field: "with_state",
            problem: format!(
                "has another type than {}: pass the state machine that is started",
                type_name::<S>()
            ),
        })
    }

    /// Binds our listening socket, unless the options have a listener or a custom link. Returns the parts of
    /// the setup.
    pub(super) fn listen(self) -> Result<(Config, Options, BTreeMap<NodeId, Location>), StartError> {
        let Self { config, mut options, nodes, mut own, .. } = self;
        own.listed = Ok(options.own_endpoint());
        own.listen(&mut options)?;
        Ok((config, options, nodes))
    }

    #[cfg(any(feature = "saga", feature = "sharding"))]
    pub(in crate::driver) const fn nodes(&self) -> &BTreeMap<NodeId, Location> {
        &self.nodes
    }

    pub(in crate::driver) fn validate(&self) -> Result<(), ConfigError> {
        self.validate_with(&self.config)
    }

    pub(super) fn validate_with(&self, config: &Config) -> Result<(), ConfigError> {
        let me = self.options.identity.node;
        self.own.validate()?;
        require!(self.nodes.contains_key(&me), "nodes", "lacks {me}, this node itself: add its address");
        config.validate(me)?;
        check_message_limit(&config.raft, &self.options)
    }
}
