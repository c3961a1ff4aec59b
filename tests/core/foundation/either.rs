//! `Either` behaves like the machine that it contains.

use std::sync::Arc;

use quorate::commit::{Config, Coordinator, Member, Mode, Participant, Vote, coordinator, participant};
use quorate::durable::{DurableState, Image, Recover, RecoverError};
use quorate::either::{Either, Notice};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Context, Effect, EffectOf, Input, InputOf, Machine, Never, Release};
use quorate::time::Time;
use quorate_core::internal::hidden;

type Node = Either<Coordinator<u8>, Participant<u8>>;
type Disk = Image<<Node as Machine>::Cell, <Node as Machine>::Entry>;

const FIRST: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);

fn member(me: NodeId) -> Member {
    Member { me, config: Arc::new(Config::new(ClusterId(1), [FIRST, SECOND, THIRD])) }
}

fn coordinator() -> Node {
    Either::Left(Coordinator::new(member(FIRST)).unwrap())
}

fn participant() -> Node {
    Either::Right(Participant::new(member(SECOND)).unwrap())
}

fn begin() -> InputOf<Node> {
    let (id, mode) = (RequestId(1), Mode::PresumedCommit);
    Input::Request(Either::Left(coordinator::Request::Begin {
        id,
        mode,
        branches: vec![(SECOND, 5), (FIRST, 5)],
    }))
}

/// Steps a copy of `node`, applies its records to `disk`, and returns the new node with its effects.
fn take(node: &Node, input: InputOf<Node>, disk: &mut Disk) -> (Node, Vec<EffectOf<Node>>) {
    let (node, effects) = node.stepped(input, Time::ZERO, &[]);
    for effect in &effects {
        if let Effect::Persist(record) = effect {
            disk.apply(record.clone()).unwrap();
        }
    }
    (node, effects)
}

fn notices(effects: Vec<EffectOf<Node>>) -> Vec<<Node as Machine>::Notice> {
    let notice = |effect| match effect {
        Effect::Notify { notice, .. } => Some(notice),
        _ => None,
    };
    effects.into_iter().filter_map(notice).collect()
}

/// A participant after its vote, and its disk.
fn participant_that_voted() -> (Node, Disk) {
    let (config, id, mode) = (member(FIRST).config, RequestId(1), Mode::PresumedAbort);
    let mut disks = [Disk::default(), Disk::default()];
    let coordinator = Coordinator::new(Member { me: FIRST, config: config.clone() }).unwrap();
    let branches = vec![(SECOND, 5), (THIRD, 5)];
    let begin = Input::Request(Either::Left(coordinator::Request::Begin { id, mode, branches }));
    let (_, effects) = take(&Either::Left(coordinator), begin, &mut disks[0]);
    let message = effects.into_iter().find_map(|effect| match effect {
        Effect::Send { to: SECOND, message, .. } => Some(message),
        _ => None,
    });
    let message = message.expect("the participant is asked");
    let tx = message.tx();
    let node = Either::Right(Participant::new(Member { me: SECOND, config }).unwrap());
    let (node, _) = take(&node, Input::Message { from: FIRST, message }, &mut disks[1]);
    let ready = participant::Request::Vote { tx, vote: Vote::Yes };
    let (node, effects) = take(&node, Input::Request(Either::Right(ready)), &mut disks[1]);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Send { to: FIRST, .. })), "a vote");
    let [_, disk] = disks;
    (node, disk)
}

/// Notifies the time, and a choice among five.
#[derive(Clone, Debug)]
struct ReportsTimeAndChoice;

impl Machine for ReportsTimeAndChoice {
    type Config = ();
    type Message = u8;
    type Timer = Never;
    type Request = ();
    type Cell = Never;
    type Entry = Never;
    type Notice = (Time, u32);

    fn step(&mut self, _: InputOf<Self>, cx: &mut impl Context<Self>) {
        let told = (cx.now(), cx.choose(5));
        cx.notify(told);
    }
}

#[test]
fn both_kinds_get_the_time_and_choices() {
    let told = |node: Either<ReportsTimeAndChoice, ReportsTimeAndChoice>| {
        node.stepped(Input::Start, Time(7), &[3]).1
    };
    for (node, notice) in [
        (Either::Left(ReportsTimeAndChoice), Notice::Left((Time(7), 3))),
        (Either::Right(ReportsTimeAndChoice), Notice::Right((Time(7), 3))),
    ] {
        assert_eq!(told(node), [Effect::Notify { notice, release: Release::AfterPersist }]);
    }
}

#[test]
fn each_kind_recovers_from_its_own_disk() {
    let (node, disk) = participant_that_voted();
    assert_eq!(node.check_durable_state(&disk), Ok(()));
    let back = Node::recover(Either::Right(member(SECOND)), &disk, 0).unwrap();
    assert_eq!(back.check_durable_state(&disk), Ok(()));
    assert_ne!(back, participant(), "the vote must survive recovery");
}

#[test]
fn a_disk_of_the_other_kind_is_refused() {
    let (_, disk) = participant_that_voted();
    assert!(matches!(
        Node::recover(Either::Left(member(SECOND)), &disk, 0),
        Err(RecoverError::Inconsistent(_))
    ));
    assert!(coordinator().check_durable_state(&disk).is_err());
}

#[test]
fn inputs_of_the_other_kind_are_ignored_and_reported() {
    let loaded = Input::Loaded {
        log: quorate::commit::JOURNAL,
        from: 1,
        entries: vec![Either::Left(coordinator::Entry::Finished {
            tx: quorate::commit::TxId { coordinator: FIRST, number: 1 },
            outcome: quorate::commit::Outcome::Commit,
        })],
    };
    for input in [begin(), Input::Timer(Either::Left(hidden::coordinator::Timer::Votes)), loaded] {
        let (node, effects) = participant().stepped(input, Time::ZERO, &[]);
        assert_eq!(node, participant());
        assert_eq!(notices(effects), [Notice::Misdirected]);
    }
    let wrong = Input::Timer(Either::Right(hidden::participant::Timer::Inquiry));
    let (node, effects) = coordinator().stepped(wrong, Time::ZERO, &[]);
    assert_eq!((node, notices(effects)), (coordinator(), vec![Notice::Misdirected]));
}

/// Needs a new number for each start, as a CRDT replica needs a new epoch.
#[derive(Clone, Debug, PartialEq)]
struct NumberedStart(u64);

impl Machine for NumberedStart {
    type Config = u64;
    type Message = u8;
    type Timer = Never;
    type Request = ();
    type Cell = Never;
    type Entry = Never;
    type Notice = ();

    fn seed_config(number: &mut u64, seed: u64) {
        *number += seed;
    }

    fn step(&mut self, _: InputOf<Self>, _: &mut impl Context<Self>) {}
}

impl Recover for NumberedStart {
    fn recover(
        number: u64,
        _: &(impl DurableState<Never, Never> + ?Sized),
        _: u64,
    ) -> Result<Self, RecoverError> {
        Ok(Self(number))
    }

    fn check_durable_state(&self, _: &Image<Never, Never>) -> Result<(), &'static str> {
        Ok(())
    }
}

#[test]
fn both_kinds_renew_their_configuration_for_a_restart() {
    for (mut config, renewed) in [(Either::Left(1), Either::Left(2)), (Either::Right(5), Either::Right(6))] {
        Either::<NumberedStart, NumberedStart>::seed_config(&mut config, 1);
        assert_eq!(config, renewed);
    }
}
