//! Two-phase commit continues from the stores of `8ab20df7`, and from those of `80fbfbd4` and `02338dec`,
//! whose yes votes have receipts.
//!
//! Node 1 is the coordinator, with the local resource `alice`. Node 2 serves the resource `bob`. The archive also has the
//! files of both resources.
//!
//! | transfer | coordinator | `alice` | `bob` |
//! |---|---|---|---|
//! | 10 | finished | committed | committed |
//! | 50 | decided to commit | its commit has failed | voted yes, and has not received the decision |
//! | 7 | undecided | its prepare was running | voted yes |

mod replicated;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use quorate::driver::transactions::{
    BranchId, Error, Outcome, Resource, ResourceError, ResourceServer, Setup, Status, Transactions, TxId,
    Vote,
};
use quorate::id::NodeId;
use quorate::time::Delay;

use crate::fixture::{CLUSTER, Fixture, Network, PATIENCE, eventually, ok, reply, wait_until};

const COORDINATOR: NodeId = NodeId(1);
const SERVER: NodeId = NodeId(2);

/// A resource in files. A prepare writes the amount to `held/ID`, and a commit replaces that file with `booked/ID`.
struct Account {
    directory: PathBuf,
    /// The amounts whose prepare does not return yet.
    slow_prepares: Mutex<BTreeSet<i64>>,
    failing_commit: Option<i64>,
    adds_receipts: bool,
    /// The receipts that commits have received, each with the amount of its commit.
    received: Mutex<BTreeSet<(i64, String)>>,
}

impl Account {
    fn open(fixture: &Fixture, name: &str) -> Self {
        let directory = fixture.path(name);
        for state in ["held", "booked"] {
            fs::create_dir_all(directory.join(state)).unwrap();
        }
        Self {
            directory,
            slow_prepares: Mutex::default(),
            failing_commit: None,
            adds_receipts: false,
            received: Mutex::default(),
        }
    }

    /// Whether the commit of `amount` has received the receipt that its prepare had added.
    fn has_received_receipt(&self, amount: i64) -> bool {
        self.received.lock().unwrap().contains(&(amount, receipt(amount)))
    }

    fn file(&self, state: &str, id: &str) -> PathBuf {
        self.directory.join(state).join(id)
    }

    fn ids(&self, state: &str) -> Vec<String> {
        let files = fs::read_dir(self.directory.join(state)).unwrap();
        files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect()
    }

    fn amount(&self, state: &str, id: &str) -> Option<i64> {
        fs::read_to_string(self.file(state, id)).ok()?.parse().ok()
    }

    /// In ascending order.
    fn amounts(&self, state: &str) -> Vec<i64> {
        let mut amounts = Vec::from_iter(self.ids(state).iter().filter_map(|id| self.amount(state, id)));
        amounts.sort_unstable();
        amounts
    }

    fn transaction_that_holds(&self, amount: i64) -> Option<TxId> {
        let id = self.ids("held").into_iter().find(|id| self.amount("held", id) == Some(amount))?;
        Some(id.parse::<BranchId>().unwrap().tx())
    }

    /// Calls are repeated, so a missing file is no error.
    fn release(&self, id: &BranchId) -> Result<(), ResourceError> {
        match fs::remove_file(self.file("held", &id.to_string())) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}

fn receipt(amount: i64) -> String {
    format!("ticket {amount}")
}

impl Resource<i64> for Account {
    async fn prepare(&self, id: &BranchId, amount: &i64) -> Result<Vote, ResourceError> {
        if self.adds_receipts {
            id.add_receipt(&receipt(*amount));
        }
        fs::write(self.file("held", &id.to_string()), amount.to_string())?;
        wait_until("the end of a slow prepare", || !self.slow_prepares.lock().unwrap().contains(amount));
        Ok(Vote::Yes)
    }

    /// Books the amount that the node has stored, so that the test checks it.
    async fn commit(&self, id: &BranchId, amount: &i64) -> Result<(), ResourceError> {
        if self.failing_commit == Some(*amount) {
            return Err("the account is down".into());
        }
        self.received.lock().unwrap().extend(id.receipts().map(|line| (*amount, line.to_owned())));
        fs::write(self.file("booked", &id.to_string()), amount.to_string())?;
        self.release(id)
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.release(id)
    }

    async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
        Ok(self.ids("held"))
    }
}

fn setup(network: &Network, me: NodeId) -> Setup<i64> {
    let mut setup = Setup::node(CLUSTER, me, network.socket(me));
    network.attach(&mut setup.options);
    setup.config.resend_interval = Delay::exactly(Duration::from_millis(100));
    // No timeout may abort a transaction in place of the recovery.
    setup.config.vote_timeout = Delay::exactly(2 * PATIENCE);
    setup.config.prepare_timeout = setup.config.vote_timeout;
    // The archive has branches that were prepared while another resource was slow.
    setup.parallel_prepares = true;
    setup.on_event(|_| {})
}

fn start_coordinator(fixture: &Fixture, network: &Network, alice: &Arc<Account>) -> Transactions<i64> {
    let setup = setup(network, COORDINATOR).resource("alice", Arc::clone(alice));
    setup.remote("bob", SERVER, network.socket(SERVER)).open(fixture.store(COORDINATOR)).unwrap()
}

