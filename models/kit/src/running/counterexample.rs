//! A check that must find a violation: it shows what happens to a protocol outside of its assumptions.
//!
//! The check succeeds if its one expected property is violated, and shows the trace. It fails if another
//! property is violated, or none: then the world no longer shows what it was made for.

use crate::basics::{Bounds, Level};
use crate::engine::{Check, Progress, RunOptions};
use crate::replay::Replayer;
use crate::report::Report;
use crate::spec::Waiver;
use crate::world::Limits;

/// A check in which one property must be violated.
pub struct Counterexample {
    check: Box<dyn Check>,
    expected_violation: &'static str,
}

impl Counterexample {
    /// Wraps `check`, which must violate the property `expected_violation`.
    #[must_use]
    pub const fn new(check: Box<dyn Check>, expected_violation: &'static str) -> Self {
        Self { check, expected_violation }
    }
}

impl Check for Counterexample {
    fn protocol(&self) -> &'static str {
        self.check.protocol()
    }

    fn name(&self) -> &'static str {
        self.check.name()
    }

    fn varies(&self) -> &'static str {
        self.check.varies()
    }

    fn bounds(&self, level: Level) -> Bounds {
        self.check.bounds(level)
    }

    fn supports_reductions(&self) -> bool {
        self.check.supports_reductions()
    }

    fn waives(&self, waiver: Waiver) -> bool {
        self.check.waives(waiver)
    }

    fn run(&self, level: Level, options: &RunOptions, progress: &Progress) -> Report {
        Report {
            expected_violation: Some(self.expected_violation),
            ..self.check.run(level, options, progress)
        }
    }

    fn on_stateright(&self) -> Option<Box<dyn Check>> {
        Some(Box::new(Self::new(self.check.on_stateright()?, self.expected_violation)))
    }

    fn serve_explorer(&self, level: Level, port: u16) {
        self.check.serve_explorer(level, port);
    }

    fn replayer(&self, level: Level, limits: &Limits) -> Option<Box<dyn Replayer>> {
        self.check.replayer(level, limits)
    }
}
