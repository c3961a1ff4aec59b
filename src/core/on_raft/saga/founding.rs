//! Disaster recovery: turns the store of one surviving replica into the store of a new cluster, in which all
//! open sagas are held (see `workflow/hold.rs`).

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use crate::config::{ConfigError, require};
use crate::durable::{DurableState, Identity};
use crate::id::ClusterId;
use crate::on_raft::adapter::stored::{Batch, StoredMachine};
use crate::on_raft::{ChangeOf, Member};
use crate::raft::{self, Cell, Entry, Index, Position, StoreId};
use crate::replicated::backup::BackupFault;
use crate::saga::workflow::{self, Engine};

/// The result of a disaster recovery of sagas. `Display` gives the report for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "it says what may be lost"]
pub struct RecoveredSagas {
    /// The node of the old cluster that the sagas come from.
    pub source: Identity,
    /// The last entry of the old cluster on that node's disk. Later writes are lost.
    pub last: Position,
    /// The new cluster, and its only node.
    pub founder: Identity,
    /// The number of open sagas, which are now held.
    pub held: usize,
}

/// Returns the records of the store of `founder`, in batches that must be written in order. If writing them
/// is interrupted, the store refuses to start. `store` must be random, and `unix_time` is the wall clock.
///
/// # Errors
/// `survivor` is empty or unusable, or `founder` is not the only voter of a cluster with a new id.
pub fn recover_sagas(
    survivor: &impl DurableState<Cell, Entry<ChangeOf<Engine>>>,
    founder: &Member<workflow::Member>,
    store: StoreId,
    unix_time: Duration,
) -> Result<(RecoveredSagas, Vec<Batch<Engine>>), BackupFault> {
    let mut stored = StoredMachine::<Engine>::read(survivor).map_err(BackupFault::Recover)?;
    let source = stored.owner;
    let last = stored.last;
    if last.index == Index(0) {
        return Err(BackupFault::Empty);
    }
    check_founder(&founder.raft, source.cluster).map_err(BackupFault::Setup)?;
    let mut old = founder.machine.clone();
    Arc::make_mut(&mut old.config).cluster = source.cluster;
    let cluster = founder.machine.config.cluster;
    let held = Engine::hold_all(old, &mut stored.image, cluster).map_err(BackupFault::Recover)?;
    let batches = stored.into_founding_records(&founder.raft, store, unix_time)?;
    let founder = Identity { cluster: founder.raft.config.cluster, node: founder.raft.me };
    Ok((RecoveredSagas { source, last, founder, held }, batches))
}

fn check_founder(raft::Member { me, config }: &raft::Member, old: ClusterId) -> Result<(), ConfigError> {
    let cluster = config.cluster;
    require!(cluster != old, "cluster", "is {cluster}, as in the old cluster: give the new one another id");
    require!(
        config.voters == [*me],
        "nodes",
        "must name only {me}, as a voter: recover one node, and let the others join it"
    );
    Ok(())
}

impl fmt::Display for RecoveredSagas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source, last: Position { term, index }, founder, held } = self;
        writeln!(f, "{} is the only member of the new {}.", founder.node, founder.cluster)?;
        write!(f, "It has the sagas of {} of {} ", source.node, source.cluster)?;
        writeln!(f, "up to index {}, term {}. Later starts and results are lost.", index.0, term.0)?;
        writeln!(f, "Open sagas on hold: {held}. Every new saga is held too, until you lift the hold.")?;
        writeln!(f, "Before you release a saga, record what the other systems have done for it.")?;
        write!(f, "Stop all nodes of {}, and never start them again: they would call steps.", source.cluster)
    }
}
