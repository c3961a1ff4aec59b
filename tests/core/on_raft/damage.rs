//! A leader reports heuristic damage before its successor can find the transaction finished.

use std::sync::Arc;
use std::time::Duration;

use quorate::commit::{self, Message, Mode, Outcome, TxId, coordinator, participant};
use quorate::durable::Image;
use quorate::either::Either;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::commit::{CallLimits, Event, Roster, Stored};
use quorate::internal::commit_on_raft::{self as hosted, HostedConfig, Replica};
use quorate::ledger::{LedgerOf, Output};
use quorate::machine::{Input, InputOf, Machine};
use quorate::time::Time;
use quorate::wire::Encoding;
use quorate::{on_raft, raft};
use quorate_core::internal::hidden;

use crate::bench::{ALICE, BOB, Bench, GROUP};

const LEADER: NodeId = NodeId(1);

#[test]
fn damage_is_reported_although_the_leader_is_lost() {
    let mut bench = Bench::new();
    bench.elect(1);
    bench.begin(1, Mode::PresumedAbort);
    let is_decision = |message: &_| matches!(message, on_raft::Message::Inner(Message::Decision { .. }));
    bench.deliver_only(|_, to, message| to != ALICE || !is_decision(message));
    let tx = *bench.outcomes_at(BOB).keys().next().expect("Bob has committed");
    bench.request(ALICE, Either::Right(participant::Request::Resolve { tx, outcome: Outcome::Abort }));
    // The followers store the end of the transaction, but the leader crashes before it learns that.
    bench.deliver_only(|from, to, _| to != LEADER || from == ALICE);
    bench.network.clear();
    bench.crash(LEADER);
    bench.elect(2);
    bench.retry_and_deliver();
    assert_eq!(bench.replica(2).machine().expect("it leads").phase(tx), None);
    let heuristic_outcome = Outcome::Abort;
    let damage = coordinator::Notice::HeuristicDamage { tx, participant: ALICE, heuristic_outcome };
    assert!(bench.notices(1).contains(&on_raft::Notice::Inner(damage)));
}

/// The only replica of the coordinator that the driver runs, with Alice as a remote resource.
fn hosted_replica(me: NodeId) -> Replica<u8> {
    let timeout = Duration::from_secs(1);
    let nodes = [("alice".into(), ALICE)].into();
    let hosted_config = HostedConfig {
        coordinator: GROUP,
        config: commit::Config::new(ClusterId(1), [ALICE, GROUP]),
        shared: Vec::new(),
        roster: Roster { nodes, mode: Mode::PresumedAbort, has_parallel_prepares: true },
        limits: CallLimits { max_calls: 1, scan_interval: timeout, vote_timeout: timeout },
        random: 1,
        leader_timeout: timeout,
        drain_timeout: timeout,
        max_question_bytes: 1024,
    };
    let raft = raft::Member { me, config: Arc::new(raft::Config::new(ClusterId(1), [me])) };
    let member = on_raft::Member::new(raft, GROUP, Arc::new(hosted_config));
    Replica::recover(member, &Image::default()).expect("an empty disk recovers")
}

/// Steps `replica` with `input` and with the loopbacks that follow. Returns the events that it reports.
fn step(
    replica: &mut Replica<u8>,
    ledger: &mut LedgerOf<Replica<u8>>,
    input: InputOf<Replica<u8>>,
    disk: Disk,
) -> Vec<Event> {
    let mut inputs = vec![input];
    let mut events = Vec::new();
    while let Some(input) = inputs.pop() {
        replica.step(input, &mut ledger.context(Time::ZERO, || 0));
        if disk == Disk::Works
            && let Some(batch) = ledger.begin_batch(usize::MAX)
        {
            ledger.complete(batch);
        }
        while let Some(output) = ledger.next_output() {
            match output {
                Output::Loopback(message) => inputs.push(Input::Message { from: LEADER, message }),
                Output::Notify(hosted::Notice::Report(event)) => events.push(event),
                _ => {}
            }
        }
    }
    events
}

#[derive(Clone, Copy, PartialEq)]
enum Disk {
    Works,
    Hangs,
}

#[test]
fn a_hosted_leader_reports_damage_ahead_of_its_records() {
    let mut replica = hosted_replica(LEADER);
    let mut ledger = LedgerOf::<Replica<u8>>::new(LEADER);
    let election = hosted::Timer::Group(hidden::on_raft::Timer::Raft(raft::Timer::Election));
    step(&mut replica, &mut ledger, Input::Start, Disk::Works);
    step(&mut replica, &mut ledger, Input::Timer(election), Disk::Works);
    let question = hosted::Question::Run(vec![("alice".into(), Encoding::Postcard.encode(&1u8).unwrap())]);
    step(
        &mut replica,
        &mut ledger,
        Input::Request(hosted::Request::Ask(RequestId(1), question)),
        Disk::Hangs,
    );
    assert!(ledger.has_pending(), "the start of the transaction is being written");

    let tx = TxId { coordinator: GROUP, number: 1 };
    let message = Stored::Main(Message::Acknowledge { tx, heuristic_outcome: Some(Outcome::Abort) });
    let events = step(&mut replica, &mut ledger, Input::Message { from: ALICE, message }, Disk::Hangs);
    assert!(matches!(events[..], [Event::HeuristicDamage { participant: ALICE, .. }]), "{events:?}");
}
