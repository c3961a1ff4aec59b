//! Two coordinators run transfers over two local and two remote databases, under random faults.
//!
//! A transfer commits everywhere or nowhere, each verdict that a caller receives is true, and no branch stays prepared.

mod burst;
mod lost_disks;
#[cfg(feature = "raft")]
mod replicas;

use std::cell::RefCell;
use std::time::Duration;

use quorate::commit::coordinator::Refusal;
use quorate::commit::{Mode, Rejection};
use quorate::driver::transactions::{
    Error, Event, Outcome, ResourceServer, Setup, Status, Transactions, TxId, Vote,
};
use quorate::driver::{Endpoint, NodeHealth, StartError};
use quorate::id::NodeId;
use quorate::testing::simulation::{Boot, Sim, SimNode, Simulation};
use quorate::time::Delay;

use super::databases::{Branch, Databases, LONGEST_LATENCY, State, Transfer};

const COORDINATORS: [NodeId; 2] = [NodeId(1), NodeId(2)];
/// The id of the coordinator that has replicas.
const REPLICATED: NodeId = NodeId(100);
/// Resources prepare in the order of their names, so local and remote ones alternate.
const ALL: [&str; 4] = ["a", "b", "c", "d"];
const LOCAL: [&str; 2] = ["a", "c"];
const REMOTE: [(&str, NodeId); 2] = [("b", NodeId(3)), ("d", NodeId(4))];

const CLIENTS: usize = 4;
const MAX_BURST: u64 = 3;
/// Random faults seldom stop a coordinator whose callers survive, so the clients do that too.
const TRANSFERS_PER_STOP: u64 = 50;
/// About the time in which a vote and a decision become durable.
const DECISION_TIME: Duration = Duration::from_millis(3);
const FEWEST_TRANSACTIONS: usize = 3;
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
const SHORT_INTERVAL: Duration = Duration::from_millis(300);
const PATIENCE: Duration = Duration::from_secs(120);

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn a_transfer_commits_everywhere_or_nowhere() {
    let paths = [
        "committed",
        "aborted",
        "unknown, but committed",
        "busy",
        "overloaded",
        "commit repeated",
        "orphan aborted",
        "in doubt",
    ];
    Simulation::new(0..20).must_reach(paths).run(async |sim| {
        let bank = Bank { sim, databases: Databases::new(sim), transfers: RefCell::default() };
        let databases = bank.databases.clone();
        let coordinators = sim.nodes(COORDINATORS.len(), move |boot| Ok(coordinate(boot, &databases)?));
        let databases = bank.databases.clone();
        let servers = sim.nodes(REMOTE.len(), move |boot| Ok(serve(boot, &databases)?));
        sim.with_faults(sim.concurrently(CLIENTS, async |_| {
            while sim.faults_continue() {
                bank.burst(&coordinators.any()).await;
                sim.delay(LONGEST_PAUSE).await;
            }
        }))
        .await;
        // The last stop waits for its calls.
        sim.sleep(2 * LONGEST_LATENCY).await;
        bank.settle().await;
        for coordinator in coordinators.all() {
            coordinator.call(async |transactions| bank.check_recovery(transactions).await).await.unwrap();
        }
        coordinators.any().call(async |transactions| bank.check_overload(transactions).await).await.unwrap();
        for server in servers.all() {
            server.call(async |server| check_health(&server.health())).await.unwrap();
        }
        bank.judge();
    });
}

fn coordinate(boot: &Boot, databases: &Databases) -> Result<Transactions<Transfer>, StartError> {
    coordinator_setup(boot, databases)?.open(boot.directory())
}

fn coordinator_setup(boot: &Boot, databases: &Databases) -> Result<Setup<Transfer>, StartError> {
    let mut setup = setup(boot, &[boot.me()])?;
    for name in LOCAL {
        setup = setup.resource(name, databases.get(name));
    }
    for (name, node) in REMOTE {
        setup = setup.remote(name, node, address(node));
    }
    Ok(setup)
}

fn serve(boot: &Boot, databases: &Databases) -> Result<ResourceServer<Transfer>, StartError> {
    let (name, setup) = server_setup(boot)?;
    setup.serve(name, databases.get(name), boot.directory())
}

/// Also returns the name of the resource that this node serves.
fn server_setup(boot: &Boot) -> Result<(&'static str, Setup<Transfer>), StartError> {
    let (name, _) = REMOTE.into_iter().find(|(_, node)| *node == boot.me()).unwrap();
    let nodes = [COORDINATORS, REMOTE.map(|(_, node)| node)].concat();
    Ok((name, setup(boot, &nodes)?))
}

fn address(node: NodeId) -> Endpoint {
    format!("{node}:7100").parse().unwrap()
}

