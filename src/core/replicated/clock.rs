//! The leader's periodic work: it advances log time, and raises the state machine's version during a rolling
//! upgrade.
//!
//! *Log time* is the sum of all `Operation::Advance` entries, each of which records the time that has passed
//! on a leader's clock. Sessions and deadlines expire by log time, so that all replicas expire them at the
//! same entry. An *interval*, here and in the other files of this module, is one `clock_interval`: the period
//! of `Timer::Clock`.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::application::Application;
use super::applier::AppliedState;
use super::budget::COPY_POLL;
use super::level::Levels;
use super::request::pending::IGNORED;
use super::{Message, Operation, Replica, Timer};
use crate::id::NodeId;
use crate::machine::Context;
use crate::raft::Status;
use crate::time::{Delay, Time};

/// The unit of log time.
const TICK: Duration = Duration::from_millis(1);

/// The state of a leader between two expiries of [`Timer::Clock`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Clock {
    /// The reading of our clock up to which time has been accounted for. It never decreases while we lead, so
    /// no time is counted twice if the clock steps back.
    counted: Time,
    /// The versions that members have reported in this interval. Older reports do not count: their sender may have been
    /// downgraded since.
    reports: BTreeMap<NodeId, u32>,
    pub(super) levels: Levels,
    /// Set while the state has a deadline.
    #[cfg_attr(feature = "check", permute(skip))]
    alarm: Option<Alarm>,
    /// Whether the state's next deadline may have changed, so that `serve_deadline` must run. False between
    /// steps.
    pub(super) is_stale: bool,
}

/// The leader's timer for the next deadline of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Alarm {
    /// Since when this leader knows of a deadline.
    since: Time,
    /// When [`Timer::Deadline`] expires, if it is set.
    due: Option<Time>,
    /// Whether we have proposed an `Advance` that is not applied yet. `serve_deadline` proposes no other
    /// until then. If the entry is lost, [`Timer::Clock`] proposes the next one.
    is_advancing: bool,
}

impl Clock {
    pub(super) const fn on_applied(&mut self, is_advance: bool) {
        self.is_stale = true;
        if is_advance && let Some(alarm) = &mut self.alarm {
            alarm.is_advancing = false;
        }
    }

    pub(super) const fn on_deadline_timeout(&mut self) {
        self.is_stale = true;
        if let Some(alarm) = &mut self.alarm {
            alarm.due = None;
        }
    }
}

impl<S: Application> Replica<S> {
    /// The active version.
    pub(super) const fn version(&self) -> u32 {
        self.applier.state.version
    }

    pub(super) fn supported_version(&self) -> u32 {
        self.state().constants().version.min(self.config.max_version)
    }

    pub(super) fn set_clock_timer(&self, cx: &mut impl Context<Self>) {
        cx.set_timer(Timer::Clock, Delay::exactly(self.config.clock_interval));
    }

    /// Resets the clock after a change of leader. A new leader counts time only from now on, because its
    /// predecessor may already have counted the time before.
    pub(super) fn restart_clock(&mut self, now: Time) {
        let counted = if self.raft().is_leader() { now } else { Time::ZERO };
        self.clock = Clock { counted, ..Clock::default() };
    }

    pub(super) fn on_clock_timeout(&mut self, cx: &mut impl Context<Self>) {
        self.set_clock_timer(cx);
        self.acknowledge_own_session(cx);
        // A session keeps the leader appending entries until it expires, even after the last deadline has
        // passed. So we open ours in advance only where clients have sessions anyway.
        if self.sessions().next().is_some() {
            self.prepare_for_keep_alive(cx);
        }
        self.continue_catching_up(cx);
        self.on_quota_interval(cx);
        self.on_repair_interval(cx);
        self.on_retirement_interval(cx.now());
        self.continue_dispute(cx);
        if self.raft().is_leader() {
            self.advance_log_time(cx);
            self.raise_version(cx);
            self.check_levels(cx);
            self.request_digests(cx);
        }
    }

