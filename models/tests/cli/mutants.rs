//! Mutation testing of a toy workspace: its mutants are planted, built and run.

use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use quorate_check::cli::{HOLDS, Registry, UNDECIDED, VIOLATED};
use quorate_check::simulate::{ExplainedFailure, Options, SeedReport, Simulation};
use quorate_check::trace::Replayer;
use serde_json::{Value, json};

use super::{CommandOutput, Fate, registry, run};

/// The library of the toy workspace. `double` is its protocol.
const LIB: &str = "\
//! A toy.
#![no_std]
/// Twice `x`.
pub fn double(x: u32) -> u32 {
    if x == 7 {
        return 14;
    }
    let two = 2;
    two * x
}
";

/// The command line of the toy workspace. It answers `check` and `simulate` like the real one. Only seed 3 doubles 7.
const MAIN: &str = r##"
#[path = "../kit/src/util/planted.rs"]
mod planted;
fn main() {
    let args: Vec<String> = std::env::args().collect();
    let file = &args[args.iter().position(|arg| arg == "--json").unwrap() + 1];
    let even = toy::double(3) % 2 == 0;
    let small = toy::double(3) < 100;
    if args[1] == "simulate" {
        return simulate(&args, file, even, small);
    }
    let right = even && small;
    let violated = if even { "small" } else { "even" };
    let violation = if right { "null".to_owned() } else { format!(r#"{{"property":"{violated}","steps":["double"]}}"#) };
    let reached = planted::reached().map_or("null".to_owned(), |reached| reached.to_string());
    std::fs::write(file, format!(
        r#"{{"checks":[{{"name":"good","explorer":"dfs","complete":{right},"unique":3,"seconds":0.25,
        "properties":[{{"name":"even","kind":"always","holds":{even}}},{{"name":"small","kind":"always","holds":{small}}}],
        "violation":{violation}}}],"reached":{reached}}}"#)).unwrap();
    std::process::exit(if right { 0 } else { 1 });
}