/// The setup of a node whose store exists.
fn setup(boot: &Boot, nodes: &[NodeId]) -> Result<Setup<Transfer>, StartError> {
    varied(boot, Setup::among(boot.cluster(), boot.me(), nodes.iter().map(|node| (*node, address(*node)))))
}

/// Lets the seed choose the limits, and creates the store at the first start.
fn varied(boot: &Boot, mut setup: Setup<Transfer>) -> Result<Setup<Transfer>, StartError> {
    let sim = boot.sim();
    boot.vary_limits(&mut setup.options.limits);
    setup.mode = sim.vary("mode", setup.mode, &[Mode::PresumedCommit, Mode::PresumedNothing]);
    setup.parallel_prepares = sim.vary("parallel_prepares", false, &[true]);
    setup.max_calls = sim.vary("max_calls", setup.max_calls, &[1, 2]);
    setup.scan_interval = sim.vary("scan_interval", setup.scan_interval, &[Duration::ZERO]);
    let config = &mut setup.config;
    let short = [Delay::exactly(SHORT_INTERVAL)];
    config.vote_timeout = sim.vary("vote_timeout", config.vote_timeout, &short);
    config.prepare_timeout = sim.vary("prepare_timeout", config.prepare_timeout, &short);
    config.resend_interval = sim.vary("resend_interval", config.resend_interval, &short);
    config.max_transactions =
        sim.vary("max_transactions", config.max_transactions, &[FEWEST_TRANSACTIONS, 8]);
    config.max_tombstones = sim.vary("max_tombstones", config.max_tombstones, &[1, 4]);
    config.set_numbers_reserved(sim.vary("numbers_reserved", config.numbers_reserved(), &[1, 3]));
    config.set_journal_slack(sim.vary("journal_slack", config.journal_slack(), &[1, 8]));
    if boot.is_first() {
        setup.create(boot.directory())?;
    }
    let me = boot.me();
    Ok(setup.on_event(move |event| match event {
        Event::OrphanAborted { .. } => sim.count("orphan aborted"),
        Event::Rejected { reason: Rejection::TooLate, .. } => sim.count("prepare overtaken"),
        Event::InDoubt { .. } => sim.count("in doubt"),
        // Only the two single coordinators share databases with another store.
        Event::ForeignBranch { branch, .. }
            if COORDINATORS.contains(&me) && !branch.is_shared() && branch.tx().coordinator != me =>
        {
            sim.count("branch of the other coordinator");
        }
        Event::Failed { .. }
        | Event::NotPrepared { .. }
        | Event::Crowded { .. }
        | Event::Overdue { .. }
        | Event::Unfinished { .. } => {}
        _ => panic!("a false alarm: {event}"),
    }))
}

fn check_health(health: &NodeHealth) {
    assert!(health.is_running() && health.peers.iter().all(|peer| peer.is_connected), "{health}");
}

/// The clients, and what they were told.
struct Bank {
    sim: Sim,
    databases: Databases,
    transfers: RefCell<Vec<Told>>,
}

#[derive(Debug)]
struct Told {
    branches: usize,
    tx: Option<TxId>,
    /// From the reply, and from a query of the status.
    outcomes: Vec<Outcome>,
}

impl Bank {
    /// Runs a few transfers at once, each over some of the databases.
    async fn burst(&self, coordinator: &SimNode<Transactions<Transfer>>) {
        let sim = self.sim;
        let size = 1 + usize::try_from(sim.random(0..MAX_BURST)).unwrap();
        let burst = async |transactions: &Transactions<Transfer>| {
            let transfer = async |_| {
                let subset = sim.random(1..1 << ALL.len());
                let names = (0..ALL.len()).filter(|at| subset & (1 << at) != 0).map(|at| ALL[at]);
                self.transfer(transactions, &Vec::from_iter(names)).await
            };
            sim.concurrently(size, transfer).await
        };
        _ = sim.timeout(PATIENCE, coordinator.call(burst)).await.expect("a transaction has no reply");
    }

