//! Random options, requests and faults: each transaction has one outcome, and all of them end.

use std::sync::Arc;
use std::time::Duration;

use quorate::commit::Rejection;
use quorate::commit::participant::Timer;
use quorate::commit::paxos::leader::{Notice, Request};
use quorate::commit::paxos::{Config, acceptor};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::Machine;
use quorate::testing::{Application, Cluster, Node, Random};

use crate::bench::{self, R, Site};
use crate::branches::{Databases, vary};
use crate::dice::{Dice, for_seeds};
use crate::tier::cases;

/// Their ranks differ from the order of their ids.
const LEADERS: [NodeId; 3] = [NodeId(2), NodeId(30), NodeId(1)];
const ID: RequestId = RequestId(0);
const SEEDS: u32 = cases(300);
/// With fewer gaps, an acceptor may refuse an old transaction for good. Only safety is checked then.
const ENOUGH_GAPS: usize = 64;

type Run = Cluster<Site, Databases>;

#[test]
fn each_transaction_has_one_outcome_and_leaves_nothing_behind() {
    let mut commits = 0;
    for_seeds(SEEDS, &mut |dice| {
        let acceptors = dice.pick(&[1, 3, 3, 5]);
        let mut config = Config::new(ClusterId(7), LEADERS, (11..).take(acceptors).map(NodeId), R);
        vary(&mut config.commit, dice);
        config.initial_acceptors = dice.pick(&[acceptors / 2 + 1, acceptors]);
        config.max_gaps = dice.pick(&[1, ENOUGH_GAPS, ENOUGH_GAPS]);
        let config = Arc::new(config);
        let mut run = Run::with_application(Random::Seeded(dice.roll(0..=1 << 30)), Databases::default());
        config.commit.members.iter().for_each(|id| run.add_node(bench::node(*id, &config)));
        for _ in 0..12 {
            let is_ordered = false;
            let branches = run.application.plan(&dice.some_of(&R), is_ordered, dice);
            run.request(dice.pick(&LEADERS), Either::Right(Request::Begin { id: ID, branches }));
            for _ in 0..4 {
                interfere(&mut run, dice);
                run.random_events(8);
            }
        }
        run.application.slow = None;
        run.heal();
        for (node, reply) in std::mem::take(&mut run.application.delayed) {
            run.request(node, Either::Left(Either::Left(reply)));
        }
        run.advance(Duration::from_secs(40));
        if config.max_gaps == ENOUGH_GAPS {
            run.advance(Duration::from_secs(600));
            assert!(run.nodes.values().all(|node| bench::is_idle(&node.machine)), "{run}");
            R.into_iter().for_each(|id| _ = run.application.judge(id));
        }
        commits += run.application.commits();
    });
    assert!(commits > 2 * SEEDS as usize, "{commits} transactions are committed");
}

fn interfere(run: &mut Run, dice: &mut Dice) {
    let node = dice.pick(&R);
    match (dice.roll(0..=19), run.application.open_transaction()) {
        (0 | 1, Some(tx)) => run.request(tx.coordinator, Either::Right(Request::Cancel { id: ID, tx })),
        (2, _) => {
            let Some((node, resolve)) = run.application.guess(dice) else { return };
            run.request(node, Either::Left(Either::Left(resolve)));
        }
        // Another leader takes over, if the doubt lasts.
        (3 | 4, _) => _ = run.expire_if_set(node, Either::Left(Either::Left(Timer::Inquiry)), 3),
        (5, _) => run.application.slow = dice.one_in(2).then_some(node),
        (6, _) => {
            run.node_mut(node).applied = run.application.positions.get(&node).copied().unwrap_or(0);
            run.restart(node);
        }
        (7..10, _) => run.network.extend(dice.take(&mut run.delivered)),
        (10..15, _) => run.deliver_round(),
        (15 | 16, _) => run.heal(),
        _ => {
            let Some((node, reply)) = dice.take(&mut run.application.delayed) else { return };
            run.request(node, Either::Left(Either::Left(reply)));
        }
    }
}

impl Application<Site> for Databases {
    fn on_notice(&mut self, node: &Node<Site>, notice: &bench::Notice) -> Option<<Site as Machine>::Request> {
        match *notice {
            Left(Left(ref notice)) => {
                return self.on_notice(node.id(), notice).map(|it| Either::Left(Either::Left(it)));
            }
            Right(Notice::Decided { tx, outcome }) => self.learn(tx, outcome),
            Right(Notice::HeuristicDamage { tx, participant, heuristic_outcome }) => {
                self.damaged(participant, tx, heuristic_outcome);
            }
            Left(Right(acceptor::Notice::Rejected { reason, .. }))
            | Right(Notice::Rejected { reason, .. }) => {
                assert_eq!(reason, Rejection::TooLate, "{} rejects a valid message", node.id());
            }
            _ => {}
        }
        None
    }

    fn on_restart(&mut self, node: &Node<Site>) -> Vec<<Site as Machine>::Request> {
        self.on_restart(node.id()).into_iter().map(|it| Either::Left(Either::Left(it))).collect()
    }
}
