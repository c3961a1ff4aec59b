//! Models what remains of a file or directory after a power cut. We assume no more than POSIX guarantees:
//! until an fsync, each written sector, each change of length and each change of a name may survive or be
//! lost, independently of the others.

use std::collections::BTreeMap;

/// If a sector beyond the durable end of a file survives a power cut and earlier ones do not, the gap is
/// filled with this byte.
const GARBAGE: u8 = 0xa5;

/// The bytes of a file.
#[derive(Clone, Default)]
pub(in crate::driver) struct Content {
    cached: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Edit>,
}

#[derive(Clone)]
pub(in crate::driver) enum Edit {
    Write(usize, Vec<u8>),
    Resize(usize),
}

impl Edit {
    /// The minimum length of the file after this edit.
    pub(in crate::driver) const fn end(&self) -> usize {
        match self {
            Self::Write(offset, data) => *offset + data.len(),
            Self::Resize(length) => *length,
        }
    }

    /// Applies this edit to `bytes`. If a write starts beyond the end, the gap is filled with `filler`.
    fn apply(&self, bytes: &mut Vec<u8>, filler: u8) {
        match self {
            Self::Write(offset, data) => {
                bytes.resize(bytes.len().max(*offset), filler);
                let (overwriting, appended) = data.split_at(data.len().min(bytes.len() - offset));
                bytes[*offset..][..overwriting.len()].copy_from_slice(overwriting);
                bytes.extend_from_slice(appended);
            }
            Self::Resize(length) => bytes.resize(*length, 0),
        }
    }
}

impl Content {
    pub(in crate::driver) fn synced(bytes: Vec<u8>) -> Self {
        Self { cached: bytes.clone(), durable: bytes, unsynced: Vec::new() }
    }

    pub(in crate::driver) fn bytes(&self) -> &[u8] {
        &self.cached
    }

    pub(super) const fn is_synced(&self) -> bool {
        self.unsynced.is_empty()
    }

    pub(in crate::driver) fn edit(&mut self, edit: Edit) {
        edit.apply(&mut self.cached, 0);
        self.unsynced.push(edit);
    }

    pub(in crate::driver) fn sync(&mut self) {
        self.unsynced.drain(..).for_each(|edit| edit.apply(&mut self.durable, 0));
    }

    /// Models a failed fsync on Linux, which marks the dirty pages clean. The written bytes can still be read
    /// from the cache, but no later fsync makes them durable.
    pub(in crate::driver) fn fail_sync(&mut self) {
        self.unsynced.retain(|edit| matches!(edit, Edit::Resize(_)));
    }

    pub(super) fn flip(&mut self, offset: usize, mask: u8) {
        for byte in self.cached.get_mut(offset).into_iter().chain(self.durable.get_mut(offset)) {
            *byte ^= mask;
        }
    }

    pub(in crate::driver) fn after_power_cut(
        &self,
        sector_bytes: usize,
        survives: &mut dyn FnMut() -> bool,
    ) -> Vec<u8> {
        let mut bytes = self.durable.clone();
        for edit in &self.unsynced {
            let Edit::Write(offset, data) = edit else {
                survives().then(|| edit.apply(&mut bytes, 0));
                continue;
            };
            let mut start = 0;
            while start < data.len() {
                let end = data.len().min((offset + start + 1).next_multiple_of(sector_bytes) - offset);
                if survives() {
                    Edit::Write(offset + start, data[start..end].into()).apply(&mut bytes, GARBAGE);
                }
                start = end;
            }
        }
        bytes
    }
}

/// The names in a directory, each with its file `F`.
#[derive(Clone, Default)]
pub(in crate::driver) struct Names<F> {
    cached: BTreeMap<String, F>,
    durable: BTreeMap<String, F>,
    unsynced: Vec<Naming<F>>,
}

/// An atomic change of a directory.
#[derive(Clone)]
struct Naming<F> {
    removed: Option<String>,
    added: Option<(String, F)>,
}

impl<F: Clone> Naming<F> {
    fn apply(&self, names: &mut BTreeMap<String, F>) {
        self.removed.iter().for_each(|name| _ = names.remove(name));
        names.extend(self.added.clone());
    }
}

impl<F: Clone> Names<F> {
    pub(in crate::driver) fn synced(files: BTreeMap<String, F>) -> Self {
        Self { cached: files.clone(), durable: files, unsynced: Vec::new() }
    }

    pub(in crate::driver) const fn files(&self) -> &BTreeMap<String, F> {
        &self.cached
    }

    pub(in crate::driver) fn change(&mut self, removed: Option<&str>, added: Option<(&str, F)>) {
        let added = added.map(|(name, file)| (name.to_owned(), file));
        let naming = Naming { removed: removed.map(str::to_owned), added };
        naming.apply(&mut self.cached);
        self.unsynced.push(naming);
    }

    pub(in crate::driver) fn sync(&mut self) {
        self.unsynced.drain(..).for_each(|naming| naming.apply(&mut self.durable));
    }

    pub(in crate::driver) fn after_power_cut(
        &self,
        survives: &mut dyn FnMut() -> bool,
    ) -> BTreeMap<String, F> {
        let mut names = self.durable.clone();
        self.unsynced.iter().filter(|_| survives()).for_each(|naming| naming.apply(&mut names));
        names
    }
}
