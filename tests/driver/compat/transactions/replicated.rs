//! A replicated coordinator continues from the stores of `0423ce6b`, and from those of `80fbfbd4` and
//! `02338dec`, which have level 1 and receipts.
//!
//! Three replicas share the resources `alice` and `bob`. Work is stored with the names of its fields. The stores have no
//! snapshot, because a coordinator writes its first one after about 16 MiB of log.
//!
//! | transfer | coordinator | `alice` | `bob` |
//! |---|---|---|---|
//! | 10 | finished | committed | committed |
//! | 50 | decided to commit | its commit has failed | committed |
//! | 30 | decided to commit | committed | its commit has failed |
//! | 7 | undecided | voted yes | its prepare was running |

use std::sync::Arc;
use std::time::Duration;

use quorate::Payload;
use quorate::driver::transactions::{
    BranchId, Error, Resource, ResourceError, Setup, Status, Transactions, TxId, Vote,
};
use quorate::id::NodeId;
use quorate::time::Delay;
use serde::{Deserialize, Serialize};

use super::{Account, is_committed, receipt};
use crate::fixture::{CLUSTER, Fixture, NODES, Network, PATIENCE, eventually, ok, reply, wait_until};

const COORDINATOR: NodeId = NodeId(100);

type Replica = Transactions<Booking>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Booking {
    amount: i64,
}

impl Payload for Booking {
    fn size_bytes(&self) -> usize {
        size_of::<i64>()
    }
}

/// An account whose work is a [`Booking`].
struct SharedAccount(Arc<Account>);

impl Resource<Booking> for SharedAccount {
    async fn prepare(&self, id: &BranchId, booking: &Booking) -> Result<Vote, ResourceError> {
        self.0.prepare(id, &booking.amount).await
    }

    async fn commit(&self, id: &BranchId, booking: &Booking) -> Result<(), ResourceError> {
        self.0.commit(id, &booking.amount).await
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.0.abort(id).await
    }

    async fn prepared(&self, prefix: &str) -> Result<Vec<String>, ResourceError> {
        self.0.prepared(prefix).await
    }
}

fn setup(network: &Network, me: NodeId, alice: &Arc<Account>, bob: &Arc<Account>) -> Setup<Booking> {
    let mut setup = Setup::replicated(CLUSTER, COORDINATOR, me, Network::addresses(&NODES))
        .shared("alice", SharedAccount(Arc::clone(alice)))
        .shared("bob", SharedAccount(Arc::clone(bob)));
    network.attach(&mut setup.options);
    setup.raft.as_mut().unwrap().disk_timeout = PATIENCE;
    setup.config.resend_interval = Delay::exactly(Duration::from_millis(100));
    // No timeout may abort a transaction in place of the recovery.
    setup.config.vote_timeout = Delay::exactly(2 * PATIENCE);
    setup.config.prepare_timeout = setup.config.vote_timeout;
    setup.on_event(|_| {})
}

