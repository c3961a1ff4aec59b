//! Simulates what an operator does to a replicated service: replacing a node, backing up and restoring.

use core::error::Error;
use core::time::Duration;

use super::{Boot, Daemon, Sim, SimNode, SimNodes};
use crate::driver::runtime::lock;
use crate::driver::service::{Location, Served, Service, Setup};
use crate::id::{ClusterId, NodeId};
use crate::raft::{MemberChange, Status};
use crate::replicated::StateMachine;

/// The path at which the first node of a restored cluster stores the backup file.
const BACKUP_FILE: &str = "/restore/backup";
const FOUNDING: Duration = Duration::from_secs(10);
const FOUNDING_CHECK: Duration = Duration::from_millis(500);

/// A program with one replicated [`Service`]. Its nodes can be [replaced](SimNodes::replace), [backed up](SimNodes::back_up) and
/// [restored](SimNodes::restore).
///
/// The program must start from [`Boot::service_setup`], in [`Boot::directory`].
pub trait ServiceDaemon: Daemon {
    /// The state machine.
    type State: Served;

    /// The service of this node.
    fn service(&self) -> &Service<Self::State>;
}

/// The acts of an operator. Each [retries](Self::retry) its steps, so it also works under faults.
///
/// # Panics
/// A step has failed for two minutes without a fault, for example because a majority is destroyed.
impl<H: ServiceDaemon> SimNodes<H> {
    /// [Destroys](SimNode::destroy) the member `lost`, and gives its vote to a new node. Returns that node once the change is committed.
    ///
    /// A new cluster needs all of its founders once. So `lost` first gets up to 10 s to found the cluster, unless it has done so.
    pub async fn replace(&self, lost: NodeId) -> SimNode<H> {
        let (sim, node) = (Sim(()), self.get(lost));
        let is_founding = async |handle: &H| handle.service().health().cluster_identity.is_none();
        let founded = async {
            while node.call(&is_founding).await == Ok(true) {
                sim.sleep(FOUNDING_CHECK).await;
            }
        };
        sim.timeout(FOUNDING, founded).await;
        node.destroy();
        self.enrol(Some(lost)).await
    }

    /// Starts one more node, and returns it once it is a voter.
    pub async fn add_voter(&self) -> SimNode<H> {
        self.enrol(None).await
    }

    /// The bytes of a [backup](Service::backup) from a random node. It has each write that was acknowledged before this call.
    pub async fn back_up(&self) -> Vec<u8> {
        self.retry(async |node| -> Result<_, Box<dyn Error>> {
            let service = node.service().clone();
            // `backup_to` blocks, so run it in a task of its own. Otherwise it would stall the test's clients
            // that share the caller's task.
            let written = Sim(()).spawn(async move {
                let mut bytes = Vec::new();
                service.backup_to(&mut bytes, |_, _| {}).map(|_| bytes)
            });
            Ok(written.await??)
        })
        .await
    }

    /// Destroys all nodes, and [restores](Setup::restore) `backup` into a new cluster of `count` voters. They run the same
    /// program, with new ids for the nodes and for the cluster. The first node finds its store created already.
    ///
    /// An invalid backup fails the run. The backup is read with the state that the program has passed to [`Setup::with_state`]. For
    /// other settings, use [`restore_with`](Self::restore_with).
    ///
    /// # Panics
    /// `count` is 0.
    pub async fn restore(&self, backup: &[u8], count: usize) -> Self {
        let old_host = Sim(()).world().host(self.first_host()).expect("each node has a host");
        let setup = move |boot: &Boot| {
            let prototype =
                lock(&old_host.prototype).as_ref().and_then(|it| it.downcast_ref().map(H::State::empty));
            match prototype {
                Some(prototype) => boot.service_setup().with_state(prototype),
                None => boot.service_setup(),
            }
        };
        self.restore_with(backup, count, setup).await
    }

    /// As [`restore`](Self::restore), and reads the backup with this `setup`.
    ///
    /// # Panics
    /// `count` is 0.
    pub async fn restore_with(
        &self,
        backup: &[u8],
        count: usize,
        setup: impl Fn(&Boot) -> Setup + Send + Sync + 'static,
    ) -> Self {
        assert!(count > 0, "count is 0, but a cluster needs at least one node");
        self.all().iter().for_each(SimNode::destroy);
        let sim = Sim(());
        let cluster = ClusterId(sim.unused_id().0);
        let program = self.program();
        let backup = backup.to_vec();
        let restored = sim.nodes(1, move |boot| {
            let mut boot = boot.restored_as(cluster);
            if boot.is_first() && !boot.is_joining() {
                boot.write_file(BACKUP_FILE, &backup)?;
                _ = setup(&boot).restore::<H::State>(BACKUP_FILE, boot.directory(), |_, _| {})?;
                boot.is_first = false;
            }
            program(&boot)
        });
        for _ in 1..count {
            restored.add_voter().await;
        }
        restored
    }

    async fn enrol(&self, replaces: Option<NodeId>) -> SimNode<H> {
        let joiner = self.add();
        let node = joiner.id();
        let address = Location::try_from(joiner.address()).expect("a simulated address is valid").to_bytes();
        let store_of_joiner = async |handle: &H| {
            let store = handle.service().joining_store();
            store
                .filter(|_| Sim(()).host() == joiner.host())
                .ok_or("it does not wait to join: start from `Boot::service_setup`")
        };
        let store = self.retry(store_of_joiner).await;

        // An earlier attempt may have added the node even though it returned an error. So each attempt looks
        // at the current membership to decide what is left to do.
        self.retry(async |handle| -> Result<(), Box<dyn Error>> {
            let service = handle.service();
            let address = address.clone();
            match service.members().iter().find(|member| member.node == node).map(|member| member.status) {
                None => {
                    let add = MemberChange::Add { node, store, address };
                    service.change_members([add, MemberChange::Promote { node, replaces }]).await?;
                    Err(format!("{node} is added, and has no vote yet").into())
                }
                // The node is listed as a voter, but that may not be committed yet. Moving it to the address
                // that it already has changes nothing, and succeeds only once the promotion is committed.
                Some(Status::Voter) => {
                    Ok(service.change_members([MemberChange::Move { node, address }]).await?)
                }
                Some(status) => Err(format!("{node} is {status:?}").into()),
            }
        })
        .await;
        joiner
    }
}

impl<S: Served> ServiceDaemon for Service<S> {
    type State = S;

    fn service(&self) -> &Self {
        self
    }
}

#[cfg(feature = "coordination")]
impl ServiceDaemon for crate::driver::coordination::KeyspaceNode {
    type State = crate::coordination::keyspace::Keyspace;

    fn service(&self) -> &Service<Self::State> {
        self.service()
    }
}

#[cfg(feature = "events")]
impl ServiceDaemon for crate::driver::events::EventNode {
    type State = crate::events::EventLog;

    fn service(&self) -> &Service<Self::State> {
        self.service()
    }
}