fn simulate(args: &[String], file: &str, even: bool, small: bool) {
    let seeds = args.iter().find_map(|arg| arg.strip_prefix("--seeds=0..")).unwrap();
    let seeds: u64 = seeds.parse().unwrap();
    let seed = if !even || !small { Some(0) } else { (seeds > 3 && toy::double(7) != 14).then_some(3) };
    let violated = if !small { "small" } else { "even" };
    let reached = planted::reached().map_or("null".to_owned(), |reached| reached.to_string());
    let failure = seed.map_or(String::new(), |seed| format!(r#"{{"seed":{seed},"property":"{violated}","event":9,"healing":false"#));
    let (violation, explained) = match seed {
        Some(_) if args.iter().any(|arg| arg == "--no-traces") => (format!("{failure}}}"), String::new()),
        Some(_) => (format!("{failure}}}"), format!(r#"{failure},"steps":["double","double"]}}"#)),
        None => (String::new(), String::new()),
    };
    std::fs::write(file, format!(
        r#"{{"simulations":[{{"protocol":"fake","seeds":{seeds},"complete":{},"seconds":0.5,
        "violations":[{violation}],"explained":[{explained}]}}],"reached":{reached}}}"#, seed.is_none())).unwrap();
    std::process::exit(if seed.is_none() { 0 } else { 1 });
}
"##;

/// Marks the protocol as simulated. It is never run in this process: the toy's binary simulates.
struct ExternalSimulation;

impl Simulation for ExternalSimulation {
    fn run(&self, _: u64, _: &Options, _: &AtomicBool) -> Option<SeedReport> {
        None
    }

    fn explain(&self, _: u64, _: &Options) -> Option<ExplainedFailure> {
        None
    }

    fn replayer(&self, _: Value) -> Result<Box<dyn Replayer>, serde_json::Error> {
        serde_json::from_str("nothing").map(|()| unreachable!("`nothing` is not JSON"))
    }
}

/// A workspace with the layout of this repository, and a registry for it.
struct Toy {
    folder: tempfile::TempDir,
    registry: Registry,
}

impl Toy {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut registry = registry(&[("good", Fate::Holds)]);
        registry.mutants.root = Some(folder.path().to_path_buf());
        registry.mutants.package = "toy-models".to_owned();
        registry.mutants.marker_crate = "toy".to_owned();
        registry.mutants.by_features = false;
        let toy = Self { folder, registry };
        let manifest = "[package]\nname = \"toy\"\nedition = \"2024\"\n[workspace]\nmembers = [\"models\"]\n";
        toy.write("Cargo.toml", manifest);
        toy.write("src/lib.rs", LIB);
        let models =
            "[package]\nname = \"toy-models\"\nedition = \"2024\"\n[dependencies]\ntoy.path = \"..\"\n";
        toy.write("models/Cargo.toml", models);
        toy.write("models/src/main.rs", MAIN);
        toy.write("models/kit/src/util/planted.rs", "pub fn reached() -> Option<bool> { None }\n");
        fs::create_dir_all(toy.folder.path().join("models/mutants/fake")).expect("created");
        toy
    }

    /// A toy whose protocol has a simulation.
    fn simulated() -> Self {
        let mut toy = Self::new();
        toy.registry.protocols[0].simulation = Some(Box::new(ExternalSimulation));
        toy
    }

    fn write(&self, file: &str, text: &str) {
        let file = self.folder.path().join(file);
        fs::create_dir_all(file.parent().unwrap_or(Path::new(""))).expect("created");
        fs::write(file, text).expect("written");
    }

    /// Writes a mutant that replaces `find`. `more` is further lines for its header.
    fn mutant(&self, name: &str, more: &str, find: &str, replace: &str) {
        let text = format!(
            "name = \"{name}\"\nsource = \"Folklore\"\nwhy = \"It differs.\"\nexpect = [\"even\"]\n{more}\n\
             [[edit]]\nfile = \"src/lib.rs\"\nfind = '''{find}'''\nreplace = '''{replace}'''\n"
        );
        self.write(&format!("models/mutants/fake/{name}.toml"), &text);
    }

    fn run(&self, args: &[&str]) -> CommandOutput {
        run(&self.registry, &[&["mutants"], args].concat())
    }

    /// Runs the mutants, expects `status`, and returns the grades by name.
    fn grades(&self, status: u8, args: &[&str]) -> (Value, CommandOutput) {
        let said = self.run(&[args, &["--json", "-"]].concat());
        assert_eq!(said.status, status, "{}", said.err);
        let document: Value = serde_json::from_str(&said.out).expect("JSON");
        let mutants = document["mutants"].as_array().expect("a list");
        let by_name = mutants
            .iter()
            .map(|mutant| (mutant["name"].as_str().expect("a name").to_owned(), mutant.clone()));
        (Value::Object(by_name.collect()), said)
    }
}

#[test]
fn mutants_are_built_with_the_profile_for_checks() {
    let toy = Toy::new();
    // Only a build without debug assertions has this bug.
    toy.mutant("fast", "", "two = 2;", "two = if cfg!(debug_assertions) { 2 } else { 3 }; @reached;");
    assert_eq!(toy.grades(VIOLATED, &[]).0["fast"]["outcome"], "survived");

    let manifest = fs::read_to_string(toy.folder.path().join("Cargo.toml")).expect("written");
    toy.write("Cargo.toml", &format!("{manifest}[profile.checks]\ninherits = \"release\"\n"));
    assert_eq!(toy.grades(HOLDS, &[]).0["fast"]["outcome"], "killed");
}

