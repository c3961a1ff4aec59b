//! Rules on the source code: which names, imports and panics must not appear, with tests of the rules themselves.
//!
//! They guarantee promises such as "a machine reads no clock". Clippy resolves paths and so detects renamed imports,
//! but its lints can be allowed. This test reads plain tokens, and nothing can switch it off.
#![allow(missing_docs, unreachable_pub, reason = "a test")]

#[path = "../../support/dependencies.rs"]
mod dependencies;
mod layers;
mod links;
mod reverts;
mod source;
mod unlisted;

use std::path::Path;

use dependencies::{dependencies, unexpected_packages};
use source::Source;

/// The folder of the modules that protocols are built on. All other modules in `src/core/` are protocols.
const FOUNDATION: &str = "src/core/foundation/";
/// The folders that only group modules. Other modules name those from the root of the crate.
const GROUPS: &[&str] = &["foundation/", "systems/"];
/// The core has more files than this, so that no rule passes for lack of sources.
const CORE_FILES_MIN: usize = 100;
/// The layers above Raft, and the modules that each may use besides those in its name.
const LAYERS: &[(&str, &str)] = &[
    ("replicated", "raft"),
    ("on_raft", "replicated"),
    ("saga_on_raft", "replicated"),
    ("coordination", "raft"),
    ("coordination", "replicated"),
    ("coordination", "routing"),
    ("events", "raft"),
    ("events", "replicated"),
    ("sharding", "raft"),
    ("sharding", "replicated"),
];
/// The constructors that read the clock or draw a random number, for applications.
const AMBIENT: &str = "ambient";
/// The modules that export or extend items of every family. No other module of the core may use them.
const ABOVE_ALL: &[&str] = &["lib", "internal", AMBIENT];
/// The cluster in memory for tests. It panics to fail a test, and prints what happened.
const TESTING: &str = "testing";
const FILE_LINES_MAX: usize = 650;
const FUNCTION_LINES_MAX: usize = 80;

/// Identifiers that a pure machine must not use, with the reason.
const BANNED: &[(&str, &str)] = &[
    ("unsafe", "the crate forbids it"),
    ("static", "a global is state that no check sees"),
    ("thread_local", "a global is state that no check sees"),
    ("RefCell", "state changes in `step`, through `&mut`"),
    ("OnceCell", "state changes in `step`, through `&mut`"),
    ("Mutex", "state belongs to one machine, which one driver steps"),
    ("RwLock", "state belongs to one machine, which one driver steps"),
    ("HashMap", "its order differs from run to run"),
    ("HashSet", "its order differs from run to run"),
    ("RandomState", "it is seeded anew in every process"),
    ("Instant", "time arrives through `Context::now`"),
    ("SystemTime", "wall time arrives in requests"),
    ("rand", "choices arrive through `Context::choose`"),
    ("getrandom", "choices arrive through `Context::choose`"),
    ("fastrand", "choices arrive through `Context::choose`"),
    ("tokio", "only the driver knows a runtime"),
];

/// Methods and macros that panic. A machine must accept every input. Only its tests may panic.
const PANICKING_METHODS: &[&str] = &["unwrap", "expect", "unwrap_err", "expect_err"];
const PANICKING_MACROS: &[&str] = &["panic", "unreachable", "todo", "unimplemented"];

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

/// The sources of the core that must be pure.
fn core() -> Vec<Source> {
    let mut core = source::read(root(), "src/core").expect("src/core/ can be read");
    core.retain(|source| ![AMBIENT, TESTING].contains(&module(&source.path)));
    assert!(core.len() >= CORE_FILES_MIN, "only {} files of the core were found", core.len());
    core
}

/// The module that a file of the core belongs to, by the name that it has at the root of the crate.
fn module(path: &str) -> &str {
    let inside = path.strip_prefix("src/core/").unwrap_or(path);
    let inside = GROUPS.iter().find_map(|group| inside.strip_prefix(group)).unwrap_or(inside);
    let mut names = inside.split(['/', '.']);
    match names.next().unwrap_or(inside) {
        "on_raft" => match names.next() {
            Some("commit") => "commit_on_raft",
            Some("saga") => "saga_on_raft",
            _ => "on_raft",
        },
        name => name,
    }
}

