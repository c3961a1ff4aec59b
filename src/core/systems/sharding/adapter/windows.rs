//! Decides when the attempts of `write` and `read` are sent, and when one counts as lost.
//!
//! Each group has one congestion [window](crate::window) for writes and one for reads. A replica has a window
//! too, but an attempt that waits in another node's queue has already crossed the network.
//!
//! A timeout cannot tell a lost attempt from one in a backlog, and copies would lengthen that backlog. So we
//! detect losses as TCP does (RFC 8985):
//!
//! - An attempt that has taken `Timing::attempt_timeout` is lost if one that was sent later has succeeded.
//! - If nothing succeeds for that long, only the oldest attempt counts as lost. Its retry at another member is
//!   the *probe*. If the probe succeeds, the first rule applies to the other attempts.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::Timing;
use crate::id::GroupId;
use crate::replicated;
use crate::time::Time;
use crate::window::{self, Load, Window};

/// After a timeout, a window has only the headroom of a node with this many slots. Each node adds its headroom
/// to the backlog of the group, and attempts that time out in that backlog are wasted work.
const OVERLOADED_REQUESTS: usize = 8;

/// The open requests of one node, and the windows of the groups that they go to.
///
/// Unless it [is idle](Self::is_idle), call [`end_interval`](Self::end_interval) once per
/// [`interval`](Self::interval). After each change, wake the attempts of [`take_changed`](Self::take_changed).
#[derive(Debug)]
pub struct RouteWindows {
    rules: WindowRules,
    /// The number of open requests for each group, or for `None` if their keys had no known owner.
    open: BTreeMap<Option<GroupId>, usize>,
    open_total: usize,
    /// By group, and by whether the window is for writes.
    windows: BTreeMap<(GroupId, bool), GroupWindow>,
    last_serial: u64,
    changed: Vec<AttemptKey>,
}

/// Identifies an attempt. Those of older requests sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AttemptKey {
    deadline: Time,
    serial: u64,
    window: (GroupId, bool),
}

#[derive(Debug)]
struct WindowRules {
    node: Timing,
    window: window::Timing,
    max_requests: usize,
}

#[derive(Debug, Default)]
struct GroupWindow {
    limit: Window,
    /// The size of each waiting attempt, and since when it waits.
    queue: BTreeMap<AttemptKey, (Load, Time)>,
    sent: BTreeMap<AttemptKey, SentAttempt>,
    in_flight: Load,
    /// Since when attempts are in flight without a success or a new probe.
    silent_since: Time,
    /// The number of probes since the last success.
    probes: u32,
    /// Attempts that were sent before this time have been overtaken.
    overtaken: Time,
}

#[derive(Debug)]
struct SentAttempt {
    load: Load,
    queued_at: Time,
    sent_at: Time,
}

impl RouteWindows {
    /// `replica` is the configuration of this node's replicas. We assume that the other nodes have the same.
    pub fn new(timing: &Timing, replica: &replicated::Config) -> Self {
        // An attempt must finish before its replica gives up, even if its request could wait longer.
        let timeout = timing.request_timeout.min(replica.request_timeout);
        let window = window::Timing { timeout, interval: timing.heartbeat_interval / 2 };
        Self {
            rules: WindowRules { node: timing.clone(), window, max_requests: replica.max_pending_requests },
            open: BTreeMap::new(),
            open_total: 0,
            windows: BTreeMap::new(),
            last_serial: 0,
            changed: Vec::new(),
        }
    }

    /// Takes a slot for a new request to `group`. Returns false if there is none.
    ///
    /// A group without a majority holds each slot until its request times out. So the node has twice
    /// `max_pending_requests` slots, and a group may hold only as many as remain free.
    pub fn open_request(&mut self, group: Option<GroupId>) -> bool {
        let free = self.rules.max_requests.saturating_mul(2).saturating_sub(self.open_total);
        let has_slot = self.open.get(&group).copied().unwrap_or(0) < free;
        if has_slot {
            *self.open.entry(group).or_default() += 1;
            self.open_total += 1;
        }
        has_slot
    }

    pub fn close_request(&mut self, group: Option<GroupId>) {
        let Some(count) = self.open.remove(&group) else { return };
        self.open.extend((count > 1).then(|| (group, count - 1)));
        self.open_total -= 1;
    }

    pub const fn has_requests(&self) -> bool {
        self.open_total > 0
    }

    /// Adds an attempt, which may be sent once it [is not queued](Self::is_queued). `write_bytes` is `None`
    /// for a read. `follows_loss` says whether an earlier attempt of its request was lost.
    pub fn begin(
        &mut self,
        group: GroupId,
        write_bytes: Option<usize>,
        follows_loss: bool,
        deadline: Time,
        now: Time,
    ) -> AttemptKey {
        self.last_serial += 1;
        let key = AttemptKey { deadline, serial: self.last_serial, window: (group, write_bytes.is_some()) };
        let load = Load::one(write_bytes.unwrap_or(0));
        let window = self.windows.entry(key.window).or_default();
        // A probe skips the queue, because attempts at a broken member may fill the window.
        if !window.limit.is_limiting() || (follows_loss && window.probes > 0) {
            window.send(key, SentAttempt { load, queued_at: now, sent_at: now });
        } else {
            window.queue.insert(key, (load, now));
            window.send_queued(&self.rules, now, &mut self.changed);
        }
        key
    }

