//! Transactions whose coordinator survives the loss of its nodes.

use quorate::commit::{Message, Mode, Outcome, coordinator};
use quorate::either;
use quorate::id::NodeId;
use quorate::on_raft::{self, Notice};
use quorate::raft;

use crate::bench::{ALICE, BOB, Bench};

const BOTH: [Mode; 2] = [Mode::PresumedAbort, Mode::PresumedCommit];

fn outcomes_told(bench: &mut Bench, id: u64) -> Vec<Outcome> {
    let outcome = |notice: &_| match notice {
        Notice::Inner(coordinator::Notice::Decided { outcome, .. }) => Some(*outcome),
        _ => None,
    };
    bench.notices(id).iter().filter_map(outcome).collect()
}

#[test]
fn a_transaction_commits_as_with_a_single_coordinator() {
    for mode in BOTH {
        let mut bench = Bench::new();
        bench.elect(1);
        bench.begin(1, mode);
        bench.deliver_all();
        assert_eq!(bench.outcomes(), [[Outcome::Commit], [Outcome::Commit]]);
        assert_eq!(outcomes_told(&mut bench, 1), [Outcome::Commit]);
    }
}

#[test]
fn messages_wait_until_a_majority_stores_the_records() {
    let mut bench = Bench::new();
    bench.elect(1);
    bench.network.cut_off.extend([NodeId(2), NodeId(3)]);
    bench.begin(1, Mode::PresumedCommit);
    let inner = |message: &_| matches!(message, on_raft::Message::Inner(_));
    assert!(bench.network.iter().all(|(.., message)| !inner(message)), "no prepare yet");
    assert!(!bench.notices(1).iter().any(|notice| matches!(notice, Notice::Inner(_))), "no notice yet");
    assert_eq!(bench.replica(1).pending_steps(), 1);
    bench.network.cut_off.clear();
    bench.expire(1, raft::Timer::Heartbeat);
    bench.deliver_all();
    bench.expire(1, raft::Timer::Heartbeat);
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [[Outcome::Commit], [Outcome::Commit]]);
}

#[test]
fn each_step_waits_for_its_own_entry() {
    let mut bench = Bench::new();
    bench.elect(1);
    let before = bench.replica(1).raft().last().index;
    bench.begin(1, Mode::PresumedCommit);
    let first = bench.replica(1).raft().last().index;
    bench.begin(1, Mode::PresumedCommit);
    assert!(before < first && first < bench.replica(1).raft().last().index);
    // Only the append of the first transaction arrives.
    bench.deliver_only(|_, _, message| match message {
        on_raft::Message::Raft(raft::Message::AppendEntries { prev, .. }) => prev.index < first,
        on_raft::Message::Raft(_) => true,
        _ => false,
    });
    let asked = bench.network.iter().filter(|(.., message)| matches!(message, on_raft::Message::Inner(_)));
    assert_eq!((asked.count(), bench.replica(1).pending_steps()), (2, 1), "no prepare of the second one");
}

#[test]
fn a_new_leader_sends_the_decisions_of_its_predecessor() {
    for mode in BOTH {
        let mut bench = Bench::new();
        bench.elect(1);
        bench.begin(1, mode);
        // Delivers everything except the coordinator's decision.
        let decision = |message: &_| matches!(message, on_raft::Message::Inner(Message::Decision { .. }));
        bench.deliver_only(|_, _, message| !decision(message));
        assert!(bench.network.iter().any(|(.., message)| decision(message)), "it is decided");
        bench.network.clear();
        bench.nodes.remove(&NodeId(1));
        bench.elect(2);
        bench.retry_and_deliver();
        assert_eq!(bench.outcomes(), [[Outcome::Commit], [Outcome::Commit]], "{mode:?}");
    }
}