fn complaint(source: &Source, at: usize, what: &str) -> String {
    let line = source.tokens.get(at).map_or(0, |token| token.line);
    format!("{}:{line}: `{}`: {what}", source.path, source.text(at))
}

/// Code in `source` that could make two runs differ, or that has effects outside the machine.
fn impurities(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    for (at, token) in source.tokens.iter().enumerate() {
        if let Some((_, why)) = BANNED.iter().find(|(word, _)| token.text == *word) {
            found.push(complaint(source, at, why));
        }
        if source.spells(at, &["std", "::"]) {
            found.push(complaint(source, at, "outside the driver there are `core` and `alloc` only"));
        }
        if source.spells(at, &["core", "::", "cell"]) || source.spells(at, &["sync", "::", "atomic"]) {
            found.push(complaint(source, at, "state changes in `step`, through `&mut`"));
        }
    }
    found
}

/// Code in `source` that panics by name, except in tests: under `#[cfg(test)]`, in a `tests.rs` or below `tests/`.
fn panics(source: &Source) -> Vec<String> {
    if source.path.ends_with("/tests.rs") || source.path.contains("/tests/") {
        return Vec::new();
    }
    let source = source.without_tests();
    let mut found = Vec::new();
    for at in 0..source.tokens.len() {
        let called = |words: &[&str]| words.contains(&source.text(at + 1));
        let method = source.text(at) == "." && called(PANICKING_METHODS) && source.text(at + 2) == "(";
        let macro_call = PANICKING_MACROS.contains(&source.text(at)) && source.text(at + 1) == "!";
        if method || macro_call {
            let name = if method { at + 1 } else { at };
            found.push(complaint(&source, name, "a machine refuses or notices, it does not panic"));
        }
    }
    found
}

/// The positions at which `source` names a module of the crate through `crate::` or `super::`.
fn named(source: &Source) -> Vec<usize> {
    let mut found = Vec::new();
    for at in 0..source.tokens.len() {
        let is_visibility = at > 0 && source.spells(at - 1, &["in", "crate"]);
        if !matches!(source.text(at), "crate" | "super") || source.text(at + 1) != "::" || is_visibility {
            continue;
        }
        if source.text(at + 2) != "{" {
            found.push(at + 2);
            continue;
        }
        let mut inside = at + 3;
        let end = source.closing(at + 2);
        while inside < end {
            found.push(inside);
            while inside < end && source.text(inside) != "," {
                inside = if source.text(inside) == "{" { source.closing(inside) } else { inside } + 1;
            }
            inside += 1;
        }
    }
    found
}

/// Imports in the wrong direction. Protocols depend on the foundation. A protocol may use another one only if its name
/// says so, as `commit_on_raft` does.
fn wrong_imports(source: &Source, paths: &[&str]) -> Vec<String> {
    let here = module(&source.path);
    if ABOVE_ALL.contains(&here) {
        return Vec::new();
    }
    let allowed = |name: &str| {
        // A path through a group would hide the module from this rule.
        if GROUPS.iter().any(|group| group.strip_suffix('/') == Some(name)) {
            return false;
        }
        let says_so = format!("_{here}_").contains(&format!("_{name}_")) || LAYERS.contains(&(here, name));
        says_so
            || paths.iter().find(|path| module(path) == name).is_none_or(|path| path.starts_with(FOUNDATION))
    };
    let wrong = named(source).into_iter().filter(|at| !allowed(source.text(*at)));
    wrong.map(|at| complaint(source, at, &format!("`{here}` must not depend on it"))).collect()
}

/// Files and functions that are too long to read in one go.
fn too_long(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    if source.lines > FILE_LINES_MAX {
        found.push(format!("{}: {} lines, at most {FILE_LINES_MAX}", source.path, source.lines));
    }
    for at in 0..source.tokens.len() {
        if source.text(at) != "fn" || source.text(at + 1) == "(" {
            continue;
        }
        let end = source.end_of_item(at).min(source.tokens.len() - 1);
        let lines = source.tokens[end].line - source.tokens[at].line + 1;
        if lines > FUNCTION_LINES_MAX {
            let what = format!("a function of {lines} lines, at most {FUNCTION_LINES_MAX}");
            found.push(complaint(source, at + 1, &what));
        }
    }
    found
}

