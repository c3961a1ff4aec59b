//! Exhaustive state-space search: explores every reachable state of a world within its bounds.
//!
//! # Two engines
//! The built-in search and [`stateright`] explore the same [`Rules`]. Each has its own traversal, visited set
//! and counters, so comparing the two ([`Protocol::cross_checked`](crate::check::Protocol::cross_checked))
//! tests the search itself. It does not test what they share: the rules, the fingerprints and the reductions.
//! Mutants and the command `reductions` test those. Only the built-in search visits states in *layers*, in
//! order of the number of faults spent, because that needs control over the order of visits. In both engines,
//! a run is exhaustive only if every state found was expanded.
//!
//! The built-in search skips a state that it has already visited with fewer faults. Stateright cannot, so it
//! explores more states (3 times as many in `tcc`), at a similar cost per state. Stateright usually needs
//! less memory, because the built-in search has to queue the states of later layers. But stateright stores a
//! copy of the path with each queued state, so paths of thousands of steps take gigabytes.
//!
//! Both engines search depth first, so an unbounded counter can lead them away from a violation forever. A
//! check therefore explores its first 1,024 states breadth first, and immediately reports a violation among
//! them. [`Waiver::Repetition`] skips this.
//!
//! # Why the explored actions are sufficient
//! - **The network is a multiset** ([`network`](crate::network)), and a lost message equals one that never arrives.
//! - **A crash keeps a prefix of the pending records, and a prefix of the outputs among them**
//!   ([`Node::crash_points`](crate::node::Node::crash_points)). It can also interrupt a step between two outputs.
//! - **A flush makes one record durable.** A batch equals several flushes, except that a crash can lose the outputs
//!   between its records, and that a load sees all of them. Both are modelled separately.
//! - **Crash and restart are one action.** A node that is down does nothing, so a longer downtime equals a later crash.
//! - **A timer that is set may expire at any time.** Every expiry must be safe, so states contain no due times.
//!
//! A protocol claims further reductions in [its spec](crate::spec#reductions). Their arguments are in
//! [`symmetry`](crate::symmetry), `world/successors.rs` and `explore/search.rs`. A bug may give an effect to a message
//! that is claimed to have none, so some world of each such protocol should keep these messages in flight.
//!
//! # Vacuous checks
//! A property can hold because nothing relevant happened. So every `sometimes` property must be reached, the premise of
//! each `always` property must be met in some world, and [`coverage`](crate::coverage) lists what no world reached.
//! A world also fails if it lacks some behaviour of its machines, unless its spec has a [`Waiver`] for that.

// | file | concern |
// |---|---|
// | `search.rs` | depth-first search, in layers of spent fault budgets |
// | `visited.rs` | the visited states |
// | `counts.rs`, `reached.rs` | counters, and which `sometimes` properties were reached |
// | `shortest.rs` | replaces the first trace found by a shortest one, by stateright's breadth-first search |
// | `purity.rs` | repeats the first steps breadth first, and compares their results |
// | `guard.rs` | verifies a claim of symmetry |
// | `model.rs`, `engine.rs` | a world as a stateright model, and runs of stateright |

mod counts;
mod engine;
mod guard;
mod model;
mod purity;
mod reached;
mod search;
mod shortest;
mod visited;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use stateright::Model as _;

use crate::basics::{Bounds, Kind, Level};
use crate::coverage::Coverage;
use crate::engine::{Check, Progress, RunOptions};
use crate::erased::AnyRules;
use crate::gaps::{add_gaps_of_search, judged_alone};
use crate::replay::{Header, Replayer, WorldRef};
use crate::report::{PropertyReport, Report, failed};
use crate::spec::{Spec, Waiver};
use crate::usage::Usage;
use crate::world::{Limits, Rules, bounds};

use counts::Count;
use guard::SymmetryGuard;
pub use model::StaterightModel;
use purity::{Repeated, repeat_first_steps};
use search::Search;
use shortest::shortest_violation;
pub(crate) use shortest::violation_at_end;

/// The search that explores a world.
#[derive(Clone, Copy)]
pub(crate) enum Explorer {
    Builtin,
    Stateright,
}

impl Explorer {
    /// Its name in reports and traces.
    const fn name(self) -> &'static str {
        match self {
            Self::Builtin => "dfs",
            Self::Stateright => "stateright",
        }
    }
}

/// The result of either search.
struct Explored {
    counts: Count,
    stopped: bool,
    /// The coverage at the end of the search. It must be read before we reconstruct a path, because that
    /// applies actions again and would count them twice.
    coverage: Coverage,
    /// For each property, in order: whether it was reached, if it is a `sometimes` property.
    reached: Vec<bool>,
    /// The path to a violation: the index of the initial world, then the index of the successor taken at each
    /// step.
    violating_path: Option<Vec<u32>>,
    /// CPU time and memory use, measured before the search freed its states.
    usage: Usage,
}

