//! Lets this crate's own tests simulate a service that keeps its state in a database on disk. This is not
//! part of the public API.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "no part of the interface")]

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::atomic::Ordering;

use super::Sim;
use crate::driver::runtime::directory::Access;
use crate::driver::runtime::simulated::{self, Directory, File};
use crate::driver::runtime::tree;

/// File access for a test's database, on the simulated disk of the calling process. Nothing is durable until
/// the test calls `sync` or `sync_directory`.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct DatabaseFiles(Sim);

impl DatabaseFiles {
    /// Allows services in this run to keep their state on disk. Their database must do all of its I/O through
    /// the returned value.
    #[must_use]
    pub fn admit(sim: Sim) -> Self {
        sim.world().admits_databases.store(true, Ordering::Relaxed);
        Self(sim)
    }

    #[must_use]
    pub fn exists(self, path: &Path) -> bool {
        tree::exists(path)
    }

    pub fn list(self, directory: &Path) -> io::Result<Vec<String>> {
        Ok(tree::list(directory)?.into_iter().map(|entry| entry.name).collect())
    }

    pub fn create_directory(self, path: &Path) -> io::Result<()> {
        tree::create_directory(path)
    }

    pub fn sync_directory(self, path: &Path) -> io::Result<()> {
        tree::sync_directory(path)
    }

    pub fn read(self, path: &Path) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        tree::open_file(path)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Creates the file, or overwrites it in place.
    pub fn write(self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut file = simulated::tree::open_or_create(self.0.process(), path)?;
        file.write_all(bytes)?;
        file.set_len(bytes.len() as u64)
    }

    pub fn sync(self, path: &Path) -> io::Result<()> {
        File::open(self.0.process(), path, Access::Write)?.sync()
    }

    /// Renames a file inside of `directory`.
    pub fn rename(self, directory: &Path, from: &str, to: &str) -> io::Result<()> {
        Directory::open(self.0.process(), directory, Access::Write)?.rename(from, to)
    }
}
