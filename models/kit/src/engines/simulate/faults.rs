//! Fault injection: the faults of one run, sampled anew for each seed.
//!
//! This follows *Swarm Testing* (Groce et al., ISSTA 2012). Faults can mask each other, so each kind is
//! turned off in many seeds, and has a random intensity in the others. All times are in nanoseconds and
//! proportional to the protocol's [detection time](super::Simulated::detection_time) (how long it takes to
//! notice a failure), which the code calls `pace`.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate::id::NodeId;

use super::nanos;
use super::partition::{SHAPES, Shape};
use super::rng::Rng;
use super::targeted::TargetedFaults;
use crate::world::node_index;

/// Caps the detection time at about 13 days, so that the multiples of it that we use as fault durations fit
/// into a `u64`.
pub(super) const DETECTION_TIME_MAX: u64 = 1 << 50;
/// Without faults, a node reads its inbox after a delay of at most the detection time divided by this.
const INBOX_DELAY_DIVISOR: u64 = 5_000;

/// Per mille of seeds in which operators start nodes with a wrong disk or configuration, if the `FaultModel`
/// allows that.
const WRONG_STARTS_PER_MILLE: u32 = 300;
/// Per mille of seeds in which disks stay slow even after the faults end, if `FaultModel::slowest_write` is
/// set.
const SLOW_DISKS_PER_MILLE: u32 = 200;
/// Per mille of seeds in which links stay slow even after the faults end, if `FaultModel::slowest_message` is
/// set.
const SLOW_LINKS_PER_MILLE: u32 = 200;
/// Per mille of seeds in which links have a limited bandwidth, if `FaultModel::slowest_byte` is set.
const NARROW_LINKS_PER_MILLE: u32 = 200;
/// Per mille of seeds in which some nodes fail permanently, if `FaultModel::lost_max` is not 0. Seeds with
/// wrong starts are exempt.
const LOST_NODES_PER_MILLE: u32 = 250;
/// Per mille of seeds in which reads from disk are slow, if `Simulated::slowest_read` is set.
const SLOW_READS_PER_MILLE: u32 = 300;
/// The largest error of a clock's rate, in parts per million.
pub(super) const DRIFT_PPM_MAX: u64 = 100_000;
/// The latency of a disk that hangs: longer than any run.
const HANGS: u64 = u64::MAX / 4;

/// The faults that a protocol tolerates: which ones, and how many at the same time.
///
/// A crash may discard any suffix of a node's pending effects, but nothing that its disk has confirmed: only [wrong
/// starts](Self::wrong_starts) do that. Once the faults end, every node is up and every message arrives.
#[doc(alias = "fault injection")]
#[doc(alias = "chaos testing")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultModel {
    /// The most nodes that may be down at once; 0 if the protocol survives no crash.
    pub down_max: usize,
    /// The most nodes that may be paused at once.
    pub paused_max: usize,
    /// Whether messages may be lost, delayed, duplicated and reordered, and links cut.
    pub network: bool,
    /// Whether a node's clock may be set back.
    pub clock_back: bool,
    /// For protocols with a bound on the clock error: the largest step of a clock. Steps are then at least two
    /// [detection times](super::Simulated::detection_time) apart. In any case, the rate of a clock is off by at most 10%.
    pub largest_clock_step: Option<Duration>,
    /// Whether operators start nodes with the wrong disk or the wrong configuration, as far as
    /// [`Spec::survives_wrong_start`](crate::spec::Spec::survives_wrong_start) allows it.
    pub wrong_starts: bool,
    /// The slowest write with which the protocol must still make progress if every write stays that slow. With `None`,
    /// disks are fast once the faults end.
    pub slowest_write: Option<Duration>,
    /// The same for messages: the longest latency of every link.
    pub slowest_message: Option<Duration>,
    /// The longest time that a link may take to transmit one [byte](super::Simulated::message_bytes).
    /// Messages queue behind earlier ones on their link, but urgent messages have a separate queue. With
    /// `None`, bandwidth is unlimited.
    pub slowest_byte: Option<Duration>,
    /// The most nodes without which the others must still make progress. They stay down for good, or their disks finish no write
    /// any more. [`Simulated::is_settled_without`](super::Simulated::is_settled_without) says when the others have healed.
    pub lost_max: usize,
}

