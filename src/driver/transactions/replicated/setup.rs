//! The configuration of a replica, and its start.

use core::any::Any;
use core::fmt;
use core::panic::AssertUnwindSafe;
use core::time::Duration;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use super::{NAME_BYTES, ReplicaNode, Router};
use crate::config::{ConfigError, Member};
use crate::driver::event_loop::error::StartError;
use crate::driver::event_loop::node::launch;
use crate::driver::runtime::{random, size};
use crate::driver::service::cluster::Watched;
use crate::driver::service::{Location, transport};
use crate::driver::store::wal_store::WalStore;
use crate::driver::transactions::setup::MESSAGE_OVERHEAD_BYTES;
use crate::driver::transactions::waiters::Waiters;
use crate::driver::transactions::{Coordinating, Resource, Setup, Transactions, Work};
use crate::durable::Identity;
use crate::id::{ClusterId, NodeId};
use crate::internal::commit::{Catalog, Roster, Slot};
use crate::internal::commit_on_raft::{HostedConfig, Replica};
use crate::internal::require;
use crate::time::Delay;
use crate::{on_raft, raft};

/// How long a request waits for a leader, as a multiple of the maximum election timeout.
const ELECTIONS: u32 = 10;
/// Roughly how many steps of one transaction can wait for a Raft commit at the same time. Used to size
/// `max_pending_steps`.
const STEPS_PER_TRANSACTION: usize = 4;

/// The part of a [`Setup`] that only a replica has.
pub(in crate::driver::transactions) struct Replication {
    coordinator: NodeId,
    nodes: BTreeMap<NodeId, Location>,
    /// The [`Open`] function that starts the replica. We call it through a pointer, so that only programs
    /// that use [`Setup::replicated`] compile the replica code. It is boxed as `Any` because its type needs
    /// `W: Work`, a bound that the `Setup` struct does not have.
    open: Box<dyn Any + Send + Sync>,
}

type Open<W> = fn(Setup<W>, &Path) -> Result<Transactions<W>, StartError>;

impl Replication {
    pub(in crate::driver::transactions) fn opener<W: Work>(&self) -> Open<W> {
        *self.open.downcast_ref().unwrap_or_else(|| unreachable!("a setup never changes its type of work"))
    }
}

impl<W: Work> Setup<W> {
    /// Replica `me` of a coordinator that runs on `nodes`, so that the loss of a minority blocks no transaction. Every replica accepts
    /// requests, and the leader calls the resources. [Create](Self::create) each store once.
    ///
    /// `coordinator` is the id of all replicas together, which appears in the ids of transactions. It must differ from the id of each
    /// node, and never change. An address is a socket address, or a text such as `"db1:7100"`.
    ///
    /// Add each resource with [`shared`](Self::shared) or [`remote`](Self::remote), in the same way on all replicas.
    #[must_use]
    pub fn replicated(
        cluster: ClusterId,
        coordinator: NodeId,
        me: NodeId,
        nodes: impl IntoIterator<Item = (NodeId, impl TryInto<Location, Error: fmt::Display>)>,
    ) -> Self {
        let (nodes, invalid) = transport::parse_nodes(nodes);
        let mut setup = Self::new();
        setup.options.identity = Identity { cluster, node: me };
        setup.own.listed = invalid.map_or(Ok(nodes.get(&me).map(|own| own.endpoint.clone())), Err);
        for (node, location) in &nodes {
            if *node == me {
                // Tell peers our address when we connect. The members may have changed while we were down,
                // and a new one may not know it.
                setup.options.introduce_as(location.endpoint.clone());
            } else {
                setup.options.add_peer(*node, location.endpoint.clone());
            }
        }

        let mut raft = raft::Config::new(cluster, nodes.keys().copied());
        // A leader change aborts all undecided transactions, so use a timeout that a short stall does not
        // trigger.
        raft.election_timeout = Delay::between(Duration::from_millis(500), Duration::from_secs(1));
        raft.max_command_bytes = 2 * setup.config.max_work_bytes;
        setup.raft = Some(raft);
        setup.replication =
            Some(Replication { coordinator, nodes, open: Box::<Open<W>>::new(Self::open_replica) });
        setup
    }

