//! The file `layout`: what a node needs to start, and to route, while the map is down.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use crate::driver::runtime::directory::{Access, Claim, DirectoryHandle, HEAD};
use crate::driver::store::StoreError;
use crate::driver::store::directory::{check_claim, failed, open_directory};
use crate::internal::sharding::Saved;

const NAME: &str = "layout";
const UNFINISHED: &str = "layout.new";

/// The file `layout` in the directory of a host.
pub(super) struct LayoutFile {
    directory: DirectoryHandle,
    claim: Option<Claim>,
}

impl LayoutFile {
    pub(super) fn path(directory: &Path) -> PathBuf {
        directory.join(NAME)
    }

    /// Opens the directory of a host that was created, or has started.
    pub(super) fn open(directory: &Path) -> Result<Self, StoreError> {
        let directory = open_directory(directory, HEAD)?;
        Ok(Self { claim: directory.claim(HEAD), directory })
    }

    pub(super) fn read(&self) -> Result<Saved, StoreError> {
        let path = Self::path(self.directory.path());
        let mut bytes = Vec::new();
        match self.directory.open_file(NAME, Access::Read).and_then(|mut file| file.read_to_end(&mut bytes)) {
            Ok(_) => {
                Saved::decode(&bytes).map_err(|error| StoreError::Damaged { path, found: error.to_string() })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(StoreError::Missing { path }),
            Err(error) => Err(failed("reading the layout")(error)),
        }
    }

    /// Replaces the file atomically.
    pub(super) fn write(&self, saved: &Saved) -> Result<(), StoreError> {
        self.claim.as_ref().map_or(Ok(()), check_claim)?;
        self.replace(&saved.encode()?).map_err(failed("writing the layout"))
    }

    /// Tests the disk by writing and fsyncing one byte. We use the temporary file, which the next save
    /// truncates anyway.
    pub(super) fn probe(&self) -> io::Result<()> {
        self.claim.as_ref().map_or(Ok(()), check_claim).map_err(io::Error::other)?;
        let mut file = self.directory.open_file(UNFINISHED, Access::Create)?;
        file.write_all(&[0])?;
        file.sync_data()
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        let mut file = self.directory.open_file(UNFINISHED, Access::Create)?;
        file.set_len(0)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        self.directory.rename(UNFINISHED, NAME)?;
        self.directory.sync()
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::driver::store::wal_store::WalStore;
    use crate::durable::Identity;
    use crate::id::{ClusterId, NodeId};

    fn create(directory: &Path, disk: u64) -> (LayoutFile, Saved) {
        let identity = Identity { cluster: ClusterId(1), node: NodeId(1) };
        WalStore::<(), ()>::create(directory, identity, &[]).unwrap();
        let saved = Saved::new(disk, Vec::new());
        let file = LayoutFile::open(directory).unwrap();
        file.write(&saved).unwrap();
        (file, saved)
    }

    #[test]
    fn the_layout_is_private_and_stays_with_its_store() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("data");
        let (old, saved) = create(&data, 1);
        assert_eq!(LayoutFile::path(&data).metadata().unwrap().permissions().mode() & 0o777, 0o600);
        for name in [HEAD, NAME, "quorate.redb"] {
            fs::rename(data.join(name), root.path().join(name)).unwrap();
        }
        fs::read_dir(&data).unwrap().for_each(|entry| fs::remove_file(entry.unwrap().path()).unwrap());
        let (new, _) = create(&data, 2);

        assert!(matches!(old.write(&saved), Err(StoreError::LostDirectory { .. })));
        assert_eq!(new.read().unwrap().disk, 2);
    }
}
