//! The files in `models/mutants` fit the source and the worlds. `cargo verify mutants` also reports a stale file, but takes hours.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use quorate_check::check::{Check, Level, Progress, Protocol, RunOptions};
use serde::Deserialize;

/// The property that every world has without listing it.
const NEVER_PANICS: &str = "never panics";

#[derive(Deserialize)]
struct Mutant {
    name: String,
    #[serde(default)]
    expect: Vec<String>,
    #[serde(default)]
    world: Vec<String>,
    #[serde(default)]
    edit: Vec<Edit>,
}

#[derive(Deserialize)]
struct Edit {
    file: String,
    find: String,
    replace: String,
}

#[test]
fn each_edit_matches_the_source_once() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    assert_none_is_stale(|protocol| {
        let mut stale = Vec::new();
        for Mutant { name, edit, .. } in mutants_of(protocol) {
            let mut sources = BTreeMap::new();
            for Edit { file, find, replace } in &edit {
                let text =
                    sources.entry(file).or_insert_with(|| fs::read_to_string(root.join(file)).expect(file));
                match text.matches(find).count() {
                    1 => *text = text.replacen(find, replace, 1),
                    count => stale.push(format!("{name}: its text occurs {count} times in {file}")),
                }
            }
        }
        stale
    });
}

#[test]
fn each_expected_property_belongs_to_a_world_of_its_mutant() {
    assert_none_is_stale(|protocol| {
        let (mut stale, mut properties) = (Vec::new(), BTreeMap::new());
        for Mutant { name, expect, world, .. } in mutants_of(protocol) {
            let checks = || protocol.checks.iter().map(|check| &**check);
            let unknown = world.iter().filter(|world| checks().all(|check| check.name() != *world));
            stale.extend(unknown.map(|world| format!("{name}: there is no world `{world}`")));
            let is_run = |check: &&dyn Check| match world.as_slice() {
                [] => check.min_level() == Level::Quick,
                named => named.iter().any(|world| world == check.name()),
            };
            for property in expect.iter().filter(|property| *property != NEVER_PANICS) {
                let has_it = |check: &dyn Check| {
                    properties.entry(check.name()).or_insert_with(|| properties_of(check)).contains(property)
                };
                if !checks().filter(is_run).any(has_it) {
                    stale.push(format!("{name}: its worlds have no property `{property}`"));
                }
            }
        }
        stale
    });
}

fn assert_none_is_stale(stale_mutants: impl Fn(&Protocol) -> Vec<String>) {
    let mut stale = Vec::new();
    // Three-phase commit is wrong as it is, so it has no mutants.
    let protocols = quorate_models::registry().protocols.into_iter().filter(|it| it.name != "three-phase");
    // Generators need no mutants of their own: the reverts name them.
    let generated = quorate_models::generated::protocols().into_iter().filter(|it| folder_of(it).is_dir());
    for protocol in protocols.chain(generated) {
        stale.extend(stale_mutants(&protocol).iter().map(|why| format!("{}/{why}", protocol.name)));
    }
    assert!(stale.is_empty(), "stale mutants:\n{}", stale.join("\n"));
}

fn folder_of(protocol: &Protocol) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("mutants").join(protocol.name)
}

fn mutants_of(protocol: &Protocol) -> Vec<Mutant> {
    let files = fs::read_dir(folder_of(protocol)).expect(protocol.name).map(|entry| entry.unwrap().path());
    let files = files.filter(|file| file.extension().is_some_and(|extension| extension == "toml"));
    files.map(|file| toml::from_str(&fs::read_to_string(file).unwrap()).unwrap()).collect()
}

pub(crate) fn properties_of(check: &dyn Check) -> BTreeSet<String> {
    let listed = check.judged_claims(Level::Quick);
    if !listed.is_empty() {
        return listed.iter().map(|(name, _)| name.to_string()).collect();
    }
    // The other kinds of checks name their properties only in a report.
    let options = RunOptions { threads: 1, max_states: Some(1), ..RunOptions::default() };
    let report = check.run(Level::Quick, &options, &Progress::default());
    report.properties.iter().map(|property| property.name.to_string()).collect()
}
