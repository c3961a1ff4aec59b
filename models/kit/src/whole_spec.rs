//! One call that judges all claims of a spec.

use crate::explore::{Explorer, assert_search};
use crate::liveness::assert_claims_hold;
use crate::numbering::{UNCOUNTED, lacks_count};
use crate::spec::Spec;
use crate::walk::{probing_choices, walk_from};
use crate::world::{Limits, Rules};

/// The length of the walk that tests a claim of symmetry.
const SYMMETRY_ACTIONS: usize = 64;
/// Each of its states is tested under every renaming, and five nodes have 120.
const SYMMETRY_NODES_MAX: usize = 4;

/// Explores every state of `spec` within `limits`, and fails a test unless all that the spec declares holds: each safety property,
/// each `sometimes`, and each [`LeadsTo`](crate::liveness::LeadsTo).
///
/// The first search is that of [`assert_holds`](crate::assert_holds). If the spec has a `LeadsTo`, a [second one](crate::liveness)
/// follows, which keeps all states in memory. It prints each [bound that withheld a fair action](crate::check::Report::bounds_on_fairness).
///
/// # Panics
/// As `assert_holds`. Also if a fair run violates a `LeadsTo`, or if no state meets its premise. Also if a short walk shows that the
/// requests depend on [their count](crate::world::Spent), although they have no limit, or that up to four nodes lack the
/// [symmetry](crate::spec::ReductionClaims::is_symmetric) which the spec claims.
#[track_caller]
pub fn assert_all_hold<S: Spec>(spec: S, limits: Limits) {
    assert_all(spec, limits, Explorer::Builtin);
}

/// As [`assert_all_hold`], with [`stateright`] as the engine of the first search.
///
/// # Panics
/// As [`assert_all_hold`].
#[track_caller]
pub fn assert_all_hold_with_stateright<S: Spec>(spec: S, limits: Limits) {
    assert_all(spec, limits, Explorer::Stateright);
}

#[track_caller]
fn assert_all<S: Spec>(spec: S, limits: Limits, explorer: Explorer) {
    assert_search(spec.clone(), limits, explorer, &[]);
    assert!(!lacks_count(&spec, limits), "VACUOUS: {UNCOUNTED}");
    if let Err(difference) = probe_symmetry(&spec, limits) {
        panic!(
            "VACUOUS: the nodes are not interchangeable, so return false from `is_symmetric`: {difference}"
        );
    }
    assert_claims_hold(Rules::new(spec, limits));
}

/// A false claim of symmetry hides states from a search. A walk retains the names of the nodes, so it can reach those states.
fn probe_symmetry<S: Spec>(spec: &S, limits: Limits) -> Result<(), String> {
    if !spec.extensions().reductions.is_symmetric() || spec.nodes() > SYMMETRY_NODES_MAX {
        return Ok(());
    }
    let rules = Rules::new(spec.clone(), limits);
    let Some(start) = rules.initial_world(0) else { return Ok(()) };
    let mut worlds = vec![start.clone()];
    walk_from(&rules, 0, start, probing_choices(SYMMETRY_ACTIONS), |_, _, world| worlds.push(world.clone()));
    worlds.iter().try_for_each(|world| rules.check_symmetry(world))
}
