//! A volume in memory that fails any call, fills up, and loses any unsynced part of its content in a power cut.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};

use super::super::volume::{Access, FileStatus};
use super::*;
use crate::driver::runtime::simulated::media::{Content, Edit, Names};

/// Smaller than a real sector, so that even small frames can be torn.
const SECTOR_BYTES: usize = 32;
const EMFILE: i32 = 24;

#[derive(Clone, Default)]
pub(super) struct Simulated(Arc<Mutex<State>>);

#[derive(Clone, Default)]
pub(super) struct State {
    files: Vec<File>,
    names: Names<usize>,
    /// Every call so far.
    pub(super) calls: Vec<String>,
    /// The position in `calls` of the call that fails.
    pub(super) failing: Option<usize>,
    /// Whether all later calls fail too, as if the process had ended.
    pub(super) is_fatal: bool,
    pub(super) capacity: Option<usize>,
    pub(super) lacks_descriptors: bool,
    /// Simulates another program deleting, replacing or emptying a file, just before the write or fsync of
    /// that file at this position in `calls`.
    pub(super) displacing: Option<(usize, Tool)>,
}

/// What another program does to a file.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Tool {
    Replace,
    Delete,
    Truncate,
}

#[derive(Clone, Default)]
struct File {
    content: Content,
    /// The ranges that were read.
    reads: Vec<(usize, usize)>,
}

impl State {
    pub(super) fn apply(&mut self, tool: Tool, name: &str) {
        let file = self.names.files()[name];
        match tool {
            Tool::Replace => {
                let content = Content::synced(self.files[file].content.bytes().to_vec());
                self.names.change(None, Some((name, self.files.len())));
                self.files.push(File { content, reads: Vec::new() });
            }
            Tool::Delete => self.names.change(Some(name), None),
            Tool::Truncate => self.files[file].content = Content::default(),
        }
        self.names.sync();
    }

    fn call(&mut self, call: String) -> io::Result<()> {
        let number = self.calls.len();
        if let Some((_, tool)) = self.displacing.filter(|(at, _)| *at == number) {
            self.apply(tool, call.split_once(' ').unwrap().1);
        }
        self.calls.push(call);
        let fails =
            self.failing.is_some_and(|failing| number == failing || (self.is_fatal && number > failing));
        if fails { Err(io::Error::other("as the test asked")) } else { Ok(()) }
    }

    fn status(&self, file: usize) -> FileStatus {
        let length = self.files[file].content.bytes().len() as u64;
        FileStatus { identity: Some((0, file.try_into().unwrap())), length }
    }

    pub(super) fn used(&self) -> usize {
        self.names.files().values().map(|file| self.files[*file].content.bytes().len()).sum()
    }
}

impl Simulated {
    pub(super) fn of(files: Files) -> Self {
        let names: BTreeMap<_, _> = files.keys().cloned().zip(0..).collect();
        let file = |bytes| File { content: Content::synced(bytes), reads: Vec::new() };
        let files = files.into_values().map(file).collect();
        Self(Arc::new(Mutex::new(State { files, names: Names::synced(names), ..State::default() })))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub(super) fn boxed(&self) -> Box<dyn Volume> {
        Box::new(self.clone())
    }

    pub(super) fn files(&self) -> Files {
        let state = self.state();
        state
            .names
            .files()
            .iter()
            .map(|(name, file)| (name.clone(), state.files[*file].content.bytes().to_vec()))
            .collect()
    }

    /// The volume as the next process finds it. Unsynced changes remain unsynced.
    pub(super) fn after_kill(&self) -> Self {
        Self(Arc::new(Mutex::new(State {
            calls: Vec::new(),
            failing: None,
            displacing: None,
            ..self.state().clone()
        })))
    }

    /// Each unsynced sector, length and name survives with the probability `quarters` / 4.
    pub(super) fn after_power_cut(&self, quarters: u32, rng: &mut Rng) -> Self {
        let state = self.state();
        let mut survives = || rng.next_u32() % 4 < quarters;
        let names = state.names.after_power_cut(&mut survives);
        let mut cut = |file: &File| file.content.after_power_cut(SECTOR_BYTES, &mut survives);
        Self::of(names.into_iter().map(|(name, file)| (name, cut(&state.files[file]))).collect())
    }

    pub(super) fn read_bytes(&self) -> usize {
        self.state().files.iter().flat_map(|file| &file.reads).map(|(start, end)| end - start).sum()
    }

    /// The largest number of times that any single byte has been read.
    pub(super) fn most_reads(&self) -> usize {
        let most = |File { reads, .. }: &File| {
            let starts: BTreeSet<_> = reads.iter().map(|(start, _)| *start).collect();
            starts
                .iter()
                .map(|at| reads.iter().filter(|(start, end)| (start..end).contains(&at)).count())
                .max()
        };
        self.state().files.iter().filter_map(most).max().unwrap_or(0)
    }
}

impl Volume for Simulated {
    fn pause(&self, _: core::time::Duration) {}

