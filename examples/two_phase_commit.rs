//! Two-phase commit: the coordinator crashes right after its decision, and the transfer is still atomic.
//!
//! ```text
//! cargo run --example two_phase_commit
//! ```
//!
//! Alice and Bob have their accounts in different databases. `testing::Cluster` plays the network, the disks
//! and the clock, so the story runs in virtual time and is the same on every run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate::commit::{Config, Coordinator, Member, Message, Mode, Participant, TxId, Vote};
use quorate::commit::{coordinator, participant};
use quorate::either::{Either, Notice};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::Machine;
use quorate::testing::{Application, Cluster, Node, Random};

const COORDINATOR: NodeId = NodeId(1);
const ALICE: NodeId = NodeId(2);
const BOB: NodeId = NodeId(3);

/// A node is the coordinator or a participant. A participant's work is the amount to add to its account.
type Role = Either<Coordinator<i64>, Participant<i64>>;

/// The database behind a participant.
struct Database {
    owner: &'static str,
    balance: i64,
    /// The prepared transaction. It locks the account, so that a yes vote stays true until the outcome.
    prepared: Option<TxId>,
}

impl Database {
    fn on_notice(&mut self, notice: &participant::Notice<i64>) -> Option<participant::Request> {
        match *notice {
            participant::Notice::Prepare { tx, work } => {
                let vote = if self.prepared.is_none() && self.balance + work >= 0 {
                    self.prepared = Some(tx);
                    Vote::Yes
                } else {
                    Vote::No
                };
                println!("  {} is asked to prepare {work:+}, and votes {vote:?}.", self.owner);
                Some(participant::Request::Vote { tx, vote })
            }
            // An outcome can be delivered more than once, so we apply it only while the transaction is prepared.
            participant::Notice::Commit { tx, work, .. } => {
                if self.prepared.take_if(|prepared| *prepared == tx).is_some() {
                    self.balance += work;
                    println!("  {} commits, and has {}.", self.owner, self.balance);
                }
                Some(participant::Request::Done { tx })
            }
            participant::Notice::Abort { tx, .. } => {
                if self.prepared.take_if(|prepared| *prepared == tx).is_some() {
                    println!("  {} aborts, and still has {}.", self.owner, self.balance);
                }
                Some(participant::Request::Done { tx })
            }
            _ => None,
        }
    }
}

struct Databases(BTreeMap<NodeId, Database>);

impl Application<Role> for Databases {
    fn on_notice(
        &mut self,
        node: &Node<Role>,
        notice: &<Role as Machine>::Notice,
    ) -> Option<<Role as Machine>::Request> {
        let Notice::Right(notice) = notice else { return None };
        self.0.get_mut(&node.id())?.on_notice(notice).map(Either::Right)
    }
}

type Bank = Cluster<Role, Databases>;

fn main() {
    let database = |owner| Database { owner, balance: 100, prepared: None };
    let databases = Databases([(ALICE, database("Alice")), (BOB, database("Bob"))].into());
    let mut bank = Bank::with_application(Random::Seeded(7), databases);
    let config = Arc::new(Config::new(ClusterId(1), [COORDINATOR, ALICE, BOB]));
    let member = |me| Member { me, config: config.clone() };
    bank.add(COORDINATOR, Either::Left(member(COORDINATOR)));
    bank.add(ALICE, Either::Right(member(ALICE)));
    bank.add(BOB, Either::Right(member(BOB)));

    begin_transfer(&mut bank, RequestId(1), 30);
    bank.deliver_except(|_, _, message| matches!(message, Message::Decision { .. }));
    bank.crash(COORDINATOR, 0);
    println!("The coordinator writes its decision to disk, and crashes before anyone receives it.");

    // A participant that has voted yes must not decide by itself, because it cannot know what the other was told.
    bank.advance(Duration::from_secs(60));
    println!("A minute later, both participants are still in doubt, and keep their accounts locked.");
    assert_eq!(accounts(&bank), [(100, true), (100, true)]);

    println!("The coordinator restarts, finds its decision, and announces it.");
    bank.restart(COORDINATOR);
    bank.advance(Duration::from_secs(10));
    assert_eq!(accounts(&bank), [(70, false), (130, false)]);

    begin_transfer(&mut bank, RequestId(2), 500);
    bank.advance(Duration::from_secs(10));
    assert_eq!(accounts(&bank), [(70, false), (130, false)]);
}

fn begin_transfer(bank: &mut Bank, id: RequestId, amount: i64) {
    println!("Alice sends {amount} to Bob.");
    let branches = vec![(ALICE, -amount), (BOB, amount)];
    let begin = coordinator::Request::Begin { id, mode: Mode::PresumedAbort, branches };
    bank.request(COORDINATOR, Either::Left(begin));
}

/// The balances of Alice and Bob, and whether each account is locked.
fn accounts(bank: &Bank) -> [(i64, bool); 2] {
    [ALICE, BOB].map(|node| {
        let database = &bank.application.0[&node];
        (database.balance, database.prepared.is_some())
    })
}

#[test]
fn a_transfer_is_atomic_across_a_crash() {
    main();
}
