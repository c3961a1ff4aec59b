//! Presents generators to the simulator. A reference judges by assertions, so a panic violates the claim of its generator.

use std::any::Any;
use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_check::check::Protocol;
use quorate_check::coverage::Coverage;
use quorate_check::simulate::{CANARY, Tally, TraceHash};
use quorate_check::simulate::{ExplainedFailure, Options, SeedFailure, SeedReport, Simulation};
use quorate_check::trace::Replayer;
use serde::de::Error as _;

use super::dice::Dice;

/// Fails on purpose in one seed of a hundred, for `--canary`. Its failure takes the path of any other.
const CANARY_GENERATOR: Generator = Generator {
    claim: CANARY,
    must_reach: &[],
    run: |run| assert!(!run.dice().one_in(100), "the canary fails on purpose"),
};

thread_local! {
    /// The file, line and column of the last panic of this thread.
    static PANIC_LOCATION: Cell<Option<String>> = const { Cell::new(None) };
}

/// A seeded run, and what it shows.
pub(crate) struct Generator {
    /// The property that a failed assertion of `run` violates.
    pub(crate) claim: &'static str,
    /// The states that a hundred seeds must reach, so that the claim is not vacuous. `run` reports each with [`Run::reach`].
    pub(crate) must_reach: &'static [&'static str],
    pub(crate) run: fn(&mut Run),
}

/// The seed of one run, and what the run has done so far.
pub(crate) struct Run {
    dice: Dice,
    events: u64,
    reached: Vec<&'static str>,
}

impl Run {
    /// Dice that follow from the seed. Each call returns other ones.
    pub(crate) fn dice(&mut self) -> Dice {
        self.dice.fork()
    }

    /// Counts operations or faults that the generator has drawn.
    pub(crate) const fn count_events(&mut self, count: u64) {
        self.events += count;
    }

    /// Reports a state of [`Generator::must_reach`].
    pub(crate) fn reach(&mut self, state: &'static str) {
        if !self.reached.contains(&state) {
            self.reached.push(state);
        }
    }
}

/// A protocol without worlds. Each seed of its simulation runs all of `generators`.
pub(crate) fn protocol(name: &'static str, generators: &'static [Generator]) -> Protocol {
    let simulation: Box<dyn Simulation> = Box::new(Generators(generators));
    Protocol {
        simulation: Some(simulation),
        ..Protocol::new(name, "the manual and the rustdoc of its family")
    }
}

struct Generators(&'static [Generator]);

impl Generators {
    fn selected(&self, options: &Options) -> impl Iterator<Item = &Generator> {
        options.canary.then_some(&CANARY_GENERATOR).into_iter().chain(self.0)
    }
}

impl Generator {
    /// Runs one seed. Returns the text and the location of the failed assertion too.
    fn run_seed(&self, seed: u64) -> (Run, Option<String>) {
        record_panic_locations();
        let mut run = Run { dice: Dice::new(seed, self.claim), events: 0, reached: Vec::new() };
        let outcome = catch_unwind(AssertUnwindSafe(|| (self.run)(&mut run)));
        let assertion = outcome.err().map(|payload| {
            let location = PANIC_LOCATION.take().unwrap_or_else(|| "an unknown location".to_owned());
            format!("{}\nat {location}", text_of(&*payload))
        });
        (run, assertion)
    }

    const fn failure(&self, seed: u64, run: &Run) -> SeedFailure {
        SeedFailure { seed, property: self.claim, event: run.events, healing: false }
    }
}

impl Simulation for Generators {
    fn run(&self, seed: u64, options: &Options, stop: &AtomicBool) -> Option<SeedReport> {
        let mut report = SeedReport {
            tally: Tally::default(),
            reached: Vec::new(),
            coverage: Coverage::default(),
            failure: None,
            hash: TraceHash::default(),
        };
        for generator in self.selected(options) {
            if stop.load(Ordering::Relaxed) {
                return None;
            }
            let (run, assertion) = generator.run_seed(seed);
            report.tally.events += run.events;
            report
                .reached
                .extend(generator.must_reach.iter().map(|state| (*state, run.reached.contains(state))));
            if assertion.is_some() {
                report.failure = Some(generator.failure(seed, &run));
                break;
            }
        }
        Some(report)
    }

    fn explain(&self, seed: u64, options: &Options) -> Option<ExplainedFailure> {
        self.selected(options).find_map(|generator| {
            let (run, assertion) = generator.run_seed(seed);
            let failure = generator.failure(seed, &run);
            Some(ExplainedFailure { failure, steps: Vec::new(), events: 0, state: assertion?, file: None })
        })
    }

    fn must_reach(&self, _: u64) -> Vec<&'static str> {
        self.0.iter().flat_map(|generator| generator.must_reach).copied().collect()
    }

    fn replayer(&self, _: serde_json::Value) -> Result<Box<dyn Replayer>, serde_json::Error> {
        Err(serde_json::Error::custom("a generated run has no trace: simulate its seed again"))
    }
}

/// Many assertions have no message, and only a hook learns the location of a panic. The earlier hook still prints it, with any backtrace.
fn record_panic_locations() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let earlier = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANIC_LOCATION.set(info.location().map(ToString::to_string));
            earlier(info);
        }));
    });
}

fn text_of(payload: &dyn Any) -> String {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("no message").to_owned()
}
