//! One interface to the running nodes of all families: stop, join, probes and metrics.

use core::pin::Pin;

use crate::driver::event_loop::Driven;
use crate::driver::event_loop::error::NodeError;
use crate::driver::event_loop::node::Handle;
use crate::driver::runtime::metrics::Metrics;

/// The handle of a running node of any family, for a supervisor, for liveness and readiness probes, and for monitors.
///
/// If a handle has a method of the same name, both do the same. Only the joins wait for the node.
///
/// ```
/// use quorate::driver::{NodeError, running::RunningNode};
///
/// fn stop_all(nodes: &[Box<dyn RunningNode>]) -> Vec<NodeError> {
///     nodes.iter().for_each(|node| node.shutdown_gracefully());
///     nodes.iter().filter_map(|node| node.join().err()).collect()
/// }
/// ```
///
/// # Live and ready
/// | the node | live | ready |
/// |---|---|---|
/// | serves | yes | yes |
/// | lacks its leader or its quorum, or catches up | yes | no |
/// | receives its leader's heartbeats, but cannot connect to it | yes | no, after four times the longest election timeout |
/// | is a CRDT replica that cannot catch up until you call `take_lost` | yes | no |
/// | is in a clean stop | yes | no |
/// | has a disk that hangs | for a minute | no, after a few seconds |
/// | has stopped, or has failed | no | no |
///
/// A CRDT, a node for calls, a `Host`, a served resource and a coordinator without replicas need no quorum. They are ready without their peers.
/// A leader judges its quorum by heartbeats, and a leaderless member by its connections. So both stay ready beside peers whose disks hang. Probe every node.
pub trait RunningNode: Send + Sync {
    /// Begins a clean stop: the node refuses new requests, and finishes the accepted ones within a timeout.
    fn shutdown(&self);

    /// Begins a clean stop in which a leader first transfers its leadership. Call this at `SIGTERM`.
    ///
    /// A `Host` transfers none: stop its groups first.
    fn shutdown_gracefully(&self) {
        self.shutdown();
    }

    /// Stops the node as a crash would.
    fn shutdown_now(&self);

    /// Blocks until the node has stopped, and has closed its sockets and its store.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure, or left work [unfinished](NodeError::Unfinished).
    fn join(&self) -> Result<(), NodeError>;

    /// As [`join`](Self::join), for asynchronous code.
    fn join_async(&self) -> Joining<'_>;

    /// The answer for a liveness probe. False once the node has stopped or failed, or its disk has hung for a minute. On Raft, the
    /// same limit applies to the state machine.
    ///
    /// A node is live without a quorum, because no restart brings one. It is live during a clean stop, which a kill would cut short.
    fn is_live(&self) -> bool;

    /// The answer for a readiness probe: whether the node can serve requests, as far as it knows. False once a clean stop has begun.
    ///
    /// A node on Raft must reach a leader, and have caught up. A leaderless member needs a store that counts, and connections to a
    /// quorum. Any other node only has to run. By default, no node is ready once its disk has hung for 3 s.
    ///
    /// A busy node of a service stays ready as long as the committed commands that it has received wait for less
    /// than `request_timeout`. Otherwise a load balancer would drop all nodes together, although they still
    /// answer in time. If you raise that timeout, the local reads of a ready node can be that much older. A
    /// follower that does not receive committed entries becomes unready after four election timeouts, and so
    /// does a lagging replica of sagas or transactions.
    fn is_ready(&self) -> bool;

    /// The node's counters since its start.
    fn metrics(&self) -> Metrics;

    /// The text for a `/metrics` route: the gauges `quorate_live` and `quorate_ready`, the [counters](Self::metrics), and the family's
    /// own samples. A node of shards has those gauges for each group, and `quorate_sharding_ready` for itself.
    fn to_prometheus(&self) -> String;
}

pub(in crate::driver) type Joining<'a> = Pin<Box<dyn Future<Output = Result<(), NodeError>> + Send + 'a>>;

/// Implements the stop, join and metrics methods of [`RunningNode`] by calling the handle's inherent methods
/// of the same names.
macro_rules! forward_lifecycle {
    () => {
        fn shutdown(&self) {
            self.shutdown();
        }

        fn shutdown_now(&self) {
            self.shutdown_now();
        }

        fn join(&self) -> Result<(), NodeError> {
            self.join()
        }

        fn join_async(&self) -> $crate::driver::adapter::running::Joining<'_> {
            Box::pin(self.join_async())
        }

        fn metrics(&self) -> $crate::driver::runtime::metrics::Metrics {
            self.metrics()
        }
    };
}

/// Implements the probe methods of `RunningNode` through the handle's `health()`, which may return `Health`
/// or `NodeHealth`.
macro_rules! forward_probes {
    () => {
        fn is_live(&self) -> bool {
            self.health().is_live()
        }

        fn is_ready(&self) -> bool {
            self.health().is_ready()
        }

        fn to_prometheus(&self) -> String {
            self.health().to_prometheus()
        }
    };
}

#[allow(unused_imports, reason = "each adapter is a feature")]
pub(in crate::driver) use {forward_lifecycle, forward_probes};

impl<Mc: Driven> RunningNode for Handle<Mc> {
    forward_lifecycle!();
    forward_probes!();
}