/// Creates the spec and the limits of a world for a level.
pub type Setup<S> = dyn Fn(Level) -> (S, Limits) + Send + Sync;

/// A world with its bounds, explored exhaustively.
pub struct WorldCheck<S: Spec> {
    protocol: &'static str,
    name: &'static str,
    varies: &'static str,
    min_level: Level,
    explorer: Explorer,
    setup: Arc<Setup<S>>,
}

impl<S: Spec> WorldCheck<S> {
    /// The check `name` of `protocol`. `varies` describes what this world varies; `setup` sets its bounds at
    /// each level.
    #[must_use]
    pub fn new(
        protocol: &'static str,
        name: &'static str,
        varies: &'static str,
        setup: impl Fn(Level) -> (S, Limits) + Send + Sync + 'static,
    ) -> Self {
        Self {
            protocol,
            name,
            varies,
            min_level: Level::Quick,
            explorer: Explorer::Builtin,
            setup: Arc::new(setup),
        }
    }

    /// Runs this check only from this level on, unless it is selected by name.
    #[must_use]
    pub fn from_level(self, min_level: Level) -> Self {
        Self { min_level, ..self }
    }

    /// The rules at a level.
    #[must_use]
    pub fn rules(&self, level: Level) -> Rules<S> {
        let (spec, limits) = (self.setup)(level);
        Rules::new(spec, limits)
    }
}

impl<S: Spec> Check for WorldCheck<S> {
    fn protocol(&self) -> &'static str {
        self.protocol
    }

    fn name(&self) -> &'static str {
        self.name
    }

    fn varies(&self) -> &'static str {
        self.varies
    }

    fn bounds(&self, level: Level) -> Bounds {
        let (spec, limits) = (self.setup)(level);
        bounds(&spec, &limits)
    }

    fn min_level(&self) -> Level {
        self.min_level
    }

    fn run(&self, level: Level, options: &RunOptions, progress: &Progress) -> Report {
        let (spec, limits) = (self.setup)(level);
        let limits = limits.overridden_by(&options.limits);
        let rules = Rules::new(spec, limits).with_reductions(options.reductions).for_search();
        let world = WorldRef::check(self.name, level, options.limits);
        let header =
            Header { explorer: Some(self.explorer.name().to_owned()), ..Header::new(self.protocol, world) };
        let is_alone = false;
        let report = run_search(Arc::new(rules), self.explorer, is_alone, &header, options, progress);
        Report { protocol: self.protocol, name: self.name, ..report }
    }

    fn skipped_claims(&self, level: Level) -> Vec<(&'static str, Kind)> {
        self.rules(level).erased().claims_of_kind(Kind::Eventually)
    }

    fn judged_claims(&self, level: Level) -> Vec<(&'static str, Kind)> {
        self.rules(level).erased().named_claims().filter(|(_, kind)| *kind != Kind::Eventually).collect()
    }

    fn waives(&self, waiver: Waiver) -> bool {
        (self.setup)(Level::Quick).0.waivers().contains(&waiver)
    }

    fn on_stateright(&self) -> Option<Box<dyn Check>> {
        Some(Box::new(Self { explorer: Explorer::Stateright, setup: Arc::clone(&self.setup), ..*self }))
    }

    fn serve_explorer(&self, level: Level, port: u16) {
        serve(StaterightModel::new(self.rules(level).with_early_losses().without_symmetry()), port);
    }

    fn replayer(&self, level: Level, limits: &Limits) -> Option<Box<dyn Replayer>> {
        let (spec, own) = (self.setup)(level);
        Some(Box::new(Rules::new(spec, own.overridden_by(limits))))
    }
}

/// Serves stateright's web explorer on a loopback port until the process exits. Callers pass rules
/// `with_early_losses`, so that the user can drop any message at any time, and `without_symmetry`, so that nodes
/// keep their names.
pub(crate) fn serve(explored: StaterightModel, port: u16) {
    let _ = explored.with_named_properties().checker().serve(("127.0.0.1", port));
}

/// Explores everything within the rules, depth first. The names in the report and in the header of its trace
/// are empty. If the report holds, this function prints the summary of its scope.
pub fn run<S: Spec>(rules: Rules<S>, options: &RunOptions, progress: &Progress) -> Report {
    run_quietly(Arc::new(rules.for_search()), options, progress).summarised()
}

/// As [`run`], without the summary.
pub(crate) fn run_quietly(rules: Arc<dyn AnyRules>, options: &RunOptions, progress: &Progress) -> Report {
    let header = Header::new("", WorldRef::check("", Level::default(), options.limits));
    let waives_premises = rules.waives(Waiver::UnmetPremises);
    let is_alone = true;
    judged_alone(run_search(rules, Explorer::Builtin, is_alone, &header, options, progress), waives_premises)
}