impl FaultModel {
    /// Every fault that leaves disks intact, at all of `nodes` nodes at once. For protocols whose clients and peers only
    /// wait longer then.
    #[must_use]
    pub fn intact_disks(nodes: usize) -> Self {
        Self { down_max: nodes, paused_max: nodes, network: true, clock_back: true, ..Self::default() }
    }
}

/// A recurring fault: the average interval between two occurrences, and how long each lasts.
#[derive(Clone, Debug)]
pub(super) struct Episodes {
    pub(super) interval: u64,
    pub(super) duration: RangeInclusive<u64>,
}

impl Episodes {
    fn sampled(rng: &mut Rng, every: RangeInclusive<u64>, lasts: RangeInclusive<u64>) -> Self {
        let longest = rng.log_uniform(*lasts.start(), *lasts.end());
        Self { interval: rng.log_uniform(*every.start(), *every.end()), duration: *lasts.start()..=longest }
    }

    /// Picks a random time until the next occurrence.
    pub(super) fn draw_interval(&self, rng: &mut Rng) -> u64 {
        rng.between(1, self.interval.saturating_mul(2))
    }

    /// Picks a random duration for one occurrence.
    pub(super) fn draw_duration(&self, rng: &mut Rng) -> u64 {
        rng.between(*self.duration.start(), *self.duration.end())
    }
}

/// How long an operation takes: usually within a range, sometimes much longer.
#[derive(Clone, Debug)]
pub(super) struct Latency {
    pub(super) usual: RangeInclusive<u64>,
    /// Per mille of operations that are slower than `usual`.
    pub(super) slow_per_mille: u32,
    /// The upper bound on the latency of a slow operation.
    pub(super) slowest: u64,
}

impl Latency {
    const fn steady(usual: RangeInclusive<u64>) -> Self {
        Self { usual, slow_per_mille: 0, slowest: 0 }
    }

    pub(super) fn draw(&self, rng: &mut Rng) -> u64 {
        let usual = rng.between(*self.usual.start(), *self.usual.end());
        if rng.per_mille(self.slow_per_mille) {
            rng.log_uniform(usual, self.slowest.max(usual))
        } else {
            usual
        }
    }
}

/// Network partitions.
#[derive(Clone, Debug)]
pub(super) struct Partitions {
    pub(super) episodes: Episodes,
    pub(super) shapes: Vec<Shape>,
    /// Per mille of partitions that flap, which means that their links alternate between cut and working.
    pub(super) flapping_per_mille: u32,
    /// Whether messages wait until a link works again, as on connections that survive the partition. Otherwise they are
    /// lost.
    pub(super) delays_messages: bool,
}

/// How nodes crash. The duration of an episode is the downtime before the restart.
#[derive(Clone, Debug)]
pub(super) struct Crashes {
    pub(super) episodes: Episodes,
    /// Whether a crash may discard any suffix of the pending effects. Otherwise all of them happen.
    pub(super) loses_pending_writes: bool,
    /// Per mille of crashes that are postponed until some node is in the middle of a write. A random crash
    /// rarely hits that moment, but that is when data can be lost.
    pub(super) during_write_per_mille: u32,
}

/// Inaccurate clocks.
#[derive(Clone, Debug, Default)]
pub(super) struct Clocks {
    /// The largest error of a clock's rate, in parts per million.
    pub(super) drift_ppm: u64,
    /// Sudden jumps of a clock. The duration of an episode is the size of the jump.
    pub(super) steps: Option<Episodes>,
}

