//! An application of two-phase commit, as a template for users with their own event loop.
//!
//! Node 0 coordinates transfers between the banks at the nodes 1 and 2. `Either` lets one loop run both roles.
//! The first transfer commits. During the second, node 1 crashes after it has prepared its work but before it
//! has voted, so its restart aborts that work.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::commit::participant::{Notice, Request};
use quorate::commit::{Config, Coordinator, Member, Mode, Outcome, Participant, TxId, Vote, coordinator};
use quorate::either::{self, Either};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::testing::WireCluster;

type Role = Either<Coordinator<i64>, Participant<i64>>;

/// Stands for a database, so it survives a crash of its node.
#[derive(Default)]
struct Bank {
    balance: i64,
    prepared: BTreeMap<TxId, i64>,
}

impl Bank {
    fn on_notice(&mut self, notice: Notice<i64>) -> Option<Request> {
        match notice {
            Notice::Prepare { tx, work } => {
                self.prepared.insert(tx, work);
                Some(Request::Vote { tx, vote: Vote::Yes })
            }
            Notice::Commit { tx, .. } => {
                self.balance += self.prepared.remove(&tx).unwrap_or(0); // a repetition finds nothing to book
                Some(Request::Done { tx })
            }
            Notice::Abort { tx, .. } => {
                self.prepared.remove(&tx);
                Some(Request::Done { tx })
            }
            other => {
                eprintln!("for the operator: {other:?}");
                None
            }
        }
    }
}

#[test]
fn a_restart_aborts_work_without_a_vote() {
    let ids = [0, 1, 2].map(NodeId);
    let role = |me| {
        let member = Member { me, config: Config::new(ClusterId(1), ids).into() };
        if me == NodeId(0) { Either::Left(member) } else { Either::Right(member) }
    };
    let mut cluster = WireCluster::new(ClusterId(1), 7);
    let mut nodes = ids.map(|id| cluster.start::<Role>(id, role(id)).unwrap());
    let mut banks: [Bank; 3] = Default::default();
    let mut outcomes = Vec::new();

    for (id, crashes) in [(RequestId(1), false), (RequestId(2), true)] {
        let branches = vec![(NodeId(1), -50), (NodeId(2), 50)];
        let begin = coordinator::Request::Begin { id, mode: Mode::PresumedAbort, branches };
        nodes[0].request(Either::Left(begin), cluster.now());
        let moment = Duration::from_millis(100);
        for (duration, is_frozen) in [(moment, crashes), (moment, false), (Duration::from_secs(30), false)] {
            cluster.run(duration, &mut nodes, |node, notice, now| match notice {
                either::Notice::Right(notice) => {
                    let me = node.identity().node;
                    let answer = banks[usize::try_from(me.0).unwrap()].on_notice(notice);
                    if let Some(answer) = answer.filter(|_| !(is_frozen && me == NodeId(1))) {
                        node.request(Either::Right(answer), now);
                    }
                }
                either::Notice::Left(coordinator::Notice::Decided { outcome, .. }) => outcomes.push(outcome),
                _ => {}
            });
            if crashes {
                // The work is gone a moment after the restart, long before a timeout could have aborted it.
                assert_eq!(banks[1].prepared.len(), usize::from(is_frozen));
            }
            if is_frozen {
                nodes[1] = cluster.start(NodeId(1), role(NodeId(1))).unwrap();
            }
        }
    }
    assert_eq!(outcomes, [Outcome::Commit, Outcome::Abort]);
    assert_eq!([banks[1].balance, banks[2].balance], [-50, 50]);
    assert!(banks.iter().all(|bank| bank.prepared.is_empty()));
}
