//! Each kind of check can verify only some kinds of properties. This module warns about the ones that a call
//! skips, so that the user does not assume that they were verified.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::basics::Kind;
use crate::erased::AnyRules;

/// The kinds of properties that a safety search does not check.
pub(crate) const BY_SEARCH: &[Kind] = &[Kind::Eventually];
/// The kinds of properties that a liveness search does not check.
pub(crate) const BY_LIVENESS: &[Kind] = &[Kind::Sometimes];
/// The kinds of properties that a single random walk cannot refute.
pub(crate) const BY_WALK: &[Kind] = &[Kind::Sometimes, Kind::Eventually];
/// The warning for simulations. It names no particular property, because each seed generates a different
/// spec.
pub(crate) const BY_SIMULATION: &str =
    "NOT JUDGED in a simulation: `sometimes`, `LeadsTo` and `check_transition`";

thread_local! {
    /// The names of the properties that [`mention`] has already warned about on this thread.
    static MENTIONED: RefCell<BTreeSet<&'static str>> = const { RefCell::new(BTreeSet::new()) };
}

/// The name and kind of each of the spec's properties that has one of these `kinds`. A `LeadsTo` has the kind
/// `Eventually`.
pub(crate) fn claims(rules: &dyn AnyRules, kinds: &[Kind]) -> Vec<(&'static str, Kind)> {
    let leads_to = rules.claims().into_iter().map(|claim| (claim.name(), Kind::Eventually));
    rules.properties().chain(leads_to).filter(|(_, kind)| kinds.contains(kind)).collect()
}

/// The warning for one skipped property, which says how to get it checked.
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

/// Warns about the spec's properties of these `kinds`. Each is printed only once per thread, because callers
/// may run in a loop.
pub(crate) fn mention(rules: &dyn AnyRules, kinds: &[Kind]) {
    for (name, kind) in claims(rules, kinds) {
        if MENTIONED.with_borrow_mut(|mentioned| mentioned.insert(name)) {
            eprintln!("{}", text((name, kind)));
        }
    }
}
