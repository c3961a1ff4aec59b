//! All dimensions of a replicated coordinator in one run: new options at each start, and each fault and act of an operator at any time.

use quorate::commit::Mode;
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit_on_raft::{HostedConfig, Question, Request};
use quorate::raft::{self, MemberChange};

use super::{Group, NODES, SERVED, SHARED};
use crate::commit::generated::hosted::RECEIPTS;
use crate::commit::generated::process::SECOND;
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(in crate::commit::generated) const TOGETHER: Generator = Generator {
    claim: "transactions are atomic and end, under all options and faults together",
    must_reach: &[MEETING, COMPACTION],
    run,
};

const MEETING: &str = "a leader with a snapshot lacks a resource that holds locks";
const COMPACTION: &str = "a replicated coordinator compacts its receipts";
const EVENTS: u64 = 300;

fn run(run: &mut Run) {
    let mut group = Group::new(run.dice());
    group.options.is_varied = true;
    NODES.into_iter().for_each(|node| group.restart(node));
    group.rest();
    for event in 0..EVENTS {
        run.count_events(1);
        group.disturb_once();
        let node = group.outside.dice.pick(&NODES);
        if group.replicas[&node].is_up() {
            group.operate(node, event > EVENTS / 2);
        }
        let leader = group.leader().filter(|leader| group.incomplete.contains(leader));
        if leader.is_some_and(|it| group.replica(it).raft().snapshot().is_some())
            && group.outside.resources.unfinished().is_some_and(|it| it.resource == SHARED[0])
        {
            run.reach(MEETING);
        }
        if group.replica(node).committed().log(RECEIPTS).next().is_some_and(|(index, _)| index > 1) {
            run.reach(COMPACTION);
        }
    }
    group.rest();
    // The coordinator may still wait for acknowledgements, and be full.
    group.wait(SECOND);
    let leader = group.rest();
    let id = group.run_agreeing(leader, &[SHARED[0], SERVED.0]);
    group.expect_commit(id, "idle resources commit");
}

pub(super) fn vary(hosted: &mut HostedConfig, dice: &mut Dice) {
    dice.shuffle(&mut hosted.shared);
    hosted.roster.mode = dice.pick(&[Mode::PresumedAbort, Mode::PresumedCommit, Mode::PresumedNothing]);
    hosted.limits.max_calls = dice.pick(&[1, 2, 8]);
    hosted.config.set_numbers_reserved(dice.pick(&[1, 3, 1024]));
    hosted.config.max_tombstones = dice.pick(&[2, 16]);
    hosted.config.set_journal_slack(dice.pick(&[1, 64]));
    hosted.config.max_transactions = dice.pick(&[4, 64, 64]);
    hosted.config.max_bytes = dice.pick(&[16, 1 << 20, 1 << 20]);
}

impl Group {
    fn operate(&mut self, node: NodeId, may_write_off: bool) {
        let dice = &mut self.outside.dice;
        match dice.roll(0..=99) {
            0..10 if self.draining.contains(&node) => self.restart(node),
            10 => {
                self.draining.push(node);
                self.request(node, Request::Drain);
            }
            11..16 => self.restart_with(node, &SHARED[1..]),
            16 | 17 => self.faults.blind = dice.one_in(2).then_some(node),
            18 | 19 => self.faults.loses_answers = dice.one_in(3),
            20 | 21 => {
                let limit = dice.pick(&[1, 2, 9]);
                self.request(node, Request::LimitPrepared { resource: SHARED[0].into(), limit });
            }
            22 if self.options.max_level == 0 => {
                self.options.max_level = 1;
                self.outdated = NODES.into();
            }
            23 if may_write_off && self.outside.resources.lost.is_empty() => {
                self.outside.resources.lost.push(SHARED[1]);
                self.ask(node, Question::WriteOff(SHARED[1].into()), None);
            }
            24..28 => self.served.resolve(&mut self.outside),
            // A new address puts a membership entry between the records, and changes no majority.
            28..31 => {
                let changes = vec![MemberChange::Move { node, address: vec![dice.pick(&[1, 2, 3])].into() }];
                let leader = self.leader().unwrap_or(node);
                self.request(leader, Request::ChangeMembers { id: RequestId(u64::MAX), changes });
            }
            31 if self.replica(node).raft().commit().0 > 0 => {
                let index = self.replica(node).raft().commit().0;
                self.request(node, Request::Damaged { log: raft::LOG, index });
            }
            _ => {}
        }
    }
}
