//! The event loop of a simulation: takes the next scheduled event and applies it to the world.

mod network;
mod nodes;
mod targeted;

use quorate::id::NodeId;
use quorate::time::Delay;

use super::erased::{AnySimulated, Effects, Sent};
use super::faults::{FaultModel, Faults};
use super::host::Host;
use super::partition::Cut;
use super::queue::Queue;
use super::record::RunRecord;
use super::rng::Rng;
use super::targeted::TargetTracker;
use super::{NOTHING_WITHHELD, nanos};
use crate::erased::{AnyAction, AnyValue, AnyWorld};
use crate::world::{Action, Script, node_index};

use network::{ActivePartition, Link};

/// A scheduled event.
enum Scheduled {
    /// A copy of a message arrives. The number counts the copies that its link has carried, from 1.
    Message(Sent, u64),
    /// A timer expires. The number comes from `Host::set_timer`, and lets us ignore the event if the timer
    /// was reset since.
    Timer(NodeId, AnyValue, u64),
    /// The next record of the current write becomes durable. Ignored unless the number is still the host's
    /// `incarnation`.
    Flush(NodeId, u64),
    /// The node reads its inbox. Ignored unless the number is still the host's `incarnation`.
    Inbox(NodeId, u64),
    /// It is time to generate the next client request.
    NextRequest,
    /// A request reaches a node.
    Request(NodeId, AnyValue),
    Crash,
    /// This node crashes in the middle of a write. Ignored unless the number is still the host's
    /// `incarnation`.
    CrashDuringWrite(NodeId, u64),
    /// An operator starts a node with a mistake.
    WrongStart,
    Pause,
    ClockStep,
    StartPartition,
    /// A flapping partition toggles between cut and working.
    Flap,
    /// The cut links work again.
    EndPartition,
}

/// One of the two phases of a run.
#[derive(Clone, Copy)]
pub(super) enum PhaseKind {
    Faults,
    /// The phase without faults, in which the protocol must recover. It begins at the virtual time `from`.
    Healing {
        from: u64,
    },
}

/// One phase of a run, with or without faults: the world, its hosts and links, and the queue of scheduled
/// events.
pub(super) struct Phase<'a> {
    rules: &'a dyn AnySimulated,
    faults: &'a Faults,
    /// Whether this is the phase after the faults have ended. Requests then come from `Simulated::probe`
    /// instead of `next_request`.
    healing: bool,
    fault_model: FaultModel,
    rng: Rng,
    /// Virtual time, in nanoseconds.
    pub(super) now: u64,
    queue: Queue<Scheduled>,
    hosts: Vec<Host<AnyValue>>,
    /// How many copies of each message are in flight. The world's network is a set, so it cannot count them.
    copies: Vec<(Sent, u32)>,
    /// Two links for each ordered pair of nodes, because urgent messages have a connection of their own.
    links: Vec<Link>,
    /// The links that are cut now.
    cut: Cut,
    partition: Option<ActivePartition>,
    target_tracker: TargetTracker,
    /// Whether the next node that starts a write crashes during it.
    crash_on_next_write: bool,
    pub(super) world: AnyWorld,
    pub(super) record: RunRecord,
}

impl<'a> Phase<'a> {
    /// Continues `world` under `faults`. Schedules its messages in flight, pending effects and timers.
    pub(super) fn new(
        rules: &'a dyn AnySimulated,
        faults: &'a Faults,
        kind: PhaseKind,
        world: AnyWorld,
        seed: u64,
        record: RunRecord,
    ) -> Self {
        let (now, stream) = match kind {
            PhaseKind::Faults => (0, "events"),
            PhaseKind::Healing { from } => (from, "healing"),
        };
        let nodes = world.node_count();
        let target_tracker = TargetTracker::new(faults.targeted.as_ref(), rules.fault_target(&world));
        let mut phase = Self {
            rules,
            faults,
            healing: matches!(kind, PhaseKind::Healing { .. }),
            fault_model: rules.fault_model(),
            rng: Rng::new(seed, stream),
            now,
            queue: Queue::new(),
            hosts: Vec::with_capacity(nodes),
            copies: Vec::new(),
            links: vec![Link { last_arrival: now, busy_until: 0, sent: 0, delivered: 0 }; nodes * nodes * 2],
            cut: vec![0; nodes],
            partition: None,
            target_tracker,
            crash_on_next_write: false,
            world,
            record,
        };
        phase.begin();
        phase
    }

