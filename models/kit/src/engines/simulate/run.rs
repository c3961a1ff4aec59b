//! Runs one seed: a phase with faults, then one without.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::time::Time;
use serde::Serialize;

use super::digest::TraceHash;
use super::erased::AnySimulated;
use super::faults::{self, Faults, LostNodes, SlowDisks};
use super::phase::{Phase, PhaseKind};
use super::record::{OpenRequests, RunRecord, Tally, Timed};
use super::rng::Rng;
use super::shrink::{Shrinking, busiest_first};
use super::targeted::TargetedFaults;
use super::{ANSWERED_ONCE, CANARY, HEALS, NOTHING_WITHHELD, Simulated, nanos, rules};
use crate::coverage::Coverage;
use crate::erased::{AnyTrace, AnyWorld};
use crate::replay::{Header, RecordedTrace, Replayer, SeenBy, SimulatedViolation, Trace, WorldRef};
use crate::world::Rules;

/// A run checks whether it should stop each time that this many events have passed.
const STOP_CHECK_INTERVAL: u64 = 1024;
/// The serial number of the first request in the healing phase. It is a constant, so that this phase behaves
/// the same however many requests came before, also after shrinking has removed some.
const FIRST_PROBE: u64 = 1 << 32;
/// The protocol must heal within this many events. We need this besides the deadline in virtual time, because
/// a protocol that loops without letting time pass would never reach that deadline.
const HEALING_EVENTS: u64 = 1_000_000;

/// On low-bandwidth links, `Run::heals_within` allows time to transmit this many bytes per detection time.
const HEALING_BYTES: u128 = 8;

/// The fault phase ends early after this many consecutive scheduled events that caused no action other than a
/// crash. The protocol is idle by then, typically because all requests have been made and handled.
const IDLE_MAX: u64 = 1_000;

/// Options of a run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The number of events under faults; those of the healing phase come on top.
    pub events: u64,
    /// Whether to violate a property on purpose in one seed of a hundred, to test that violations are noticed.
    pub canary: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { events: 5_000, canary: false }
    }
}

/// The failure of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SeedFailure {
    /// The seed.
    pub seed: u64,
    /// The violated property.
    pub property: &'static str,
    /// The number of events before the violation.
    pub event: u64,
    /// Whether the faults had already ended.
    pub healing: bool,
}

/// The result of one seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeedReport {
    /// Counts of events.
    pub tally: Tally,
    /// The `sometimes` properties and the states of [`Simulated::must_reach`], and whether each was reached.
    pub reached: Vec<(&'static str, bool)>,
    /// The coverage of the protocol's phases and transitions.
    pub coverage: Coverage,
    /// The failure, if there was one.
    pub failure: Option<SeedFailure>,
    /// The hash of the trace, in 128 bits.
    pub hash: TraceHash,
}

/// A failure with a shortened trace that shows it.
#[derive(Clone, Debug, Serialize)]
pub struct ExplainedFailure {
    /// The failure.
    #[serde(flatten)]
    pub failure: SeedFailure,
    /// A shortened trace, one readable line for each action.
    pub steps: Vec<String>,
    /// The number of its events ([`Trace::event_count`]).
    pub events: usize,
    /// The final world, readable. If the protocol did not heal, it includes the unanswered requests.
    #[serde(skip)]
    pub state: String,
    /// The trace as a file; `None` if a message of the protocol cannot be written as JSON.
    #[serde(skip)]
    pub file: Option<String>,
}

/// Simulates seeds of one protocol. This trait hides the protocol's type.
pub trait Simulation: Send + Sync {
    /// Runs one seed; `None` if it was stopped before its end.
    fn run(&self, seed: u64, options: &Options, stop: &AtomicBool) -> Option<SeedReport>;

    /// Runs a failing seed again, and shortens its trace; `None` if the seed does not fail.
    fn explain(&self, seed: u64, options: &Options) -> Option<ExplainedFailure>;

