//! Replays, minimises and renders traces under the `Rules` of one world. The public module
//! [`trace`](crate::trace) re-exports these types, and looks up the world that a trace file names.

// | file | concern |
// |---|---|
// | `file.rs` | the file format: JSON lines with everything that a replay needs |
// | `error.rs` | errors in trace files, with their remedies |
// | `minimise.rs` | removes actions that a violation does not need |
// | `event_grouping.rs` | groups actions into events |
// | `replayer.rs` | replays trace files, independent of the machine's type |
// | `lasso.rs` | verifies that an endless run is fair, and violates its claim |
// | `drawing.rs` | builds a `Drawing` from a replay |
// | `render.rs` | actions and worlds as text |
// | `changes.rs` | the fields that a step has changed |

mod changes;
mod drawing;
mod error;
mod event_grouping;
mod file;
mod lasso;
mod minimise;
mod render;
mod replayer;

use quorate::id::Permutation;

pub(crate) use event_grouping::{count_events, is_same_event, merge_position, move_item};
pub(crate) use render::crash_effects;

pub use error::{TraceError, TraceErrorKind};
pub use file::{
    Header, LINE_BYTES_MAX, LINES_MAX, RecordedTrace, RecordedTraceOf, SeenBy, SimulatedViolation, VERSION,
    WorldRef, read,
};
pub use lasso::LassoError;
pub use replayer::{Cycle, Minimised, NOTHING_WITHHELD, PropertyViolation, Replayed, Replayer};

use crate::erased::{AnyRules, AnyTrace, AnyWorld, Move};
use crate::spec::Spec;
use crate::symmetry::{Renaming, compose, inverse};
use crate::world::{Action, ActionOf, Refused, Rules, Successor, World};

/// A sequence of actions from an initial world. Every node keeps its name throughout.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "read, written and edited by whoever has a trace")]
pub struct Trace<A> {
    /// The index of the initial world.
    pub origin: usize,
    /// The actions.
    pub actions: Vec<A>,
}

/// The traces of a protocol.
pub type TraceOf<S> = Trace<ActionOf<S>>;

impl<S: Spec> Rules<S> {
    /// Converts a path of an exhaustive search into a trace. The worlds of the path are representatives under symmetry,
    /// and each move uses the node names of the world before it. In the trace, nodes keep the names of the first world.
    ///
    /// # Errors
    /// [`Refused`], if an action of the path is not possible.
    pub fn path_to_trace(&self, origin: usize, path: &[Successor<S>]) -> Result<TraceOf<S>, Refused> {
        let path: Vec<_> = path.iter().map(Move::of).collect();
        Ok(self.erased().path_to_trace(origin, &path)?.typed::<S>())
    }

    /// Replays a trace. Calls `visit` with the world before each action, the action, and the world after it. Returns
    /// the last world.
    ///
    /// # Errors
    /// The index of the first action that is refused, and why.
    pub fn replay(
        &self,
        trace: &TraceOf<S>,
        mut visit: impl FnMut(&World<S>, &ActionOf<S>, &World<S>),
    ) -> Result<World<S>, (usize, Refused)> {
        let mut world = self.initial_world(trace.origin).ok_or((0, Refused::Impossible))?;
        for (at, action) in trace.actions.iter().enumerate() {
            let next = self.apply_keeping_names(&world, action).map_err(|refused| (at, refused))?;
            visit(&world, action, &next);
            world = next;
        }
        Ok(world)
    }

    /// Whether `world` violates the property with this name.
    #[must_use]
    pub fn violates_named(&self, name: &str, world: &World<S>) -> bool {
        world.violated_property() == Some(name)
            || self
                .properties()
                .iter()
                .any(|property| property.name == name && self.violates(property, world))
    }
}

impl dyn AnyRules {
    /// See [`Rules::path_to_trace`].
    pub(crate) fn path_to_trace(&self, origin: usize, path: &[Move]) -> Result<AnyTrace, Refused> {
        let mut world = self.initial_world(origin).ok_or(Refused::Impossible)?;
        // Symmetry reduction may rename the nodes after each move, so we track the accumulated renaming in
        // order to undo it. `names[i]` is the current id in `world` of the node that was `i` in the first
        // world.
        let mut names: Renaming = (0..=u8::MAX).take(world.node_count()).collect();
        let mut actions = Vec::with_capacity(path.len());
        for Move { lost, action, times } in path {
            let back = inverse(&names);
            let repeated = std::iter::repeat_n(action, *times).cloned();
            for action in lost.iter().cloned().map(Action::Drop).chain(repeated) {
                world = self.apply_keeping_names(&world, &action)?;
                actions.push(self.renamed_action(&action, &Permutation::new(&back)));
            }
            let (next, renaming) = self.canonicalize_with_renaming(&world);
            if let Some(renaming) = renaming {
                names = compose(&names, &renaming);
            }
            world = next;
        }
        Ok(Trace { origin, actions })
    }

    /// The world at the end of a trace; `None` if an action is refused.
    pub(crate) fn last_world(&self, trace: &AnyTrace) -> Option<AnyWorld> {
        let origin = self.initial_world(trace.origin)?;
        trace.actions.iter().try_fold(origin, |world, action| self.apply_keeping_names(&world, action).ok())
    }
}
