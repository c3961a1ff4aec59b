//! The simulated disk of a host, and the directories and files that its process has open. Creating the
//! directory of a store is immediately durable; other changes need an fsync.

pub(in crate::driver) mod tree;

use core::future::pending;
use core::ops::RangeInclusive;
use core::time::Duration;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use super::folders::{Folder, Folders};
use super::media::{Content, Edit, Names};
use super::{Crash, Dice, Fault, Process, Topic, block_for, lock, unwind_if_killed};
use crate::driver::runtime::directory::{Access, FileStatus};

const CAPACITY_BYTES: u64 = 64 << 30;
const SYNC_TIME: RangeInclusive<Duration> = Duration::from_micros(200)..=Duration::from_millis(3);
/// The sector sizes from which a power cut picks. 32 is smaller than any real sector, so that even short
/// writes can be torn.
const SECTOR_BYTES: [usize; 2] = [32, 512];
const EMFILE: i32 = 24;

pub(in crate::driver) struct Disk {
    dice: Dice,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    folders: Folders<Arc<Mutex<Inode>>>,
    armed: Vec<ArmedCrash>,
    errors: u64,
    reports_of_no_room: u64,
    is_rotten: bool,
}

/// A scheduled crash that strikes after a given number of further disk calls.
struct ArmedCrash {
    cause: Fault,
    crash: Crash,
    /// How many more modifications and fsyncs may complete before the crash.
    calls_left: u32,
}

#[derive(Default)]
struct Inode {
    content: Content,
    locks: Vec<Weak<FileLock>>,
}

impl Inode {
    /// The status of a file, with the memory address as its inode number. Addresses vary between runs, but
    /// they are only compared for equality, so runs stay deterministic.
    fn status(inode: &Arc<Mutex<Self>>) -> FileStatus {
        let number = Arc::as_ptr(inode).addr() as u64;
        FileStatus { identity: Some((0, number.into())), length: lock(inode).content.bytes().len() as u64 }
    }

    fn synced(bytes: Vec<u8>) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self { content: Content::synced(bytes), locks: Vec::new() }))
    }
}

struct FileLock {
    process: Arc<Process>,
    is_shared: bool,
}

impl Disk {
    pub(super) fn new(dice: Dice) -> Self {
        Self { dice, state: Mutex::default() }
    }

    /// How many calls have failed because of a fault.
    pub(in crate::driver) fn errors(&self) -> u64 {
        lock(&self.state).errors
    }

    /// How many times a program has asked for the free space and got 0 because of a `FullDisk` fault.
    pub(in crate::driver) fn reports_of_no_room(&self) -> u64 {
        lock(&self.state).reports_of_no_room
    }

    pub(in crate::driver) fn is_rotten(&self) -> bool {
        lock(&self.state).is_rotten
    }

    pub(super) fn arm(&self, cause: Fault, crash: Crash, calls_left: u32) {
        lock(&self.state).armed.push(ArmedCrash { cause, crash, calls_left });
    }

    /// Cancels the crash that the fault `cause` has scheduled, if it has not happened yet. Crashes scheduled
    /// by other faults are unaffected.
    pub(super) fn disarm(&self, cause: Fault) {
        let armed = &mut lock(&self.state).armed;
        if let Some(index) = armed.iter().position(|armed| armed.cause == cause) {
            armed.remove(index);
        }
    }

    /// Simulates a power cut: keeps a random subset of the changes that were not fsynced, and discards the
    /// rest. Returns whether any file had such changes.
    pub(super) fn cut_power(&self) -> bool {
        let surviving_quarters = self.dice.pick(&[0, 0, 1, 2, 3, 4]);
        let sector_bytes = self.dice.pick(&SECTOR_BYTES);
        let mut survives = || self.dice.below(4) < surviving_quarters;
        let mut was_unsynced = false;
        let folders = &mut lock(&self.state).folders;
        folders.cut_power(&mut survives);
        for number in folders.all() {
            let names = &mut folders.get(number).files;
            let mut files = names.after_power_cut(&mut survives);
            for file in files.values_mut() {
                was_unsynced |= !lock(file).content.is_synced();
                let bytes = lock(file).content.after_power_cut(sector_bytes, &mut survives);
                *file = Inode::synced(bytes);
            }
            *names = Names::synced(files);
        }
        was_unsynced
    }