    /// The names of the states of [`Simulated::must_reach`], under the parameters of this seed.
    fn must_reach(&self, seed: u64) -> Vec<&'static str> {
        let _ = seed;
        Vec::new()
    }

    /// The names of the safety properties that a run of this seed checks, for the summary of a campaign.
    fn safety_properties(&self, seed: u64) -> Vec<&'static str> {
        let _ = seed;
        Vec::new()
    }

    /// The rules under which the trace files of a run are replayed. `parameters` is the spec in the file's header.
    ///
    /// # Errors
    /// The spec cannot be parsed.
    fn replayer(&self, parameters: serde_json::Value) -> Result<Box<dyn Replayer>, serde_json::Error>;
}

/// The simulation of a protocol.
#[derive(Debug)]
pub struct Seeds<S> {
    protocol: &'static str,
    sample: fn(&mut Rng) -> S,
}

impl<S: Simulated> Seeds<S> {
    /// The simulation of the protocol with this name on the command line. For each seed, `sample` draws its parameters,
    /// such as the number of nodes, optional features and small limits.
    #[must_use]
    pub const fn new(protocol: &'static str, sample: fn(&mut Rng) -> S) -> Self {
        Self { protocol, sample }
    }

    fn spec(&self, seed: u64) -> S {
        (self.sample)(&mut Rng::new(seed, "protocol"))
    }

    fn rules(&self, seed: u64) -> Rules<S> {
        rules(self.spec(seed))
    }
}

impl<S: Simulated> Simulation for Seeds<S> {
    fn run(&self, seed: u64, options: &Options, stop: &AtomicBool) -> Option<SeedReport> {
        run_seed(&self.rules(seed), seed, options, stop)
    }

    fn explain(&self, seed: u64, options: &Options) -> Option<ExplainedFailure> {
        explain_seed(self.protocol, Box::new(self.rules(seed)), seed, options)
    }

    fn must_reach(&self, seed: u64) -> Vec<&'static str> {
        self.spec(seed).must_reach().iter().map(|(name, _)| *name).collect()
    }

    fn safety_properties(&self, seed: u64) -> Vec<&'static str> {
        let claims = self.rules(seed).erased().claims_of_kind(crate::basics::Kind::Always);
        claims.into_iter().map(|(name, _)| name).collect()
    }

    fn replayer(&self, parameters: serde_json::Value) -> Result<Box<dyn Replayer>, serde_json::Error> {
        Ok(Box::new(rules(serde_json::from_value::<S>(parameters)?)))
    }
}

fn run_seed(rules: &dyn AnySimulated, seed: u64, options: &Options, stop: &AtomicBool) -> Option<SeedReport> {
    let run = Run::new(rules, seed, options);
    let ended = run.run(rules, false, stop)?;
    let reached = ended.record.reached(rules);
    let property = ended.failure.as_ref().map(|failure| failure.property);
    let mut coverage = rules.coverage();
    coverage.feature_pairs = ended.record.feature_pairs.counts();
    let RunRecord { tally, digest, .. } = ended.record;
    Some(SeedReport { tally, reached, coverage, failure: ended.failure, hash: digest.finish(seed, property) })
}

fn explain_seed(
    protocol: &str,
    rules: Box<dyn AnySimulated>,
    seed: u64,
    options: &Options,
) -> Option<ExplainedFailure> {
    let run = Run::new(&*rules, seed, options);
    let ended = run.run(&*rules, true, &AtomicBool::new(false))?;
    let (failure, mut actions) = (ended.failure?, ended.record.actions.unwrap_or_default());
    // Keep only the actions of the fault phase. Shrinking simulates the healing phase again for each
    // candidate trace.
    actions.truncate(usize::try_from(ended.faulty_events).unwrap_or(usize::MAX));
    let (rules, actions) = shorten(rules, &run, &failure, actions);
    let (times, actions): (Vec<_>, Vec<_>) =
        actions.into_iter().map(|(at, action)| (Some(Time(at)), action)).unzip();
    let trace = Trace { origin: 0, actions };
    let events = trace.event_count();
    let (steps, state) = (rules.rules().render(&trace), final_state(&*rules, &run, &trace, failure.healing));
    let name = if failure.healing { "healing" } else { "faults" }.to_owned();
    // If the spec cannot be serialised, store the error text as the parameters. A replay then fails to parse
    // them and shows it.
    let parameters = rules.parameters().unwrap_or_else(|error| error.to_string().into());
    let world = WorldRef::Simulation { name, seed, parameters };
    let simulated = simulated_failure(&*rules, &failure, options.events);
    let header = Header {
        property: simulated.is_none().then(|| failure.property.to_owned()),
        simulated,
        explorer: Some("simulation".to_owned()),
        ..Header::new(protocol, world)
    };
    let file = rules.rules().write(&RecordedTrace { times, ..RecordedTrace::new(header, trace) }).ok();
    Some(ExplainedFailure { failure, steps, events, state, file })
}