    /// Proposes an `Advance` for the time since the last one, if there is a session or a deadline that could
    /// expire. We never retry the entry: losing it only makes things expire later.
    fn advance_log_time(&mut self, cx: &mut impl Context<Self>) {
        // A new cluster may still wait for its first version, and we would halt at an entry before that.
        if self.applier.state.is_retired() {
            return;
        }
        if self.clock.alarm.is_some() {
            // If we were stalled, for example in a paused process, lease renewals have queued up and will
            // follow this entry in the log. Counting the whole stall would expire all those leases first, so
            // count at most two intervals.
            let stall = cx
                .now()
                .since(self.clock.counted)
                .saturating_sub(self.config.clock_interval.max(TICK).saturating_mul(2));
            self.clock.counted = self.clock.counted.after(stall);
        }
        let elapsed_ms = u32::try_from(cx.now().since(self.clock.counted).as_millis()).unwrap_or(u32::MAX);
        self.clock.counted = self.clock.counted.after(Duration::from_millis(elapsed_ms.into()));
        if elapsed_ms > 0 && (self.sessions().next().is_some() || self.clock.alarm.is_some()) {
            self.clock.alarm.iter_mut().for_each(|alarm| alarm.is_advancing = true);
            self.propose(IGNORED, Operation::Advance { elapsed_ms }, cx);
        }
    }

    /// At the leader: advances log time if a deadline of the state is due, or sets a timer for it.
    pub(super) fn serve_deadline(&mut self, cx: &mut impl Context<Self>) {
        self.clock.is_stale = false;
        if self.leadership().is_none() || self.clock.alarm.is_some_and(|alarm| alarm.is_advancing) {
            return;
        }
        if self.state().is_copying_snapshot() {
            return cx.set_timer(Timer::Deadline, Delay::exactly(COPY_POLL));
        }
        let Some(left) = self.state().next_deadline() else { return self.clock.alarm = None };
        let (now, counted) = (cx.now(), self.clock.counted);
        let alarm = self.clock.alarm.get_or_insert(Alarm { since: now, due: None, is_advancing: false });
        // The time since a leader's last `Advance` is lost when it is deposed, so with a series of short
        // leaderships a distant deadline would never come. So we advance after one heartbeat interval at
        // first, and then double the gap each time.
        let longest = counted.since(alarm.since).max(self.config.raft.heartbeat_interval);
        let ticks = left.min(longest).as_nanos().div_ceil(TICK.as_nanos()).max(1);
        let due = counted.after(TICK.saturating_mul(u32::try_from(ticks).unwrap_or(u32::MAX)));
        if now.since(counted) >= TICK && due <= now {
            self.advance_log_time(cx);
        } else if alarm.due.is_none_or(|set| due < set) {
            alarm.due = Some(due);
            cx.set_timer(Timer::Deadline, Delay::exactly(due.since(now).max(TICK)));
        }
    }

    pub(super) fn on_supports(&mut self, from: NodeId, version: u32, cx: &mut impl Context<Self>) {
        if self.raft().is_leader() && self.raft().membership().get(from).is_some() {
            self.clock.reports.insert(from, version);
            if self.choose_first_version(cx) {
                self.check_levels(cx);
            }
        }
    }

    pub(super) fn other_members(&self) -> impl Iterator<Item = NodeId> {
        let members = self.raft().membership().members().iter();
        members
            .filter(|member| member.node != self.raft().id() && member.status != Status::Removed)
            .map(|member| member.node)
    }

    /// The highest version that all members support, learners included. `None` while that depends on a member
    /// that has not reported in this interval.
    pub(super) fn common_version(&self) -> Option<u32> {
        let reports = || self.other_members().map(|node| self.clock.reports.get(&node).copied());
        let lowest = reports().flatten().fold(self.supported_version(), u32::min);
        (lowest <= self.version() || reports().all(|report| report.is_some())).then_some(lowest)
    }

    /// Proposes the common version, if that is above the active one. Otherwise, if we support a higher
    /// version, asks the members for theirs again.
    fn raise_version(&mut self, cx: &mut impl Context<Self>) {
        let raised = self.common_version().filter(|version| *version > self.version());
        self.clock.reports.clear();
        if let Some(version) = raised {
            self.propose(IGNORED, Operation::SetVersion(version), cx);
        } else if self.supported_version() > self.version() {
            self.ask_versions(cx);
        }
    }

    pub(super) fn ask_versions(&self, cx: &mut impl Context<Self>) {
        for node in self.other_members().filter(|node| !self.clock.reports.contains_key(node)) {
            // The question says nothing about our durable state, so it need not wait for an fsync.
            cx.send_immediate(node, Message::AskVersion);
        }
    }
}