/// Runs a search and panics unless it succeeds. The caller prints the summary of the report.
#[track_caller]
pub(crate) fn assert_search<S: Spec>(spec: S, limits: Limits, explorer: Explorer) -> Report {
    let header = Header::new("", WorldRef::check("", Level::default(), Limits::default()));
    let rules = Arc::new(Rules::new(spec, limits).repeating_steps().for_search());
    let report = Progress::printed(|progress| {
        let run = Run {
            explorer,
            repeats_steps: true,
            is_alone: true,
            header: &header,
            options: RunOptions::default(),
            progress,
        };
        run.guarded(rules.clone())
    });
    let report = judged_alone(report, rules.waives(Waiver::UnmetPremises));
    crate::assertion::assert_holds(&report, Some(&*rules));
    report
}

/// Runs the full search, after the test for determinism unless the spec waives that.
fn run_search(
    rules: Arc<dyn AnyRules>,
    explorer: Explorer,
    is_alone: bool,
    header: &Header,
    options: &RunOptions,
    progress: &Progress,
) -> Report {
    let repeats_steps = !rules.waives(Waiver::Repetition);
    Run { explorer, repeats_steps, is_alone, header, options: *options, progress }.guarded(rules)
}

/// How to search a world.
struct Run<'a> {
    explorer: Explorer,
    /// Whether to check first that steps are deterministic, by running the first ones repeatedly (see `purity.rs`).
    repeats_steps: bool,
    /// Whether the caller judges this world alone, so that no other world can meet its premises.
    is_alone: bool,
    /// The header for the trace of a violation.
    header: &'a Header,
    options: RunOptions,
    progress: &'a Progress,
}

impl Run<'_> {
    /// Searches under `rules`. If their claim of symmetry turns out to be false, searches again without it.
    fn guarded(mut self, rules: Arc<dyn AnyRules>) -> Report {
        let Some(guard) = SymmetryGuard::of(&*rules).map(Arc::new) else { return self.search(rules, None) };
        let mut reduced = self.search(Arc::clone(&rules), Some(&guard));
        if let Some(violation) = &reduced.violation {
            guard.confirm(violation);
        }
        guard.confirm_misses(&reduced, self.is_alone);
        let Some(objection) = guard.objection() else {
            reduced.coverage.remarks.notes.extend(reduced.complete.then(|| guard.caveat()));
            return reduced;
        };
        drop(guard);
        let spent = Duration::from_secs_f64(reduced.seconds);
        self.options.timeout = self.options.timeout.map(|timeout| timeout.saturating_sub(spent));
        let whole: Arc<dyn AnyRules> = rules.without_symmetry().into();
        let mut report = self.search(Arc::clone(&whole), None);
        if let Some(violation) = &mut report.violation {
            guard::adapt_origin(violation, &*rules, &*whole);
        }
        report.coverage.remarks.notes.push(objection);
        report.seconds += reduced.seconds;
        report.cpu_seconds += reduced.cpu_seconds;
        report
    }

    /// Explores everything within the rules, depth first. Stops early if `guard` finds a difference.
    fn search(&self, rules: Arc<dyn AnyRules>, guard: Option<&Arc<SymmetryGuard>>) -> Report {
        let Self { explorer, header, ref options, progress, .. } = *self;
        let start = (Instant::now(), Usage::now());
        match self.repeats_steps.then(|| repeat_first_steps(&*rules, header, options, progress)) {
            None | Some(Repeated::Pure) => {}
            // A step is nondeterministic. The search relies on caching and replaying steps, so its result would
            // be meaningless.
            Some(Repeated::Impure(violation)) => {
                return Report::of_violation(violation, explorer.name(), rules.bounds(), start.0.elapsed());
            }
            Some(Repeated::Ended(replica, explored)) => {
                return report_of(replica.into(), explorer, *explored, start, header, options, progress);
            }
        }
        let start = (Instant::now(), Usage::now());
        let explored = match explorer {
            Explorer::Builtin => explore(&*rules, guard.map(|guard| &**guard), options, progress),
            Explorer::Stateright => engine::explore(rules.clone(), guard.cloned(), options, progress),
        };
        report_of(rules, explorer, explored, start, header, options, progress)
    }
}

/// Runs only the determinism check of `purity.rs`, unless the spec waives it, and returns a report if a step
/// is nondeterministic. Any other outcome is discarded. So the caller's own search must be breadth first, to
/// find the same early violations, and must exit immediately if `progress` is stopped.
pub(crate) fn impurity_unless_waived(
    rules: &dyn AnyRules,
    explorer: &'static str,
    header: &Header,
    options: &RunOptions,
    progress: &Progress,
) -> Option<Report> {
    if rules.waives(Waiver::Repetition) {
        return None;
    }
    let began = Instant::now();
    let Repeated::Impure(violation) = repeat_first_steps(rules, header, options, progress) else {
        return None;
    };
    Some(Report::of_violation(violation, explorer, rules.bounds(), began.elapsed()))
}