    /// Flips one random bit in a file, and returns a description for the timeline. We only pick non-zero
    /// bytes, because most zeros are preallocated space where a flip would test nothing.
    pub(super) fn rot(&self) -> String {
        let mut state = lock(&self.state);
        let files = state
            .folders
            .all()
            .into_iter()
            .flat_map(|number| state.folders.get(number).files.files().clone());
        let files: Vec<_> =
            files.filter(|(_, file)| lock(file).content.bytes().iter().any(|byte| *byte != 0)).collect();
        if files.is_empty() {
            return "has no file that could rot".to_owned();
        }
        let (name, file) = self.dice.pick(&files);
        let content = &mut lock(&file).content;
        let used: Vec<_> = (0..content.bytes().len()).filter(|at| content.bytes()[*at] != 0).collect();
        let offset = self.dice.pick(&used);
        content.flip(offset, 1 << self.dice.below(8));
        state.is_rotten = true;
        format!("a bit flips in {name}, at byte {offset}")
    }

    /// See [`Fault::ReplacedFiles`].
    pub(super) fn replace_files(&self) {
        let folders = &mut lock(&self.state).folders;
        for number in folders.all() {
            let names = &mut folders.get(number).files;
            for (name, file) in names.files().clone() {
                if matches!(name.rsplit_once('.'), Some((_, "log" | "snap"))) {
                    names.change(None, Some((&name, Inode::synced(lock(&file).content.bytes().to_vec()))));
                    names.sync();
                }
            }
        }
    }

    fn error(&self, error: io::Error) -> io::Error {
        lock(&self.state).errors += 1;
        error
    }

