//! Recovers a replica, and runs it.

use std::sync::Arc;

use super::health::Published;
use super::hosted::{Guarded, Hosted};
use super::members::View;
use super::router::Router;
use super::{Event, Node, Served, Service, Setup};
use crate::driver::gauge::Gauge;
use crate::driver::node::launch_gauged;
use crate::driver::{StartError, Store};
use crate::raft::{Cell, Entry, Role};
use crate::replicated::{Member, Operation, Replica};

impl Setup {
    /// Starts the node on any store.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start_with<S: Served>(
        self,
        store: impl Store<Cell, Entry<Operation>> + 'static,
    ) -> Result<Service<S>, StartError> {
        self.validate().map_err(StartError::Options)?;
        let prototype = Guarded::new(self.empty_state().map_err(StartError::Options)?);
        let (mut config, options, nodes) = self.listen()?;
        // `Hosted` reads the clock after each call.
        config.max_calls_per_step = 1;
        let replica = Replica::<Guarded<S>>::recover_with(
            Member { me: options.identity.node, config: Arc::new(config) },
            &store,
            &prototype,
        )?;
        let membership = Arc::clone(replica.raft().membership());
        let router = Router::new(View::new(nodes, membership), Published::new(&replica));
        #[cfg(feature = "tls")]
        crate::driver::lock(&router.state.health).tls.clone_from(&options.tls);
        if matches!(replica.raft().role(), Role::Registering { .. }) {
            router.report(Event::Registering);
        }
        let state = Arc::clone(&router.state);
        let mut gauge = Gauge::default();
        gauge.measure(&store);
        let hosted = Hosted::new(replica, Arc::clone(&state), Arc::clone(&gauge.reading));
        Ok(Service(Arc::new(Node {
            handle: launch_gauged(options, hosted, store, router, Some(gauge))?,
            state,
        })))
    }
}
