//! Recovers a replica, and runs it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::driven_replica::DrivenReplica;
use super::erased::{AnyState, Erased};
use super::members::View;
use super::node::SharedNode;
use super::port::port_options;
use super::router::Router;
use super::storage::ReplicaStore;
use super::tenancy::Tenancy;
use super::transport::fit_window;
use super::{Event, Location, Node, Served, Service, Setup};
use crate::config::ConfigError;
use crate::driver::event_loop::error::StartError;
use crate::driver::event_loop::node::launch_gauged;
use crate::driver::network::options::Options;
use crate::driver::runtime::{Runtime, lock};
use crate::driver::store::Store;
use crate::driver::store::gauge::{Gauge, Reading};
use crate::durable::{DurableState, RecoverError};
use crate::id::NodeId;
use crate::internal::replicated::{AddressBook, Publisher};
use crate::machine::Machine;
use crate::raft::{Cell, Entry, Role};
use crate::replicated::{Config, Member, Operation, Replica};

/// Creates the empty state machine for a setup. It is an instance of [`Setup::erased_state`], passed as a
/// pointer so that its callers need no type parameter.
pub(super) type EmptyState = fn(&Setup) -> Result<Box<dyn AnyState>, ConfigError>;

impl Setup {
    /// Starts the node on any store.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start_with<S: Served>(
        self,
        store: impl Store<Cell, Entry<Operation>> + 'static,
    ) -> Result<Service<S>, StartError> {
        self.launch(ReplicaStore::new(Box::new(store)), Self::erased_state::<S>).map(Service::new)
    }

    pub(super) fn erased_state<S: Served>(&self) -> Result<Box<dyn AnyState>, ConfigError> {
        Ok(Box::new(self.empty_state::<S>()?))
    }

    pub(super) fn launch(self, store: ReplicaStore, empty: EmptyState) -> Result<SharedNode, StartError> {
        let application = empty(&self).map_err(StartError::Options)?.constants().name;
        let tenancy = store.directory().map(|directory| Tenancy::check(directory, application));
        let tenancy = tenancy.transpose().map_err(StartError::Store)?;
        self.launch_prepared(store, empty, &mut |driven| {
            tenancy.as_ref().map_or(Ok(()), Tenancy::record).map_err(StartError::Store)?;
            Ok(driven)
        })
    }

    /// Recovers the replica and starts it. `prepare` is called on it before its first step.
    pub(super) fn launch_prepared(
        self,
        store: ReplicaStore,
        empty: EmptyState,
        prepare: &mut dyn FnMut(DrivenReplica) -> Result<DrivenReplica, StartError>,
    ) -> Result<SharedNode, StartError> {
        self.validate().map_err(StartError::Options)?;
        let prototype = empty(&self).map_err(StartError::Options)?;
        let (config, options, nodes) = self.listen()?;
        let mut gauge = Gauge::default();
        gauge.measure(&store);
        let site = Site::new(&options, nodes, false);
        let (driven, router) = site.recover(config, prototype, &store, Arc::clone(&gauge.reading))?;
        let driven = prepare(driven)?;
        let state = Arc::clone(&router.state);
        let handle = launch_gauged(options, driven, store, router, Some(gauge))?;
        // Stop dialling removed members that no longer answer. Only a plain node does this, because on a host
        // other groups may still need the peer.
        let weak = Arc::downgrade(&state);
        handle.shared.peers.set_dial_rule(Arc::new(move |peer, unanswered_for| {
            weak.upgrade().is_none_or(|state| lock(&state.health).dials(peer, unanswered_for))
        }));
        Ok(Node::shared(handle, state, None))
    }
}

/// The settings that a replica takes from the node or host on which it runs.
pub(super) struct Site {
    pub(super) me: NodeId,
    nodes: BTreeMap<NodeId, Location>,
    is_host: bool,
    message_bytes: usize,
    messages_out: usize,
    pub(super) runtime: Runtime,
    pub(super) port_options: Arc<Options>,
    #[cfg(feature = "tls")]
    pub(super) tls: Option<crate::driver::network::tls::Tls>,
}

impl Site {
    pub(super) fn new(options: &Options, nodes: BTreeMap<NodeId, Location>, is_host: bool) -> Self {
        Self {
            me: options.identity.node,
            nodes,
            is_host,
            message_bytes: options.limits.message_bytes as usize,
            messages_out: options.limits.messages_out,
            runtime: options.runtime.clone(),
            port_options: port_options(options),
            #[cfg(feature = "tls")]
            tls: options.tls.clone(),
        }
    }

    pub(super) fn recover(
        &self,
        mut config: Config,
        prototype: Box<dyn AnyState>,
        stored: &dyn DurableState<Cell, Entry<Operation>>,
        space: Reading,
    ) -> Result<(DrivenReplica, Router), RecoverError> {
        // Allow one call of the state machine per step, so that `DrivenReplica` can check the elapsed time
        // after each.
        config.max_calls_per_step = 1;
        fit_window(&mut config.raft, self.messages_out);
        let mut member = Member { me: self.me, config: Arc::new(config) };
        // Tell Raft the maximum message size, so that as leader it rejects a membership that would not fit.
        // This lowers none of the configured limits, because we have already validated them.
        Replica::<Erased>::fit_to_messages(&mut member, self.message_bytes).map_err(RecoverError::config)?;
        let replica = Replica::recover_with(member, stored, &Erased::new(prototype, self.runtime.clone()))?;
        let book = AddressBook::new(
            self.me,
            self.nodes.clone(),
            Arc::clone(replica.raft().membership()),
            self.is_host,
        );
        let view = View::new(book);
        let router =
            Router::new(self, replica.config(), view, Publisher::first_vitals(&replica, self.runtime.now()));
        if matches!(replica.raft().role(), Role::Registering { .. }) {
            router.report(Event::Registering);
        }
        Ok((DrivenReplica::new(replica, Arc::clone(&router.state), space), router))
    }
}