    fn path(&self) -> &Path {
        Path::new("simulated")
    }

    fn list(&self) -> io::Result<BTreeMap<String, u64>> {
        let mut state = self.state();
        state.call("list".to_owned())?;
        Ok(state
            .names
            .files()
            .iter()
            .map(|(name, file)| (name.clone(), state.files[*file].content.bytes().len() as u64))
            .collect())
    }

    fn status(&self, name: &str) -> io::Result<FileStatus> {
        let state = self.state();
        Ok(state.status(*state.names.files().get(name).ok_or(ErrorKind::NotFound)?))
    }

    fn open(&self, name: &str, access: Access) -> io::Result<Box<dyn VolumeFile>> {
        let mut state = self.state();
        state.call(format!("open {name}"))?;
        if state.lacks_descriptors {
            return Err(io::Error::from_raw_os_error(EMFILE));
        }
        if access == Access::Create && !state.names.files().contains_key(name) {
            let file = state.files.len();
            state.files.push(File::default());
            state.names.change(None, Some((name, file)));
        }
        let file = *state.names.files().get(name).ok_or(ErrorKind::NotFound)?;
        Ok(Box::new(Open { volume: self.clone(), file, name: name.to_owned() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        state.call(format!("rename {from}"))?;
        let file = *state.names.files().get(from).ok_or(ErrorKind::NotFound)?;
        state.names.change(Some(from), Some((to, file)));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        state.call(format!("remove {name}"))?;
        state.names.files().get(name).ok_or(ErrorKind::NotFound)?;
        state.names.change(Some(name), None);
        Ok(())
    }

    fn remove_later(&mut self, name: &str) {
        let _ = self.remove(name);
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.state();
        state.call("sync the directory".to_owned())?;
        state.names.sync();
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        None
    }

    fn claim(&self, _: &str) -> Option<Claim> {
        None
    }
}

struct Open {
    volume: Simulated,
    file: usize,
    name: String,
}

impl VolumeFile for Open {
    fn cached_byte(&mut self, offset: u64) -> Option<u8> {
        self.volume.state().files[self.file].content.bytes().get(usize::try_from(offset).unwrap()).copied()
    }

    fn status(&self) -> io::Result<FileStatus> {
        Ok(self.volume.state().status(self.file))
    }

    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let (mut state, start) = (self.volume.state(), usize::try_from(offset).unwrap());
        state.call(format!("read {}", self.name))?;
        let file = &mut state.files[self.file];
        let end = start + bytes.len();
        bytes.copy_from_slice(file.content.bytes().get(start..end).ok_or(ErrorKind::UnexpectedEof)?);
        file.reads.push((start, end));
        Ok(())
    }

    /// Writes `bytes`. If this call is chosen to fail, part of the data is still written, as on a real disk.
    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let (mut state, offset) = (self.volume.state(), usize::try_from(offset).unwrap());
        let is_dead = state.is_fatal && state.failing.is_some_and(|failing| failing < state.calls.len());
        let called = state.call(format!("write {}", self.name));
        let free = state.capacity.map_or(usize::MAX / 2, |capacity| capacity.saturating_sub(state.used()));
        let room = (state.files[self.file].content.bytes().len() + free).saturating_sub(offset);
        let written = room.min(if called.is_ok() { bytes.len() } else { bytes.len() / 2 });
        if written > 0 && !is_dead {
            state.files[self.file].content.edit(Edit::Write(offset, bytes[..written].to_vec()));
        }
        called.and(if written < bytes.len() { Err(ErrorKind::StorageFull.into()) } else { Ok(()) })
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        let mut state = self.volume.state();
        state.call(format!("resize {}", self.name))?;
        state.files[self.file].content.edit(Edit::Resize(usize::try_from(len).unwrap()));
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut state = self.volume.state();
        let called = state.call(format!("sync {}", self.name));
        let is_fatal = state.is_fatal;
        let content = &mut state.files[self.file].content;
        match called {
            Ok(()) => content.sync(),
            Err(_) if is_fatal => {}
            Err(_) => content.fail_sync(),
        }
        called
    }

    fn try_lock(&mut self, _: Access) -> io::Result<bool> {
        self.volume.state().call(format!("lock {}", self.name)).map(|()| true)
    }

    fn unlock(&mut self) -> io::Result<()> {
        Ok(())
    }
}
