//! One call that judges all claims of a spec.

use crate::explore::{Explorer, assert_search};
use crate::liveness::assert_claims_hold;
use crate::numbering::{UNCOUNTED, lacks_count};
use crate::spec::Spec;
use crate::world::{Limits, Rules};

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
    assert!(!lacks_count(&spec, limits), "VACUOUS: {UNCOUNTED}");
    assert_claims_hold(Rules::new(spec, limits));
}