/// Turns the result of a search into a `Report`, and shortens the trace of its violation, if any. `began` and
/// `usage` were measured before the search started.
fn report_of(
    rules: Arc<dyn AnyRules>,
    explorer: Explorer,
    explored: Explored,
    (began, usage): (Instant, Usage),
    header: &Header,
    options: &RunOptions,
    progress: &Progress,
) -> Report {
    let bounds = rules.bounds();
    let Explored { counts, stopped, coverage, reached, violating_path, usage: used } = explored;
    let (cpu_seconds, memory_bytes) = usage.until(used);
    let (depth, met) = (counts.depth(), premises_met(&*rules));
    let violation = violating_path.map(|path| shortest_violation(&rules, &path, header, options, progress));
    let complete = !stopped && violation.is_none();
    let properties =
        property_reports(&*rules, &reached, &met, violation.as_ref().map(|violation| violation.property));
    let mut report = Report {
        protocol: "",
        name: "",
        explorer: explorer.name(),
        bounds,
        withheld: counts.withheld,
        complete,
        states: counts.states,
        unique: counts.expanded,
        depth,
        by_depth: counts.by_depth,
        seconds: began.elapsed().as_secs_f64(),
        cpu_seconds,
        memory_bytes,
        properties,
        coverage,
        violation,
        expected_violation: None,
    };
    report.coverage.remarks = rules.remarks(Kind::Eventually);
    add_gaps_of_search(&*rules, &mut report);
    report
}

/// Explores everything within the rules by the built-in search.
fn explore(
    rules: &dyn AnyRules,
    guard: Option<&SymmetryGuard>,
    options: &RunOptions,
    progress: &Progress,
) -> Explored {
    let (began, search) = (Instant::now(), Search::new(rules, guard));
    let panicked = run_workers(options.threads, &|| search.work(), &|| {
        search.report_progress(progress);
        if options.is_exceeded(began, progress.unique.load(Ordering::Relaxed)) || progress.is_stopped() {
            search.stop();
        }
    });
    search.report_progress(progress);
    let (usage, counts, stopped) = (Usage::now(), search.counts.total(), search.is_stopped() || panicked);
    let (violating_path, noted) = (search.path_to_violation(), search.into_reached());
    let reached = (0..rules.properties().count()).map(|index| noted.is_reached(index)).collect();
    Explored { counts, stopped, coverage: rules.coverage(), reached, violating_path, usage }
}

/// Runs `work` on each of `threads`, and calls `watch` meanwhile. Returns whether a worker panicked, in which case its
/// work is incomplete.
fn run_workers(threads: usize, work: &(dyn Fn() + Sync), watch: &dyn Fn()) -> bool {
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads.max(1)).map(|_| scope.spawn(work)).collect();
        poll(&mut || {
            watch();
            workers.iter().all(|worker| worker.is_finished())
        });
        workers.into_iter().map(|worker| worker.join()).filter(Result::is_err).count() > 0
    })
}

/// Calls `is_done` at growing intervals until it returns true.
pub(crate) fn poll(is_done: &mut dyn FnMut() -> bool) {
    let mut pause = Duration::from_micros(200);
    while !is_done() {
        std::thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_millis(50));
    }
}

/// For each property, in order: whether its premise was met.
pub(crate) fn premises_met(rules: &dyn AnyRules) -> Vec<Option<bool>> {
    (0..rules.properties().count()).map(|place| rules.is_premise_met(place)).collect()
}

/// Builds a `PropertyReport` for each property. `reached` and `met` say, by index, whether a `sometimes`
/// property was reached and whether a premise was met. `violated` names the violated property, if any.
fn property_reports(
    rules: &dyn AnyRules,
    reached: &[bool],
    met: &[Option<bool>],
    violated: Option<&'static str>,
) -> Vec<PropertyReport> {
    let report = |(at, (name, kind)): (usize, (&'static str, Kind))| PropertyReport {
        name,
        kind,
        holds: match kind {
            Kind::Always | Kind::Eventually => violated != Some(name),
            Kind::Sometimes => reached[at],
        },
        premise_met: met.get(at).copied().flatten(),
    };
    let mut reports: Vec<_> = rules.properties().enumerate().map(report).collect();
    // `Spec::observe` can return a name that `Spec::properties` does not list. Add an entry for it, so that
    // the report still shows the violation.
    if let Some(name) = violated.filter(|name| reports.iter().all(|report| report.name != *name)) {
        reports.push(failed(name, Kind::Always));
    }
    reports
}
