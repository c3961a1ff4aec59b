//! One call that judges all claims of a spec.

use crate::explore::{Explorer, assert_search};
use crate::liveness::assert_claims_hold;
use crate::scope_summary::ScopeSummary;
use crate::spec::Spec;
use crate::world::{Limits, Rules};

/// Explores every state of `spec` within `limits`, and fails a test unless all that the spec declares holds: each safety property,
/// each `sometimes`, and each [`LeadsTo`](crate::liveness::LeadsTo).
///
/// The first search checks [`Spec::properties`]. It has no limit of states, but fails
/// [near the end of memory](crate::check::RunOptions::max_memory_bytes), and a long one
/// [prints its progress](crate::check::Progress::printed). If the spec has a `LeadsTo`, a [second search](crate::liveness) follows,
/// which keeps all states in memory.
///
/// Each step is run at least twice, and the early ones more often. They must give equal results. That finds a random number or
/// the order of a `HashMap`, but not a clock that counts seconds.
///
/// If all claims hold, it prints one summary of both searches: the claims, the number of states, and each bound that withheld an
/// action. The test harness does not capture the summary.
///
/// # Panics
/// If a property or a `LeadsTo` is violated, a `sometimes` property is never reached, a premise is never met, a step is not
/// deterministic, or nothing happens. Also if the world lacks some behaviour of its machines without a
/// [`Waiver`](crate::spec::Waiver). For a violation, the message has a shortest trace in words, the machines at its end, and the
/// path of a drawing in the temporary directory.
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
    let liveness = assert_claims_hold(Rules::new(spec, limits));
    let mut headline = safety.headline();
    if let Some(liveness) = &liveness {
        headline = format!("{headline}, and liveness in {}", liveness.extent());
    }
    ScopeSummary::of_reports([&safety].into_iter().chain(&liveness)).print(&headline);
}
