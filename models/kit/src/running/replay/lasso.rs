//! Verifies a lasso: whether a trace with a cycle is a fair run that violates a liveness claim. Uses only the
//! trace, not the graph in which it was found.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::TraceOf;
use crate::erased::{AnyClaim, AnyRules, AnyTrace, AnyWorld, Step};
use crate::fairness::Fairness;
use crate::spec::Spec;
use crate::world::{Rules, Withheld};

/// Why a trace is not a fair run that violates its claim.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LassoError {
    /// The protocol has no claim of this name.
    UnknownClaim(String),
    /// The cycle begins after the end of the trace.
    CycleOutOfRange {
        /// The number of actions before the cycle.
        from: usize,
        /// The number of actions in the trace.
        actions: usize,
    },
    /// The action at this index (from 0) is not possible.
    Refused(usize),
    /// The world after the cycle differs from the world before it.
    NotACycle,
    /// The claim comes true after this number of actions.
    ClaimFulfilled(usize),
    /// The premise of the claim never holds.
    PremiseNeverHolds,
    /// The action at this index (from 0) is in the cycle, but the claim does not allow it for ever.
    NotAllowedForever(usize),
    /// The run is unfair: this action never happens, although it is possible all the time or, if `strong`,
    /// again and again.
    Unfair {
        /// The action, readable.
        action: String,
        /// Whether the action is subject to strong fairness.
        strong: bool,
    },
}

impl fmt::Display for LassoError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownClaim(name) => write!(f, "there is no claim \"{name}\""),
            Self::CycleOutOfRange { from, actions } => {
                write!(f, "the cycle begins after {from} steps, and there are only {actions}")
            }
            Self::Refused(at) => write!(f, "step {} cannot happen", at + 1),
            Self::NotACycle => f.write_str("the world after the cycle differs from the world before it"),
            Self::ClaimFulfilled(after) => write!(f, "the claim is fulfilled after step {after}"),
            Self::PremiseNeverHolds => f.write_str("the premise of the claim never holds"),
            Self::NotAllowedForever(at) => write!(f, "step {} of the cycle may not repeat for ever", at + 1),
            Self::Unfair { action, strong } => {
                let often = if *strong { "again and again" } else { "all the time" };
                write!(f, "the run is not fair: `{action}` is possible {often} but never happens")
            }
        }
    }
}

impl std::error::Error for LassoError {}

impl<S: Spec> Rules<S> {
    /// Verifies that `trace` is a fair run that violates the claim `name`
    /// ([`Spec::liveness_properties`]). The run repeats the actions from index `from`
    /// on (counted from 0) for ever. If `from` is the end of the trace, nothing more happens for ever.
    ///
    /// Worlds are compared without symmetry, because fairness distinguishes nodes. If several actions lead from
    /// one world of the cycle to the next, the run takes each of them again and again.
    ///
    /// # Errors
    /// Why the trace is not such a run.
    pub fn verify_lasso(&self, trace: &TraceOf<S>, from: usize, name: &str) -> Result<(), LassoError> {
        self.erased().verify_lasso(&AnyTrace::of::<S>(trace), from, name)
    }
}

impl dyn AnyRules {
    /// See [`Rules::verify_lasso`].
    pub(crate) fn verify_lasso(&self, trace: &AnyTrace, from: usize, name: &str) -> Result<(), LassoError> {
        let claims = self.claims();
        let claim = claims
            .iter()
            .map(Box::as_ref)
            .find(|claim| claim.name() == name)
            .ok_or_else(|| LassoError::UnknownClaim(name.to_owned()))?;
        let cycle = self.cycle(trace, from, claim)?;
        let actions = trace.actions.get(from..).unwrap_or(&[]);
        if let Some(at) = actions.iter().position(|action| !claim.allows_forever(action)) {
            return Err(LassoError::NotAllowedForever(from + at));
        }
        if cycle.first() != cycle.last() {
            return Err(LassoError::NotACycle);
        }
        self.check_fairness(&cycle, claim)
    }

    /// Replays `trace` and returns the worlds from action `from` to the end. The claim must be waiting at the
    /// end: its premise has held, and its conclusion has not held since. Fails if it is not, or if the
    /// conclusion holds in any of the returned worlds.
    pub(crate) fn cycle(
        &self,
        trace: &AnyTrace,
        from: usize,
        claim: &dyn AnyClaim,
    ) -> Result<Vec<AnyWorld>, LassoError> {
        let actions = trace.actions.len();
        if from > actions {
            return Err(LassoError::CycleOutOfRange { from, actions });
        }
        let mut world = self.initial_world(trace.origin).ok_or(LassoError::Refused(0))?;
        let (mut cycle, mut waits) = (Vec::new(), false);
        for at in 0..=actions {
            let kept = claim.conclusion_holds(&world);
            waits = !kept && (waits || claim.premise_holds(&world));
            if at >= from && kept {
                return Err(LassoError::ClaimFulfilled(at));
            }
            if at >= from {
                cycle.push(world.clone());
            }
            if let Some(action) = trace.actions.get(at) {
                world = self.apply_keeping_names(&world, action).map_err(|_| LassoError::Refused(at))?;
            }
        }
        if waits { Ok(cycle) } else { Err(LassoError::PremiseNeverHolds) }
    }

    /// Whether repeating these worlds for ever is fair to every action that is possible in them.
    fn check_fairness(&self, cycle: &[AnyWorld], claim: &dyn AnyClaim) -> Result<(), LassoError> {
        // The last world of `cycle` repeats the first, so don't count it. A cycle without actions consists of
        // a single world.
        let states = cycle.len().saturating_sub(1).max(1);
        let mut classes: BTreeMap<u64, Class> = BTreeMap::new();
        let mut reset = BTreeSet::new();
        for (at, world) in cycle.iter().take(states).enumerate() {
            let mut here = BTreeSet::new();
            let steps = self.steps(world, &mut Withheld::new(), &mut Withheld::new()).into_iter();
            for Step { action, next, fairness, class: print, resets } in
                steps.filter(|step| claim.allows_forever(&step.action))
            {
                let is_taken = cycle.get(at + 1) == Some(&next);
                if is_taken {
                    reset.extend(resets.into_iter().map(|(timer, _)| timer));
                }
                let strong = match fairness {
                    Fairness::Unfair => continue,
                    Fairness::Weak => false,
                    Fairness::Strong => true,
                };
                let class = classes.entry(print).or_insert_with(|| Class {
                    strong,
                    possible: 0,
                    taken: false,
                    name: self.action_text(world, &action),
                });
                class.taken |= is_taken;
                class.possible += usize::from(here.insert(print));
            }
        }
        classes.retain(|print, _| !reset.contains(print));
        let starved = |class: &&Class| !class.taken && (class.strong || class.possible == states);
        match classes.into_values().find(|class| starved(&class)) {
            Some(Class { name: action, strong, .. }) => Err(LassoError::Unfair { action, strong }),
            None => Ok(()),
        }
    }
}

/// A fairness class (see `fairness_class`), and what the cycle does with it.
struct Class {
    strong: bool,
    /// The number of worlds of the cycle in which the class is possible.
    possible: usize,
    /// Whether the cycle takes an action of the class.
    taken: bool,
    /// A description of one of its actions, for the error message.
    name: String,
}
