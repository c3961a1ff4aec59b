//! Crashes that interrupt a step.
//!
//! The outputs of a step that wait for no record leave a real node one by one, so a crash can separate them. A peer can
//! then have a message although the application never gets the notice behind it. A world releases all such outputs in
//! one action, so we offer these crashes as further actions, each of which contains the step.
//!
//! A restart is part of a crash or of a wrong start, so a crash that interrupts its `Start` step contains that earlier
//! action. The first `Start` step of a node is the exception, because it is part of an initial world. If a crash could
//! separate its outputs, we report that as a gap (see `gaps.rs`).

use quorate::ledger::Output;

use super::transition::{CachedStep, Cause};
use super::{Action, ActionOf, CrashPoint, Rules, Script, World};
use crate::node::CrashCut;
use crate::spec::{Spec, Waiver};

/// The most crashes in one action, so at most two `Start` steps in a row are interrupted. Without this limit, a world
/// with unlimited crashes would have infinitely many actions.
const CRASHES_PER_ACTION_MAX: u64 = 3;

/// An action that ends with a step, which a crash may interrupt.
struct Interruptible<'a, S: Spec> {
    action: &'a ActionOf<S>,
    cause: Cause<'a, S>,
    script: &'a Script,
    /// How many more crashes the action may contain.
    crashes_left: u64,
}

impl<S: Spec> Rules<S> {
    /// Adds the crashes that can interrupt any of `actions`.
    pub(crate) fn add_interruptions(
        &self,
        world: &World<S>,
        actions: &mut Vec<ActionOf<S>>,
        scripts_max: u32,
    ) {
        let budget = self.limits.crashes.map_or(u64::MAX, |most| most.saturating_sub(world.spent.crashes));
        if budget == 0 || self.waives(Waiver::WholeSteps) {
            return;
        }
        let mut crashes = Vec::new();
        for action in &*actions {
            if let Some(step) = Self::interruptible(world, action, budget.min(CRASHES_PER_ACTION_MAX)) {
                self.add_crashes_in(world, &step, scripts_max, &mut crashes);
            }
        }
        actions.append(&mut crashes);
    }

    /// Whether `step` is the first `Start` step of a node, and a crash within the limits could separate its outputs.
    pub(super) fn can_separate_first_start(&self, cause: &Cause<'_, S>, step: &CachedStep<S>) -> bool {
        let Some(start) = step.phases.last().filter(|_| matches!(cause, Cause::Start)) else { return false };
        let mut later = start.outputs.iter().skip_while(|output| !is_visible(output)).skip(1);
        self.limits.crashes != Some(0)
            && !self.waives(Waiver::FirstStart)
            && later.any(|output| start.after.is_lost_only_by_crash(output))
    }

    fn interruptible<'a>(
        world: &'a World<S>,
        action: &'a ActionOf<S>,
        crashes_max: u64,
    ) -> Option<Interruptible<'a, S>> {
        let (cause, script) = match action {
            Action::Deliver(envelope, script) | Action::Duplicate(envelope, script) => {
                (Cause::Message(world.network.get(envelope)?), script)
            }
            Action::Fire(_, timer, script) => (Cause::Timer(*timer), script),
            Action::Request(_, request, script) => (Cause::Request(request), script),
            Action::Inbox(_, pick, script) => (Cause::Inbox(*pick), script),
            Action::Crash(_, CrashPoint::Pending(cut), script) => (Cause::Crash(*cut), script),
            Action::WrongStart(_, mistake, script) => (Cause::WrongStart(*mistake), script),
            // The crash points of a node already separate the outputs that a flush releases, and `add_crashes_in`
            // interrupts the restarts of the crashes that it adds.
            Action::Flush(_)
            | Action::Crash(_, CrashPoint::InStep { .. }, _)
            | Action::Drop(_)
            | Action::Tick(..) => return None,
        };
        let crashes_left = crashes_max - u64::from(matches!(action, Action::Crash(..)));
        Some(Interruptible { action, cause, script, crashes_left })
    }

    /// Adds the crashes that can interrupt `step`, and those that can interrupt their restarts.
    fn add_crashes_in(
        &self,
        world: &World<S>,
        step: &Interruptible<'_, S>,
        scripts_max: u32,
        crashes: &mut Vec<ActionOf<S>>,
    ) {
        let is_restart = matches!(step.action, Action::Crash(..) | Action::WrongStart(..));
        if step.crashes_left == 0 || is_restart && !self.interrupts_restarts {
            return;
        }
        let Some(id) = step.action.node() else { return };
        let Some(node) = world.nodes.get(super::node_index(id)) else { return };
        let Ok(course) = self.cached_step(id, node, &step.cause, step.script) else { return };
        let Some(phase) = course.phases.last() else { return };
        let Some(first) = phase.outputs.iter().position(is_visible) else { return };
        // A crash before the first visible output equals a crash before the step, whose input is then lost. But a network
        // without losses cannot lose that input in any other way.
        let consumes_message = matches!(step.action, Action::Deliver(..)) && self.is_lossless();
        // The earlier crash or wrong start may have changed the disk from which the node restarts.
        let crashing = if is_restart { &phase.after } else { node };
        let later = phase.outputs.iter().enumerate().skip(first + usize::from(!consumes_message));
        for (outputs, _) in later.filter(|(_, output)| phase.after.is_lost_only_by_crash(output)) {
            self.for_each_restart(id, crashing, CrashCut::after(0), scripts_max, &mut |restart: Script| {
                let point = CrashPoint::InStep { step: Box::new(step.action.clone()), outputs };
                let crash = Action::Crash(id, point, restart.clone());
                crashes.push(crash.clone());
                let start = Interruptible {
                    action: &crash,
                    cause: Cause::Interrupted { step: &step.cause, script: step.script, outputs },
                    script: &restart,
                    crashes_left: step.crashes_left - 1,
                };
                self.add_crashes_in(world, &start, scripts_max, crashes);
            });
        }
    }
}

/// Whether `output` has an effect outside its node.
const fn is_visible<M, N>(output: &Output<M, N>) -> bool {
    matches!(output, Output::Send { .. } | Output::Notify(_))
}
