//! A copy of the workspace in which mutants are applied, built and run.
//!
//! The copy and its target directory are reused, and only changed files are written, so that each build is small.

use std::collections::BTreeSet;
use std::fmt::{Display, Formatter};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::super::MutantConfig;
use super::schemata::SELECTION;
use super::sources::{Change, Sources};
use super::spec::{Edit, TOKEN};

/// Code that we append to the copy of `MutantConfig::marker_file`. A mutant's `@reached;` sets this flag.
const MARK: &str = "\n/// Set once a planted line is executed.\n\
    pub static PLANTED: core::sync::atomic::AtomicBool = core::sync::atomic::AtomicBool::new(false);\n";
/// Mutants are built with this profile, if the workspace defines it.
const CHECKS_PROFILE: &str = "checks";
/// Folders that no build needs, at any depth.
const SKIPPED: [&str; 4] = ["target", "corpus", "artifacts", "node_modules"];
/// The exit status of a program whose main thread panicked.
const PANICKED: i32 = 101;
/// How often we poll whether the child process has exited.
const POLL: Duration = Duration::from_millis(20);

/// A copy of the workspace.
#[derive(Debug)]
pub(crate) struct WorkspaceCopy {
    config: MutantConfig,
    /// `target/mutants` of the real workspace.
    home: PathBuf,
    /// The copy of the sources.
    tree: PathBuf,
    /// The protocols that are checked.
    protocols: Vec<&'static str>,
    /// The lock file that keeps other runs from using the copy at the same time.
    lock: File,
}

impl Drop for WorkspaceCopy {
    fn drop(&mut self) {
        // Unlock explicitly. Closing the file is not enough if another thread is spawning a process right
        // now, because the child inherits the descriptor and keeps the lock until it calls `exec`.
        let _unlocked = self.lock.unlock();
    }
}

/// Why a run of the copy's binary left no results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RunError {
    /// The process panicked.
    Panicked(String),
    /// Anything else.
    Failed(String),
}

impl Display for RunError {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let (Self::Panicked(why) | Self::Failed(why)) = self;
        f.write_str(why)
    }
}

/// A build of the command line, and the mutant that is selected if the build is shared.
#[derive(Debug)]
pub(crate) struct Binary {
    pub(crate) path: PathBuf,
    pub(crate) mutant: Option<usize>,
}

/// Why a build failed.
#[derive(Debug)]
pub(crate) struct BuildError {
    /// The end of the compiler's output.
    pub(crate) output: String,
    /// The files and byte offsets of the errors.
    pub(crate) places: Vec<(PathBuf, usize)>,
}

impl WorkspaceCopy {
    /// Updates the copy of the workspace at `root`, without any edits. `protocols` are the ones to be checked.
    pub(crate) fn new(
        root: &Path,
        config: &MutantConfig,
        protocols: Vec<&'static str>,
    ) -> Result<Self, String> {
        let home = root.join("target").join("mutants");
        let tree = home.join("tree");
        let failed = |error: std::io::Error| format!("the copy in {} failed: {error}", tree.display());
        fs::create_dir_all(&tree).map_err(failed)?;
        let lock = File::create(home.join("lock")).map_err(failed)?;
        lock.try_lock().map_err(|_| format!("another run is planting mutants in {}", home.display()))?;
        let copy = Self { config: config.clone(), home, tree: tree.clone(), protocols, lock };
        copy.sync(root, Path::new("")).map_err(failed)?;
        Ok(copy)
    }

    /// Recursively makes the directory `below` in the copy match the one in `root`, apart from the code that
    /// `with_marker` adds. Hidden files and build output are left out.
    fn sync(&self, root: &Path, below: &Path) -> std::io::Result<()> {
        let mut kept = BTreeSet::new();
        fs::create_dir_all(self.tree.join(below))?;
        for entry in fs::read_dir(root.join(below))? {
            let entry = entry?;
            let (name, kind) = (entry.file_name(), entry.file_type()?);
            let text = name.to_string_lossy();
            let hidden = text.starts_with('.') && text != ".cargo";
            let path = below.join(&name);
            if kind.is_dir() && !hidden && !SKIPPED.contains(&&*text) && !is_cache(&entry.path()) {
                self.sync(root, &path)?;
            } else if kind.is_file() && !hidden {
                let bytes = self.with_marker(&path, fs::read(entry.path())?);
                write_if_changed(&self.tree.join(&path), &bytes)?;
            } else {
                continue;
            }
            kept.insert(name);
        }
        for entry in fs::read_dir(self.tree.join(below))? {
            let entry = entry?;
            if !kept.contains(&entry.file_name()) {
                if entry.file_type()?.is_dir() {
                    fs::remove_dir_all(entry.path())?;
                } else {
                    fs::remove_file(entry.path())?;
                }
            }
        }
        Ok(())
    }