#[test]
fn undecided_transactions_are_aborted_after_a_leader_change() {
    for mode in BOTH {
        let mut bench = Bench::new();
        bench.elect(1);
        bench.begin(1, mode);
        let asked = |from, to: NodeId, message: &_| match message {
            on_raft::Message::Raft(_) => true,
            on_raft::Message::Inner(_) => from == NodeId(1) && (to == ALICE || to == BOB),
            on_raft::Message::ChunkSaved => false,
        };
        bench.deliver_only(asked);
        bench.network.clear();
        bench.nodes.remove(&NodeId(1));
        bench.elect(3);
        bench.retry_and_deliver();
        assert_eq!(bench.outcomes(), [[Outcome::Abort], [Outcome::Abort]], "{mode:?}");
    }
}

#[test]
fn a_deposed_leader_answers_no_inquiry() {
    let mut bench = Bench::new();
    bench.elect(1);
    bench.network.cut_off.push(NodeId(1));
    bench.elect(2);
    bench.begin(2, Mode::PresumedAbort);
    // Both vote yes. Alice receives the commit, Bob does not.
    let to_bob =
        |to, message: &_| to == BOB && matches!(message, on_raft::Message::Inner(Message::Decision { .. }));
    bench.deliver_only(|_, to, message| !to_bob(to, message));
    bench.network.clear();
    assert_eq!(bench.outcomes()[0], [Outcome::Commit]);
    assert!(bench.replica(1).machine().is_some(), "the old leader still believes that it leads");
    // Bob's inquiry reaches only the old leader, which does not know the transaction and would presume an abort.
    bench.network.cut_off.clear();
    bench.network.cut_off.extend([NodeId(2), NodeId(3), ALICE]);
    bench.retry_and_deliver();
    assert_eq!(bench.outcomes()[1], [], "Bob must still be in doubt");
    bench.network.cut_off.clear();
    bench.retry_and_deliver();
    assert_eq!(bench.outcomes(), [[Outcome::Commit], [Outcome::Commit]]);
    bench.expect_notice(NodeId(1), |notice| {
        matches!(notice, either::Notice::Left(Notice::LeadershipLost { .. }))
    });
}

#[test]
fn an_overwritten_step_sends_no_messages() {
    let mut bench = Bench::new();
    bench.elect(1);
    bench.network.cut_off.push(NodeId(1));
    bench.begin(1, Mode::PresumedAbort);
    bench.deliver_all();
    bench.elect(2);
    // One message tells the old leader that it is deposed, and that another entry is committed at the index of its
    // step.
    bench.begin(2, Mode::PresumedAbort);
    bench.deliver_all();
    bench.network.cut_off.clear();
    let inner = |from, message: &_| from == NodeId(1) && matches!(message, on_raft::Message::Inner(_));
    for _ in 0..4 {
        bench.expire(2, raft::Timer::Probe);
        bench.deliver_only(|from, _, message| !inner(from, message));
    }
    assert!(bench.replica(1).raft().applying() >= bench.replica(2).raft().applying());
    assert!(
        !bench.network.iter().any(|(from, _, message)| inner(*from, message)),
        "the step must send nothing"
    );
    bench.expect_notice(NodeId(1), |notice| {
        matches!(notice, either::Notice::Left(Notice::LeadershipLost { .. }))
    });
}

#[test]
fn any_minority_may_be_lost() {
    for gone in 1..=3 {
        let mut bench = Bench::new();
        bench.elect(1);
        bench.begin(1, Mode::PresumedAbort);
        bench.deliver_all();
        bench.nodes.remove(&NodeId(gone));
        let leader = if gone == 1 { 2 } else { 1 };
        if gone == 1 {
            bench.elect(leader);
        }
        bench.begin(leader, Mode::PresumedCommit);
        bench.deliver_all();
        assert_eq!(bench.outcomes(), [[Outcome::Commit; 2], [Outcome::Commit; 2]], "without node {gone}");
    }
}

#[test]
fn transaction_ids_are_never_reused_by_a_new_leader() {
    let mut bench = Bench::new();
    bench.elect(1);
    bench.begin(1, Mode::PresumedAbort);
    bench.deliver_all();
    bench.elect(2);
    bench.begin(2, Mode::PresumedAbort);
    bench.deliver_all();
    bench.crash(NodeId(3));
    bench.elect(3);
    bench.begin(3, Mode::PresumedAbort);
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [[Outcome::Commit; 3], [Outcome::Commit; 3]], "three transactions");
}
