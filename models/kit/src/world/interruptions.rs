//! Crashes that interrupt a step.
//!
//! The outputs of a step that wait for no record leave a real node one by one, so a crash can separate them. A peer can
//! then have a message although the application never gets the notice behind it. A world releases all such outputs in
//! one action, so we offer these crashes as further actions, each of which contains the step.
//!
//! The `Start` step is the exception, because it is part of a crash or of an initial world. If a crash could separate
//! its outputs, we report that as a gap (see `gaps.rs`).

use quorate::ledger::Output;

use super::transition::{CachedStep, Cause};
use super::{Action, ActionOf, CrashPoint, Rules, Script, World};
use crate::node::CrashCut;
use crate::spec::{Spec, Waiver};

impl<S: Spec> Rules<S> {
    /// Adds the crashes that can interrupt any of `actions`.
    pub(crate) fn add_interruptions(
        &self,
        world: &World<S>,
        actions: &mut Vec<ActionOf<S>>,
        scripts_max: u32,
    ) {
        if self.limits.crashes.is_some_and(|most| world.spent.crashes >= most)
            || self.waives(Waiver::WholeSteps)
        {
            return;
        }
        for at in 0..actions.len() {
            let crashes = self.interruptions(world, &actions[at], scripts_max);
            actions.extend(crashes.unwrap_or_default());
        }
    }

    /// Whether `step` ends with a `Start` step whose outputs a further crash could separate within the limits.
    pub(super) fn can_separate_start(&self, cause: &Cause<'_, S>, step: &CachedStep<S>) -> bool {
        let crashes_needed = match cause {
            Cause::Start if !self.waives(Waiver::FirstStart) => 1,
            Cause::WrongStart(_) => 1,
            Cause::Crash(_) | Cause::Interrupted { .. } => 2,
            _ => return false,
        };
        let Some(start) = step.phases.last() else { return false };
        let mut later = start.outputs.iter().skip_while(|output| !is_visible(output)).skip(1);
        self.limits.crashes.is_none_or(|most| most >= crashes_needed)
            && later.any(|output| start.after.is_lost_only_by_crash(output))
    }

    fn interruptions(
        &self,
        world: &World<S>,
        step: &ActionOf<S>,
        scripts_max: u32,
    ) -> Option<Vec<ActionOf<S>>> {
        let (cause, script) = match step {
            Action::Deliver(envelope, script) | Action::Duplicate(envelope, script) => {
                (Cause::Message(world.network.get(envelope)?), script)
            }
            Action::Fire(_, timer, script) => (Cause::Timer(*timer), script),
            Action::Request(_, request, script) => (Cause::Request(request), script),
            Action::Inbox(_, pick, script) => (Cause::Inbox(*pick), script),
            // The crash points of a node already separate the outputs that a flush releases.
            Action::Flush(_)
            | Action::Drop(_)
            | Action::Crash(..)
            | Action::WrongStart(..)
            | Action::Tick(..) => {
                return None;
            }
        };
        let id = step.node()?;
        let node = world.nodes.get(super::node_index(id))?;
        let course = self.cached_step(id, node, &cause, script).ok()?;
        let phase = course.phases.first()?;
        let first = phase.outputs.iter().position(is_visible)?;
        // A crash before the first visible output equals a crash before the step, whose input is then lost. But a network
        // without losses cannot lose that input in any other way.
        let consumes_message = matches!(step, Action::Deliver(..)) && self.is_lossless();
        let mut crashes = Vec::new();
        for (outputs, output) in phase.outputs.iter().enumerate().skip(first + usize::from(!consumes_message))
        {
            if phase.after.is_lost_only_by_crash(output) {
                self.for_each_restart(id, node, CrashCut::after(0), scripts_max, &mut |restart: Script| {
                    let point = CrashPoint::InStep { step: Box::new(step.clone()), outputs };
                    crashes.push(Action::Crash(id, point, restart));
                });
            }
        }
        Some(crashes)
    }
}

/// Whether `output` has an effect outside its node.
const fn is_visible<M, N>(output: &Output<M, N>) -> bool {
    matches!(output, Output::Send { .. } | Output::Notify(_))
}
