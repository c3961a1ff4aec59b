//! Deterministic simulation with fault injection: long runs in virtual time, each reproducible from its seed.
//! A run first injects faults of every kind, and then stops injecting them. Every property must hold
//! throughout, and in the second phase the protocol must *heal*, that is, recover and answer all requests.
//!
//! A simulation runs the same world that exhaustive search explores. A run is a list of
//! [`Action`](crate::world::Action)s, so its trace can be replayed, minimised and drawn like any other.
//!
//! # A run
//! The seed determines the protocol's own parameters ([`Seeds::new`]) and the faults. The protocol then runs
//! under these faults for a given number of events, and every property is evaluated after every event. Then the faults
//! end: no message is lost, every node is up, every link works, all clocks are right. Within
//! [`Simulated::heals_within`], in virtual time, every request must be answered and [`Simulated::is_settled`] must
//! hold; otherwise [`HEALS`] is violated.
//!
//! Two kinds of faults occur only where a protocol declares that it survives them ([`FaultModel`]), each in some of the
//! seeds: an operator starts a node with the wrong disk or the wrong configuration
//! ([`Mistake`](crate::world::Mistake)), and disks or links stay slow after all other faults have ended.
//! Likewise, a protocol may declare [slow reads](Simulated::slowest_read), and [nodes that stay
//! down](FaultModel::lost_max) from some moment of a run on.
//!
//! # Differences from a search
//! - In a world, crash and restart are one action, so the simulator adds the downtime. Until the node is up,
//!   messages to it are lost and its timers wait.
//! - A world's network is a set, so the simulator counts the copies of each message itself. Every arrival but
//!   the last is a `Duplicate`, and losing the last copy is a `Drop`.
//! - No reductions apply, because a long run never visits a state twice.
//! - When the faults end, the simulator discards its schedule and reschedules every message in flight,
//!   pending write and timer from the world alone. So the trace up to that moment is enough to reproduce a
//!   failure to heal.

// | file | concern |
// |---|---|
// | `rng.rs` | random numbers from a seed |
// | `queue.rs` | event queue in virtual time |
// | `faults.rs` | the faults of one run, and those that a protocol tolerates |
// | `targeted.rs` | targeted faults: which ones, and when they hit the current leader |
// | `partition.rs` | shapes of network partitions |
// | `phase.rs` | the event loop of a world under faults; `phase/network.rs`, `phase/nodes.rs`, `phase/targeted.rs` |
// | `host.rs` | the host of a node: up, paused or down, its disk, its clock |
// | `record.rs` | the record of a run: counts, open requests, reached properties |
// | `features.rs` | the pairs of features that met in a run |
// | `timeline.rs` | the times of past events, for properties that depend on time |
// | `digest.rs` | the trace hash |
// | `run.rs` | one seed: a phase with faults, one without |
// | `shrink.rs` | shortens the trace of a failing run |
// | `campaign.rs` | many seeds on many threads |
// | `erased.rs` | the calls of the protocol; the other files do not know its types, and are compiled once |

mod campaign;
mod digest;
mod erased;
mod faults;
mod features;
mod host;
mod partition;
mod phase;
mod queue;
mod record;
mod rng;
mod run;
mod shrink;
mod targeted;
mod timeline;

use std::time::Duration;

use quorate::id::NodeId;
use quorate::ledger::OutputOf;
use quorate::time::Delay;

use crate::spec::{Data, MessageOf, NoticeOf, RequestOf, Spec, TimerOf};
use crate::world::{ActionOf, Limits, Rules, World};

pub use crate::replay::NOTHING_WITHHELD;
#[cfg(feature = "cli")]
pub(crate) use campaign::run_quietly;
pub use campaign::{
    Campaign, EXPLAINED_MAX, Reached, Report, UNREACHED_EVENTS_MIN, UNREACHED_SEEDS_MIN, campaign,
};
pub use digest::TraceHash;
pub use faults::FaultModel;
pub use features::Feature;
pub use record::Tally;
pub use rng::{Rng, to_u32, to_usize};
pub use run::{ExplainedFailure, Options, SeedFailure, SeedReport, Seeds, Simulation};
pub use timeline::Timeline;

/// Property: once the faults end, every request is answered and the protocol settles within its time.
pub const HEALS: &str = "the protocol heals once the faults end";
/// Property: no request is answered twice, and no answer lacks a request.
pub const ANSWERED_ONCE: &str = "a request is answered at most once";
/// A property that is violated on purpose in one seed of a hundred, to test that violations are noticed.
pub const CANARY: &str = "canary: this never happens";

/// A protocol that can be simulated.
///
/// [`Spec::exceeded_bound`] must return `None` in a
/// simulation, where a withheld action is a failure. A simulation is bounded only by its number of events.
///
/// Trace files hold the whole spec, so that a replay runs under the same parameters.
pub trait Simulated: Spec + Data {
    /// Simpler variants of this protocol, each simplified in one way: fewer nodes, or a feature switched off. The trace
    /// of a violation is reported for the simplest variant that still shows it.
    fn simpler(&self) -> Vec<Self> {
        Vec::new()
    }

    /// The time in which the protocol detects a failure. The intervals and durations of faults are proportional to it.
    fn detection_time(&self) -> Duration;

    /// The faults that the protocol tolerates. By default, any number of nodes may be down or disconnected.
    /// That suits a protocol that loses only liveness in that case, because liveness is checked after the
    /// faults end.
    fn fault_model(&self) -> FaultModel {
        FaultModel::intact_disks(self.nodes())
    }

