//! A node whose writes are slow queues further ones, except for keep-alives. A write that times out in the
//! queue never runs, and neither does one whose own deadline has passed.

use quorate::id::{NodeId, RequestId};
use quorate::replicated::{Cause, CommandNumber, Error, Message, Operation, SessionId};

use super::group::{Group, HEARTBEAT, LEADER, SECOND, THIRD};
use super::{Command, Notice, RaftMessage, Request, ms};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

/// More writes than an overloaded node keeps in flight.
const BACKLOG: u64 = 18;
const LATER_WRITES: u64 = 8;
const TIMEOUT_MS: u64 = 900;

pub(super) const OVERLOAD: Generator =
    Generator { claim: "only keep-alives pass the queue of an overloaded node", must_reach: &[], run };

/// A write that arrives while its node is overloaded.
struct Write {
    id: RequestId,
    command: Command,
    is_numbered: bool,
}

fn run(run: &mut Run) {
    let mut dice = run.dice();
    let mut group = Group::new(&mut dice, 3, &|config| config.request_timeout = ms(TIMEOUT_MS));
    let node = dice.pick(&[LEADER, SECOND]);
    let id = group.ask(node, |id| Request::OpenSession { id });
    let Ok(Notice::SessionOpened { session, .. }) = group.await_answer(node, id) else {
        panic!("no session")
    };
    group.write(node, Command::default());
    group.run_for(ms(TIMEOUT_MS));

    // The followers still answer heartbeats, so the leader stays, but nothing commits.
    set_disks(&mut group, false);
    (0..BACKLOG).for_each(|_| _ = group.submit(node, Command::default()));
    group.run_for(ms(TIMEOUT_MS / 3) + HEARTBEAT * 3);
    let writes: Vec<_> =
        (0..LATER_WRITES).map(|number| submit(&mut group, node, session, number, &mut dice)).collect();
    group.run_for(ms(0));
    for write in &writes {
        assert_eq!(was_sent(&group, &write.command), write.command.is_keep_alive, "{:?}", write.command);
    }

    let has_timed_out = dice.one_in(2);
    if has_timed_out {
        group.run_for(ms(TIMEOUT_MS) + HEARTBEAT * 2);
    }
    set_disks(&mut group, true);
    group.run_for(ms(TIMEOUT_MS));
    let mut expected_writes = 1 + BACKLOG;
    for Write { id, command, is_numbered } in writes {
        let expected = match (has_timed_out, command.is_keep_alive || is_numbered) {
            (false, _) => Ok(()),
            (true, true) => Err(Error::Unknown(Cause::TimedOut)),
            (true, false) => Err(Error::NotApplied(Cause::TimedOut)),
        };
        assert_eq!(group.result(node, id), expected, "{command:?}");
        expected_writes += u64::from(command.is_keep_alive || !has_timed_out);
    }
    let applied_writes = group.replica(node).state().summary.writes;
    assert_eq!(applied_writes, expected_writes, "each write that was sent runs once, and no other");
    judge_deadlines(&mut group, node, &mut dice);
    run.count_events(BACKLOG + LATER_WRITES);
}

/// A request's own deadline replaces `request_timeout`, whether it is earlier or later.
fn judge_deadlines(group: &mut Group, node: NodeId, dice: &mut Dice) {
    let overdue = Err(Error::NotApplied(Cause::TimedOut));
    for (patience, expected) in [(ms(0), overdue), (ms(TIMEOUT_MS), Ok(()))] {
        let command = Command::default();
        let deadline = group.cluster.now.after(patience);
        let before = group.replica(node).state().summary.writes;
        let id = group.ask(node, |id| Request::Write { id, command, number: None }.with_deadline(deadline));
        assert_eq!(group.result(node, id), expected, "a write with {patience:?}");
        group.run_for(HEARTBEAT);
        assert_eq!(group.replica(node).state().summary.writes - before, u64::from(expected.is_ok()));
    }
    group.lose(|_, _| true);
    let deadline = group.cluster.now.after(ms(dice.pick(&[TIMEOUT_MS / 3, TIMEOUT_MS * 2])));
    let id = group.ask(node, |id| Request::Read { id, query: () }.with_deadline(deadline));
    assert_eq!(group.result(node, id), overdue);
    let now = group.cluster.now;
    assert!(
        (deadline..=deadline.after(HEARTBEAT)).contains(&now),
        "a read ends at {now:?}, not at {deadline:?}"
    );
}

/// Submits any kind of write, which is a keep-alive in half of the cases.
fn submit(group: &mut Group, node: NodeId, session: SessionId, number: u64, dice: &mut Dice) -> Write {
    let command = Command { id: 1 + number, is_keep_alive: dice.one_in(2), ..Command::default() };
    let number = dice.one_in(3).then_some(CommandNumber { session, number, acknowledged: 0 });
    let term = group.replica(node).leadership().filter(|_| number.is_none() && dice.one_in(2));
    let id = group.ask(node, |id| match term {
        Some(term) => Request::WriteInTerm { id, command: command.clone(), term },
        None => Request::Write { id, command: command.clone(), number },
    });
    Write { id, command, is_numbered: number.is_some() }
}

fn set_disks(group: &mut Group, do_work: bool) {
    for follower in [SECOND, THIRD] {
        group.cluster.node_mut(follower).disk_works = do_work;
        group.cluster.carry_out(follower);
    }
}

/// Whether the leader has sent `wanted` to a follower.
fn was_sent(group: &Group, wanted: &Command) -> bool {
    let is_wanted = |operation: &Operation| match operation {
        Operation::Write { command, .. } => command.decode().as_ref() == Some(wanted),
        _ => false,
    };
    group.cluster.delivered.iter().any(|(.., message)| match message {
        Message::Raft(RaftMessage::AppendEntries { entries, .. }) => {
            entries.iter().filter_map(|entry| entry.command()).any(is_wanted)
        }
        _ => false,
    })
}
