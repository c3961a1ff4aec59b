//! Names the claims of a spec that a call does not judge, so that no false claim passes in silence.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::basics::Kind;
use crate::erased::AnyRules;

/// What a search for violations of safety skips.
pub(crate) const BY_SEARCH: &[Kind] = &[Kind::Eventually];
/// What a search for fair cycles skips.
pub(crate) const BY_LIVENESS: &[Kind] = &[Kind::Sometimes];
/// What a single run cannot refute.
pub(crate) const BY_WALK: &[Kind] = &[Kind::Sometimes, Kind::Eventually];
/// What a simulation skips. Its spec differs from seed to seed, so this names no claim.
pub(crate) const BY_SIMULATION: &str =
    "NOT JUDGED in a simulation: `sometimes`, `LeadsTo` and `check_transition`";

thread_local! {
    /// The claims that [`mention`] has named on this thread.
    static MENTIONED: RefCell<BTreeSet<&'static str>> = const { RefCell::new(BTreeSet::new()) };
}

/// The claims of these kinds. A `LeadsTo` has the kind `Eventually`.
pub(crate) fn claims(rules: &dyn AnyRules, kinds: &[Kind]) -> Vec<(&'static str, Kind)> {
    let leads_to = rules.claims().into_iter().map(|claim| (claim.name(), Kind::Eventually));
    rules.properties().chain(leads_to).filter(|(_, kind)| kinds.contains(kind)).collect()
}

/// A line that names a skipped claim, and what would judge it.
pub(crate) fn text((name, kind): (&str, Kind)) -> String {
    match kind {
        Kind::Eventually => {
            format!("NOT JUDGED: the `LeadsTo` \"{name}\" needs `assert_all_hold`, or a liveness world")
        }
        Kind::Always | Kind::Sometimes => {
            format!("NOT JUDGED: the `sometimes` \"{name}\" needs `assert_all_hold`, or a safety world")
        }
    }
}

/// Prints the claims of these kinds once on each thread, for calls that are made in a loop.
pub(crate) fn mention(rules: &dyn AnyRules, kinds: &[Kind]) {
    for (name, kind) in claims(rules, kinds) {
        if MENTIONED.with_borrow_mut(|mentioned| mentioned.insert(name)) {
            eprintln!("{}", text((name, kind)));
        }
    }
}