/// All faults of one run.
#[derive(Clone, Debug)]
pub(super) struct Faults {
    /// Per mille of messages that are lost.
    pub(super) loss_per_mille: u32,
    /// Per mille of messages that are duplicated.
    pub(super) duplicates_per_mille: u32,
    /// The latency of messages.
    pub(super) delay: Latency,
    /// The time that a link takes to transmit one byte. 0 means unlimited bandwidth.
    pub(super) byte_time: u64,
    /// Whether messages on one link may overtake each other. Urgent messages may overtake others anyway.
    pub(super) reorders: bool,
    pub(super) partitions: Option<Partitions>,
    pub(super) crashes: Option<Crashes>,
    pub(super) pauses: Option<Episodes>,
    /// Restarts with a wrong disk or configuration. The duration of an episode is the downtime before the
    /// restart.
    pub(super) wrong_starts: Option<Episodes>,
    /// The latency of a write, for each node's disk.
    pub(super) disks: Vec<Latency>,
    /// The latency of a read from disk, if reads may be slow.
    pub(super) reads: Option<Latency>,
    /// The maximum number of records in one write to disk.
    pub(super) batch_max: usize,
    pub(super) clocks: Clocks,
    /// The longest delay before a node reads its inbox.
    pub(super) inbox_delay_max: u64,
    /// The time between two requests, on average.
    pub(super) request_every: u64,
    /// Targeted faults, if this run has any.
    pub(super) targeted: Option<TargetedFaults>,
}

impl Faults {
    /// Samples the faults of one run of `nodes` nodes, without targeted faults.
    pub(super) fn sampled(rng: &mut Rng, nodes: usize, model: &FaultModel, pace: u64) -> Self {
        let pace = pace.clamp(1, DETECTION_TIME_MAX);
        let mut on = |share: u32| rng.per_mille(share);
        let network = model.network && nodes > 1;
        let (loses, duplicates) = (network && on(600), network && on(600));
        let (reorders, tail, parts) = (network && on(600), network && on(500), network && on(600));
        let crashes = model.down_max > 0 && on(650);
        let loses_pending_writes = on(800);
        let pauses = model.paused_max > 0 && on(450);
        let slow_disks = on(600);
        let (drifts, steps) = (on(600), on(500));
        let usual = 1..=rng.log_uniform(pace / 1000, pace / 5).max(1);
        let delay = Latency {
            usual,
            slow_per_mille: if tail { u32::try_from(rng.between(5, 150)).unwrap_or(0) } else { 0 },
            slowest: rng.log_uniform(pace / 4, pace.saturating_mul(20)),
        };
        Self {
            loss_per_mille: if loses { rate(rng, 300) } else { 0 },
            duplicates_per_mille: if duplicates { rate(rng, 500) } else { 0 },
            delay,
            byte_time: 0,
            reorders,
            partitions: parts.then(|| Partitions::sampled(rng, pace)),
            crashes: crashes.then(|| Crashes {
                episodes: Episodes::sampled(rng, pace..=pace * 40, pace / 100..=pace * 20),
                loses_pending_writes,
                during_write_per_mille: if loses_pending_writes {
                    u32::try_from(rng.between(0, 900)).unwrap_or(0)
                } else {
                    0
                },
            }),
            wrong_starts: None,
            pauses: pauses.then(|| Episodes::sampled(rng, pace..=pace * 40, pace / 100..=pace * 10)),
            disks: (0..nodes).map(|_| disk(rng, slow_disks, pace)).collect(),
            reads: None,
            batch_max: usize::try_from(rng.log_uniform(1, 64)).unwrap_or(1),
            clocks: Clocks {
                drift_ppm: if drifts { rng.log_uniform(1, DRIFT_PPM_MAX) } else { 0 },
                steps: steps.then(|| Episodes::sampled(rng, pace..=pace * 50, pace / 1000..=pace * 10)),
            },
            request_every: rng.log_uniform(pace / 8, pace * 32),
            inbox_delay_max: if rng.per_mille(300) {
                rng.log_uniform(pace / INBOX_DELAY_DIVISOR, pace * 2)
            } else {
                pace / INBOX_DELAY_DIVISOR
            },
            targeted: None,
        }
    }

