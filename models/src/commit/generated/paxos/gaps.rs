//! An acceptor forgets transactions in any order. It knows each of them exactly, until their numbers have too many gaps.

use std::collections::BTreeSet;

use quorate::commit::paxos::acceptor::{Notice, Phase};
use quorate::commit::paxos::{Ballot, Config};
use quorate::commit::{Rejection, TxId, Vote};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::{ClusterId, NodeId};
use quorate::internal::hidden::paxos::Message;
use quorate::testing::Cluster;

use super::{R, node};
use crate::generated::generator::{Generator, Run};

const LEADER: NodeId = NodeId(1);
const ACCEPTOR: NodeId = NodeId(11);

pub(in super::super) const WATERMARKS: Generator = Generator {
    claim: "an acceptor raises its low watermark only beyond its limit of gaps",
    must_reach: &["an acceptor rejects a transaction below its low watermark"],
    run: run_gaps,
};

fn run_gaps(run: &mut Run) {
    let mut dice = run.dice();
    let mut config = Config::new(ClusterId(7), [LEADER], [ACCEPTOR], R);
    config.set_max_gaps(dice.pick(&[1, 2, 4]));
    config.commit.set_journal_slack(dice.pick(&[1, 8]));
    let mut cluster = Cluster::new(0);
    cluster.add_node(node(ACCEPTOR, &config.clone().into()));
    let tx = |number| TxId { coordinator: LEADER, number };
    let mut finished = BTreeSet::new();
    let mut watermark = 0;
    for round in 0..24 {
        run.count_events(1);
        let number = 1 + round / 2 + dice.below(8);
        cluster.deliver_to(ACCEPTOR, LEADER, Message::Forget { tx: tx(number) });
        finished.insert(number);
        let ends =
            Vec::from_iter(finished.iter().filter(|it| **it > watermark && !finished.contains(&(*it + 1))));
        watermark = ends.iter().rev().nth(config.max_gaps()).map_or(watermark, |end| **end);
        if dice.one_in(6) {
            cluster.restart(ACCEPTOR);
        }
        let acceptor = cluster.machine(ACCEPTOR).left().and_then(Either::right).unwrap();
        for number in 1..22 {
            let expected = if number <= watermark {
                Some(Phase::Forgotten)
            } else {
                finished.contains(&number).then_some(Phase::Finished)
            };
            assert_eq!(acceptor.phase(tx(number)), expected, "the phase of {number} after {finished:?}");
        }
    }
    if watermark > 0 {
        let tx = tx(watermark);
        let managers = || [R[0]].into_iter().collect();
        cluster.network.clear();
        cluster.deliver_to(ACCEPTOR, R[0], Message::Vote { tx, managers: managers(), vote: Vote::Yes });
        let ballot = Ballot { round: 1, rank: 0 };
        cluster.deliver_to(ACCEPTOR, LEADER, Message::Phase1a { tx, ballot, managers: managers() });
        let rejections =
            [R[0], LEADER].map(|from| Left(Right(Notice::Rejected { from, reason: Rejection::TooLate })));
        assert_eq!(cluster.take_notices(ACCEPTOR), rejections, "{tx} is below the low watermark");
        assert!(cluster.network.is_empty(), "an acceptor takes no part in {tx}");
        run.reach("an acceptor rejects a transaction below its low watermark");
    }
}
