//! A service of one node, in one directory and without a socket.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use super::{BackupError, Restored, Served, Service, Setup};
use crate::config::ConfigError;
use crate::driver::event_loop::error::StartError;
use crate::driver::network::options::Options;
use crate::driver::runtime::Rng;
use crate::driver::store::StoreError;
use crate::durable::Identity;
use crate::id::{ClusterId, NodeId};

const ME: NodeId = NodeId(1);
/// The upper half of each cluster id that this file has drawn. It starts no other store, since that node may have peers.
const DRAWN: u64 = 0x6576;

/// The setup of node 1 alone.
pub(in crate::driver) fn setup(cluster: ClusterId) -> Setup {
    let mut setup = Setup::new(cluster, ME, [(ME, SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)))]);
    // These options have no address to listen on.
    setup.options = Options::new(setup.options.identity);
    setup
}

/// Starts the node in `directory`. Creates its store first, if there is none.
pub(in crate::driver) fn open<S: Served>(directory: &Path) -> Result<Service<S>, StartError> {
    let new = setup(new_cluster());
    match new.create(directory) {
        Ok(()) | Err(StartError::Store(StoreError::Exists { .. })) => {}
        Err(error) => return Err(error),
    }
    let found = match new.start(directory) {
        Err(StartError::Store(StoreError::Foreign { found })) => found,
        created => return created,
    };
    if found.cluster.0 >> u32::BITS != DRAWN || found.node != ME {
        return Err(not_alone(found));
    }
    let service = setup(found.cluster).start(directory)?;
    if service.members().len() > 1 {
        service.shutdown();
        let _ = service.join();
        return Err(not_alone(found));
    }
    Ok(service)
}

/// Prepares `directory` for [`open`].
pub(in crate::driver) fn restore<S: Served>(
    backup: &Path,
    directory: &Path,
) -> Result<Restored, BackupError> {
    setup(new_cluster()).restore::<S>(backup, directory, |_, _| {})
}

fn new_cluster() -> ClusterId {
    ClusterId(DRAWN << u32::BITS | u64::from(Rng::new().next_u32()))
}

fn not_alone(Identity { cluster, node }: Identity) -> StartError {
    let problem = format!("belongs to {node} of {cluster}: use `start`, with its Setup");
    StartError::Options(ConfigError { field: "directory", problem })
}
