//! Imports a directory whose store is a plain map of tasks. That store remains beside the new one.

use std::error::Error;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::Path;

use quorate::clock::Epoch;
use quorate::config::Member;
use quorate::crdt::sync::{AntiEntropy, Cell, Changes, Config, Incarnation};
use quorate::crdt::{Crdt, Document, MapOp, Replica};
use quorate::driver::{StoreError, StoreReader};
use quorate::durable::{Identity, Recover};
use quorate::id::{ClusterId, NodeId};

use crate::list::{Board, BoardOp, Tasks};

/// The cluster of processes that exchange plain maps.
const CLUSTER: ClusterId = ClusterId(1);
/// The author of imported tasks: no process has this number.
const IMPORTER: NodeId = NodeId(u64::MAX);

/// The tasks of such a store in `directory`. Empty if there is none.
pub(crate) fn read(directory: &Path, me: NodeId) -> Result<Crdt<Document<Board>>, Box<dyn Error>> {
    let mut board = Crdt::default();
    let store = match StoreReader::<Cell<Tasks>, Changes<Tasks>>::open(directory) {
        Err(StoreError::Missing { .. }) => return Ok(board),
        opened => opened?,
    };
    if store.identity() != (Identity { cluster: CLUSTER, node: me }) {
        return Err(StoreError::Foreign { found: store.identity() }.into());
    }
    let member = Member { me, config: Config::new(CLUSTER, [me]).into() };
    let replica = AntiEntropy::<Tasks>::recover(Incarnation { member, epoch: Epoch::random() }, &store, 0)?;
    for (task, done) in replica.state().iter() {
        let (Some(is_done), Some(at)) = (done.value(), done.written_at()) else { continue };
        // Each process imports a task as the same event. So a late import cannot undo what the others have changed since theirs.
        let epoch = BuildHasherDefault::<DefaultHasher>::new().hash_one((task, is_done, at));
        let mut author = Replica::new(IMPORTER, Epoch(epoch));
        author.set_wall_time(at.wall_ms());
        let _ = board.apply(&mut author, BoardOp::Tasks(MapOp::Update(task.clone(), *is_done)))?;
    }
    Ok(board)
}