    /// Adds a resource that every replica reaches under this name, such as a database server. One replica may prepare a branch, and
    /// another one commit it. A resource on one node's disk is not shared: [serve](Self::serve) it, and add it as a remote one.
    ///
    /// A deposed leader may still be in a call. So **two calls for one branch can overlap**, but they never contradict each other: both
    /// commit, or both abort, or a prepare arrives after the abort. The scan removes such a late branch.
    ///
    /// Without replicas, this equals [`resource`](Self::resource).
    ///
    /// # Late branches
    /// A deposed leader aborts its own late branch. If it has stopped, or does not know yet that it is deposed, the branch waits
    /// for the scan. So a busy row may stay locked for one `scan_interval`.
    ///
    /// # A lost route
    /// A leader may lose its route to the resource while it still reaches the other replicas. So once its scans have failed for
    /// ten of the longest election timeouts, by default 10 s, it transfers its leadership, as at a clean stop.
    ///
    /// The replicas take turns in the order of their ids, until one
    /// reaches the resource. The resource may be down for all, so each replica does that at most once in ten minutes.
    #[must_use]
    pub fn shared(mut self, name: impl Into<String>, resource: impl Resource<W>) -> Self {
        self.locals.push((name.into(), Box::new(resource)));
        self
    }

    /// This replica is no founder: it waits until the leader
    /// [adds](crate::driver::service::ClusterHandle::change_members) it. Use it for each start of that
    /// replica. Its list of nodes has itself and the current members.
    #[must_use]
    pub fn joining(mut self) -> Self {
        self.raft.iter_mut().for_each(|raft| raft.voters.clear());
        self
    }

    pub(in crate::driver::transactions) fn create_replica(&self, directory: &Path) -> Result<(), StartError> {
        let first = self.member().map_err(StartError::Options)?.raft.identity_record::<()>();
        WalStore::create(directory, self.options.identity, &[first]).map_err(StartError::Store)
    }

    fn open_replica(mut self, directory: &Path) -> Result<Transactions<W>, StartError> {
        let member = self.member().map_err(StartError::Options)?;
        let store = WalStore::open(directory, self.options.identity).map_err(StartError::Store)?;
        let mut replica = Replica::recover(member, &store)?;
        let mut resources = BTreeMap::new();
        for (name, resource) in self.locals {
            if let Some(limit) = resource.limit() {
                replica.limit_prepared(name.clone(), limit);
            }
            if let Some(limit) = resource.concurrency() {
                replica.limit_concurrent_prepares(name.clone(), limit);
            }
            resources.insert(name, resource.into());
        }
        self.own.listen(&mut self.options)?;
        // Don't limit the event loop's request queue, because it also carries the results of resource calls,
        // which must never be dropped. The limits on waiting callers and concurrent calls keep it bounded.
        self.options.limits.requests = usize::MAX;

        let nodes = self.replication.map(|replication| replication.nodes).unwrap_or_default();
        let (machine, monitor) = Watched::new(replica, nodes, &self.options);
        let unattached = monitor.handle();
        let waiters = Arc::new(Waiters::new((), self.config.max_transactions));
        let router = Router {
            resources,
            on_event: self.on_event,
            waiters: Arc::clone(&waiters),
            monitor,
            tasks: OnceLock::new(),
        };
        let handle = launch(self.options, machine, store, router)?;
        let cluster = AssertUnwindSafe(unattached.attach(&handle));
        Ok(Transactions {
            node: Coordinating::Replicated(Arc::new(ReplicaNode { handle, cluster, waiters })),
        })
    }

