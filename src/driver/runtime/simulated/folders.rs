//! The directories of a simulated disk. Each is identified by a number, like an inode, so it keeps its files
//! when it is renamed.

use std::path::Path;

use super::media::Names;

const ROOT: usize = 0;

/// The content of one directory, with the files `F`.
#[derive(Default)]
pub(super) struct Folder<F> {
    pub(super) files: Names<F>,
    /// Maps the name of each subdirectory to its index in `Folders`.
    pub(super) folders: Names<usize>,
}

/// All directories that a disk has ever had. We keep removed ones, because a power cut can undo a removal
/// that was not fsynced.
#[derive(Default)]
pub(super) struct Folders<F>(Vec<Folder<F>>);

impl<F: Clone + Default> Folders<F> {
    pub(super) fn get(&mut self, number: usize) -> &mut Folder<F> {
        &mut self.0[number]
    }

    /// The number of the directory at the resolved `path`.
    pub(super) fn find(&self, path: &Path) -> Option<usize> {
        self.0.get(ROOT)?;
        path.iter().skip(1).try_fold(ROOT, |parent, name| self.child(parent, &name.to_string_lossy()))
    }

    /// As [`find`](Self::find), and creates each missing directory durably.
    pub(super) fn find_or_create(&mut self, path: &Path) -> usize {
        if self.0.is_empty() {
            self.0.push(Folder::default());
        }
        path.iter().skip(1).fold(ROOT, |parent, name| {
            let name = name.to_string_lossy();
            self.child(parent, &name).unwrap_or_else(|| {
                let created = self.create(parent, &name);
                self.0[parent].folders.sync();
                created
            })
        })
    }

    /// Creates the directory `name` in `parent`, and returns its number. It may be lost in a power cut until
    /// `parent` is fsynced.
    pub(super) fn create(&mut self, parent: usize, name: &str) -> usize {
        let number = self.0.len();
        self.0.push(Folder::default());
        self.0[parent].folders.change(None, Some((name, number)));
        number
    }

    /// The directory `number` and all below it, in the order of their paths.
    pub(super) fn below(&self, number: usize) -> Vec<usize> {
        let Some(folder) = self.0.get(number) else { return Vec::new() };
        let deeper = folder.folders.files().values().flat_map(|child| self.below(*child));
        [number].into_iter().chain(deeper).collect()
    }

    /// All directories that are reachable from the root, so not the removed ones.
    pub(super) fn all(&self) -> Vec<usize> {
        self.below(ROOT)
    }

    /// Simulates a power cut for the directory tree. `survives` decides the fate of each creation, rename or
    /// removal of a directory that was not fsynced.
    pub(super) fn cut_power(&mut self, survives: &mut dyn FnMut() -> bool) {
        for folder in &mut self.0 {
            folder.folders = Names::synced(folder.folders.after_power_cut(survives));
        }
    }

    fn child(&self, parent: usize, name: &str) -> Option<usize> {
        self.0[parent].folders.files().get(name).copied()
    }
}