    fn begin(&mut self) {
        for node in self.world.ids().filter_map(|id| self.world.node(id)) {
            self.hosts.push(Host::new(node.true_time(), self.now, &self.faults.clocks, &mut self.rng));
        }
        for flying in self.rules.in_flight(&self.world) {
            self.schedule_delivery(flying, self.now);
        }
        // The world does not know the order in which these messages were sent, so ordered channels lose them.
        self.links.iter_mut().for_each(|link| link.delivered = link.sent);
        for id in self.world.ids() {
            self.begin_node(id);
        }
        let soon = self.rng.below(self.faults.request_every.saturating_add(1));
        self.queue.push(self.now.saturating_add(soon), Scheduled::NextRequest);
        let episodes = [
            (self.faults.crashes.as_ref().map(|crashes| &crashes.episodes), Scheduled::Crash),
            (self.faults.pauses.as_ref(), Scheduled::Pause),
            (
                self.faults.partitions.as_ref().map(|partitions| &partitions.episodes),
                Scheduled::StartPartition,
            ),
            (self.faults.clocks.steps.as_ref(), Scheduled::ClockStep),
            (self.faults.wrong_starts.as_ref(), Scheduled::WrongStart),
        ];
        for (episodes, due) in episodes {
            if let Some(episodes) = episodes {
                let first = episodes.draw_interval(&mut self.rng);
                self.queue.push(self.now.saturating_add(first), due);
            }
        }
    }

    /// Schedules the timers that are set at a node, and its pending work.
    fn begin_node(&mut self, id: NodeId) {
        for timer in self.world.node(id).map(|node| node.timers()).unwrap_or_default() {
            let delay = self.rules.timer_delay(&timer);
            self.schedule_timer(id, timer, delay);
        }
        self.schedule_own_work(id);
    }

    /// Whether the protocol tolerates that this many more nodes are down.
    pub(super) fn may_lose(&self, nodes: usize) -> bool {
        self.hosts.iter().filter(|host| host.is_down(self.now)).count() + nodes <= self.fault_model.down_max
    }

    /// Takes these nodes down permanently.
    pub(super) fn lose(&mut self, nodes: &[NodeId]) {
        for node in nodes {
            if let Some(host) = self.hosts.get_mut(node_index(*node)) {
                host.crash(u64::MAX);
            }
        }
    }