    pub fn is_queued(&self, key: AttemptKey) -> bool {
        self.windows.get(&key.window).is_some_and(|window| window.queue.contains_key(&key))
    }

    /// Whether an attempt that was sent should be retried at another member.
    pub fn is_lost(&self, key: AttemptKey) -> bool {
        self.windows.get(&key.window).is_none_or(|window| !window.sent.contains_key(&key))
    }

    /// Removes an attempt, whatever its outcome.
    pub fn end(&mut self, key: AttemptKey, has_succeeded: bool, now: Time) {
        let Some(window) = self.windows.get_mut(&key.window) else { return };
        window.queue.remove(&key);
        match window.take_sent(key) {
            Some(attempt) if has_succeeded => window.on_success(&attempt, now),
            _ if now >= key.deadline => window.limit.on_timeout(self.rules.window),
            _ => {}
        }
        window.send_queued(&self.rules, now, &mut self.changed);
    }

    pub const fn interval(&self) -> Duration {
        self.rules.window.interval
    }

    pub fn is_idle(&self) -> bool {
        self.windows.is_empty()
    }

    pub fn end_interval(&mut self, now: Time) {
        self.windows.retain(|_, window| {
            let queued = window.queue.values().map(|(_, queued_at)| *queued_at);
            let oldest = queued.chain(window.sent.values().map(|attempt| attempt.queued_at)).min();
            let longest_wait = self.rules.window.intervals(now.since(oldest.unwrap_or(now)));
            let must_limit = false;
            window.limit.end_interval(longest_wait, must_limit, self.rules.window);
            // Don't wait for the first timeout before we reorder the queue. By then every attempt in flight
            // would be close to its deadline, and would time out too.
            let late = now.after(self.rules.node.request_timeout / 2);
            if window.queue.first_key_value().is_some_and(|(key, _)| key.deadline < late) {
                window.limit.on_timeout(self.rules.window);
            }
            window.detect_losses(&self.rules.node, now, &mut self.changed);
            window.send_queued(&self.rules, now, &mut self.changed);
            oldest.is_some() || window.limit.is_limiting()
        });
    }

    /// The attempts that have left their queue, or were found lost, since the last call.
    pub fn take_changed(&mut self) -> Vec<AttemptKey> {
        core::mem::take(&mut self.changed)
    }
}

impl GroupWindow {
    fn send(&mut self, key: AttemptKey, attempt: SentAttempt) {
        if self.sent.is_empty() {
            self.silent_since = attempt.sent_at;
        }
        self.in_flight = self.in_flight.plus(attempt.load);
        self.sent.insert(key, attempt);
    }

    fn take_sent(&mut self, key: AttemptKey) -> Option<SentAttempt> {
        let attempt = self.sent.remove(&key)?;
        self.in_flight = self.in_flight.minus(attempt.load);
        Some(attempt)
    }

    fn send_queued(&mut self, rules: &WindowRules, now: Time, changed: &mut Vec<AttemptKey>) {
        let max_requests = if self.limit.has_timed_out() { OVERLOADED_REQUESTS } else { rules.max_requests };
        while (!self.limit.is_limiting() || self.limit.has_room(self.in_flight, max_requests))
            && let Some(key) = self.next_in_queue(rules, now)
            && let Some((load, queued_at)) = self.queue.remove(&key)
        {
            self.send(key, SentAttempt { load, queued_at, sent_at: now });
            changed.push(key);
        }
    }

    /// The attempt with the lowest [rank](Window::rank), found without visiting the whole queue.
    fn next_in_queue(&self, rules: &WindowRules, now: Time) -> Option<AttemptKey> {
        let first = *self.queue.first_key_value()?.0;
        if !self.limit.has_timed_out() {
            return Some(first);
        }
        let deadline = now.after(rules.node.request_timeout.saturating_sub(rules.window.young_for()));
        let oldest_young = self.queue.range(AttemptKey { deadline, serial: 0, ..first }..).next();
        oldest_young.or_else(|| self.queue.last_key_value()).map(|(key, _)| *key)
    }

    fn on_success(&mut self, attempt: &SentAttempt, now: Time) {
        self.limit.on_success(attempt.load);
        // An overloaded replica reorders its queue, so overtaking then shows a loss only after a silence.
        if !self.limit.is_limiting() || self.probes > 0 {
            self.overtaken = self.overtaken.max(attempt.sent_at);
        }
        self.silent_since = now;
        self.probes = 0;
    }

    fn detect_losses(&mut self, timing: &Timing, now: Time, changed: &mut Vec<AttemptKey>) {
        let is_lost = |sent_at| sent_at < self.overtaken && now.since(sent_at) >= timing.attempt_timeout(0);
        let mut lost: Vec<_> =
            self.sent.iter().filter(|(_, attempt)| is_lost(attempt.sent_at)).map(|(key, _)| *key).collect();
        // Under overload the successes of large writes are far apart, so wait twice as long for one.
        let doublings = self.probes.saturating_add(self.limit.has_timed_out().into());
        if now.since(self.silent_since) >= timing.attempt_timeout(doublings) && !self.sent.is_empty() {
            lost.extend(self.sent.keys().next());
            self.probes = self.probes.saturating_add(1);
            self.silent_since = now;
        }
        for key in lost {
            changed.extend(self.take_sent(key).map(|_| key));
        }
    }
}
