//! Congestion control for prepares. If a participant or its link is the bottleneck, a backlog builds up until
//! every vote arrives after its transaction has aborted. Retransmissions make that worse, because each
//! carries the work again. Two rules prevent it:
//!
//! - While votes are late, a transaction begins only if the [`Window`] of each participant has capacity.
//! - A prepare that is merely queued behind others is not retransmitted.
//!
//! A *route* is the set of nodes that a vote tells us about. In two-phase commit that is one participant. A
//! leader of Paxos Commit learns all votes together, so its route is the whole set of resource managers.
//!
//! Time is counted in periods of the resend timer. The *age* of a prepare is the number of expiries since it
//! was first sent. We track a route only from an expiry at which it has a backlog. So a coordinator with few
//! open transactions, as in a model check, keeps no state here. Nothing here affects safety.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::config::Config;
use super::ids::{Nodes, TxId};
use crate::id::NodeId;
use crate::time::Delay;
use crate::window::{Load, Timing, Window};

/// Roughly what a prepare costs besides its work.
const PREPARE_OVERHEAD_BYTES: usize = 64;
/// Gives an empty window a headroom of four prepares. A resource may serve only a few in a second, so the
/// usual headroom could by itself take longer than the vote timeout.
const MAX_REQUESTS: usize = 8;
/// Copies of so few bytes do not congest a link.
const PROBE_BYTES: usize = 16 << 10;

