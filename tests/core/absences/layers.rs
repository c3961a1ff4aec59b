//! The modules of a package import only downwards.

use super::source::{self, Source};
use super::{complaint, root};

/// The layers of the modules in one folder.
struct Layout {
    folder: &'static str,
    /// The path of the module that declares them.
    parent: &'static [&'static str],
    /// Folders that only group modules, which the parent exports under their own names.
    groups: &'static [&'static str],
    /// The lowest layer first. The modules of one layer do not import each other.
    layers: &'static [&'static [&'static str]],
    /// Modules whose types contain each other. They may import within their layer.
    recursive: &'static [&'static str],
    /// Files that may import one further module.
    exceptions: &'static [(&'static str, &'static str)],
}

const DRIVER: Layout = Layout {
    folder: "src/driver",
    parent: &["crate", "driver"],
    groups: &[],
    layers: &[
        &["runtime"],
        &["network", "store"],
        &["event_loop"],
        &["adapter"],
        &["crdt", "leaderless", "routing", "rpc", "service"],
        &["admission", "coordination", "events", "sagas", "sharding", "transactions"],
        &["simulation"],
    ],
    recursive: &[],
    // This file is a test, and starts simulations as a user does.
    exceptions: &[("src/driver/runtime/simulated/control.rs", "simulation")],
};

const KIT: Layout = Layout {
    folder: "models/kit/src",
    parent: &["crate"],
    groups: &["util", "model", "running", "engines", "entry"],
    layers: &[
        &["quiet"],
        &[
            "basics",
            "cache",
            "encoding_properties",
            "hash",
            "numbers",
            "panics",
            "per_thread",
            "planted",
            "usage",
        ],
        &["ghost_state", "network"],
        &["coverage", "fairness", "node", "spec", "symmetry", "world"],
        &["draw", "numbering", "report"],
        &["erased", "replay"],
        &["engine", "gaps", "scope_summary"],
        &["actor", "assertion", "counterexample", "cross_checked", "history"],
        &["walk"],
        &["explore", "simulate"],
        &["crdt", "fuzz", "liveness"],
        &["check", "whole_spec"],
        &["registry", "trace"],
        &["cli", "state_machine"],
        &["prelude"],
    ],
    recursive: &["coverage", "fairness", "node", "spec", "symmetry", "world", "erased", "replay"],
    exceptions: &[],
};

impl Layout {
    fn layer_of(&self, module: &str) -> Option<usize> {
        self.layers.iter().position(|layer| layer.contains(&module))
    }

    fn assert_holds(&self) {
        let sources = source::read(root(), self.folder).expect("the folder can be read");
        assert!(sources.len() > self.layers.len(), "only {} files were found", sources.len());
        let found: Vec<_> = sources.iter().flat_map(|source| self.violations(source)).collect();
        assert!(found.is_empty(), "{}", found.join("\n"));
    }

    fn violations(&self, source: &Source) -> Vec<String> {
        let inside = source.path[self.folder.len() + 1..].trim_end_matches(".rs");
        let mut path: Vec<_> = inside.split('/').collect();
        if self.groups.contains(&path[0]) {
            path.remove(0);
        }
        if path == ["lib"] || path == ["mod"] || path.contains(&"tests") {
            return Vec::new();
        }
        let Some(own_layer) = self.layer_of(path[0]) else {
            return vec![format!("{}: move it into the folder of a layer", source.path)];
        };
        let source = source.without_tests();
        let mut found = Vec::new();
        for at in self.imports(&source, path.len()) {
            let name = source.text(at);
            if name == path[0] || self.exceptions.contains(&(&source.path, name)) {
                continue;
            }
            match self.layer_of(name) {
                None => found.push(complaint(&source, at, "import from the module that defines the item")),
                Some(layer) if layer == own_layer && self.recursive.contains(&path[0]) => {}
                Some(layer) if layer >= own_layer => {
                    found.push(complaint(&source, at, "import only downwards"));
                }
                Some(_) => {}
            }
        }
        found
    }

    /// The positions of the names that `source` takes from the parent, which is `depth` modules above it.
    fn imports(&self, source: &Source, depth: usize) -> Vec<usize> {
        let absolute: Vec<_> = self.parent.iter().flat_map(|name| [*name, "::"]).collect();
        let relative = ["super", "::"].repeat(depth);
        let mut names = Vec::new();
        for at in 0..source.tokens.len() {
            for prefix in [&absolute, &relative] {
                if source.spells(at, prefix) {
                    names.extend(first_names(source, at + prefix.len()));
                }
            }
        }
        names
    }
}

/// The position of the name at `start`, or those of the first name of each path in the braces there.
fn first_names(source: &Source, start: usize) -> Vec<usize> {
    if source.text(start) != "{" {
        return vec![start];
    }
    let end = source.closing(start);
    let mut names = Vec::new();
    let mut at = start + 1;
    while at < end {
        if matches!(source.text(at - 1), "{" | ",") {
            names.push(at);
        }
        // This skips inner braces.
        at = source.closing(at) + 1;
    }
    names
}

#[test]
fn the_driver_imports_only_downwards() {
    DRIVER.assert_holds();
}

#[test]
fn the_kit_imports_only_downwards() {
    KIT.assert_holds();
}

#[test]
fn each_kind_of_wrong_import_is_found() {
    let count = |path, text| DRIVER.violations(&Source::new(path, text)).len();
    let file = "src/driver/network/peer.rs";
    assert_eq!(count(file, "use crate::driver::runtime::lock; use super::peers::Peers;"), 0);
    assert_eq!(count(file, "use crate::driver::event_loop::LoopHandle;"), 1);
    assert_eq!(count(file, "fn f(_: super::super::store::StoreError) {}"), 1);
    assert_eq!(count(file, "use crate::driver::{runtime::{lock, random}, Limits, self};"), 2);
    assert_eq!(count("src/driver/loose.rs", ""), 1);
}
