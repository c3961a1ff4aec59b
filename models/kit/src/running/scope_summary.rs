//! The *scope summary* of a passing check: the claims that it checked, the bounds that withheld actions, and
//! everything else that limits what the pass means.
//!
//! Tests, the terminal, and the Markdown and HTML reports all show the lines of a [`ScopeSummary`].

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::sync::{Mutex, PoisonError};
use std::thread;

use crate::basics::{Bounds, Kind};
use crate::erased::AnyRules;
use crate::numbers::{count, count_noun};
use crate::quiet::is_quiet;
use crate::report::{Report, Verdict};
use crate::world::{COMMON_PROPERTIES, Withheld};

/// The line for simulations. It names no particular property, because each seed generates a different spec.
pub(crate) const SKIPPED_BY_SIMULATION: &str =
    "NOT JUDGED in a simulation: `sometimes`, `LeadsTo` and `check_transition`";

/// How many values of one bound [`ScopeSummary::print_new`] prints in all.
const BOUND_VALUES_MAX: usize = 4;

/// As [`ScopeSummary::print_once`], for an entry point that checks `claims` and has no bounds.
pub(crate) fn print_claims_once(
    entry_point: &'static str,
    subject: &'static str,
    claims: &[&'static str],
    extent: &dyn Fn() -> String,
) {
    // A property may call this in every state of a search, so don't even build the summary then.
    if !is_quiet() {
        ScopeSummary::of_invariants(claims, &Bounds::new()).print_once(entry_point, subject, extent);
    }
}

/// A note that applies to more worlds than this shows their number instead of their names.
const WORLDS_NAMED_MAX: usize = 3;

/// The name and the kind of a property. A `LeadsTo` has the kind `Eventually`.
pub(crate) type NamedClaim = (&'static str, Kind);

/// How much of a summary is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Full,
    /// Leaves out the checked claims and the values of the bounds. For several protocols they would fill pages.
    #[cfg(feature = "cli")]
    Brief,
}

/// What one or more passing checks have covered.
#[derive(Default)]
pub(crate) struct ScopeSummary {
    checked: Vec<NamedClaim>,
    skipped: Vec<NamedClaim>,
    /// The claims of the worlds that did not pass. The verdict of such a world says what became of them.
    attempted: Vec<NamedClaim>,
    /// Each bound that is set, with the values that it has in the worlds of this summary.
    bounds: BTreeMap<&'static str, BTreeSet<u64>>,
    /// The bounds that withheld an action.
    withholding: BTreeSet<&'static str>,
    /// Other limits of the check, each with the names of the worlds to which it applies.
    notes: Vec<(String, Vec<String>)>,
}

impl ScopeSummary {
    /// The summary of the searches of one world, or of the worlds of one protocol. A claim counts as skipped
    /// only if none of them searched for it, whatever the verdict of that search.
    pub(crate) fn of_reports<'a>(reports: impl IntoIterator<Item = &'a Report>) -> Self {
        let mut summary = Self::default();
        let mut skipped = Vec::<NamedClaim>::new();
        for report in reports.into_iter().filter(|report| report.expected_violation.is_none()) {
            let remarks = &report.coverage.remarks;
            let world = (!report.name.is_empty()).then(|| format!("{}/{}", report.protocol, report.name));
            let merged = remarks.merge_note.map(str::to_owned);
            for note in report.caveats().into_iter().chain(merged) {
                summary.add_note(note, world.clone());
            }
            if report.holds_as_far_as_judged() {
                let evaluated = report.properties.iter().filter(|it| !remarks.unevaluated.contains(&it.name));
                extend_distinct(&mut summary.checked, evaluated.map(|it| (it.name, it.kind)));
                summary.add_bounds(&report.bounds);
                summary.withholding.extend(report.withholding_bounds());
                skipped.extend(&remarks.skipped);
            } else {
                extend_distinct(
                    &mut summary.attempted,
                    report.properties.iter().map(|it| (it.name, it.kind)),
                );
            }
        }
        summary.skip(skipped);
        summary
    }

    /// The summary of a run under `rules` that has no `Report`, such as a walk. It checks the claims of the
    /// kinds in `checked`, and skips the others.
    pub(crate) fn of_rules(rules: &dyn AnyRules, checked: &[Kind], withheld: &Withheld) -> Self {
        let (checked, skipped) = rules.named_claims().partition(|(_, kind)| checked.contains(kind));
        let mut summary = Self { checked, skipped, ..Self::default() };
        summary.add_bounds(&rules.bounds());
        summary.withholding.extend(withheld.keys());
        let merged = rules.merge_note().map(str::to_owned);
        rules.notes().into_iter().chain(merged).for_each(|note| summary.note(note));
        summary
    }

    /// The summary of a check of `always` properties that has no world.
    pub(crate) fn of_invariants(names: &[&'static str], bounds: &Bounds) -> Self {
        let checked = names.iter().map(|name| (*name, Kind::Always)).collect();
        let mut summary = Self { checked, ..Self::default() };
        summary.add_bounds(bounds);
        summary
    }

    /// Names these claims as not judged, unless a search has checked them or tried to.
    pub(crate) fn skip(&mut self, claims: impl IntoIterator<Item = NamedClaim>) {
        let is_skipped =
            |claim: &NamedClaim| !self.checked.contains(claim) && !self.attempted.contains(claim);
        extend_distinct(&mut self.skipped, claims.into_iter().filter(is_skipped));
    }

    /// Takes `claim` off both lists, because a note says how far it was checked.
    pub(crate) fn qualify(&mut self, claim: NamedClaim, note: String) {
        self.checked.retain(|other| *other != claim);
        self.skipped.retain(|other| *other != claim);
        self.note(note);
    }

    pub(crate) fn note(&mut self, text: String) {
        self.add_note(text, None);
    }

    /// Adds the summary of another protocol. Its claims are its own, even if they have the same names as ours.
    pub(crate) fn extend(&mut self, other: Self) {
        extend_distinct(&mut self.checked, other.checked);
        extend_distinct(&mut self.skipped, other.skipped);
        for (bound, values) in other.bounds {
            self.bounds.entry(bound).or_default().extend(values);
        }
        self.withholding.extend(other.withholding);
        for (text, worlds) in other.notes {
            self.add_note(text, worlds);
        }
    }

    fn add_note(&mut self, text: String, worlds: impl IntoIterator<Item = String>) {
        match self.notes.iter_mut().find(|(known, _)| *known == text) {
            Some((_, known)) => known.extend(worlds),
            None => self.notes.push((text, worlds.into_iter().collect())),
        }
    }

    fn add_bounds(&mut self, bounds: &Bounds) {
        for (bound, most) in bounds {
            if let Some(most) = most {
                self.bounds.entry(bound).or_default().insert(*most);
            }
        }
    }

    /// The summary in words, one line for each topic.
    pub(crate) fn lines(&self, detail: Detail) -> Vec<String> {
        let mut lines = Vec::new();
        if detail == Detail::Full {
            lines.extend(list("checked", self.checked_texts()));
            lines.extend(list("bounds", self.bounds.iter().map(|(bound, values)| bound_text(bound, values))));
        }
        lines
            .extend(list("bounds that withheld actions", self.withholding.iter().map(|it| (*it).to_owned())));
        for (text, worlds) in &self.notes {
            lines.push(match worlds.len() {
                0 => text.clone(),
                1..=WORLDS_NAMED_MAX => format!("{}: {text}", worlds.join(", ")),
                more => format!("{}: {text}", count_noun(more, "world")),
            });
        }
        lines.extend(self.skipped.iter().map(skipped_text));
        lines
    }

    fn checked_texts(&self) -> impl Iterator<Item = String> {
        let is_common = |name| COMMON_PROPERTIES.contains(name);
        let own = self.checked.iter().filter(move |(name, _)| !is_common(name));
        let common = self.checked.iter().any(|(name, _)| is_common(name));
        let own = own.map(|(name, kind)| format!("{} \"{name}\"", kind.name()));
        own.chain(common.then(|| "the built-in properties".to_owned()))
    }

    /// Prints the summary below `headline`.
    ///
    /// It writes directly to stderr, because the test harness captures `eprintln!` and hides the output of a
    /// passing test. A single write keeps the summaries of concurrent tests apart.
    pub(crate) fn print(&self, headline: &str) {
        if is_quiet() {
            return;
        }
        let caller = thread::current();
        let mut text = format!("{}: {headline}\n", caller.name().unwrap_or("a check"));
        for line in self.lines(Detail::Full) {
            text.extend(["  ", &line, "\n"]);
        }
        // Ignore write errors, so that a closed stderr does not fail the check.
        let _ = io::stderr().write_all(text.as_bytes());
    }

    /// Prints the findings that `printed` lacks, if there are any, and adds them to it.
    pub(crate) fn print_new(mut self, printed: &mut Self, headline: &dyn Fn() -> String) {
        self.checked.retain(|claim| !printed.checked.contains(claim));
        self.skipped.retain(|claim| !printed.skipped.contains(claim));
        // Two tests may give one bound different values, and each must see its own. But a fuzz target may
        // generate another value for every input, so we stop after a few.
        let mut has_omitted = false;
        self.bounds.retain(|bound, values| {
            let Some(known) = printed.bounds.get(bound) else { return true };
            let is_new = !values.is_subset(known);
            let is_shown = is_new && known.len() < BOUND_VALUES_MAX;
            has_omitted |= is_new && !is_shown;
            is_shown
        });
        if has_omitted {
            self.note("the bounds vary, and their further values are not printed".to_owned());
        }
        self.withholding.retain(|bound| !printed.withholding.contains(bound));
        self.notes.retain(|note| !printed.notes.contains(note));
        if !self.lines(Detail::Full).is_empty() {
            self.print(&headline());
            printed.extend(self);
        }
    }

    /// For an entry point that is called with one input after another. Prints each finding once per process
    /// for each `entry_point` and each `subject`, which is the name of a type.
    pub(crate) fn print_once(
        self,
        entry_point: &'static str,
        subject: &'static str,
        extent: &dyn Fn() -> String,
    ) {
        static PRINTED: Mutex<BTreeMap<(&str, &str), ScopeSummary>> = Mutex::new(BTreeMap::new());
        if is_quiet() {
            return;
        }
        let mut printed = PRINTED.lock().unwrap_or_else(PoisonError::into_inner);
        let headline = || format!("{entry_point} of `{subject}`: {}", extent());
        self.print_new(printed.entry((entry_point, subject)).or_default(), &headline);
    }
}

impl Report {
    /// The first line of the summary of this report, which holds.
    pub(crate) fn headline(&self) -> String {
        let verdict = Verdict::of(self).text();
        if self.violation.is_some() { verdict } else { format!("{verdict} in {}", self.extent()) }
    }

    /// How many states the search explored.
    pub(crate) fn extent(&self) -> String {
        let unit = if self.explorer == "histories" { "histories" } else { "states" };
        let reduction = if self.coverage.remarks.is_up_to_symmetry { " up to symmetry" } else { "" };
        format!("{} {unit}{reduction}", count(self.unique))
    }

    /// Prints the summary of this report if it holds, unless it was printed before.
    pub(crate) fn summarised(mut self) -> Self {
        if self.holds_as_far_as_judged() {
            self.print_summary();
            self.coverage.remarks.is_printed = true;
        }
        self
    }

    pub(crate) fn print_summary(&self) {
        if !self.coverage.remarks.is_printed {
            ScopeSummary::of_reports([self]).print(&self.headline());
        }
    }
}

fn extend_distinct(known: &mut Vec<NamedClaim>, claims: impl IntoIterator<Item = NamedClaim>) {
    for claim in claims {
        if !known.contains(&claim) {
            known.push(claim);
        }
    }
}

/// `topic: a, b, c`, or `None` if there are no items.
fn list(topic: &str, items: impl Iterator<Item = String>) -> Option<String> {
    let items: Vec<_> = items.collect();
    (!items.is_empty()).then(|| format!("{topic}: {}", items.join(", ")))
}

/// `crashes=2`, or `crashes=0..2` if the worlds differ.
fn bound_text(bound: &str, values: &BTreeSet<u64>) -> String {
    match (values.first(), values.last()) {
        (Some(least), Some(most)) if least < most => format!("{bound}={least}..{most}"),
        (Some(only), _) => format!("{bound}={only}"),
        (None, _) => bound.to_owned(),
    }
}

/// Why a check fails although it found no violation: no world has judged these `claims`.
pub(crate) fn unjudged_text(claims: &[NamedClaim]) -> String {
    let mut lines: Vec<_> = claims.iter().map(skipped_text).collect();
    lines.push(
        "If another run judges these claims, return `Waiver::SkippedClaims` from `Spec::waivers`".to_owned(),
    );
    lines.join("\n")
}

/// The line for a skipped claim, which says how to get it checked.
fn skipped_text((name, kind): &NamedClaim) -> String {
    match kind {
        Kind::Eventually => {
            format!("NOT JUDGED: the `LeadsTo` \"{name}\" needs `assert_all_hold`, or a liveness world")
        }
        Kind::Always | Kind::Sometimes => {
            format!("NOT JUDGED: the `sometimes` \"{name}\" needs `assert_all_hold`, or a safety world")
        }
    }
}
