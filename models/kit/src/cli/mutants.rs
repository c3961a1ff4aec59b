//! The `mutants` command: mutation testing. It applies known bugs one at a time, and tests whether the explorers find
//! them.
//!
//! A check proves little until it has been seen to fail. A *mutant* is a small edit of the real source that
//! introduces a known bug, together with the property that it must violate. A mutant that survives (is not
//! detected) shows a gap in the model. A mutant whose line is never executed shows that the worlds are too
//! small. Two *explorers* can run a mutant: the search, which checks small worlds exhaustively, and the
//! simulator. The simulator is far slower, so by default it runs only for a mutant whose file says that the
//! search misses it, or whose protocol has no worlds.
//!
//! | file | concern |
//! |---|---|
//! | `spec.rs` | the file of a mutant |
//! | `workspace_copy.rs` | the copy of the workspace in which mutants are applied, built and run |
//! | `sources.rs` | edits files, and restores them |
//! | `schemata.rs`, `bodies.rs` | one build for many mutants |
//! | `search.rs`, `simulator.rs` | runs an explorer and reads its results |
//! | `finding.rs`, `grade.rs` | the result of one explorer, and of the mutant |
//! | `summary.rs`, `markdown.rs` | output for people |
//!
//! # The JSON
//! `mutants --json` writes one object. Its [`VERSION`] grows when a key is removed or changes its meaning; new keys may
//! be added at any time.
//!
//! - `version`, `bounds`, `explorers` (`exhaustive`, `simulate`, `both`), `seeds` (`[first, end]`, the end not
//!   included), `events`: what was run. `explorers` is also `both` by default, when only some mutants are
//!   simulated;
//! - `passed`, `outcomes` (the number of mutants for each outcome that occurred), `found_by` (likewise for each
//!   explorer, with `two` for mutants found by two): the results;
//! - `mutants`: one [`Grade`] each, in which `search` and `simulator` are a [`Finding`](finding::Finding) or null; also
//!   `property`, `world`, `explorer`, `seconds` and `steps` of the search, or of the simulator if only that found the
//!   mutant.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde::Serialize;

use crate::check::Protocol;

use super::progress::ProgressLine;
use super::table::{count, count_noun};
use super::watch::NEVER_PANICS;
use super::{Engine, Explorers, HOLDS, MutantsArgs, Registry, Screen, VIOLATED, json, select};

mod bodies;
mod finding;
mod grade;
mod markdown;
mod schemata;
mod search;
mod simulator;
mod sources;
mod spec;
mod summary;
mod workspace_copy;

pub(super) use spec::Mutant;

use grade::{Grade, Outcome};
use spec::Claim;
use workspace_copy::{Binary, RunError, WorkspaceCopy};

/// The default seeds of the simulator.
pub(super) const SEEDS: &str = "0..1500";
/// The default number of events under faults, for each seed.
pub(super) const EVENTS: u64 = 1_000;
/// The default timeout of a check or a simulation of a mutant.
const TIMEOUT_SECONDS: u64 = 300;
/// How long a mutant's process may keep running after its checks should have timed out, before we kill it.
const GRACE: Duration = Duration::from_secs(30);
/// The version of the JSON.
const VERSION: u32 = 1;

/// Loads the mutants of all protocols in `registry`. If `is_complete` is set, a mutant folder for any other
/// protocol is an error.
pub(super) fn all(registry: &Registry, is_complete: bool) -> Result<Vec<Mutant>, String> {
    let names: Vec<&str> = registry.protocols.iter().map(|protocol| protocol.name).collect();
    spec::load(&workspace_root(registry)?.join(&registry.mutants.folder), &names, is_complete)
}

/// The workspace's root.
fn workspace_root(registry: &Registry) -> Result<PathBuf, String> {
    if let Some(root) = &registry.mutants.root {
        return Ok(root.clone());
    }
    let failed = |why: &dyn std::fmt::Display| {
        format!("the workspace was not found ({why}): run `{} mutants` inside it", registry.command)
    };
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["locate-project", "--workspace", "--message-format", "plain"]);
    // Run cargo in our package's directory, which `cargo run` passes in this variable. With
    // `--manifest-path`, the current directory may be outside the workspace.
    if let Some(package) = std::env::var_os("CARGO_MANIFEST_DIR") {
        cargo.current_dir(package);
    }
    let output = cargo.output().map_err(|error| failed(&error))?;
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr).trim()));
    }
    let manifest = PathBuf::from(String::from_utf8_lossy(&output.stdout).trim());
    manifest.parent().map(Path::to_path_buf).ok_or_else(|| failed(&"no folder"))
}

