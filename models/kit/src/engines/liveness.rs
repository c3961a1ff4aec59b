//! Liveness checking under fairness, on small worlds: verifies that something good eventually happens on every
//! fair run.
//!
//! A safety property is violated in a state, a liveness property only on an infinite run. In a finite world
//! such a run is a *lasso*: a path to a cycle, and the cycle repeated for ever. So the check builds the whole
//! state graph of the world and considers every cycle on which the promised state never occurs. Most of these
//! cycles are no fault of the protocol: a message is lost for ever, or a disk never writes. *Fairness*
//! ([`Spec::fairness`]) rules them out, in the sense of Lamport (The
//! Temporal Logic of Actions, 1994, section 5):
//!
//! - *weak* fairness: an action that is possible all the time from some moment on happens again and again (a
//!   pending record is eventually written);
//! - *strong* fairness: an action that is possible again and again happens again and again (of a message that
//!   is sent again and again, one copy eventually arrives, however many are lost).
//!
//! Setting a timer replaces its earlier setting. So a run that sets a timer again and again is fair although the timer never
//! expires, unless the spec [assumes otherwise](crate::spec::Spec::expires_despite_resets).
//!
//! A claim has the form "`from` leads to `to`" ([`LeadsTo`]): whenever `from` holds, `to` holds then or later.
//! It may restrict what happens in the cycle (`allowed_forever`), for example to exclude crashes. Before the
//! cycle, every action of the world may happen.
//!
//! Whether a fair cycle exists is decided exactly, by strongly connected components (Emerson and Lei,
//! Modalities for Model Checking, 1987). A component has no fair cycle if a weakly fair action is possible in
//! all its states but never happens. If a strongly fair action is possible somewhere but never happens, the
//! states in which it is possible are removed and the rest is examined again. Messages without effect are
//! removed from the network, as in every search. Symmetry and late losses are switched off, because fairness
//! distinguishes nodes and losses.
//!
//! A claim that depends on timing cannot be checked this way. Without time, two candidates of Raft can split the votes
//! for ever, so only [simulation](crate::simulate) shows that a leader is elected. Stateright does not explore these
//! worlds, because its `eventually` considers neither cycles nor fairness.
//!
//! A lasso is stored as a trace file whose header says where the cycle begins. A replay verifies it without the
//! graph ([`Rules::verify_lasso`]).

mod causes;
mod fair;
mod graph;
mod lasso;

use std::time::Instant;

use crate::basics::{Bounds, Kind, Level};
use crate::draw::cycle_label;
use crate::engine::{Check, Progress, RunOptions};
use crate::erased::{AnyClaim, AnyRules};
use crate::explore::{Setup, StaterightModel, impurity_unless_waived, premises_met, serve};
use crate::gaps::{HAS_CLAIMS, add_gaps_of_search, judged_alone};
use crate::replay::{Header, RecordedTrace, Replayer, WorldRef};
use crate::report::{ENDLESS_REQUESTS, FAIR_SUFFIX, PropertyReport, Report, Violation, failed};
use crate::spec::{Spec, Waiver};
use crate::usage::Usage;
use crate::world::{Limits, Rules, bounds};

pub use crate::fairness::{Fairness, LeadsTo};
pub use crate::replay::LassoError;

use graph::Graph;

/// The name of this search in reports and traces.
const EXPLORER: &str = "lasso";
/// The largest number of liveness claims for one search. A world with more is searched several times.
pub const CLAIMS_MAX: usize = 8;

/// A check of the liveness claims ([`Spec::liveness_properties`]) of a small world.
pub struct LivenessCheck<S: Spec> {
    protocol: &'static str,
    name: &'static str,
    varies: &'static str,
    min_level: Level,
    setup: Box<Setup<S>>,
}

impl<S: Spec> LivenessCheck<S> {
    /// The check `name` of `protocol`. `varies` describes what this world varies; `setup` sets its bounds at
    /// each level.
    #[must_use]
    pub fn new(
        protocol: &'static str,
        name: &'static str,
        varies: &'static str,
        setup: impl Fn(Level) -> (S, Limits) + Send + Sync + 'static,
    ) -> Self {
        Self { protocol, name, varies, min_level: Level::Quick, setup: Box::new(setup) }
    }

    /// Runs this check only from this level on, unless it is selected by name.
    #[must_use]
    pub fn from_level(self, min_level: Level) -> Self {
        Self { min_level, ..self }
    }

    fn rules(&self, level: Level) -> Rules<S> {
        let (spec, limits) = (self.setup)(level);
        Rules::new(spec, limits)
    }
}

