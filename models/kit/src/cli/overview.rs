//! The table that `check` prints by default: a row for each protocol, or for each world if one protocol was checked.

use crate::check::{Check, Kind, PropertyReport, Report};
use crate::gaps::remedy;

use super::Screen;
use super::engines::CrossCheck;
use super::summary::distinct_properties;
use super::table::{Column, Row, count, count_noun, seconds, table};
use super::verdict::{PropertyStatus, Verdict};

/// How many warnings are printed below the table.
const WARNINGS_MAX: usize = 10;
/// How many worlds a warning names.
const WORLDS_NAMED_MAX: usize = 2;

/// The result of one or more worlds. The variants are ordered from worst to best, so `min` combines them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Violated,
    /// A world that is meant to violate a property did not.
    NotViolated,
    /// A `sometimes` that no state satisfies.
    NotReached,
    /// No property, or an `always` whose premise no state meets.
    Vacuous,
    /// Not every world was explored to the end.
    Incomplete,
    /// Every state of every world was expanded, and every property holds. The group may also have worlds with
    /// an expected violation, which are counted separately.
    Exhaustive,
    /// All these worlds are meant to violate a property, and did.
    ExpectedViolation,
}

impl Outcome {
    fn of(report: &Report) -> Self {
        match Verdict::of(report) {
            Verdict::Violated(_) => Self::Violated,
            Verdict::NotViolated(_) => Self::NotViolated,
            Verdict::NeverReached(_) => Self::NotReached,
            Verdict::Vacuous | Verdict::UnmetPremise(_) => Self::Vacuous,
            Verdict::Incomplete => Self::Incomplete,
            Verdict::ExpectedViolation(..) => Self::ExpectedViolation,
            Verdict::Holds => Self::Exhaustive,
        }
    }

    const fn text(self) -> &'static str {
        match self {
            Self::Violated => "VIOLATED",
            Self::NotViolated => "NOT VIOLATED",
            Self::NotReached => "NOT REACHED",
            Self::Vacuous => "VACUOUS",
            Self::Incomplete => "incomplete",
            Self::Exhaustive => "holds",
            Self::ExpectedViolation => "shows a limit",
        }
    }

    /// Whether this outcome fails the command with exit status 1. Its row is then highlighted.
    fn is_failure(self) -> bool {
        self < Self::Incomplete
    }
}

/// The worlds of one protocol: those to explore, and the reports of those that were explored.
struct Group<'a> {
    protocol: &'static str,
    worlds: usize,
    reports: Vec<&'a Report>,
}

impl<'a> Group<'a> {
    /// Groups `checks` by protocol. `reports[i]` belongs to `checks[i]`, and `reports` is shorter if the run
    /// stopped early.
    fn all(checks: &[&dyn Check], reports: &'a [Report]) -> Vec<Self> {
        let mut groups: Vec<Self> = Vec::new();
        for (place, check) in checks.iter().enumerate() {
            let protocol = check.protocol();
            let at = groups.iter().position(|group| group.protocol == protocol).unwrap_or_else(|| {
                groups.push(Self { protocol, worlds: 0, reports: Vec::new() });
                groups.len() - 1
            });
            groups[at].worlds += 1;
            groups[at].reports.extend(reports.get(place));
        }
        groups
    }

    /// A group with only the world of `report`, for a table with one row per world.
    fn world(&self, report: &'a Report) -> Self {
        Self { protocol: self.protocol, worlds: 1, reports: vec![report] }
    }

    fn outcome(&self) -> Outcome {
        let worlds = self.reports.iter().map(|report| Outcome::of(report));
        let not_run = (self.reports.len() < self.worlds).then_some(Outcome::Incomplete);
        worlds.chain(not_run).min().unwrap_or(Outcome::Incomplete)
    }

    /// How many of the group's properties hold in all its worlds, and how many it has. Worlds with an
    /// expected violation are left out.
    fn properties(&self) -> (usize, usize) {
        let reports: Vec<&Report> = self.reports.iter().copied().filter(|it| !shows_limit(it)).collect();
        let known = distinct_properties(&reports);
        let holds = |(name, kind): &&(&str, Kind)| holds(name, *kind, &reports);
        (known.iter().filter(holds).count(), known.len())
    }
}

/// Whether this world violated the property that it is meant to violate. Such a world documents a known limit
/// of the protocol.
fn shows_limit(report: &Report) -> bool {
    Outcome::of(report) == Outcome::ExpectedViolation
}