/// The document written by `mutants --json`.
#[derive(Debug, Serialize)]
struct Document<'a> {
    version: u32,
    bounds: &'static str,
    explorers: Explorers,
    seeds: (u64, u64),
    events: u64,
    passed: bool,
    outcomes: BTreeMap<Outcome, usize>,
    found_by: BTreeMap<&'a str, usize>,
    mutants: Vec<Entry<'a>>,
}

/// One mutant in the JSON output: its `Grade`, plus the main fields of `Grade::decisive_finding` at the top
/// level.
#[derive(Debug, Serialize)]
struct Entry<'a> {
    #[serde(flatten)]
    grade: &'a Grade,
    property: Option<&'a str>,
    world: Option<&'a str>,
    explorer: Option<&'a str>,
    seconds: f64,
    steps: Option<usize>,
}

impl<'a> Entry<'a> {
    fn new(grade: &'a Grade) -> Self {
        let first = grade.decisive_finding();
        Self {
            grade,
            property: first.and_then(|first| first.property.as_deref()),
            world: first.and_then(|first| first.world.as_deref()),
            explorer: first.map(|first| first.explorer.as_str()),
            seconds: first.map_or(0.0, |first| first.seconds),
            steps: first.and_then(|first| first.steps),
        }
    }
}

impl<'a> Document<'a> {
    fn new(args: &MutantsArgs, grades: &'a [Grade]) -> Self {
        let (mut outcomes, mut found_by) = (BTreeMap::new(), BTreeMap::new());
        for grade in grades {
            *outcomes.entry(grade.outcome).or_default() += 1;
            let two = (grade.found_by.len() > 1).then_some("two");
            for explorer in grade.found_by.iter().map(String::as_str).chain(two) {
                *found_by.entry(explorer).or_default() += 1;
            }
        }
        Self {
            version: VERSION,
            bounds: args.bounds.name(),
            explorers: args.explorers.unwrap_or_default(),
            seeds: (args.seeds.start, args.seeds.end),
            events: args.events,
            passed: grades.iter().all(|grade| grade.passed),
            outcomes,
            found_by,
            mutants: grades.iter().map(Entry::new).collect(),
        }
    }
}

/// Runs `mutants`. Returns the exit status, or the reason why it could not run.
pub(super) fn mutants(
    registry: &Registry,
    args: &MutantsArgs,
    screen: &mut Screen<'_>,
) -> Result<u8, String> {
    let protocols = select::protocols(registry, &args.protocols)?;
    let chosen = selected_mutants(registry, &protocols, args)?;
    json::reserve_stdout(args.json.as_deref(), screen);
    if chosen.is_empty() {
        screen.print_error("no mutant was graded, so nothing was tested");
        return Ok(VIOLATED);
    }
    for protocol in &protocols {
        let ours: Vec<&Mutant> = chosen.iter().filter(|mutant| mutant.protocol == protocol.name).collect();
        if !ours.is_empty() {
            check_explorers(protocol, explorers_for(args.explorers, protocol, &ours), screen)?;
        }
    }
    let names = protocols.iter().map(|protocol| protocol.name).collect();
    let copy = WorkspaceCopy::new(&workspace_root(registry)?, &registry.mutants, names)?;
    let line = ProgressLine::new("building".to_owned(), screen.live);
    let shared = SharedBuild::new(&copy, &chosen);
    drop(line);
    let run = MutationRun { copy, shared, protocols, args };
    let known = match run.baseline(&chosen, screen) {
        Ok(known) => known,
        Err(why) => {
            screen.print_error(format_args!(
                "the unmodified sources do not pass, so mutants would prove nothing: {why}"
            ));
            return Ok(VIOLATED);
        }
    };
    let grades = run.grade_all(&chosen, &known, screen);
    screen.print(summary::summary(&grades, screen.width));
    let document = Document::new(args, &grades);
    if let Some(file) = &args.json {
        json::write(&document, file, screen)?;
    }
    if let Some(file) = &args.markdown {
        json::write_file(file, markdown::page(registry.command, args, &grades).as_bytes())
            .map_err(|error| format!("the page to {} failed: {error}", file.display()))?;
    }
    Ok(if document.passed { HOLDS } else { VIOLATED })
}

