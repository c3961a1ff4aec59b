//! Machines as actors of stateright: its network, its crashes and its linearizability tester judge them.

mod alternating_bit;
mod commit;
mod duties;
mod hasty;
mod raft;
mod register;

use std::fmt::Debug;
use std::hash::Hash;

use quorate_check::stateright::{Checker, Expectation, HasDiscoveries, Model};

/// The most states of a model. A search that reaches this number fails its test.
const STATES_MAX: usize = 1_000_000;

/// Explores `model` until a property is violated, and returns that property. If there is none, the search must have reached its end and
/// each `sometimes` property.
fn violated_property<M>(model: M) -> Option<&'static str>
where
    M: Model<State: Clone + Debug + Hash + PartialEq + Send + Sync, Action: Clone + Debug + PartialEq>
        + Send
        + Sync
        + 'static,
{
    let properties = model.properties();
    // Stateright stops once it has generated this many states, repetitions included.
    let generated_max = 20 * STATES_MAX;
    let builder = model.checker().finish_when(HasDiscoveries::AnyFailures).target_state_count(generated_max);
    let checker = builder.spawn_dfs().join();
    let states = checker.unique_state_count();
    println!("{states} states");
    let mut discoveries = checker.discoveries();
    for property in properties.iter().filter(|property| property.expectation == Expectation::Always) {
        if let Some(path) = discoveries.remove(property.name) {
            println!("\"{}\" is violated by {:#?}", property.name, path.into_actions());
            return Some(property.name);
        }
    }
    assert!(states < STATES_MAX && checker.state_count() < generated_max, "the model is too large");
    for property in properties.iter().filter(|property| property.expectation == Expectation::Sometimes) {
        assert!(discoveries.contains_key(property.name), "\"{}\" is never reached", property.name);
    }
    None
}