fn transfer(amount: i64) -> [(&'static str, Booking); 2] {
    super::transfer(amount).map(|(name, amount)| (name, Booking { amount }))
}

fn wait_for_end(replica: &Replica, tx: TxId) {
    wait_until("the end of a transaction", || matches!(reply(replica.status(tx)), Ok(Status::Unknown)));
}

fn wait_for_level_1(replicas: &[Replica]) {
    wait_until("level 1", || replicas.iter().all(|it| it.cluster().unwrap().health().status.level == 1));
}

fn write(fixture: &Fixture, adds_receipts: bool) {
    let account = |name| Account { adds_receipts, ..Account::open(fixture, name) };
    let alice = Arc::new(Account { failing_commit: Some(-50), ..account("alice") });
    let bob = Arc::new(Account { failing_commit: Some(30), ..account("bob") });
    let network = Network::new();
    let replicas = NODES.map(|me| {
        let setup = setup(&network, me, &alice, &bob);
        setup.create(fixture.store(me)).unwrap();
        setup.open(fixture.store(me)).unwrap()
    });
    if adds_receipts {
        wait_for_level_1(&replicas);
    }
    wait_for_end(&replicas[0], ok(replicas[0].run(transfer(10))));
    let decided = [50, 30].map(|amount| ok(replicas[0].run(transfer(amount))));
    bob.slow_prepares.lock().unwrap().insert(7);
    drop(replicas[0].run(transfer(7)));
    let undecided = eventually("a prepare", || bob.transaction_that_holds(7));
    assert!(decided.into_iter().all(|tx| is_committed(&ok(replicas[0].status(tx)))));
    assert_eq!(ok(replicas[0].status(undecided)), Status::Undecided);

    // The last prepare may return only when no replica can record its vote.
    replicas.iter().for_each(Replica::shutdown_now);
    for replica in &replicas {
        wait_until("the stop", || matches!(reply(replica.status(undecided)), Err(Error::Stopped)));
    }
    bob.slow_prepares.lock().unwrap().clear();
    replicas.iter().for_each(|replica| ok(replica.join_async()));
}

#[test]
fn replicas_commit_decided_transfers_and_abort_the_rest() {
    let (_exclusive, fixture) =
        Fixture::unpack("0423ce6b/transactions-replicated", |fixture| write(fixture, false));
    finish_stored_transfers(&fixture);
}

#[test]
fn replicas_commit_decided_transfers_with_their_receipts() {
    assert_transfers_finish_with_receipts("80fbfbd4/transactions-replicated");
}

#[test]
fn replicas_of_0_1_4_finish_their_transfers() {
    assert_transfers_finish_with_receipts("02338dec/transactions-replicated");
}

fn assert_transfers_finish_with_receipts(archive: &str) {
    let (_exclusive, fixture) = Fixture::unpack(archive, |fixture| write(fixture, true));
    assert!(NODES.iter().all(|node| fixture.store_contains(*node, &receipt(-50))));
    let [alice, bob] = finish_stored_transfers(&fixture);
    assert!(alice.has_received_receipt(-50));
    assert!(bob.has_received_receipt(30));
}

/// Returns `alice` and `bob`. They add no receipts, so each one that they have received is from the archive.
fn finish_stored_transfers(fixture: &Fixture) -> [Arc<Account>; 2] {
    assert!(
        NODES.iter().all(|node| fixture.store_contains(*node, "amount")),
        "a replica lacks work with names"
    );
    let [alice, bob] = ["alice", "bob"].map(|name| Arc::new(Account::open(fixture, name)));
    assert_eq!((alice.amounts("held"), alice.amounts("booked")), (vec![-50, -7], vec![-30, -10]));
    assert_eq!((bob.amounts("held"), bob.amounts("booked")), (vec![7, 30], vec![10, 50]));
    let stored = [(&alice, -50), (&bob, 30), (&bob, 7)]
        .map(|(account, amount)| account.transaction_that_holds(amount).unwrap());
    assert!(stored.iter().all(|tx| tx.coordinator == COORDINATOR));

    // Only the replicated log has the decisions, and the amounts to book.
    let network = Network::new();
    let replicas = NODES.map(|me| setup(&network, me, &alice, &bob).open(fixture.store(me)).unwrap());
    wait_until("the end of the branches", || alice.ids("held").is_empty() && bob.ids("held").is_empty());
    // A new leader may repeat a commit, which empties its file for a moment.
    wait_until("the bookings of the decided transfers only", || {
        alice.amounts("booked") == [-50, -30, -10] && bob.amounts("booked") == [10, 30, 50]
    });
    stored.into_iter().for_each(|tx| wait_for_end(&replicas[0], tx));

    // A cluster of `0423ce6b` raises its level too.
    wait_for_level_1(&replicas);

    // An election on a loaded machine aborts a transaction, or hides its outcome.
    let new = eventually("a new transaction", || match reply(replicas[1].run(transfer(1))) {
        Err(Error::Aborted { .. } | Error::NoLeader | Error::Unknown { .. }) => None,
        result => Some(result.unwrap()),
    });
    assert!(stored.iter().all(|old| new.number > old.number), "{new} repeats an id");
    wait_until("the new bookings", || {
        alice.amounts("booked").contains(&-1) && bob.amounts("booked").contains(&1)
    });

    replicas.iter().for_each(Replica::shutdown_now);
    replicas.iter().for_each(|replica| ok(replica.join_async()));
    [alice, bob]
}