/// The mutants selected on the command line.
fn selected_mutants(
    registry: &Registry,
    protocols: &[&Protocol],
    args: &MutantsArgs,
) -> Result<Vec<Mutant>, String> {
    // If the user named protocols, this binary may have been built with only those. The mutant folders of
    // other protocols are then not an error.
    let mut mutants = all(registry, args.protocols.is_empty())?;
    mutants.retain(|mutant| protocols.iter().any(|protocol| protocol.name == mutant.protocol));
    let known: Vec<String> = mutants.iter().map(|mutant| mutant.spec.name.clone()).collect();
    if let Some(unknown) = args.only.iter().find(|name| !known.contains(name)) {
        return Err(format!("there is no mutant `{unknown}`; there are: {}", known.join(", ")));
    }
    if !args.only.is_empty() {
        mutants.retain(|mutant| args.only.contains(&mutant.spec.name));
    } else if let Some(engine @ (Engine::Builtin | Engine::Stateright)) = args.engine {
        mutants.retain(|mutant| mutant.spec.engine.unwrap_or(Engine::Builtin) == engine);
    }
    if args.only.is_empty() && args.explorers == Some(Explorers::Exhaustive) {
        let has_worlds = |name: &str| protocols.iter().any(|it| it.name == name && !it.checks.is_empty());
        mutants.retain(|mutant| has_worlds(&mutant.protocol));
    }
    Ok(mutants)
}

/// The explorers to run for these `mutants` of `protocol`. Unless the user has `requested` others, we add the
/// simulator to the search only if one of the mutants needs it.
fn explorers_for(requested: Option<Explorers>, protocol: &Protocol, mutants: &[&Mutant]) -> Explorers {
    let needs_simulator =
        protocol.checks.is_empty() || mutants.iter().any(|mutant| mutant.spec.search_misses.is_some());
    requested.unwrap_or(if needs_simulator { Explorers::Both } else { Explorers::Exhaustive })
}

/// Checks that `protocol` supports at least one of the requested explorers (exhaustive search and simulator).
/// Prints a notice if the simulator was requested as well but the protocol has none.
fn check_explorers(protocol: &Protocol, explorers: Explorers, screen: &mut Screen<'_>) -> Result<(), String> {
    let name = protocol.name;
    if protocol.checks.is_empty() && !explorers.includes_simulator() {
        return Err(format!(
            "`{name}` has no worlds: add the simulator to `--explorers`, or do not select it"
        ));
    }
    if protocol.simulation.is_some() || !explorers.includes_simulator() {
        return Ok(());
    }
    if !explorers.includes_search() {
        return Err(format!("`{name}` has no simulation: set `Protocol::simulation`, or do not select it"));
    }
    screen.print(format_args!("{name} has no simulation: its mutants have one explorer"));
    Ok(())
}

/// One binary that contains several mutants, of which an environment variable selects one at run time (see
/// `schemata.rs`).
struct SharedBuild {
    path: PathBuf,
    /// The mutants, by their index in the run.
    mutants: BTreeSet<usize>,
}

impl SharedBuild {
    /// Builds as many of `mutants` as possible into one binary. The next build in the workspace copy
    /// overwrites that binary.
    fn new(copy: &WorkspaceCopy, mutants: &[Mutant]) -> Option<Self> {
        let changes: Vec<_> =
            mutants.iter().map(|it| copy.changes(&it.spec.edit).unwrap_or_default()).collect();
        schemata::build_together(&copy.sources(), &changes, |mutants| {
            Ok(Self { path: copy.build(None).map_err(|failure| failure.places)?, mutants })
        })
    }

    /// This binary with no mutant selected, so that it behaves like the unmodified sources.
    fn unmodified(&self) -> Binary {
        Binary { path: self.path.clone(), mutant: None }
    }

    /// The binary with the mutant at `index` selected, if this build contains it.
    fn select(&self, index: usize) -> Option<Binary> {
        self.mutants.contains(&index).then(|| Binary { path: self.path.clone(), mutant: Some(index) })
    }
}

/// A run over several mutants.
struct MutationRun<'a> {
    copy: WorkspaceCopy,
    shared: Option<SharedBuild>,
    protocols: Vec<&'a Protocol>,
    args: &'a MutantsArgs,
}