    fn member(&self) -> Result<on_raft::Member<Arc<HostedConfig>>, ConfigError> {
        let (Some(raft), Some(Replication { coordinator, .. })) = (&self.raft, &self.replication) else {
            return Err(ConfigError {
                field: "raft",
                problem: "is None, but the setup is replicated: retain it".into(),
            });
        };
        self.validate_replica(raft, *coordinator)?;
        let hosted_config = Arc::new(self.hosted_config(raft, *coordinator));
        let node = Member { me: self.options.identity.node, config: Arc::new(raft.clone()) };
        let mut member = on_raft::Member::new(node, *coordinator, hosted_config);
        transport::fit_to_transport(&mut member.raft, &self.options)?;
        let steps = self.config.max_transactions.saturating_mul(STEPS_PER_TRANSACTION);
        // Requests are admitted up to `max_pending_steps`, and messages up to twice that. Cap it at a third
        // of Raft's uncommitted entries, so that the last third is left for timers, which cannot be refused.
        member.max_pending_steps = steps.max(member.max_pending_steps).min(raft.max_uncommitted_entries / 3);
        member.max_pending_steps = size("transactions.max_pending_steps", member.max_pending_steps, &[4]);
        member.compact_after_bytes =
            size("transactions.compact_after_bytes", member.compact_after_bytes, &[512, 4096]);
        member.max_level = self.max_level;
        member.validate()?;
        Ok(member)
    }

    fn hosted_config(&self, raft: &raft::Config, coordinator: NodeId) -> HostedConfig {
        let mut config = self.complete_config(&[]);
        config.members = self.remotes.iter().map(|(_, node)| *node).chain([coordinator]).collect();
        // Replicas store work together with its field names. Allow for those, so that any work that a single
        // coordinator accepts also fits here.
        config.max_work_bytes = config.max_work_bytes.saturating_add(NAME_BYTES);
        let nodes = self.remotes.iter().cloned().collect();
        let limits = &self.options.limits;
        HostedConfig {
            coordinator,
            config,
            shared: self.locals.iter().map(|(name, _)| name.clone()).collect(),
            roster: Roster { nodes, mode: self.mode, has_parallel_prepares: self.parallel_prepares },
            limits: self.call_limits(),
            random: random(),
            leader_timeout: raft.election_timeout.max.saturating_mul(ELECTIONS),
            // Leave the other half of the stop timeout for the leadership transfer.
            drain_timeout: limits.stop_timeout / 2,
            max_question_bytes: (limits.message_bytes as usize).saturating_sub(MESSAGE_OVERHEAD_BYTES),
        }
    }

    fn validate_replica(&self, raft: &raft::Config, coordinator: NodeId) -> Result<(), ConfigError> {
        let me = self.options.identity.node;
        require!(
            self.own.listed.clone()?.is_some(),
            "nodes",
            "lacks {me}, this node itself: add its address"
        );
        let is_served = false;
        self.validate(is_served)?;
        if let Some(name) = &self.unshared {
            let problem = format!(
                "{name:?} belongs to one node, but the coordinator is replicated: add it with `shared` if all replicas reach the \
                 same data, and otherwise serve it and add it with `remote`"
            );
            return Err(ConfigError { field: "resource", problem });
        }
        let is_taken = self.complete_config(&[]).is_member(coordinator) || Slot::of(coordinator).is_some();
        require!(!is_taken, "coordinator", "is {coordinator}, the id of a node or a resource: use another");
        for (name, node) in &self.remotes {
            let is_replica = self.replication.as_ref().is_some_and(|it| it.nodes.contains_key(node));
            require!(
                !is_replica,
                "remote",
                "{name:?} is at the replica {node}: serve it under an id of its own"
            );
        }
        self.assign_slots(&mut Catalog { store: 0, names: Vec::new() })?;
        let limit = raft.max_command_bytes;
        let needed = self.prepare_bytes().saturating_add(NAME_BYTES);
        require!(limit >= needed, "raft.max_command_bytes", "is {limit}, but max_work_bytes needs {needed}");
        transport::check_message_limit(raft, &self.options)
    }
}