/// Whether a property holds across all `reports` that have it. A `sometimes` that an incomplete run has not
/// reached yet still counts as holding if another world has reached it.
fn holds(name: &str, kind: Kind, reports: &[&Report]) -> bool {
    let with = |report: &&Report| {
        let found = report.properties.iter().find(|property| (property.name, property.kind) == (name, kind));
        found.map(|property| PropertyStatus::of(property, report))
    };
    let standings: Vec<PropertyStatus> = reports.iter().filter_map(with).collect();
    let fails = |standing: &PropertyStatus| {
        matches!(
            standing,
            PropertyStatus::Violated | PropertyStatus::NeverReached | PropertyStatus::UnmetPremise
        )
    };
    !standings.iter().any(fails)
        && standings.iter().any(|standing| *standing != PropertyStatus::NotReachedYet)
}

/// The results of a run of `check`, in short.
pub(super) struct Overview<'a> {
    groups: Vec<Group<'a>>,
    cross_checks: &'a [CrossCheck],
    /// Whether there is a row for each world.
    by_world: bool,
}

impl<'a> Overview<'a> {
    /// `reports[i]` belongs to `checks[i]`. `reports` is shorter if the run stopped early.
    pub(super) fn new(
        checks: &[&dyn Check],
        reports: &'a [Report],
        cross_checks: &'a [CrossCheck],
        by_world: bool,
    ) -> Self {
        Self { groups: Group::all(checks, reports), cross_checks, by_world }
    }

    /// Prints the table, and then a line for each warning.
    pub(super) fn print(&self, screen: &mut Screen<'_>) {
        let rows = if self.by_world { self.worlds() } else { self.protocols() };
        let failures: Vec<bool> = rows.iter().map(|(outcome, _)| outcome.is_failure()).collect();
        let rows: Vec<Row> = rows.into_iter().map(|(_, cells)| Row { cells, notes: Vec::new() }).collect();
        let worlds = (!self.by_world).then_some(Column::Number("worlds"));
        let columns: Vec<Column> = [Column::Text(if self.by_world { "world" } else { "protocol" })]
            .into_iter()
            .chain(worlds)
            .chain([Column::Number("states")])
            .chain((!self.cross_checks.is_empty()).then_some(Column::Number("stateright")))
            .chain([Column::Number("time"), Column::Number("properties"), Column::Text("verdict")])
            .collect();
        screen.print("");
        // The table's first two lines are the column titles and a separator, which are never highlighted.
        let failures = [false; 2].into_iter().chain(failures);
        for (line, is_failure) in table(screen.width, &columns, &rows).lines().zip(failures) {
            if is_failure { screen.print_failure(line) } else { screen.print(line) }
        }
        if !self.cross_checks.is_empty() {
            let worlds = count_noun(self.cross_checks.len(), "world");
            screen.print(format_args!(
                "stateright: its states in {worlds}, compared with the built-in search."
            ));
        }
        self.print_limits(screen);
        let warnings = self.warnings();
        for (is_failure, warning) in warnings.iter().take(WARNINGS_MAX) {
            if *is_failure { screen.print_failure(warning) } else { screen.print(warning) }
        }
        if warnings.len() > WARNINGS_MAX {
            screen.print(format_args!("and {} more", count_noun(warnings.len() - WARNINGS_MAX, "warning")));
        }
    }

    /// Prints how many worlds had an expected violation, because the table's property counts leave those out.
    fn print_limits(&self, screen: &mut Screen<'_>) {
        let reports = self.groups.iter().flat_map(|group| &group.reports);
        let limits = reports.filter(|report| shows_limit(report)).count();
        if limits > 0 {
            let worlds = count_noun(limits, "world");
            screen.print(format_args!(
                "Documented limits, counted apart: {worlds} with an expected violation."
            ));
        }
    }