    /// The content that the file at `path` gets in the copy. Two files differ from the original: the one that
    /// gets the `PLANTED` flag, and the one whose `reached` function reads it.
    fn with_marker(&self, path: &Path, mut bytes: Vec<u8>) -> Vec<u8> {
        if path == self.config.marker_file {
            bytes.extend_from_slice(MARK.as_bytes());
        } else if path == self.config.reached_file {
            return format!(
                "//! Whether the planted line was reached.\n\
                 /// Whether the planted line was executed by this process.\n\
                 #[must_use]\n\
                 pub fn reached() -> Option<bool> {{\n    \
                 Some({}::PLANTED.load(core::sync::atomic::Ordering::Relaxed))\n}}\n",
                self.config.marker_crate,
            )
            .into_bytes();
        }
        bytes
    }

    /// The files of the copy.
    pub(crate) fn sources(&self) -> Sources<'_> {
        Sources { root: &self.tree, appendix: MARK }
    }

    /// Computes the file contents after `edits`, without writing them. Fails if an edit no longer matches the
    /// sources.
    pub(crate) fn changes(&self, edits: &[Edit]) -> Result<Vec<Change>, String> {
        let mut changes = Vec::new();
        for edit in edits {
            self.sources().edit(&mut changes, &edit.file, &edit.find, &self.replacement(edit))?;
        }
        Ok(changes)
    }

    /// The replacement text of `edit`, with `@reached;` expanded into a statement that sets the `PLANTED`
    /// flag.
    fn replacement(&self, edit: &Edit) -> String {
        let is_marked = self.config.marker_file.parent().is_some_and(|folder| edit.file.starts_with(folder));
        let path = if is_marked { "crate" } else { &self.config.marker_crate };
        let statement = format!("{path}::PLANTED.store(true, core::sync::atomic::Ordering::Relaxed);");
        edit.replace.replace(TOKEN, &statement)
    }

    /// Builds the copy for all protocols of the run, or `only` for one. Returns the path of the command line's binary.
    pub(crate) fn build(&self, only: Option<&str>) -> Result<PathBuf, BuildError> {
        let log = self.home.join("build.log");
        let unplaced = |output| BuildError { output, places: Vec::new() };
        let failed = |error: &dyn Display| unplaced(format!("cargo could not be run: {error}"));
        let mut output = File::create(&log).map_err(|error| failed(&error))?;
        let mut flags = std::env::var("RUSTFLAGS").unwrap_or_default();
        // A mutant may cause warnings, such as an unused variable. Don't let `deny` lints turn those into a
        // failed build.
        flags.push_str(" --cap-lints=warn");
        let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
            .args(["build", "--message-format", "json"])
            .args(["--package", &self.config.package, "--bins", "--target-dir"])
            .arg(self.home.join("target"))
            .args(["--profile", self.profile()])
            .args(self.features(only))
            .current_dir(&self.tree)
            .env("RUSTFLAGS", flags.trim_start())
            .env_remove("CARGO_ENCODED_RUSTFLAGS")
            .env_remove(SELECTION)
            // Each mutant changes little, so incremental builds are fast.
            .env("CARGO_INCREMENTAL", "1")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(output.try_clone().map_err(|error| failed(&error))?)
            .spawn()
            .map_err(|error| failed(&error))?;
        let (mut binary, mut places) = (None, Vec::new());
        for line in cargo.stdout.take().into_iter().flat_map(|out| BufReader::new(out).lines()) {
            let line = line.map_err(|error| failed(&error))?;
            let message: serde_json::Value = serde_json::from_str(&line).unwrap_or_default();
            if let Some(executable) = message["executable"].as_str() {
                binary = Some(PathBuf::from(executable));
            }
            let diagnostic = &message["message"];
            if diagnostic["level"].as_str().is_some_and(|level| level.starts_with("error")) {
                let text = diagnostic["rendered"].as_str().unwrap_or_default();
                output.write_all(text.as_bytes()).map_err(|error| failed(&error))?;
                places.extend(error_places(diagnostic));
            }
        }
        if !cargo.wait().map_err(|error| failed(&error))?.success() {
            return Err(BuildError { output: last_lines(&log, 40), places });
        }
        binary.ok_or_else(|| unplaced(format!("package {} has no binary", self.config.package)))
    }

    /// The cargo profile to build with: `checks` if the workspace defines it, otherwise `dev`. We ignore an
    /// unreadable manifest, because cargo will report it.
    fn profile(&self) -> &'static str {
        let text = fs::read_to_string(self.tree.join("Cargo.toml")).unwrap_or_default();
        let manifest: toml::Table = toml::from_str(&text).unwrap_or_default();
        let checks = manifest.get("profile").and_then(|profiles| profiles.get(CHECKS_PROFILE));
        if checks.is_some() { CHECKS_PROFILE } else { "dev" }
    }

    /// The cargo options that select the features to build.
    fn features(&self, only: Option<&str>) -> Vec<String> {
        if !self.config.by_features {
            return Vec::new();
        }
        let features_of = self.config.features_of;
        let all =
            || self.protocols.iter().map(|protocol| features_of(protocol)).collect::<Vec<_>>().join(",");
        let features = only.map_or_else(all, features_of);
        vec!["--no-default-features".to_owned(), "--features".to_owned(), features]
    }

    /// Runs `binary` with `args`. Returns the JSON it wrote, or how it ended without results.
    pub(crate) fn run(
        &self,
        binary: &Binary,
        args: &[String],
        limit: Duration,
    ) -> Result<(ExitStatus, String), RunError> {
        let (log, json) = (self.home.join("check.log"), self.home.join("check.json"));
        let failed = |error: &dyn Display| RunError::Failed(format!("it could not be run: {error}"));
        if json.exists() {
            fs::remove_file(&json).map_err(|error| failed(&error))?;
        }
        let out = File::create(&log).map_err(|error| failed(&error))?;
        let mut child = Command::new(&binary.path)
            .env(SELECTION, binary.mutant.map_or_else(|| "none".to_owned(), |mutant| mutant.to_string()))
            .args(args)
            .arg("--json")
            .arg(&json)
            .current_dir(&self.tree)
            .stdin(Stdio::null())
            .stdout(out.try_clone().map_err(|error| failed(&error))?)
            .stderr(out)
            .spawn()
            .map_err(|error| failed(&error))?;
        let started = Instant::now();
        let status = loop {
            if let Some(status) = child.try_wait().map_err(|error| failed(&error))? {
                break status;
            }
            if started.elapsed() > limit {
                child.kill().and_then(|()| child.wait()).map_err(|error| failed(&error))?;
                return Err(RunError::Failed(format!("it was still running after {} s", limit.as_secs())));
            }
            std::thread::sleep(POLL);
        };
        match fs::read_to_string(&json) {
            Ok(text) => Ok((status, text)),
            Err(_) => {
                let why = format!("it ended without results ({status}):\n{}", last_lines(&log, 12));
                let panicked = status.code() == Some(PANICKED);
                Err(if panicked { RunError::Panicked(why) } else { RunError::Failed(why) })
            }
        }
    }
}

