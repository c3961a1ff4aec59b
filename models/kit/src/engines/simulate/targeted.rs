//! Targeted fault injection: the simulator crashes, pauses or partitions the current leader a few steps after its
//! election.
//!
//! Random faults seldom hit the leader several times in a row, but the bug in Figure 8 of the Raft paper
//! needs four successive leaders that each fail a few steps after their election. So we schedule a fault for
//! each new *fault target* ([`Simulated::fault_target`](super::Simulated::fault_target)), which is usually
//! the leader. It strikes immediately, after some steps of the target, or after the target has notified its
//! application. We count steps instead of time, because the interesting moments are a certain number of steps
//! apart, whatever the latencies of a run. In some runs the outage *rotates*: each fault ends the outage of
//! the previous target, so that former leaders return.
//!
//! Targeted faults use their own random streams, so a run without them behaves as if this module did not
//! exist.

use std::ops::RangeInclusive;

use quorate::id::NodeId;

use super::faults::{DETECTION_TIME_MAX, FaultModel};
use super::rng::Rng;

/// Per mille of runs that have targeted faults.
const TARGETED_RUNS_PER_MILLE: u32 = 600;
/// The maximum number of steps that the target takes before a scheduled fault hits it.
const STEPS_MAX: u64 = 48;
/// The maximum number of notifications that the target delivers before a scheduled fault hits it.
const NOTIFICATIONS_MAX: u64 = 3;

/// The kinds of targeted faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The node crashes.
    Crash,
    /// The node crashes, and its messages in flight are lost.
    CrashAndLoseMessages,
    /// The node is paused.
    Pause,
    /// No message from the node arrives: it still believes that it is the leader.
    CutOutgoing,
    /// No message to the node arrives.
    CutIncoming,
    /// No message to or from the node arrives.
    CutBoth,
}

/// All kinds.
const FAULTS: [Fault; 6] = [
    Fault::Crash,
    Fault::CrashAndLoseMessages,
    Fault::Pause,
    Fault::CutOutgoing,
    Fault::CutIncoming,
    Fault::CutBoth,
];

impl Fault {
    /// Whether the protocol tolerates this fault.
    const fn is_tolerated(self, nodes: usize, model: &FaultModel) -> bool {
        match self {
            Self::Crash => model.down_max > 0,
            Self::CrashAndLoseMessages => model.down_max > 0 && model.network,
            Self::Pause => model.paused_max > 0,
            Self::CutOutgoing | Self::CutIncoming | Self::CutBoth => model.network && nodes > 1,
        }
    }
}

/// The targeted faults of one run.
#[derive(Clone, Debug)]
pub(super) struct TargetedFaults {
    /// The seed of the random choices during the run.
    pub(super) seed: u64,
    /// Per mille of ordinary crashes, pauses, partitions and clock jumps that hit the fault target instead of
    /// a random node.
    pub(super) bias_per_mille: u32,
    /// Per mille of the fault target's writes that are slow.
    pub(super) slow_per_mille: u32,
    /// Per mille of new fault targets for which a fault is scheduled.
    targeted_per_mille: u32,
    /// Per mille of scheduled faults that are injected immediately.
    immediate_per_mille: u32,
    /// Per mille of the non-immediate faults that wait for the target to notify its application.
    after_notify_per_mille: u32,
    /// The remaining faults wait for the target to take some steps, at most this many.
    steps_max: u64,
    /// Whether each fault ends the outage of the previous target.
    pub(super) rotates: bool,
    /// The kinds of faults to choose from.
    faults: Vec<Fault>,
    /// Whether a crash may discard pending effects.
    pub(super) loses_pending_writes: bool,
    /// The duration of a fault, in nanoseconds.
    duration: RangeInclusive<u64>,
}

