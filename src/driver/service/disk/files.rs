//! Packs a database's directory into a stream of `FilePart`s, and unpacks such a stream into a directory. One
//! part is in memory at a time.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use crate::driver::runtime::files::File;
use crate::driver::runtime::tree;
use crate::internal::replicated::disk::FilePart;

/// We fsync a file after this many bytes. A single fsync of gigabytes would stall the Raft log on the same
/// disk.
const SYNC_BYTES: usize = 16 << 20;

/// Reads the files of a database that is not open.
pub(super) struct Packer {
    root: PathBuf,
    /// A stack of the paths that are still to be read, each with whether it is a directory.
    waiting: Vec<(String, bool)>,
    /// A file that may have further bytes.
    open: Option<(String, File)>,
}

impl Packer {
    pub(super) fn new(root: &Path) -> io::Result<Self> {
        let mut packer = Self { root: root.to_owned(), waiting: Vec::new(), open: None };
        packer.enter("")?;
        Ok(packer)
    }

    /// Returns the next part, or `None` after the last one. Even an empty file has one part.
    pub(super) fn next_part(&mut self) -> io::Result<Option<FilePart>> {
        let part = match self.open.take() {
            Some((path, file)) => self.read(path, file)?,
            None => match self.waiting.pop() {
                None => return Ok(None),
                Some((path, true)) => {
                    self.enter(&format!("{path}/"))?;
                    FilePart::Directory(path)
                }
                Some((path, false)) => {
                    let file = tree::open_file(&self.root.join(&path))?;
                    self.read(path, file)?
                }
            },
        };
        if !part.is_inside() {
            return Err(io::Error::other(format!(
                "the name {:?} has a colon or a backslash: rename it",
                part.path()
            )));
        }
        Ok(Some(part))
    }

    fn enter(&mut self, prefix: &str) -> io::Result<()> {
        let listed = tree::list(&self.root.join(prefix))?.into_iter().rev();
        self.waiting.extend(listed.map(|entry| (format!("{prefix}{}", entry.name), entry.is_directory)));
        Ok(())
    }

    fn read(&mut self, path: String, mut file: File) -> io::Result<FilePart> {
        let mut data = Vec::with_capacity(FilePart::MAX_BYTES);
        (&mut file).take(FilePart::MAX_BYTES as u64).read_to_end(&mut data)?;
        if data.len() == FilePart::MAX_BYTES {
            self.open = Some((path.clone(), file));
        }
        Ok(FilePart::File { path, data: data.into() })
    }
}

/// Writes the parts of a copy into a new directory.
pub(super) struct Unpacker {
    root: PathBuf,
    directories: Vec<PathBuf>,
    open: Option<(String, File)>,
    unsynced_bytes: usize,
}

impl Unpacker {
    /// Replaces whatever is at `root`.
    pub(super) fn new(root: PathBuf) -> io::Result<Self> {
        tree::remove(&root)?;
        tree::create_directory(&root)?;
        Ok(Self { directories: vec![root.clone()], root, open: None, unsynced_bytes: 0 })
    }

    /// Writes one part. The core has already checked that its path stays inside the directory.
    pub(super) fn add(&mut self, part: FilePart) -> io::Result<()> {
        match part {
            FilePart::Directory(path) => {
                let path = self.root.join(path);
                tree::create_directory(&path)?;
                self.directories.push(path);
            }
            FilePart::File { path, data } => {
                let mut file = match self.open.take_if(|(open, _)| *open == path) {
                    Some((_, file)) => file,
                    None => {
                        self.close_file()?;
                        tree::create_file(&self.root.join(&path))?
                    }
                };
                file.write_all(&data)?;
                self.unsynced_bytes += data.len();
                if self.unsynced_bytes >= SYNC_BYTES {
                    file.sync_data()?;
                    self.unsynced_bytes = 0;
                }
                self.open = Some((path, file));
            }
        }
        Ok(())
    }

    /// Makes all files and their names durable, and returns the directory.
    pub(super) fn finish(mut self) -> io::Result<PathBuf> {
        self.close_file()?;
        self.directories.iter().try_for_each(|directory| tree::sync_directory(directory))?;
        Ok(self.root)
    }

    fn close_file(&mut self) -> io::Result<()> {
        self.unsynced_bytes = 0;
        self.open.take().map_or(Ok(()), |(_, file)| file.sync_all())
    }
}
