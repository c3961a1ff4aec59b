//! Marks a world that both engines explore by default.

use crate::basics::{Bounds, Kind, Level};
use crate::engine::{Check, Progress, RunOptions};
use crate::replay::Replayer;
use crate::report::Report;
use crate::spec::Waiver;
use crate::world::Limits;

/// A check that differs from the inner one only in [`Check::is_cross_checked`].
pub(crate) struct CrossChecked(pub(crate) Box<dyn Check>);

impl Check for CrossChecked {
    fn protocol(&self) -> &'static str {
        self.0.protocol()
    }

    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn varies(&self) -> &'static str {
        self.0.varies()
    }

    fn bounds(&self, level: Level) -> Bounds {
        self.0.bounds(level)
    }

    fn min_level(&self) -> Level {
        self.0.min_level()
    }

    fn supports_reductions(&self) -> bool {
        self.0.supports_reductions()
    }

    fn skipped_claims(&self, level: Level) -> Vec<(&'static str, Kind)> {
        self.0.skipped_claims(level)
    }

    fn judged_claims(&self, level: Level) -> Vec<(&'static str, Kind)> {
        self.0.judged_claims(level)
    }

    fn waives(&self, waiver: Waiver) -> bool {
        self.0.waives(waiver)
    }

    fn run(&self, level: Level, options: &RunOptions, progress: &Progress) -> Report {
        self.0.run(level, options, progress)
    }

    fn on_stateright(&self) -> Option<Box<dyn Check>> {
        self.0.on_stateright()
    }

    fn is_cross_checked(&self) -> bool {
        true
    }

    fn serve_explorer(&self, level: Level, port: u16) {
        self.0.serve_explorer(level, port);
    }

    fn replayer(&self, level: Level, limits: &Limits) -> Option<Box<dyn Replayer>> {
        self.0.replayer(level, limits)
    }
}