impl MutationRun<'_> {
    /// Checks the unmodified sources, in every world and with every seed that a selected mutant runs. Returns
    /// the properties of these worlds, by protocol.
    ///
    /// Returns no properties if the baseline is skipped.
    fn baseline(
        &self,
        chosen: &[Mutant],
        screen: &mut Screen<'_>,
    ) -> Result<BTreeMap<String, BTreeSet<String>>, String> {
        let mut known = BTreeMap::new();
        let planted = || chosen.iter().filter(|mutant| !mutant.spec.edit.is_empty());
        if self.args.no_baseline || planted().next().is_none() {
            return Ok(known);
        }
        let line = ProgressLine::new("unmodified sources: building".to_owned(), screen.live);
        let binary =
            self.shared.as_ref().map_or_else(|| self.build(None), |shared| Ok(shared.unmodified()))?;
        drop(line);
        for protocol in &self.protocols {
            let ours: Vec<&Mutant> = planted().filter(|mutant| mutant.protocol == protocol.name).collect();
            if ours.is_empty() {
                continue;
            }
            let _line = ProgressLine::new(format!("{}, unmodified", protocol.name), screen.live);
            if self.uses_search(protocol) {
                let properties = self.search_baseline(&binary, protocol, &worlds(&ours, protocol), screen)?;
                known.insert(protocol.name.to_owned(), properties);
            }
            if self.uses_simulator(protocol, &ours) {
                self.simulator_baseline(&binary, protocol, screen)?;
            }
        }
        Ok(known)
    }

    /// Checks that an unmodified protocol passes in these worlds. Returns their properties.
    fn search_baseline(
        &self,
        binary: &Binary,
        protocol: &Protocol,
        worlds: &[String],
        screen: &mut Screen<'_>,
    ) -> Result<BTreeSet<String>, String> {
        let run = search::run(&self.copy, self.args, binary, protocol, worlds, &[], None);
        let (status, run) = run.map_err(|lost| lost.to_string())?;
        if !status.success() {
            let call = format!("check {}", protocol.name);
            return Err(format!("`{call}` at {} bounds: {status}", self.args.bounds.name()));
        }
        screen.print(format_args!(
            "{}, unmodified: holds in {}",
            protocol.name,
            count_noun(run.checks.len(), "world")
        ));
        Ok(run.properties().map(str::to_owned).collect())
    }

    /// Checks that an unmodified protocol passes with all seeds.
    fn simulator_baseline(
        &self,
        binary: &Binary,
        protocol: &Protocol,
        screen: &mut Screen<'_>,
    ) -> Result<(), String> {
        let (seeds, events) = (&self.args.seeds, self.args.events);
        let run = simulator::run(&self.copy, self.args, binary, protocol);
        let (status, _) = run.map_err(|lost| lost.to_string())?;
        if !status.success() {
            let call = format!("simulate {} --seeds {}..{}", protocol.name, seeds.start, seeds.end);
            return Err(format!("`{call} --events {events}`: {status}"));
        }
        let many = count(seeds.end.saturating_sub(seeds.start));
        screen.print(format_args!(
            "{}, unmodified: holds in {many} seeds of {} events",
            protocol.name,
            count(events)
        ));
        Ok(())
    }

    /// Whether the worlds of `protocol` are explored for its mutants.
    fn uses_search(&self, protocol: &Protocol) -> bool {
        self.args.explorers.is_none_or(Explorers::includes_search) && !protocol.checks.is_empty()
    }

    /// Whether any of these `mutants` of `protocol` is simulated.
    fn uses_simulator(&self, protocol: &Protocol, mutants: &[&Mutant]) -> bool {
        let explorers = explorers_for(self.args.explorers, protocol, mutants);
        explorers.includes_simulator() && protocol.simulation.is_some()
    }

    /// Builds the workspace copy in its current state, with all selected protocols or `only` one of them.
    fn build(&self, only: Option<&str>) -> Result<Binary, String> {
        Ok(Binary { path: self.copy.build(only).map_err(|error| error.output)?, mutant: None })
    }

    /// Runs and grades each of the `chosen` mutants, and returns the grades in the same order. `known` has
    /// the property names that the baseline run found for each protocol.
    fn grade_all(
        &self,
        chosen: &[Mutant],
        known: &BTreeMap<String, BTreeSet<String>>,
        screen: &mut Screen<'_>,
    ) -> Vec<Grade> {
        let shared = |index| self.shared.as_ref()?.select(index);
        // Mutants that are not in the shared binary need a build of their own. They run last, because that
        // build overwrites the shared binary.
        let is_alone = |index: &usize| shared(*index).is_none() && !chosen[*index].spec.edit.is_empty();
        let (alone, others): (Vec<usize>, Vec<usize>) = (0..chosen.len()).partition(is_alone);
        if !alone.is_empty() {
            screen.print(format_args!("built separately, at the end: {}", count_noun(alone.len(), "mutant")));
        }
        let mut grades = BTreeMap::new();
        for (number, index) in (1..).zip(others.into_iter().chain(alone)) {
            let mutant = &chosen[index];
            let title = format!("{number}/{} {}/{}", chosen.len(), mutant.protocol, mutant.spec.name);
            let line = ProgressLine::new(title.clone(), screen.live);
            let grade = self.grade(mutant, shared(index), known.get(&mutant.protocol));
            drop(line);
            screen.print(format_args!("{title}: {}", summary::grade_text(&grade)));
            grades.insert(index, grade);
        }
        grades.into_values().collect()
    }

    /// Runs a mutant in the explorers and grades it. Without a `shared` binary, applies and builds it first.
    fn grade(&self, mutant: &Mutant, shared: Option<Binary>, known: Option<&BTreeSet<String>>) -> Grade {
        let ungraded = |outcome, detail| Grade::without_findings(mutant, outcome, Some(detail));
        let spec = &mutant.spec;
        if spec.edit.is_empty() {
            let equivalent = spec.expected_outcome == Claim::Equivalent;
            let outcome = if equivalent { Outcome::Equivalent } else { Outcome::Inapplicable };
            return Grade::without_findings(mutant, outcome, None);
        }
        let Some(protocol) = self.protocols.iter().find(|protocol| protocol.name == mutant.protocol) else {
            return ungraded(Outcome::Stale, format!("there is no protocol {}", mutant.protocol));
        };
        if let Some(unknown) = unknown_name(mutant, protocol, known) {
            return ungraded(Outcome::Stale, unknown);
        }
        let apply = || self.copy.sources().apply(self.copy.changes(&spec.edit)?);
        let _applied = match shared.is_none().then(apply).transpose() {
            Ok(applied) => applied,
            Err(why) => return ungraded(Outcome::Stale, why),
        };
        let binary = match shared.map_or_else(|| self.build(Some(protocol.name)), Ok) {
            Ok(binary) => binary,
            Err(why) => return ungraded(Outcome::BuildFailed, why),
        };
        let copy = &self.copy;
        let marked = spec.is_marked();
        let search = || search::evaluate(copy, self.args, &binary, protocol, mutant, marked);
        let simulate = || simulator::evaluate(copy, self.args, &binary, protocol, mutant, marked);
        let search = self.uses_search(protocol).then(search);
        Grade::of(mutant, search, self.uses_simulator(protocol, &[mutant]).then(simulate))
    }
}