fn start_server(fixture: &Fixture, network: &Network, bob: &Arc<Account>) -> ResourceServer<i64> {
    let setup = setup(network, SERVER).peer(COORDINATOR, network.socket(COORDINATOR));
    setup.serve("bob", Arc::clone(bob), fixture.store(SERVER)).unwrap()
}

fn transfer(amount: i64) -> [(&'static str, i64); 2] {
    [("alice", -amount), ("bob", amount)]
}

fn is_committed(status: &Status) -> bool {
    matches!(status, Status::Decided { outcome: Outcome::Commit, .. })
}

fn write(fixture: &Fixture, adds_receipts: bool) {
    let network = Network::new();
    for me in [COORDINATOR, SERVER] {
        setup(&network, me).create(fixture.store(me)).unwrap();
    }
    let slow_prepares = Mutex::new([-50, -7].into());
    let account = |name| Account { adds_receipts, ..Account::open(fixture, name) };
    let alice = Arc::new(Account { slow_prepares, failing_commit: Some(-50), ..account("alice") });
    let bob = Arc::new(account("bob"));
    let coordinator = start_coordinator(fixture, &network, &alice);
    let server = start_server(fixture, &network, &bob);
    let [decided, undecided] = [50, 7].map(|amount| {
        drop(coordinator.run(transfer(amount)));
        eventually("a prepare", || bob.transaction_that_holds(amount))
    });

    // The end of a later transaction shows that the coordinator has received the earlier votes of `bob`.
    let finished = ok(coordinator.run(transfer(10)));
    wait_until("the end of a transaction", || ok(coordinator.status(finished)) == Status::Unknown);
    server.shutdown_now();
    ok(server.join_async());

    alice.slow_prepares.lock().unwrap().remove(&-50);
    wait_until("the decision", || is_committed(&ok(coordinator.status(decided))));
    assert_eq!(ok(coordinator.status(undecided)), Status::Undecided);

    // The last prepare may return only when the node cannot record its vote.
    coordinator.shutdown_now();
    wait_until("the stop", || matches!(reply(coordinator.status(undecided)), Err(Error::Stopped)));
    alice.slow_prepares.lock().unwrap().clear();
    ok(coordinator.join_async());
}

#[test]
fn a_decided_transfer_commits_and_an_undecided_one_aborts() {
    let (_exclusive, fixture) = Fixture::unpack("8ab20df7/transactions", |fixture| write(fixture, false));
    finish_stored_transfers(&fixture);
}

#[test]
fn a_decided_transfer_commits_with_its_stored_receipts() {
    assert_transfers_finish_with_receipts("80fbfbd4/transactions");
}

#[test]
fn transfers_of_0_1_4_finish() {
    assert_transfers_finish_with_receipts("02338dec/transactions");
}

fn assert_transfers_finish_with_receipts(archive: &str) {
    let (_exclusive, fixture) = Fixture::unpack(archive, |fixture| write(fixture, true));
    assert!(fixture.store_contains(COORDINATOR, &receipt(-50)));
    assert!(fixture.store_contains(SERVER, &receipt(50)));
    let [alice, bob] = finish_stored_transfers(&fixture);
    assert!(alice.has_received_receipt(-50));
    assert!(bob.has_received_receipt(50));
}

/// Returns `alice` and `bob`. They add no receipts, so each one that they have received is from the archive.
fn finish_stored_transfers(fixture: &Fixture) -> [Arc<Account>; 2] {
    let [alice, bob] = ["alice", "bob"].map(|name| Arc::new(Account::open(fixture, name)));
    assert_eq!((alice.amounts("held"), alice.amounts("booked")), (vec![-50, -7], vec![-10]));
    assert_eq!((bob.amounts("held"), bob.amounts("booked")), (vec![7, 50], vec![10]));
    let decided = bob.transaction_that_holds(50).unwrap();

    // The coordinator finishes the local branches alone, and retains its decision for `bob`.
    let network = Network::new();
    let coordinator = start_coordinator(fixture, &network, &alice);
    assert!(is_committed(&ok(coordinator.status(decided))));
    wait_until("the end of the local branches", || alice.ids("held").is_empty());
    assert_eq!(alice.amounts("booked"), [-50, -10]);

    let server = start_server(fixture, &network, &bob);
    wait_until("the end of the remote branches", || bob.ids("held").is_empty());
    assert_eq!(bob.amounts("booked"), [10, 50]);
    wait_until("the end of the transaction", || ok(coordinator.status(decided)) == Status::Unknown);

    // The old release issued three consecutive ids, beginning with that of the decided transaction.
    let new = ok(coordinator.run(transfer(1)));
    assert!(new.number > decided.number + 2, "{new} repeats an id");
    wait_until("the new transaction", || ok(coordinator.status(new)) == Status::Unknown);
    assert_eq!((alice.amounts("booked"), bob.amounts("booked")), (vec![-50, -10, -1], vec![1, 10, 50]));

    coordinator.shutdown();
    server.shutdown();
    ok(coordinator.join_async());
    ok(server.join_async());
    [alice, bob]
}
