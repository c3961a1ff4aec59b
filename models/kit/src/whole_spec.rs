//! One call that judges all claims of a spec.

use crate::explore::{Explorer, assert_search};
use crate::liveness::assert_claims_hold;
use crate::spec::Spec;
use crate::walk::walk_from;
use crate::world::{Limits, Rules, Spent, World, draws_from};

/// The length of the walk that looks for numbered requests.
const PROBE_ACTIONS: usize = 256;

const UNCOUNTED: &str = "VACUOUS: `Spec::requests` reads `spent().requests`, which stays 0 in a search without a limit: set \
                         `Limits::requests`";

/// Explores every state of `spec` within `limits`, and fails a test unless all that the spec declares holds: each safety property,
/// each `sometimes`, and each [`LeadsTo`](crate::liveness::LeadsTo).
///
/// The first search is that of [`assert_holds`](crate::assert_holds). If the spec has a `LeadsTo`, a [second one](crate::liveness)
/// follows, which keeps all states in memory. It prints each [bound that withheld a fair action](crate::check::Report::bounds_on_fairness).
///
/// # Panics
/// As `assert_holds`. Also if a fair run violates a `LeadsTo`, or if no state meets its premise. Also if a short walk shows that the
/// requests depend on [their count](crate::world::Spent), although they have no limit.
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
    let rules = Rules::new(spec, limits);
    if limits.requests.is_none() {
        assert_requests_are_unnumbered(&rules.with_empty_caches());
    }
    assert_claims_hold(rules);
}

/// A walk counts requests without a limit, and a search does not. Both must offer the same ones.
fn assert_requests_are_unnumbered<S: Spec>(rules: &Rules<S>) {
    let offered = |world: &World<S>| {
        let mut requests = Vec::new();
        world.ids().for_each(|id| rules.spec().requests(world, id, &mut requests));
        requests
    };
    let Some(start) = rules.initial_world(0) else { return };
    let mut draw = draws_from(&"requests");
    let choices = (0..PROBE_ACTIONS).map(|_| u16::try_from(draw(1 << u16::BITS)).unwrap_or(0));
    walk_from(rules, 0, start, choices, |_, _, world| {
        let spent = Spent { requests: 0, ..*world.spent() };
        let mut uncounted = world.clone();
        uncounted.counted = Some(Box::new(spent));
        assert!(offered(world) == offered(&uncounted), "{UNCOUNTED}");
    });
}