/// The worlds that the baseline must check for these mutants: those that their files name. Returns an empty
/// list, which means all worlds, if some mutant names none.
fn worlds(mutants: &[&Mutant], protocol: &Protocol) -> Vec<String> {
    let mut worlds: Vec<String> = Vec::new();
    if mutants.iter().all(|mutant| !mutant.spec.world.is_empty()) {
        worlds.extend(mutants.iter().flat_map(|mutant| &mutant.spec.world).cloned());
        worlds.retain(|name| protocol.checks.iter().any(|check| check.name() == name));
        worlds.sort_unstable();
        worlds.dedup();
    }
    worlds
}

/// An error message if the mutant's file names a world or a property that does not exist. `known` has the
/// properties of the baseline run. If that was skipped, properties are not checked.
fn unknown_name(mutant: &Mutant, protocol: &Protocol, known: Option<&BTreeSet<String>>) -> Option<String> {
    let worlds: Vec<&str> = protocol.checks.iter().map(|check| check.name()).collect();
    if let Some(unknown) = mutant.spec.world.iter().find(|name| !worlds.contains(&name.as_str())) {
        return Some(format!("no world `{unknown}`; there are: {}", worlds.join(", ")));
    }
    let missing = |name: &&String| *name != NEVER_PANICS && known.is_some_and(|known| !known.contains(*name));
    let unknown = mutant.spec.expect.iter().find(missing)?;
    Some(format!("no property `{unknown}` in the worlds it runs"))
}

/// Parses the JSON that a run of the mutant's binary wrote.
fn parse_results<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, RunError> {
    serde_json::from_str(text)
        .map_err(|error| RunError::Failed(format!("its results cannot be parsed: {error}")))
}
