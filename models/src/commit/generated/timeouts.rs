//! Transactions share their timers. Each still gets its own time, however many others begin and end meanwhile.

use std::sync::Arc;

use quorate::commit::coordinator::{Notice, Request};
use quorate::commit::{Config, Member, Mode, Vote, participant};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::testing::{Cluster, Node};
use quorate::time::Delay;

use super::process::SECOND;
use super::two_phase::{Site, check};
use crate::generated::generator::{Generator, Run};

const COORDINATOR: NodeId = NodeId(1);
const FIRST: NodeId = NodeId(2);
const SILENT: NodeId = NodeId(3);
const PROMPT: NodeId = NodeId(4);

pub(super) const PERIODS: Generator = Generator {
    claim: "a missing vote aborts after one to two periods, and a later turn has two to three",
    must_reach: &[],
    run: run_periods,
};

fn run_periods(run: &mut Run) {
    let mut dice = run.dice();
    let period = dice.roll(3..=5);
    let mut config = Config::new(ClusterId(7), [COORDINATOR, FIRST, SILENT, PROMPT]);
    let timeouts = dice.pick(&[[period, 99], [99, period]]);
    [config.vote_timeout, config.prepare_timeout] = timeouts.map(|it| Delay::exactly(it * SECOND));
    config.max_tombstones = 2;
    config.set_journal_slack(1);
    let config = Arc::new(config);
    let mut cluster = Cluster::<Site>::new(dice.roll(0..=1 << 30));
    for &me in &config.members {
        let member = Member { me, config: config.clone() };
        let role = if me == COORDINATOR { Either::Left(member) } else { Either::Right(member) };
        cluster.add_node(Node::new(me, role).with_check(check));
    }
    let mut waiting = Vec::new();
    for second in 0..30 {
        run.count_events(1);
        let other = dice.pick(&[SILENT, PROMPT]);
        let id = RequestId(0);
        let mode = Mode::PresumedAbort;
        let branches = vec![(FIRST, 1), (other, 1)];
        let is_ordered = dice.one_in(3);
        let request = if is_ordered {
            Request::BeginInOrder { id, mode, branches }
        } else {
            Request::Begin { id, mode, branches }
        };
        cluster.request(COORDINATOR, Either::Left(request));
        let Some(Left(Notice::Begun { tx, .. })) = cluster.take_notices(COORDINATOR).pop() else {
            panic!("it begins")
        };
        let least = if is_ordered && timeouts[0] == period { 2 * period } else { period };
        waiting.extend((other == SILENT).then_some((tx, second, least)));
        (0..3).for_each(|_| respond(&mut cluster));
        cluster.advance(SECOND);
        for &(tx, began, least) in &waiting {
            let age = second + 1 - began;
            let aborts =
                |it: &_| matches!(it, Right(participant::Notice::Abort { tx: other, .. }) if *other == tx);
            let has_aborted = cluster.node(FIRST).notices().iter().any(aborts);
            let is_timely = if has_aborted { age >= least } else { age < least + period };
            assert!(is_timely, "{tx} aborts within one period after {least} s, and is {age} s old");
        }
    }
}

/// The participants that are not silent vote yes, and carry out each outcome.
fn respond(cluster: &mut Cluster<Site>) {
    cluster.deliver_all();
    for node in [FIRST, SILENT, PROMPT] {
        for notice in cluster.take_notices(node) {
            let reply = match notice {
                Right(participant::Notice::Prepare { tx, .. }) if node != SILENT => {
                    participant::Request::Vote { tx, vote: Vote::Yes }
                }
                Right(participant::Notice::Commit { tx, .. } | participant::Notice::Abort { tx, .. }) => {
                    participant::Request::Done { tx }
                }
                _ => continue,
            };
            cluster.request(node, Either::Right(reply));
        }
    }
}
