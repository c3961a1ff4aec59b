//! The shipped event loop judges the checker: each state at which real nodes rest must be one that a search reaches.
//!
//! The machines are generated from seeds. The runs omit only what `docs/check/verification.md` lists as not shown.

mod machine;
mod nodes;
mod searches;

use std::collections::{BTreeSet, HashSet};

use quorate::durable::Image;
use quorate_check::check::Reductions;
use quorate_check::network::Envelope;
use quorate_check::prelude::*;

use crate::tier;
use machine::{Judge, Numbered, Table, Tabled};

const REQUESTS: u64 = 2;
const CRASHES: u64 = 1;
const RUNS: u64 = 150;
/// The sample begins with tables that need, in turn: a crash before a send, a late loss, an overtaken loopback, and the order of held
/// sends. After a change of the generator, run the reverts that name these tests.
const FIRST_SEEDS: [u64; 4] = [1, 2, 11, 26];

/// A state in which no node has a ready output or an unreported write.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Rest {
    /// The machine, the disk and the notices of each node.
    nodes: Vec<(Tabled, Image<u8, u8>, Vec<u8>)>,
    in_flight: BTreeSet<Envelope<Numbered>>,
}

/// The first tables that the tier selects, with and without losses. `compare` returns `None` if a table has too many states.
fn for_tables(judge: Judge, all: u32, compare: impl Fn(Table, bool) -> Option<()>) {
    let wanted = tier::cases(all);
    let tables =
        FIRST_SEEDS.into_iter().chain(27..).take(4 * wanted as usize).map(|seed| Table { seed, judge });
    let compared =
        tables.filter(|table| [true, false].into_iter().all(|loses| compare(*table, loses).is_some()));
    assert_eq!(compared.take(wanted as usize).count(), wanted as usize, "most tables have too many states");
}

fn assert_covers_real_nodes(reached: &HashSet<Rest>, table: Table, loses: bool) {
    let mut distinct = HashSet::new();
    for seed in 0..RUNS {
        for rest in nodes::run(table, loses, seed) {
            assert!(reached.contains(&rest), "losses: {loses}, run {seed}: no search reaches {rest:?}");
            distinct.insert(rest);
        }
    }
    println!("{table:?}, losses: {loses}: real nodes rest in {} of {} states", distinct.len(), reached.len());
    assert!(distinct.len() > 1, "the nodes of {table:?} did nothing");
}

#[test]
fn a_world_reaches_each_state_of_real_nodes() {
    for_tables(Judge::World, 120, |table, loses| {
        let reached = searches::of_world(table, loses, None, Reductions::NONE)?;
        assert_covers_real_nodes(&reached, table, loses);
        Some(())
    });
}

#[test]
fn actors_reach_each_state_of_real_nodes() {
    for_tables(Judge::Actor, 80, |table, loses| {
        assert_covers_real_nodes(&searches::of_actors(table, loses)?, table, loses);
        Some(())
    });
}

#[test]
fn each_reduction_reaches_the_nodes_of_the_whole_search() {
    let none = Reductions::NONE;
    let each = [
        Reductions { symmetry: true, ..none },
        Reductions { messages_without_effect: true, ..none },
        Reductions { late_losses: true, ..none },
        Reductions { late_losses: true, atomic_flushes: true, ..none },
        Reductions { layers: true, ..none },
        Reductions::ALL,
    ];
    for_tables(Judge::World, 60, |table, loses| {
        // Only a full network makes a late loss happen.
        let in_flight = loses.then_some(1 + table.seed % 2);
        let nodes = |reductions| searches::of_world(table, loses, in_flight, reductions).map(visible_parts);
        let whole = nodes(none)?;
        for reductions in each {
            let reduced = nodes(reductions)?;
            assert_eq!(whole.difference(&reduced).next(), None, "missed by {reductions:?}, losses: {loses}");
            // A removed message takes no room, so more steps fit into a bounded network.
            if in_flight.is_none() || !reductions.messages_without_effect {
                assert_eq!(
                    reduced.difference(&whole).next(),
                    None,
                    "added by {reductions:?}, losses: {loses}"
                );
            }
        }
        Some(())
    });
}

/// What reductions must preserve: the nodes, under either order of their names.
#[allow(clippy::iter_over_hash_type, reason = "the result is a set")]
fn visible_parts(states: HashSet<Rest>) -> HashSet<Rest> {
    let mut parts = HashSet::new();
    for mut rest in states {
        rest.in_flight.clear();
        parts.insert(rest.clone());
        rest.permute(&Permutation::new(&[1, 0]));
        rest.nodes.reverse();
        parts.insert(rest);
    }
    parts
}
