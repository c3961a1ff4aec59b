//! Implements `runtime/tree.rs` on a simulated disk. Creating, renaming or removing a directory is durable
//! only after its parent is fsynced.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use super::{Call, Directory, File, Process, begin, lock, resolved};
use crate::driver::runtime::directory::Access;
use crate::driver::runtime::tree::Listed;

/// Whether `path` names a file or a directory. A real kernel answers this from its cache, so disk faults do
/// not affect it.
pub(in crate::driver) fn exists(process: &Process, path: &Path) -> bool {
    let path = resolved(path);
    let folders = &mut lock(&process.host.disk.state).folders;
    let parent = path.parent().and_then(|parent| folders.find(parent));
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    folders.find(&path).is_some()
        || parent.is_some_and(|parent| folders.get(parent).files.files().contains_key(&*name))
}

/// The total size of all files below `path`. Like `exists`, it is not affected by disk faults.
pub(in crate::driver) fn size(process: &Process, path: &Path) -> u64 {
    let folders = &mut lock(&process.host.disk.state).folders;
    let all = folders.find(&resolved(path)).map(|number| folders.below(number)).unwrap_or_default();
    let files = all.into_iter().flat_map(|number| folders.get(number).files.files().clone());
    files.map(|(_, file)| lock(&file).content.bytes().len() as u64).sum()
}

pub(in crate::driver) fn create_directory(process: Arc<Process>, path: &Path) -> io::Result<()> {
    let (parent, name) = Directory::of(process, path, Access::Write)?;
    begin(&parent.process, Call::Change)?;
    refuse_existing(&parent.process, path)?;
    lock(&parent.process.host.disk.state).folders.create(parent.number, name);
    Ok(())
}

pub(in crate::driver) fn create_file(process: Arc<Process>, path: &Path) -> io::Result<File> {
    refuse_existing(&process, path)?;
    open_or_create(process, path)
}

/// Opens the file at `path`, and creates it if it is missing. Its directory must already exist.
pub(in crate::driver) fn open_or_create(process: Arc<Process>, path: &Path) -> io::Result<File> {
    let (parent, name) = Directory::of(process, path, Access::Write)?;
    parent.open_file(name, Access::Create)
}

pub(in crate::driver) fn list(process: Arc<Process>, path: &Path) -> io::Result<Vec<Listed>> {
    let mut listed: Vec<_> = Directory::open(process, path, Access::Read)?.call(Call::Lookup, |folder| {
        let files = folder.files.files().keys().map(|name| (name, false));
        let entries = files.chain(folder.folders.files().keys().map(|name| (name, true)));
        Some(entries.map(|(name, is_directory)| Listed { name: name.clone(), is_directory }).collect())
    })?;
    listed.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(listed)
}

/// Removes a directory recursively. Each file and directory is a separate disk call, so a crash can leave the
/// tree partly deleted.
pub(in crate::driver) fn remove(process: &Arc<Process>, path: &Path) -> io::Result<()> {
    let directory = Directory::open(Arc::clone(process), path, Access::Write)?;
    for Listed { name, is_directory } in list(Arc::clone(process), path)? {
        if is_directory {
            remove(process, &path.join(name))?;
        } else {
            directory.remove(&name)?;
        }
    }
    let (parent, name) = Directory::of(Arc::clone(process), path, Access::Write)?;
    parent.call(Call::Change, |folder| {
        folder.folders.change(Some(name), None);
        Some(())
    })
}

/// Renames a directory within its parent. If `to` exists, it must be empty.
pub(in crate::driver) fn rename(process: Arc<Process>, from: &Path, to: &Path) -> io::Result<()> {
    let new_name = to.file_name().filter(|_| from.parent() == to.parent()).ok_or(ErrorKind::Unsupported)?;
    if exists(&process, from) && list(Arc::clone(&process), to).is_ok_and(|listed| !listed.is_empty()) {
        return if from == to { Ok(()) } else { Err(ErrorKind::DirectoryNotEmpty.into()) };
    }
    let (parent, name) = Directory::of(process, from, Access::Write)?;
    parent.call(Call::Change, |folder| {
        let number = *folder.folders.files().get(name)?;
        folder.folders.change(Some(name), Some((&new_name.to_string_lossy(), number)));
        Some(())
    })
}

fn refuse_existing(process: &Process, path: &Path) -> io::Result<()> {
    if exists(process, path) { Err(ErrorKind::AlreadyExists.into()) } else { Ok(()) }
}
