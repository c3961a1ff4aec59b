//! The calls of `runtime/tree.rs` on a simulated disk. A change of a directory's name is durable only after a sync of its parent.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use super::{Call, Directory, File, Process, begin, lock, resolved};
use crate::driver::runtime::directory::Access;
use crate::driver::runtime::tree::Listed;

/// A kernel answers this from its cache, so it meets no fault of the disk.
pub(in crate::driver) fn exists(process: &Process, path: &Path) -> bool {
    let path = resolved(path);
    let folders = &mut lock(&process.host.disk.state).folders;
    let parent = path.parent().and_then(|parent| folders.find(parent));
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    folders.find(&path).is_some()
        || parent.is_some_and(|parent| folders.get(parent).files.files().contains_key(&*name))
}

/// It meets no fault either.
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

/// It creates no directory.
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

/// Each name takes a call of its own, so a crash may leave any part of the tree.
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

/// Renames a directory inside of its parent. It replaces only an empty one.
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