fn forbids_unsafe(source: &Source) -> bool {
    (0..source.tokens.len())
        .any(|at| source.spells(at, &["#", "!", "[", "forbid", "(", "unsafe_code", ")", "]"]))
}

fn assert_none(complaints: &[String]) {
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}

#[test]
fn the_core_uses_no_io_clock_thread_or_global() {
    assert_none(&core().iter().flat_map(impurities).collect::<Vec<_>>());
}

#[test]
fn the_core_calls_nothing_that_panics() {
    assert_none(&core().iter().flat_map(panics).collect::<Vec<_>>());
}

#[test]
fn dependencies_point_one_way() {
    let sources = source::read(root(), "src/core").expect("src/core/ can be read");
    let modules: Vec<_> = sources.iter().map(|source| module(&source.path)).collect();
    assert!(modules.len() >= CORE_FILES_MIN && modules.contains(&AMBIENT) && modules.contains(&TESTING));
    let paths: Vec<_> = sources.iter().map(|source| source.path.as_str()).collect();
    assert_none(&sources.iter().flat_map(|source| wrong_imports(source, &paths)).collect::<Vec<_>>());
}

#[test]
fn files_and_functions_are_short() {
    for dir in ["src", "models", "tests", "benches", "examples", "fuzz"] {
        let sources = source::read(root(), dir).expect("sources can be read");
        assert_none(&sources.iter().flat_map(too_long).collect::<Vec<_>>());
    }
}

#[test]
fn unsafe_code_is_forbidden() {
    let sources = source::read(root(), "src").expect("src/ can be read");
    for crate_root in ["src/lib.rs", "src/core/lib.rs"] {
        assert!(
            sources.iter().any(|source| source.path == crate_root && forbids_unsafe(source)),
            "{crate_root}"
        );
    }
}

#[test]
fn every_protocol_comes_with_one_dependency() {
    for features in [&[][..], &["--no-default-features"]] {
        let tree = dependencies(features);
        assert!(tree.starts_with("quorate ") && tree.contains("\nsmallvec "), "{tree}");
        let expected = ["quorate", "quorate-core", "smallvec"];
        assert_eq!(unexpected_packages(&tree, |name| expected.contains(&name)), [""; 0]);
    }
}

/// Otherwise each edit of the driver would rebuild them, or their tests. Reads the lock file, which lists the dependencies
/// of all features and targets, because `cargo tree` needs them downloaded.
#[test]
fn core_kit_and_models_do_not_depend_on_the_driver() {
    let lock = std::fs::read_to_string(root().join("Cargo.lock")).expect("the lock file can be read");
    let lock: toml::Table = lock.parse().expect("it is TOML");
    let packages = lock["package"].as_array().expect("it lists packages");
    for name in ["quorate-core", "quorate-check", "quorate-models"] {
        let package = packages.iter().find(|package| package["name"].as_str() == Some(name)).expect(name);
        let dependencies = package["dependencies"].as_array().expect(name);
        assert!(!dependencies.iter().any(|dependency| dependency.as_str() == Some("quorate")), "{name}");
    }
}

mod each_rule_finds_violations {
    use super::*;

    fn count(rule: impl Fn(&Source) -> Vec<String>, text: &str) -> usize {
        rule(&Source::new("src/core/raft/election.rs", text)).len()
    }

    #[test]
    fn on_impurities() {
        for planted in [
            "use std::net::TcpStream;",
            "use std::{fs, io};",
            "fn f() { std::thread::spawn(g); }",
            "fn f() { let now = Instant::now(); }",
            "let t = SystemTime::now();",
            "let m: HashMap<u8, u8>;",
            "use hashbrown::HashSet;",
            "let n = rand::random();",
            "unsafe { f() }",
            "use core::cell::Cell;",
            "use core::sync::atomic::AtomicU64;",
            "static COUNT: AtomicU64 = AtomicU64::new(0);",
        ] {
            assert_eq!(count(impurities, planted), 1, "{planted}");
        }
        let innocent = "/// An unsafe HashMap. use std::fs;\n fn f(s: &'static str) -> core::time::Duration { \"rand\" }";
        assert_eq!(count(impurities, innocent), 0);
    }

