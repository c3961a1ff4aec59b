//! A second adaptive limit, shedder and hang detector, because a shared policy hides the inputs of its own.
//!
//! The twins get the inputs that the driver must pass on, so a wrong input shows as another decision. This judges only the driver.

use std::time::Duration;

use quorate::resilience::Outcome;
use quorate::resilience::adaptive::{AdaptiveLimit, Signal};
use quorate::resilience::policy::{HangDetector, Shedder};

use super::candidate::candidate;
use super::draws::at;
use crate::reference::policy::PolicyModel;

#[derive(Default)]
pub(crate) struct Twins {
    pub(crate) adaptive: Option<AdaptiveLimit>,
    pub(crate) shedder: Shedder,
    pub(crate) hangs: HangDetector,
}

impl Twins {
    /// Whether a call that waits alone is shed.
    pub(crate) fn sheds(&self, left: Duration, full: Duration) -> bool {
        self.shedder.sheds(&candidate(left, false), full)
    }

    /// Passes an attempt that has run out of time to the detector. Returns whether its deadline was too short to count.
    pub(crate) fn excuses(&mut self, began: Duration, now: Duration, full: Duration) -> bool {
        !self.hangs.give_up(at(began), at(now), false) && self.hangs.is_too_short(full)
    }

    pub(crate) fn record_answer(&mut self, took: Duration, now: Duration) {
        self.hangs.record_answer(took, at(now));
    }

    /// Ends a call of `model`, under the limit that follows from its `signal`.
    pub(crate) fn finish(&mut self, model: &mut PolicyModel, call: usize, outcome: Outcome, signal: Signal) {
        if let (Some(adaptive), Some((began, _))) = (&mut self.adaptive, model.running.get(&call)) {
            adaptive.record(signal, model.running.len().try_into().unwrap(), at(*began), at(model.now));
            model.limit = adaptive.limit();
        }
        model.finish(call, outcome);
    }
}
