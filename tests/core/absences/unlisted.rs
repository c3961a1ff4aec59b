//! Finds test files that cargo never compiles, so that their tests never run.
//!
//! Several packages list their tests by hand, and a file in a folder needs a `mod` line. The rule starts at the targets
//! of all manifests, and follows `mod`, `#[path]` and `include!` as the compiler does. It ignores `#[cfg]`.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::source::Source;

/// A target must reach each Rust file below a folder with one of these names.
const TEST_FOLDERS: &[&str] = &["tests", "benches", "fuzz_targets"];
/// Folders that tools write. Hidden folders are skipped too.
const SKIPPED_FOLDERS: &[&str] = &["target", "node_modules"];

/// The test files below `root` that no target reaches. The paths are sorted, and relative to `root`.
fn unlisted(root: &Path) -> Vec<String> {
    let root = canonical(root);
    let files = files_below(&root);
    let mut reached = Reached::default();
    for target in targets(&files) {
        reached.file(&target, None);
    }
    let reached: BTreeSet<_> = reached.0.into_iter().map(|(file, _)| file).collect();

    let mut found = Vec::new();
    for file in &files {
        let relative = file.strip_prefix(&root).expect("the file is below the root");
        let is_rust = file.extension().is_some_and(|extension| extension == "rs");
        let is_test = relative.iter().any(|part| TEST_FOLDERS.iter().any(|folder| part == *folder));
        if is_rust && is_test && !reached.contains(&canonical(file)) {
            found.push(relative.to_string_lossy().replace('\\', "/"));
        }
    }
    found.sort();
    found
}

fn canonical(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).expect("the folder can be read") {
        let entry = entry.expect("the folder can be read");
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') {
            continue;
        }
        if !entry.file_type().expect("the entry has a type").is_dir() {
            files.push(entry.path());
        } else if !SKIPPED_FOLDERS.contains(&name.as_str()) {
            files.extend(files_below(&entry.path()));
        }
    }
    files
}

/// The root file of each target of the manifests among `files`.
fn targets(files: &[PathBuf]) -> Vec<PathBuf> {
    let mut described = BTreeSet::new();
    let mut targets = Vec::new();
    for manifest in files.iter().filter(|file| file.ends_with("Cargo.toml")) {
        // One call describes all members of a workspace.
        if described.contains(manifest) {
            continue;
        }
        let mut command = Command::new(option_env!("CARGO").unwrap_or("cargo"));
        command.args(["metadata", "--no-deps", "--offline", "--format-version", "1", "--manifest-path"]);
        let output = command.arg(manifest).output().expect("cargo runs");
        assert!(output.status.success(), "{command:?} fails: {}", String::from_utf8_lossy(&output.stderr));
        let metadata = String::from_utf8_lossy(&output.stdout);
        described.extend(paths_in(&metadata, "manifest_path").iter().map(|path| canonical(path)));
        targets.extend(paths_in(&metadata, "src_path"));
    }
    targets
}

/// The values of `key` in compact JSON. Of the escapes, only `\\` and `\"` are decoded: paths have no others.
fn paths_in(json: &str, key: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for rest in json.split(&format!("\"{key}\":\"")).skip(1) {
        let mut path = String::new();
        let mut chars = rest.chars();
        while let Some(c) = chars.next().filter(|c| *c != '"') {
            path.extend(if c == '\\' { chars.next() } else { Some(c) });
        }
        paths.push(path.into());
    }
    paths
}

/// The folders in which the compiler searches for the modules that a file, or an inline module, declares.
struct Folders {
    /// The base of a `#[path]`.
    with_path: PathBuf,
    /// The folder of a plain `mod name;`. In `raft.rs`, it is `raft/`, unless that file is a root or has a `#[path]`.
    plain: PathBuf,
}

/// The files that the compiler reads, each with the folder of its plain modules. One file can be read in several roles.
#[derive(Default)]
struct Reached(BTreeSet<(PathBuf, PathBuf)>);

impl Reached {
    /// Adds `file` and all that it reaches. Its plain modules are in `subfolder`, or else beside it.
    fn file(&mut self, file: &Path, subfolder: Option<&str>) {
        // Callers try both `name.rs` and `name/mod.rs`. The compiler reports a module that has no file.
        if !file.is_file() {
            return;
        }
        let folder = canonical(file.parent().expect("a file is in a folder"));
        let folders = Folders { plain: folder.join(subfolder.unwrap_or("")), with_path: folder.clone() };
        if self.0.insert((canonical(file), folders.plain.clone())) {
            let text = fs::read_to_string(file).expect("the file can be read");
            let source = Source::new(&file.to_string_lossy(), &text);
            self.modules(&source, 0..source.tokens.len(), &folders);
            self.includes(&source, &folder);
        }
    }

    fn includes(&mut self, source: &Source, folder: &Path) {
        for at in (0..source.tokens.len()).filter(|at| source.spells(*at, &["include", "!"])) {
            if let Some(path) = string_after(source, at + 2) {
                self.file(&folder.join(path), None);
            }
        }
    }

    /// Follows the modules that the `tokens` of `source` declare.
    fn modules(&mut self, source: &Source, tokens: Range<usize>, folders: &Folders) {
        // The value of a `#[path]` before the current item.
        let mut path = None;
        let mut at = tokens.start;
        while at < tokens.end {
            if source.spells(at, &["#", "[", "path", "="]) {
                path = string_after(source, at + 3).map(|path| folders.with_path.join(path));
            } else if source.text(at) == "mod" {
                at = self.module(source, at, path.take(), folders);
            }
            at += 1;
        }
    }