    /// Whether `node` may crash. A node that stands for the environment may not.
    fn can_crash(&self, node: NodeId) -> bool {
        let _ = node;
        true
    }

    /// Whether all clocks run at the same rate, for protocols that model the error of their clocks themselves.
    fn has_exact_clocks(&self) -> bool {
        false
    }

    /// The longest time that a read from disk may take while faults are injected. With `None`, reads are not slowed down.
    fn slowest_read(&self) -> Option<Duration> {
        None
    }

    /// The features of the protocol, in the same order for all parameters. A run reports which pairs of them and of its
    /// faults were in use at the same moment: see [`Coverage::feature_pairs`](crate::coverage::Coverage::feature_pairs).
    fn features(&self) -> &[Feature<Self>] {
        &[]
    }

    /// States that a campaign must reach, such as three features in use simultaneously. Their names must
    /// differ from those of the properties. A spec whose parameters rule out a state may omit it.
    ///
    /// [`Report::reached`] counts the seeds that reached each. If at least 100 seeds of at least 5,000 events list a
    /// state and none reaches it, the campaign does not pass ([`Report::missed`]). A smaller one, such as the replay of one
    /// seed, only counts. So aim at a state until several of a hundred such seeds reach it.
    fn must_reach(&self) -> &[Feature<Self>] {
        &[]
    }

    /// The node that targeted faults hit, usually the current leader, and the number of its leadership, such as its
    /// term: the number changes when a node is elected anew. `None` if there is no leader, or all nodes are alike.
    fn fault_target(&self, world: &World<Self>) -> Option<(NodeId, u64)> {
        let _ = world;
        None
    }

    /// The largest number of requests while faults are injected, so that histories stay bounded.
    fn requests_max(&self) -> u64 {
        u64::MAX
    }

    /// An upper limit on the average time between two requests, for features that are only used together
    /// under load. Each run picks its own average at random, which is then capped at this limit.
    fn longest_request_interval(&self) -> Duration {
        Duration::MAX
    }

    /// The next request and the node that it goes to; `serial` is the number of requests made before. `None` if no
    /// client has a request now.
    fn next_request(
        &self,
        world: &World<Self>,
        serial: u64,
        rng: &mut Rng,
    ) -> Option<(NodeId, RequestOf<Self>)>;

    /// For shrinking: returns `request`, or a similar one if it refers to something that no longer exists in
    /// `world` because earlier actions were removed. Implementing this lets traces shrink further.
    fn request_like(&self, world: &World<Self>, request: &RequestOf<Self>) -> RequestOf<Self> {
        let _ = world;
        request.clone()
    }

    /// Whether a correct application would still make `request` when it reaches `node`. The node may have been paused
    /// since the request was drawn, or a shrunk trace may lack what led to it. Requests that are no longer valid are
    /// not made.
    fn is_still_valid(&self, world: &World<Self>, node: NodeId, request: &RequestOf<Self>) -> bool {
        let _ = (world, node, request);
        true
    }

    /// A number that identifies `request` and its answer. `None` if only the protocol's own properties check the
    /// answers.
    fn request_number(&self, request: &RequestOf<Self>) -> Option<u64> {
        let _ = request;
        None
    }

    /// The number of the request that a notice answers.
    fn answered_number(&self, notice: &NoticeOf<Self>) -> Option<u64> {
        let _ = notice;
        None
    }

    /// The size of a message on links with a [bandwidth](FaultModel::slowest_byte).
    fn message_bytes(&self, message: &MessageOf<Self>) -> u64 {
        let _ = message;
        0
    }

    /// Checks properties that depend on time, after each action. `outputs` left its node.
    ///
    /// # Errors
    /// The name of the violated property.
    fn observe_time(
        &self,
        timeline: &mut Timeline,
        action: &ActionOf<Self>,
        outputs: &[&OutputOf<Self::Machine>],
        after: &World<Self>,
    ) -> Result<(), &'static str> {
        let _ = (timeline, action, outputs, after);
        Ok(())
    }

    /// The range of a timer's delay. It is needed at the start of each phase, when the simulator schedules
    /// timers that are already set and so does not know their delay.
    fn timer_delay(&self, timer: TimerOf<Self>) -> Delay;

    /// The next request after the faults have ended, and its node: it should show whether the protocol works again. No
    /// other request has the same `serial`.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, RequestOf<Self>)>;

    /// Whether the protocol has healed.
    fn is_settled(&self, world: &World<Self>) -> bool;

    /// Whether the other nodes have healed, although these are [lost for good](FaultModel::lost_max).
    fn is_settled_without(&self, world: &World<Self>, lost: &[NodeId]) -> bool {
        let _ = lost;
        self.is_settled(world)
    }

    /// The virtual time that healing may take with fast disks. Where disks or links stay slow
    /// ([`FaultModel::slowest_write`], [`FaultModel::slowest_message`]), the time grows by the ratio of a write and a
    /// round trip to the [detection time](Self::detection_time).
    fn heals_within(&self) -> Duration;
}

/// The rules of a simulation of `spec`. Traces of the simulation replay under the same rules.
#[must_use]
pub fn rules<S: Simulated>(spec: S) -> Rules<S> {
    Rules::new(spec, Limits::default()).for_simulation()
}

/// Whole nanoseconds, saturating.
fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