/// The files and byte offsets that a compiler diagnostic points to. For an error inside a macro, this
/// includes the call sites of the macro.
fn error_places(diagnostic: &serde_json::Value) -> Vec<(PathBuf, usize)> {
    let mut places = Vec::new();
    let spans = diagnostic["spans"].as_array().into_iter().flatten();
    for mut span in spans.filter(|span| span["is_primary"] == true) {
        while let (Some(file), Some(byte)) = (span["file_name"].as_str(), span["byte_start"].as_u64()) {
            places.push((file.into(), usize::try_from(byte).unwrap_or(usize::MAX)));
            span = &span["expansion"]["span"];
        }
    }
    places
}

/// Whether `folder` is marked as a cache, as cargo's target folders are.
fn is_cache(folder: &Path) -> bool {
    folder.join("CACHEDIR.TAG").exists()
}

/// Writes a file unless it already has these bytes: cargo rebuilds files whose modification time changes.
fn write_if_changed(file: &Path, bytes: &[u8]) -> std::io::Result<()> {
    if fs::read(file).is_ok_and(|old| old == bytes) { Ok(()) } else { fs::write(file, bytes) }
}

/// The last lines of a file.
fn last_lines(file: &Path, lines: usize) -> String {
    let text = fs::read_to_string(file).unwrap_or_default();
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A workspace of two files, and its copy.
    fn fixture() -> (tempfile::TempDir, WorkspaceCopy) {
        let root = tempfile::tempdir().expect("a temporary folder");
        for (file, text) in
            [("src/lib.rs", "fn a() { once(); twice(); twice(); }\n"), ("models/kit/src/util/planted.rs", "")]
        {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().expect("a folder")).expect("created");
            fs::write(file, text).expect("written");
        }
        let copy = WorkspaceCopy::new(root.path(), &MutantConfig::default(), Vec::new()).expect("copied");
        (root, copy)
    }

    fn edit(file: &str, find: &str, replace: &str) -> Edit {
        Edit { file: file.into(), find: find.to_owned(), replace: replace.to_owned() }
    }

    fn copied(copy: &WorkspaceCopy, file: &str) -> String {
        fs::read_to_string(copy.tree.join(file)).expect("copied")
    }

    #[test]
    fn dropping_the_copy_unlocks_it() {
        let (root, copy) = fixture();
        let another = || WorkspaceCopy::new(root.path(), &MutantConfig::default(), Vec::new());
        assert!(another().is_err());
        // A second descriptor for the lock file, like the one that a child process inherits while another
        // thread spawns it.
        let _inherited = copy.lock.try_clone().expect("a copy");
        drop(copy);
        assert!(another().is_ok());
    }

    #[test]
    fn the_copy_follows_the_sources_and_carries_the_mark() {
        let (root, copy) = fixture();
        assert!(copied(&copy, "src/lib.rs").contains("pub static PLANTED"));
        assert!(copied(&copy, "models/kit/src/util/planted.rs").contains("Some(quorate::PLANTED.load"));
        fs::write(root.path().join("src/new.rs"), "new").expect("written");
        copy.sync(root.path(), Path::new("")).expect("synced");
        assert_eq!(copied(&copy, "src/new.rs"), "new");
        fs::remove_file(root.path().join("src/new.rs")).expect("removed");
        copy.sync(root.path(), Path::new("")).expect("synced");
        assert!(!copy.tree.join("src/new.rs").exists());
        assert!(!copy.tree.join("target").exists());
    }

    #[test]
    fn edits_are_applied_and_reverted_on_drop() {
        let (_root, copy) = fixture();
        let before = copied(&copy, "src/lib.rs");
        let edits = [edit("src/lib.rs", "once();", "@reached; never();"), edit("src/lib.rs", "fn a", "fn b")];
        let planted = copy.sources().apply(copy.changes(&edits).expect("current")).expect("planted");
        let during = copied(&copy, "src/lib.rs");
        assert!(during.contains(
            "fn b() { crate::PLANTED.store(true, core::sync::atomic::Ordering::Relaxed); never();"
        ));
        drop(planted);
        assert_eq!(copied(&copy, "src/lib.rs"), before);
        let outside = [edit("models/kit/src/util/planted.rs", "pub fn", "@reached; pub fn")];
        let _planted = copy.sources().apply(copy.changes(&outside).expect("current")).expect("planted");
        assert!(copied(&copy, "models/kit/src/util/planted.rs").contains("quorate::PLANTED.store(true"));
    }

    #[test]
    fn an_edit_must_match_exactly_once() {
        let (_root, copy) = fixture();
        let before = copied(&copy, "src/lib.rs");
        for (edits, why) in [
            (vec![edit("src/lib.rs", "thrice", "")], "does not occur"),
            (vec![edit("src/lib.rs", "", "x")], "does not occur"),
            (vec![edit("src/lib.rs", "static PLANTED", "x")], "does not occur"),
            (vec![edit("src/lib.rs", "twice", "")], "2 times"),
            (vec![edit("src/lib.rs", "once", "x"), edit("src/lib.rs", "once", "")], "does not occur"),
            (vec![edit("src/none.rs", "once", "")], "no file"),
            (vec![edit("../lock", "once", "")], "no file"),
        ] {
            let error = copy.changes(&edits).expect_err(why);
            assert!(error.contains(why), "{error}");
            assert_eq!(copied(&copy, "src/lib.rs"), before);
        }
    }

    #[test]
    fn the_copy_is_locked_by_one_run_at_a_time() {
        let (root, _copy) = fixture();
        let error =
            WorkspaceCopy::new(root.path(), &MutantConfig::default(), Vec::new()).expect_err("locked");
        assert!(error.contains("another run"), "{error}");
    }
}
