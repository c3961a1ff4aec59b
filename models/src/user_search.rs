//! The search behind the checks that a user's test calls.

use quorate_check::check::{Check, RunOptions};

/// The engine of a search, and where it stops.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UserSearch {
    pub(crate) uses_stateright: bool,
    pub(crate) max_states: u64,
}

impl UserSearch {
    /// A world that is too large fails its test, instead of running until the memory is full.
    pub(crate) const DEFAULT: Self = Self { uses_stateright: false, max_states: 2_000_000 };

    /// Explores a safety world, and prints its size. Panics unless it holds.
    #[track_caller]
    pub(crate) fn assert_holds(self, world: &dyn Check) {
        let on_stateright = world.on_stateright().filter(|_| self.uses_stateright);
        let options = RunOptions { max_states: Some(self.max_states), ..RunOptions::default() };
        let report = on_stateright.as_deref().unwrap_or(world).assert_holds(&options);
        println!("`{}` holds in {} states ({})", report.name, report.unique, report.explorer);
    }
}