/// Describes `failure` for the trace header if a replay could not detect it by checking the world's
/// properties, such as a failure to heal. Returns `None` for an ordinary property violation.
fn simulated_failure(
    rules: &dyn AnySimulated,
    failure: &SeedFailure,
    events: u64,
) -> Option<SimulatedViolation> {
    let known = || rules.rules().properties().any(|(name, _)| name == failure.property);
    let seen_by = match failure.property {
        _ if failure.healing => SeenBy::Healing,
        _ if known() => return None,
        NOTHING_WITHHELD => SeenBy::Refusal,
        CANARY => SeenBy::Canary,
        ANSWERED_ONCE => SeenBy::Answers,
        _ => SeenBy::Times,
    };
    Some(SimulatedViolation { property: failure.property.to_owned(), seen_by, events })
}

/// Shrinks a trace that shows `failure`. Also tries the spec's `simpler` variants, such as one with fewer
/// nodes, and returns the rules under which the final trace fails.
fn shorten(
    mut rules: Box<dyn AnySimulated>,
    run: &Run,
    failure: &SeedFailure,
    actions: Vec<Timed>,
) -> (Box<dyn AnySimulated>, Vec<Timed>) {
    let short = |rules: &dyn AnySimulated, tried: &[Timed]| {
        Shrinking::new(rules, run, failure, tried).shortest(tried)
    };
    let mut best = match short(&*rules, &actions) {
        Some(best) => best,
        None => return (rules, actions),
    };
    // Don't try simpler variants after a failure in the healing phase. Whether the protocol heals in time
    // depends on its parameters, so a variant might fail for another reason.
    if failure.healing {
        return (rules, best);
    }
    loop {
        let simpler = rules.simpler().into_iter().find_map(|simple| {
            let renamed = busiest_first(&*rules, &best);
            let shorter = [&best, &renamed].into_iter().find_map(|tried| short(&*simple, tried))?;
            (shorter.len() <= best.len()).then_some((simple, shorter))
        });
        match simpler {
            Some(found) => (rules, best) = found,
            None => return (rules, best),
        }
    }
}

/// Describes the last world of a trace; if `healing`, the world after the healing phase.
fn final_state(rules: &dyn AnySimulated, run: &Run, trace: &AnyTrace, healing: bool) -> String {
    let mut awaiting = OpenRequests::default();
    let Some(mut world) = rules.rules().initial_world(trace.origin) else { return String::new() };
    for action in &trace.actions {
        let Some(effects) = rules.apply(&mut world, action, None) else { break };
        _ = awaiting.note(action, &effects);
    }
    if !healing {
        return rules.describe_world(&world);
    }
    let healed = run.heal(rules, world, 0, RunRecord::new(rules).with_open_requests(awaiting));
    let open: Vec<_> =
        healed.record.open_requests.open().iter().map(|(id, at)| format!("{at} of {id}")).collect();
    let within = Duration::from_nanos(run.heals_within(rules));
    format!(
        "after {within:?} without faults, unanswered requests: [{}]\n{}",
        open.join(", "),
        rules.describe_world(&healed.world)
    )
}

