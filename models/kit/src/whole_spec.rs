//! One call that judges all claims of a spec.

use crate::explore::{Explorer, assert_search};
use crate::liveness::assert_claims_hold;
use crate::numbering::{UNCOUNTED, lacks_count};
use crate::scope_summary::ScopeSummary;
use crate::spec::Spec;
use crate::world::{Limits, Rules};

/// Explores every state of `spec` within `limits`, and fails a test unless all that the spec declares holds: each safety property,
/// each `sometimes`, and each [`LeadsTo`](crate::liveness::LeadsTo).
///
/// The first search is that of [`assert_holds`](crate::assert_holds). If the spec has a `LeadsTo`, a [second one](crate::liveness)
/// follows, which keeps all states in memory.
///
/// If all claims hold, it prints one summary of both searches: the claims, the number of states, and each bound that withheld an
/// action. The test harness does not capture the summary.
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
    let safety = assert_search(spec.clone(), limits, explorer);
    assert!(!lacks_count(&spec, limits), "VACUOUS: {UNCOUNTED}");
    let liveness = assert_claims_hold(Rules::new(spec, limits));
    let mut headline = safety.headline();
    if let Some(liveness) = &liveness {
        headline = format!("{headline}, and liveness in {}", liveness.extent());
    }
    ScopeSummary::of_reports([&safety].into_iter().chain(&liveness)).print(&headline);
}