impl TargetedFaults {
    /// The targeted faults in the run of `seed`; `None` if it has none.
    pub(super) fn sampled(seed: u64, nodes: usize, model: &FaultModel, pace: u64) -> Option<Self> {
        let mut rng = Rng::new(seed, "aim");
        let pace = pace.clamp(1, DETECTION_TIME_MAX);
        if !rng.per_mille(TARGETED_RUNS_PER_MILLE) {
            return None;
        }
        let small = |number: u64| u32::try_from(number).unwrap_or(0);
        let possible: Vec<Fault> =
            FAULTS.into_iter().filter(|fault| fault.is_tolerated(nodes, model)).collect();
        // Pick a random subset of the kinds in half of the runs, and a single kind in the others. The worst
        // bugs need the same fault several times in a row.
        let mut faults = if rng.per_mille(500) { possible.clone() } else { Vec::new() };
        faults.retain(|_| rng.per_mille(500));
        if faults.is_empty() {
            faults.extend(rng.pick(&possible));
        }
        let biased = rng.per_mille(500);
        let slow = rng.per_mille(300);
        let least = rng.log_uniform((pace / 20).max(1), pace.saturating_mul(2));
        let relentless = rng.per_mille(500);
        Some(Self {
            seed,
            bias_per_mille: if biased { small(rng.between(100, 900)) } else { 0 },
            slow_per_mille: if slow { small(rng.between(50, 800)) } else { 0 },
            targeted_per_mille: if relentless { 1000 } else { small(rng.between(200, 1000)) },
            immediate_per_mille: small(rng.between(0, 800)),
            after_notify_per_mille: small(rng.between(0, 1000)),
            steps_max: rng.log_uniform(2, STEPS_MAX),
            rotates: rng.per_mille(500),
            faults,
            loses_pending_writes: rng.per_mille(500),
            duration: least..=rng.log_uniform(least, pace.saturating_mul(12)),
        })
    }
}

/// The moment at which a scheduled fault is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    /// After this many steps of the target.
    Steps(u64),
    /// After the target has notified its application this many times.
    Notifications(u64),
}

/// The current fault target, and the fault scheduled for it.
#[derive(Debug)]
pub(super) struct TargetTracker {
    rng: Rng,
    /// The current fault target, and a number that changes each time it is elected, such as its term.
    pub(super) target: Option<(NodeId, u64)>,
    /// What must still happen before the scheduled fault is injected. `None` if no fault is scheduled.
    trigger: Option<Trigger>,
    /// The node that the last fault hit.
    pub(super) last_target: Option<NodeId>,
}

impl TargetTracker {
    pub(super) fn new(targeted: Option<&TargetedFaults>, target: Option<(NodeId, u64)>) -> Self {
        Self {
            rng: Rng::new(targeted.map_or(0, |targeted| targeted.seed), "ambush"),
            target,
            trigger: None,
            last_target: None,
        }
    }

    /// Counts a step of node `id` towards the trigger, if that node is the target. `told` says whether the
    /// step notified the application.
    pub(super) fn note_step(&mut self, id: NodeId, told: bool) {
        if self.target.is_none_or(|(who, _)| who != id) {
            return;
        }
        match &mut self.trigger {
            Some(Trigger::Steps(left)) => *left = left.saturating_sub(1),
            Some(Trigger::Notifications(left)) => *left = left.saturating_sub(u64::from(told)),
            None => {}
        }
    }

    /// Sets the current target. Returns whether there is a new one.
    pub(super) fn update_target(
        &mut self,
        targeted: Option<&TargetedFaults>,
        prominent: Option<(NodeId, u64)>,
    ) -> bool {
        let changed = self.target != prominent;
        if changed {
            self.target = prominent;
            self.trigger = None;
            self.schedule_fault(targeted);
        }
        changed && prominent.is_some()
    }

    /// The fault that is due now: its node, kind and duration in nanoseconds.
    pub(super) fn next_fault(&mut self, targeted: Option<&TargetedFaults>) -> Option<(NodeId, Fault, u64)> {
        let (targeted, (id, _)) = (targeted?, self.target?);
        if !matches!(self.trigger, Some(Trigger::Steps(0) | Trigger::Notifications(0))) {
            return None;
        }
        self.trigger = None;
        self.schedule_fault(Some(targeted));
        // Don't let the next fault trigger immediately as well. Let the target take some steps first.
        if let Some(Trigger::Steps(0)) = self.trigger {
            self.trigger = Some(Trigger::Steps(targeted.steps_max));
        }
        let fault = *self.rng.pick(&targeted.faults)?;
        Some((id, fault, self.rng.log_uniform(*targeted.duration.start(), *targeted.duration.end())))
    }

    fn schedule_fault(&mut self, targeted: Option<&TargetedFaults>) {
        if let Some(targeted) = targeted.filter(|_| self.target.is_some())
            && self.rng.per_mille(targeted.targeted_per_mille)
        {
            // `Steps(0)` fires right after the step that made the node the target, such as winning an
            // election, because that step has already run.
            self.trigger = Some(if self.rng.per_mille(targeted.immediate_per_mille) {
                Trigger::Steps(0)
            } else if self.rng.per_mille(targeted.after_notify_per_mille) {
                Trigger::Notifications(self.rng.log_uniform(1, NOTIFICATIONS_MAX))
            } else {
                Trigger::Steps(self.rng.log_uniform(1, targeted.steps_max))
            });
        }
    }