    /// Applies the next scheduled event; false if there is none.
    ///
    /// # Errors
    /// The name of the violated property.
    pub(super) fn next(&mut self) -> Result<bool, &'static str> {
        let Some((at, due)) = self.queue.pop() else { return Ok(false) };
        self.now = self.now.max(at);
        match due {
            Scheduled::Message(flying, serial) => self.deliver(flying, serial)?,
            Scheduled::Timer(id, timer, expiry) => self.expire(id, timer, expiry)?,
            Scheduled::Flush(id, life) => self.flush(id, life)?,
            Scheduled::Inbox(id, life) => self.read_inbox(id, life)?,
            Scheduled::NextRequest => self.draw_request()?,
            Scheduled::Request(id, request) => self.make_request(id, request)?,
            Scheduled::Crash => self.inject_random_crash()?,
            Scheduled::CrashDuringWrite(id, life) => self.crash_during_write(id, life)?,
            Scheduled::WrongStart => self.inject_wrong_start()?,
            Scheduled::Pause => self.inject_pause(),
            Scheduled::ClockStep => self.step_clock(),
            Scheduled::StartPartition => self.start_partition(),
            Scheduled::Flap => self.flap(),
            Scheduled::EndPartition => self.end_partition(),
        }
        self.inject_targeted_fault()?;
        Ok(true)
    }

    /// Records which of the protocol's features and which faults are active right now, for pairwise coverage
    /// (see `features.rs`). Faults that the protocol does not tolerate are left out.
    fn note_features(&mut self) {
        let (spec, model, now, hosts) = (self.rules, &self.fault_model, self.now, || self.hosts.iter());
        let mut features = (0..).map_while(|index| spec.feature(index, &self.world)).peekable();
        if features.peek().is_none() {
            return;
        }
        let is_cut = self.cut.iter().any(|cut| *cut != 0)
            || hosts().any(|host| now < host.incoming_cut_until.max(host.outgoing_cut_until));
        let is_paused = hosts().any(|host| host.stopped_until(now).is_some() && !host.is_down(now));
        let faults = [
            (model.down_max > 0).then(|| ("crash", hosts().any(|host| host.is_down(now) && !host.is_lost()))),
            (model.paused_max > 0).then_some(("pause", is_paused)),
            model.network.then_some(("partition", is_cut)),
            (model.lost_max > 0).then(|| ("lost node", hosts().any(Host::is_lost))),
            spec.slowest_read().map(|_| ("slow read", hosts().any(|host| now < host.reading_until))),
        ];
        self.record.feature_pairs.note(features.chain(faults.into_iter().flatten()));
    }

    /// Submits `request` to node `id`. If the node is paused, the request waits until it resumes.
    ///
    /// # Errors
    /// The name of the violated property.
    pub(super) fn make_request(&mut self, id: NodeId, request: AnyValue) -> Result<(), &'static str> {
        let Some(host) = self.hosts.get(node_index(id)) else { return Ok(()) };
        match host.stopped_until(self.now) {
            // Requests to a node that is down are lost.
            Some(_) if host.is_down(self.now) => Ok(()),
            Some(until) => {
                self.queue.push(until, Scheduled::Request(id, request));
                Ok(())
            }
            None if !self.rules.is_still_valid(&self.world, id, &request) => Ok(()),
            None => self.apply_to_node(id, Action::Request(id, request, Script::new())),
        }
    }

    fn draw_request(&mut self) -> Result<(), &'static str> {
        let (spec, serial) = (self.rules, self.record.requests_drawn);
        if !self.healing && serial >= spec.requests_max() {
            return Ok(());
        }
        let next = self.rng.below(self.faults.request_every.saturating_mul(2).saturating_add(1));
        self.queue.push(self.now.saturating_add(next.max(1)), Scheduled::NextRequest);
        // Bring all nodes' clocks up to date first, because the spec may read them to generate the request.
        self.set_clocks()?;
        let wish = if self.healing {
            spec.probe(&self.world, serial)
        } else {
            spec.next_request(&self.world, serial, &mut self.rng)
        };
        match wish {
            Some((id, request)) => {
                self.record.requests_drawn += 1;
                self.make_request(id, request)
            }
            None => Ok(()),
        }
    }

    pub(super) fn set_clocks(&mut self) -> Result<(), &'static str> {
        self.world.ids().try_for_each(|id| self.set_clock(id))
    }

    /// Brings the clock of node `id` in the world up to date with its host's clock, by applying a `Tick`.
    /// Does nothing if the protocol reads no clocks.
    fn set_clock(&mut self, id: NodeId) -> Result<(), &'static str> {
        if self.rules.reads_clocks()
            && let (Some(host), Some(node)) = (self.hosts.get(node_index(id)), self.world.node(id))
        {
            let (is, was) = (i128::from(host.clock.read(self.now)), i128::from(node.true_time().0));
            let by = i64::try_from(is - was).unwrap_or(0);
            if by != 0 {
                self.apply(Action::Tick(id, by))?;
            }
        }
        Ok(())
    }

    /// Applies `action` to a node, after updating its clock and picking random results for the step's
    /// choices.
    fn apply_to_node(&mut self, id: NodeId, mut action: AnyAction) -> Result<(), &'static str> {
        self.set_clock(id)?;
        let rng = &mut self.rng;
        self.rules.fill_in_choices(&self.world, &mut action, &mut |upto| {
            u32::try_from(rng.below(u64::from(upto))).unwrap_or(0)
        });
        self.apply(action)
    }

    /// Applies `action`, records it and schedules its effects.
    fn apply(&mut self, action: AnyAction) -> Result<(), &'static str> {
        self.record.timeline.now = self.now;
        let Some(effects) = self.rules.apply(&mut self.world, &action, Some(&mut self.record.timeline))
        else {
            self.record.note_withheld(self.now, action);
            return Err(NOTHING_WITHHELD);
        };
        self.record.note(self.rules, self.now, &action, &effects, &self.world)?;
        self.note_features();
        match effects.node {
            Some(id) => self.schedule_effects(id, effects),
            None => Ok(()),
        }
    }

    /// Schedules the effects of a node's transition: timers, writes, messages.
    fn schedule_effects(&mut self, id: NodeId, effects: Effects) -> Result<(), &'static str> {
        self.target_tracker.note_step(id, effects.notified);
        for (timer, delay) in effects.timers_set {
            self.schedule_timer(id, timer, delay);
        }
        self.schedule_own_work(id);
        let at = self.hosts.get(node_index(id)).map_or(self.now, |host| host.next_running_time(self.now));
        self.send(&effects.sends, at)
    }

    /// Schedules the expiry of a timer after a random time within `delay`, as measured by the node's own,
    /// possibly drifting clock.
    fn schedule_timer(&mut self, id: NodeId, timer: AnyValue, delay: Delay) {
        let Some(host) = self.hosts.get_mut(node_index(id)) else { return };
        let drawn = u32::try_from(self.rng.below(1 << 32)).unwrap_or(u32::MAX);
        let wait = host.clock.real_duration(nanos(delay.at(drawn)));
        let due = host.next_running_time(self.now).saturating_add(wait);
        let expiry = host.set_timer(timer.clone());
        self.queue.push(due, Scheduled::Timer(id, timer, expiry));
    }

    /// Schedules the node's next write and inbox read, if there is something to write or read.
    fn schedule_own_work(&mut self, id: NodeId) {
        let (Some(node), Some(host)) = (self.world.node(id), self.hosts.get_mut(node_index(id))) else {
            return;
        };
        let at = host.next_running_time(self.now);
        if node.has_pending() && host.writing == 0 {
            host.writing = node.pending_record_count().min(self.faults.batch_max);
            let disk = self.faults.disks.get(node_index(id));
            let latency = disk.map_or(1, |disk| disk.draw(&mut self.rng));
            let slow = self.faults.targeted.as_ref().map_or(0, |targeted| targeted.slow_per_mille);
            let latency = match disk.filter(|_| self.target_tracker.target_by_chance(slow) == Some(id)) {
                Some(disk) => self.target_tracker.log_uniform(latency, disk.slowest),
                None => latency,
            };
            self.queue.push(at.saturating_add(latency), Scheduled::Flush(id, host.incarnation));
            if std::mem::take(&mut self.crash_on_next_write) {
                let sooner = self.rng.below(latency);
                self.queue.push(at.saturating_add(sooner), Scheduled::CrashDuringWrite(id, host.incarnation));
            }
        }
        if node.has_input() && !host.inbox_scheduled {
            host.inbox_scheduled = true;
            let mut soon = self.rng.below(self.faults.inbox_delay_max + 1);
            if let Some(reads) = &self.faults.reads
                && node.is_reading()
            {
                soon = reads.draw(&mut self.rng);
                host.reading_until = at.saturating_add(soon);
            }
            self.queue.push(at.saturating_add(soon), Scheduled::Inbox(id, host.incarnation));
        }
    }
}