/// The age of a prepare, and the number of its transaction. Of two prepares, the greater was sent first.
type Seniority = (u32, Reverse<u64>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Congestion {
    /// Sorted by `nodes`.
    routes: Vec<Route>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Route {
    nodes: Nodes,
    window: Window,
    /// The prepares that were unanswered at the last expiry, plus those begun and minus those answered since.
    in_flight: Load,
    /// The youngest prepare that was answered in this period, and in the last one.
    fastest: Option<Seniority>,
    fastest_before: Option<Seniority>,
    /// The number of the newest transaction whose prepare waits for the vote for a probe.
    withheld: Option<u64>,
    /// Whether the votes have paused since they were last prompt.
    has_paused: bool,
    /// The expiries since the last message of any kind.
    silent_periods: u32,
    /// The bytes of the prepares that [`Congestion::may_resend`] has not been asked about since the last expiry.
    newer_bytes: usize,
}

impl Congestion {
    /// Whether no route is tracked. Until then the resend timer must run, even without a transaction.
    pub(super) const fn is_idle(&self) -> bool {
        self.routes.is_empty()
    }

    pub(super) fn has_room(&self, route: &[NodeId]) -> bool {
        let route = self.search(route).ok().and_then(|at| self.routes.get(at));
        route.is_none_or(|it| !it.window.is_limiting() || it.window.has_room(it.in_flight, MAX_REQUESTS))
    }

    /// Counts a prepare from the start of its transaction, even if it must wait for its turn. Otherwise one
    /// free slot would admit all transactions that prepare at another participant first.
    pub(super) fn on_begin(&mut self, route: &[NodeId], work_bytes: usize) {
        let Some(route) = self.get_mut(route) else { return };
        route.in_flight = route.in_flight.plus(load(work_bytes));
    }

    pub(super) fn on_message(&mut self, route: &[NodeId]) {
        let Some(route) = self.get_mut(route) else { return };
        route.silent_periods = 0;
    }

    /// Called when a prepare is answered before its transaction has aborted. Returns true if that shows the
    /// withheld prepares to be lost. The caller then sets the resend timer to [`short_period`].
    pub(super) fn on_vote(&mut self, route: &[NodeId], work_bytes: usize, age: u32, tx: TxId) -> bool {
        let Some(route) = self.get_mut(route) else { return false };
        route.silent_periods = 0;
        route.in_flight = route.in_flight.minus(load(work_bytes));
        route.window.on_success(load(work_bytes));
        let seniority = (age, Reverse(tx.number));
        route.fastest = Some(route.fastest.map_or(seniority, |earlier| earlier.min(seniority)));
        route.withheld.take_if(|withheld| *withheld < tx.number).is_some()
    }

    /// Called at each expiry of the resend timer, with the route, the bytes of work and the age of each
    /// prepare that is sent and not answered.
    pub(super) fn end_period(
        &mut self,
        unanswered: impl Iterator<Item = (Nodes, usize, u32)>,
        config: &Config,
    ) {
        let mut backlogs = alloc::vec![(Load::NONE, 0); self.routes.len()];
        for (nodes, work_bytes, age) in unanswered {
            let at = self.search(&nodes).unwrap_or_else(|at| {
                self.routes.insert(at, Route { nodes, ..Route::default() });
                backlogs.insert(at, (Load::NONE, 0));
                at
            });
            if let Some((backlog, oldest)) = backlogs.get_mut(at) {
                *backlog = backlog.plus(load(work_bytes));
                *oldest = age.max(*oldest);
            }
        }
        for (route, (backlog, oldest)) in self.routes.iter_mut().zip(backlogs) {
            route.end_period(backlog, oldest, timing(config));
        }
        let empty = Window::default();
        self.routes.retain(|it| it.window.is_limiting() || !empty.has_room(it.in_flight, MAX_REQUESTS));
    }

    /// Whether to send a prepare again. Ask after [`end_period`](Self::end_period), oldest transaction first.
    pub(super) fn may_resend(&mut self, route: &[NodeId], work_bytes: usize, age: u32, tx: TxId) -> bool {
        let Some(route) = self.get_mut(route) else { return true };
        let is_small_tail = route.newer_bytes <= PROBE_BYTES;
        route.newer_bytes = route.newer_bytes.saturating_sub(load(work_bytes).bytes);
        // A connection delivers in order, so a prepare may be lost only if a younger one has been answered.
        // If none was answered, copies could pile up in a stalled link. So we send only the newest prepares,
        // as *probes* whose votes will show that the older ones are lost.
        let Some(fastest) = route.fastest_before else {
            let is_probe = route.newer_bytes < PROBE_BYTES;
            route.withheld = if is_probe { route.withheld } else { Some(tx.number) };
            return is_probe;
        };
        // A batch is sent within one period, so the ages alone would not show which prepare is younger. Nothing
        // can overtake the last prepares of a batch, so we copy them if that is cheap.
        (age, Reverse(tx.number)) > fastest || is_small_tail
    }

    #[cfg(feature = "check")]
    pub(super) fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        for route in &mut self.routes {
            crate::id::Permute::permute(&mut route.nodes, by);
            route.nodes.sort_unstable();
        }
        self.routes.sort_unstable_by(|a, b| a.nodes.cmp(&b.nodes));
    }

    fn search(&self, nodes: &[NodeId]) -> Result<usize, usize> {
        self.routes.binary_search_by(|route| route.nodes.as_slice().cmp(nodes))
    }

    fn get_mut(&mut self, nodes: &[NodeId]) -> Option<&mut Route> {
        let at = self.search(nodes).ok()?;
        self.routes.get_mut(at)
    }
}

impl Route {
    fn end_period(&mut self, backlog: Load, oldest: u32, timing: Timing) {
        // One late vote may just have waited for a lock. So the sign of a queue is that even the fastest vote
        // is late, or that a live node answers nothing in time.
        let unanswered_for = if self.silent_periods == 0 { oldest } else { 0 };
        let delay = self.fastest.map_or(unanswered_for, |(age, _)| age);
        // A queue keeps its bottleneck busy. If the votes paused while they became late, the links have become
        // longer instead. Throttling would then refuse what can commit, so we wait for most of the timeout.
        self.has_paused = self.window.has_paused() || (self.has_paused && delay > 1);
        let is_latency = self.has_paused && delay < timing.intervals(timing.timeout / 4).saturating_mul(3);
        let delay = if is_latency && !self.window.is_limiting() { 0 } else { delay };
        // The window itself keeps the delay low. Lifting it for that reason, while half of it is in use, would
        // admit the whole overload again.
        let is_needed = !self.window.has_room(self.in_flight.plus(self.in_flight), MAX_REQUESTS);
        self.window.end_interval(delay, self.window.is_limiting() && is_needed, timing);
        self.silent_periods = self.silent_periods.saturating_add(1);
        if self.silent_periods > timing.intervals(timing.timeout / 2) {
            // The node is down or hangs, so no vote would ever open the window. Let its transactions begin.
            // They commit if it returns in time, and otherwise abort with an error that names it.
            self.window = Window::default();
        }
        self.fastest_before = self.fastest.take();
        self.withheld = None;
        self.in_flight = backlog;
        self.newer_bytes = backlog.bytes;
    }
}

/// A vote may take up to two periods of the vote timer. A window of two fifths of that admits enough for a
/// resource whose prepares take most of one period, and its latency stays near one period.
pub(super) fn timing(config: &Config) -> Timing {
    let interval = config.resend_interval.min.saturating_add(config.resend_interval.max) / 2;
    Timing { timeout: config.vote_timeout.min.saturating_mul(2), interval }
}

/// How soon to retransmit once a probe has shown a loss. After a whole period, a standby leader of Paxos Commit
/// would have aborted the transactions. With no delay at all, the votes for the other probes would arrive in
/// the next period, and make the queued copies look lost too.
pub(super) fn short_period(config: &Config) -> Delay {
    Delay::exactly(config.resend_interval.min / 8)
}

const fn load(work_bytes: usize) -> Load {
    Load::one(work_bytes.saturating_add(PREPARE_OVERHEAD_BYTES))
}
