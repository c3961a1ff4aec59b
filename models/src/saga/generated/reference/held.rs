//! The reference for a saga that is held after a disaster recovery: an operator's findings, and its release.

use std::sync::Arc;

use quorate::saga::workflow::{Refusal, Remedy, WallTime, Work};
use quorate::saga::{Cause, Kind};

use super::{Poll, Rules, Saga, step_id};

impl Saga {
    pub(in super::super) fn cancel_held(&mut self, rules: Rules) -> Result<(), Refusal> {
        self.settle(rules);
        if self.is_held { self.start_cancellation(rules) } else { Err(Refusal::NotHeld) }
    }

    /// The hold must cost the saga no time, so its deadline and its waits for signals start again.
    pub(in super::super) fn release(&mut self, rules: Rules) -> Result<(), Refusal> {
        if !self.is_held {
            return Ok(());
        }
        self.prepare(rules)?;
        self.is_held = false;
        self.started_at = rules.now;
        for step in self.steps.iter_mut().filter(|step| !matches!(step.defined.work, Work::Sleep(_))) {
            step.wakes_at = None;
            step.backoff = (WallTime(0), WallTime(0));
            if step.poll == Poll::Pauses {
                step.poll = Poll::Nothing;
            }
        }
        Ok(())
    }

    /// Works on a copy, because a finding that is rejected must change nothing.
    pub(super) fn find(&mut self, at: usize, remedy: Remedy, rules: Rules) -> Result<(), Refusal> {
        let mut saga = self.clone();
        match (remedy, self.cause) {
            (Remedy::Done(result), None) => saga.find_done(at, result, rules)?,
            (Remedy::Done(result), Some(_)) => saga.find_result_to_undo(at, result, rules)?,
            (Remedy::Undone, Some(_)) if !self.is_reached(at) => {}
            (Remedy::Undone, Some(_)) => {
                saga.pass_dependents(at)?;
                saga.pass(at);
            }
            (Remedy::WithoutEffect, cause) if self.steps[at].defined.kind == Kind::Pivot => {
                if cause.is_none() {
                    saga.reach(at)?;
                    saga.compensate(Cause::Refused(step_id(at)));
                }
            }
            (Remedy::Retry, _) => return Err(Refusal::Held),
            _ => return Err(Refusal::InvalidRemedy),
        }
        *self = saga;
        Ok(())
    }

    fn find_done(&mut self, at: usize, result: Arc<[u8]>, rules: Rules) -> Result<(), Refusal> {
        let is_repeated = self.steps[at].seen.result.as_ref() == Some(&result);
        if is_repeated && self.steps[at].seen.is_done {
            return Ok(());
        }
        let size = if is_repeated { Ok(()) } else { self.check_size(&result, rules) };
        self.reach(at)?;
        size?;
        let work = self.steps[at].defined.work;
        if matches!(work, Work::Sleep(_)) {
            return Err(Refusal::InvalidRemedy);
        }
        self.complete(at, result);
        self.steps[at].seen.may_have_effect = work == Work::Call;
        Ok(())
    }

    /// Accepts the result only if an undo will receive it. Otherwise the saga would hide an effect that stays.
    fn find_result_to_undo(&mut self, at: usize, result: Arc<[u8]>, rules: Rules) -> Result<(), Refusal> {
        let step = &self.steps[at];
        let awaits_undo = self.is_reached(at) && !self.is_skipped(at) && step.defined.work == Work::Call;
        match &step.seen.result {
            Some(stored) if *stored == result => {}
            None if awaits_undo => {
                self.check_size(&result, rules)?;
                self.complete(at, result);
            }
            _ => return Err(Refusal::InvalidRemedy),
        }
        Ok(())
    }

    /// Makes it the turn of a step that has yet to run.
    fn reach(&mut self, at: usize) -> Result<(), Refusal> {
        if self.steps[at].seen.is_done || self.steps[at].seen.is_given_up {
            return Err(Refusal::InvalidRemedy);
        }
        self.pass_dependencies(at)?;
        if self.is_skipped(at) { Err(Refusal::InvalidRemedy) } else { Ok(()) }
    }

    /// Passes the earlier steps of which no other system has a trace. Any other step needs its own finding.
    fn pass_dependencies(&mut self, at: usize) -> Result<(), Refusal> {
        for earlier in self.steps[at].after.clone() {
            if self.steps[earlier].seen.is_done {
                continue;
            }
            self.pass_dependencies(earlier)?;
            let step = &self.steps[earlier];
            let awaits_signal = matches!(step.defined.work, Work::Signal(_)) && step.seen.result.is_none();
            let leaves_trace = step.defined.work == Work::Call || awaits_signal;
            if step.seen.is_stuck || (leaves_trace && !self.is_skipped(earlier)) {
                return Err(Refusal::OutOfTurn);
            }
            self.pass(earlier);
        }
        Ok(())
    }

    /// Passes the later steps that have nothing to undo. Any other step needs its own finding.
    fn pass_dependents(&mut self, at: usize) -> Result<(), Refusal> {
        for later in 0..self.steps.len() {
            if !self.steps[later].after.contains(&at) || !self.is_reached(later) {
                continue;
            }
            self.pass_dependents(later)?;
            let step = &self.steps[later];
            if step.seen.is_stuck || (step.seen.may_have_effect && !step.defined.lacks_undo) {
                return Err(Refusal::OutOfTurn);
            }
            self.pass(later);
        }
        Ok(())
    }
}