    async fn transfer(&self, transactions: &Transactions<Transfer>, names: &[&str]) -> Result<TxId, Error> {
        let number = self.transfers.borrow().len();
        let transfer = number as Transfer;
        self.transfers.borrow_mut().push(Told { branches: names.len(), tx: None, outcomes: Vec::new() });
        if self.sim.faults_continue() && self.sim.one_in(TRANSFERS_PER_STOP) {
            self.stop_at_decision(transactions.clone(), transfer, names.len());
        }
        let began = self.sim.now();
        let result = transactions.run(names.iter().map(|name| (name, transfer))).await;
        let (path, tx, outcome) = match &result {
            Ok(tx) => ("committed", Some(*tx), Some(Outcome::Commit)),
            Err(Error::Aborted { tx, .. }) => ("aborted", Some(*tx), Some(Outcome::Abort)),
            Err(Error::Unknown { tx, .. }) => ("unknown", *tx, None),
            Err(Error::Busy) => ("busy", None, Some(Outcome::Abort)),
            Err(Error::Stopped) => ("stopped", None, Some(Outcome::Abort)),
            Err(Error::NoLeader) => ("no leader", None, Some(Outcome::Abort)),
            Err(Error::Refused(Refusal::StoreReplaced)) => ("new disk refused", None, Some(Outcome::Abort)),
            Err(error) => panic!("{error:?} has no reason"),
        };
        self.sim.count(path);
        self.transfers.borrow_mut()[number].tx = tx;
        self.transfers.borrow_mut()[number].outcomes.extend(outcome);

        // Only a timeout or a stop lets the reply precede the first commit call of a local resource. A follower cannot
        // know whether its leader has stopped.
        if result.as_ref().is_ok_and(|tx| tx.coordinator != REPLICATED)
            && self.sim.now() - began < SHORT_INTERVAL / 2
            && transactions.health().is_running()
        {
            for branch in self.databases.branches_of(transfer) {
                let is_awaited = LOCAL.contains(&branch.database) && branch.state == State::Voted(Vote::Yes);
                assert!(!is_awaited || branch.commits > 0, "the caller cannot read its write: {branch:?}");
            }
        }
        if let Some(tx) = tx
            && let Ok(Status::Decided { outcome, .. }) = transactions.status(tx).await
        {
            self.transfers.borrow_mut()[number].outcomes.push(outcome);
        }
        result
    }

    /// Stops the coordinator just after the last vote of `transfer`, or a while from now if the votes stay incomplete.
    fn stop_at_decision(&self, transactions: Transactions<Transfer>, transfer: Transfer, branches: usize) {
        let sim = self.sim;
        let databases = self.databases.clone();
        let deadline = sim.now() + SHORT_INTERVAL;
        sim.spawn(async move {
            let has_voted = |branch: &&Branch| matches!(branch.state, State::Voted(_));
            let votes = || databases.branches_of(transfer).iter().filter(has_voted).count();
            while votes() < branches && sim.now() < deadline {
                sim.sleep(DECISION_TIME).await;
            }
            transactions.shutdown_now();
        });
    }

    /// Waits until all branches have finished, and the last replies have arrived.
    async fn settle(&self) {
        let deadline = self.sim.now() + PATIENCE;
        let mut last_work = self.sim.now();
        while self.sim.now() < last_work + 2 * LONGEST_LATENCY {
            self.sim.sleep(SHORT_INTERVAL).await;
            if let Some(branch) = self.databases.unfinished() {
                assert!(self.sim.now() < deadline, "a branch never finishes: {branch:?}");
                last_work = self.sim.now();
            }
        }
    }

    /// The coordinator is healthy, can fill the smallest limit, and has forgotten its transactions.
    async fn check_recovery(&self, transactions: &Transactions<Transfer>) {
        let health = transactions.health();
        check_health(&health);
        let transfer = async |_| self.transfer(transactions, &ALL).await.expect("after the faults");
        self.sim.concurrently(FEWEST_TRANSACTIONS, transfer).await;
        self.settle().await;
        let known = Vec::from_iter(self.transfers.borrow().iter().filter_map(|told| told.tx));
        for tx in known.into_iter().filter(|tx| [health.node, REPLICATED].contains(&tx.coordinator)) {
            assert_eq!(transactions.status(tx).await.unwrap(), Status::Unknown, "{tx} never finishes");
        }
    }

    fn judge(&self) {
        for (transfer, told) in (0..).zip(self.transfers.borrow().iter()) {
            let branches = self.databases.branches_of(transfer);
            let count = |state| branches.iter().filter(|branch| branch.state == state).count();
            let is_nowhere = count(State::Committed) == 0;
            let is_everywhere =
                count(State::Committed) + count(State::Voted(Vote::ReadOnly)) == told.branches;
            assert!(is_everywhere || is_nowhere, "a transfer is not atomic: {told:?}, {branches:?}");
            for outcome in &told.outcomes {
                let is_true = if *outcome == Outcome::Commit { is_everywhere } else { is_nowhere };
                assert!(is_true, "a verdict is false: {told:?}, {branches:?}");
            }
            if told.tx.is_some() && told.outcomes.is_empty() && !is_nowhere {
                self.sim.count("unknown, but committed");
            }
            let is_its_id = |tx| branches.iter().all(|branch| branch.tx == tx);
            assert!(told.tx.is_none_or(is_its_id), "an id is false: {told:?}, {branches:?}");
        }
    }
}