    fn protocols(&self) -> Vec<(Outcome, Vec<String>)> {
        let row = |group: &Group<'_>| {
            let explored = explored(group.reports.len(), group.worlds);
            let cells = self.cells(
                group.protocol,
                Some(explored),
                &group.reports,
                group.properties(),
                group.outcome(),
            );
            (group.outcome(), cells)
        };
        let mut rows: Vec<_> = self.groups.iter().map(row).collect();
        rows.extend(self.total());
        rows
    }

    fn worlds(&self) -> Vec<(Outcome, Vec<String>)> {
        let mut rows = Vec::new();
        for group in &self.groups {
            for report in &group.reports {
                let name = match self.groups.len() {
                    1 => report.name.to_owned(),
                    _ => format!("{}/{}", report.protocol, report.name),
                };
                let world = group.world(report);
                let outcome = world.outcome();
                rows.push((outcome, self.cells(&name, None, &world.reports, world.properties(), outcome)));
            }
        }
        rows.extend(self.total());
        rows
    }

    /// The "total" row. `None` if the table has only one row anyway.
    fn total(&self) -> Option<(Outcome, Vec<String>)> {
        let reports: Vec<&Report> =
            self.groups.iter().flat_map(|group| group.reports.iter().copied()).collect();
        let rows = if self.by_world { reports.len() } else { self.groups.len() };
        let worlds = self.groups.iter().map(|group| group.worlds).sum();
        let properties = self.groups.iter().map(Group::properties);
        let properties = properties.fold((0, 0), |(held, all), (more, of)| (held + more, all + of));
        let outcome = self.groups.iter().map(Group::outcome).min()?;
        let explored = (!self.by_world).then(|| explored(reports.len(), worlds));
        let cells = self.cells("total", explored, &reports, properties, outcome);
        (rows > 1).then_some((outcome, cells))
    }

    fn cells(
        &self,
        name: &str,
        worlds: Option<String>,
        reports: &[&Report],
        (held, properties): (usize, usize),
        outcome: Outcome,
    ) -> Vec<String> {
        let states = reports.iter().map(|report| report.unique).sum();
        let time = reports.iter().map(|report| report.seconds).sum();
        let compared = (!self.cross_checks.is_empty()).then(|| CrossCheck::cell(self.cross_checks, reports));
        let held = if outcome == Outcome::ExpectedViolation {
            "-".to_owned()
        } else {
            format!("{held} of {properties}")
        };
        let rest = [seconds(time), held, outcome.text().to_owned()];
        [name.to_owned()]
            .into_iter()
            .chain(worlds)
            .chain([count(states)])
            .chain(compared)
            .chain(rest)
            .collect()
    }

    /// The lines to print below the table: each failure with its remedy, and notes on worlds that were not
    /// fully explored. The flag marks the failures.
    fn warnings(&self) -> Vec<(bool, String)> {
        let mut warnings = Vec::new();
        let (mut stopped, mut not_run) = (Vec::new(), 0);
        for group in &self.groups {
            not_run += group.worlds - group.reports.len();
            for report in &group.reports {
                let remedy = remedy(Verdict::of(report));
                for line in failures(report).into_iter().chain(remedy.map(|it| format!("Remedy: {it}"))) {
                    // Skip duplicates. Several worlds can produce the same line, such as the same remedy.
                    let warning = (true, line);
                    if !warnings.contains(&warning) {
                        warnings.push(warning);
                    }
                }
                if Outcome::of(report) == Outcome::Incomplete {
                    stopped.push(format!("{}/{}", report.protocol, report.name));
                }
            }
        }
        if !stopped.is_empty() {
            let more = match stopped.len().saturating_sub(WORLDS_NAMED_MAX) {
                0 => String::new(),
                more => format!(" and {} more", count(more as u64)),
            };
            let named = stopped[..stopped.len().min(WORLDS_NAMED_MAX)].join(", ");
            warnings.push((false, format!("INCOMPLETE: stopped early: {named}{more}")));
        }
        if not_run > 0 {
            let worlds = count_noun(not_run, "world");
            warnings.push((false, format!("INCOMPLETE: {worlds} not explored: the run ended before")));
        }
        warnings
    }
}

/// One line for each reason why this world failed. Empty if it did not fail.
fn failures(report: &Report) -> Vec<String> {
    let world = format!("{}/{}", report.protocol, report.name);
    let with_status =
        |status| report.properties.iter().filter(move |it| PropertyStatus::of(it, report) == status);
    match Verdict::of(report) {
        Verdict::Violated(property) => vec![format!("VIOLATED: {world}: {property}")],
        Verdict::NotViolated(property) => {
            vec![format!("NOT VIOLATED: {world}: this counterexample must violate \"{property}\"")]
        }
        Verdict::Vacuous if report.properties.is_empty() => {
            vec![format!("VACUOUS: {world} has no properties")]
        }
        Verdict::Vacuous => vec![format!("VACUOUS: no step leads out of the initial state of {world}")],
        Verdict::NeverReached(_) => {
            let unreached = with_status(PropertyStatus::NeverReached);
            unreached.map(|property| format!("NOT REACHED: {world}: {}", property.name)).collect()
        }
        Verdict::UnmetPremise(_) => {
            let line = |property: &PropertyReport| match property.kind {
                Kind::Always => format!(
                    "VACUOUS: {}: no state of any world meets the premise of \"{}\"",
                    report.protocol, property.name
                ),
                _ => format!("VACUOUS: {world}: no state meets the premise of \"{}\"", property.name),
            };
            with_status(PropertyStatus::UnmetPremise).map(line).collect()
        }
        Verdict::Holds | Verdict::Incomplete | Verdict::ExpectedViolation(..) => Vec::new(),
    }
}

/// The "worlds" cell: `25` if all 25 worlds were explored, otherwise for example `3 of 25`.
fn explored(explored: usize, all: usize) -> String {
    if explored == all { all.to_string() } else { format!("{explored} of {all}") }
}