    /// Follows the module whose keyword `mod` is at `at`. Returns the position of its last token.
    fn module(&mut self, source: &Source, at: usize, path: Option<PathBuf>, folders: &Folders) -> usize {
        // A raw identifier, as in `mod r#async;`, has two more tokens.
        let at = if source.spells(at + 1, &["r", "#"]) { at + 2 } else { at };
        let name = source.text(at + 1);
        match (source.text(at + 2), path) {
            (";", Some(path)) => self.file(&path, None),
            (";", None) => {
                self.file(&folders.plain.join(format!("{name}.rs")), Some(name));
                self.file(&folders.plain.join(name).join("mod.rs"), None);
            }
            ("{", path) => {
                let folder = path.unwrap_or_else(|| folders.plain.join(name));
                let end = source.closing(at + 2);
                self.modules(source, at + 3..end, &Folders { with_path: folder.clone(), plain: folder });
                return end;
            }
            _ => {}
        }
        at + 1
    }
}

fn string_after(source: &Source, at: usize) -> Option<&str> {
    source.tokens.get(at)?.string_after.as_deref()
}

#[test]
fn a_target_reaches_every_test_file() {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    assert!(
        root.join("tests/core/absences/unlisted.rs").is_file(),
        "{} is not the repository",
        root.display()
    );
    let found = unlisted(root);
    assert!(
        found.is_empty(),
        "cargo never compiles these files. List each in its Cargo.toml, or declare it with `mod`:\n{}\n",
        found.join("\n")
    );
}

/// The library of the models has `test = false`, so a unit test in it would never run.
#[test]
fn the_models_have_no_unit_test() {
    let has_test = |file: &PathBuf| {
        fs::read_to_string(file).expect("the file can be read").lines().any(|line| line.trim() == "#[test]")
    };
    let mut files = crate::links::files(&crate::root().join("models/src"), "rs");
    files.retain(has_test);
    assert!(files.is_empty(), "move the tests of these files to models/tests: {files:?}");
}

/// A repository in which a target reaches every test file. Its layout resembles ours.
const FIXTURE: &[(&str, &str)] = &[
    ("Cargo.toml", "[workspace]\nmembers = ['models', 'tests']\nexclude = ['fuzz']"),
    ("tests/Cargo.toml", "test = [{ name = 'raft', path = 'raft/main.rs' }]\n[package]\nname = 'tests'"),
    (
        "tests/raft/main.rs",
        r#"mod votes; #[cfg(any())] pub(crate) mod r#async; mod peers;
        #[path = "../support/disk.rs"] #[allow(unused)] mod storage;
        #[path = "."] mod threads { mod flow; }
        mod inline { mod inner; #[path = "other.rs"] mod renamed; include!("guide.rs"); }
        // mod commented;
        const TEXT: [&str; 2] = ["mod quoted;", include_str!("quoted.rs")];"#,
    ),
    ("tests/raft/votes.rs", "mod split; #[path = \"beside.rs\"] mod beside;"),
    ("tests/raft/votes/split.rs", ""),
    ("tests/raft/beside.rs", ""),
    ("tests/raft/async.rs", ""),
    ("tests/raft/peers/mod.rs", "mod slow;"),
    ("tests/raft/peers/slow.rs", ""),
    ("tests/raft/flow.rs", ""),
    ("tests/raft/inline/inner.rs", ""),
    ("tests/raft/inline/other.rs", ""),
    ("tests/raft/guide.rs", ""),
    ("tests/support/disk.rs", "mod faults;"),
    ("tests/support/faults.rs", ""),
    ("tests/target/generated.rs", ""),
    ("models/Cargo.toml", "[package]\nname = 'models'\nautotests = false"),
    ("models/src/lib.rs", "mod tests { mod unit; }"),
    ("models/src/tests/unit.rs", ""),
    ("models/benches/discovered.rs", ""),
    ("fuzz/Cargo.toml", "bin = [{ name = 'a', path = 'fuzz_targets/a.rs' }]\n[package]\nname = 'fuzz'"),
    ("fuzz/fuzz_targets/a.rs", ""),
];

/// Files that no target of [`FIXTURE`] reaches, sorted.
const PLANTED: &[(&str, &str)] = &[
    ("fuzz/fuzz_targets/b.rs", ""),
    ("models/benches/folder/forgotten.rs", ""),
    ("models/src/tests/forgotten.rs", ""),
    ("models/tests/forgotten.rs", ""),
    ("tests/foo.rs", ""),
    ("tests/foo/child.rs", ""),
    ("tests/foo/main.rs", "mod child;"),
    ("tests/raft/commented.rs", ""),
    ("tests/raft/forgotten.rs", ""),
    ("tests/raft/inner.rs", ""),
    ("tests/raft/quoted.rs", ""),
    // These three have the name of a declared module, but the compiler reads another file.
    ("tests/raft/split.rs", ""),
    ("tests/raft/storage.rs", ""),
    ("tests/support/disk/faults.rs", ""),
];

#[test]
fn planted_unlisted_files_are_found() {
    let root = std::env::temp_dir().join(format!("quorate-unlisted-{}", std::process::id()));
    let write = |files: &[(&str, &str)]| {
        for (path, text) in files {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    };
    write(FIXTURE);
    let before = unlisted(&root);
    write(PLANTED);
    let after = unlisted(&root);
    fs::remove_dir_all(&root).unwrap();

    assert_eq!(before, [""; 0]);
    assert_eq!(after, PLANTED.iter().map(|(path, _)| *path).collect::<Vec<_>>());
}