    /// Counts one modification or fsync against the scheduled crashes. Returns a crash if one is due before
    /// this call takes effect.
    fn due_crash(&self) -> Option<Crash> {
        let armed = &mut lock(&self.state).armed;
        if let Some(index) = armed.iter().position(|armed| armed.calls_left == 0) {
            return Some(armed.remove(index).crash);
        }
        armed.iter_mut().for_each(|armed| armed.calls_left -= 1);
        None
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Call {
    Lookup,
    Read,
    Change,
    Sync,
}

/// Runs at the start of a simulated disk call, before the call takes effect. It waits for the call's latency
/// and applies the active faults, so it may hang, crash the host, or return an error.
fn begin(process: &Arc<Process>, call: Call) -> io::Result<()> {
    let Process { world, host, .. } = &**process;
    if !process.is_dead() {
        let slowness = world.faults().into_iter().filter_map(|fault| match fault {
            Fault::SlowDisk(id, delay) if id == host.id => Some(delay),
            _ => None,
        });
        let slowness = slowness.max().unwrap_or_default();
        let duration = match call {
            Call::Sync => host.disk.dice.spread(SYNC_TIME).saturating_add(slowness),
            Call::Read => slowness,
            Call::Lookup | Call::Change => Duration::ZERO,
        };
        block_for(process, duration, pending::<()>());
        block_for(process, Duration::MAX, world.wait_for_healing(|fault| fault == Fault::HungDisk(host.id)));
        if matches!(call, Call::Change | Call::Sync)
            && let Some(crash) = host.disk.due_crash()
        {
            process.log(Topic::Fault, format!("crashes between two calls of its disk: {crash:?}"));
            world.crash(host, crash);
        }
    }
    if process.is_dead() {
        unwind_if_killed();
        return Err(io::Error::other("the simulated process has ended"));
    }
    if call == Call::Read && world.has_fault(|fault| fault == Fault::FailingReads(host.id)) {
        return Err(host.disk.error(io::Error::other("the simulated disk cannot read")));
    }
    if call == Call::Sync && world.has_fault(|fault| fault == Fault::FailingDisk(host.id)) {
        return Err(host.disk.error(io::Error::other("the simulated disk has failed")));
    }
    Ok(())
}

/// Makes `path` absolute, and resolves `.` and `..`. The simulator has no symbolic links.
fn resolved(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::from("/");
    for component in path.components() {
        match component {
            Component::ParentDir => _ = resolved.pop(),
            Component::CurDir => {}
            name => resolved.push(name),
        }
    }
    resolved
}

fn is_full(process: &Process) -> bool {
    process.world.has_fault(|fault| fault == Fault::FullDisk(process.host.id))
}

/// An open directory.
pub(in crate::driver) struct Directory {
    /// Wrapped so that public types that contain a directory stay `UnwindSafe` when the feature `testing` is
    /// enabled.
    process: core::panic::AssertUnwindSafe<Arc<Process>>,
    pub(in crate::driver) path: PathBuf,
    number: usize,
}

impl Directory {
    /// Opens the directory at `path`, and creates it if `access` is `Create`. A relative path starts at the
    /// root.
    pub(in crate::driver) fn open(process: Arc<Process>, path: &Path, access: Access) -> io::Result<Self> {
        begin(&process, Call::Lookup)?;
        let path = resolved(path);
        let mut state = lock(&process.host.disk.state);
        let number = match access {
            Access::Create => state.folders.find_or_create(&path),
            Access::Read | Access::Write => state.folders.find(&path).ok_or(ErrorKind::NotFound)?,
        };
        drop(state);
        Ok(Self { process: core::panic::AssertUnwindSafe(process), path, number })
    }

    /// Opens the parent directory of the file `path`, and also returns the file's name.
    pub(in crate::driver) fn of(
        process: Arc<Process>,
        path: &Path,
        access: Access,
    ) -> io::Result<(Self, &str)> {
        let name = path.file_name().and_then(|name| name.to_str()).ok_or(ErrorKind::InvalidFilename)?;
        Ok((Self::open(process, path.parent().unwrap_or(path), access)?, name))
    }

    fn call<R>(
        &self,
        call: Call,
        act: impl FnOnce(&mut Folder<Arc<Mutex<Inode>>>) -> Option<R>,
    ) -> io::Result<R> {
        begin(&self.process, call)?;
        let mut state = lock(&self.process.host.disk.state);
        Ok(act(state.folders.get(self.number)).ok_or(ErrorKind::NotFound)?)
    }

    /// Whether `path` names a file or a directory.
    pub(in crate::driver) fn exists(process: Arc<Process>, path: &Path) -> bool {
        File::open(Arc::clone(&process), path, Access::Read).is_ok()
            || Self::open(process, path, Access::Read).is_ok()
    }

    /// Like [`files`](Self::files), but also lists the subdirectories, with length 0.
    pub(in crate::driver) fn list(&self) -> io::Result<BTreeMap<String, u64>> {
        let mut names = self.files()?;
        let mut state = lock(&self.process.host.disk.state);
        names.extend(state.folders.get(self.number).folders.files().keys().map(|name| (name.clone(), 0)));
        Ok(names)
    }

    /// The name and the length of each file.
    pub(in crate::driver) fn files(&self) -> io::Result<BTreeMap<String, u64>> {
        let length = |file: &Mutex<Inode>| lock(file).content.bytes().len() as u64;
        self.call(Call::Lookup, |Folder { files: names, .. }| {
            Some(names.files().iter().map(|(name, file)| (name.clone(), length(file))).collect())
        })
    }

    /// The status of the file `name`. A real kernel answers this from its cache, so disk faults do not affect
    /// it.
    pub(in crate::driver) fn status(&self, name: &str) -> io::Result<FileStatus> {
        if self.process.is_dead() {
            return Err(io::Error::other("the simulated process has ended"));
        }
        let mut state = lock(&self.process.host.disk.state);
        let inode = state.folders.get(self.number).files.files().get(name);
        Ok(Inode::status(inode.ok_or(ErrorKind::NotFound)?))
    }

    pub(in crate::driver) fn open_file(&self, name: &str, access: Access) -> io::Result<File> {
        let Process { world, host, .. } = &**self.process;
        if world.has_fault(|fault| fault == Fault::NoDescriptors(host.id)) {
            begin(&self.process, Call::Lookup)?;
            return Err(host.disk.error(io::Error::from_raw_os_error(EMFILE)));
        }
        let may_create = access == Access::Create;
        let inode = self.call(
            if may_create { Call::Change } else { Call::Lookup },
            |Folder { files: names, .. }| {
                if may_create && !names.files().contains_key(name) {
                    names.change(None, Some((name, Arc::default())));
                }
                names.files().get(name).cloned()
            },
        )?;
        Ok(File { process: Arc::clone(&self.process), inode, access, position: 0, lock: None })
    }

    /// Simulates an external program that deletes the file `name` or, if `successor` is given, replaces it
    /// with a new file with that content. The change is immediately durable.
    pub(in crate::driver) fn displace(&self, name: &str, successor: Option<Vec<u8>>) -> io::Result<()> {
        self.call(Call::Lookup, |Folder { files: names, .. }| {
            names.files().get(name)?;
            names.change(Some(name), successor.map(|bytes| (name, Inode::synced(bytes))));
            names.sync();
            Some(())
        })?;
        lock(&self.process.host.disk.state).is_rotten = true;
        Ok(())
    }

    pub(in crate::driver) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.call(Call::Change, |Folder { files: names, .. }| {
            let file = names.files().get(from).cloned()?;
            names.change(Some(from), Some((to, file)));
            Some(())
        })
    }

    pub(in crate::driver) fn remove(&self, name: &str) -> io::Result<()> {
        self.call(Call::Change, |Folder { files: names, .. }| {
            names.files().contains_key(name).then(|| names.change(Some(name), None))
        })
    }

    pub(in crate::driver) fn sync(&self) -> io::Result<()> {
        self.call(Call::Sync, |folder| {
            folder.files.sync();
            folder.folders.sync();
            Some(())
        })
    }

    pub(in crate::driver) fn free_bytes(&self) -> Option<u64> {
        let used: u64 = self.files().ok()?.values().sum();
        if is_full(&self.process) {
            lock(&self.process.host.disk.state).reports_of_no_room += 1;
            return Some(0);
        }
        Some(CAPACITY_BYTES.saturating_sub(used))
    }
}

impl core::fmt::Debug for Directory {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        self.path.fmt(f)
    }
}

