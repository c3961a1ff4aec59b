//! The times of repetitions, of timeouts and of log time, and the limits that a transport imposes.

use std::time::Duration;

use quorate::id::ClusterId;
use quorate::machine::Machine;
use quorate::raft;
use quorate::replicated::{Cause, Config, Error, Member, Message, Operation};

use super::group::{ELECTION, Event, Group, HEARTBEAT, INTERVAL, LEADER, SECOND, THIRD};
use super::{Command, Notice, RaftMessage, Replica, Request, ms};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const TIMING: Generator =
    Generator { claim: "requests are repeated, and sessions expire, on time", must_reach: &[], run };

fn run(run: &mut Run) {
    let mut dice = run.dice();
    let scenarios: [fn(&mut Dice); 3] = [forwarding, reads, log_time];
    dice.pick(&scenarios)(&mut dice);
    (0..10).for_each(|_| check_message_limits(&mut dice));
    run.count_events(11);
}

const fn is_forwarded_write(message: &Message) -> bool {
    matches!(message, Message::Forward(Operation::Write { .. }))
}

/// A forwarded write is repeated soon after its loss, and at once for a new leader. Silence alone causes no copy.
fn forwarding(dice: &mut Dice) {
    let request_timeout = ms(dice.pick(&[500, 1000]));
    let mut group = Group::new(dice, 3, &|config| config.request_timeout = request_timeout);
    group.write(SECOND, Command::default());
    group.run_for(INTERVAL);
    assert_eq!(group.replica(LEADER).status().response_bytes, 0, "an idle node acknowledges its responses");

    let began = group.cluster.now;
    let id = group.submit(SECOND, Command::default());
    let mut attempts = Vec::new();
    while group.replica(SECOND).status().pending > 0 {
        match group.next_event(began.after(request_timeout + HEARTBEAT)).expect("a request times out") {
            Event::Arrival((.., Message::Forward(Operation::Write { command, .. }))) => {
                attempts.extend(command.decode::<Command>().map(|_| group.cluster.now.since(began)));
            }
            event => group.perform(event),
        }
    }
    assert_eq!(attempts, [Duration::ZERO], "a write that may be slow is sent once");
    assert_eq!(group.answer(SECOND, id), Some(Err(Error::Unknown(Cause::TimedOut))));

    let began = group.cluster.now;
    let id = group.submit(SECOND, Command::default());
    group.cluster.network.intercept(|_, _, message| is_forwarded_write(message));
    assert_eq!(group.result(SECOND, id), Ok(()));
    let taken = group.cluster.now.since(began);
    assert!((HEARTBEAT..=HEARTBEAT * 2).contains(&taken), "a lost write is repeated after {taken:?}");

    group.lose(|to, message| to == LEADER && is_forwarded_write(message));
    let began = group.cluster.now;
    let id = group.submit(SECOND, Command::default());
    group.ask(LEADER, |id| Request::TransferLeadership { id, to: THIRD });
    assert_eq!(
        (group.result(SECOND, id), group.cluster.now),
        (Ok(()), began),
        "a new leader gets the write at once"
    );
}

/// A read takes no time, and a lost message delays it by one period. With a lease, the leader asks nobody.
fn reads(dice: &mut Dice) {
    let lease = ms(dice.pick(&[0, 200]));
    let mut group = Group::new(dice, 3, &|config| config.raft.lease = lease);
    for node in [LEADER, SECOND, dice.pick(&[LEADER, THIRD])] {
        let began = group.cluster.now;
        let ids = [(); 3].map(|()| group.ask(node, |id| Request::Read { id, query: () }));
        let is_heartbeat =
            |message: &Message| matches!(message, Message::Raft(RaftMessage::Heartbeat { .. }));
        if node == LEADER {
            let heartbeats =
                group.cluster.network.iter().filter(|(.., message)| is_heartbeat(message)).count();
            assert_eq!(heartbeats, if lease.is_zero() { 2 } else { 0 }, "concurrent reads share a round");
        }
        let is_lost = dice.one_in(2);
        if is_lost {
            group.cluster.network.clear();
        }
        ids.into_iter().for_each(|id| assert_eq!(group.result(node, id), Ok(())));
        let period = if node == LEADER { HEARTBEAT } else { ELECTION };
        let waited = group.cluster.now.since(began);
        assert!(waited <= if is_lost { period } else { Duration::ZERO }, "the reads have taken {waited:?}");
    }
    let id = group.ask(SECOND, |id| Request::Status { id });
    let status = group.replica(SECOND).status();
    assert_eq!(group.answer(SECOND, id), Some(Ok(Notice::Status { id, status })));
}

/// A deadline of the state is served when it is due. A session expires within two intervals after its timeout.
fn log_time(dice: &mut Dice) {
    let timeout_ms = dice.pick(&[300, 700]);
    let mut group = Group::new(dice, 3, &|config| config.sessions.timeout_ms = timeout_ms);
    for _ in 0..2 {
        group.run_for(ms(dice.below(300)));
        group.write(LEADER, Command { sets_deadline: true, ..Command::default() });
        let has_passed = |group: &Group| group.replica(SECOND).state().summary.deadline.is_none();
        group.require("a deadline passes", ms(151), &has_passed);
    }
    let id = group.ask(SECOND, |id| Request::OpenSession { id });
    assert_eq!(group.result(SECOND, id), Ok(()));
    let timeout = ms(timeout_ms.into());
    let has_expired = |group: &Group| group.replica(SECOND).status().sessions == 0;
    let lasted = group.require("an unused session expires", timeout + INTERVAL * 2, &has_expired);
    assert!(lasted >= timeout, "a session has expired after {lasted:?}");
}

/// Default limits shrink until each message fits. Other limits stay, or are refused.
fn check_message_limits(dice: &mut Dice) {
    let max_bytes = dice.pick(&[1343, 1344, 8192, 1 << 20, 2 << 20]);
    let entries = ((max_bytes - 1024) / 512).clamp(1, 1024);
    let room = max_bytes - 1024 - entries * 64;
    let mut config = Config::new(raft::Config::new(ClusterId(1), [LEADER]));
    let defaults = config.raft.clone();
    let chosen = dice.pick(&[None, Some(room), Some(room + 1)]).filter(|_| max_bytes <= 1 << 20);
    config.raft.max_command_bytes = chosen.unwrap_or(defaults.max_command_bytes);
    let mut member = Member { me: LEADER, config: config.into() };
    let result = Replica::fit_to_messages(&mut member, max_bytes);
    assert_eq!(
        result.is_ok(),
        room >= 256 && chosen <= Some(room),
        "{chosen:?} in messages of {max_bytes} bytes"
    );
    if result.is_ok() {
        let fitted = &member.config.raft;
        let limits = |it: &raft::Config| [it.max_command_bytes, it.max_append_bytes, it.max_chunk_bytes];
        let window = if max_bytes > 1 << 20 { defaults.max_inflight_bytes } else { room * 8 };
        assert_eq!(
            (fitted.max_append_entries, limits(fitted), fitted.max_inflight_bytes),
            (entries, limits(&defaults).map(|limit| limit.min(room)), window)
        );
    }
}
