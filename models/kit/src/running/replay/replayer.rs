//! Replays and minimises trace files, independent of the type of the machine.

use std::collections::BTreeSet;

use quorate::time::Time;

use super::file::located;
use super::{LassoError, RecordedTrace, SeenBy, TraceError, TraceErrorKind, drawing};
use crate::basics::Kind;
use crate::draw::Drawing;
use crate::erased::{AnyAction, AnyRules, AnyWorld};
use crate::spec::Spec;
use crate::world::{Refused, Rules, SEARCH_LIMITS};

/// Property: a simulation only attempts possible actions, and no bound of the protocol withholds one.
pub const NOTHING_WITHHELD: &str = "nothing is withheld in a simulation";

/// A property that is violated in a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "a plain record")]
pub struct PropertyViolation {
    /// Its name.
    pub property: String,
    /// The number of actions before its first violation.
    pub after: usize,
}

/// The result of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "a plain record")]
pub struct Replayed {
    /// The applied actions, readable.
    pub steps: Vec<String>,
    /// The number of their events ([`Trace::event_count`](super::Trace::event_count)).
    pub events: usize,
    /// The virtual time of each, where the file has it.
    pub times: Vec<Option<Time>>,
    /// The violated properties, in the order of their violation.
    pub violations: Vec<PropertyViolation>,
    /// The first action that is not possible. The replay stops there.
    pub refused: Option<TraceError>,
    /// The number of actions after a violation that ends the run, so that they could not be replayed.
    pub not_replayed: usize,
    /// The cycle, if the run is endless and all actions were applied.
    pub cycle: Option<Cycle>,
    /// The last world, readable.
    pub state: String,
    /// A 64-bit hash of the last world.
    pub fingerprint: u64,
}

/// The cycle of an endless run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "a plain record")]
pub struct Cycle {
    /// The number of actions before the cycle.
    pub from: usize,
    /// Why the run violates no property; `None` if it does, and the property is then in [`Replayed::violations`].
    pub rejection: Option<LassoError>,
}

/// A minimised trace.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "a plain record")]
pub struct Minimised {
    /// The trace as a file.
    pub text: String,
    /// The property that is violated at its end.
    pub property: String,
    /// The number of actions before and after minimisation.
    pub lengths: (usize, usize),
    /// The number of events ([`Trace::event_count`](super::Trace::event_count)).
    pub events: usize,
    /// Whether each remaining action was tried on its own; false if minimisation stopped early.
    pub is_minimal: bool,
}

/// Rules under which trace files are replayed. This trait hides the type of the machine.
pub trait Replayer: Send + Sync {
    /// Replays a trace file, and evaluates every property after each action.
    ///
    /// The limit on messages in flight does not apply. Otherwise one more message in a later version of the machine would end a
    /// regression test before its bug.
    ///
    /// # Errors
    /// The file is invalid. An action that is not possible is no error, but reported in [`Replayed::refused`].
    fn replay_file(&self, text: &str) -> Result<Replayed, TraceError>;

    /// Removes the actions that the violation does not need: of the property in the header, or else of the first
    /// violated one.
    ///
    /// # Errors
    /// The file is invalid, an action is not possible, or no property is violated.
    fn minimise_file(&self, text: &str) -> Result<Minimised, TraceError>;

    /// The trace as a drawing.
    ///
    /// # Errors
    /// The file is invalid, an action is not possible, or there are too many actions.
    fn drawing(&self, text: &str) -> Result<Drawing, TraceError>;
}

impl<S: Spec> Replayer for Rules<S> {
    fn replay_file(&self, text: &str) -> Result<Replayed, TraceError> {
        self.erased().replay_file(text)
    }

    fn minimise_file(&self, text: &str) -> Result<Minimised, TraceError> {
        self.erased().minimise_file(text)
    }

    fn drawing(&self, text: &str) -> Result<Drawing, TraceError> {
        self.erased().drawing(text)
    }
}

impl dyn AnyRules {
    fn replay_file(&self, text: &str) -> Result<Replayed, TraceError> {
        let recorded = self.parse_trace(text)?;
        let mut world = self.origin_world(&recorded)?;
        let actions = &recorded.trace.actions;
        let mut steps = Vec::with_capacity(actions.len());
        let mut violations = FirstViolations::default();
        let (mut refused, mut not_replayed) = (None, 0);
        violations.record(self, &world, 0);
        for (at, action) in actions.iter().enumerate() {
            if world.violated_property().is_some() {
                not_replayed = actions.len() - at;
                break;
            }
            match self.apply_recorded(&world, action) {
                Ok(next) => {
                    steps.push(self.describe(&world, action, &next));
                    violations.record(self, &next, at + 1);
                    world = next;
                }
                Err(why) => {
                    refused = Some(located(self.refusal(&world, &recorded, at, why), text));
                    break;
                }
            }
        }
        let whole = refused.is_none() && not_replayed == 0;
        let cycle = recorded.header.cycle_from.filter(|_| whole);
        let cycle = cycle.map(|from| Cycle { from, rejection: self.check_lasso(&recorded, from).err() });
        let named = recorded.header.property.as_ref();
        if let (Some(Cycle { rejection: None, .. }), Some(name)) = (&cycle, named) {
            violations.found.push(PropertyViolation { property: name.clone(), after: actions.len() });
        }
        let simulated = recorded.header.simulated.as_ref().map(|violation| violation.seen_by);
        if simulated == Some(SeenBy::Refusal) && refused.is_some() && steps.len() + 1 == actions.len() {
            violations
                .found
                .push(PropertyViolation { property: NOTHING_WITHHELD.to_owned(), after: steps.len() });
        }
        let events = super::count_events(actions.get(..steps.len()).unwrap_or(actions));
        let times = recorded.times.iter().take(steps.len()).copied().collect();
        Ok(Replayed {
            steps,
            events,
            times,
            violations: violations.found,
            refused,
            not_replayed,
            cycle,
            state: self.describe_world(&world),
            fingerprint: world.fingerprint(),
        })
    }