    /// The settings for the healing phase: no faults, and short, steady latencies.
    pub(super) fn none(nodes: usize, pace: u64) -> Self {
        let soon = Latency::steady(1..=(pace / 50).max(1));
        Self {
            loss_per_mille: 0,
            duplicates_per_mille: 0,
            delay: soon.clone(),
            byte_time: 0,
            reorders: false,
            partitions: None,
            crashes: None,
            pauses: None,
            wrong_starts: None,
            disks: vec![soon; nodes],
            reads: None,
            batch_max: usize::MAX,
            clocks: Clocks::default(),
            inbox_delay_max: pace / INBOX_DELAY_DIVISOR,
            request_every: (pace / 2).max(1),
            targeted: None,
        }
    }
}

/// Decides how often operators start a node with a wrong disk or configuration in the run of `seed`. `None`
/// in most seeds, and always if the protocol does not tolerate that. It uses a separate random stream, so
/// that it does not shift the random numbers from which the other faults are sampled.
pub(super) fn wrong_starts(seed: u64, model: &FaultModel, pace: u64) -> Option<Episodes> {
    let mut rng = Rng::new(seed, "wrong starts");
    let pace = pace.clamp(1, DETECTION_TIME_MAX);
    let some = model.wrong_starts && model.down_max > 0 && rng.per_mille(WRONG_STARTS_PER_MILLE);
    some.then(|| Episodes::sampled(&mut rng, pace * 2..=pace * 80, pace / 100..=pace * 20))
}

/// The latency of reads from disk in the run of `seed`: `None` in most seeds.
pub(super) fn slow_reads(seed: u64, slowest: Duration) -> Option<Latency> {
    let mut rng = Rng::new(seed, "slow reads");
    let slowest = nanos(slowest).min(DETECTION_TIME_MAX);
    let usual = slowest / 64..=slowest / 32;
    rng.per_mille(SLOW_READS_PER_MILLE).then_some(Latency { usual, slow_per_mille: 500, slowest })
}

/// Disks that stay slow even after the faults end.
#[derive(Clone, Debug)]
pub(super) struct SlowDisks {
    /// The latency of a write for each node, in nanoseconds. 0 if that node's disk is not slow.
    writes: Vec<u64>,
}

impl SlowDisks {
    /// The slow disks in the run of `seed`: `None` in most seeds, and always if the protocol does not declare how slow
    /// a disk may be.
    pub(super) fn sampled(seed: u64, nodes: usize, model: &FaultModel, pace: u64) -> Option<Self> {
        let mut rng = Rng::new(seed, "slow disks");
        let pace = pace.clamp(1, DETECTION_TIME_MAX);
        let slowest = nanos(model.slowest_write?).min(DETECTION_TIME_MAX);
        if !rng.per_mille(SLOW_DISKS_PER_MILLE) {
            return None;
        }
        let write = rng.log_uniform((pace / 10).min(slowest), slowest);
        let share = if rng.per_mille(500) { 1000 } else { 500 };
        let writes = (0..nodes).map(|_| if rng.per_mille(share) { write } else { 0 }).collect();
        Some(Self { writes })
    }

    /// The latency of the slowest disk.
    pub(super) fn slowest(&self) -> u64 {
        self.writes.iter().copied().max().unwrap_or(0)
    }

    /// Slows down the disks of `faults`.
    pub(super) fn slow_down(&self, faults: &mut Faults) {
        for (disk, write) in faults.disks.iter_mut().zip(&self.writes).filter(|(_, write)| **write > 0) {
            disk.usual = write / 2..=*write;
        }
    }
}

/// The latency of every message in the run of `seed` if its links stay slow, in nanoseconds: `None` in most seeds, and
/// always if the protocol does not declare how slow a link may be.
pub(super) fn slow_links(seed: u64, model: &FaultModel, pace: u64) -> Option<u64> {
    let mut rng = Rng::new(seed, "slow links");
    let pace = pace.clamp(1, DETECTION_TIME_MAX);
    let slowest = nanos(model.slowest_message?).min(DETECTION_TIME_MAX);
    rng.per_mille(SLOW_LINKS_PER_MILLE).then(|| rng.log_uniform((pace / 50).min(slowest), slowest))
}