/// An open file.
pub(in crate::driver) struct File {
    process: Arc<Process>,
    inode: Arc<Mutex<Inode>>,
    access: Access,
    position: usize,
    lock: Option<Arc<FileLock>>,
}

impl File {
    pub(in crate::driver) fn open(process: Arc<Process>, path: &Path, access: Access) -> io::Result<Self> {
        let (directory, name) = Directory::of(process, path, access)?;
        directory.open_file(name, access)
    }

    pub(in crate::driver) fn status(&self) -> FileStatus {
        Inode::status(&self.inode)
    }

    pub(in crate::driver) fn cached_byte(&self, offset: u64) -> Option<u8> {
        lock(&self.inode).content.bytes().get(usize::try_from(offset).ok()?).copied()
    }

    pub(in crate::driver) fn length(&self) -> u64 {
        lock(&self.inode).content.bytes().len() as u64
    }

    pub(in crate::driver) fn flip_bit(&self, offset: usize) -> io::Result<()> {
        if offset as u64 >= self.length() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        lock(&self.inode).content.flip(offset, 1);
        lock(&self.process.host.disk.state).is_rotten = true;
        Ok(())
    }

    fn edit(&self, edit: Edit) -> io::Result<()> {
        begin(&self.process, Call::Change)?;
        if self.access == Access::Read {
            return Err(ErrorKind::PermissionDenied.into());
        }
        if edit.end() as u64 > self.length() && is_full(&self.process) {
            return Err(self.process.host.disk.error(ErrorKind::StorageFull.into()));
        }
        lock(&self.inode).content.edit(edit);
        Ok(())
    }

    pub(in crate::driver) fn set_len(&self, length: u64) -> io::Result<()> {
        self.edit(Edit::Resize(usize::try_from(length).map_err(io::Error::other)?))
    }

    pub(in crate::driver) fn sync(&self) -> io::Result<()> {
        begin(&self.process, Call::Sync).inspect_err(|_| {
            if !self.process.is_dead() {
                lock(&self.inode).content.fail_sync();
            }
        })?;
        lock(&self.inode).content.sync();
        Ok(())
    }

    /// Tries to lock the file, shared if it is open for reading and otherwise exclusively. Locks held by a
    /// killed process are ignored, even if its threads have not finished unwinding.
    pub(in crate::driver) fn try_lock(&mut self) -> bool {
        self.unlock();
        let is_shared = self.access == Access::Read;
        let locks = &mut lock(&self.inode).locks;
        locks.retain(|held| held.upgrade().is_some_and(|held| !held.process.is_dead()));
        if locks.iter().filter_map(Weak::upgrade).all(|held| held.is_shared && is_shared) {
            let held = Arc::new(FileLock { process: Arc::clone(&self.process), is_shared });
            locks.push(Arc::downgrade(&held));
            self.lock = Some(held);
        }
        self.lock.is_some()
    }

    pub(in crate::driver) fn unlock(&mut self) {
        self.lock = None;
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        begin(&self.process, Call::Read)?;
        let read = lock(&self.inode).content.bytes().get(self.position..).unwrap_or_default().read(buffer)?;
        self.position += read;
        Ok(read)
    }
}

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.edit(Edit::Write(self.position, bytes.to_vec()))?;
        self.process.world.journal.hash(bytes);
        self.position += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(offset) => self.length().checked_add_signed(offset),
            SeekFrom::Current(offset) => (self.position as u64).checked_add_signed(offset),
        };
        self.position = position.and_then(|at| at.try_into().ok()).ok_or(ErrorKind::InvalidInput)?;
        Ok(self.position as u64)
    }
}