    fn minimise_file(&self, text: &str) -> Result<Minimised, TraceError> {
        let recorded = self.parse_trace(text)?;
        let replayed = self.replay_file(text)?;
        if let Some(why) = replayed.cycle.as_ref().and_then(|cycle| cycle.rejection.clone()) {
            return Err(TraceErrorKind::NoLasso(why).at_line(1));
        }
        let named = |violation: &&PropertyViolation| {
            recorded.header.property.as_ref().is_none_or(|name| *name == violation.property)
        };
        // Skip `NOTHING_WITHHELD`. It means that the last action was refused, not that a world violates a
        // property, so the minimiser has nothing to test for.
        let in_a_world = |violation: &&PropertyViolation| violation.property != NOTHING_WITHHELD;
        let Some(violation) = replayed.violations.iter().filter(in_a_world).find(named) else {
            return Err(replayed
                .refused
                .unwrap_or_else(|| TraceErrorKind::NoViolation.at_line(recorded.trace.actions.len() + 1)));
        };
        let (short, is_minimal) = match recorded.header.cycle_from {
            Some(from) => self.minimise_lasso(&recorded, from),
            None => {
                let short = self.minimise_recorded(&recorded, &violation.property);
                let is_minimal = self.is_minimal(&short.trace, &violation.property);
                (short, is_minimal)
            }
        };
        let text = self.write(&short).map_err(|error| TraceErrorKind::from(error).at_line(1))?;
        Ok(Minimised {
            text,
            property: violation.property.clone(),
            lengths: (recorded.trace.actions.len(), short.trace.actions.len()),
            events: short.trace.event_count(),
            is_minimal,
        })
    }

    fn drawing(&self, text: &str) -> Result<Drawing, TraceError> {
        let recorded = self.parse_trace(text)?;
        self.origin_world(&recorded)?;
        drawing::drawing(self, &recorded).map_err(|error| located(error, text))
    }

    /// Parses a trace file, and checks that the property in its header exists.
    fn parse_trace(&self, text: &str) -> Result<RecordedTrace<AnyAction>, TraceError> {
        let recorded = self.read(text)?;
        let known: Vec<&str> = match recorded.header.cycle_from {
            // A trace with a cycle is a counterexample to liveness, so its header must name a `LeadsTo`
            // claim.
            Some(_) => self.claims().iter().map(|claim| claim.name()).collect(),
            None => {
                let always = self.properties().filter(|(_, kind)| *kind == Kind::Always);
                always.map(|(name, _)| name).collect()
            }
        };
        match &recorded.header.property {
            Some(name) if !known.iter().chain(&SEARCH_LIMITS).any(|known| known == name) => {
                let known = known.into_iter().map(str::to_owned).collect();
                Err(TraceErrorKind::UnknownProperty { name: name.clone(), known }.at_line(1))
            }
            _ => Ok(recorded),
        }
    }

    /// Checks that repeating the actions from `from` on for ever violates the property in the header.
    pub(crate) fn check_lasso(
        &self,
        recorded: &RecordedTrace<AnyAction>,
        from: usize,
    ) -> Result<(), LassoError> {
        let name = recorded.header.property.as_deref().unwrap_or_default();
        self.verify_lasso(&recorded.trace, from, name)
    }

    /// The initial world of a trace.
    pub(crate) fn origin_world(&self, recorded: &RecordedTrace<AnyAction>) -> Result<AnyWorld, TraceError> {
        let origin = recorded.trace.origin;
        let unknown = || TraceErrorKind::UnknownOrigin { origin, origins: self.initial_worlds().len() };
        self.initial_world(origin).ok_or_else(|| unknown().at_line(1))
    }

    /// The error for the action at index `at`, which was refused in `world`.
    pub(crate) fn refusal(
        &self,
        world: &AnyWorld,
        recorded: &RecordedTrace<AnyAction>,
        at: usize,
        why: Refused,
    ) -> TraceError {
        let said = recorded
            .trace
            .actions
            .get(at)
            .map(|action| (self.action_text(world, action), self.explain_refusal(world, action, why)));
        let (action, why) = said.unwrap_or_default();
        // Lines count from 1 and line 1 is the header, so action 0 is on line 2.
        TraceErrorKind::Refused { action, why }.at_line(at + 2)
    }
}

/// The first violation of each property.
#[derive(Default)]
struct FirstViolations {
    known: BTreeSet<&'static str>,
    found: Vec<PropertyViolation>,
}

impl FirstViolations {
    fn record(&mut self, rules: &dyn AnyRules, world: &AnyWorld, after: usize) {
        let violated = rules.properties().enumerate().filter(|(index, _)| rules.violates(*index, world));
        // `Spec::observe` can return a name that `Spec::properties` does not list, so include
        // `violated_property` too.
        for name in violated.map(|(_, (name, _))| name).chain(world.violated_property()) {
            if self.known.insert(name) {
                self.found.push(PropertyViolation { property: name.to_owned(), after });
            }
        }
    }
}