    /// The target, with a probability of `per_mille` in a thousand.
    pub(super) fn target_by_chance(&mut self, per_mille: u32) -> Option<NodeId> {
        let (id, _) = self.target?;
        self.rng.per_mille(per_mille).then_some(id)
    }

    /// A number from `least` to `most`. Each order of magnitude is equally likely.
    pub(super) fn log_uniform(&mut self, least: u64, most: u64) -> u64 {
        self.rng.log_uniform(least, most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL_FAULTS: FaultModel = FaultModel {
        down_max: 1,
        paused_max: 1,
        network: true,
        clock_back: true,
        wrong_starts: false,
        slowest_write: None,
        slowest_message: None,
        slowest_byte: None,
        lost_max: 0,
        largest_clock_step: None,
    };

    fn samples() -> Vec<TargetedFaults> {
        (0..400).filter_map(|seed| TargetedFaults::sampled(seed, 3, &ALL_FAULTS, 1_000_000)).collect()
    }

    #[test]
    fn many_seeds_have_targeted_faults_of_every_kind() {
        let samples = samples();
        assert!((200..280).contains(&samples.len()), "{} of 400", samples.len());
        for fault in FAULTS {
            let with = samples.iter().filter(|targeted| targeted.faults.contains(&fault)).count();
            assert!(with > 50 && with < samples.len() - 50, "{fault:?}: {with}");
        }
        assert!(
            samples.iter().all(|targeted| !targeted.faults.is_empty()
                && targeted.duration.start() <= targeted.duration.end())
        );
    }

    #[test]
    fn targeted_faults_stay_within_the_fault_model() {
        let nothing = FaultModel { clock_back: true, ..FaultModel::default() };
        let samples = |nodes, model: FaultModel| {
            (0..200)
                .filter_map(move |seed| TargetedFaults::sampled(seed, nodes, &model, 1_000))
                .collect::<Vec<_>>()
        };
        assert!(samples(3, nothing).iter().all(|targeted| targeted.faults.is_empty()));
        let crashes = FaultModel { down_max: 1, ..nothing };
        assert!(samples(3, crashes).iter().all(|targeted| targeted.faults == [Fault::Crash]));
        let alone = [Fault::Crash, Fault::CrashAndLoseMessages, Fault::Pause];
        assert!(
            samples(1, ALL_FAULTS)
                .iter()
                .all(|targeted| targeted.faults.iter().all(|fault| alone.contains(fault)))
        );
    }

    #[test]
    fn a_targeted_fault_may_wait_for_a_notification() {
        let targeted = TargetedFaults {
            targeted_per_mille: 1000,
            immediate_per_mille: 0,
            after_notify_per_mille: 1000,
            ..samples().remove(0)
        };
        let (one, mut tracker) = (NodeId(1), TargetTracker::new(Some(&targeted), None));
        tracker.update_target(Some(&targeted), Some((one, 1)));
        for _ in 0..1_000 {
            tracker.note_step(one, false);
            assert!(tracker.next_fault(Some(&targeted)).is_none());
        }
        let told = (1..=9).find(|_| {
            tracker.note_step(one, true);
            tracker.next_fault(Some(&targeted)).is_some()
        });
        assert!(told.is_some_and(|told| told <= NOTIFICATIONS_MAX), "{told:?}");
    }

    #[test]
    fn a_targeted_fault_waits_for_steps_and_ends_with_its_target() {
        let targeted = TargetedFaults {
            targeted_per_mille: 1000,
            immediate_per_mille: 300,
            after_notify_per_mille: 0,
            steps_max: 9,
            ..samples().remove(0)
        };
        let (one, other) = (NodeId(1), NodeId(2));
        let mut delays = Vec::new();
        for seed in 0..60 {
            let targeted = TargetedFaults { seed, ..targeted.clone() };
            let mut tracker = TargetTracker::new(Some(&targeted), None);
            assert!(
                tracker.update_target(Some(&targeted), Some((one, 1)))
                    && !tracker.update_target(Some(&targeted), Some((one, 1)))
            );
            let mut steps = 0;
            let found = loop {
                tracker.note_step(other, true);
                if let Some((found, ..)) = tracker.next_fault(Some(&targeted)) {
                    break found;
                }
                tracker.note_step(one, true);
                steps += 1;
            };
            assert_eq!(found, one);
            delays.push(steps);
            // The end of a leadership cancels the fault scheduled for it.
            assert!(
                !tracker.update_target(Some(&targeted), None)
                    && tracker.next_fault(Some(&targeted)).is_none()
            );
            assert!(tracker.update_target(Some(&targeted), Some((one, 2))));
        }
        assert_eq!((delays.iter().min(), delays.iter().max()), (Some(&0), Some(&9)));
    }
}
