//! Tracks what a power cut could lose after each system call, and checks that nothing relies on it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::program::{CLAIMS, VALUE_BYTES, VALUE_PREFIX};
use super::trace::Call;

#[derive(Default)]
pub(super) struct Order {
    /// The files with unsynced bytes, and the values among those bytes.
    unsynced: BTreeMap<PathBuf, Vec<String>>,
    unsynced_names: BTreeSet<PathBuf>,
    /// The first file in which each value was synced.
    synced_values: BTreeMap<String, PathBuf>,
    written: BTreeSet<PathBuf>,
    pub(super) replies: usize,
    pub(super) deleted_segments: usize,
}

impl Order {
    pub(super) fn check(&mut self, path: PathBuf, call: Call) {
        match call {
            Call::Write(claim) if path.ends_with(CLAIMS) => self.check_claim(&claim),
            Call::Write(bytes) => {
                self.check_write(&path);
                let values =
                    bytes.match_indices(VALUE_PREFIX).filter_map(|(at, _)| bytes.get(at..at + VALUE_BYTES));
                self.unsynced.entry(path.clone()).or_default().extend(values.map(str::to_owned));
                self.written.insert(path);
            }
            Call::Create => _ = self.unsynced_names.insert(path),
            Call::Sync => {
                for value in self.unsynced.remove(&path).unwrap_or_default() {
                    self.synced_values.entry(value).or_insert_with(|| path.clone());
                }
                self.unsynced_names.retain(|name| name.parent() != Some(&path));
            }
            Call::Rename(to) => {
                assert!(!self.unsynced.contains_key(&path), "{path:?} is renamed before its sync");
                self.unsynced_names.remove(&path);
                self.unsynced.remove(&to);
                self.unsynced_names.insert(to.clone());
                self.written.insert(to);
            }
            Call::Remove => {
                self.deleted_segments += usize::from(has_extension(&path, "log"));
                self.unsynced.remove(&path);
                self.unsynced_names.remove(&path);
            }
        }
    }

    /// A file refers only to what is durable: a frame to chunks, and the head to frames.
    fn check_write(&self, path: &Path) {
        let at_risk = |extension| {
            self.at_risk().find(|other| other.parent() == path.parent() && has_extension(other, extension))
        };
        if has_extension(path, "log") {
            assert_eq!(at_risk("snap"), None, "a frame is written before its chunks are durable");
            assert!(!self.unsynced_names.contains(path), "{path:?} gets a frame before its name is durable");
        } else if path.ends_with("quorate.wal") {
            assert_eq!(at_risk("log"), None, "the head names a batch that is not durable");
        }
    }

    /// The program has been told that a value, or everything below a path, is durable.
    fn check_claim(&mut self, claim: &str) {
        let path = if claim.starts_with(VALUE_PREFIX) {
            self.replies += 1;
            self.synced_values.get(claim).unwrap_or_else(|| panic!("the reply to {claim} precedes its sync"))
        } else {
            assert_eq!(self.at_risk().find(|file| file.starts_with(claim)), None, "{claim} is not durable");
            Path::new(claim)
        };
        let unsynced_name = path.ancestors().find(|name| self.unsynced_names.contains(*name));
        assert_eq!(unsynced_name, None, "a name that leads to {claim} is not durable");
    }

    fn at_risk(&self) -> impl Iterator<Item = &PathBuf> {
        self.unsynced.keys().chain(&self.unsynced_names)
    }

    /// The paths of the written files below `root`, without digits.
    pub(super) fn written_kinds(&self, root: &Path) -> BTreeSet<String> {
        let kind =
            |path: &PathBuf| path.strip_prefix(root).unwrap().to_string_lossy().replace(char::is_numeric, "");
        self.written.iter().map(kind).collect()
    }
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}