impl<S: Spec> Check for LivenessCheck<S> {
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
        let rules = Rules::new(spec, limits.overridden_by(&options.limits));
        let world = WorldRef::check(self.name, level, options.limits);
        let header = Header { explorer: Some(EXPLORER.to_owned()), ..Header::new(self.protocol, world) };
        let report = check_claims(&without_reductions(rules), &header, options, progress);
        Report { protocol: self.protocol, name: self.name, ..report }
    }

    fn skipped_claims(&self, level: Level) -> Vec<(&'static str, Kind)> {
        self.rules(level).erased().claims_of_kind(Kind::Sometimes)
    }

    fn judged_claims(&self, level: Level) -> Vec<(&'static str, Kind)> {
        self.rules(level).erased().named_claims().filter(|(_, kind)| *kind != Kind::Sometimes).collect()
    }

    fn waives(&self, waiver: Waiver) -> bool {
        (self.setup)(Level::Quick).0.waivers().contains(&waiver)
    }

    fn supports_reductions(&self) -> bool {
        false
    }

    fn serve_explorer(&self, level: Level, port: u16) {
        serve(StaterightModel::new(without_reductions(self.rules(level))), port);
    }

    /// Replays both lassos and traces to violations of safety properties.
    fn replayer(&self, level: Level, limits: &Limits) -> Option<Box<dyn Replayer>> {
        let (spec, own) = (self.setup)(level);
        Some(Box::new(without_reductions(Rules::new(spec, own.overridden_by(limits)))))
    }
}

/// Checks every liveness claim of the rules' protocol. The names in the report are empty.
///
/// Runs on one thread, because the graphs are small. A violated safety property ends the check as well. If the report
/// holds, this function prints the summary of its scope.
#[must_use]
pub fn run<S: Spec>(rules: Rules<S>, options: &RunOptions, progress: &Progress) -> Report {
    let header = Header::new("", WorldRef::check("", Level::default(), options.limits));
    let waives_premises = rules.waives(Waiver::UnmetPremises);
    judged_alone(check_claims(&without_reductions(rules), &header, options, progress), waives_premises)
        .summarised()
}

/// Fails a test unless each liveness claim holds. Returns the report, or `None` if there are no claims.
#[track_caller]
pub(crate) fn assert_claims_hold<S: Spec>(rules: Rules<S>) -> Option<Report> {
    if rules.claims().is_empty() {
        return None;
    }
    let rules = without_reductions(rules);
    let header = Header::new("", WorldRef::check("", Level::default(), Limits::default()));
    let report =
        Progress::printed(|progress| check_claims(&rules, &header, &RunOptions::default(), progress));
    crate::assertion::assert_holds(&report, Some(&rules));
    Some(report)
}

/// Turns off symmetry reduction and late losses (see `world/successors.rs`). Fairness applies to each node
/// and each message separately, so we must not merge nodes or skip message losses.
fn without_reductions<S: Spec>(rules: Rules<S>) -> Rules<S> {
    rules.without_symmetry().with_early_losses().for_search()
}

/// Checks every liveness claim, `CLAIMS_MAX` at a time. `header` is used for the trace of a violation.
fn check_claims(rules: &dyn AnyRules, header: &Header, options: &RunOptions, progress: &Progress) -> Report {
    if let Some(report) = impurity_unless_waived(rules, EXPLORER, header, options, progress) {
        return report;
    }
    let claims = rules.claims();
    let mut groups = claims.chunks(CLAIMS_MAX);
    let mut report = check_group(rules, groups.next().unwrap_or_default(), header, options, progress);
    while let Some(group) = groups.next().filter(|_| report.holds_as_far_as_judged()) {
        let earlier = std::mem::replace(&mut report, check_group(rules, group, header, options, progress));
        report.seconds += earlier.seconds;
        report.cpu_seconds += earlier.cpu_seconds;
        report.withheld.extend(earlier.withheld);
        report
            .properties
            .splice(..0, earlier.properties.into_iter().filter(|it| it.kind == Kind::Eventually));
    }
    report
}

