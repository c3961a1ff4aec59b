//! The generators produce every variant of every public request, command, answer and operation.
//!
//! The variants are read from the source of the core, so a new one fails this test until a generator produces it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use quorate_check::simulate::Options;
use quorate_models::generated::{protocols, recorded_inputs};

/// A public enum is an input if its name ends like one of these. So is any other enum that a generator records.
const INPUT_NAMES: [&str; 6] = ["Request", "Command", "Question", "Answer", "Operation", "Op"];
/// The test stops as soon as it has seen every variant, and fails after this many seeds.
const SEEDS_MAX: u64 = 10;

struct PublicEnum {
    /// As `type_name` prints it.
    path: String,
    variants: Vec<String>,
}

impl PublicEnum {
    fn missing_from(&self, recorded: &BTreeSet<String>) -> Vec<String> {
        let paths = self.variants.iter().map(|variant| format!("{}::{variant}", self.path));
        let (seen, missing): (Vec<_>, Vec<_>) = paths.partition(|path| recorded.contains(path));
        let is_input = !seen.is_empty() || INPUT_NAMES.iter().any(|name| self.path.ends_with(name));
        if is_input { missing } else { Vec::new() }
    }
}

/// A variant that holds `Uninhabited` only keeps the numbers of the later ones, and nobody can make it.
fn is_inhabited(variant: &syn::Variant) -> bool {
    let mut types = variant.fields.iter().map(|field| &field.ty);
    !types.any(|it| matches!(it, syn::Type::Path(it) if it.path.is_ident("Uninhabited")))
}

/// The public enums of a module of the core, such as `raft/membership`, and of the modules below it.
fn public_enums(module: &str) -> Vec<PublicEnum> {
    let folder = module.replace("commit_on_raft", "on_raft/commit").replace("saga_on_raft", "on_raft/saga");
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../src/core").join(folder);
    let file = if module.contains('/') { folder.with_extension("rs") } else { folder.join("mod.rs") };
    let source = fs::read_to_string(file).unwrap();
    let mut enums = Vec::new();
    for item in syn::parse_file(&source).unwrap().items {
        match item {
            syn::Item::Enum(item) if matches!(item.vis, syn::Visibility::Public(_)) => {
                let path = format!("quorate_core::{}::{}", module.replace('/', "::"), item.ident);
                let variants = item
                    .variants
                    .iter()
                    .filter(|it| is_inhabited(it))
                    .map(|it| it.ident.to_string())
                    .collect();
                enums.push(PublicEnum { path, variants });
            }
            syn::Item::Mod(child) if child.content.is_none() => {
                enums.extend(public_enums(&format!("{module}/{}", child.ident)));
            }
            _ => {}
        }
    }
    enums
}

fn assert_generates_every_input(name: &str, modules: &[&str]) {
    let enums: Vec<_> = modules.iter().flat_map(|module| public_enums(module)).collect();
    let missing_from = |recorded: &_| enums.iter().flat_map(|item| item.missing_from(recorded)).collect();
    let mut recorded = BTreeSet::new();
    let mut missing: Vec<String> = missing_from(&recorded);
    assert!(!missing.is_empty(), "{modules:?} have no input, so this test would show nothing");

    let protocol = protocols().into_iter().find(|protocol| protocol.name == name).unwrap();
    let simulation = protocol.simulation.unwrap();
    for seed in 0..SEEDS_MAX {
        recorded.extend(recorded_inputs(|| {
            let report = simulation.run(seed, &Options::default(), &AtomicBool::new(false)).unwrap();
            assert!(report.failure.is_none(), "{:?}", report.failure);
        }));
        missing = missing_from(&recorded);
        if missing.is_empty() {
            return;
        }
    }
    panic!("in {SEEDS_MAX} seeds, `{name}` produces and records none of these: {missing:#?}");
}

#[test]
fn raft_and_the_service_get_every_input() {
    assert_generates_every_input("replicated-generated", &["raft", "replicated"]);
}

#[test]
fn atomic_commit_gets_every_input() {
    assert_generates_every_input("commit-generated", &["commit", "commit_on_raft", "on_raft"]);
}

#[test]
fn sagas_get_every_input() {
    assert_generates_every_input("saga-generated", &["saga", "saga_on_raft"]);
}

#[test]
fn crdts_get_every_input() {
    assert_generates_every_input("crdt-generated", &["crdt"]);
}

#[test]
fn breakers_and_policies_get_every_input() {
    assert_generates_every_input("resilience-generated", &["resilience"]);
}