/// The time that every link takes to transmit one byte in the run of `seed`, in nanoseconds. `None`
/// (unlimited bandwidth) in most seeds, and always if `FaultModel::slowest_byte` is not set.
pub(super) fn narrow_links(seed: u64, model: &FaultModel) -> Option<u64> {
    let mut rng = Rng::new(seed, "narrow links");
    let slowest = nanos(model.slowest_byte?).clamp(1, DETECTION_TIME_MAX);
    rng.per_mille(NARROW_LINKS_PER_MILLE).then(|| rng.log_uniform(slowest.div_ceil(100), slowest))
}

/// The nodes that do not recover when the faults end.
#[derive(Clone, Debug, Default)]
pub(super) struct LostNodes {
    /// The nodes that crash and never restart.
    pub(super) down: Vec<NodeId>,
    /// The nodes that keep running, but whose disks never finish another write once the other faults end.
    hung: Vec<NodeId>,
    /// When the nodes in `down` go down, as a percentage of the events of the fault phase. With 100 or more,
    /// they go down at the end of that phase.
    pub(super) after_percent: u64,
}

impl LostNodes {
    /// The lost nodes in the run of `seed`: none in most seeds.
    pub(super) fn sampled(seed: u64, nodes: usize, model: &FaultModel) -> Self {
        let mut rng = Rng::new(seed, "lost nodes");
        let mut lost = Self::default();
        if model.lost_max == 0 || !rng.per_mille(LOST_NODES_PER_MILLE) {
            return lost;
        }
        let mut all: Vec<NodeId> = (0..nodes as u64).map(NodeId).collect();
        for _ in 0..rng.between(1, model.lost_max as u64) {
            let at = usize::try_from(rng.below(all.len() as u64)).unwrap_or(0);
            if at < all.len() {
                let kind = if rng.per_mille(500) { &mut lost.down } else { &mut lost.hung };
                kind.push(all.swap_remove(at));
            }
        }
        lost.after_percent = rng.below(150);
        lost
    }

    /// All lost nodes, whether down or with a hung disk.
    pub(super) fn all(&self) -> Vec<NodeId> {
        self.down.iter().chain(&self.hung).copied().collect()
    }

    /// Makes every write of the `hung` nodes take longer than the run.
    pub(super) fn hang_disks(&self, faults: &mut Faults) {
        for node in &self.hung {
            if let Some(disk) = faults.disks.get_mut(node_index(*node)) {
                disk.usual = HANGS..=HANGS;
            }
        }
    }
}

impl Partitions {
    fn sampled(rng: &mut Rng, pace: u64) -> Self {
        let mut shapes: Vec<Shape> = SHAPES.into_iter().filter(|_| rng.per_mille(500)).collect();
        if shapes.is_empty() {
            shapes.extend(rng.pick(&SHAPES));
        }
        Self {
            episodes: Episodes::sampled(rng, pace * 2..=pace * 40, pace / 4..=pace * 20),
            shapes,
            flapping_per_mille: if rng.per_mille(400) { rate(rng, 800) } else { 0 },
            delays_messages: rng.per_mille(400),
        }
    }
}

/// Picks a random write latency for one node's disk. If `slow`, some writes take much longer than usual.
fn disk(rng: &mut Rng, slow: bool, pace: u64) -> Latency {
    let usual = 1..=rng.log_uniform(pace / 10_000, pace / 20).max(1);
    let slow_per_mille = if slow { rate(rng, 200) } else { 0 };
    Latency { usual, slow_per_mille, slowest: pace.saturating_mul(10) }
}

/// A random per-mille rate between 1 and `most`. Each order of magnitude is equally likely.
fn rate(rng: &mut Rng, most: u64) -> u32 {
    u32::try_from(rng.log_uniform(1, most)).unwrap_or(0)
}
