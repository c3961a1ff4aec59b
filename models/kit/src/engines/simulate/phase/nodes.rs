//! Events of single nodes: timers, writes, crashes, pauses, operators' mistakes, clock steps.

use std::mem::discriminant;

use quorate::id::NodeId;
use smallvec::SmallVec;

use super::super::host::{Host, State};
use super::super::nanos;
use super::{Phase, Scheduled};
use crate::erased::AnyValue;
use crate::node::{CrashCut, InboxPick};
use crate::world::{Action, CrashPoint, Script, node_index};

impl Phase<'_> {
    pub(super) fn expire(&mut self, id: NodeId, timer: AnyValue, expiry: u64) -> Result<(), &'static str> {
        let Some(host) = self.hosts.get(node_index(id)) else { return Ok(()) };
        let set = || self.world.node(id).is_some_and(|node| node.is_set(&timer));
        if !host.is_current_expiry(&timer, expiry) || !set() {
            return Ok(());
        }
        if let Some(until) = host.stopped_until(self.now) {
            self.queue.push(until, Scheduled::Timer(id, timer, expiry));
            return Ok(());
        }
        self.apply_to_node(id, Action::Fire(id, timer, Script::new()))
    }

    pub(super) fn flush(&mut self, id: NodeId, life: u64) -> Result<(), &'static str> {
        let Some(host) = self.hosts.get_mut(node_index(id)).filter(|host| host.incarnation == life) else {
            return Ok(());
        };
        if let Some(until) = host.stopped_until(self.now) {
            self.queue.push(until, Scheduled::Flush(id, life));
            return Ok(());
        }
        host.writing = host.writing.saturating_sub(1);
        if host.writing > 0 {
            self.queue.push(self.now, Scheduled::Flush(id, life));
        }
        self.apply_to_node(id, Action::Flush(id))
    }

    pub(super) fn read_inbox(&mut self, id: NodeId, life: u64) -> Result<(), &'static str> {
        let Some(host) = self.hosts.get_mut(node_index(id)).filter(|host| host.incarnation == life) else {
            return Ok(());
        };
        if let Some(until) = host.stopped_until(self.now) {
            self.queue.push(until, Scheduled::Inbox(id, life));
            return Ok(());
        }
        host.inbox_scheduled = false;
        let picks = self.world.node(id).map(|node| node.picks()).unwrap_or_default();
        let is_unusual = picks.len() > 1 && self.rng.below(4) == 0;
        let pick = if is_unusual { self.rng.pick(&picks).copied() } else { None };
        self.apply_to_node(id, Action::Inbox(id, pick.unwrap_or(InboxPick::NEXT), Script::new()))
    }

    /// Crashes a random node, either now or during the next write.
    pub(super) fn inject_random_crash(&mut self) -> Result<(), &'static str> {
        let Some(crashes) = &self.faults.crashes else { return Ok(()) };
        let next = crashes.episodes.draw_interval(&mut self.rng);
        self.queue.push(self.now.saturating_add(next), Scheduled::Crash);
        if self.rng.per_mille(crashes.during_write_per_mille) {
            self.crash_on_next_write = true;
            return Ok(());
        }
        let now = self.now;
        match self.pick_node(|host| !host.is_down(now)) {
            Some(id) => self.crash_for_random_time(id),
            None => Ok(()),
        }
    }

    /// Crashes this node during its write, unless it has restarted since.
    pub(super) fn crash_during_write(&mut self, id: NodeId, life: u64) -> Result<(), &'static str> {
        match self.hosts.get(node_index(id)) {
            Some(host) if host.incarnation == life => self.crash_for_random_time(id),
            _ => Ok(()),
        }
    }

    fn crash_for_random_time(&mut self, id: NodeId) -> Result<(), &'static str> {
        let Some(crashes) = &self.faults.crashes else { return Ok(()) };
        let lasts = crashes.episodes.draw_duration(&mut self.rng);
        self.crash(id, lasts, crashes.loses_pending_writes)
    }

    /// Crashes a node for `lasts` nanoseconds, unless too many are down or the spec forbids it. If `tears` is
    /// set, the crash may lose some of the node's pending effects.
    pub(super) fn crash(&mut self, id: NodeId, lasts: u64, tears: bool) -> Result<(), &'static str> {
        let now = self.now;
        let down = self.hosts.iter().filter(|host| host.is_down(now)).count();
        if down >= self.fault_model.down_max || !self.rules.can_crash(id) {
            return Ok(());
        }
        let kept = self.kept_effects(id, tears);
        let Some(host) = self.hosts.get_mut(node_index(id)) else { return Ok(()) };
        host.crash(now.saturating_add(lasts));
        self.apply_to_node(id, Action::Crash(id, CrashPoint::Pending(kept), Script::new()))
    }

    /// Restarts a random node with an operator's mistake that the protocol claims to survive, if there is
    /// one. We pick the kind of mistake first, so that kinds with many variants, like `OlderDisk`, are not
    /// favoured.
    pub(super) fn inject_wrong_start(&mut self) -> Result<(), &'static str> {
        let Some(starts) = &self.faults.wrong_starts else { return Ok(()) };
        let (next, lasts) = (starts.draw_interval(&mut self.rng), starts.draw_duration(&mut self.rng));
        self.queue.push(self.now.saturating_add(next), Scheduled::WrongStart);
        let now = self.now;
        if self.hosts.iter().filter(|host| host.is_down(now)).count() >= self.fault_model.down_max {
            return Ok(());
        }
        let Some(id) = self.pick_node(|host| !host.is_down(now)) else { return Ok(()) };
        let mut mistakes = self.rules.possible_mistakes(&self.world, id);
        let mut kinds: Vec<_> = mistakes.iter().map(discriminant).collect();
        kinds.dedup();
        let kind = self.rng.pick(&kinds).copied();
        mistakes.retain(|mistake| Some(discriminant(mistake)) == kind);
        let Some(mistake) = self.rng.pick(&mistakes).copied() else { return Ok(()) };
        if let Some(host) = self.hosts.get_mut(node_index(id)) {
            host.crash(now.saturating_add(lasts));
        }
        self.apply_to_node(id, Action::WrongStart(id, mistake, Script::new()))
    }

    /// Picks which of the node's pending changes take effect before it crashes. Without `tears`, all of them do.
    pub(super) fn kept_effects(&mut self, id: NodeId, tears: bool) -> CrashCut {
        let Some(node) = self.world.node(id) else { return CrashCut::after(0) };
        let all = CrashCut::after(node.pending_changes());
        let kept = match self.rng.below(4) {
            _ if !tears => all,
            0 => CrashCut::after(0),
            1 => all,
            _ => self.rng.pick(&node.crash_points()).copied().unwrap_or(all),
        };
        self.record.tally.lossy_crashes += u64::from(kept != all);
        kept
    }

    pub(super) fn inject_pause(&mut self) {
        let Some(pauses) = &self.faults.pauses else { return };
        let next = pauses.draw_interval(&mut self.rng);
        self.queue.push(self.now.saturating_add(next), Scheduled::Pause);
        let now = self.now;
        let Some(id) = self.pick_node(|host| host.stopped_until(now).is_none()) else { return };
        let lasts = pauses.draw_duration(&mut self.rng);
        self.pause_node(id, lasts);
    }

    /// Pauses a node for `lasts` nanoseconds, unless too many are paused.
    pub(super) fn pause_node(&mut self, id: NodeId, lasts: u64) {
        let now = self.now;
        if self.hosts.iter().filter(|host| host.stopped_until(now).is_some()).count()
            >= self.fault_model.paused_max
        {
            return;
        }
        if let Some(host) =
            self.hosts.get_mut(node_index(id)).filter(|host| host.stopped_until(now).is_none())
        {
            host.state = State::Paused(now.saturating_add(lasts));
            self.record.tally.pauses += 1;
        }
    }

    pub(super) fn step_clock(&mut self) {
        let Some(steps) = &self.faults.clocks.steps else { return };
        let largest = self.fault_model.largest_clock_step.map(nanos);
        let apart = largest.map_or(0, |_| nanos(self.rules.detection_time()).saturating_mul(2));
        let next = steps.draw_interval(&mut self.rng).max(apart);
        self.queue.push(self.now.saturating_add(next), Scheduled::ClockStep);
        let Some(id) = self.pick_node(|_| true) else { return };
        let by = steps.draw_duration(&mut self.rng).min(largest.unwrap_or(u64::MAX));
        let by = i64::try_from(by).unwrap_or(i64::MAX);
        let back = self.rng.per_mille(500) && self.fault_model.clock_back;
        if let (Some(host), Some(node)) = (self.hosts.get_mut(node_index(id)), self.world.node(id)) {
            host.clock.step(self.now, if back { -by } else { by }, node.started_at());
            self.record.tally.clock_steps += 1;
        }
    }

    /// Picks the victim of a fault among the nodes for which `may` holds. With some probability that is the
    /// current fault target (usually the leader). Otherwise it is a random node.
    pub(super) fn pick_node(&mut self, may: impl Fn(&Host<AnyValue>) -> bool) -> Option<NodeId> {
        let sought = self.target_by_chance();
        if sought.is_some_and(|id| self.hosts.get(node_index(id)).is_some_and(&may)) {
            return sought;
        }
        let who = self.world.ids().zip(&self.hosts).filter(|(_, host)| may(host));
        let who: SmallVec<NodeId, 8> = who.map(|(id, _)| id).collect();
        self.rng.pick(&who).copied()
    }
}