#[test]
fn every_outcome_of_a_mutant_is_distinguished() {
    let toy = Toy::new();
    toy.mutant("killed", "world = [\"good\"]", "two = 2;", "two = 3; @reached;");
    toy.mutant("other-violated", "", "two * x", "@reached; two * x * 100");
    toy.mutant("survived", "", "let two", "@reached; let two");
    toy.mutant("unmarked", "", "let two", "let  two");
    toy.mutant("not-reached", "", "return 14;", "@reached; return 15;");
    toy.mutant("unbuildable", "", "let two = 2;", "let two = \"2\";");
    toy.mutant("stale", "", "let three", "let two");
    toy.mutant("no-world", "world = [\"bad\"]", "let two", "@reached; let two");
    toy.mutant("same", "expected_outcome = \"equivalent\"\nargument = \"Spaces.\"", "let two", "let  two");
    toy.mutant("not-same", "expected_outcome = \"equivalent\"\nargument = \"?\"", "two = 2", "two = 1");
    let inapplicable = "name = \"elsewhere\"\nsource = \"Folklore\"\nwhy = \"No.\"\n\
        expected_outcome = \"inapplicable\"\nargument = \"There is no disk.\"\n";
    toy.write("models/mutants/fake/elsewhere.toml", inapplicable);
    // The toy does not catch panics, so it ends without results. The violated property is still known.
    toy.mutant("panics", "", "let two", "@reached; panic!(); #[allow(unreachable_code)] let two");
    let file = toy.folder.path().join("models/mutants/fake/panics.toml");
    let text = fs::read_to_string(&file).expect("written").replace("[\"even\"]", "[\"never panics\"]");
    fs::write(&file, text).expect("written");

    let (grades, said) = toy.grades(VIOLATED, &[]);
    for (name, outcome, reached) in [
        ("killed", "killed", json!(true)),
        ("other-violated", "survived", json!(true)),
        ("survived", "survived", json!(true)),
        ("unmarked", "survived", Value::Null),
        ("not-reached", "not_reached", json!(false)),
        ("unbuildable", "build_failed", Value::Null),
        ("stale", "stale", Value::Null),
        ("no-world", "stale", Value::Null),
        ("same", "equivalent", Value::Null),
        ("not-same", "killed", Value::Null),
        ("elsewhere", "inapplicable", Value::Null),
        ("panics", "survived", Value::Null),
    ] {
        assert_eq!(grades[name]["outcome"], outcome, "{name}: {}", said.err);
        assert_eq!(grades[name]["reached"], reached, "{name}");
    }
    let expected = json!({
        "protocol": "fake", "name": "killed", "source": "Folklore", "why": "It differs.", "expect": ["even"],
        "simulator_expect": [], "outcome": "killed", "passed": true, "found_by": ["dfs"], "reached": true,
        "argument": null, "detail": null, "simulator": null,
        "property": "even", "world": "good", "explorer": "dfs", "seconds": 0.25, "steps": 1,
        "search": {
            "verdict": "found", "explorer": "dfs", "property": "even", "world": "good", "states": 3, "seed": null,
            "seeds": null, "event": null, "seconds": 0.25, "steps": 1, "reached": true, "argument": null,
            "binding": true, "detail": null,
        },
    });
    assert_eq!(grades["killed"], expected);
    assert_eq!(grades["other-violated"]["detail"], "the search: violated: small, expected: even");
    assert_eq!(grades["not-same"]["passed"], false);
    assert!(grades["panics"]["detail"].as_str().is_some_and(|detail| detail.contains("without results")));
    assert!(
        grades["unbuildable"]["detail"].as_str().is_some_and(|detail| detail.contains("cannot multiply"))
    );
    assert!(said.err.contains("12 mutants: 2 killed, 4 survived, 1 not reached"), "{}", said.err);

    let (only, _) = toy.grades(HOLDS, &["fake", "--only", "killed", "--only", "same", "--only", "elsewhere"]);
    assert_eq!(only.as_object().map(serde_json::Map::len), Some(3));
    let listed = run(&toy.registry, &["list"]).out;
    assert!(listed.contains("none: equivalent") && listed.contains("12 mutants"), "{listed}");

    toy.mutant("killed", "expect_nothing = 1", "two = 2;", "two = 3;");
    let said = toy.run(&[]);
    assert_eq!(said.status, UNDECIDED);
    assert!(said.err.contains("killed.toml") && said.err.contains("expect_nothing"), "{}", said.err);
}

#[test]
fn edits_inside_function_bodies_share_one_build() {
    let toy = Toy::new();
    let more = "fn zero() -> u32 { NONE + none() }\nconst NONE: u32 = 0;\nconst fn none() -> u32 { 0_u32 }\n";
    toy.write("src/lib.rs", &format!("{}{more}", LIB.replace("two * x", "two * x + zero()")));
    let same = "expected_outcome = \"equivalent\"\nargument = \"Even.\"";
    toy.mutant("a-constant", "", "u32 = 0", "u32 = 1");
    toy.mutant("b-const-fn", "", "0_u32", "1");
    toy.mutant("c-mistyped", "", "two = 2;", "two = 2; assert_eq!(two, \"2\");");
    toy.mutant("d-body", "", "two = 2;", "two = 3; @reached;");
    toy.mutant("e-same-body", same, "two = 2;", "two = 4; @reached;");
    // Either edit alone makes the result odd.
    let second = "[[edit]]\nfile = \"src/lib.rs\"\nfind = \"NONE +\"\nreplace = \"1 +\"";
    toy.mutant("f-two-bodies", &format!("{same}\n{second}"), "two = 2;", "two = 3;");

    let (grades, said) = toy.grades(VIOLATED, &[]);
    let outcomes: Vec<&Value> =
        grades.as_object().expect("grades").values().map(|grade| &grade["outcome"]).collect();
    assert_eq!(outcomes, ["killed", "killed", "build_failed", "killed", "equivalent", "equivalent"]);
    assert!(said.err.contains("built separately, at the end: 3 mutants"), "{}", said.err);
    assert!(said.err.contains("1/6 fake/d-body") && said.err.contains("4/6 fake/a-constant"), "{}", said.err);
}

