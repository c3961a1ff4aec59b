//! A service of one node, in one directory and without a socket.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use super::{Served, Service, Setup};
use crate::config::ConfigError;
use crate::driver::event_loop::error::StartError;
use crate::driver::network::options::Options;
use crate::driver::runtime::Rng;
use crate::driver::store::StoreError;
use crate::durable::Identity;
use crate::id::{ClusterId, NodeId};

const ME: NodeId = NodeId(1);
/// The upper 32 bits of every cluster id that `open` generates. `open` starts only stores with this mark,
/// because any other store was created by a `Setup`, and its node may have peers.
const DRAWN: u64 = 0x6576;

impl Setup {
    /// The setup of node 1 alone, without a socket. Unlike [`Service::open`], it has limits and a runtime to choose, and its
    /// [`start`](Self::start) refuses a missing store. It also [restores](Self::restore) a backup.
    ///
    /// For a directory from `open`, pass the cluster in [`Service::health`].
    #[must_use]
    pub fn single(cluster: ClusterId) -> Self {
        let mut setup = Self::new(cluster, ME, [(ME, SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)))]);
        // Replace the options by ones without our placeholder address, so that the node binds no socket.
        setup.options = Options::new(setup.options.identity);
        setup
    }
}

/// A service of one node.
impl<S: Served> Service<S> {
    /// Runs a cluster of one node in `directory`, on threads and without a socket. Blocks while it reads the store.
    ///
    /// A missing or empty directory gets a new store, and so does a volume that is not mounted. To refuse those, use [`Setup::single`].
    /// To add nodes later, [start](Setup::start) it with an address, as node 1 of the cluster in [`health`](Self::health).
    ///
    /// # Errors
    /// [`StartError`], also if the store is open already, was created by a [`Setup`], or has further members.
    pub fn open(directory: impl AsRef<Path>) -> Result<Self, StartError> {
        open(directory.as_ref())
    }
}

fn open<S: Served>(directory: &Path) -> Result<Service<S>, StartError> {
    let new = Setup::single(new_cluster());
    let refusal = match new.create(directory) {
        Ok(()) => return new.start(directory),
        Err(refusal @ StartError::Store(StoreError::Exists { .. })) => refusal,
        Err(error) => return Err(error),
    };
    // The directory is not empty. We don't know the cluster id of its store, so we try to start it with our
    // new id, and read the real one from the `Foreign` error.
    let found = match new.start(directory) {
        // The directory has no store, but other files. Return the error of `create`, because it names one of
        // them.
        Err(StartError::Store(StoreError::Missing { .. })) => return Err(refusal),
        Err(StartError::Store(StoreError::Foreign { found })) => found,
        other => return other,
    };
    if found.cluster.0 >> u32::BITS != DRAWN || found.node != ME {
        return Err(not_alone(found));
    }
    let service = Setup::single(found.cluster).start(directory)?;
    if service.members().len() > 1 {
        service.shutdown();
        let _ = service.join();
        return Err(not_alone(found));
    }
    Ok(service)
}

/// Restores `backup` into `directory`, with a cluster id that [`open`] accepts.
#[cfg(any(feature = "coordination", feature = "events"))]
pub(in crate::driver) fn restore<S: Served>(
    backup: &Path,
    directory: &Path,
) -> Result<super::Restored, super::BackupError> {
    Setup::single(new_cluster()).restore::<S>(backup, directory, |_, _| {})
}

fn new_cluster() -> ClusterId {
    ClusterId(DRAWN << u32::BITS | u64::from(Rng::new().next_u32()))
}

fn not_alone(Identity { cluster, node }: Identity) -> StartError {
    let problem = format!("belongs to {node} of {cluster}: use `start`, with its Setup");
    StartError::Options(ConfigError { field: "directory", problem })
}