/// Checks up to [`CLAIMS_MAX`] claims in one search.
fn check_group(
    rules: &dyn AnyRules,
    claims: &[Box<dyn AnyClaim>],
    header: &Header,
    options: &RunOptions,
    progress: &Progress,
) -> Report {
    let (began, usage) = (Instant::now(), Usage::now());
    let graph = Graph::build(rules, claims, options, progress);
    let (coverage, met) = (rules.coverage(), premises_met(rules));
    let mut violation = graph.violating_state.and_then(|at| safety_violation(rules, &graph, at, header));
    if graph.complete && violation.is_none() {
        violation = claims.iter().enumerate().find_map(|(claim, leads_to)| {
            let lasso = lasso::find(&graph, claim)?;
            Some(lasso_violation(rules, &graph, leads_to.as_ref(), &lasso, header))
        });
    }
    let (cpu_seconds, memory_bytes) = usage.since();
    let mut report = Report {
        protocol: "",
        name: "",
        explorer: EXPLORER,
        bounds: rules.bounds(),
        withheld: graph.withheld.clone(),
        complete: graph.complete && violation.is_none() && !claims.is_empty(),
        states: graph.generated,
        unique: graph.len() as u64,
        depth: u64::from(graph.depth),
        by_depth: graph.by_depth.clone(),
        seconds: began.elapsed().as_secs_f64(),
        cpu_seconds,
        memory_bytes,
        properties: property_reports(rules, &met, &graph, claims, violation.as_ref()),
        coverage,
        violation,
        expected_violation: None,
    };
    report.properties.extend(claims.is_empty().then(|| failed(HAS_CLAIMS, Kind::Always)));
    for (bound, actions) in &graph.withheld_fair {
        // The keys of `withheld` are `&'static str`, so we have to leak this one. That costs only a few bytes
        // per search.
        report.withheld.insert(format!("{bound}{FAIR_SUFFIX}").leak(), *actions);
    }
    if graph.endless_requests > 0 {
        report.withheld.insert(ENDLESS_REQUESTS, graph.endless_requests);
    }
    report.coverage.remarks = rules.remarks(Kind::Sometimes);
    add_gaps_of_search(rules, &mut report);
    report
}

/// Reports each claim. A claim whose premise never occurred does not hold, because it would be vacuous.
fn property_reports(
    rules: &dyn AnyRules,
    met: &[Option<bool>],
    graph: &Graph,
    claims: &[Box<dyn AnyClaim>],
    violation: Option<&Violation>,
) -> Vec<PropertyReport> {
    let violated = violation.map(|violation| violation.property);
    let claimed = claims.iter().enumerate().map(|(claim, leads_to)| PropertyReport {
        name: leads_to.name(),
        kind: Kind::Eventually,
        holds: violated != Some(leads_to.name()) && (!graph.complete || graph.is_premise_met(claim)),
        premise_met: Some(graph.is_premise_met(claim)),
    });
    let all = rules.properties().zip(met);
    let safe = all.filter(|((_, kind), _)| *kind == Kind::Always);
    let safe = safe.map(|((name, kind), met)| PropertyReport {
        name,
        kind,
        holds: violated != Some(name),
        premise_met: *met,
    });
    claimed.chain(safe).collect()
}

/// The trace to a state that violates a safety property.
fn safety_violation(rules: &dyn AnyRules, graph: &Graph, at: u32, header: &Header) -> Option<Violation> {
    let trace = graph.trace(rules, &graph.path_to(at), |_, _| true);
    let world = rules.last_world(&trace)?;
    let property = rules.violated(&world)?;
    let (steps, state) = (rules.render(&trace), rules.describe_world(&world));
    let header = Header { property: Some(property.to_owned()), ..header.clone() };
    let file = rules.write(&RecordedTrace::new(header, trace)).ok();
    Some(Violation { property, steps, shortest: true, state, file })
}

/// Renders a lasso and writes it as a trace file: the path to the cycle, and the cycle.
fn lasso_violation(
    rules: &dyn AnyRules,
    graph: &Graph,
    claim: &dyn AnyClaim,
    lasso: &lasso::Lasso,
    header: &Header,
) -> Violation {
    let whole: Vec<u32> = lasso.stem.iter().chain(lasso.cycle.iter().skip(1)).copied().collect();
    let turn = lasso.stem.len().saturating_sub(1);
    let trace = graph.trace(rules, &whole, |place, action| place < turn || claim.allows_forever(action));
    let mut steps = rules.render(&trace);
    let turn = turn.min(steps.len());
    steps.insert(turn, format!("and {}", cycle_label(trace.actions.len() > turn)));
    let mut state = Vec::from_iter(rules.last_world(&trace).map(|world| rules.describe_world(&world)));
    state.extend(causes::omitted_actions(rules, claim, &trace, turn));
    let state = state.join("\n");
    let property = claim.name();
    let header = Header { property: Some(property.to_owned()), cycle_from: Some(turn), ..header.clone() };
    let file = rules.write(&RecordedTrace::new(header, trace)).ok();
    Violation { property, steps, shortest: false, state, file }
}