    #[test]
    fn on_panics() {
        for planted in ["a.unwrap()", "a.expect(\"b\")", "panic!()", "_ => unreachable!(\"c\")", "todo!()"] {
            assert_eq!(count(panics, planted), 1, "{planted}");
        }
        let innocent =
            "#[expect(dead_code)] fn f() { a.unwrap_or(b) } #[cfg(test)] mod tests { fn g() { a.unwrap() } }";
        assert_eq!(count(panics, innocent), 0);
        for path in ["src/core/raft/tests.rs", "src/core/raft/tests/election.rs"] {
            assert_eq!(panics(&Source::new(path, "a.unwrap()")), [""; 0]);
        }
    }

    #[test]
    fn on_imports_in_the_wrong_direction() {
        let paths = [
            "src/core/raft/mod.rs",
            "src/core/resilience/mod.rs",
            "src/core/commit/mod.rs",
            "src/core/on_raft/commit/mod.rs",
            "src/core/systems/rpc/mod.rs",
            "src/core/ambient.rs",
            "src/core/foundation/ledger.rs",
            "src/core/foundation/id.rs",
        ];
        let wrong = |path: &str, text: &str| wrong_imports(&Source::new(path, text), &paths).len();
        for planted in [
            "use crate::resilience::Breaker;",
            "use crate::ambient;",
            "use crate::rpc::Client;",
            "use crate::systems::rpc::Client;",
            "use crate::commit_on_raft::CoordinatorOnRaft;",
            "use super::super::ambient::entropy;",
            "use crate::{id::NodeId, resilience::{Breaker, Raft}, ledger};",
            "fn f() { crate::commit::g() }",
        ] {
            assert_eq!(wrong("src/core/raft/election.rs", planted), 1, "{planted}");
        }
        assert_eq!(wrong("src/core/foundation/ledger.rs", "use crate::raft::Raft;"), 1);
        assert_eq!(wrong("src/core/foundation/ledger/timers.rs", "use crate::ambient::wall_clock;"), 1);
        assert_eq!(wrong("src/core/on_raft/replica.rs", "use crate::commit::Coordinator;"), 1);
        assert_eq!(wrong("src/core/systems/routing/mod.rs", "use super::rpc::Client;"), 1);
        assert_eq!(
            wrong("src/core/on_raft/commit/mod.rs", "use crate::{resilience, commit, raft};"),
            1,
            "its name lists the families that it may use"
        );

        let innocent = "use crate::id::{NodeId}; use super::Raft; use crate::{ledger::{ambient}, raft::log};";
        assert_eq!(wrong("src/core/raft/mod.rs", innocent), 0);
        assert_eq!(wrong("src/core/internal/mod.rs", "use crate::raft::Raft;"), 0);
    }

    #[test]
    fn on_length() {
        let lines = |n: usize| "\n".repeat(n);
        assert_eq!(count(too_long, &lines(FILE_LINES_MAX)), 0);
        assert_eq!(count(too_long, &lines(FILE_LINES_MAX + 1)), 1);
        let function = |n: usize| format!("fn f(a: [u8; 4]) -> fn(u8) where A: B {{{}}} fn g();", lines(n));
        assert_eq!(count(too_long, &function(FUNCTION_LINES_MAX - 1)), 0);
        assert_eq!(count(too_long, &function(FUNCTION_LINES_MAX)), 1);
    }

    #[test]
    fn on_a_crate_that_allows_unsafe() {
        assert!(forbids_unsafe(&Source::new("src/lib.rs", "//! Docs\n#![forbid(unsafe_code)]\nmod a;")));
        assert!(!forbids_unsafe(&Source::new(
            "src/lib.rs",
            "// #![forbid(unsafe_code)]\n#![deny(unsafe_code)]"
        )));
    }

    #[test]
    fn on_a_new_dependency() {
        let tree = "quorate v0.1.0 (/somewhere)\nsmallvec v1.15.0\ntokio v1.54.0 (*)\n";
        assert_eq!(unexpected_packages(tree, |name| name != "tokio"), ["tokio"]);
        assert_eq!(unexpected_packages(tree, |_| true), [""; 0]);
    }
}
