//! Random options, requests and faults: each transaction has one outcome, and all of them end.

pub(super) mod counting;
pub(super) mod gaps;

use std::sync::Arc;
use std::time::Duration;

use quorate::commit::Rejection;
use quorate::commit::paxos::leader::{Notice, Request};
use quorate::commit::paxos::{Acceptor, Config, Leader, Member, ResourceManager, Role, acceptor};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::hidden::participant::Timer;
use quorate::machine::Machine;
use quorate::testing::{Application, Cluster, Node, Random};

use super::databases::{Databases, misuse, vary};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use crate::generated::inputs::record;

/// Their ranks differ from the order of their ids.
const LEADERS: [NodeId; 3] = [NodeId(2), NodeId(30), NodeId(1)];
const ID: RequestId = RequestId(0);
const R: [NodeId; 3] = [NodeId(21), NodeId(22), NodeId(23)];
/// With fewer gaps, an acceptor may refuse an old transaction for good. Only safety is checked then.
const ENOUGH_GAPS: usize = 64;

pub(super) type Site = Either<Either<ResourceManager<u32>, Acceptor<u32>>, Leader<u32>>;
type Nodes = Cluster<Site, Databases>;

pub(super) const OUTCOMES: Generator = Generator {
    claim: "each transaction of Paxos Commit has one outcome, and leaves nothing behind",
    must_reach: &["a run of Paxos Commit has three commits"],
    run: |run| (0..3).for_each(|_| run_transactions(run)),
};

/// A node in the role that `config` gives it.
pub(super) fn node(me: NodeId, config: &Arc<Config>) -> Node<Site> {
    let member = Member { me, config: config.clone() };
    let role = match config.role(me) {
        Role::ResourceManager => Either::Left(Either::Left(member)),
        Role::Acceptor => Either::Left(Either::Right(member)),
        Role::Leader => Either::Right(member),
    };
    Node::new(me, role).with_check(check)
}

/// Whether a node holds no unfinished transaction.
fn is_idle(site: &Site) -> bool {
    match site {
        Either::Left(Either::Left(manager)) => {
            manager.participant().in_flight() == 0 && manager.participant().held_bytes() == 0
        }
        Either::Left(Either::Right(acceptor)) => acceptor.in_flight() == 0,
        Either::Right(leader) => leader.in_flight() == 0 && leader.held_bytes() == 0,
    }
}

fn check(site: &Site) -> Result<(), &'static str> {
    match site {
        Either::Left(Either::Left(manager)) => manager.check(),
        Either::Left(Either::Right(acceptor)) => acceptor.check(),
        Either::Right(leader) => leader.check(),
    }
}

fn run_transactions(run: &mut Run) {
    let dice = &mut run.dice();
    let acceptors = dice.pick(&[1, 3, 3, 5]);
    let mut config = Config::new(ClusterId(7), LEADERS, (11..).take(acceptors).map(NodeId), R);
    vary(&mut config.commit, dice);
    config.initial_acceptors = dice.pick(&[acceptors / 2 + 1, acceptors]);
    config.set_max_gaps(dice.pick(&[1, ENOUGH_GAPS, ENOUGH_GAPS]));
    let config = Arc::new(config);
    let mut nodes = Nodes::with_application(Random::Seeded(dice.roll(0..=1 << 30)), Databases::default());
    config.commit.members.iter().for_each(|id| nodes.add_node(node(*id, &config)));
    for _ in 0..12 {
        run.count_events(36);
        let is_ordered = false;
        let branches = nodes.application.plan(&dice.some_of(&R), is_ordered, dice);
        ask(&mut nodes, dice.pick(&LEADERS), Request::Begin { id: ID, branches });
        for _ in 0..4 {
            interfere(&mut nodes, dice);
            nodes.random_events(8);
        }
    }
    nodes.application.slow = None;
    nodes.heal();
    for (node, reply) in std::mem::take(&mut nodes.application.delayed) {
        nodes.request(node, Either::Left(Either::Left(reply)));
    }
    nodes.advance(Duration::from_secs(40));
    if config.max_gaps() == ENOUGH_GAPS {
        nodes.advance(Duration::from_secs(600));
        assert!(nodes.nodes.values().all(|node| is_idle(&node.machine)), "each transaction ends: {nodes}");
        R.into_iter().for_each(|id| _ = nodes.application.judge(id));
    }
    if nodes.application.commits() > 2 {
        run.reach("a run of Paxos Commit has three commits");
    }
}

fn ask(nodes: &mut Nodes, leader: NodeId, request: Request<u32>) {
    record(&request);
    nodes.request(leader, Either::Right(request));
}

fn interfere(nodes: &mut Nodes, dice: &mut Dice) {
    let node = dice.pick(&R);
    if dice.one_in(3) {
        misuse(nodes, node, |request| Either::Left(Either::Left(request)), dice);
    }
    match (dice.roll(0..=19), nodes.application.open_transaction()) {
        (0 | 1, Some(tx)) => {
            let leader = if dice.one_in(4) { dice.pick(&LEADERS) } else { tx.coordinator };
            ask(nodes, leader, Request::Cancel { id: ID, tx });
        }
        (2, _) => {
            let Some((node, resolve)) = nodes.application.guess(dice) else { return };
            nodes.request(node, Either::Left(Either::Left(resolve)));
        }
        // Another leader takes over, if the doubt lasts.
        (3 | 4, _) => _ = nodes.expire_if_set(node, Either::Left(Either::Left(Timer::Inquiry)), 3),
        (5, _) => nodes.application.slow = dice.one_in(2).then_some(node),
        (6, _) => {
            nodes.node_mut(node).applied = nodes.application.positions.get(&node).copied().unwrap_or(0);
            nodes.restart(node);
        }
        (7..10, _) => nodes.network.extend(dice.take(&mut nodes.delivered)),
        (10..15, _) => nodes.deliver_round(),
        (15 | 16, _) => nodes.heal(),
        _ => {
            let Some((node, reply)) = dice.take(&mut nodes.application.delayed) else { return };
            nodes.request(node, Either::Left(Either::Left(reply)));
        }
    }
}

impl Application<Site> for Databases {
    fn on_notice(
        &mut self,
        node: &Node<Site>,
        notice: &<Site as Machine>::Notice,
    ) -> Option<<Site as Machine>::Request> {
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