/// In a shared build, the build script would run before any mutant is selected.
#[test]
fn a_function_that_a_build_script_calls_is_built_separately() {
    let toy = Toy::new();
    let manifest = fs::read_to_string(toy.folder.path().join("models/Cargo.toml")).expect("written");
    toy.write("models/Cargo.toml", &format!("{manifest}[build-dependencies]\ntoy.path = \"..\"\n"));
    toy.write("models/build.rs", r#"fn main() { println!("cargo::rustc-env=SIX={}", toy::double(3)); }"#);
    toy.write(
        "models/src/main.rs",
        &MAIN.replace("toy::double(3)", r#"env!("SIX").parse::<u32>().unwrap()"#),
    );
    toy.mutant("killed", "", "two = 2;", "two = 3;");
    let (_, said) = toy.grades(HOLDS, &[]);
    assert!(said.err.contains("built separately, at the end: 1 mutant"), "{}", said.err);
}

#[test]
fn a_mutant_that_the_search_misses_needs_a_valid_reason() {
    let toy = Toy::simulated();
    toy.mutant("both", "", "two = 2;", "two = 3; @reached;");
    // Only the simulator doubles a 7, the checks never do.
    toy.mutant("seed", "", "return 14;", "@reached; return 15;");
    toy.mutant("seed-argued", "search_misses = \"No seven.\"", "return 14;", "@reached; return 15;");
    toy.mutant("none-missed", "simulator_misses = \"?\"", "two = 2;", "two = 3; @reached;");
    toy.mutant("unreached", "", "return 14;", "if x == 8 { @reached; } return 14;");
    toy.mutant(
        "same",
        "expected_outcome = \"equivalent\"\nargument = \"Never.\"",
        "return 14;",
        "return 15;",
    );
    toy.mutant("other", "", "two * x", "@reached; two * x * 100");
    toy.mutant("other-named", "simulator_expect = [\"small\"]", "two * x", "@reached; two * x * 100");
    toy.mutant("panics", "simulator_expect = [\"never panics\"]", "return 14;", "{ @reached; } panic!();");

    let (grades, said) = toy.grades(VIOLATED, &["--explorers", "both"]);
    for (name, outcome, passed, found_by, detail) in [
        ("both", "killed", true, json!(["dfs", "simulator"]), Value::Null),
        ("seed", "killed", false, json!(["simulator"]), json!("the search does not reach the edited line")),
        ("seed-argued", "killed", true, json!(["simulator"]), Value::Null),
        ("none-missed", "killed", true, json!(["dfs", "simulator"]), Value::Null),
        (
            "unreached",
            "not_reached",
            false,
            json!([]),
            json!("the search does not reach the edited line; the simulator does not reach the edited line"),
        ),
        (
            "same",
            "killed",
            false,
            json!(["simulator"]),
            json!("claimed to violate nothing, but violated (simulator): even"),
        ),
        (
            "other-named",
            "killed",
            false,
            json!(["simulator"]),
            json!("the search: violated: small, expected: even"),
        ),
        ("panics", "killed", false, json!(["simulator"]), json!("the search does not reach the edited line")),
    ] {
        assert_eq!(grades[name]["outcome"], outcome, "{name}: {}", said.err);
        assert_eq!(grades[name]["passed"], passed, "{name}");
        assert_eq!(grades[name]["found_by"], found_by, "{name}");
        assert_eq!(grades[name]["detail"], detail, "{name}");
    }
    assert_eq!(grades["other"]["passed"], false);
    assert_eq!(grades["seed"]["simulator"]["seeds"], 4, "0 to 3");
    assert_eq!(grades["seed"]["simulator"]["steps"], 2, "the minimised trace");
    assert_eq!(grades["panics"]["simulator"]["property"], "never panics");
    assert!(said.err.contains("missed by the search: No seven."), "{}", said.err);
    assert!(
        said.err.contains("9 mutants: 7 killed, 1 survived, 1 not reached; 6 NOT AS CLAIMED"),
        "{}",
        said.err
    );
}

#[test]
fn each_explorer_can_be_run_alone() {
    let toy = Toy::simulated();
    toy.mutant("seed", "search_misses = \"No seven.\"", "return 14;", "@reached; return 15;");
    let (grades, _) = toy.grades(HOLDS, &["--explorers", "simulate"]);
    assert_eq!(grades["seed"]["found_by"], json!(["simulator"]));
    assert_eq!(grades["seed"]["search"], Value::Null);
    assert_eq!(grades["seed"]["steps"], 2);
    let (grades, _) = toy.grades(HOLDS, &["--explorers", "simulate", "--no-traces"]);
    assert_eq!((&grades["seed"]["outcome"], &grades["seed"]["steps"]), (&json!("killed"), &Value::Null));
    let (grades, said) = toy.grades(HOLDS, &["--explorers", "exhaustive"]);
    assert_eq!(grades["seed"]["outcome"], "missed", "{}", said.err);
    // Seeds 0 to 2 do not find it.
    let (grades, _) = toy.grades(VIOLATED, &["--seeds", "0..3"]);
    assert_eq!(grades["seed"]["outcome"], "not_reached");

    let toy = Toy::new();
    toy.mutant("killed", "", "two = 2;", "two = 3; @reached;");
    let said = toy.run(&["--explorers", "simulate"]);
    assert!(said.status == UNDECIDED && said.err.contains("`fake` has no simulation"), "{}", said.err);
    let said = toy.run(&["--explorers", "both"]);
    assert!(said.status == HOLDS && said.out.contains("its mutants have one explorer"), "{}", said.err);
}

#[test]
fn by_default_the_simulator_runs_only_where_it_is_needed() {
    let mut toy = Toy::simulated();
    toy.mutant("odd", "", "two = 2;", "two = 3; @reached;");
    toy.mutant("seed", "search_misses = \"No seven.\"", "return 14;", "@reached; return 15;");
    let (grades, _) = toy.grades(HOLDS, &[]);
    assert_eq!(grades["odd"]["found_by"], json!(["dfs"]));
    assert_eq!(grades["odd"]["simulator"], Value::Null);
    assert_eq!(grades["seed"]["found_by"], json!(["simulator"]));

    // Without worlds, only the simulator can kill a mutant.
    toy.registry.protocols[0].checks.clear();
    let (grades, _) = toy.grades(HOLDS, &[]);
    assert_eq!(grades["odd"]["found_by"], json!(["simulator"]));
}

/// The package is built with the features of the selected protocol only.
#[test]
fn only_the_features_of_the_selected_mutants_are_built() {
    let mut toy = Toy::new();
    toy.registry.mutants.by_features = true;
    toy.mutant("killed", "", "two = 2;", "two = 3; @reached;");
    let said = toy.run(&[]);
    assert!(said.err.contains("does not contain this feature: fake"), "{}", said.err);

    let file = toy.folder.path().join("models/Cargo.toml");
    let manifest = fs::read_to_string(&file).expect("written");
    toy.write(
        "models/Cargo.toml",
        &format!("{manifest}[features]\ndefault = [\"other\"]\nfake = []\nother = []\n"),
    );
    let main = format!(
        "#[cfg(any(feature = \"other\", not(feature = \"fake\")))]\ncompile_error!(\"built whole\");\n{MAIN}"
    );
    toy.write("models/src/main.rs", &main);
    toy.grades(HOLDS, &[]);
}

#[test]
fn unchanged_sources_must_pass_the_simulator_too() {
    let toy = Toy::simulated();
    toy.write("src/lib.rs", &LIB.replace("return 14", "return 15"));
    toy.mutant("killed", "", "two = 2;", "two = 3; @reached;");
    let said = toy.run(&["--explorers", "both"]);
    assert_eq!(said.status, VIOLATED);
    assert!(said.err.contains("`simulate fake --seeds 0..1500 --events 1000`"), "{}", said.err);
    toy.grades(HOLDS, &["--explorers", "both", "--seeds", "0..3"]);

    // By default, the unchanged sources are simulated only if a mutant is.
    toy.grades(HOLDS, &[]);
    toy.mutant("seed", "search_misses = \"No seven.\"", "return 15;", "@reached; return 17;");
    let said = toy.run(&[]);
    assert_eq!(said.status, VIOLATED);
    assert!(said.err.contains("`simulate fake --seeds 0..1500 --events 1000`"), "{}", said.err);
}

#[test]
fn the_json_and_the_page_report_settings_and_results() {
    let toy = Toy::simulated();
    toy.mutant("both", "", "two = 2;", "two = 3; @reached;");
    toy.mutant("seed", "search_misses = \"No | seven.\"", "return 14;", "@reached; return 15;");
    let page = toy.folder.path().join("page.md");
    let said = toy.run(&["--explorers", "both", "--json", "-", "--markdown", page.to_str().expect("text")]);
    let mut document: Value = serde_json::from_str(&said.out).expect("JSON");
    document["mutants"] = json!(document["mutants"].as_array().map(Vec::len));
    let expected = json!({
        "version": 1, "bounds": "quick", "explorers": "both", "seeds": [0, 1500], "events": 1000, "passed": true,
        "outcomes": {"killed": 2}, "found_by": {"dfs": 1, "simulator": 2, "two": 1}, "mutants": 2,
    });
    assert_eq!(document, expected, "{}", said.err);
    let page = fs::read_to_string(page).expect("written");
    let row = "| fake/both | Folklore | even | dfs, simulator | good | 3 | 0.25 s | 1 | 1 | 0.50 s | 2 |";
    assert!(page.contains(row), "{page}");
    assert!(page.contains("2 mutants: 2 killed; 1 found by two explorers."), "{page}");
    assert!(page.contains("- `fake/seed`: The search misses it. No | seven."), "{page}");
}

#[test]
fn unchanged_sources_must_pass_before_mutants_count() {
    let toy = Toy::new();
    toy.mutant("killed", "", "two = 3;", "two = 5; @reached;");
    toy.write("src/lib.rs", &LIB.replace("two = 2", "two = 3"));
    let said = toy.run(&[]);
    assert_eq!(said.status, VIOLATED);
    assert!(said.err.contains("the unmodified sources do not pass"), "{}", said.err);
    toy.grades(HOLDS, &["--no-baseline"]);
}

#[test]
fn grading_none_is_a_failure() {
    let toy = Toy::new();
    let said = toy.run(&[]);
    assert_eq!(said.status, VIOLATED);
    assert!(said.err.contains("no mutant was graded"), "{}", said.err);
    let said = toy.run(&["--only", "ghost"]);
    assert_eq!(said.status, UNDECIDED);
    assert!(said.err.contains("no mutant `ghost`"), "{}", said.err);
}

#[test]
fn invalid_mutant_files_are_refused() {
    let toy = Toy::new();
    toy.write("models/mutants/rafd/x.toml", "");
    let said = toy.run(&[]);
    assert!(said.status == UNDECIDED && said.err.contains("rafd belongs to no protocol"), "{}", said.err);

    for (text, words) in [
        ("expect = []", "neither `expect` nor"),
        ("expect = [\"even\"]", "no [[edit]]"),
        ("expected_outcome = \"equivalent\"", "needs an `argument`"),
        ("expected_outcome = \"inapplicable\"\nargument = ' '", "needs an `argument`"),
        ("expected_outcome = \"lost\"", "lost"),
        ("expect = [\"even\"]\nsimulator_misses = ' '", "needs a reason"),
        ("expect = [\"even\"]\nsearch_misses = 'a'\nsimulator_misses = 'b'", "then it is equivalent"),
        ("expected_outcome = \"equivalent\"\nargument = 'a'\nsimulator_misses = 'b'", "must not set"),
    ] {
        let toy = Toy::new();
        let top = "name = \"m\"\nsource = \"Folklore\"\nwhy = \"It differs.\"\n";
        toy.write("models/mutants/fake/m.toml", &format!("{top}{text}\n"));
        let said = toy.run(&[]);
        assert!(said.status == UNDECIDED && said.err.contains(words), "{text}: {}", said.err);
    }
    let toy = Toy::new();
    toy.write(
        "models/mutants/fake/other.toml",
        "name = \"m\"\nsource = \"\"\nwhy = \"\"\nexpect = [\"even\"]\n",
    );
    assert!(toy.run(&[]).err.contains("name the file m.toml"));
}
