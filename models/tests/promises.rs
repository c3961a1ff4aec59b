//! The properties and the tests that `models/promises.md` names exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorate_check::check::{Level, Protocol};

use crate::mutant_files::properties_of;

/// The folders with tests, from the root of the repository.
const FOLDERS: [&str; 3] = ["src", "tests", "models/tests"];

#[test]
fn each_promise_names_checks_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = fs::read_to_string(root.join("models/promises.md")).unwrap();
    let mut tests = BTreeSet::new();
    for folder in FOLDERS {
        collect_tests(&root.join(folder), &mut tests);
    }
    let protocols = quorate_models::registry().protocols;
    // Three-phase commit promises nothing.
    let mut unlisted: BTreeSet<_> =
        protocols.iter().map(|it| it.name).filter(|it| *it != "three-phase").collect();
    let mut missing = Vec::new();
    for section in page.split("\n## ").skip(1) {
        let heading = section.lines().next().unwrap();
        let protocol = protocols.iter().find(|protocol| heading.ends_with(&format!("`{}`", protocol.name)));
        let mut properties = BTreeSet::new();
        for check in checks(section) {
            if let Some(test) = check.strip_prefix('`').and_then(|rest| rest.strip_suffix('`')) {
                missing.extend((!tests.contains(test)).then(|| format!("{heading}: no test {check}")));
            } else {
                properties.insert(check.trim_matches('"'));
            }
        }
        if let Some(protocol) = protocol {
            unlisted.remove(protocol.name);
            remove_known(protocol, &mut properties);
        }
        missing.extend(properties.iter().map(|name| format!("{heading}: no quick world has \"{name}\"")));
    }
    missing.extend(unlisted.iter().map(|name| format!("no heading ends with `{name}`")));
    assert!(missing.is_empty(), "models/promises.md is stale:\n{}", missing.join("\n"));
}

/// The entries in the last column of the tables of a section.
fn checks(section: &str) -> impl Iterator<Item = &str> {
    let rows = section.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| promise |"));
    rows.flat_map(|row| row.trim_end_matches('|').rsplit('|').next().unwrap().split(';')).map(str::trim)
}

/// Removes the names that a quick world of `protocol` has.
fn remove_known(protocol: &Protocol, names: &mut BTreeSet<&str>) {
    for check in protocol.checks.iter().filter(|check| check.min_level() == Level::Quick) {
        if names.is_empty() {
            return;
        }
        let known = properties_of(&**check);
        names.retain(|name| !known.contains(*name));
    }
}

/// Adds the name of the first function after each `#[test]` below `folder`.
fn collect_tests(folder: &Path, tests: &mut BTreeSet<String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("target") {
            collect_tests(&path, tests);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).unwrap();
            let names =
                source.split("#[test]").skip(1).filter_map(|it| it.split_once("fn ")?.1.split_once('('));
            tests.extend(names.map(|(name, _)| name.to_owned()));
        }
    }
}
