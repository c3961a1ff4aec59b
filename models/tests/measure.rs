//! `models/measure`, in a repository of a few lines, and with stubs in place of the compiler, the checks and the tools of LLVM.
#![cfg(unix)]

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

const MODULES: [&str; 9] = [
    "raft",
    "replicated",
    "on_raft",
    "commit",
    "commit_on_raft",
    "saga",
    "saga_on_raft",
    "crdt",
    "resilience",
];
const LINES: usize = 100;

/// Links to `measure/stub`. A script that a test has just written may be "busy" while another thread starts a process.
const STUBS: [&str; 5] =
    ["bin/cargo", "bin/rustc", "bin/llvm-profdata", "bin/llvm-cov", "target/measure/checks/quorate-models"];

struct Fixture(TempDir);

struct Outcome {
    status: Option<i32>,
    table: String,
    messages: String,
}

impl Fixture {
    /// All checks pass, and all lines run.
    fn new() -> Self {
        let fixture = Self(tempfile::Builder::new().prefix("with spaces").tempdir().unwrap());
        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for script in ["models/measure", "models/measure.awk", "fuzz/shared.sh"] {
            fixture.write(script, &fs::read_to_string(repository.join(script)).unwrap());
        }
        for stub in STUBS.map(|stub| fixture.path(stub)) {
            fs::create_dir_all(stub.parent().unwrap()).unwrap();
            symlink(repository.join("models/tests/measure/stub"), stub).unwrap();
        }
        fixture.on_check("true");
        fixture.set_lines_run(|_| LINES);
        fixture
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn write(&self, file: &str, text: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), text).unwrap();
    }

    /// Sets the commands that each check runs. They receive its arguments.
    fn on_check(&self, script: &str) {
        self.write("on_check", script);
    }

    /// Gives each module one file of [`LINES`] lines.
    fn set_lines_run(&self, lines_run: impl Fn(&str) -> usize) {
        self.write("counts.lcov", "");
        for module in MODULES {
            self.add_source(&format!("{module}.rs"), &"decide();\n".repeat(LINES), lines_run(module));
        }
    }

    /// Adds a file, of which only the first lines have run.
    fn add_source(&self, name: &str, text: &str, lines_run: usize) {
        let file = format!("src/core/{name}");
        self.write(&file, text);
        let mut counts = fs::read_to_string(self.path("counts.lcov")).unwrap();
        writeln!(counts, "SF:{}", self.path(&file).display()).unwrap();
        for line in 1..=text.lines().count() {
            writeln!(counts, "DA:{line},{}", usize::from(line <= lines_run)).unwrap();
        }
        self.write("counts.lcov", &(counts + "end_of_record\n"));
    }

    fn measure(&self) -> Outcome {
        self.measure_seeds("0..100")
    }

    fn measure_seeds(&self, seeds: &str) -> Outcome {
        let output = Command::new("bash")
            .arg(self.path("models/measure"))
            .env("PATH", format!("{}:{}", self.path("bin").display(), std::env::var("PATH").unwrap()))
            .envs([("LLVM_COV", "llvm-cov"), ("LLVM_PROFDATA", "llvm-profdata"), ("SEEDS", seeds)])
            .output()
            .unwrap();
        Outcome {
            status: output.status.code(),
            table: String::from_utf8(output.stdout).unwrap(),
            messages: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

impl Outcome {
    /// The status must be 1, and the table must end with exactly these failures.
    #[track_caller]
    fn assert_fails(&self, expected: &[&str]) {
        let failures: Vec<_> = self.table.lines().filter_map(|line| line.strip_prefix("FAILED: ")).collect();
        assert_eq!((self.status, &*failures), (Some(1), expected), "{}{}", self.table, self.messages);
    }
}

#[test]
fn each_module_and_the_total_have_a_minimum() {
    let fixture = Fixture::new();
    fixture.set_lines_run(|module| if module == "saga" { 80 } else { 92 });
    assert_eq!(fixture.measure().status, Some(0));
    fixture.set_lines_run(|module| if module == "saga" { 79 } else { 92 });
    fixture.measure().assert_fails(&["saga is below 80 %"]);
    fixture.set_lines_run(|_| 89);
    fixture.measure().assert_fails(&["together is below 90 %"]);
}

#[test]
fn the_minimum_includes_the_lines_of_the_simulator() {
    let fixture = Fixture::new();
    fs::rename(fixture.path("counts.lcov"), fixture.path("later.lcov")).unwrap();
    fixture.set_lines_run(|_| 30);
    fixture.on_check(r#"case "$*" in simulate*tcc) mv later.lcov counts.lcov ;; esac"#);
    let outcome = fixture.measure();
    let total = outcome.table.lines().find(|line| line.starts_with("together")).unwrap();
    assert!(total.split_whitespace().eq(["together", "900", "30.0", "%", "100.0", "%"]), "{total}");
    assert_eq!(outcome.status, Some(0));
}

#[test]
fn only_encodings_and_texts_are_omitted() {
    let fixture = Fixture::new();
    fixture.add_source("raft/serial.rs", "encode();\n", 0);
    fixture.add_source(
        "raft/api.rs",
        "impl Display for A {\n    print();\n}\nimpl Error for A {}\ndecide();\n",
        0,
    );
    let table = fixture.measure().table;
    assert!(table.ends_with("never ran:\n     2  raft/api.rs\n"), "{table}");
}

#[test]
fn an_unreadable_source_fails() {
    let fixture = Fixture::new();
    fs::remove_file(fixture.path("src/core/crdt.rs")).unwrap();
    fixture.measure().assert_fails(&["src/core/crdt.rs cannot be read"]);
}

#[test]
fn the_table_names_each_failed_or_killed_check() {
    let fixture = Fixture::new();
    fixture.on_check(r#"case "$*" in check*tcc) kill -KILL $$ ;; simulate*saga-generated) exit 2 ;; esac"#);
    fixture.measure().assert_fails(&[
        "check tcc, with status 137; see target/measure/check-tcc.log",
        "simulate saga-generated, with status 2; see target/measure/simulate-saga-generated.log",
    ]);
}

#[test]
fn a_violation_is_printed_whatever_follows_it() {
    let fixture = Fixture::new();
    fixture.on_check(r#"case "$*" in simulate*tcc) echo 'to reproduce it: seed 7'; seq 100; exit 1 ;; esac"#);
    let messages = fixture.measure().messages;
    assert!(messages.contains("to reproduce it: seed 7"), "{messages}");
}

#[test]
fn invalid_seeds_are_refused_before_the_build() {
    let fixture = Fixture::new();
    for seeds in ["0-20", "20..20", "20..3"] {
        let outcome = fixture.measure_seeds(seeds);
        assert_eq!(outcome.status, Some(2), "{seeds}");
        assert!(outcome.messages.contains(&format!("SEEDS is '{seeds}'")), "{}", outcome.messages);
    }
    assert!(!fixture.path("built").exists());
}

#[test]
fn a_run_that_stops_early_leaves_no_older_results() {
    let fixture = Fixture::new();
    let results = ["target/measure/all.lcov", "target/measure/simulate-raft.log"];
    for file in results {
        fixture.write(file, "of an earlier run");
    }
    fs::remove_file(fixture.path("counts.lcov")).unwrap();
    let outcome = fixture.measure();
    assert_eq!((outcome.status, &*outcome.table), (Some(1), ""));
    assert_eq!(results.map(|file| fixture.path(file).exists()), [false; 2]);
}
