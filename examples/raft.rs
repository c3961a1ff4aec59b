//! Raft: a committed write survives the crash of the leader, and a node that has fallen behind is restored
//! from a snapshot.
//!
//! ```text
//! cargo run --example raft
//! ```
//!
//! Three nodes replicate an account balance. `testing::Cluster` plays the network, the disks and the clock,
//! so the story runs in virtual time and is the same on every run. `docs/embed/event-loop.md` shows how to
//! run the same machine on real ones.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::raft::{Config, Fate, Index, Member, Notice, Raft, Request};
use quorate::testing::{Application, Cluster, Node, Random};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Long enough for an election, and for the new leader to reach its followers.
const A_WHILE: Duration = Duration::from_secs(2);
/// Raft echoes the id of a request in its reply. We never have two requests in flight, so one id is enough.
const ID: RequestId = RequestId(1);

/// A command is the amount of a deposit.
type Machine = Raft<u64>;

/// The replicated state of one node. It is kept in memory, so a crash loses it.
#[derive(Clone, Copy, Default)]
struct Account {
    balance: u64,
    /// The index of the last log entry that `balance` includes.
    applied: Index,
    is_from_snapshot: bool,
}

/// The application at each node. Raft only orders the commands; applying them is up to us.
#[derive(Default)]
struct Accounts(BTreeMap<NodeId, Account>);

impl Application<Machine> for Accounts {
    fn on_notice(&mut self, node: &Node<Machine>, notice: &Notice<u64>) -> Option<Request<u64>> {
        let account = self.0.entry(node.id()).or_default();
        match notice {
            Notice::Committed { first, entries } => {
                for (index, entry) in (first.0..).zip(entries.iter()) {
                    // Raft's own entries, such as the first one of a new leader, have no command.
                    account.balance += entry.command().unwrap_or(&0);
                    account.applied = Index(index);
                }
                None
            }
            // The next entry that we need has been discarded, so we must load the snapshot that replaced it.
            Notice::Restore { snapshot } => {
                account.applied = snapshot.last.index;
                Some(Request::ReadSnapshot { id: ID, index: account.applied, chunk: 0 })
            }
            // Our snapshots have a single chunk. With more, we would read the next one here.
            Notice::SnapshotChunk { data, .. } => {
                account.balance = u64::from_le_bytes(data[..].try_into().expect("we have saved 8 bytes"));
                account.is_from_snapshot = true;
                Some(Request::Restored { index: account.applied })
            }
            _ => None,
        }
    }
}

type Bank = Cluster<Machine, Accounts>;

fn main() {
    let mut bank = Bank::with_application(Random::Seeded(7), Accounts::default());
    let mut config = Config::new(ClusterId(1), NODES);
    // By default, a snapshot leaves many entries in the log for slow followers. Our log is too short for that.
    config.trailing_entries = 0;
    for me in NODES {
        bank.add(me, Member { me, config: config.clone().into() });
    }

    let first = elect(&mut bank);
    deposit(&mut bank, first, 100);

    bank.crash(first, 0);
    bank.application.0.remove(&first);
    println!("{first} crashes.");

    // A majority stored the deposit before it was committed, and only a node that has it can win the election.
    let second = elect(&mut bank);
    println!("The deposit has survived: the balance at {second} is {}.", account(&bank, second).balance);
    assert_eq!(account(&bank, second).balance, 100);

    deposit(&mut bank, second, 20);
    deposit(&mut bank, second, 3);
    save_snapshot(&mut bank, second);

    bank.restart(first);
    bank.advance(A_WHILE);
    let restored = account(&bank, first);
    println!("{first} restarts. The entries that it has missed are gone, so {second} sends the snapshot.");
    println!("The balance at {first} is {}.", restored.balance);
    assert!(restored.is_from_snapshot);
    assert_eq!(NODES.map(|node| account(&bank, node).balance), [123; 3]);
}

fn account(bank: &Bank, node: NodeId) -> Account {
    bank.application.0[&node]
}

fn elect(bank: &mut Bank) -> NodeId {
    bank.advance(A_WHILE);
    let leader = bank.find(Raft::is_leader).expect("a majority is running");
    println!("{leader} is elected leader.");
    leader
}

fn deposit(bank: &mut Bank, leader: NodeId, amount: u64) {
    bank.request(leader, Request::Propose { id: ID, commands: [amount].into() });
    // Raft reports whether the proposal is committed or lost, after it has delivered the entry to `Accounts`.
    bank.deliver_all();
    let is_committed = |notice| matches!(notice, Notice::Settled { outcome: Fate::Committed { .. }, .. });
    assert!(bank.take_notices(leader).into_iter().any(is_committed));
    println!("A deposit of {amount} is committed. The balance is {}.", account(bank, leader).balance);
}

/// Hands the node's state to Raft, which then discards the log entries that this state includes.
fn save_snapshot(bank: &mut Bank, node: NodeId) {
    let Account { balance, applied, .. } = account(bank, node);
    let data = balance.to_le_bytes().to_vec().into();
    bank.request(node, Request::SaveSnapshot { id: ID, index: applied, chunk: 0, data, is_last: true });
    bank.expect_notice(node, |notice| matches!(notice, Notice::SnapshotSaved { .. }));
    println!("{node} saves a snapshot, and discards its log up to entry {}.", applied.0);
}

#[test]
fn a_write_survives_and_a_follower_is_restored() {
    main();
}