/// Everything that is sampled for one seed, except the protocol's own parameters.
pub(super) struct Run {
    seed: u64,
    events: u64,
    canary: Option<u64>,
    faults: Faults,
    no_faults: Faults,
    /// The write latency of the slowest disk that stays slow after the faults end, in nanoseconds. 0 if no
    /// disk does.
    slowest_write: u64,
    /// The message latency if links stay slow after the faults end, in nanoseconds. 0 if they don't.
    latency: u64,
    lost: LostNodes,
}

/// How a run ended.
pub(super) struct RunOutcome {
    pub(super) record: RunRecord,
    pub(super) failure: Option<SeedFailure>,
    pub(super) world: AnyWorld,
    /// The number of events before the faults ended; `u64::MAX` if they had not.
    faulty_events: u64,
}

impl Run {
    fn new(rules: &dyn AnySimulated, seed: u64, options: &Options) -> Self {
        let mut rng = Rng::new(seed, "faults");
        let (nodes, pace) = (rules.nodes(), nanos(rules.detection_time()).max(1));
        let mut chance = Rng::new(seed, "canary");
        let canary = options.canary && chance.below(100) == 0;
        let model = rules.fault_model();
        let faults = Faults::sampled(&mut rng, nodes, &model, pace);
        let targeted = TargetedFaults::sampled(seed, nodes, &model, pace);
        let wrong_starts = faults::wrong_starts(seed, &model, pace);
        let reads = rules.slowest_read().and_then(|slowest| faults::slow_reads(seed, slowest));
        let mut faults = Faults { targeted, wrong_starts, reads, ..faults };
        faults.request_every = faults.request_every.min(nanos(rules.longest_request_interval()));
        if rules.has_exact_clocks() {
            faults.clocks.drift_ppm = 0;
        }
        let mut no_faults = Faults::none(nodes, pace);
        let slow = SlowDisks::sampled(seed, nodes, &model, pace);
        if let Some(slow) = &slow {
            slow.slow_down(&mut faults);
            slow.slow_down(&mut no_faults);
        }
        let latency = faults::slow_links(seed, &model, pace);
        if let Some(latency) = latency {
            faults.delay.usual = latency / 10 * 9..=latency;
            no_faults.delay.usual = latency / 10 * 9..=latency;
        }
        let byte_time = faults::narrow_links(seed, &model).unwrap_or(0);
        (faults.byte_time, no_faults.byte_time) = (byte_time, byte_time);
        // Don't combine wrong starts with permanently lost nodes. An erased disk may already have cost the
        // cluster a node, and losing more could exceed what the protocol tolerates.
        let lost = if faults.wrong_starts.is_some() {
            LostNodes::default()
        } else {
            LostNodes::sampled(seed, nodes, &model)
        };
        lost.hang_disks(&mut no_faults);
        Self {
            seed,
            events: options.events,
            canary: canary.then(|| chance.between(1, options.events)),
            faults,
            no_faults,
            slowest_write: slow.map_or(0, |slow| slow.slowest()),
            latency: latency.unwrap_or(0),
            lost,
        }
    }

