//! Simulation support for each adapter: how to stop it, and shortcuts that start a whole cluster in one call.

use super::Daemon;
#[allow(unused_imports, reason = "each adapter is a feature")]
use crate::driver;
use crate::driver::event_loop::Driven;
use crate::driver::event_loop::error::NodeError;
use crate::driver::event_loop::node::Handle;

/// Implements [`Daemon`] for the type `$handle`, whose method `$stop` begins a graceful shutdown.
macro_rules! daemon {
    ([$($parameters:tt)*] $handle:ty, $stop:ident) => {
        impl<$($parameters)*> Daemon for $handle {
            fn stop(&self) {
                self.$stop();
            }

            async fn ended(&self) -> Result<(), NodeError> {
                self.join_async().await
            }
        }
    };
}

daemon!([M: Driven] Handle<M>, shutdown);
daemon!([S: driver::service::Served] driver::service::Service<S>, shutdown_gracefully);
daemon!([] driver::service::Host, shutdown);
#[cfg(feature = "coordination")]
daemon!([] driver::coordination::KeyspaceNode, shutdown);
#[cfg(feature = "events")]
daemon!([] driver::events::EventNode, shutdown);
#[cfg(feature = "sharding")]
daemon!([S: driver::sharding::Sharded] driver::sharding::Node<S>, shutdown_gracefully);
#[cfg(feature = "saga")]
daemon!([] driver::sagas::Sagas, shutdown);
#[cfg(feature = "commit")]
daemon!([W: driver::transactions::Work] driver::transactions::Transactions<W>, shutdown);
#[cfg(feature = "commit")]
daemon!([W: driver::transactions::Work] driver::transactions::ResourceServer<W>, shutdown);
#[cfg(feature = "crdt")]
daemon!([S: driver::crdt::Syncable] driver::crdt::SyncedCrdt<S>, shutdown);
#[cfg(feature = "leaderless")]
daemon!([K: 'static, V: 'static] driver::leaderless::Leaderless<K, V>, shutdown);
#[cfg(feature = "rpc")]
daemon!([] driver::rpc::Rpc, shutdown);

/// Clusters with the limits that the seed draws. For other settings or adapters, write the program with [`nodes`](Self::nodes).
impl super::Sim {
    /// A replicated service with the state machine `S`.
    #[must_use]
    pub fn service<S: driver::service::Served>(
        self,
        count: usize,
    ) -> super::SimNodes<driver::service::Service<S>> {
        self.nodes(count, |boot| Ok(created(boot)?.start(boot.directory())?))
    }

    /// A keyspace, with its locks and other recipes.
    #[cfg(feature = "coordination")]
    #[must_use]
    pub fn keyspace(self, count: usize) -> super::SimNodes<driver::coordination::KeyspaceNode> {
        self.nodes(count, |boot| {
            Ok(driver::coordination::KeyspaceNode::start(created(boot)?, boot.directory())?)
        })
    }

    /// An event store, with its topics and queues.
    #[cfg(feature = "events")]
    #[must_use]
    pub fn events(self, count: usize) -> super::SimNodes<driver::events::EventNode> {
        self.nodes(count, |boot| Ok(driver::events::EventNode::start(created(boot)?, boot.directory())?))
    }

    /// A store of sagas with one definition. One node has one directory; more nodes replicate it.
    #[cfg(feature = "saga")]
    #[must_use]
    pub fn sagas<I: 'static>(
        self,
        count: usize,
        saga: &driver::sagas::Saga<I>,
    ) -> super::SimNodes<driver::sagas::Sagas> {
        let saga = saga.clone();
        self.nodes(count, move |boot| {
            let mut setup = driver::sagas::Setup::new().with(&saga);
            if count > 1 {
                setup = setup.replicated(boot.cluster(), boot.me(), boot.members());
            }
            if boot.is_joining() {
                setup = setup.joining();
            }
            boot.vary_limits(&mut setup.options.limits);
            setup.raft.iter_mut().for_each(|raft| boot.vary_raft(raft));
            if boot.is_first() {
                setup.create(boot.directory())?;
            }
            Ok(setup.start(boot.directory())?)
        })
    }
}

/// Returns the service setup for this node, after creating its store if this is the first start.
fn created(boot: &super::Boot) -> Result<driver::service::Setup, driver::event_loop::error::StartError> {
    let setup = boot.service_setup();
    if boot.is_first() {
        setup.create(boot.directory())?;
    }
    Ok(setup)
}
