//! The search behind the checks that a user's test calls.

use quorate_check::check::{Check, Kind, Level, Progress, RunOptions};

/// The engine of a search, and where it stops.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UserSearch {
    pub(crate) uses_stateright: bool,
    pub(crate) max_states: u64,
}

impl UserSearch {
    /// A world that is too large fails its test, instead of running until the memory is full.
    pub(crate) const DEFAULT: Self = Self { uses_stateright: false, max_states: 2_000_000 };

    /// Explores a safety world, and prints the summary of its scope. Panics unless it holds, but the `sometimes` properties named in `goals` need not
    /// be reached. Returns those that were, and the properties whose premise was met.
    #[track_caller]
    pub(crate) fn assert_holds_apart_from(self, world: &dyn Check, goals: &[&str]) -> Vec<&'static str> {
        let on_stateright = world.on_stateright().filter(|_| self.uses_stateright);
        let world = on_stateright.as_deref().unwrap_or(world);
        let options = RunOptions { max_states: Some(self.max_states), ..RunOptions::default() };
        let mut report = Progress::printed(|progress| world.run(Level::Quick, &options, progress));
        let optional =
            report.properties.extract_if(.., |it| it.kind == Kind::Sometimes && goals.contains(&it.name));
        let mut reached: Vec<_> = optional.filter(|it| it.holds).map(|it| it.name).collect();
        reached.extend(report.properties.iter().filter(|it| it.premise_met == Some(true)).map(|it| it.name));
        world.assert_report_holds(&report, &options);
        reached
    }
}