    /// Runs both phases of this seed. Returns `None` if `stop` is set meanwhile. If `keep` is set, all
    /// actions are recorded.
    fn run(&self, rules: &dyn AnySimulated, keep: bool, stop: &AtomicBool) -> Option<RunOutcome> {
        let world = rules.initial_worlds().into_iter().next()?;
        let mut record = RunRecord::new(rules);
        record.canary = self.canary;
        record.tally.slow_disks = u64::from(self.slowest_write > 0);
        record.tally.slow_links = u64::from(self.latency > 0);
        record.tally.narrow_links = u64::from(self.faults.byte_time > 0);
        record.tally.lost_nodes = u64::from(!self.lost.all().is_empty());
        record.actions = keep.then(Vec::new);
        let mut phase = Phase::new(rules, &self.faults, PhaseKind::Faults, world, self.seed, record);
        // The nodes' first `Start` steps may already violate a property. Report that now, because the world
        // would refuse every further action.
        if let Some(property) = rules.violated(&phase.world) {
            return Some(self.outcome(phase, Some(property), None));
        }
        let mut idle = 0;
        let mut loss = Some(self.events.saturating_mul(self.lost.after_percent) / 100);
        while phase.record.tally.events < self.events && idle < IDLE_MAX {
            let before = phase.record.tally.events;
            if before.is_multiple_of(STOP_CHECK_INTERVAL) && stop.load(Ordering::Relaxed) {
                return None;
            }
            if loss.take_if(|due| before >= *due && phase.may_lose(self.lost.down.len())).is_some() {
                phase.lose(&self.lost.down);
            }
            let moved = phase.record.tally.events_without_crashes();
            match phase.next() {
                Ok(true) => {
                    idle = if phase.record.tally.events_without_crashes() == moved { idle + 1 } else { 0 }
                }
                Ok(false) => break,
                Err(property) => return Some(self.outcome(phase, Some(property), None)),
            }
        }
        // The world's clocks are updated lazily, and the healing phase restarts each host's clock from the
        // world's value. Update them now. Otherwise a stale value would act as a backward jump that could
        // exceed `largest_clock_step`.
        if rules.fault_model().largest_clock_step.is_some()
            && let Err(property) = phase.set_clocks()
        {
            return Some(self.outcome(phase, Some(property), None));
        }
        let Phase { world, now, record, .. } = phase;
        Some(self.heal(rules, world, now, record))
    }

    /// Runs `world` without faults until the protocol has healed, its time is over or a property is violated.
    pub(super) fn heal(
        &self,
        rules: &dyn AnySimulated,
        world: AnyWorld,
        now: u64,
        mut record: RunRecord,
    ) -> RunOutcome {
        record.requests_drawn = record.requests_drawn.max(FIRST_PROBE);
        let (faulty, deadline) = (record.tally.events, now.saturating_add(self.heals_within(rules)));
        let mut phase =
            Phase::new(rules, &self.no_faults, PhaseKind::Healing { from: now }, world, self.seed, record);
        phase.lose(&self.lost.down);
        let lost = self.lost.all();
        let violated = loop {
            let is_answered = phase.record.open_requests.open().iter().all(|(node, _)| lost.contains(node));
            if is_answered && rules.is_settled_without(&phase.world, &lost) {
                break None;
            }
            if phase.now > deadline || phase.record.tally.events - faulty > HEALING_EVENTS {
                break Some(HEALS);
            }
            match phase.next() {
                Ok(true) => {}
                Ok(false) => break Some(HEALS),
                Err(property) => break Some(property),
            }
        };
        phase.record.tally.healing_ns = u128::from(phase.now.saturating_sub(now));
        self.outcome(phase, violated, Some(faulty))
    }

    /// The deadline for healing, in nanoseconds of virtual time. The spec's `heals_within` assumes fast disks
    /// and links. If they stay slow, we extend each detection time in it by one write, one round trip and the
    /// transmission of `HEALING_BYTES`.
    fn heals_within(&self, rules: &dyn AnySimulated) -> u64 {
        let (within, pace) =
            (u128::from(nanos(rules.heals_within())), u128::from(nanos(rules.detection_time()).max(1)));
        let bytes = u128::from(self.faults.byte_time) * HEALING_BYTES;
        let slower = within * (u128::from(self.slowest_write) + 2 * u128::from(self.latency) + bytes) / pace;
        u64::try_from(within + slower).unwrap_or(u64::MAX)
    }

    fn outcome(&self, phase: Phase<'_>, property: Option<&'static str>, faulty: Option<u64>) -> RunOutcome {
        let Phase { world, now, mut record, .. } = phase;
        record.tally.simulated_ns = u128::from(now);
        let event = record.tally.events;
        let failure = property.map(|property| SeedFailure {
            seed: self.seed,
            property,
            event,
            healing: faulty.is_some(),
        });
        RunOutcome { record, failure, world, faulty_events: faulty.unwrap_or(u64::MAX) }
    }
}
